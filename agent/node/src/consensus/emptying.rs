//! Reviews this node's sessions while a machine is being emptied, and closes the idle ones.
//! [`ha_core::control::emptying`] decides.

use super::Consensus;
use super::carry_over::blocking;
use super::types::Runtime;
use crate::environment::{Call, CallTarget, SelfCheck};
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::base::version::CURRENT;
use ha_core::control::controller::Event;
use ha_core::control::emptying::{Emptied, Emptying, OpenSession, Path, Reviewed, Targets};
use ha_core::control::repair::count_proxied_jobs;
use ha_core::model::AdminState;
use ha_core::routing::jobs::{JobCount, JobQuery};
use ha_core::routing::view::{Routes, View};
use ha_core::state::{Facts, placement};
use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

/// The interval between two reviews.
pub(crate) const POLL: Duration = Duration::from_millis(200);
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The reviews continue for this long after another node's query.
const QUERY_LASTS: Duration = Duration::from_secs(5);

/// This node's machine, and what the reviews have shown of its sessions.
#[derive(Default)]
pub(crate) struct Host {
    machine: OnceLock<Arc<dyn SelfCheck>>,
    view: OnceLock<watch::Receiver<Arc<View>>>,
    /// A review keeps this lock, on a thread that may block.
    reviews: Mutex<(Emptying, Targets)>,
    queried_at: Mutex<Option<Instant>>,
}

impl<R: Runtime> Consensus<R> {
    pub(crate) fn attach_machine(
        &self,
        machine: Arc<dyn SelfCheck>,
        view: watch::Receiver<Arc<View>>,
    ) {
        self.host.view.get_or_init(|| view);
        self.host.machine.get_or_init(|| machine);
    }

    /// `None` before the node has started.
    pub(crate) fn machine(&self) -> Option<(Arc<dyn SelfCheck>, Arc<Routes>)> {
        let (machine, view) = self.host.machine.get().zip(self.host.view.get())?;
        Some((machine.clone(), view.borrow().routes.clone()))
    }

