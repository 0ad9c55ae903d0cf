//! The statistics of frontends, backends, servers and the process, in HAProxy's terms.

use crate::context::Context;
use crate::context::quorum::ControllerStatus;
use crate::counters::CounterService;
use crate::direct::counts::{Count, DirectCounts};
use crate::error::RequestError;
use crate::journal::LocalJournal;
use crate::status::tables::{frontend_status, server_status};
use crate::tickle::Tickles;
use ha_core::base::id::ServerId;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::controller::{BackendAvailability, CheckReport, Controller};
use ha_core::model::check::{CheckResult, CheckStatus};
use ha_core::model::{Backend, Frontend, Mode, PortRange, Protocol};
use ha_core::routing::counters::{Counters, PeakCounter, SumCounter, TimingPhase};
use ha_core::routing::named_routes::NamedRoutes;
use ha_core::routing::proxy_stats::ProxyCounters;
use ha_core::state::Facts;
use ha_core::state::placement::{self, Placement};
use ha_proto::ServerMode;
use ha_proto::control as pb;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The inputs of the statistics rows.
struct StatsSources<'a> {
    /// The agent's uptime, in seconds.
    up_s: u64,
    facts: &'a Facts,
    snapshot: &'a ControllerStatus,
    routes: NamedRoutes<'a>,
    checks: &'a BTreeMap<ServerId, CheckReport>,
    /// Backend outages, and the time at which they were read.
    outages: (Instant, &'a BTreeMap<String, BackendAvailability>),
    counters: &'a ProxyCounters,
    direct: DirectCounts<'a>,
    now: Timestamp,
}

/// Builds the statistics table.
pub(crate) struct StatsService {
    cx: Arc<Context>,
    counters: Arc<CounterService>,
    journal: Arc<LocalJournal>,
    tickles: Arc<Tickles>,
    started: Instant,
}

impl StatsService {
    pub(crate) fn new(
        cx: Arc<Context>,
        counters: Arc<CounterService>,
        journal: Arc<LocalJournal>,
        tickles: Arc<Tickles>,
    ) -> Self {
        StatsService {
            tickles,
            started: cx.env.clock.now(),
            cx,
            counters,
            journal,
        }
    }

    pub(crate) async fn stats(&self, r: pb::StatsRequest) -> Result<pb::StatsReply, RequestError> {
        let may_be_old = self.cx.staleness().await?;
        let of = match r.node.as_str() {
            "" => None,
            name => Some(self.cx.find_member(name)?),
        };
        let now = self.cx.env.clock.now();
        let turn = self.cx.snapshots.0.acquire().await;
        let snapshot = self
            .cx
            .driver
            .ask(move |c| (ControllerStatus::of(now, c), c.availability()));
        let snapshot = snapshot.await;
        drop(turn);
        let (mut snapshot, outages) =
            snapshot.ok_or_else(|| RequestError::unavailable("the agent is stopping"))?;
        let checks = self.cx.ask_per_server(Controller::check_report).await;
        snapshot.survivor_changes = self.cx.survivor_changes().await;
        let facts = &self.cx.consensus.facts();
        let counters = self.counters.totals(of.as_ref().map(|m| m.id)).await;
        let sources = StatsSources {
            up_s: now.saturating_since(self.started).as_secs(),
            facts,
            snapshot: &snapshot,
            routes: NamedRoutes::of(&snapshot.routes),
            checks: &checks,
            outages: (now, &outages),
            counters: &counters,
            direct: DirectCounts::new(facts, &snapshot.direct, of.as_ref().map(|m| m.id)),
            now: self.cx.env.clock.wall(),
        };
        let config = &facts.config;
        let first = config.frontends.len() as u32 + 1;
        let (frontends, backends) = (config.frontends.iter(), config.backends.iter());
        Ok(pb::StatsReply {
            node: of.map_or_else(String::new, |m| m.name),
            answered_by: self.cx.member.name.clone(),
            at_ms: sources.now.0,
            frontends: frontends
                .zip(1..)
                .map(|(f, id)| sources.frontend(f, id))
                .collect(),
            backends: backends
                .zip(first..)
                .map(|(b, id)| sources.backend(b, id))
                .collect(),
            process: Some(self.process(&counters)),
            may_be_old,
        })
    }

