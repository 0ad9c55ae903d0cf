//! Refreshes the system CA trust store after a check has met an unknown issuer.
//!
//! Windows may take longer to download the root than a check may run. That check therefore fails,
//! and a later one finds the root in the store.

use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use rustls::pki_types::{CertificateDer, ServerName};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The shortest time between two refreshes for one issuer.
const INTERVAL: Duration = Duration::from_secs(60);
/// Limits the refreshes per interval, and the threads.
const ISSUERS_MAX: usize = 16;

/// When a refresh began, and its thread.
type Refresh = (Instant, std::thread::JoinHandle<()>);

#[derive(Debug, Default)]
pub(super) struct Refresher {
    /// By issuer.
    recent: Mutex<BTreeMap<Vec<u8>, Refresh>>,
    is_stale: AtomicBool,
}

impl Refresher {
    /// Starts a refresh unless `issuer` has had one recently. Does not block.
    pub(super) fn request(
        self: &Arc<Self>,
        issuer: &[u8],
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
    ) {
        let now = ha_os::boot_now();
        let mut recent = lock(&self.recent);
        recent.retain(|_, (at, thread)| {
            now.saturating_since(*at) < INTERVAL || !thread.is_finished()
        });
        if recent.contains_key(issuer) || recent.len() >= ISSUERS_MAX {
            return;
        }
        let owned = |certificate: &CertificateDer<'_>| certificate.clone().into_owned();
        let intermediates = Vec::from_iter(intermediates.iter().map(owned));
        let (this, shown, name) = (self.clone(), owned(shown), name.to_owned());
        let refresh = move || {
            crate::platform::fetch_root(&shown, &intermediates, &name);
            this.is_stale.store(true, SeqCst);
        };
        // Without a thread, the next check tries again.
        if let Ok(thread) = std::thread::Builder::new()
            .name("ha-roots".to_owned())
            .spawn(refresh)
        {
            recent.insert(issuer.to_vec(), (now, thread));
        }
    }

    /// Whether a refresh has ended since the last call.
    pub(super) fn take_stale(&self) -> bool {
        self.is_stale.swap(false, SeqCst)
    }
}
