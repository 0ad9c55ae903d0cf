//! Finds the host names of many addresses for a waiting user.

use crate::boot_now;
use dns_lookup::LookupErrorKind;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// Limits the threads that a hanging resolver can occupy.
const LOOKUPS_MAX: usize = 64;
/// A full cache is emptied.
const CACHED_MAX: usize = 50_000;
/// How long an answer is reused, and how long a failure is.
const ANSWER_LASTS: Duration = Duration::from_secs(600);
const FAILURE_LASTS: Duration = Duration::from_secs(30);

/// The result of a reverse lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostName {
    /// Whoever controls the DNS record chooses this text.
    Found(String),
    /// The address has no name.
    Missing,
    /// The resolver has failed, or has not answered yet.
    Unknown,
}

/// A resolver with a cache, and with limits on its threads and on the caller's wait.
pub struct ReverseDns {
    resolve: fn(IpAddr) -> HostName,
    threads: Arc<Semaphore>,
    cache: Mutex<HashMap<IpAddr, Lookup>>,
}

/// Has `None` while the lookup runs.
type Answer = watch::Receiver<Option<HostName>>;

struct Lookup {
    began: Instant,
    answer: Answer,
}

impl ReverseDns {
    /// Uses the system resolver.
    pub fn system() -> ReverseDns {
        ReverseDns::with(ask_system)
    }

    /// `resolve` may block without a timeout.
    pub fn with(resolve: fn(IpAddr) -> HostName) -> ReverseDns {
        ReverseDns {
            resolve,
            threads: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            cache: Mutex::default(),
        }
    }

    /// Returns a result for each address after at most `within`. Lookups that have begun by then
    /// continue, so that the next call finds their answers.
    pub async fn names(&self, addresses: &[IpAddr], within: Duration) -> HashMap<IpAddr, HostName> {
        let now = boot_now();
        lock(&self.cache).retain(|_, lookup| lookup.is_valid(now));
        let mut answers = HashMap::new();
        // These need no thread, so they must not wait behind the lookups that do.
        for address in addresses {
            answers.extend(self.cached(*address).map(|answer| (*address, answer)));
        }
        let look_up_all = async {
            for address in addresses {
                if !answers.contains_key(address) {
                    answers.insert(*address, self.begin(*address).await);
                }
            }
            for answer in answers.values_mut() {
                // An error means that no thread could be started.
                answer.wait_for(Option::is_some).await.ok();
            }
        };
        tokio::time::timeout(within, look_up_all).await.ok();
        let result = |address: &IpAddr| {
            let name = answers.get(address).and_then(|a| a.borrow().clone());
            (*address, name.unwrap_or(HostName::Unknown))
        };
        addresses.iter().map(result).collect()
    }

    fn cached(&self, address: IpAddr) -> Option<Answer> {
        Some(lock(&self.cache).get(&address)?.answer.clone())
    }

    /// Waits for a free thread, and starts a lookup on it.
    async fn begin(&self, address: IpAddr) -> Answer {
        let permit = self.threads.clone().acquire_owned().await;
        // Another caller may have asked in the meantime.
        if let Some(answer) = self.cached(address) {
            return answer;
        }
        let (sender, answer) = watch::channel(None);
        let resolve = self.resolve;
        let thread = std::thread::Builder::new().name("ha-names".to_owned());
        let started = thread.spawn(move || {
            sender.send_replace(Some(resolve(address)));
            drop(permit);
        });
        if started.is_ok() {
            let mut cache = lock(&self.cache);
            if cache.len() >= CACHED_MAX {
                cache.clear();
            }
            let lookup = Lookup {
                began: boot_now(),
                answer: answer.clone(),
            };
            cache.insert(address, lookup);
        }
        answer
    }
}

impl Lookup {
    fn is_valid(&self, now: Instant) -> bool {
        let age = now.saturating_since(self.began);
        if *self.answer.borrow() == Some(HostName::Unknown) {
            age < FAILURE_LASTS
        } else {
            age < ANSWER_LASTS
        }
    }
}

fn ask_system(address: IpAddr) -> HostName {
    // RFC 6303: queries for loopback addresses, such as the demo's, stay on the machine.
    if address.is_loopback() {
        return HostName::Missing;
    }
    match dns_lookup::lookup_addr(&address).map_err(|error| error.kind()) {
        Ok(name) => HostName::Found(name),
        Err(LookupErrorKind::NoName | LookupErrorKind::NoData) => HostName::Missing,
        Err(_) => HostName::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering::SeqCst;
    use tokio::sync::RwLock;

    const LONG: Duration = Duration::from_secs(60);

    fn addresses(count: u32) -> Vec<IpAddr> {
        Vec::from_iter((0..count).map(|n| (0x0a00_0000 + n).to_be_bytes().into()))
    }

    #[tokio::test]
    async fn a_hanging_resolver_costs_limited_time_and_threads_and_its_late_answers_count() {
        static GATE: RwLock<()> = RwLock::const_new(());
        static CALLS: AtomicUsize = AtomicUsize::new(0);
        let dns = ReverseDns::with(|address| {
            CALLS.fetch_add(1, SeqCst);
            drop(GATE.blocking_read());
            HostName::Found(format!("host-{address}"))
        });
        let all = addresses(200);
        let last = &all[199..];
        let known = dns.names(last, LONG).await;

        let closed = GATE.write().await;
        let names = dns.names(&all, Duration::from_millis(50)).await;
        assert!(all[..199].iter().all(|a| names[a] == HostName::Unknown));
        assert_eq!(names[&last[0]], known[&last[0]], "needs no free thread");
        assert!(CALLS.load(SeqCst) <= 1 + LOOKUPS_MAX);

        drop(closed);
        let names = dns.names(&all, LONG).await;
        for address in &all {
            assert_eq!(names[address], HostName::Found(format!("host-{address}")));
        }
        assert_eq!(CALLS.load(SeqCst), 200, "one lookup for each address");
    }

    #[test]
    fn a_failure_is_retried_sooner_than_an_answer() {
        let began = boot_now();
        for (name, seconds, is_valid) in [
            (HostName::Unknown, 29, true),
            (HostName::Unknown, 30, false),
            (HostName::Missing, 599, true),
            (HostName::Found("a".into()), 600, false),
        ] {
            let (_, answer) = watch::channel(Some(name));
            let now = began + Duration::from_secs(seconds);
            assert_eq!(Lookup { began, answer }.is_valid(now), is_valid);
        }
    }
}
