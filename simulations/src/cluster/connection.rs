//! Executes the product's dispatch steps for one connection against simulated servers.

use super::invariants::affinity::{self, Assignment};
use super::invariants::groups::Chosen;
use super::machine::{Running, Service};
use super::planted::Planted;
use super::scheduler::{self, WORLD, world_now};
use super::slots::Slot;
use super::traffic::{PATIENCE, address_of};
use super::universe::Universe;
use super::world::wall_of;
use super::{clocks, configuration, planted_views, sessions, trace};
use ha_core::base::id::ServerId;
use ha_core::base::time::Timestamp;
use ha_core::control::controller::Event;
use ha_core::routing::dispatch::{
    AskAgent, BindingState, COMMIT_WAIT, Dispatch, Forward, QueueRequest, Step, StepResult,
};
use ha_core::routing::view::{ClientKind, ServerView, View};
use ha_core::routing::waiters::Queue;
use ha_core::state::stick::{StickEntry, StickKey};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Allows for the skew between wall clocks.
const SLACK: Duration = Duration::from_millis(100);

pub(super) struct Connection<'a> {
    universe: &'a Arc<Universe>,
    me: usize,
    running: &'a Running,
    client: usize,
    /// The view behind the last choice.
    decided: Arc<View>,
    /// The time of that choice, which counts as the binding's use even if the session then queues.
    decided_at: Timestamp,
    /// The servers that really failed to connect.
    failed: Vec<ServerId>,
    /// The client's own server, with the time of the refusal, if it has only refused.
    refused: BTreeMap<ServerId, u64>,
    asked: Option<(StickKey, StickEntry, oneshot::Receiver<()>)>,
    /// The servers that the session has found silent, and may therefore leave.
    silent: Vec<ServerId>,
    /// The server that has accepted the connection.
    reached: Option<ServerId>,
    slot: Option<Slot>,
    /// The world time at which the client gives up.
    goes_at: u64,
}

