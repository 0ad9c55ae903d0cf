//! The traffic counters of all nodes, which survive restarts and failovers. See
//! `ha_core::routing::counters`.

pub(crate) mod encoding;
pub(crate) mod recent;
pub(crate) mod rejections;
pub(crate) mod sync;

use crate::context::Context;
use crate::counters::encoding::{
    decode_file, decode_node, decode_nodes, decode_resets, encode_file, encode_node, encode_object,
    encode_resets,
};
use crate::counters::recent::RecentFaults;
use crate::error::RequestError;
use crate::observations::Observations;
use crate::permissions::Caller;
use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::sync::lock;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::controller::{BackendAvailability, CheckCounts};
use ha_core::control::outage_history::HistoryClock;
use ha_core::routing::counters::{
    CounterLedger, CounterResets, CounterScope, Counters, SumCounter,
};
use ha_core::routing::proxy_stats::ProxyCounters;
use ha_proto::control as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The largest clock difference between members that is accepted.
const CLOCKS_DIFFER_AT_MOST: Duration = Duration::from_secs(24 * 3600);
/// An idle member still sends an update this often, because the reply compares the clocks.
const COMPARE_CLOCKS_EVERY: Duration = Duration::from_secs(10);
/// The shortest interval over which the byte rate is measured.
const RATE_OVER: Duration = Duration::from_millis(900);

/// The counters of this node and those received from other members.
pub(crate) struct CounterStore {
    ledger: CounterLedger,
    /// The highest values seen, because the driver's replies can arrive out of order.
    checks: BTreeMap<ServerId, CheckCounts>,
    outages: BTreeMap<String, BackendAvailability>,
    /// The time and total of the last sample of bytes sent to clients, and the rate per second.
    bytes: (Instant, u64, u64),
    /// Open sessions at the last sample.
    open: u32,
    recent: RecentFaults,
}

/// What has been sent to one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SyncCursor {
    look: u64,
    cleared: CounterResets,
    sighted: u64,
    open: u32,
    /// Increases once in `COMPARE_CLOCKS_EVERY`.
    round: u64,
}

/// Samples this node's counters and merges those of the other members.
pub(crate) struct CounterService {
    cx: Arc<Context>,
    store: Mutex<CounterStore>,
    /// Sent and received together with the counters.
    observations: Arc<Observations>,
    history_clock: Mutex<HistoryClock>,
}

impl CounterService {
    pub(crate) fn new(cx: Arc<Context>, observations: Arc<Observations>) -> Self {
        let (me, started) = (cx.member.id, cx.env.clock.wall());
        let store = CounterStore {
            ledger: CounterLedger::new(me, started, CounterResets::default(), BTreeMap::new()),
            checks: BTreeMap::new(),
            outages: BTreeMap::new(),
            bytes: (Instant::ZERO, 0, 0),
            open: 0,
            recent: RecentFaults::default(),
        };
        CounterService {
            store: Mutex::new(store),
            history_clock: Mutex::default(),
            cx,
            observations,
        }
    }

    /// Restores the counters saved by a previous run. Fails if the file is corrupt.
    fn restore(&self, file: &[u8]) -> Result<(), String> {
        let read = decode_file(file)?;
        let cleared = decode_resets(read.cleared);
        let mut store = lock(&self.store);
        let life = store.ledger.life();
        store.ledger =
            CounterLedger::new(self.cx.member.id, life, cleared, decode_nodes(read.nodes));
        Ok(())
    }

    /// Encodes the counters for saving.
    pub fn encode_for_disk(&self) -> Vec<u8> {
        encode_file(&self.all_counters())
    }

    fn all_counters(&self) -> pb::NumbersReply {
        let store = lock(&self.store);
        pb::NumbersReply {
            cleared: Some(encode_resets(store.ledger.cleared())),
            nodes: store.ledger.accounts().iter().map(encode_node).collect(),
            // Left out, so that the saved file changes only when a counter does.
            now_ns: 0,
            wall_ms: 0,
        }
    }