    pub(crate) fn process(&self, counters: &ProxyCounters) -> pb::ProcessStats {
        let numbers = &counters.numbers;
        let frontends = &self.cx.consensus.facts().config.frontends;
        let ports = |l: &PortRange| u32::from(l.last - l.first) + 1;
        let listeners = frontends.iter().flat_map(|f| &f.listeners).map(ports);
        let (pipes, pipes_max) = counters.pipes;
        let up = self.cx.env.clock.now().saturating_since(self.started);
        let wall = self.cx.env.clock.wall().0;
        let packet_events = self.cx.data_plane.packet_events().into_iter();
        let packet_events = packet_events.map(|(event, count)| pb::PacketEvents {
            event: event.to_owned(),
            count,
        });
        pb::ProcessStats {
            packet_events: packet_events.collect(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            node: self.cx.member.name.clone(),
            pid: std::process::id(),
            started_ms: wall.saturating_sub(up.as_millis() as u64),
            threads: counters.workers,
            files_max: ha_os::process::open_files_max().unwrap_or_default(),
            sessions: counters.sessions as u32,
            sessions_max: u32::try_from(counters.sessions_max).unwrap_or(u32::MAX),
            sessions_total: counters.total,
            rate: counters.rate,
            rate_max: numbers.peak(PeakCounter::Rate) as u32,
            bytes_out: numbers.sum(SumCounter::BytesOut),
            bytes_out_rate: self.counters.bytes_out_rate(),
            shed: counters.shed,
            refused: counters.refused,
            pipes: pipes as u32,
            pipes_max: pipes_max as u32,
            listeners: listeners.sum(),
            tasks: counters.sessions as u32,
            memory: ha_os::process::memory_used().unwrap_or_default(),
            dropped_logs: self.journal.lost_lines(),
            tickle_acks: self.tickles.sent(),
        }
    }
}

impl StatsSources<'_> {
    pub(crate) fn frontend(&self, f: &Frontend, id: u32) -> pb::Stats {
        let counted = self.counters.frontends.get(&f.name);
        let counted = counted.copied().unwrap_or_default();
        let holds =
            self.snapshot.lease_until.is_some() || self.snapshot.contact.serves_since.is_some();
        let counts = (self.counters, &self.direct);
        let shown = frontend_status(f, &self.routes, counts, holds);
        let mode = mode_of(f);
        let row = pb::Stats {
            name: shown.name,
            id,
            // HAProxy reports the lack of servers on the backend, not the frontend.
            status: match shown.status.as_str() {
                "NO SERVER" => "OPEN".to_owned(),
                _ => shown.status,
            },
            mode: mode.to_owned(),
            address: shown.listeners,
            sessions: counted.now,
            sessions_limit: f.maxconn,
            rate: counted.rate,
            http: http(mode, &counted.numbers, counted.request_rate),
            ..self.row(&counted.numbers)
        };
        with_direct(row, self.direct.frontend(f))
    }