impl<'a> Connection<'a> {
    pub(super) fn of(
        universe: &'a Arc<Universe>,
        me: usize,
        running: &'a Running,
        client: usize,
    ) -> Connection<'a> {
        Connection {
            universe,
            me,
            running,
            client,
            decided: running.view.borrow().clone(),
            decided_at: wall_of(WORLD),
            failed: Vec::new(),
            refused: BTreeMap::new(),
            asked: None,
            silent: Vec::new(),
            reached: None,
            slot: None,
            goes_at: world_now() + PATIENCE.as_nanos() as u64,
        }
    }

    /// Whether the client has given up. Its next session may already be elsewhere.
    pub(super) fn is_left(&self) -> bool {
        world_now() >= self.goes_at
    }

    pub(super) fn decided_from(&mut self, view: Arc<View>) {
        let servers = view.routes.backends.iter().flat_map(|b| &b.servers);
        self.silent
            .extend(servers.filter(|s| s.is_silent()).map(|s| s.id));
        (self.decided, self.decided_at) = (view, wall_of(WORLD));
    }

    /// The newest view, with the planted bug applied.
    pub(super) fn seen(&self) -> Arc<View> {
        let view = self.running.view.borrow().clone();
        if self.universe.planted == Planted::Nothing {
            return view;
        }
        let suspect = self.own(&view).is_some_and(|own| own.is_suspect());
        let facts = self.running.consensus.facts();
        planted_views::view(self.universe.planted, view, &facts, suspect)
    }

    /// The server that the client is bound to.
    fn own<'v>(&self, view: &'v View) -> Option<&'v ServerView> {
        let frontend = view.routes.frontends.first()?;
        let (client, now) = (address_of(self.client), wall_of(self.me));
        let (backend, own) = view.routes.bound(frontend, &view.stick, client, now)?;
        backend.servers.get(own)
    }

    /// Checks the invariants for rebinding the client to `proposed`.
    fn rebound(&self, proposed: ServerId) {
        let view = self.running.view.borrow().clone();
        let Some(own) = self.own(&view).filter(|own| own.id != proposed) else {
            return;
        };
        let node = own.address.and_then(|a| self.universe.node_with(a));
        // Otherwise the session is replacing the unusable binding of a concurrent one.
        let is_move = self.failed.contains(&own.id);
        let may_leave = [&self.failed[..], &self.silent].concat();
        let refused = node
            .zip(self.refused.get(&own.id))
            .filter(|_| !self.silent.contains(&own.id));
        self.universe.with(|s| {
            let outcome = affinity::on_bind(self.client, own, proposed, &may_leave);
            s.check(outcome);
            if is_move {
                s.check(affinity::on_move(self.client, own, proposed, self.reached));
            }
            if let Some((node, at)) = refused
                && own.accepts(ClientKind::Bound)
            {
                s.invariants
                    .turn_around
                    .on_left(node, self.client, own.id, *at);
            }
        });
    }

    /// Executes a step. Returns `None` if the client gave up or the session was closed.
    pub(super) async fn carry_out(
        &mut self,
        step: Step,
        dispatch: &Dispatch,
        is_cut: &(dyn Fn() -> bool + Sync),
    ) -> Option<StepResult> {
        Some(match step {
            Step::Bind {
                key,
                proposal,
                remembered,
            } => {
                self.expect(proposal.server, Assignment::Proposed);
                self.chosen(
                    proposal.server,
                    self.own(&self.decided).is_none()
                        && self.failed.is_empty()
                        && self.reached.is_none(),
                );
                // A client that is already bound there also binds while another change is pending.
                if self.own(&self.decided).map(|own| own.id) != Some(proposal.server) {
                    new_client(self.universe, self.me, proposal.server);
                }
                self.rebound(proposal.server);
                let proposal = match self.universe.planted {
                    Planted::DiesEarly => StickEntry {
                        expire: proposal.expire * 4 / 5,
                        ..proposal
                    },
                    _ => proposal,
                };
                let binding = self.running.binder.bind(key.clone(), proposal, remembered);
                self.asked = Some((key, binding.entry, binding.committed));
                StepResult::Bound(binding.entry)
            }
            Step::Settle => {
                self.is_committed().await;
                self.asked = None;
                StepResult::Settled
            }
            Step::Refresh(key, used) => {
                let binding = self.running.binder.refresh(key.clone(), used);
                self.asked = Some((key, binding.entry, binding.committed));
                StepResult::Refreshed
            }
            Step::Connect {
                server, ask_agent, ..
            } => self.connect(server, ask_agent).await,
            Step::Pause(pause) => {
                self.slot = None;
                scheduler::sleep(pause).await;
                StepResult::Paused
            }
            Step::Commit if self.is_committed().await => StepResult::Committed,
            Step::Commit => StepResult::Uncommitted,
            Step::Reserve(server) => self.reserve(server).await,
            Step::Wait(line) => return self.wait(line, dispatch, is_cut).await,
            Step::Forward(_) | Step::GiveUp(_) => StepResult::Arrived,
        })
    }

    /// Checks a choice against the node's real view.
    fn chosen(&self, server: ServerId, is_new: bool) {
        let view = match self.universe.planted {
            Planted::PinIgnored | Planted::GroupIgnored => self.running.view.borrow().clone(),
            _ => self.decided.clone(),
        };
        let chosen = Chosen {
            view: &view,
            client: address_of(self.client),
            server,
            is_new,
        };
        self.universe.with(|s| {
            let outcome = s.invariants.groups.on_choice(self.me, world_now(), chosen);
            s.check(outcome);
        });
    }

    async fn is_committed(&mut self) -> bool {
        if self.universe.planted == Planted::ForwardsBeforeCommit {
            return true;
        }
        let Some((.., committed)) = &mut self.asked else {
            return false;
        };
        let within = scheduler::in_world(COMMIT_WAIT);
        matches!(tokio::time::timeout(within, committed).await, Ok(Ok(())))
    }

    async fn connect(&mut self, id: ServerId, ask_agent: AskAgent) -> StepResult {
        let Some(server) = server_of(&self.decided, id) else {
            return StepResult::ConnectFailed;
        };
        let belonged = self.own(&self.decided).is_some_and(|own| own.id == id);
        self.chosen(id, false);
        attempted(self.universe, self.me, server);
        let reached = reach(self.universe, self.me, server).await;
        // A client leaves its server only if every retry is denied too.
        let denied =
            self.universe.planted == Planted::RedispatchesUsable && scheduler::happens(500);
        match reached {
            ConnectResult::Accepted if denied => {
                self.slot = None;
                return StepResult::ConnectFailed;
            }
            ConnectResult::Accepted => {
                self.reached = Some(id);
                return StepResult::Connected;
            }
            ConnectResult::Refused if belonged && !self.failed.contains(&id) => {
                self.refused.insert(id, world_now());
            }
            ConnectResult::Refused => {}
            ConnectResult::Nothing => drop(self.refused.remove(&id)),
        }
        self.slot = None;
        self.running.driver.send(Event::ConnectFailed(id));
        self.failed.push(id);
        // Every second client gets no answer, as if the query were lost.
        let node = server.address.and_then(|a| self.universe.node_with(a));
        let is_answered = ask_agent == AskAgent::IfSlowOrRefused
            && self.client.is_multiple_of(2)
            && node.is_some_and(|node| self.universe.running(node).is_some());
        match reached {
            ConnectResult::Nothing => StepResult::ConnectTimedOut,
            ConnectResult::Refused if is_answered => {
                // The turn-around does not apply once the agent has confirmed the stop.
                self.refused.remove(&id);
                self.universe.with(|s| s.counts.add("sessions diverted"));
                StepResult::NotListening
            }
            _ => StepResult::ConnectFailed,
        }
    }

    pub(super) fn forward(&mut self, forward: &Forward, closings: u64) -> bool {
        let now = self.running.view.borrow().clone();
        if server_of(&now, forward.server).is_none_or(|s| s.cut.is_some()) {
            // The server's sessions are being closed.
            return false;
        }
        let own = self.own(&self.decided).map(|own| own.id);
        let how = match forward.binding {
            BindingState::AsBefore if own.is_some_and(|own| own != forward.server) => {
                Assignment::Meanwhile
            }
            BindingState::AsBefore => Assignment::Bound,
            BindingState::Committed => Assignment::Acknowledged,
            BindingState::NotAwaited | BindingState::Uncommitted => Assignment::Proposed,
        };
        self.expect(forward.server, how);
        let acknowledged = self
            .asked
            .as_ref()
            .filter(|_| how == Assignment::Acknowledged)
            .map(|(key, entry, _)| (key.clone(), *entry));
        forwarded(self.universe, self.me, forward.server, acknowledged);
        if let Some(server) = server_of(&now, forward.server) {
            let slot = self.slot.take();
            sessions::go_on(self.universe, self.me, self.running, server, slot, closings);
        }
        true
    }

    /// Checks affinity, unless the node is stale after a freeze.
    fn expect(&self, server: ServerId, how: Assignment) {
        if self
            .universe
            .with(|s| s.segment.is_woken(self.me) && s.invariants.epochs.is_superseded(self.me))
        {
            // Another node took over during the freeze, so this node's stick table is stale.
            return;
        }
        expect(
            self.universe,
            self.client,
            (&self.decided, self.decided_at),
            server,
            how,
            &[&self.failed[..], &self.silent].concat(),
        );
    }
}

