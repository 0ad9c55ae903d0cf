//! Feeds events to the controller and executes its actions.
//!
//! ```text
//!   consensus, proxy, kernel, clock --Input--> [inbox] --> Controller::step --> execute
//!                                                               |
//!                                                               +--> routes (published)
//! ```
//!
//! The driver makes no decisions and never waits for anything slow. Each action is quick or runs as
//! its own task, because this loop renews the lease and a late renewal loses it.

mod executor;
mod inbox;
mod iterations;
mod reply_cache;

pub use inbox::{DriverHandle, Inbox, Input, channel};
pub use iterations::{Iteration, SlowestIterations};

use crate::consensus::types::Runtime;
use crate::consensus::{Consensus, Heartbeats, MembershipSeen};
use crate::environment::{Boxed, Environment};
use crate::forwarder::ForwarderLink;
use crate::publisher::Publisher;
use executor::ActionExecutor;
use futures_util::future::{Either, poll_fn};
use ha_core::base::id::Epoch;
use ha_core::base::time::Instant;
use ha_core::control::controller::{Action, Controller, ControllerSettings, Event, RaftRole};
use ha_core::control::failover_report::recorder::Recorder;
use ha_core::control::revert_guard::Confirmation;
use ha_core::routing::clientip::{self, ClientIpConfig};
use ha_core::routing::refusal::RefusedPorts;
use ha_core::routing::reserved_ports;
use ha_core::routing::view::Routes;
use ha_core::state::Facts;
use reply_cache::LeaseReplyCache;
use std::sync::Arc;
use std::time::Duration;

/// An iteration is logged as slow if it takes the lease duration divided by this.
const SLOW_ITERATION_DIVISOR: u32 = 10;
/// Shorter iterations are not analysed: reading the thread usage costs more than most of them.
const SHORT_ITERATION: Duration = Duration::from_millis(1);
/// Delays an alarm as much as a sleep overshoots. A node that campaigns the instant its grant
/// expires is refused by voters that heard the leader slightly later, and must wait to retry.
const SLACK: Duration = Duration::from_millis(1);
/// Minimum time between two warnings about slow iterations.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

/// The event loop of one node.
pub struct Driver<R: Runtime> {
    env: Environment,
    consensus: Consensus<R>,
    controller: Controller,
    recorder: Recorder,
    inbox: Inbox,
    handle: DriverHandle,
    view: Publisher,
    forwarder: Arc<ForwarderLink>,
    replies: LeaseReplyCache,
    heartbeats: Heartbeats,
    configured: Option<u64>,
    client_ip: Option<ClientIpConfig>,
    refused: RefusedPorts,
    membership: MembershipSeen,
    /// No slow iteration is logged before this time.
    quiet_until: Instant,
}

impl<R: Runtime> Driver<R> {
    /// `consensus` must be running. The data plane's routes are published to `view`.
    pub(crate) fn new(
        env: Environment,
        consensus: Consensus<R>,
        settings: ControllerSettings,
        (handle, inbox): (DriverHandle, Inbox),
        view: Publisher,
        forwarder: Arc<ForwarderLink>,
    ) -> Self {
        let recorder = Recorder::new(settings.failover_timeout);
        let mut controller = Controller::new(settings, env.clock.now());
        controller.recall_gateway(env.addresses.knows_gateway());
        Driver {
            env,
            consensus,
            controller,
            recorder,
            inbox,
            handle,
            view,
            forwarder,
            replies: LeaseReplyCache::default(),
            heartbeats: Heartbeats::default(),
            configured: None,
            client_ip: None,
            refused: RefusedPorts::default(),
            membership: None,
            quiet_until: Instant::ZERO,
        }
    }

