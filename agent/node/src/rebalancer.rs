//! Runs the rebalancings on the VIP owner. `ha_core::control::rebalance` decides each round.

use crate::consensus::Consensus;
use crate::consensus::carry_over::blocking;
use crate::consensus::types::Runtime;
use crate::driver::DriverHandle;
use crate::environment::Environment;
use crate::sticky_writer::LogBinder;
use ha_core::base::id::Epoch;
use ha_core::base::sync::lock;
use ha_core::base::time::Timestamp;
use ha_core::control::rebalance::{
    Planner, Remaining, Round, automatic, keep_wholly_idle, round_pause, spare_arrivals,
};
use ha_core::routing::spread::Spread;
use ha_core::routing::view::View;
use ha_core::state::command::Command;
use ha_core::state::overlay::Overlay;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// Timeout for committing the end of a rebalancing.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Lists the client of each open session. It may take long.
pub type OpenClients = Arc<dyn Fn() -> Vec<IpAddr> + Send + Sync>;

pub struct Rebalancer {
    binder: Arc<LogBinder>,
    driver: DriverHandle,
    /// Changes with every applied entry.
    view: watch::Receiver<Arc<View>>,
    remaining: Mutex<BTreeMap<String, Remaining>>,
    /// The last return of a machine after which this node has looked at the spread.
    reviewed_return: Mutex<Option<Timestamp>>,
}

impl Rebalancer {
    pub(crate) fn new(
        binder: Arc<LogBinder>,
        driver: DriverHandle,
        view: watch::Receiver<Arc<View>>,
    ) -> Arc<Rebalancer> {
        Arc::new(Rebalancer {
            binder,
            driver,
            view,
            remaining: Mutex::default(),
            reviewed_return: Mutex::default(),
        })
    }

    /// The clients for which the rebalancing of a table waits. Only the VIP owner knows any.
    pub fn remaining(&self, table: &str) -> Remaining {
        lock(&self.remaining)
            .get(table)
            .cloned()
            .unwrap_or_default()
    }

    /// Runs until the node stops. Call it away from the lease thread.
    pub async fn run<R: Runtime>(
        self: Arc<Self>,
        consensus: Consensus<R>,
        env: Environment,
        open: OpenClients,
    ) {
        let mut view = self.view.clone();
        loop {
            self.start_after_return(&consensus, &env).await;
            if consensus.facts().running_rebalancings().next().is_some() {
                self.run_as_owner(&consensus, &env, &open).await;
                self.binder.stop_recording_arrivals();
                lock(&self.remaining).clear();
            } else if view.changed().await.is_err() {
                return;
            }
            env.clock.sleep(round_pause(0)).await;
        }
    }

    /// Applies `auto_rebalance`. After a failure, the next change of the view repeats it.
    async fn start_after_return<R: Runtime>(
        &self,
        consensus: &Consensus<R>,
        env: &Environment,
    ) -> Option<()> {
        let facts = consensus.facts();
        facts
            .owner
            .as_ref()
            .filter(|owner| owner.node == consensus.me())?;
        let wall = env.clock.expiry_time();
        let returned_at = automatic::last_return(&facts, wall)?;
        if *lock(&self.reviewed_return) == Some(returned_at) {
            return None;
        }
        let (_, overlay) = self.ownership(env).await?;
        let stick = consensus.sticky_sessions();
        let decide = move || {
            let spreads = Spread::of_all(&facts, &overlay, &stick, wall);
            automatic::orders(&facts, &spreads, returned_at)
        };
        let orders = blocking(env, decide).await?;
        if !orders.is_empty() {
            tokio::select! {
                biased;
                result = consensus.propose(Command::Rebalance(orders).stamp(wall, "")) => result.ok()?.ok()?,
                () = env.clock.sleep(COMMIT_TIMEOUT) => return None,
            };
        }
        *lock(&self.reviewed_return) = Some(returned_at);
        Some(())
    }

    /// Returns `None` unless this node owns the VIPs with quorum.
    async fn ownership(&self, env: &Environment) -> Option<(Epoch, Overlay)> {
        let clock = env.clock.clone();
        let ownership = self.driver.ask(move |c| {
            let has_quorum = c.is_current(clock.now()) && c.serving_without_quorum().is_none();
            Some((c.holding().filter(|_| has_quorum)?.epoch, c.overlay()))
        });
        ownership.await?
    }

    /// Returns as soon as this node may have missed a connection, which restarts the idle times.
    async fn run_as_owner<R: Runtime>(
        &self,
        consensus: &Consensus<R>,
        env: &Environment,
        open: &OpenClients,
    ) -> Option<()> {
        let (epoch, _) = self.ownership(env).await?;
        let mut planner = Planner::default();
        loop {
            self.start_after_return(consensus, env).await;
            let facts = consensus.facts();
            facts.running_rebalancings().next()?;
            let (_, overlay) = self.ownership(env).await.filter(|(now, _)| *now == epoch)?;
            // A session is open before it reports its arrival, so this order misses none.
            let mut busy = self.binder.take_arrivals()?;
            let passed = consensus.carry_over().next_owner.passed();
            busy.extend(passed.values().filter_map(|c| Some(c.session?.client.ip())));
            let mut idle = Vec::new();
            if facts
                .running_rebalancings()
                .any(|(_, r)| r.order.closes_idle)
            {
                let review = consensus.review_sessions(|all, _, now| all.of_idle_clients(now));
                idle = review.await.unwrap_or_default();
                idle.retain(|session| !busy.contains(&session.connection.client.ip()));
            }
            let stick = consensus.sticky_sessions();
            let machine = consensus.machine();
            let (sender, decided) = oneshot::channel();
            let (open, clock, known) = (open.clone(), env.clock.clone(), facts.clone());
            env.tasks.spawn_blocking(Box::new(move || {
                let open = open();
                keep_wholly_idle(&mut idle, &open);
                busy.extend(open);
                let (now, wall) = (clock.now(), clock.expiry_time());
                let decisions = planner.decide(&Round {
                    facts: &known,
                    overlay: &overlay,
                    stick: &stick,
                    busy: &busy,
                    idle: &idle,
                    now,
                    wall,
                });
                if let Some((machine, _)) = machine.filter(|_| !decisions.closing.is_empty()) {
                    machine.close_idle(&decisions.closing);
                }
                sender
                    .send((planner, overlay, decisions, round_pause(stick.len())))
                    .ok();
            }));
            let (assumed, mut decisions, pause);
            (planner, assumed, decisions, pause) = decided.await.ok()?;
            *lock(&self.remaining) = decisions.remaining;
            let (_, overlay) = self.ownership(env).await.filter(|(now, _)| *now == epoch)?;
            // Meanwhile, a user may have cancelled the rebalancing, or a server may have failed.
            if !decisions.moves.is_empty()
                && overlay == assumed
                && Arc::ptr_eq(&facts, &consensus.facts())
            {
                let committed = self.binder.move_clients(|arrived| {
                    spare_arrivals(&mut decisions.moves, &facts, arrived);
                    decisions.moves
                });
                // Until the table shows these moves, another round would move further clients.
                if let Some(committed) = committed {
                    committed.await.ok();
                }
            }
            for end in decisions.ends {
                // The next round repeats an end that was not committed.
                tokio::select! {
                    biased;
                    _ = consensus.propose(end.stamp(env.clock.wall(), "")) => {}
                    () = env.clock.sleep(COMMIT_TIMEOUT) => {}
                }
            }
            env.clock.sleep(pause).await;
        }
    }
}
