//! Checks that each entry of `tests/requirements.toml` names existing tests or gives a reason.

use super::{none, sources};
use ha_tests::acceptance::all;

#[test]
fn every_requirement_has_evidence_or_a_reason() {
    let text: String = sources().into_iter().map(|(_, text)| text).collect();
    let mut wrong = Vec::new();
    for r in all() {
        let missing = r
            .tests
            .iter()
            .filter(|name| !text.contains(&format!("fn {name}(")));
        wrong.extend(missing.map(|name| {
            format!(
                "{}: there is no test {name}: name the one that took its place",
                r.id
            )
        }));
        for look in &r.shown {
            let name = look.split_once(": ").map_or("", |(_, name)| name);
            if !text.contains(&format!("\"{name}\",")) {
                wrong.push(format!("{}: nothing looks at {look:?}", r.id));
            }
        }
        let is_shown = !r.shown.is_empty() || !r.tests.is_empty();
        match (r.priority.as_str(), is_shown) {
            ("must" | "should", false) => wrong.push(format!("{}: show it", r.id)),
            ("could", false) if r.no.is_none() => {
                wrong.push(format!("{}: show it or say why not", r.id))
            }
            ("must" | "should" | "could", _) => {}
            (other, _) => wrong.push(format!("{}: priority {other}", r.id)),
        }
    }
    none(wrong);
}
