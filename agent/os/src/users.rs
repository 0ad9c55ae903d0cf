//! Users and groups from the system's account database, including Active Directory and LDAP.
//!
//! A lookup can block for many seconds while a directory server is unreachable. Async code calls
//! [`name`]. The other lookups are for startup and for threads that may block.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(windows)]
mod windows;

use ha_core::base::sync::lock;
#[cfg(target_os = "linux")]
use linux as platform;
#[cfg(windows)]
use windows as platform;

pub(crate) use platform::group;
pub use platform::{Account, UserId, account, current};
#[cfg(windows)]
pub use windows::is_elevated;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;

/// How long a client or the agent's startup waits for a lookup.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

struct Lookup {
    name: watch::Receiver<Option<String>>,
    deadline: ha_core::base::time::Instant,
}

/// The lookups in progress. Callers share them, so a hung directory costs one thread per user.
fn lookups() -> MutexGuard<'static, BTreeMap<UserId, Lookup>> {
    static LOOKUPS: Mutex<BTreeMap<UserId, Lookup>> = Mutex::new(BTreeMap::new());
    lock(&LOOKUPS)
}

/// The user's name, or the id if the user is unknown or the lookup takes more than a second.
///
/// The limit lets an administrator reach the agent while the directory server is down.
pub async fn name(user: UserId) -> String {
    name_from(user, name_blocking).await
}

/// The user's name, or the id if the user is unknown. It has no time limit.
pub fn name_blocking(user: UserId) -> String {
    platform::name(user).unwrap_or_else(|| user.to_string())
}

/// Ends a lookup on drop, which also happens if the runtime shuts down before the lookup starts.
struct LookupGuard(UserId);

impl Drop for LookupGuard {
    fn drop(&mut self) {
        lookups().remove(&self.0);
    }
}

async fn name_from(
    user: UserId,
    resolve: impl FnOnce(UserId) -> String + Send + 'static,
) -> String {
    let (now, mut sender) = (crate::boot_now(), None);
    let (mut name, deadline) = {
        let mut lookups = lookups();
        let lookup = lookups.entry(user).or_insert_with(|| Lookup {
            name: sender.insert(watch::Sender::new(None)).subscribe(),
            deadline: now + LOOKUP_TIMEOUT,
        });
        (lookup.name.clone(), lookup.deadline)
    };
    if let Some(sender) = sender {
        let guard = LookupGuard(user);
        tokio::task::spawn_blocking(move || {
            sender.send_replace(Some(resolve(user)));
            drop(guard);
        });
    }
    let resolved = name.wait_for(Option::is_some);
    let resolved = tokio::time::timeout(deadline.saturating_since(now), resolved).await;
    let name = resolved.ok().and_then(|name| name.ok()?.clone());
    name.unwrap_or_else(|| user.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn local_accounts_resolve() {
        assert_eq!(name(UserId::ROOT).await, "root");
        assert_eq!(name(UserId(4_000_000_001)).await, "uid 4000000001");
        assert_eq!(account("root").unwrap().unwrap().user, UserId::ROOT);
        assert_eq!(account("no-such-user").unwrap(), None);
        assert_eq!(group("root").unwrap(), Some(0));
        assert_eq!(group("no-such-group").unwrap(), None);
    }

    #[tokio::test]
    async fn a_hung_lookup_times_out_and_is_not_repeated() {
        let (user, other) = (UserId(4_000_000_002), UserId(4_000_000_003));
        let (release, released) = std::sync::mpsc::channel::<()>();
        let hung = move |_| format!("{:?}", released.recv());
        assert_eq!(name_from(user, hung).await, "uid 4000000002");
        let repeated = |_| "repeated".to_owned();
        assert_eq!(name_from(user, repeated).await, "uid 4000000002");
        assert_eq!(name_from(other, |_| "other".to_owned()).await, "other");
        drop(release);
    }
}
