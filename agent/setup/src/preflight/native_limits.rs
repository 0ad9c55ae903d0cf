//! Refuses the cluster settings that `vip = "native"` does not support.

use super::{CheckOutcome, Finding, PreflightContext, finding};
use ha_config::VipMode;
use ha_core::model::native::{self, Unsupported};

pub(super) fn check(context: &PreflightContext) -> Vec<Finding> {
    unsupported(context).iter().map(failure).collect()
}

/// Ignores the kinds of setting that `old` has too, so that they can be removed one at a time.
pub(super) fn introduced(
    old: &PreflightContext,
    new: &PreflightContext,
) -> Vec<(&'static str, Finding)> {
    let (known, mut found) = (unsupported(old), unsupported(new));
    found.retain(|setting| known.iter().all(|known| known.key() != setting.key()));
    found
        .iter()
        .map(|setting| (setting.key(), failure(setting)))
        .collect()
}

fn unsupported(context: &PreflightContext) -> Vec<Unsupported> {
    let cluster = context
        .cluster
        .filter(|_| context.config.vip_mode() == VipMode::Native);
    cluster.map_or_else(Vec::new, |cluster| {
        native::unsupported(cluster, context.failover_timeout)
    })
}

fn failure(setting: &Unsupported) -> Finding {
    finding(
        "vip mode",
        CheckOutcome::failed(setting.found(), setting.remedy()),
    )
}
