//! Publishes the data plane's view, whose two halves have separate writers.
//!
//! ```text
//!   state machine --bindings, after each entry--+
//!                                               +--> View --> workers
//!   driver ---------routes, when they change----+
//! ```
//!
//! Bindings bypass the driver because it renews the lease. Replacing them takes a lock shared with
//! the workers, hundreds of times per second, and frees the old ones (all of them after a
//! snapshot).
//!
//! Bindings are published before their entry is acknowledged and before the driver is notified. For
//! one driver iteration, the routes may therefore still contain a removed server whose bindings are
//! gone. A client bound to it in that window is rebound on its next connection.

use ha_core::routing::view::{Routes, View};
use ha_core::state::stick::StickTable;
use std::sync::Arc;
use tokio::sync::watch;

/// Writes the view. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Publisher(watch::Sender<Arc<View>>);

impl Publisher {
    pub(crate) fn empty() -> Self {
        Publisher(watch::Sender::new(Arc::new(View::empty())))
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<View>> {
        self.0.subscribe()
    }

    pub(crate) fn routes(&self) -> Arc<Routes> {
        self.0.borrow().routes.clone()
    }

    pub(crate) fn set_routes(&self, routes: Arc<Routes>) {
        self.replace(|view| View {
            routes,
            stick: view.stick.clone(),
        });
    }

    /// Notifies even if the bindings are unchanged, because the action runner waits for that.
    pub(crate) fn set_bindings(&self, stick: StickTable) {
        self.replace(|view| View {
            routes: view.routes.clone(),
            stick: stick.with_local(view.stick.local()),
        });
    }

    /// Sets the sticky sessions of a survivor that are not in the Raft log yet.
    pub(crate) fn set_local_bindings(&self, local: Option<Arc<StickTable>>) {
        self.replace(|view| View {
            routes: view.routes.clone(),
            stick: view.stick.clone().with_local(local),
        });
    }

    fn replace(&self, next: impl FnOnce(&View) -> View) {
        let mut before = None;
        self.0.send_modify(|view| {
            let next = Arc::new(next(view));
            before = Some(std::mem::replace(view, next));
        });
        // Drop outside the lock: this may be the last reference to many bindings.
        drop(before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::base::id::ServerId;
    use ha_core::base::time::Timestamp;
    use ha_core::state::stick::{StickEntry, StickIndex, StickKey};
    use std::time::Duration;

    #[test]
    fn writers_do_not_overwrite_each_other() {
        let publisher = Publisher::empty();
        let view = publisher.subscribe();
        let of_driver = publisher.clone();
        let driver = std::thread::spawn(move || {
            for _ in 0..2000 {
                let routes = Arc::<Routes>::default();
                of_driver.set_routes(routes.clone());
                assert!(Arc::ptr_eq(&of_driver.routes(), &routes));
            }
        });
        let mut bindings = StickIndex::default();
        for n in 1..=2000_u32 {
            let client = n.to_be_bytes().into();
            let entry = StickEntry {
                server: ServerId(1),
                host: client,
                bound_at: Timestamp(0),
                used_at: Timestamp(0),
                expire: Duration::from_secs(1),
            };
            let table = "t".into();
            bindings.put(StickKey { table, client }, entry, u32::MAX);
            publisher.set_bindings(bindings.table().clone());
            assert_eq!(view.borrow().stick.len(), n as usize);
        }
        driver.join().unwrap();
    }
}
