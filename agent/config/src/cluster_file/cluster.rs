//! `[cluster]`: settings of the cluster as a whole.

use super::history::{self, RawHistory};
use crate::problems::Checker;
use crate::units::{ConfigDuration, LongDuration, RETENTION_MAX_DAYS};
use crate::values::{NAME_REMEDY, is_name};
use ha_core::base::text::validation_error;
use ha_core::base::time::format_duration;
use ha_core::model::{
    BINDINGS_LIMIT, BINDINGS_MAX, CERTIFICATE_LIFETIME, CLUSTER_NAME, ClusterConfig,
    FAILBACK_AFTER, Failback, OnMove, OnQuorumLoss, Timing, TimingSettings, VOTER_TIMEOUT_MIN,
};
use serde::Deserialize;
use std::time::Duration;
use toml::Spanned;

/// A shorter lifetime leaves no time for renewal.
const CERTIFICATE_LIFETIME_MIN: Duration = Duration::from_secs(10);
const CERTIFICATE_LIFETIME_MAX: Duration = Duration::from_secs(RETENTION_MAX_DAYS * 86_400);

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawClusterTable {
    /// Display name. Default: `"cluster"`.
    pub name: Option<Spanned<String>>,
    /// Set of timers: `"lan"`, `"fast"` or `"wan"`. A rolling restart completes a change. Without
    /// the key, a running cluster keeps its timing, and a new one gets `"lan"` if its
    /// `failover_timeout` is below 2 s.
    /// Default: `"wan"`.
    pub timing: Option<Spanned<String>>,
    /// How long the voters wait for a silent VIP owner, from the value of `timing` up to 10s. A
    /// change needs no restart. Removing the key keeps the running value. Default: set by `timing`.
    pub failover_timeout: Option<Spanned<ConfigDuration>>,
    /// The goal of a timing change for which `on_quorum_loss = "serve"` is suspended. The web UI
    /// sets and removes it. It changes no timer, and the status warns while it is set.
    pub planned_timing: Option<Spanned<String>>,
    /// The failover timeout of that change. Default: set by `planned_timing`.
    pub planned_failover_timeout: Option<Spanned<ConfigDuration>>,
    /// With `"auto"`, the VIPs return to the preferred node. With `"never"` or `"manual"`, they
    /// stay until their owner fails or you move them. Default: `"never"`.
    pub failback: Option<Spanned<String>>,
    /// Preferred node. Required with `failback = "auto"`, otherwise ignored.
    pub prefer: Option<Spanned<String>>,
    /// How long the preferred node must be eligible before a failback. Default: `"60s"`.
    pub failback_after: Option<ConfigDuration>,
    /// Total sticky sessions, 1 to 2000000. At the limit, the one closest to expiry is evicted.
    /// Default: `100000`.
    pub sticky_sessions_max: Option<Spanned<u32>>,
    /// Lifetime of node and user certificates, from 10s. Default: `"90d"`.
    pub certificate_lifetime: Option<Spanned<LongDuration>>,
    /// A voter that is unreachable for this long, at least 10s, loses its vote until it returns. 0
    /// disables this. Default: 1m, or up to 30m for a planned absence; 0 with a witness.
    pub voter_timeout: Option<Spanned<ConfigDuration>>,
    /// With `"serve"`, one node without quorum keeps serving. That excludes
    /// `balance = "active-passive"`, `on_gain`, direct frontends and routed virtual IPs.
    /// Default: `"stop"`.
    pub on_quorum_loss: Option<Spanned<String>>,
    /// With `"finish"`, the former owner finishes its TCP connections after a planned move of the
    /// virtual IP. Set `"reset"` if the network cannot carry that. Default: `"finish"`.
    pub on_move: Option<Spanned<String>>,
    /// Starts a rebalancing when all machines are back in service and the sticky clients are spread
    /// unevenly. Default: `true`.
    pub auto_rebalance: Option<bool>,
    /// Connection history.
    pub history: Option<RawHistory>,
}

