//! `[cluster]`: settings of the cluster as a whole.

use super::history::RawHistory;
use crate::problems::Checker;
use crate::units::{ConfigDuration, LongDuration, RETENTION_MAX_DAYS};
use crate::values::{Aliased, NAME_REMEDY, is_name};
use ha_core::base::text::validation_error;
use ha_core::model::{
    BINDINGS_LIMIT, BINDINGS_MAX, CERTIFICATE_LIFETIME, CLUSTER_NAME, ClusterConfig,
    FAILBACK_AFTER, Failback, OnQuorumLoss, Timing, VOTER_TIMEOUT_MIN,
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
    pub name: Option<Spanned<String>>,
    pub timing: Option<Spanned<String>>,
    pub failover_timeout: Option<Spanned<ConfigDuration>>,
    pub promise: Option<Spanned<ConfigDuration>>,
    pub failback: Option<Spanned<String>>,
    pub prefer: Option<Spanned<String>>,
    pub failback_after: Option<ConfigDuration>,
    pub sticky_sessions_max: Option<Spanned<u32>>,
    pub bindings_max: Option<Spanned<u32>>,
    pub certificate_lifetime: Option<Spanned<LongDuration>>,
    pub voter_timeout: Option<Spanned<ConfigDuration>>,
    pub on_quorum_loss: Option<Spanned<String>>,
    pub history: Option<Spanned<RawHistory>>,
    pub journal: Option<Spanned<RawHistory>>,
}

impl Checker<'_> {
    pub(crate) fn global(
        &mut self,
        raw: RawClusterTable,
    ) -> (ClusterConfig, Option<Timing>, Option<Duration>) {
        let timing = raw.timing.as_ref().map(|_| {
            self.choice(
                "cluster.timing",
                raw.timing.as_ref(),
                &[
                    ("lan", Timing::Lan),
                    ("fast", Timing::Fast),
                    ("wan", Timing::Wan),
                ],
                Timing::default(),
            )
        });
        let names = [
            ("failover_timeout", &raw.failover_timeout),
            ("promise", &raw.promise),
        ];
        let Aliased { key, value } = self.aliased("cluster", names);
        let promise = value.map(|p| (p.span().start, p.get_ref().0));
        if let Some((at, p)) = promise
            && (p < timing.unwrap_or_default().promise() || p > Duration::from_secs(10))
        {
            self.problem(
                at,
                &key,
                format!("{p:?}"),
                format!("use {:?} to 10s", timing.unwrap_or_default().promise()),
            );
        }
        let word = self.choice(
            "cluster.failback",
            raw.failback.as_ref(),
            &[("never", 0), ("auto", 1), ("manual", 2)],
            0,
        );
        if let Some(prefer) = raw.prefer.as_ref().filter(|p| !is_name(p.get_ref())) {
            self.invalid("cluster.prefer", prefer, NAME_REMEDY);
        }
        let failback = match (word, raw.prefer) {
            (1, Some(prefer)) => Failback::Auto {
                prefer: prefer.into_inner(),
                hold_down: raw.failback_after.map_or(FAILBACK_AFTER, |s| s.0),
            },
            (1, None) => {
                self.problem(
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
        let names = [
            ("sticky_sessions_max", &raw.sticky_sessions_max),
            ("bindings_max", &raw.bindings_max),
        ];
        let Aliased { key, value } = self.aliased("cluster", names);
        let bindings_max = value.map_or(BINDINGS_MAX, |b| {
            let n = *b.get_ref();
            // Release 0.1 accepted more sticky sessions than fit in a snapshot. Its files stay
            // valid.
            const LIMIT_IN_0_1: u32 = 5_000_000;
            if !(1..=LIMIT_IN_0_1).contains(&n) {
                self.problem(
                    b.span().start,
                    &key,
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
                    self.problem(
                        at,
                        "cluster.certificate_lifetime",
                        format!("{lifetime:?}"),
                        "use 10s to 825d; 90d is recommended",
                    );
                }
                lifetime
            });
        let voter_timeout = raw.voter_timeout.map(|found| {
            let (at, timeout) = (found.span().start, found.into_inner().0);
            if !timeout.is_zero() && timeout < VOTER_TIMEOUT_MIN {
                self.problem(
                    at,
                    "cluster.voter_timeout",
                    format!("{timeout:?}"),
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
                    self.problem(name.span().start, "cluster.name", found, remedy);
                }
                name.into_inner()
            },
        );
        let names = [("history", &raw.history), ("journal", &raw.journal)];
        let history = self.aliased("cluster", names);
        let on_quorum_loss = self.choice(
            "cluster.on_quorum_loss",
            raw.on_quorum_loss.as_ref(),
            &[OnQuorumLoss::Stop, OnQuorumLoss::Serve].map(|o| (o.word(), o)),
            OnQuorumLoss::default(),
        );
        let config = ClusterConfig {
            name,
            on_quorum_loss,
            failback,
            bindings_max,
            certificate_lifetime,
            voter_timeout,
            journal: self.history(&history.key, history.value.map(Spanned::get_ref)),
            ..ClusterConfig::default()
        };
        (config, timing, promise.map(|(_, p)| p))
    }
}
