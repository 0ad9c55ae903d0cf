//! Fetches the cluster data that the web UI displays.

use crate::Client;
use ha_config::month::Day;
use ha_config::time_text::TimeZone;
use ha_core::state::trust::Access;
use ha_proto::control::{
    BackendStats, EventRecord, EventsRequest, NodeOffers, NotifiesRequest, NotifyInfo,
    OffersRequest, OutagesReply, OutagesRequest, ServerStatus, Stats, StatsReply, StatsRequest,
    StatusReply, StatusRequest, TokenInfo, TokensRequest,
};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio_stream::StreamExt as _;
use tonic::Status;

/// The state of the cluster at one moment.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// See [`StatusReply::observed`].
    pub status: StatusReply,
    /// The VIP owner that the agent last knew, even without quorum.
    pub last_owner: String,
    /// The notification channels. `None` without a leader.
    pub channels: Option<Vec<NotifyInfo>>,
    pub stats: StatsReply,
    /// Why `stats` has only the counters that `status` provides. Empty if it is complete, and
    /// without quorum.
    pub stats_error: String,
    /// The join tokens. Only an admin's Services page fetches them.
    pub tokens: Vec<TokenInfo>,
    /// The actions of the nodes whose services fail. Only an operator's Services page fetches them.
    pub offers: Vec<NodeOffers>,
    /// The recent outages. Empty if the cluster keeps no history yet.
    pub outages: OutagesReply,
    /// The days that `outages` covers, oldest first.
    pub days: Vec<Day>,
    pub now_ms: u64,
}

impl Snapshot {
    /// Fetches `outages` for the latest `days` in `zone`.
    pub async fn add_outages(&mut self, client: &mut Client, zone: &TimeZone) {
        if self.status.frontends.len() > STRIPS_MAX {
            return;
        }
        self.days = Day::latest(OUTAGE_DAYS, self.now_ms, zone);
        let request = OutagesRequest {
            since_ms: self.days[0].bounds.start,
            ..OutagesRequest::default()
        };
        // The rest of the page is useful without the history.
        if let Ok(reply) = client.outages(request).await {
            self.outages = reply.into_inner();
        }
    }

    /// Fetches `offers` and `tokens`, as far as `role` may act on them.
    pub async fn add_actions(&mut self, client: &Client, role: Access) {
        if role < Access::Operator || !self.status.cut_off.is_empty() {
            return;
        }
        let (offers, tokens) = tokio::join!(self.fetch_offers(client), tokens(client, role));
        self.offers = offers;
        self.tokens = tokens.unwrap_or_default();
    }

    async fn fetch_offers(&self, client: &Client) -> Vec<NodeOffers> {
        let failed = self.status.problems.iter().flat_map(|p| &p.failed_services);
        let nodes = BTreeSet::from_iter(failed.map(|service| service.node.as_str()));
        // A slow node must neither hold up the page nor hide the buttons of the others.
        let calls = nodes
            .into_iter()
            .map(|node| tokio::time::timeout(OPTIONAL_WITHIN, offers_of(client.clone(), node)));
        let replies = futures_util::future::join_all(calls).await;
        replies
            .into_iter()
            .filter_map(|reply| reply.ok()?.ok()?)
            .collect()
    }

    /// Whether the agent has no quorum, so that it only remembers most of the data.
    pub fn is_stale(&self) -> bool {
        self.status.is_stale()
    }
}

/// With more frontends, the cards have no strips, because each poll could fetch megabytes.
const STRIPS_MAX: usize = 50;
/// How far a service's card looks back.
pub const OUTAGE_DAYS: usize = 30;
/// How long a page waits for a part without which it is still useful.
pub const OPTIONAL_WITHIN: Duration = Duration::from_secs(1);

async fn tokens(client: &Client, role: Access) -> Option<Vec<TokenInfo>> {
    if role < Access::Admin {
        return None;
    }
    let mut client = client.clone();
    let reply = tokio::time::timeout(OPTIONAL_WITHIN, client.tokens(TokensRequest {})).await;
    Some(reply.ok()?.ok()?.into_inner().tokens)
}

/// The service actions of a node, or `None` if it is not a member.
pub async fn offers_of(mut client: Client, node: &str) -> Result<Option<NodeOffers>, Status> {
    let request = OffersRequest {
        nodes: vec![node.to_owned()],
        without_state: true,
    };
    let nodes = client.offers(request).await?.into_inner().nodes;
    let mut found = nodes.into_iter().find(|n| n.node == node);
    if let Some(found) = &mut found {
        found.offers.retain(|offer| !offer.service.is_empty());
    }
    Ok(found)
}

