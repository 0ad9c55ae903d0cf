//! The seeds that show the known faults of a site's routine.

use ha_simulations::cluster::plan::Theme;
use ha_simulations::cluster::site::Scenario;
use ha_simulations::cluster::{Run, run};
use ha_simulations::sweep::replay;

/// The faults that the fixed sweep meets rarely or never.
const KNOWN_FAULTS: [(&str, u64, &str); 2] = [
    (
        "routine",
        91_000_875,
        "a new VIP owner counts the age of a failure from its takeover",
    ),
    (
        "mixed",
        520_000_599,
        "a former owner retries a silent server",
    ),
];

/// A mark that outlasted its fault would hide the fault's return.
#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn each_seed_shows_its_known_fault_and_no_violation() {
    for (scenario, seed, fault) in KNOWN_FAULTS {
        let site = Run {
            scenario: Scenario::named(scenario).expect("a scenario"),
            ..Run::themed(seed, 60_000, Theme::Site)
        };
        let replay = replay(&site);
        let outcome = run(site);
        assert_eq!(outcome.violation, None, "replay: {replay}");
        assert!(
            outcome.counts.get(&format!("KNOWN FAULT: {fault}")) > 0,
            "seed {seed} no longer shows that {fault}; if that is fixed, delete it from site/excuses.rs and move the seed to seeds.txt; replay: {replay}"
        );
    }
}
