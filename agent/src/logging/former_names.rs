//! Keeps `HA_LOG` filters working that name a crate or a module as an earlier release did.
//!
//! The target of a log line is the path of its module, and a directive of the filter selects every
//! target that begins with its text.

/// The beginnings of released targets, with their current forms. A longer one comes first.
///
/// A crate whose name is the beginning of other crates' names ends with `::`, so that its directive
/// does not select those too.
const RENAMED: &[(&str, &str)] = &[
    ("ha_address", "ha_vip_kernel"),
    ("ha_api::availability", "ha_api::outage_history"),
    ("ha_api::outages", "ha_api::conditions"),
    ("ha_check", "ha_health_check"),
    ("ha_native", "ha_vip_native"),
    (
        "ha_node::consensus::history",
        "ha_node::consensus::revert_guard",
    ),
    ("ha_node::incidents", "ha_node::action_runs"),
    ("ha_node::", "ha_node::"),
    ("ha_packet", "ha_vip_packet"),
    ("ha_segment::", "ha_vip::"),
    ("ha_store", "ha_node_store"),
    ("ha_transport", "ha_node_transport"),
];

/// Returns the filter with the current name for each former one. Other directives stay as they are.
pub(super) fn translate(filter: &str) -> String {
    let directives = filter.split(',').map(translate_directive);
    directives.collect::<Vec<_>>().join(",")
}

/// A directive has the form `target[span{field=value}]=level`, and each part is optional.
fn translate_directive(directive: &str) -> String {
    let target_end = directive.find(['[', '=']).unwrap_or(directive.len());
    let (target, rest) = directive.split_at(target_end);
    for (former, current) in RENAMED {
        if former.strip_suffix("::") == Some(target) {
            return format!("{current}{rest}");
        }
        if let Some(module) = target.strip_prefix(former) {
            return format!("{current}{module}{rest}");
        }
    }
    directive.to_owned()
}

#[cfg(test)]
mod tests {
    use super::super::filter_from;
    use tracing::{Level, enabled};
    use tracing_subscriber::layer::SubscriberExt as _;

    /// The targets that may log at level `debug`.
    fn debugged(filter: &str) -> Vec<&'static str> {
        macro_rules! enabled_among {
            ($($target:literal),*) => {
                [$(enabled!(target: $target, Level::DEBUG).then_some($target)),*]
            };
        }
        let subscriber = tracing_subscriber::registry().with(filter_from(Some(filter)));
        let enabled = tracing::subscriber::with_default(subscriber, || {
            enabled_among![
                "ha_api::conditions",
                "ha_node::action_runs",
                "ha_node_store",
                "ha_vip::gateway",
                "ha_vip_kernel::linux::fence"
            ]
        });
        enabled.into_iter().flatten().collect()
    }

    #[test]
    fn a_filter_of_an_earlier_release_selects_the_same_lines() {
        for (filter, target) in [
            ("info,ha_address=debug", "ha_vip_kernel::linux::fence"),
            ("ha_address::linux=trace", "ha_vip_kernel::linux::fence"),
            ("ha_segment=debug", "ha_vip::gateway"),
            ("ha_store", "ha_node_store"),
            ("ha_node=debug", "ha_node::action_runs"),
            ("ha_node=off,ha_node::incidents", "ha_node::action_runs"),
            ("ha_api::outages=debug", "ha_api::conditions"),
        ] {
            assert_eq!(debugged(filter), [target], "{filter}");
        }
        let others = debugged("debug,ha_api=off,ha_node=off,ha_address=warn");
        assert_eq!(others, ["ha_node_store", "ha_vip::gateway"]);
    }

    #[test]
    fn current_names_select_their_crates() {
        assert_eq!(debugged("ha_node_store=debug"), ["ha_node_store"]);
        let subsystem = ["ha_vip::gateway", "ha_vip_kernel::linux::fence"];
        assert_eq!(debugged("ha_vip=debug"), subsystem);
    }
}
