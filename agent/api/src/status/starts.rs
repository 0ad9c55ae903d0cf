//! Finds when an advisory began, as far as the retained events and configurations show it.

use ha_core::base::time::Timestamp;
use ha_core::model::ClusterConfig;
use ha_core::state::events::EventKind;
use ha_core::state::{ConfigVersion, Facts};
use std::time::Duration;

/// The start of a warning that stays for `lasts` after each of `times`, which are oldest first.
pub(super) fn of_repeated(
    times: impl Iterator<Item = Timestamp>,
    lasts: Duration,
) -> Option<Timestamp> {
    let times = Vec::from_iter(times);
    let mut runs = times.chunk_by(|earlier, later| later.saturating_since(*earlier) < lasts);
    runs.next_back()?.first().copied()
}

/// When the configuration got a server on `node`, or the node was removed, whichever came last.
pub(super) fn of_unjoined_node(facts: &Facts, node: &str) -> Option<Timestamp> {
    let added = introduced(facts, |config| {
        let mut servers = config.backends.iter().flat_map(|backend| &backend.servers);
        servers.any(|server| server.node.as_deref() == Some(node))
    });
    // A version counts only with its event, because a later removal may have left the log too.
    let causes = facts.events.kept().filter(|event| match &event.what {
        EventKind::MemberRemoved { node: removed } => removed == node,
        EventKind::ConfigApplied { version } => added.is_some_and(|v| v.version == *version),
        _ => false,
    });
    causes.map(|event| event.at).max()
}

pub(super) fn of_timing_change(facts: &Facts) -> Option<Timestamp> {
    let first_step = if facts.config.planned_timing.is_some() {
        introduced(facts, |config| config.planned_timing.is_some())
    } else {
        facts.history.iter().rfind(|v| v.retiming.is_some())
    };
    first_step.map(|version| version.at)
}

/// The version since which every configuration `has` something. `None` if that may be a version
/// that is no longer retained.
fn introduced(facts: &Facts, has: impl Fn(&ClusterConfig) -> bool) -> Option<&ConfigVersion> {
    match facts.history.iter().rposition(|v| !has(&v.config)) {
        Some(last_without) => facts.history.get(last_without + 1),
        None => facts.history.front().filter(|oldest| oldest.version == 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repetition_keeps_the_start_until_the_warning_has_ended() {
        let start = |times: &[u64]| {
            of_repeated(times.iter().copied().map(Timestamp), Duration::from_secs(1))
        };
        assert_eq!(start(&[]), None);
        assert_eq!(start(&[100, 900, 1800]), Some(Timestamp(100)));
        assert_eq!(start(&[100, 1100, 1800]), Some(Timestamp(1100)));
    }
}