fn server_of(view: &View, id: ServerId) -> Option<&ServerView> {
    view.routes.server(id).map(|(_, server)| server)
}

/// Checks the server chosen for a new client.
fn new_client(universe: &Universe, me: usize, server: ServerId) {
    universe.with(|s| {
        let outcome = s.invariants.service.on_new_client(me, world_now(), server);
        s.check(outcome);
    });
}

/// Checks a connection attempt, whether or not it succeeds.
fn attempted(universe: &Universe, me: usize, server: &ServerView) {
    let node = server.address.and_then(|a| universe.node_with(a));
    universe.with(|s| {
        let broken = node.and_then(|n| s.nodes[n].broken_since);
        let outcome = s
            .invariants
            .service
            .on_attempt(me, world_now(), server.id, broken);
        s.check(outcome);
    });
}

/// Checks that a client changes servers only if its previous one was unusable in `view`.
fn expect(
    universe: &Universe,
    client: usize,
    (view, now): (&View, Timestamp),
    server: ServerId,
    how: Assignment,
    failed: &[ServerId],
) {
    let expire = configuration::expire(universe) - clocks::shortens(universe);
    universe.with(|s| {
        let last = s.invariants.affinity.server_of(client, now, expire - SLACK);
        let usable = last.is_some_and(|l| {
            !failed.contains(&l)
                && view
                    .routes
                    .server(l)
                    .is_some_and(|(_, v)| v.accepts(ClientKind::Bound) && !v.is_suspect())
        });
        if last != Some(server) {
            trace::note(&format!(
                "client {client} is bound to server {}{}",
                server.0,
                if how == Assignment::Proposed {
                    ", not acknowledged"
                } else {
                    ""
                }
            ));
        }
        let outcome = s
            .invariants
            .affinity
            .on_session(client, server, how, usable, now);
        s.check(outcome);
    });
}

/// Checks a forwarded session. `acknowledged` is the binding committed for it. An existing binding
/// is not recorded, because a newer one may be pending.
fn forwarded(
    universe: &Universe,
    me: usize,
    server: ServerId,
    acknowledged: Option<(StickKey, StickEntry)>,
) {
    universe.with(|s| {
        s.counts.add("sessions");
        let owners = s.segment.owners();
        let outcome = s
            .invariants
            .service
            .on_session(me, world_now(), &owners, server);
        s.check(outcome);
        if let Some((key, entry)) = acknowledged {
            let before = s.invariants.bindings.len();
            s.invariants.bindings.on_acknowledged(key, entry);
            if s.invariants.bindings.len() > before {
                s.counts.add("clients bound");
            }
        }
    });
}