    /// Samples this node's counters.
    pub async fn sample(&self) -> ProxyCounters {
        let leads = self.cx.consensus.raft_status().leader == Some(self.cx.member.id);
        let seen = if leads || self.cx.is_survivor() {
            // The driver returns only pointers, so this does not delay the lease.
            let asked = self.cx.driver.ask(|c| (c.check_counts(), c.availability()));
            asked.await
        } else {
            None
        };
        // No await from here on, so that samples are counted in the order in which they are taken.
        let mut store = lock(&self.store);
        let (checks, outages) = seen.unzip();
        for (id, seen) in checks.iter().flat_map(|all| all.iter()) {
            let known = store.checks.entry(*id).or_default();
            known.failures = known.failures.max(seen.failures);
            known.downs = known.downs.max(seen.downs);
            known.down_for = known.down_for.max(seen.down_for);
        }
        for (name, seen) in outages.iter().flat_map(|all| all.iter()) {
            let known = store.outages.entry(name.clone()).or_insert(*seen);
            known.downs = known.downs.max(seen.downs);
            known.down_for = known.down_for.max(seen.down_for);
        }
        let (now, counters) = (self.cx.env.clock.now(), self.cx.data_plane.counters());
        let live = live(&counters, &store.checks, &store.outages);
        store.ledger.count(live);
        store.recent.record(now, &counters);
        store.open = u32::try_from(counters.sessions).unwrap_or(u32::MAX);
        let (then, before, _) = store.bytes;
        let passed = now.saturating_since(then);
        if passed >= RATE_OVER {
            let all = counters.numbers.sum(SumCounter::BytesOut);
            let rate = all.saturating_sub(before) * 1000 / passed.as_millis().max(1) as u64;
            store.bytes = (now, all, rate);
        }
        counters
    }

    /// Drops the counters of objects that left the configuration long ago.
    pub fn prune(&self) {
        let (now, facts) = (self.cx.env.clock.now(), self.cx.consensus.facts());
        let frontends = facts.config.frontends.iter().map(|f| f.name.as_str());
        let backends = facts.config.backends.iter().map(|b| b.name.as_str());
        let frontends: BTreeSet<&str> = frontends.collect();
        let backends: BTreeSet<&str> = backends.collect();
        let servers: BTreeSet<ServerId> = facts.server_ids.values().copied().collect();
        let mut store = lock(&self.store);
        store.checks.retain(|id, _| servers.contains(id));
        store
            .outages
            .retain(|name, _| backends.contains(name.as_str()));
        store.ledger.forget(now, |object| match object {
            CounterScope::Frontend(name) => frontends.contains(name.as_str()),
            CounterScope::Backend(name) => backends.contains(name.as_str()),
            CounterScope::Server(id) => servers.contains(id),
        });
    }

    /// The totals of one node across its restarts, or of all nodes.
    pub(crate) async fn totals(&self, node: Option<NodeId>) -> ProxyCounters {
        let mut counters = self.sample().await;
        let is_other = node.is_some_and(|id| id != self.cx.member.id);
        let store = lock(&self.store);
        // Include objects that only other nodes have counted.
        let accounts = store.ledger.accounts().values();
        for object in accounts.flat_map(|a| a.objects.keys()) {
            match object {
                CounterScope::Frontend(name) => {
                    counters.frontends.entry(name.clone()).or_default();
                }
                CounterScope::Backend(name) => {
                    counters.backends.entry(name.clone()).or_default();
                }
                CounterScope::Server(id) => {
                    counters.servers.entry(*id).or_default();
                }
            }
        }
        let of = |object: CounterScope| store.ledger.of(node, &object);
        for (name, f) in &mut counters.frontends {
            f.numbers = of(CounterScope::Frontend(name.clone()));
            f.total = f.numbers.sum(SumCounter::Sessions);
            f.limited.connections = f.numbers.sum(SumCounter::Limited);
            f.denied.connections = f.numbers.sum(SumCounter::Denied);
            for away in [&mut f.limited, &mut f.denied] {
                away.last = away.last.filter(|_| away.connections > 0);
            }
            if is_other {
                (f.now, f.rate, f.request_rate) = (0, 0, 0);
            }
        }
        for (name, b) in &mut counters.backends {
            b.numbers = of(CounterScope::Backend(name.clone()));
            if is_other {
                (b.now, b.queued, b.rate, b.request_rate) = (0, 0, 0, 0);
            }
        }
        for (id, s) in &mut counters.servers {
            s.numbers = of(CounterScope::Server(*id));
            s.total = s.numbers.sum(SumCounter::Sessions);
            s.bytes_in = s.numbers.sum(SumCounter::BytesIn);
            s.bytes_out = s.numbers.sum(SumCounter::BytesOut);
            s.connect_errors = s.numbers.sum(SumCounter::FailedConnects);
            if is_other {
                (s.now, s.queued, s.rate, s.request_rate) = (0, 0, 0, 0);
            }
        }
        counters
    }

