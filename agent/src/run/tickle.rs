//! Shares the VIP owner's client connections with the standbys, and sends tickle ACKs after a
//! takeover. `ha_core::control::tickle` makes the decisions.
//!
//! The task only observes the gate and reads the session tables, so it delays neither the lease nor
//! a new connection.

use super::services::Services;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ha_api::Api;
use ha_api::context::Context;
use ha_api::tickle::Tickles;
use ha_core::base::hash::mix;
use ha_core::base::id::NodeId;
use ha_core::control::tickle::{
    BATCH_MAX, CONNECTIONS_MAX, ClientConnection, ConnectionList, Feed, Schedule, Update,
    UpdateReply,
};
use ha_core::control::vip_segment::route_delay_max;
use ha_core::model::{Member, Role};
use ha_node::consensus::carry_over::NextOwner;
use ha_os::boot_now;
use ha_proxy::Proxy;
use ha_vip_kernel::VirtualIps;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// The pause after an update that has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often the owner checks whether it still awaits an earlier one.
const HELD_POLL: Duration = Duration::from_millis(50);
/// The pause after a full message, which limits each standby to 100,000 connections per second.
const BATCH_PAUSE: Duration = Duration::from_millis(10);
/// The longest wait for the gratuitous ARP, without which clients would answer the former owner.
const ANNOUNCED_WITHIN: Duration = Duration::from_millis(250);
/// How often a standby checks the age of its connections.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
/// How often a gate with an expired lease is checked, because a renewal notifies nobody.
const LAPSED_POLL: Duration = Duration::from_millis(100);

/// The task of a node in kernel mode or packet mode.
pub struct Tickler {
    cx: Arc<Context>,
    tickles: Arc<Tickles>,
    proxy: Arc<Proxy>,
    addresses: Arc<dyn VirtualIps>,
    /// Notified after the first gratuitous ARP of a takeover.
    announced: Arc<Notify>,
}

/// The state of one period as VIP owner.
#[derive(Default)]
struct Period {
    /// The gate's count of closings at the start.
    closings: u64,
    list: u64,
    connections: ConnectionList,
    feeds: BTreeMap<NodeId, Feed>,
    /// The standbys with an update in flight.
    busy: BTreeSet<NodeId>,
    schedule: Schedule,
    has_tickled: bool,
    warned_of_failure: bool,
    warned_of_limit: bool,
}

impl Tickler {
    pub(super) fn new(services: &Services, api: &Api) -> Tickler {
        Tickler {
            cx: api.cx.clone(),
            tickles: api.tickles.clone(),
            addresses: services.vips.addresses(),
            proxy: services.proxy.clone(),
            announced: services.announced.clone(),
        }
    }

    pub async fn run(self) {
        let gate = self.proxy.gate();
        let mut gate_changes = gate.subscribe();
        loop {
            let closings = gate.closings();
            if gate.is_open(boot_now()) {
                self.own(closings, &mut gate_changes).await;
                continue;
            }
            self.tickles.standby().expire(boot_now());
            let pause = match gate.is_shut() {
                true => EXPIRY_INTERVAL,
                false => LAPSED_POLL,
            };
            tokio::select! {
                _ = timeout(pause, gate_changes.changed()) => {}
                // The VIP may have no owner that could tickle them now.
                orphans = self.next_owner().stranded() => self.tickles.standby().keep(boot_now(), orphans),
            }
        }
    }

    fn next_owner(&self) -> &NextOwner {
        &self.cx.consensus.carry_over().next_owner
    }

    fn is_owner(&self, period: &Period) -> bool {
        let gate = self.proxy.gate();
        gate.is_open(boot_now()) && gate.closings() == period.closings
    }

    /// Runs until the node loses the VIP.
    async fn own(&self, closings: u64, gate_changes: &mut watch::Receiver<()>) {
        timeout(ANNOUNCED_WITHIN, self.announced.notified())
            .await
            .ok();
        let mut period = Period {
            closings,
            list: mix(boot_now().0) ^ self.cx.member.id.0.as_u64_pair().0,
            schedule: Schedule::new(
                boot_now() + route_delay_max(&self.cx.consensus.facts().config),
            ),
            ..Period::default()
        };
        // Sessions that have resumed after a pause are no orphans.
        self.scan(&mut period).await;
        let orphans = self.tickles.take_orphans();
        schedule(&mut period, orphans.idle);
        hold(&mut period, orphans.all);
        let clock = &self.cx.env.clock;
        let mut scan_due = clock.rest(period.connections.lasts_for());
        let mut replies = FuturesUnordered::new();
        while self.is_owner(&period) {
            if !self.next_owner().awaits_list() {
                period.schedule.add_held(boot_now());
            }
            self.tickle(&mut period).await;
            for (standby, update) in self.due_updates(&mut period) {
                replies.push(self.send(standby, update));
            }
            let burst_in = period.schedule.next_at().map(|at| at - boot_now());
            let poll_in = period.schedule.has_held().then_some(HELD_POLL);
            let wake_in = burst_in.into_iter().chain(poll_in).min();
            tokio::select! {
                _ = gate_changes.changed() => {}
                orphans = self.next_owner().stranded() => schedule(&mut period, orphans),
                () = async { sleep(wake_in.unwrap_or_default()).await }, if wake_in.is_some() => {}
                () = &mut scan_due => {
                    self.scan(&mut period).await;
                    scan_due = clock.rest(period.connections.lasts_for());
                }
                Some((id, reply)) = replies.next() => {
                    period.busy.remove(&id);
                    if let (Some(feed), Some(reply)) = (period.feeds.get_mut(&id), reply) {
                        let orphans = feed.answered(boot_now(), reply);
                        hold(&mut period, orphans);
                    }
                }
            }
        }
        // The fence may have dropped the resets of these sessions, and this node may be the next
        // owner.
        let own = period.connections.as_slice().iter().map(|c| c.connection);
        let orphans = own.chain(period.schedule.unfinished()).collect();
        self.tickles.standby().keep(boot_now(), orphans);
    }