    /// Processes events until `stop` completes.
    pub async fn run(mut self, mut stop: Boxed<()>) {
        let handle = self.handle.clone();
        let watching = self
            .consensus
            .watch(move |status| handle.send(Event::Raft(status)));
        self.env.tasks.spawn("raft-watch", Box::pin(watching));
        self.sync_facts();
        let mut alarm = self.env.clock.alarm();
        loop {
            let now = self.env.clock.now();
            let deadline = self.controller.next_deadline(now);
            let heartbeat = self.heartbeats.latest().unwrap_or(deadline);
            let wait = deadline
                .min(heartbeat)
                .saturating_since(now)
                .max(Duration::from_millis(1));
            let timer = match &mut alarm {
                Some(alarm) => {
                    Either::Left(poll_fn(move |cx| alarm.poll_at(now + wait + SLACK, cx)))
                }
                None => Either::Right(self.env.clock.sleep(wait)),
            };
            let input = tokio::select! {
                biased;
                () = &mut stop => return,
                input = self.inbox.next() => match input {
                    None => return,
                    Some(input) => input,
                },
                () = timer => Input::Event(Box::new(Event::Tick)),
            };
            self.run_iteration(input);
        }
    }

    /// Runs one iteration. Leases are renewed between iterations, so a slow one can lose the lease.
    fn run_iteration(&mut self, input: Input) {
        let (began, before) = (self.env.clock.now(), self.env.clock.thread_use());
        let what = match &input {
            Input::Event(event) => event.word(),
            Input::Applied => "applied",
            Input::Ask(_) => "query",
        };
        match input {
            Input::Event(event) => self.step(*event),
            Input::Applied => self.sync_facts(),
            Input::Ask(query) => query(&self.controller),
        }
        let awaits_leader = |now| self.controller.awaits_last_leader(now);
        if self
            .consensus
            .update_tick(&mut self.heartbeats, awaits_leader)
        {
            let consensus = self.consensus.clone();
            let beat = async move { consensus.send_heartbeat().await };
            self.env.tasks.spawn("heartbeat", Box::pin(beat));
        }
        if let Some(election) = self.consensus.replace_non_voting_leader() {
            self.env.tasks.spawn("campaign", Box::pin(election));
        }
        let took = self.env.clock.now().saturating_since(began);
        let iteration = if took < SHORT_ITERATION {
            Iteration::short(what, took)
        } else {
            Iteration::of(what, took, before, self.env.clock.thread_use())
        };
        self.handle.note_iteration(iteration);
        let lease = ControllerSettings::lease_of(self.controller.failover_timeout());
        if took >= lease / SLOW_ITERATION_DIVISOR && began >= self.quiet_until {
            self.quiet_until = began + WARNING_INTERVAL;
            tracing::warn!(
                ?took,
                own = ?iteration.own,
                computed = ?iteration.computed,
                what,
                "driver loop was held up; check whether this machine is overloaded or was paused"
            );
        }
    }

    /// Reads the membership directly from Raft at each step, and so before each `Lease`. Grants are
    /// counted against it, and the status event may still be queued.
    fn step(&mut self, event: Event) {
        if let Some(status) = self
            .consensus
            .status_if_membership_changed(&mut self.membership)
        {
            self.step_with(Event::Raft(status));
        }
        self.step_with(event);
    }

    fn step_with(&mut self, event: Event) {
        let before = (
            self.controller.raft().role,
            self.controller.raft().term,
            self.controller.holding().map(|h| h.epoch),
        );
        let now = self.env.clock.now();
        self.recorder.on_event(now, &event);
        let next_owner = &self.consensus.carry_over().next_owner;
        if let Some(node) = event.sender() {
            next_owner.on_heard(now, node);
        }
        if let Some(node) = event.possible_owner() {
            next_owner.on_owner_heard(now, node, &self.consensus);
        }
        if let Some(node) = event.released_survivor() {
            next_owner.on_survivor_release(now, node);
        }
        let history = self.consensus.history();
        self.controller.permit_claim(history.may_claim());
        self.controller
            .set_unplugged(self.env.addresses.is_unplugged());
        self.controller
            .confirm_log(history.confirmation() == Confirmation::Confirmed);
        let was_survivor = self.controller.serving_without_quorum().is_some();
        let actions = self.controller.step(now, self.env.clock.wall(), event);
        self.recorder.on_actions(now, &actions, &self.controller);
        for seen in self.recorder.take() {
            self.handle.observe(seen.at, seen.kind);
        }
        if self.controller.serving_without_quorum().is_some() != was_survivor {
            self.on_survivor_change(!was_survivor);
        }
        self.log_change(before);
        let owns_vip = self.controller.holding().is_some();
        if owns_vip != before.2.is_some() {
            self.forwarder.set_owner(owns_vip);
        }
        let executor = ActionExecutor {
            env: &self.env,
            consensus: &self.consensus,
            handle: &self.handle,
            replies: &self.replies,
            look_first: self.controller.probes_for_conflict(),
            term: self.controller.raft().term,
        };
        let mut refresh = false;
        for action in actions {
            if matches!(action, Action::SendLease { .. }) {
                self.heartbeats.note_lease();
            }
            refresh |= executor.execute(action);
        }
        if refresh {
            self.publish();
        }
    }