    /// This node's open sessions at the last sample.
    pub(crate) fn open_sessions(&self) -> u32 {
        lock(&self.store).open
    }

    pub(crate) fn recent_faults(&self) -> RecentFaults {
        lock(&self.store).recent.clone()
    }

    pub(crate) fn bytes_out_rate(&self) -> u64 {
        lock(&self.store).bytes.2
    }

    /// The update for a member at `cursor`, or `None` if nothing changed. The first message to a
    /// member requests all its counters instead.
    pub fn next_update(
        &self,
        cursor: Option<SyncCursor>,
    ) -> Option<(pb::NumbersRequest, SyncCursor)> {
        let (sightings, sighted) = self
            .observations
            .after(cursor.map_or(0, |cursor| cursor.sighted));
        let store = lock(&self.store);
        let (cleared, open) = (store.ledger.cleared(), store.open);
        let round = self.cx.env.clock.now().since_boot().as_secs() / COMPARE_CLOCKS_EVERY.as_secs();
        let up_to = |look| SyncCursor {
            look,
            cleared,
            sighted,
            open,
            round,
        };
        let next = pb::NumbersRequest {
            cleared: Some(encode_resets(cleared)),
            wants_all: cursor.is_none(),
            own: None,
            now_ns: self.cx.env.clock.now().0,
            sessions: open,
            sightings,
        };
        let Some(before) = cursor else {
            return Some((next, up_to(0)));
        };
        let (look, news) = store.ledger.changes_since(before.look);
        if news.is_empty() && before == up_to(before.look) {
            return None;
        }
        let own = pb::CountersOfNode {
            node: self.cx.member.id.0.as_bytes().to_vec(),
            life_ms: store.ledger.life().0,
            objects: news.into_iter().map(encode_object).collect(),
        };
        let next = pb::NumbersRequest {
            own: Some(own),
            ..next
        };
        Some((next, up_to(look)))
    }

    /// Receives a member's counter update.
    pub(crate) fn receive_update(
        &self,
        caller: &Caller,
        update: pb::NumbersRequest,
    ) -> Result<pb::NumbersReply, RequestError> {
        let Caller::Member(from) = caller else {
            let why = "only cluster members may send counters";
            return Err(RequestError::permission_denied(why));
        };
        self.observations
            .hear(*from, self.cx.env.clock.now(), &update);
        let cleared = self.plausible(decode_resets(update.cleared));
        self.apply_resets(cleared);
        if let Some(own) = update.own {
            let account = decode_node(own);
            lock(&self.store)
                .ledger
                .merge_account(*from, cleared, account);
        }
        let now_ns = self.cx.env.clock.now().0;
        let wall_ms = self.cx.env.clock.expiry_time().0;
        if update.wants_all {
            return Ok(pb::NumbersReply {
                now_ns,
                wall_ms,
                ..self.all_counters()
            });
        }
        Ok(pb::NumbersReply {
            cleared: Some(encode_resets(lock(&self.store).ledger.cleared())),
            nodes: Vec::new(),
            now_ns,
            wall_ms,
        })
    }

