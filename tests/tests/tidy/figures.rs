//! Checks that the manual's figures are those of the stored benchmark results.

use ha_bench::report::pages::{PAGES, render};
use ha_bench::report::{self, MIN_ROUNDS};
use ha_test_support::generated::assert_page;
use serde_json::json;

use super::root;

#[test]
fn the_pages_show_the_stored_samples_of_at_least_five_rounds() {
    let (plan, samples) = (report::plan().unwrap(), report::load(&root()).unwrap());
    for name in plan.section.iter().map(|section| &section.name) {
        let rounds = samples.get(name).map_or(0, |measured| measured.rounds);
        assert!(rounds >= MIN_ROUNDS, "{name} has {rounds} rounds");
    }
    for page in PAGES {
        let text = report::read(&root().join(page)).unwrap();
        assert_page(page, &render(&text, &plan, &samples).unwrap());
    }
}

#[test]
fn a_figure_is_the_median_and_range_of_all_rounds() {
    let samples = serde_json::from_value(json!({"s": {
        "setup": {"agent": "", "benchmarks": "", "peers": "", "machine": ""},
        "rounds": 3,
        "commands": [],
        "outputs": [{"n": 1, "a": [9, 1, 6], "b": [3, 2, 4]}, {"n": 2, "a": [7], "c": [0, 0, [4, 5, 6]]}],
    }}))
    .unwrap();
    let page = |text: &str| format!("before <!-- bench:b -->{text}<!-- /bench --> after");
    for (figure, expected) in [
        ("s: n=1.a", Some("6 (1–9)")),
        ("s: n=1.a / b", Some("1.50 (0.50–3.00)")),
        ("s: n=1.a + b", Some("10 (3–12)")),
        ("s: a,b", Some("4 (1–9)")),
        ("s: c.3/3", Some("5 (4–6)")),
        ("s: n=2.a", None),
        ("s: a / b", None),
        ("unknown: a", None),
    ] {
        let section = "section = [{ name = 's', commands = [], seconds = 1 }]";
        let plan = toml::from_str(&format!("{section}\nblock.b.text = '{{{figure}}}'")).unwrap();
        let rendered = render(&page("old"), &plan, &samples);
        assert_eq!(rendered.ok(), expected.map(page), "{figure}");
    }
}