    /// Reads the session tables.
    async fn scan(&self, period: &mut Period) {
        if self.proxy.gate().sessions() == 0 && period.connections.as_slice().is_empty() {
            return;
        }
        let proxy = self.proxy.clone();
        let reading = spawn_blocking(move || ConnectionList::new(proxy.client_connections()));
        // The loss of the VIP may empty the tables, although the clients are still waiting.
        if let Ok(connections) = reading.await
            && self.is_owner(period)
        {
            period.connections = connections;
        }
        let is_full = period.connections.as_slice().len() == CONNECTIONS_MAX;
        if is_full && !std::mem::replace(&mut period.warned_of_limit, true) {
            tracing::warn!(
                "only {CONNECTIONS_MAX} client connections are shared with the standbys; after a failover, the other clients are reset when they next send"
            );
        }
    }

    fn due_updates(&self, period: &mut Period) -> Vec<(Member, Update)> {
        let (facts, now) = (self.cx.consensus.facts(), boot_now());
        let is_tickling = period.schedule.unfinished().next().is_some();
        period.feeds.retain(|id, _| facts.members.contains_key(id));
        let is_standby = |m: &&Member| m.role == Role::Server && m.id != self.cx.member.id;
        let due = |member: &Member| {
            if period.busy.contains(&member.id) {
                return None;
            }
            let feed = period.feeds.entry(member.id);
            let feed = feed.or_insert_with(|| Feed::new(period.list));
            let update = feed.due(now, &period.connections, is_tickling)?;
            period.busy.insert(member.id);
            Some((member.clone(), update))
        };
        let standbys = facts.members.values().filter(is_standby);
        standbys.filter_map(due).collect()
    }

    /// Sends an update, and returns when the standby may get the next one.
    async fn send(&self, standby: Member, update: Update) -> (NodeId, Option<UpdateReply>) {
        let reply = self.tickles.send(&standby, &update).await;
        let sent = update.opened.len() + update.closed.len();
        match &reply {
            Some(UpdateReply::Applied(orphans)) if sent.max(orphans.len()) < BATCH_MAX => {}
            Some(_) => sleep(BATCH_PAUSE).await,
            None => self.cx.env.clock.rest(RETRY_PAUSE).await,
        }
        (standby.id, reply)
    }

    /// Sends the next burst, if it is due.
    async fn tickle(&self, period: &mut Period) {
        let now = boot_now();
        if period.schedule.next_at().is_none_or(|at| now < at) {
            return;
        }
        if self.next_owner().awaits_handover(now) {
            return period.schedule.postpone(now + HELD_POLL);
        }
        let facts = self.cx.consensus.facts();
        let passed = self.next_owner().passed();
        let burst = period.schedule.burst(now, |orphan| {
            orphan.is_proxied(&facts.config)
                && !period.connections.contains(orphan)
                && passed.get(orphan).is_none_or(|c| c.session.is_none())
        });
        if !burst.is_empty() && !std::mem::replace(&mut period.has_tickled, true) {
            tracing::info!("sending tickle ACKs to the clients of the former VIP owner");
        }
        let addresses = self.addresses.clone();
        match spawn_blocking(move || addresses.tickle(&burst)).await {
            Ok(Ok(sent)) => self.tickles.count_sent(sent),
            Ok(Err(error)) if self.is_owner(period) && !period.warned_of_failure => {
                period.warned_of_failure = true;
                tracing::warn!(%error, "cannot send tickle ACKs, so idle clients may not notice the failover: check this node's routes and its firewall's output rules");
            }
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

fn schedule(period: &mut Period, mut orphans: Vec<ClientConnection>) {
    orphans.retain(|orphan| !period.connections.contains(orphan));
    period.schedule.add(boot_now(), orphans);
}

/// Keeps orphans that may be jobs until no earlier owner is awaited.
fn hold(period: &mut Period, mut orphans: Vec<ClientConnection>) {
    orphans.retain(|orphan| !period.connections.contains(orphan));
    period.schedule.hold(orphans);
}