    /// Merges a member's reply to an update sent at `asked`.
    pub fn merge_reply(&self, from: NodeId, asked: Instant, answer: pb::NumbersReply) {
        let now = self.cx.env.clock.now();
        self.observations.compare(from, asked, now, answer.now_ns);
        if answer.wall_ms > 0 {
            let own = self.cx.env.clock.expiry_time();
            lock(&self.history_clock).on_reply(from, Timestamp(answer.wall_ms), own, now - asked);
        }
        let cleared = self.plausible(decode_resets(answer.cleared));
        self.apply_resets(cleared);
        let accounts = decode_nodes(answer.nodes);
        lock(&self.store).ledger.merge_ledger(cleared, accounts);
    }

    /// The milliseconds by which the outage history is ahead of this node's clock.
    pub(crate) fn clock_correction(&self) -> i64 {
        let facts = self.cx.consensus.facts();
        lock(&self.history_clock).correction(|node| facts.members.contains_key(node))
    }

    /// Ignores a reset time far in the future, which would block all later resets.
    fn plausible(&self, update: CounterResets) -> CounterResets {
        let latest = self.cx.env.clock.wall() + CLOCKS_DIFFER_AT_MOST;
        if update.all.max(update.peaks) <= latest {
            return update;
        }
        lock(&self.store).ledger.cleared()
    }

    fn apply_resets(&self, cleared: CounterResets) {
        // Hold the lock, so that no sample sees the old peaks after the reset.
        let mut store = lock(&self.store);
        if store.ledger.apply_resets(cleared) {
            self.cx.data_plane.reset_peaks();
        }
    }

    pub(crate) async fn clear_counters(
        &self,
        r: pb::ClearCountersRequest,
    ) -> Result<pb::ClearCountersReply, RequestError> {
        // Sample first, so that the reset covers everything up to this moment.
        self.sample().await;
        let before = lock(&self.store).ledger.cleared();
        // The reset time must increase even if a clock was ahead at the last reset.
        let after = |before: Timestamp| Timestamp(before.0.saturating_add(1));
        let now = |before: Timestamp| self.cx.env.clock.wall().max(after(before));
        self.apply_resets(CounterResets {
            all: if r.all { now(before.all) } else { before.all },
            peaks: now(before.peaks),
        });
        tracing::info!(by = %r.by, all = r.all, "counters cleared");
        Ok(pb::ClearCountersReply {})
    }
}

/// The counters of each object since this agent started.
fn live(
    counters: &ProxyCounters,
    checks: &BTreeMap<ServerId, CheckCounts>,
    outages: &BTreeMap<String, BackendAvailability>,
) -> BTreeMap<CounterScope, Counters> {
    let frontends = counters.frontends.iter();
    let frontends = frontends.map(|(name, f)| (CounterScope::Frontend(name.clone()), f.numbers));
    let backends = counters.backends.iter();
    let backends = backends.map(|(name, b)| {
        let mut numbers = b.numbers;
        if let Some(outages) = outages.get(name) {
            numbers.sums[SumCounter::Downs as usize] = outages.downs;
            numbers.sums[SumCounter::DownMs as usize] = outages.down_for.as_millis() as u64;
        }
        (CounterScope::Backend(name.clone()), numbers)
    });
    let servers = counters.servers.iter().map(|(id, s)| {
        let mut numbers = s.numbers;
        numbers.sums[SumCounter::FailedConnects as usize] = s.connect_errors;
        if let Some(checks) = checks.get(id) {
            let down = checks.down_for.as_millis() as u64;
            numbers.sums[SumCounter::CheckFailures as usize] = checks.failures;
            numbers.sums[SumCounter::Downs as usize] = checks.downs;
            numbers.sums[SumCounter::DownMs as usize] = down;
        }
        (CounterScope::Server(*id), numbers)
    });
    frontends.chain(backends).chain(servers).collect()
}