    fn on_survivor_change(&mut self, is_survivor: bool) {
        self.handle.set_survivor(is_survivor);
        if is_survivor {
            // The first client must not go to the server of a failed node.
            self.publish();
            tracing::warn!(
                "acquired the virtual IP without quorum, because no node answers for it"
            );
        } else {
            tracing::info!("stopped serving without quorum");
        }
    }

    /// Logs each change of Raft role or VIP ownership once.
    fn log_change(&self, (role, term, epoch): (RaftRole, u64, Option<Epoch>)) {
        let raft = self.controller.raft();
        if (role, term) != (raft.role, raft.term) && raft.role != RaftRole::Candidate {
            let leader = raft.leader.map(|l| self.controller.facts().node_name(l));
            let leader = leader.as_deref().unwrap_or("none");
            tracing::info!(role = ?raft.role, term = raft.term, %leader, "consensus");
        }
        match (epoch, self.controller.holding().map(|h| h.epoch)) {
            (None, Some(epoch)) => tracing::info!(%epoch, "acquired the virtual IP"),
            (Some(epoch), None) => {
                tracing::info!(%epoch, "released the virtual IP")
            }
            _ => {}
        }
    }

    /// Passes newly applied facts to the controller.
    fn sync_facts(&mut self) {
        let facts = self.consensus.facts();
        if Arc::ptr_eq(&facts, self.controller.facts()) {
            return;
        }
        if self.configured != Some(facts.config_version) {
            self.configured = Some(facts.config_version);
            self.env
                .prober
                .reserve_ports(reserved_ports::of(&facts.config));
            executor::configure_addresses(&*self.env.addresses, &facts);
        }
        if facts.survivors_possible() != self.controller.facts().survivors_possible() {
            self.env
                .addresses
                .expect_survivors(facts.survivors_possible());
        }
        self.show_clients(&facts);
        self.forwarder.on_facts(&facts);
        self.step(Event::Applied(facts));
        self.publish();
    }

    /// Updates the client address rules, which depend on the members as well as on the
    /// configuration.
    fn show_clients(&mut self, facts: &Facts) {
        let client_ip = clientip::of(facts);
        // Until the log provides a configuration, the rules of the previous run remain valid.
        if facts.config_version > 0 && self.client_ip.as_ref() != Some(&client_ip) {
            self.env.addresses.show_clients(&client_ip);
            self.client_ip = Some(client_ip);
        }
    }

    fn publish(&mut self) {
        let before = self.view.routes();
        let facts = self.consensus.facts();
        let routes = Routes::updated(&before, &facts, &self.controller.next_overlay());
        let now = self.env.clock.now();
        self.controller.note_routes(now, &before, &routes);
        let refused = self.controller.refused_ports(&routes);
        self.view.set_routes(routes);
        if refused != self.refused {
            if refused.0.is_empty() {
                tracing::info!("every port has a server again");
            } else {
                tracing::info!(ports = ?refused.0, "this node cannot forward new connections on these ports");
            }
            self.env.addresses.refuse(&refused);
            self.refused = refused;
        }
    }
}