/// The polling interval of a queued connection, in milliseconds.
const POLL_MS: u64 = 50;

impl Connection<'_> {
    /// Takes a slot if one is free.
    async fn reserve(&mut self, server: ServerId) -> StepResult {
        self.slot = None;
        let queue = Queue::Server(server);
        let mut place = self.running.slots.enter(queue.clone(), self.client, queue);
        self.slot = place.turn.try_recv().ok();
        drop(place);
        if self.slot.is_some() {
            return StepResult::GotSlot(server);
        }
        // With a planted stale view, the same choice repeats, and time must pass meanwhile.
        scheduler::sleep(Duration::from_millis(POLL_MS)).await;
        StepResult::SlotTaken
    }

    /// Queues for a slot until it is granted, the queue times out or the server changes.
    async fn wait(
        &mut self,
        line: QueueRequest,
        dispatch: &Dispatch,
        is_cut: &(dyn Fn() -> bool + Sync),
    ) -> Option<StepResult> {
        self.slot = None;
        let slots = &self.running.slots;
        let may = self.may_use(&line.queue);
        let queue = match &line.queue {
            Queue::Backend { except } if self.universe.planted == Planted::WaitsForOne => {
                let pools = slots.pools();
                let mut open = pools.iter().filter(|(s, p)| p.open && !except.contains(s));
                open.next()
                    .map_or(line.queue.clone(), |(s, _)| Queue::Server(*s))
            }
            asked_for => asked_for.clone(),
        };
        let mut place = slots.enter(queue, self.client, may);
        let ends_at = world_now() + scheduler::in_world(line.within).as_nanos() as u64;
        if place.turn.is_empty() {
            let any = matches!(line.queue, Queue::Backend { .. });
            self.universe.with(|s| {
                s.counts.add("waits for a slot");
                s.counts.add_many("waits for any slot", any.into());
            });
        }
        loop {
            let within = Duration::from_millis(POLL_MS);
            if let Ok(got) = tokio::time::timeout(within, &mut place.turn).await {
                // The sender is dropped only after the waiter has left.
                let slot = got.ok()?;
                let server = slot.server();
                self.slot = Some(slot);
                return Some(StepResult::GotSlot(server));
            }
            slots.look();
            let view = self.running.view.borrow().clone();
            if is_cut() || self.is_left() {
                return None;
            }
            if !dispatch.still_wants(&line.queue, &view, wall_of(self.me)) {
                return Some(StepResult::ServerChanged);
            }
            if world_now() >= ends_at {
                return Some(StepResult::QueueTimeout);
            }
        }
    }

    /// The servers that the client could use. Without a binding, that is any server that accepts
    /// new clients and has not failed it.
    fn may_use(&self, waits_for: &Queue) -> Queue {
        if self.asked.is_some() || self.own(&self.decided).is_some() {
            return waits_for.clone();
        }
        let servers = self.decided.routes.backends.iter().flat_map(|b| &b.servers);
        let excluded = servers.filter(|s| {
            s.cut.is_some() || self.failed.contains(&s.id) || self.silent.contains(&s.id)
        });
        Queue::Backend {
            except: excluded.map(|s| s.id).collect(),
        }
    }
}

/// The result of a connection attempt to a simulated server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectResult {
    Accepted,
    Refused,
    Nothing,
}

async fn reach(universe: &Universe, me: usize, server: &ServerView) -> ConnectResult {
    let Some(node) = server.address.and_then(|a| universe.node_with(a)) else {
        return ConnectResult::Nothing;
    };
    let hops = universe.with(|s| {
        if node == me {
            Some((Duration::ZERO, Duration::ZERO))
        } else {
            s.network.hop(me, node).zip(s.network.hop(node, me))
        }
    });
    let (powered, service) = universe.with(|s| (s.nodes[node].powered, s.nodes[node].service));
    match hops.filter(|_| powered && service != Service::Hanging) {
        Some((there, back)) => {
            tokio::time::sleep(there + back).await;
            match service {
                Service::Up => ConnectResult::Accepted,
                _ => ConnectResult::Refused,
            }
        }
        None => {
            tokio::time::sleep(Duration::from_millis(500)).await;
            ConnectResult::Nothing
        }
    }
}
