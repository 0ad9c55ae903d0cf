//! Executes the product's dispatch as the proxy does, and keeps the open sessions.

use super::devices::{Activity, Failure, Habit};
use super::host::{Entry, Handover, Host, Verdict};
use super::machines::Trouble;
use super::session::Session;
use super::waits::{self, Target};
use super::{Site, TICK, cuts, excuses, former_owner, naming, now, tamper};
use crate::cluster::machine::Running;
use crate::cluster::planted::Planted;
use crate::cluster::scheduler::{self, world_ms};
use crate::cluster::traffic::address_of;
use crate::cluster::universe::VIP;
use ha_core::base::id::ServerId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::controller::Event;
use ha_core::control::tickle::ClientConnection;
use ha_core::model::Protocol;
use ha_core::routing::balance::{Loads, RoundRobinStates};
use ha_core::routing::connects::Connect;
use ha_core::routing::dispatch::{
    AskAgent, COMMIT_WAIT, Dispatch, DispatchContext, Forward, Step, StepResult,
};
use ha_core::routing::listeners::Listening;
use ha_core::routing::trials::Trials;
use ha_core::routing::view::{ServerView, View};
use ha_core::routing::waiters::Queue;
use ha_core::state::placement;
use ha_node::environment::CarryOverHost as _;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long after a handover the former owner holds a SYN for its successor.
const SYN_HELD_FOR: u64 = 500;

#[derive(Default)]
pub(super) struct Sessions {
    pub open: BTreeMap<u64, Route>,
    last_port: u16,
    last_id: u64,
    turns: RoundRobinStates,
}

impl Sessions {
    pub fn insert(&mut self, route: Route) -> u64 {
        self.last_id += 1;
        self.open.insert(self.last_id, route);
        self.last_id
    }

    fn next_port(&mut self) -> u16 {
        self.last_port = self.last_port.wrapping_add(1);
        self.last_port
    }
}

/// Where a session leads.
#[derive(Clone, Copy)]
pub(super) struct Route {
    pub device: usize,
    pub backend: usize,
    pub node: usize,
    pub opened_at: u64,
    pub server: ServerId,
    pub port: u16,
    pub owner: usize,
    pub habit: Habit,
}

/// Why a connection that the VIP had accepted was reset.
#[derive(Clone, Copy)]
pub(super) enum Reset {
    LeaseEnded {
        owner: usize,
        handover: Option<Handover>,
    },
    /// The dispatch gave up.
    NoServer,
    /// The proxy closed it as idle, because its server or its node is being emptied.
    Emptied(Route),
    /// The proxy ended it because of its server's state or its device's move.
    ByProxy(Route),
    ByServer,
}

/// A device's connection to the VIP owner.
#[derive(Clone)]
pub(super) struct Accepted {
    pub site: Site,
    pub running: Running,
    pub activity: Activity,
    pub entry: Arc<Entry>,
    owner: usize,
    resets: u64,
    port: u16,
    backend: usize,
}

/// The node whose agent the devices reach at the VIP.
pub(super) fn owner(site: &Site) -> Option<usize> {
    site.universe.with(|s| {
        s.segment.owners().into_iter().find(|node| {
            // A kernel still answers for a moment after its agent has crashed.
            let agent = s.nodes[*node].running.as_ref();
            s.site.machines[*node].is_connected()
                && agent.is_some_and(|a| !a.vip_control.gate.is_shut())
        })
    })
}

/// The node that answers a SYN. A former owner sees it first, as with an outdated ARP entry.
async fn acceptor(site: &Site) -> Option<Arc<Host>> {
    loop {
        let mut is_held = false;
        for node in site.nodes() {
            if let Some(host) = site.host(node)
                && let Some(handover) = host.handover()
                && site.machine(node, |m| m.is_connected())
            {
                if host.owns_vip() {
                    return Some(host);
                }
                is_held |= now() < handover.at + SYN_HELD_FOR;
            }
        }
        match owner(site) {
            Some(node) => return site.host(node),
            None if is_held => world_ms(5).await,
            None => return None,
        }
    }
}