pub(crate) fn parse(
    checker: &mut Checker<'_>,
    raw: RawClusterTable,
) -> (ClusterConfig, Option<Timing>, Option<Duration>) {
    let timing = parse_timing(checker, "cluster.timing", raw.timing.as_ref());
    let planned_timing = parse_plan(checker, &raw);
    let failover_timeout = parse_timeout(
        checker,
        "cluster.failover_timeout",
        raw.failover_timeout.as_ref(),
        // Without `timing`, a short timeout chooses `lan`.
        timing.unwrap_or(Timing::Lan),
    );
    let word = checker.choice(
        "cluster.failback",
        raw.failback.as_ref(),
        &[("never", 0), ("auto", 1), ("manual", 2)],
        0,
    );
    if let Some(prefer) = raw.prefer.as_ref().filter(|p| !is_name(p.get_ref())) {
        checker.invalid("cluster.prefer", prefer, NAME_REMEDY);
    }
    let failback = match (word, raw.prefer) {
        (1, Some(prefer)) => Failback::Auto {
            prefer: prefer.into_inner(),
            hold_down: raw.failback_after.map_or(FAILBACK_AFTER, |s| s.0),
        },
        (1, None) => {
            checker.problem(
                raw.failback.map_or(0, |f| f.span().start),
                "cluster.failback",
                "\"auto\" without `prefer`",
                "add `prefer = \"NODE\"`",
            );
            Failback::Never
        }
        (2, _) => Failback::Manual,
        _ => Failback::Never,
    };
    let bindings_max = raw.sticky_sessions_max.map_or(BINDINGS_MAX, |b| {
        let n = *b.get_ref();
        // Release 0.1 accepted more sticky sessions than fit in a snapshot. Its files stay
        // valid.
        const LIMIT_IN_0_1: u32 = 5_000_000;
        if !(1..=LIMIT_IN_0_1).contains(&n) {
            checker.problem(
                b.span().start,
                "cluster.sticky_sessions_max",
                n,
                format!("use 1 to {BINDINGS_LIMIT}"),
            );
        }
        n.min(BINDINGS_LIMIT)
    });
    let certificate_lifetime = raw
        .certificate_lifetime
        .map_or(CERTIFICATE_LIFETIME, |found| {
            let (at, lifetime) = (found.span().start, found.into_inner().0);
            if !(CERTIFICATE_LIFETIME_MIN..=CERTIFICATE_LIFETIME_MAX).contains(&lifetime) {
                checker.problem(
                    at,
                    "cluster.certificate_lifetime",
                    format_duration(lifetime),
                    "use 10s to 825d; 90d is recommended",
                );
            }
            lifetime
        });
    let voter_timeout = raw.voter_timeout.map(|found| {
        let (at, timeout) = (found.span().start, found.into_inner().0);
        if !timeout.is_zero() && timeout < VOTER_TIMEOUT_MIN {
            checker.problem(
                at,
                "cluster.voter_timeout",
                format_duration(timeout),
                "use at least 10s, so that a node keeps its vote through a restart; 1m is recommended, and 0 disables the timeout",
            );
        }
        timeout
    });
    let name = raw.name.map_or_else(
        || CLUSTER_NAME.to_owned(),
        |name| {
            if let Some(objection) = validation_error(name.get_ref()) {
                let found = format!("a name that {objection}");
                let remedy = "keep the name to one line of printable text, e.g. \"site\"";
                checker.problem(name.span().start, "cluster.name", found, remedy);
            }
            name.into_inner()
        },
    );
    let on_quorum_loss = checker.choice(
        "cluster.on_quorum_loss",
        raw.on_quorum_loss.as_ref(),
        &[OnQuorumLoss::Stop, OnQuorumLoss::Serve].map(|o| (o.word(), o)),
        OnQuorumLoss::default(),
    );
    if on_quorum_loss == OnQuorumLoss::Serve
        && let Some(planned) = &raw.planned_timing
    {
        checker.problem(
            planned.span().start,
            "cluster.planned_timing",
            "a planned timing together with on_quorum_loss = \"serve\"",
            "remove `planned_timing` and `planned_failover_timeout` when you return to \"serve\"",
        );
    }
    let on_move = checker.choice(
        "cluster.on_move",
        raw.on_move.as_ref(),
        &[OnMove::Finish, OnMove::Reset].map(|o| (o.word(), o)),
        OnMove::default(),
    );
    let config = ClusterConfig {
        name,
        on_move,
        auto_rebalance: raw.auto_rebalance.unwrap_or(true),
        planned_timing: planned_timing.map(Box::new),
        on_quorum_loss,
        failback,
        bindings_max,
        certificate_lifetime,
        voter_timeout,
        journal: history::parse(checker, raw.history.as_ref()),
        ..ClusterConfig::default()
    };
    (config, timing, failover_timeout)
}

fn parse_timing(
    checker: &mut Checker<'_>,
    key: &str,
    word: Option<&Spanned<String>>,
) -> Option<Timing> {
    let choices = [Timing::Lan, Timing::Fast, Timing::Wan].map(|t| (t.word(), t));
    word.map(|_| checker.choice(key, word, &choices, Timing::default()))
}

fn parse_timeout(
    checker: &mut Checker<'_>,
    key: &str,
    value: Option<&Spanned<ConfigDuration>>,
    timing: Timing,
) -> Option<Duration> {
    let value = value?;
    let timeout = value.get_ref().0;
    let least = timing.failover_timeout();
    if !(least..=Timing::FAILOVER_TIMEOUT_MAX).contains(&timeout) {
        let remedy = format!("use {least:?} to 10s");
        checker.problem(value.span().start, key, format_duration(timeout), remedy);
    }
    Some(timeout)
}

fn parse_plan(checker: &mut Checker<'_>, raw: &RawClusterTable) -> Option<TimingSettings> {
    const TIMEOUT_KEY: &str = "cluster.planned_failover_timeout";
    let timing = parse_timing(
        checker,
        "cluster.planned_timing",
        raw.planned_timing.as_ref(),
    );
    let timeout = raw.planned_failover_timeout.as_ref();
    let Some(timing) = timing else {
        if let Some(timeout) = timeout {
            let found = "a timeout without `planned_timing`";
            checker.problem(timeout.span().start, TIMEOUT_KEY, found, "remove it");
        }
        return None;
    };
    let timeout = parse_timeout(checker, TIMEOUT_KEY, timeout, timing);
    Some(TimingSettings::from(timing).with(None, timeout))
}
