//! Loads `tests/requirements.toml` and gives each requirement a verdict.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{Breach, Look};

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Requirement {
    /// A letter for the source document, and a number.
    pub id: String,
    pub priority: String,
    pub asks: String,
    /// The checks that verify it.
    #[serde(default)]
    pub shown: Vec<String>,
    #[serde(default)]
    pub tests: Vec<String>,
    /// What its tests show with the Windows programs under wine.
    pub wine: Option<String>,
    /// The part that needs Windows and is not verified.
    pub windows: Option<String>,
    /// Why it is not implemented.
    pub no: Option<String>,
    /// A fault that must fail exactly this row.
    pub breach: Option<Breach>,
}

impl Requirement {
    pub fn site(&self) -> Option<&str> {
        let (site, _) = self.shown.first()?.split_once(": ")?;
        Some(site)
    }
}

#[derive(Deserialize)]
struct File {
    requirement: Vec<Requirement>,
}

/// Panics if the file is invalid.
pub fn all() -> Vec<Requirement> {
    let text = include_str!("../../requirements.toml");
    let file: File = toml::from_str(text).expect("requirements.toml");
    file.requirement
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Passes,
    Fails,
    /// Covered by tests that were not run here.
    Tested,
    NeedsWindows,
    No,
    /// Its site was not built.
    NotLooked,
}

impl Verdict {
    pub fn word(self) -> &'static str {
        match self {
            Verdict::Passes => "passes",
            Verdict::Fails => "FAILS",
            Verdict::Tested => "tested",
            Verdict::NeedsWindows => "needs Windows",
            Verdict::No => "no",
            Verdict::NotLooked => "not looked at",
        }
    }
}

/// Reads a test's path and result from a line such as `PASS [ 1.2s] (3/9) crate::program path`.
fn nextest_result(line: &str) -> Option<(&str, &str)> {
    let (status, after) = line.split_once(" [")?;
    let is_failure = |word: &str| {
        ["FAIL", "XFAIL", "TIMEOUT", "ABORT"].contains(&word) || word.starts_with("SIG")
    };
    let result = match status.rsplit(' ').next()? {
        _ if status.split(' ').any(is_failure) => "FAILED",
        "PASS" | "LEAK" => "ok",
        _ => return None,
    };
    Some((after.trim_end().rsplit(' ').next()?, result))
}

/// Parses the output of `cargo test` and of nextest. A test that passed on a retry counts as passed.
pub fn tested(printed: &str) -> Vec<Look> {
    let mut ran = BTreeMap::new();
    for line in printed.lines() {
        // Lines may start with a timestamp.
        let output = line
            .split_once("test ")
            .and_then(|(_, l)| l.split_once(" ... "))
            .or_else(|| nextest_result(line));
        match output.map(|(path, how)| (path, how.trim())) {
            Some((path, "ok")) => ran.insert(path, Ok("passed".to_owned())),
            Some((path, "FAILED")) => ran.insert(path, Err("failed".to_owned())),
            _ => None,
        };
    }
    let look = |(path, saw): (&str, _)| Look {
        name: path.rsplit("::").next().unwrap_or(path).to_owned(),
        did: "test",
        saw,
    };
    let mut looks: Vec<Look> = ran.into_iter().map(look).collect();
    // Two tests may share a name, so failures sort first.
    looks.sort_by_key(|look| look.saw.is_ok());
    looks
}

/// Any failure takes precedence.
pub fn judge(requirement: &Requirement, looks: &[Look]) -> Verdict {
    let of_it = |name: &String| looks.iter().find(|look| look.name == *name);
    let shown: Vec<Option<&Look>> = requirement.shown.iter().map(of_it).collect();
    let tests: Vec<Option<&Look>> = requirement.tests.iter().map(of_it).collect();
    // A row without checks is judged by its tests, if they ran.
    let found = if shown.is_empty() && tests.iter().any(Option::is_some) {
        tests
    } else {
        shown
    };
    if found.iter().flatten().any(|look| look.saw.is_err()) {
        return Verdict::Fails;
    }
    if requirement.windows.is_some() {
        return Verdict::NeedsWindows;
    }
    match (found.is_empty(), found.iter().all(Option::is_some)) {
        (false, true) => Verdict::Passes,
        (false, false) => Verdict::NotLooked,
        _ if !requirement.tests.is_empty() => Verdict::Tested,
        _ => Verdict::No,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mandatory_requirement_has_a_check_and_a_breach() {
        let requirements = all();
        let musts = requirements.iter().filter(|r| r.priority == "must");
        let (has, lacks): (Vec<_>, Vec<_>) =
            musts.partition(|r| r.site().is_some() && r.breach.is_some());
        assert!(has.len() > 40 && lacks.is_empty(), "{lacks:?}");
    }

    #[test]
    fn a_row_is_judged_by_its_checks_or_else_its_tests() {
        let of = |shown: &[&str]| Requirement {
            id: "D1".to_owned(),
            priority: "must".to_owned(),
            asks: String::new(),
            shown: shown.iter().map(|s| (*s).to_owned()).collect(),
            tests: vec!["it_works".to_owned(), "it_lasts".to_owned()],
            wine: None,
            windows: None,
            no: None,
            breach: None,
        };
        let printed =
            "03:10 test a::it_works ... FAILED\ntest a::it_works ... ok\ntest it_lasts ... ";
        let ran = |how: &str| tested(&format!("{printed}{how}\ntest result: ok. 2 passed\n"));
        let rows = [
            (of(&[]), Vec::new(), Verdict::Tested),
            (of(&[]), ran("ok"), Verdict::Passes),
            (of(&[]), ran("FAILED"), Verdict::Fails),
            (of(&[]), ran("ignored"), Verdict::NotLooked),
            (
                of(&[]),
                ran("FAILED\ntest z::it_lasts ... ok"),
                Verdict::Fails,
            ),
            (of(&["site: look"]), ran("ok"), Verdict::NotLooked),
        ];
        for (requirement, looks, wanted) in rows {
            assert_eq!(judge(&requirement, &looks), wanted, "{looks:?}");
        }
    }

    #[test]
    fn results_of_nextest_are_read_and_a_skip_is_no_result() {
        let printed = "        PASS [   5.498s] (1/6) ha-tests::operating backup::passes
        FAIL [  38.055s] (2/6) ha-tests::machine scripts::fails
     SIGABRT [   1.000s] (3/6) ha-tests::machine scripts::is_aborted
        LEAK [   1.000s] (4/6) ha-tests::machine scripts::leaks
 FAIL + LEAK [   1.000s] (5/6) ha-tests::machine scripts::leaks_and_fails
        SKIP [   0.010s] (6/6) ha-tests::wine site::skips";
        let looks = tested(printed);
        let results: Vec<_> = looks.iter().map(|l| (&*l.name, l.saw.is_ok())).collect();
        let failed = ["fails", "is_aborted", "leaks_and_fails"].map(|name| (name, false));
        assert_eq!(results[..3], failed);
        assert_eq!(results[3..], [("passes", true), ("leaks", true)]);
    }
}