    /// Reviews the sessions, and then reads the result. `None`: the sessions are unknown.
    pub(crate) async fn review_sessions<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Emptying, &Targets, Instant) -> T + Send + 'static,
    ) -> Option<T> {
        let (machine, routes) = self.machine()?;
        let this = self.clone();
        let work = move || {
            let (emptying, targets) = &mut *lock(&this.host.reviews);
            let now = this.env.clock.now();
            targets.update(now, &this.facts());
            this.review(&*machine, &routes, emptying, targets);
            emptying.end_review(this.env.clock.now());
            read(emptying, targets, this.env.clock.now())
        };
        blocking(&self.env, work).await
    }

    /// The same, but `None` while the former owner's list is missing, because a machine would then
    /// look empty. The list can arrive, or become due, during the review.
    async fn review_all_sessions<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Emptying, &Targets, Instant) -> T + Send + 'static,
    ) -> Option<T> {
        let next_owner = &self.carry_over().next_owner;
        let has_awaited = next_owner.awaits_list();
        let result = self.review_sessions(read).await;
        result.filter(|_| !has_awaited && !next_owner.awaits_list())
    }

    fn review(
        &self,
        machine: &dyn SelfCheck,
        routes: &Routes,
        emptying: &mut Emptying,
        targets: &Targets,
    ) {
        let (now, facts) = (self.env.clock.now(), self.facts());
        let former_owner = &self.carry_over().former_owner;
        let mut open = machine.open_sessions();
        former_owner.correct(&mut open);
        let (owns_vip, is_finishing) = (machine.owns_vip(), former_owner.is_finishing());
        let is_paused = !open.is_empty() && !owns_vip && !is_finishing;
        open.extend(self.carry_over().next_owner.open_sessions());
        if self.is_leaving() {
            let local = machine.local_connections(&facts).into_iter();
            open.extend(
                local.map(|(connection, traffic)| OpenSession::local(now, connection, traffic)),
            );
        }
        let replaceable = targets.replaceable(&facts, routes, owns_vip);
        let closes_all = is_finishing && self.must_end_finishing(targets);
        let may_close = |session: &OpenSession| {
            let has_other_server = session.server.is_some_and(|id| replaceable.contains(&id));
            session.path == Path::Proxy && (closes_all || has_other_server)
        };
        let closing = emptying.review(now, open, is_paused, may_close);
        if !closing.is_empty() {
            machine.close_idle(&closing);
        }
    }

    /// Whether the sessions that this node finishes as a former owner are about to end anyway.
    fn must_end_finishing(&self, targets: &Targets) -> bool {
        self.is_leaving()
            || targets.has_node(self.me())
            || self.facts().admin_of(self.me()) == AdminState::Maintenance
            || self.carry_over().former_owner.is_overdue()
    }

    /// Reviews the sessions for as long as anything is being emptied. Runs until the process exits.
    pub(crate) async fn run_emptying(self, send_event: impl Fn(Event)) {
        let mut targets = Targets::default();
        let mut was_active = false;
        loop {
            let now = self.env.clock.now();
            targets.update(now, &self.facts());
            let is_queried = lock(&self.host.queried_at).is_some_and(|at| now < at + QUERY_LASTS);
            let is_finishing = self.carry_over().former_owner.is_finishing();
            let is_active = is_queried
                || self.is_leaving()
                || !targets.is_empty()
                || (is_finishing && self.must_end_finishing(&targets));
            if is_active {
                let emptied = self
                    .review_all_sessions(|emptying, targets, _| targets.emptied(emptying))
                    .await;
                send_event(Event::Emptied(emptied.unwrap_or_default()));
            } else if was_active {
                *lock(&self.host.reviews) = Default::default();
                send_event(Event::Emptied(Emptied::default()));
            }
            was_active = is_active;
            self.env.clock.rest(POLL).await;
        }
    }

    /// Counts the jobs that `node` forwards to this machine. `None` if it does not answer.
    pub(crate) async fn ask_for_jobs(&self, node: NodeId, since: Instant) -> Option<JobCount> {
        let waited = self.env.clock.now() - since;
        // The peer measures ages on its own clock. If that is slower, a job from just before `since`
        // would look too young after a long wait, so this allows for 2 % of drift.
        let min_age = waited - waited / 50;
        let hung_ports = None;
        self.query_jobs(
            node,
            &JobQuery {
                min_age,
                hung_ports,
            },
        )
        .await
    }

    /// Asks any node, also this one.
    pub(crate) async fn query_jobs(&self, node: NodeId, query: &JobQuery) -> Option<JobCount> {
        if node == self.me() {
            return self.count_jobs_to(node, query.clone()).await;
        }
        let body = ha_format::encode(self.versions.writes().max(CURRENT.min), query).ok()?;
        let at = self.address_of(node)?;
        let call = self
            .env
            .peers
            .call(CallTarget { node, at }, Call::Jobs, body, QUERY_TIMEOUT);
        ha_format::decode(CURRENT, &call.await.ok()?).ok()
    }

    /// Counts the jobs that this node forwards to the machine of `node`.
    async fn count_jobs_to(&self, node: NodeId, query: JobQuery) -> Option<JobCount> {
        let (now, facts) = (self.env.clock.now(), self.facts());
        *lock(&self.host.queried_at) = Some(now);
        let since = now.saturating_sub(query.min_age);
        let count = move |emptying: &Emptying, _: &Targets, now| {
            let Some(hung) = query.hung_ports else {
                return emptying.count(now, since, |open| {
                    open.began <= since && ends_at(&facts, node, open)
                });
            };
            let own = emptying
                .sessions()
                .filter(|open| ends_at(&facts, node, open));
            count_proxied_jobs(&facts, own.map(|open| &open.session), &hung)
        };
        self.review_all_sessions(count).await
    }

    /// Handles [`Call::Jobs`].
    pub(super) async fn answer_job_query(&self, from: NodeId, body: &[u8]) -> io::Result<Vec<u8>> {
        let query: JobQuery = ha_format::decode(CURRENT, body)?;
        let count = self.count_jobs_to(from, query).await;
        let count =
            count.ok_or_else(|| io::Error::other("this node does not know its sessions yet"))?;
        Ok(ha_format::encode(
            self.versions.writes().max(CURRENT.min),
            &count,
        )?)
    }
}

/// Whether the session's server is on the machine of `node`.
pub(crate) fn ends_at(facts: &Facts, node: NodeId, open: &Reviewed) -> bool {
    let place = open.session.server.and_then(|id| placement::of(facts, id));
    place.is_some_and(|place| facts.hosts(node, &place))
}
