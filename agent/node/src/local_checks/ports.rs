//! Finds the forwarded ports of the local servers that are closed.
//!
//! A missing listener proves nothing by itself, because NAT may forward the port. A port is closed if
//! it has lost its listener, or if it has none and refuses this agent's own connect.

use crate::environment::{Boxed, Clock, Prober};
use futures_util::future::join_all;
use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::time::Instant;
use ha_core::model::check::{CheckResult, Probe};
use ha_core::routing::listeners::ports_of;
use ha_core::routing::refusal::ServerPorts;
use ha_core::state::{Facts, placement};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// A listener that closes sooner does not show that the port has worked.
const LASTING: Duration = Duration::from_secs(5);
/// NAT may begin to forward a closed port, which no list shows.
const CONNECT_EVERY: Duration = Duration::from_secs(5);
/// A connect that succeeds reaches the application, so it is rare.
const FORWARDED_CONNECT_EVERY: Duration = Duration::from_secs(60);
/// Windows reports a refusal only after it has retried for 2 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The most connects at one time.
const CONNECTS_MAX: usize = 64;

type PortKey = (ServerId, u16);

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Listening {
        since: Instant,
    },
    /// It has lost a lasting listener.
    Lost,
    /// It has no listener, and refuses a connect.
    Absent,
    /// It has no listener, and may be open.
    Unknown,
}

#[derive(Clone, Copy)]
struct Port {
    at: SocketAddr,
    state: State,
    connect_at: Instant,
    /// It has a lasting listener, and the cluster does not know yet that it works.
    is_new: bool,
}

impl Port {
    fn on_listed(&mut self, now: Instant, is_open: bool) {
        match (self.state, is_open) {
            (State::Listening { .. }, true) => {}
            (_, true) => self.state = State::Listening { since: now },
            (State::Listening { since }, false) if now >= since + LASTING => {
                (self.state, self.connect_at) = (State::Lost, now + CONNECT_EVERY)
            }
            (State::Listening { .. }, false) => {
                (self.state, self.connect_at) = (State::Unknown, now)
            }
            (_, false) => {}
        }
    }

    fn on_connect(&mut self, now: Instant, result: &CheckResult) {
        match self.state {
            // The list is newer.
            State::Listening { .. } => {}
            _ if result.passed() => {
                (self.state, self.connect_at) = (State::Unknown, now + FORWARDED_CONNECT_EVERY)
            }
            State::Lost => {}
            _ if result.is_refusal => self.state = State::Absent,
            _ => self.state = State::Unknown,
        }
    }
}

/// The ports for a node's report. See the fields of the same names there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PortReport {
    pub closed_ports: ServerPorts,
    pub absent_ports: ServerPorts,
    pub new_ports: ServerPorts,
}

#[derive(Default)]
pub(super) struct PortWatch {
    ports: BTreeMap<PortKey, Port>,
    is_current: bool,
    connects: Option<Boxed<Vec<(PortKey, CheckResult)>>>,
}

impl PortWatch {
    /// Records a complete list of the machine's listeners, or the failure to read one.
    pub(super) fn record(
        &mut self,
        now: Instant,
        facts: &Facts,
        me: NodeId,
        listeners: Option<&[SocketAddr]>,
    ) {
        self.is_current = listeners.is_some();
        let Some(listeners) = listeners else { return };
        let known = std::mem::take(&mut self.ports);
        for place in placement::on_node(facts, me) {
            let Some(address) = place.address() else {
                continue;
            };
            let watched = place.watched_ports();
            let open = ports_of(
                listeners.iter().filter(|at| watched.contains(&at.port())),
                address,
            );
            for number in watched {
                let at = SocketAddr::new(address, number);
                let before = known.get(&(place.id, number)).filter(|port| port.at == at);
                let mut port = before.copied().unwrap_or(Port {
                    at,
                    state: State::Unknown,
                    connect_at: now,
                    is_new: false,
                });
                port.on_listed(now, open.contains(&number));
                let has_lasted =
                    matches!(port.state, State::Listening { since } if now >= since + LASTING);
                port.is_new = has_lasted && !facts.has_worked(&place.backend.name, number);
                self.ports.insert((place.id, number), port);
            }
        }
    }

    /// Begins the connects that are due, unless others are running.
    pub(super) fn connect_due(&mut self, now: Instant, prober: &Arc<dyn Prober>) {
        if !self.is_current || self.connects.is_some() {
            return;
        }
        let is_due =
            |port: &Port| !matches!(port.state, State::Listening { .. }) && now >= port.connect_at;
        let mut due = Vec::new();
        for (key, port) in self
            .ports
            .iter_mut()
            .filter(|(_, p)| is_due(p))
            .take(CONNECTS_MAX)
        {
            port.connect_at = now + CONNECT_EVERY;
            due.push((*key, port.at));
        }
        self.connects = (!due.is_empty()).then(|| connect_to(prober.clone(), due));
    }

    /// Waits for the connects and records their results. Never completes if none is running. Cancel-safe.
    pub(super) async fn next(&mut self, clock: &dyn Clock) {
        let Some(connects) = &mut self.connects else {
            return std::future::pending().await;
        };
        let results = connects.await;
        self.connects = None;
        for (key, result) in results {
            if let Some(port) = self.ports.get_mut(&key) {
                port.on_connect(clock.now(), &result);
            }
        }
    }

    /// Whether the VIP may be refusing a port until a list shows it.
    pub(super) fn has_closed(&self) -> bool {
        let mut states = self.ports.values().map(|port| port.state);
        self.is_current && states.any(|state| matches!(state, State::Lost | State::Absent))
    }

    /// Empty without a current list, because nothing would reopen a port.
    pub(super) fn report(&self) -> PortReport {
        let mut report = PortReport::default();
        for ((server, number), port) in self.ports.iter().filter(|_| self.is_current) {
            let list = match port.state {
                State::Lost => &mut report.closed_ports,
                State::Absent => &mut report.absent_ports,
                State::Listening { .. } if port.is_new => &mut report.new_ports,
                State::Listening { .. } | State::Unknown => continue,
            };
            list.entry(*server).or_default().insert(*number);
        }
        report
    }
}

/// Lists the listeners once more, so that an application that has just started gets no empty job.
fn connect_to(
    prober: Arc<dyn Prober>,
    mut due: Vec<(PortKey, SocketAddr)>,
) -> Boxed<Vec<(PortKey, CheckResult)>> {
    Box::pin(async move {
        let listeners = prober.listeners().await.unwrap_or_default();
        due.retain(|(_, at)| !ports_of(&listeners, at.ip()).contains(&at.port()));
        let connects = due
            .iter()
            .map(|(_, at)| prober.probe(Probe::connect(*at, CONNECT_TIMEOUT)));
        let results = join_all(connects).await;
        due.into_iter().map(|(key, _)| key).zip(results).collect()
    })
}
