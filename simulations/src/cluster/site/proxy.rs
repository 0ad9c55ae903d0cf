//! Executes the product's dispatch as the proxy does, and keeps the open sessions.

use super::{Site, TICK, now, tamper};
use crate::cluster::machine::Running;
use crate::cluster::planted::Planted;
use crate::cluster::scheduler::{self, world_ms};
use crate::cluster::sessions::Carried;
use crate::cluster::traffic::address_of;
use crate::cluster::universe::VIP;
use ha_core::base::id::ServerId;
use ha_core::base::time::Instant;
use ha_core::control::controller::Event;
use ha_core::model::Protocol;
use ha_core::routing::balance::{Loads, RoundRobinStates};
use ha_core::routing::dispatch::{
    AskAgent, COMMIT_WAIT, Dispatch, DispatchContext, Step, StepResult,
};
use ha_core::routing::listeners::Listening;
use ha_core::routing::view::{ServerView, View};
use ha_core::routing::waiters::Queue;
use ha_core::state::placement;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Sessions {
    pub open: BTreeMap<u64, Route>,
    last_id: u64,
    turns: RoundRobinStates,
}

/// Where a session leads.
#[derive(Clone, Copy)]
pub(super) struct Route {
    pub device: usize,
    pub backend: usize,
    pub node: usize,
    pub opened_at: u64,
    server: ServerId,
}

/// A device's connection to the VIP owner.
#[derive(Clone)]
struct Accepted {
    site: Site,
    owner: usize,
    running: Running,
    closings: u64,
    device: usize,
    port: u16,
    backend: usize,
}

pub(super) struct Session {
    pub route: Route,
    id: u64,
    accepted: Accepted,
    _counted: Carried,
}

/// The node whose answer to an ARP request reaches the devices.
fn owner(site: &Site) -> Option<usize> {
    site.universe.with(|s| {
        let mut owners = s.segment.owners().into_iter();
        owners.find(|node| s.site.machines[*node].is_connected())
    })
}

pub(super) async fn open(site: &Site, device: usize, port: u16, backend: usize) -> Option<Session> {
    let owner = owner(site)?;
    let running = site.universe.running(owner)?;
    let accepted = Accepted {
        site: site.clone(),
        owner,
        closings: running.vip_control.gate.closings(),
        running,
        device,
        port,
        backend,
    };
    let mut dispatch = scheduler::spawn_on(owner, accepted.clone().dispatch());
    while !accepted.is_reset() {
        if let Ok(found) = tokio::time::timeout(Duration::from_millis(TICK), &mut dispatch).await {
            return accepted.attach(found.ok()??);
        }
    }
    dispatch.abort();
    None
}

impl Accepted {
    fn is_reset(&self) -> bool {
        let gate = &self.running.vip_control.gate;
        !self.site.universe.is_started(self.owner)
            || gate.closings() != self.closings
            || !gate.is_open(Instant(scheduler::clock_of(self.owner)))
    }

    fn view(&self) -> Arc<View> {
        tamper::view(self.site.universe.planted, &self.running)
    }

    fn step(&self, dispatch: &mut Dispatch, result: StepResult) -> Step {
        let view = self.view();
        self.site.with(|m| {
            let mut context = DispatchContext {
                view: &view,
                now: self.running.clock.expiry_time(),
                turns: &mut m.sessions.turns,
                loads: &mut OpenSessions(&m.sessions.open),
                pending: &*self.running.binder,
            };
            dispatch.step(result, &mut context)
        })
    }

    async fn dispatch(self) -> Option<ServerId> {
        let (client, local) = (address_of(self.device), SocketAddr::new(VIP, self.port));
        let mut dispatch = Dispatch::new(Protocol::Tcp, client, local);
        let (binder, mut commit, mut result) = (&self.running.binder, None, StepResult::Arrived);
        while !self.is_reset() {
            result = match self.step(&mut dispatch, result) {
                Step::Bind {
                    key,
                    proposal,
                    remembered,
                } => {
                    let binding = binder.bind(key, proposal, remembered);
                    commit = Some(binding.committed);
                    StepResult::Bound(binding.entry)
                }
                Step::Refresh(key, used) => {
                    commit = Some(binder.refresh(key, used).committed);
                    StepResult::Refreshed
                }
                step @ (Step::Settle | Step::Commit) => {
                    match tokio::time::timeout(COMMIT_WAIT, commit.take()?).await {
                        _ if step == Step::Settle => StepResult::Settled,
                        Ok(Ok(())) => StepResult::Committed,
                        _ => StepResult::Uncommitted,
                    }
                }
                Step::Wait(request) => match request.queue {
                    Queue::Server(server) => StepResult::GotSlot(server),
                    Queue::Backend { .. } => unreachable!("no profile sets maxconn"),
                },
                Step::Connect {
                    server,
                    address,
                    within,
                    ask_agent,
                    ..
                } => {
                    let node = self.site.universe.node_with(address.ip())?;
                    let result = self.connect(&dispatch, node, within, ask_agent).await;
                    if !matches!(result, StepResult::Connected | StepResult::ServerChanged) {
                        self.running.driver.send(Event::ConnectFailed(server));
                    }
                    result
                }
                Step::Pause(pause) => {
                    scheduler::sleep(pause).await;
                    StepResult::Paused
                }
                Step::Forward(forward) => {
                    let is_abandoned = |r: &Route| {
                        r.device == self.device && dispatch.abandoned_servers().contains(&r.server)
                    };
                    if self.site.universe.planted != Planted::MoveKeepsSessions {
                        self.site
                            .with(|m| m.sessions.open.retain(|_, route| !is_abandoned(route)));
                    }
                    return Some(forward.server);
                }
                Step::GiveUp(_) => break,
            };
        }
        None
    }