pub(super) async fn open(
    site: &Site,
    activity: Activity,
    port: u16,
    backend: usize,
) -> Result<Session, Failure> {
    let host = acceptor(site).await.ok_or(Failure::Unanswered)?;
    let owner = host.node;
    let running = site.universe.running(owner).ok_or(Failure::Unanswered)?;
    if lock(&running.vip_control.refused).contains((VIP, port).into()) {
        return Err(Failure::Unanswered);
    }
    cuts::on_accepted(site, activity, port);
    former_owner::on_accepted(site, activity, owner);
    let client = SocketAddr::new(
        address_of(activity.device),
        site.with(|m| m.sessions.next_port()),
    );
    let connection = ClientConnection::new((VIP, port).into(), client);
    let accepted = Accepted {
        entry: Arc::new(Entry::new(host, connection)),
        site: site.clone(),
        owner,
        resets: running.vip_control.gate.resets(),
        running,
        activity,
        port,
        backend,
    };
    let accepted_at = now();
    accepted.entry.set_document(activity.habit.is_job(), None);
    let mut dispatch = scheduler::spawn_on(owner, accepted.clone().dispatch());
    let failure = loop {
        let found = tokio::time::timeout(Duration::from_millis(TICK), &mut dispatch).await;
        if let Some(reset) = accepted.poll() {
            break Failure::Reset(reset);
        }
        if let Ok(found) = found {
            let forward = found.ok().flatten();
            match forward.and_then(|forward| accepted.clone().attach(forward)) {
                Some(session) => return Ok(session),
                None => break Failure::Reset(Reset::NoServer),
            }
        }
        accepted.excuse_stranded_job();
        if activity.habit == Habit::GivesUp && now() - accepted_at >= activity.habit.patience() {
            break Failure::Unanswered;
        }
    };
    dispatch.abort();
    if let Failure::Reset(reset) = failure {
        naming::on_lost(
            site,
            &accepted.entry,
            activity.device,
            activity.habit,
            reset,
        );
    }
    Err(failure)
}

impl Accepted {
    /// Shows the connection to the judge, and returns the reset that the loss of the VIP has caused.
    pub fn poll(&self) -> Option<Reset> {
        let host = &self.entry.host;
        if self.is_reset() {
            return Some(Reset::LeaseEnded {
                owner: self.owner,
                handover: host.handover(),
            });
        }
        former_owner::check_sending(&self.site, host);
        if host.gate.is_finishing() || self.verdict().is_some() {
            waits::on_former_owner(&self.site, self.activity, self.owner);
        }
        None
    }

    /// A job without a server cannot follow the VIP, and a reset could lose it.
    fn excuse_stranded_job(&self) {
        let site = &self.site;
        let is_stranded = self.activity.habit.is_job()
            && self.entry.host.gate.is_finishing()
            && site.machine(self.owner, |m| m.has(Trouble::NoSourcePorts));
        if is_stranded {
            site.with(|m| m.waits.excuse(self.activity, excuses::STRANDED_JOB, now()));
        }
    }

    fn is_reset(&self) -> bool {
        let gate = &self.running.vip_control.gate;
        !self.site.universe.is_started(self.owner)
            || gate.resets() != self.resets
            || !gate.keeps_sessions(Instant(scheduler::clock_of(self.owner)))
            // The next owner resets the client, by a tickle ACK or at its next packet.
            || self.verdict() == Some(Verdict::Reset)
    }

    /// `None` unless the device's segments reach another node.
    fn verdict(&self) -> Option<Verdict> {
        if self.entry.host.owns_vip() {
            return None;
        }
        let other = owner(&self.site).filter(|node| *node != self.owner)?;
        Some(self.site.host(other)?.verdict(&self.entry))
    }

    /// Whether the VIP owner passes the segments on, and this former owner may answer them.
    pub fn is_carried(&self) -> bool {
        self.verdict() == Some(Verdict::Pass) && self.entry.host.sends_as_former_owner()
    }

    fn is_paused(&self) -> bool {
        let host = &self.entry.host;
        !host.gate.carries_sessions(host.clock())
    }

    pub fn view(&self) -> Arc<View> {
        tamper::view(self.site.universe.planted, &self.running)
    }