    pub(crate) fn backend(&self, b: &Backend, id: u32) -> pb::BackendStats {
        let mode = self.mode_of_backend(b);
        let servers = placement::in_backend(self.facts, b);
        let servers: Vec<pb::Stats> = servers.map(|place| self.server(&place, mode)).collect();
        let counted = self.counters.backends.get(&b.name);
        let counted = counted.copied().unwrap_or_default();
        let view = self.routes.backend(&b.name);
        let is_only_direct = self.direct.is_only_direct(&b.name);
        let usable = view.map_or_else(Vec::new, |view| {
            view.places(|i| is_only_direct && view.servers[i].has_direct_fault)
        });
        let rows = usable.iter().filter_map(|i| servers.get(*i));
        let active = rows.clone().filter(|s| s.backup == 0).count() as u32;
        let weight = rows.map(|s| s.weight).sum();
        let (now, outages) = self.outages;
        let known = outages.get(&b.name);
        let for_s = known.map_or(0, |o| now.saturating_since(o.since).as_secs());
        let down_now = known.filter(|o| !o.up).map_or(0, |_| for_s);
        let backend = pb::Stats {
            name: b.name.clone(),
            id,
            status: if usable.is_empty() { "DOWN" } else { "UP" }.to_owned(),
            mode: mode.to_owned(),
            balance: b.balance.word().to_owned(),
            queue: counted.queued,
            sessions: counted.now,
            rate: counted.rate,
            weight,
            weight_configured: weight,
            active,
            backup: usable.len() as u32 - active,
            check_downs: counted.numbers.sum(SumCounter::Downs),
            changed_s: for_s,
            downtime_s: counted.numbers.sum(SumCounter::DownMs) / 1000 + down_now,
            http: http(mode, &counted.numbers, counted.request_rate),
            ..self.row(&counted.numbers)
        };
        pb::BackendStats {
            backend: Some(with_direct(backend, self.direct.backend(&b.name))),
            servers,
        }
    }

    fn server(&self, place: &Placement<'_>, mode: &str) -> pb::Stats {
        let counts = (self.counters, &self.direct);
        let s = server_status(self.facts, self.snapshot, counts, place);
        let direct = s
            .direct
            .as_ref()
            .map(|_| self.direct.connections(place.id).into());
        let counted = self.counters.servers.get(&place.id);
        let counted = counted.copied().unwrap_or_default();
        let checks = self.checks.get(&place.id).cloned().unwrap_or_default();
        let checked = place.check().is_some() && !s.state().is_in_maintenance();
        let last = checks.result.as_ref().filter(|_| checked);
        let [check_health, check_rise, check_fall] =
            checks.scale.filter(|_| checked).unwrap_or_default();
        let health = self.facts.health.get(&place.id);
        // A survivor's verdicts are left out, because the counter would fall when they change.
        let down_since = health.filter(|h| !h.up).map(|h| h.since);
        let down_now = down_since.map_or(Duration::ZERO, |at| self.now.saturating_since(at));
        let tracked = place.server.track.as_ref();
        let drains = s.state().mode == ServerMode::Drain;
        let row = pb::Stats {
            direct_problem: s.direct.map(|d| d.problem).unwrap_or_default(),
            name: s.server,
            id: s.id,
            status: s.status,
            mode: mode.to_owned(),
            address: s.address,
            queue: counted.queued,
            queue_limit: place.backend.maxqueue,
            sessions: counted.now,
            sessions_limit: place.server.maxconn,
            rate: counted.rate,
            // As in HAProxy, a draining server has an effective weight of 0.
            weight: if drains { 0 } else { s.weight },
            weight_configured: u32::from(place.server.weight),
            active: u32::from(!s.backup),
            backup: u32::from(s.backup),
            throttle: s.throttle,
            check_failures: counted.numbers.sum(SumCounter::CheckFailures),
            check_downs: counted.numbers.sum(SumCounter::Downs),
            changed_s: self.ago(Timestamp(s.since_ms)).unwrap_or(self.up_s),
            downtime_s: counted.numbers.sum(SumCounter::DownMs) / 1000 + down_now.as_secs(),
            check_status: match last {
                None if checked => "INI".to_owned(),
                last => last.map_or_else(String::new, |l| word(l).to_owned()),
            },
            check_code: last.and_then(|l| l.code).unwrap_or_default().into(),
            check_ms: last.map_or(0, |l| l.took.as_millis() as u64),
            check_text: last.map_or_else(String::new, |l| l.text.clone()),
            check_rise: check_rise.into(),
            check_fall: check_fall.into(),
            check_health: check_health.into(),
            tracked: tracked.map_or_else(String::new, ToString::to_string),
            admin: s.admin,
            http: http(mode, &counted.numbers, counted.request_rate),
            ..self.row(&counted.numbers)
        };
        with_direct(row, direct)
    }