/// Fetches a snapshot. Without a leader, the agent returns its last known state.
pub async fn fetch(client: &Client, now_ms: u64) -> Result<Snapshot, Status> {
    let (mut a, mut b, mut c) = (client.clone(), client.clone(), client.clone());
    let (status, stats, channels) = tokio::join!(
        a.status(StatusRequest {}),
        b.stats(StatsRequest::default()),
        c.notifies(NotifiesRequest::default()),
    );
    let status = status?.into_inner();
    let last_owner = status.holder.clone();
    let status = status.observed();
    let (stats, stats_error) = match stats {
        _ if status.is_stale() => (stats_from_status(&status), String::new()),
        Ok(stats) => (stats.into_inner(), String::new()),
        Err(error) => (stats_from_status(&status), error.message().to_owned()),
    };
    Ok(Snapshot {
        status,
        stats,
        stats_error,
        last_owner,
        channels: channels.ok().map(|reply| reply.into_inner().notifies),

        now_ms,
        ..Snapshot::default()
    })
}

/// Returns the cluster's counters, unless they are only the last known ones.
pub async fn current_stats(mut client: Client) -> Option<StatsReply> {
    let stats = client
        .stats(StatsRequest::default())
        .await
        .ok()?
        .into_inner();
    if stats.may_be_old.is_none() {
        return Some(stats);
    }
    let status = client.status(StatusRequest {}).await.ok()?.into_inner();
    (status.survivor == stats.answered_by).then_some(stats)
}

/// Returns up to `limit` events since `since_ms` that contain `grep`, newest first.
pub async fn events(
    client: &Client,
    since_ms: u64,
    grep: &str,
    limit: u32,
) -> Result<Vec<EventRecord>, Status> {
    let request = EventsRequest {
        since_ms,
        grep: grep.to_owned(),
        follow: false,
        limit,
    };
    let stream = client.clone().events(request).await?.into_inner();
    let found: Result<Vec<EventRecord>, Status> = stream.collect().await;
    found.map(|mut events| {
        // Drop staleness markers: the status banner already reports quorum loss.
        events.retain(|event| event.may_be_old.is_none());
        events.reverse();
        events
    })
}

/// Builds the statistics table from `status`, as a fallback when there is no leader.
fn stats_from_status(status: &StatusReply) -> StatsReply {
    let mut backends: Vec<BackendStats> = Vec::new();
    for s in &status.servers {
        let is_it = |b: &BackendStats| b.backend.as_ref().is_some_and(|b| b.name == s.backend);
        if !backends.last().is_some_and(is_it) {
            let backend = Stats {
                name: s.backend.clone(),
                ..Stats::default()
            };
            backends.push(BackendStats {
                backend: Some(backend),
                servers: Vec::new(),
            });
        }
        if let Some(backend) = backends.last_mut() {
            backend.servers.push(row_of(s));
        }
    }
    let frontends = status.frontends.iter().map(|f| Stats {
        name: f.name.clone(),
        status: f.status.clone(),
        address: f.listeners.clone(),
        sessions: saturate(f.sessions),
        sessions_unknown: f.sessions_unknown,
        direct: f.is_direct(),
        sessions_limit: saturate(f.maxconn),
        sessions_total: f.sessions_total,
        ..Stats::default()
    });
    StatsReply {
        answered_by: status.answered_by.clone(),
        frontends: frontends.collect(),
        backends,
        ..StatsReply::default()
    }
}

fn row_of(s: &ServerStatus) -> Stats {
    Stats {
        name: s.server.clone(),
        id: s.id,
        status: s.status.clone(),
        address: s.address.clone(),
        queue: saturate(s.queued),
        sessions: saturate(s.sessions),
        sessions_unknown: s.uncounted().is_some(),
        direct: s.direct.is_some(),
        direct_problem: s.direct_problem().unwrap_or_default().to_owned(),
        sessions_total: s.sessions_total,
        bytes_in: s.bytes_in,
        bytes_out: s.bytes_out,
        connect_errors: s.connect_errors,
        weight: s.weight,
        active: u32::from(!s.backup),
        backup: u32::from(s.backup),
        throttle: s.throttle,
        admin: s.admin.clone(),
        ..Stats::default()
    }
}

fn saturate(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
