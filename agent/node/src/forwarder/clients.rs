//! Replicates the clients that the VIP owner's kernel has seen as sticky sessions.

use super::{ErrorLog, Forwarder, Installed};
use futures_util::future::select;
use ha_core::routing::direct::{SeenContext, SeenTracker};
use ha_core::routing::dispatch::{PendingBindings, RecentBinding};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::watch;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

fn has_persistence(installed: &Installed) -> bool {
    let mut backends = installed.derived.plan.backends.iter();
    backends.any(|backend| backend.sticky.is_some())
}

pub(super) async fn run(forwarder: &Forwarder, mut installed: watch::Receiver<Installed>) {
    let mut owns_vip = forwarder.link.owns_vip.subscribe();
    while installed.wait_for(has_persistence).await.is_ok()
        && owns_vip.wait_for(|owns| *owns).await.is_ok()
    {
        let (mut tracker, mut errors) = (SeenTracker::default(), ErrorLog::default());
        // One poll follows the release, because a node that hands over may still be the leader.
        while has_persistence(&installed.borrow()) {
            let is_last = !*owns_vip.borrow_and_update();
            poll(forwarder, &installed, &mut tracker, &mut errors).await;
            if is_last {
                break;
            }
            let pause = forwarder.clock.sleep(POLL_INTERVAL);
            select(pin!(owns_vip.changed()), pause).await;
        }
    }
}

async fn poll(
    forwarder: &Forwarder,
    installed: &watch::Receiver<Installed>,
    tracker: &mut SeenTracker,
    errors: &mut ErrorLog,
) {
    let Forwarder { clock, binder, .. } = forwarder;
    let polled_at = clock.now();
    let seen = forwarder.kernel.seen_clients().await;
    let Some(seen) = errors.check(seen, "failed to read the new clients of direct mode") else {
        return;
    };
    let derived = installed.borrow().derived.clone();
    let cx = SeenContext {
        table: &derived.table,
        routes: &derived.routes,
        stick: &(forwarder.read)().stick,
        now: clock.expiry_time(),
    };
    for (key, entry) in tracker.decide(seen, polled_at, cx) {
        // A binding that the proxy has just made wins. The next poll judges it.
        if !binder.is_under_way(&key) {
            binder.bind(key, entry, RecentBinding::Reuse);
        }
    }
}
