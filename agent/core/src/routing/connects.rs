//! Chooses which of the proxy's connects to a server the controller hears of.

use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::model::{PortRange, Protocol};
use crate::routing::view::Routes;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// An unchanged result is repeated, because events can be lost and a check may have contradicted it.
pub(super) const REPEAT_AFTER: Duration = Duration::from_secs(2);
/// Limits the events of a port on which only some connects fail. A recovery is never delayed.
const FAILURES_APART: Duration = Duration::from_millis(500);
/// Limits the memory and the events that a scan of a wide range causes.
pub(super) const PORTS_MAX: usize = 64;

/// A finished TCP connect to a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connect {
    pub server: ServerId,
    /// The server's port.
    pub port: u16,
    pub began: Instant,
    pub has_worked: bool,
}

/// The recent results of one server's ports.
#[derive(Debug, Default)]
pub struct ConnectFilter(BTreeMap<u16, Port>);

#[derive(Debug, Default)]
struct Port {
    worked_at: Instant,
    is_reported_working: bool,
    repeat_at: Instant,
    next_failure_at: Instant,
}

impl ConnectFilter {
    /// Records a connect that has just finished, and returns whether to report it. A port that
    /// [`is_single`] is exempt from the limit, so that a busy range cannot hide its failure.
    pub fn admits(
        &mut self,
        now: Instant,
        connect: &Connect,
        is_single: impl FnOnce() -> bool,
    ) -> bool {
        if self.0.len() >= PORTS_MAX && !self.0.contains_key(&connect.port) && !is_single() {
            self.0.retain(|_, port| now < port.repeat_at);
            if self.0.len() >= PORTS_MAX {
                return false;
            }
        }
        let port = self.0.entry(connect.port).or_default();
        if connect.has_worked {
            port.worked_at = now;
        } else if connect.began < port.worked_at {
            // Another client has connected while this one waited.
            return false;
        }
        if connect.has_worked == port.is_reported_working && now < port.repeat_at {
            return false;
        }
        if !connect.has_worked {
            if now < port.next_failure_at {
                return false;
            }
            port.next_failure_at = now + FAILURES_APART;
        }
        port.is_reported_working = connect.has_worked;
        port.repeat_at = now + REPEAT_AFTER;
        true
    }
}

/// Whether a frontend lists the port of `local` by itself, and not in a range.
pub fn is_single(routes: &Routes, local: SocketAddr) -> bool {
    let frontend = routes.frontend_at(Protocol::Tcp, local);
    frontend.is_some_and(|f| f.spec.listeners.contains(&PortRange::tcp(local.port())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at_ms;

    fn connect(port: u16, began: u64, has_worked: bool) -> Connect {
        Connect {
            server: ServerId(1),
            port,
            began: at_ms(began),
            has_worked,
        }
    }

    #[test]
    fn a_change_is_reported_unless_it_is_outdated_or_the_port_flaps() {
        let mut filter = ConnectFilter::default();
        for (began, ended, has_worked, is_reported) in [
            (0, 1, true, true),
            (10, 11, true, false),
            (5, 20, false, false),
            (30, 31, false, true),
            (40, 41, false, false),
            (3000, 3001, false, true),
            (2000, 3002, true, true),
            (3010, 3011, false, false),
            (3020, 3021, true, false),
            (3600, 3601, false, true),
        ] {
            let connect = connect(9100, began, has_worked);
            assert_eq!(
                filter.admits(at_ms(ended), &connect, || true),
                is_reported,
                "{began}"
            );
        }
    }

    #[test]
    fn a_port_scan_is_limited() {
        let mut filter = ConnectFilter::default();
        let reported =
            (1..1000).filter(|port| filter.admits(at_ms(1), &connect(*port, 0, false), || false));
        assert_eq!(reported.count(), PORTS_MAX);
        assert!(filter.admits(at_ms(2), &connect(515, 1, false), || true));
        assert!(filter.admits(at_ms(3000), &connect(9100, 2999, true), || false));
    }
}
