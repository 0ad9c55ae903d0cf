//! Checks the `#[ignore]` attributes, by which `cargo test` and `tests/run` choose their tests.

use super::{none, sources};

/// The words in the reason of an ignored test that `tests/run` runs.
const MARKER: &str = "use tests/run";

struct Test {
    file: String,
    name: String,
    /// The line with the `#[ignore]` attribute.
    ignore: Option<String>,
}

/// The tests that are built for Linux.
fn tests() -> Vec<Test> {
    let mut tests = Vec::new();
    for (file, text) in sources() {
        let mut is_test = false;
        let mut ignore = None;
        for line in text.lines().map(str::trim) {
            // A macro may repeat the attribute.
            let line = line.trim_start_matches("$(");
            is_test |= line == "#[test]" || line.starts_with("#[tokio::test");
            if line.starts_with("#[ignore") {
                ignore = Some(line.to_owned());
            }
            let Some(rest) = line.trim_start_matches("async ").strip_prefix("fn ") else {
                continue;
            };
            let name = rest.split('(').next().unwrap().to_owned();
            let ignore = ignore.take();
            if std::mem::take(&mut is_test) && !file.starts_with("agent/tests/windows/") {
                let file = file.clone();
                tests.push(Test { file, name, ignore });
            }
        }
    }
    assert!(tests.len() > 2000, "found only {} tests", tests.len());
    tests
}

#[test]
fn plain_cargo_test_ignores_the_end_to_end_tests_and_the_simulation() {
    let is_basic = |file: &str| {
        let is_suite = file.starts_with("tests/tests/")
            && !file.starts_with("tests/tests/surface/")
            && !file.starts_with("tests/tests/tidy/");
        !is_suite && !file.contains("/tests/netns/") && !file.starts_with("simulations/tests/")
    };
    let mut tests = tests();
    tests.retain(|test| test.ignore.is_none() && !is_basic(&test.file));
    let complaint = |Test { file, name, .. }| {
        format!("{file}: give {name} the #[ignore] attribute of the other tests in its suite")
    };
    none(tests.into_iter().map(complaint).collect());
}

/// `tests/run` leaves a test out with `--skip NAME`, which matches any part of any test's path.
#[test]
fn the_name_of_a_test_that_is_left_out_matches_no_other_test() {
    let tests = tests();
    let is_left_out = |test: &&Test| test.ignore.as_ref().is_some_and(|i| !i.contains(MARKER));
    let mut complaints = Vec::new();
    for left_out in tests.iter().filter(is_left_out) {
        let name = &left_out.name;
        let others = tests.iter().filter(|other| !is_left_out(other));
        for other in others.filter(|other| other.name.contains(name) || other.file.contains(name)) {
            complaints.push(format!(
                "{}: rename {name}, because tests/run would also leave out {}",
                left_out.file, other.name
            ));
        }
    }
    none(complaints);
}
