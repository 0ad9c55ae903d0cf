//! The tables of conditions and events, from `ConditionKind` and `EVENT_NAMES`.

use ha_core::state::events::filter::EVENT_NAMES;
use ha_test_support::generated::{assert_current, table};

use super::declarations::{first_type, read_tree};
use crate::sources::root;

#[test]
fn the_reference_describes_every_condition_and_event() {
    let source = read_tree(&root().join("agent/core/src/state/events"));
    let source = &source[source.find("enum ConditionKind").unwrap()..];
    let mut events = EVENT_NAMES.to_vec();
    let mut conditions = Vec::new();
    for variant in first_type(source).1 {
        // The variant's arm in `ConditionKind::words`.
        let arm = format!("Self::{} => (\"", variant.name);
        let mut words = source.split_once(&arm).expect(&arm).1.split('"').step_by(2);
        let (begin, end) = (words.next().unwrap(), words.next().unwrap());
        let end_event = events.iter().find(|(name, _)| *name == end);
        let end_event = end_event.map_or("none".to_owned(), |_| format!("`{end}`"));
        events.retain(|(name, _)| ![begin, end].contains(name));
        conditions.push([format!("`{begin}`"), end_event, variant.doc]);
    }
    let row = |(name, text): (&str, &str)| [format!("`{name}`"), text.to_owned()];
    let events: Vec<_> = events.into_iter().map(row).collect();
    let blocks = [
        (
            "conditions",
            table(["condition", "end event", "meaning"], &conditions),
        ),
        ("others", table(["event", "meaning"], &events)),
    ];
    assert_current("docs/metrics.md", "events", &blocks);
}