    async fn connect(
        &self,
        dispatch: &Dispatch,
        node: usize,
        within: Duration,
        ask: AskAgent,
    ) -> StepResult {
        let interruption = async {
            while dispatch.still_connects(&self.view()) {
                world_ms(TICK).await;
                if self.is_reported_closed(node, ask) {
                    return StepResult::NotListening;
                }
            }
            StepResult::ServerChanged
        };
        let asks_if_refused = ask == AskAgent::IfSlowOrRefused;
        tokio::select! {
            biased;
            result = interruption => result,
            accepts = self.site.connect(self.owner, node, Some(self.port), within) => match accepts {
                Some(true) => StepResult::Connected,
                Some(false) if asks_if_refused && self.is_reported_closed(node, ask) => StepResult::NotListening,
                Some(false) => StepResult::ConnectFailed,
                None => StepResult::ConnectTimedOut,
            },
        }
    }

    /// Asks the server's agent.
    fn is_reported_closed(&self, node: usize, ask: AskAgent) -> bool {
        let site = &self.site;
        let listens = |port| site.with(|m| m.machines[node].listens_on(port));
        if listens(self.port) || !site.reaches(self.owner, node) || !site.universe.is_started(node)
        {
            return false;
        }
        let facts = self.running.consensus.facts();
        let mut servers = placement::in_backend(&facts, &facts.config.backends[self.backend]);
        let ports = site
            .setup
            .ports()
            .into_iter()
            .map(|(port, _)| port)
            .chain(site.setup.checked_ports());
        let open = ports
            .filter(|port| listens(*port) && site.universe.planted != Planted::DivertsForOnePort);
        servers
            .nth(node - 1)
            .is_some_and(|server| ask.gives_up_at(Listening::after_closing(&server, open)))
    }

    fn attach(self, server: ServerId) -> Option<Session> {
        let address = self.view().routes.server(server)?.1.address?;
        let route = Route {
            device: self.device,
            backend: self.backend,
            node: self.site.universe.node_with(address)?,
            opened_at: now(),
            server,
        };
        let id = self.site.with(|m| {
            m.sessions.last_id += 1;
            m.sessions.open.insert(m.sessions.last_id, route);
            m.sessions.last_id
        });
        Some(Session {
            route,
            id,
            _counted: Carried::begin(self.running.open.clone(), server),
            accepted: self,
        })
    }
}

impl Session {
    /// Whether the proxy or the server has reset the session.
    pub fn is_reset(&self) -> bool {
        let is_forgotten = self.accepted.site.with(|m| {
            let machine = &m.machines[self.route.node];
            !machine.listens_on(self.accepted.port) || machine.booted_at > self.route.opened_at
        });
        self.accepted.is_reset() || self.is_purged() || (is_forgotten && self.carries_data())
    }

    /// Whether the proxy has ended the session because of its server.
    pub fn is_purged(&self) -> bool {
        let view = self.accepted.view();
        view.routes
            .server(self.route.server)
            .is_none_or(|(_, s)| s.cut.is_some())
            || !self
                .accepted
                .site
                .with(|m| m.sessions.open.contains_key(&self.id))
    }

    pub fn carries_data(&self) -> bool {
        let path = [self.accepted.owner, self.route.node];
        self.accepted
            .site
            .with(|m| path.iter().all(|node| m.machines[*node].is_connected()))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.accepted
            .site
            .with(|m| m.sessions.open.remove(&self.id));
    }
}

struct OpenSessions<'a>(&'a BTreeMap<u64, Route>);

impl Loads for OpenSessions<'_> {
    fn sessions(&self, server: &ServerView) -> u32 {
        self.0.values().filter(|r| r.server == server.id).count() as u32
    }

    fn has_session(&self, client: IpAddr, server: ServerId) -> bool {
        self.0
            .values()
            .any(|r| r.server == server && address_of(r.device) == client)
    }

    fn random(&mut self) -> u64 {
        scheduler::draw()
    }
}