    /// The columns that all kinds of row share.
    fn row(&self, n: &Counters) -> pb::Stats {
        let ms = |part: TimingPhase| n.mean(part) as u32;
        let most = |of: PeakCounter| n.peak(of) as u32;
        pb::Stats {
            queue_max: most(PeakCounter::Queue),
            sessions_max: most(PeakCounter::Sessions),
            sessions_total: n.sum(SumCounter::Sessions),
            bytes_in: n.sum(SumCounter::BytesIn),
            bytes_out: n.sum(SumCounter::BytesOut),
            denied_connections: n.sum(SumCounter::Denied),
            denied_sessions: n.sum(SumCounter::Limited),
            request_errors: n.sum(SumCounter::RequestErrors),
            connect_errors: n.sum(SumCounter::Unconnected),
            response_errors: n.sum(SumCounter::ResponseErrors),
            retries: n.sum(SumCounter::Retries),
            redispatches: n.sum(SumCounter::Redispatches),
            client_aborts: n.sum(SumCounter::ClientAborts),
            server_aborts: n.sum(SumCounter::ServerAborts),
            balanced: n.sum(SumCounter::Balanced),
            connects: n.sum(SumCounter::Connects),
            reuses: n.sum(SumCounter::Reuses),
            rate_max: most(PeakCounter::Rate),
            last_session_s: self.ago(n.last),
            queue_ms: ms(TimingPhase::Queue),
            connect_ms: ms(TimingPhase::Connect),
            response_ms: ms(TimingPhase::Response),
            total_ms: ms(TimingPhase::Total),
            queue_ms_max: most(PeakCounter::QueueMs),
            connect_ms_max: most(PeakCounter::ConnectMs),
            response_ms_max: most(PeakCounter::ResponseMs),
            total_ms_max: most(PeakCounter::TotalMs),
            ..pb::Stats::default()
        }
    }

    /// Seconds since `at`, or `None` for never.
    fn ago(&self, at: Timestamp) -> Option<u64> {
        (at.0 > 0).then(|| self.now.saturating_since(at).as_secs())
    }

    /// A backend takes its mode from the frontends that use it.
    fn mode_of_backend(&self, b: &Backend) -> &'static str {
        let modes = self.facts.frontends_of(&b.name).into_iter().map(mode_of);
        // With mixed modes, `http` takes precedence over `tcp`, and `tcp` over `udp`.
        modes.min().unwrap_or("tcp")
    }
}

fn mode_of(f: &Frontend) -> &'static str {
    match f.mode {
        Mode::Http(_) => "http",
        Mode::Tcp if f.listeners.iter().all(|l| l.protocol == Protocol::Udp) => "udp",
        Mode::Tcp => "tcp",
    }
}

/// Adds the direct connections to the row of a frontend, backend or server that can have some.
fn with_direct(mut row: pb::Stats, count: Option<Count>) -> pb::Stats {
    if let Some(count) = count {
        (row.direct, row.direct_sessions) = (true, count.known);
        row.sessions = row.sessions.saturating_add(count.known);
        row.sessions_max = row.sessions_max.max(row.sessions);
        row.sessions_unknown = count.is_partial;
    }
    row
}

fn word(last: &CheckResult) -> &'static str {
    match last.status {
        // A passive check: client connections failed.
        CheckStatus::Observed => CheckStatus::L4Con.word(),
        status => status.word(),
    }
}

fn http(mode: &str, n: &Counters, rate: u32) -> Option<pb::HttpStats> {
    let answers = [
        SumCounter::Answers1,
        SumCounter::Answers2,
        SumCounter::Answers3,
        SumCounter::Answers4,
        SumCounter::Answers5,
        SumCounter::AnswersOther,
    ];
    (mode == "http").then(|| pb::HttpStats {
        answers: answers.map(|class| n.sum(class)).to_vec(),
        requests: n.sum(SumCounter::Requests),
        rate,
        rate_max: n.peak(PeakCounter::RequestRate) as u32,
    })
}