    pub fn decide<T>(&self, decision: impl FnOnce(&mut DispatchContext<'_>) -> T) -> T {
        let view = self.view();
        self.site.with(|m| {
            let mut context = DispatchContext {
                view: &view,
                now: self.running.clock.expiry_time(),
                turns: &mut m.sessions.turns,
                loads: &mut OpenSessions(self.entry.host.counted(), &self.entry.host),
                pending: &*self.running.binder,
            };
            decision(&mut context)
        })
    }

    async fn dispatch(self) -> Option<Forward> {
        let (client, local) = (
            address_of(self.activity.device),
            SocketAddr::new(VIP, self.port),
        );
        let mut dispatch = Dispatch::new(Protocol::Tcp, client, local);
        let (binder, mut commit, mut result) = (&self.running.binder, None, StepResult::Arrived);
        let mut gave_up_at = None;
        while !self.is_reset() {
            if self.is_paused() {
                world_ms(TICK).await;
                continue;
            }
            result = match self.decide(|context| dispatch.step(result, context)) {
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
                Step::Reserve(_) => unreachable!("no profile sets maxconn"),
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
                    let began = self.entry.host.clock();
                    let result = self.connect(&dispatch, node, within, ask_agent).await;
                    self.report(server, began, result);
                    result
                }
                Step::Pause(pause) => {
                    scheduler::sleep(pause).await;
                    StepResult::Paused
                }
                Step::Forward(forward) => {
                    if self.site.universe.planted != Planted::MoveKeepsSessions {
                        self.entry.host.leave(client, dispatch.abandoned_servers());
                    }
                    return Some(forward);
                }
                Step::GiveUp(reason) => {
                    if !self.activity.habit.is_job()
                        || self.site.universe.planted == Planted::JobDoesNotWait
                    {
                        break;
                    }
                    let clock = Instant(scheduler::clock_of(self.owner));
                    let waited = clock - *gave_up_at.get_or_insert(clock);
                    scheduler::sleep(dispatch.start_over(reason, waited, &self.view())?).await;
                    StepResult::Paused
                }
            };
        }
        None
    }

    fn report(&self, server: ServerId, began: Instant, result: StepResult) {
        if matches!(result, StepResult::ServerChanged | StepResult::NoPortLeft) {
            return;
        }
        let connect = Connect {
            server,
            port: self.port,
            began,
            has_worked: result == StepResult::Connected,
        };
        if self.entry.host.reports(&connect) {
            self.running.driver.send(Event::ClientConnect(connect));
        }
        if !connect.has_worked {
            self.running.driver.send(Event::ConnectFailed(server));
        }
    }

    async fn connect(
        &self,
        dispatch: &Dispatch,
        node: usize,
        within: Duration,
        ask: AskAgent,
    ) -> StepResult {
        if self
            .site
            .machine(self.owner, |m| m.has(Trouble::NoSourcePorts))
        {
            return StepResult::NoPortLeft;
        }
        let target = Target {
            node,
            port: self.port,
            is_established: false,
        };
        waits::on_target(&self.site, self.activity, target);
        self.site.with(|m| {
            let machine = &mut m.machines[node];
            machine.has_failed_device |= !machine.accepts(self.port);
        });
        let interruption = async {
            while dispatch.still_connects(&self.view()) {
                world_ms(TICK).await;
                // The judge forgets each target while the VIP has no owner.
                if owner(&self.site).is_some() || self.entry.host.gate.is_finishing() {
                    waits::on_target(&self.site, self.activity, target);
                }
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

    fn attach(self, forward: Forward) -> Option<Session> {
        let server = forward.server;
        let address = self.view().routes.server(server)?.1.address?;
        let route = Route {
            device: self.activity.device,
            backend: self.backend,
            node: self.site.universe.node_with(address)?,
            opened_at: now(),
            server,
            port: self.port,
            owner: self.owner,
            habit: self.activity.habit,
        };
        self.entry.update(|session| session.server = Some(server));
        Some(Session::new(self, route, forward))
    }
}

struct OpenSessions<'a>(Vec<(IpAddr, ServerId)>, &'a Host);

impl Loads for OpenSessions<'_> {
    fn sessions(&self, server: &ServerView) -> u32 {
        self.0.iter().filter(|(_, id)| *id == server.id).count() as u32
    }

    fn has_session(&self, client: IpAddr, server: ServerId) -> bool {
        self.0.contains(&(client, server))
    }

    fn trials(&self, server: ServerId) -> Option<&Mutex<Trials>> {
        Some(&self.1.trials[server.0 as usize])
    }

    fn random(&mut self) -> u64 {
        scheduler::draw()
    }
}
