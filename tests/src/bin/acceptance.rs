//! Builds the supported sites and prints each requirement with its check and result.

use std::process::ExitCode;

use ha_tests::acceptance::{Look, Requirement, SITES, Verdict, all, judge, run, tested};
use ha_tests::arguments::{option, refuse_unknown};
use ha_tests::guard;

const USAGE: &str = "usage: acceptance [--site dispatcher|blueprint|imagenow] [--tested FILE] [--breach ID] [--output table|json]

Needs root (network namespaces), nginx, openssl, curl, dnsmasq and dig; a few minutes. With --breach the site of that requirement is built
with a fault, which must turn exactly that row red. FILE is what `tests/run --all` printed: rows that are shown by
tests are judged by it, else they are only named.
Ends with 1 when a row fails, or a breach is not seen or turns other rows red too.";

fn main() -> ExitCode {
    refuse_unknown(&["--site", "--tested", "--breach", "--output"], USAGE);
    if !guard::ready(&["ip", "nft", "nginx", "openssl", "curl", "dnsmasq", "dig"]) {
        return ExitCode::from(3);
    }
    let requirements = all();
    if let Some(id) = option("--breach") {
        return broken(&requirements, &id);
    }
    let one = option("--site");
    let sites = SITES
        .into_iter()
        .filter(|site| one.as_ref().is_none_or(|one| one == site));
    let ran = match option("--tested").map(|file| (std::fs::read(&file), file)) {
        None => Vec::new(),
        Some((Ok(printed), _)) => tested(&String::from_utf8_lossy(&printed)),
        Some((Err(error), file)) => {
            eprintln!("--tested {file}: {error}; it is what `tests/run --all` printed");
            return ExitCode::from(2);
        }
    };
    let looked = sites.flat_map(|site| run(site, None));
    let looks: Vec<Look> = looked.chain(ran).collect();
    if option("--output").as_deref() == Some("json") {
        print_json(&requirements, &looks);
    } else {
        print_table(&requirements, &looks);
    }
    let fails = |r: &Requirement| judge(r, &looks) == Verdict::Fails;
    let is_wrong = |look: &Look| look.did != "test" && look.saw.is_err();
    let failed = requirements.iter().any(fails) || looks.iter().any(is_wrong);
    ExitCode::from(u8::from(failed))
}

fn broken(requirements: &[Requirement], id: &str) -> ExitCode {
    let found = requirements.iter().find(|r| r.id == id);
    let Some((breach, site)) = found.and_then(|r| Some((r.breach.as_ref()?, r.site()?))) else {
        let with = requirements
            .iter()
            .filter(|r| r.breach.is_some())
            .map(|r| r.id.as_str());
        eprintln!(
            "{id} has no breach; these have: {}",
            with.collect::<Vec<_>>().join(", ")
        );
        return ExitCode::from(2);
    };
    let looks = run(site, Some(breach));
    let red = requirements
        .iter()
        .filter(|r| judge(r, &looks) == Verdict::Fails);
    let red: Vec<&str> = red.map(|r| r.id.as_str()).collect();
    println!("red with the breach of {id}: {}", red.join(", "));
    ExitCode::from(u8::from(red != [id]))
}

fn seen(requirement: &Requirement, looks: &[Look]) -> Vec<(String, String)> {
    let of_it = looks
        .iter()
        .filter(|look| requirement.shown.contains(&look.name));
    let looked = of_it.map(|look| {
        let saw = match &look.saw {
            Ok(saw) => saw.clone(),
            Err(why) => format!("NOT SO: {why}"),
        };
        (look.did.to_owned(), saw)
    });
    let test = |name: &String| (format!("test {name}"), String::new());
    let wine = (requirement.wine.iter()).map(|w| (format!("under wine: {w}"), String::new()));
    let open = requirement
        .windows
        .iter()
        .map(|w| (format!("open: {w}"), String::new()));
    let no = requirement
        .no
        .iter()
        .map(|why| (why.clone(), String::new()));
    looked
        .chain(requirement.tests.iter().map(test))
        .chain(wine)
        .chain(open)
        .chain(no)
        .collect()
}

fn print_table(requirements: &[Requirement], looks: &[Look]) {
    for r in requirements {
        let verdict = judge(r, looks).word();
        println!("{:<4} {:<6} {verdict:<14} {}", r.id, r.priority, r.asks);
        for (did, saw) in seen(r, looks) {
            let arrow = if saw.is_empty() { "" } else { " -> " };
            println!("{:27}{did}{arrow}{saw}", "");
        }
    }
    let count = |verdict: Verdict, priority: &str| {
        let of_it = |r: &&Requirement| r.priority == priority && judge(r, looks) == verdict;
        requirements.iter().filter(of_it).count()
    };
    println!();
    for priority in ["must", "should", "could"] {
        let verdicts = [
            Verdict::Passes,
            Verdict::Tested,
            Verdict::NeedsWindows,
            Verdict::No,
            Verdict::NotLooked,
            Verdict::Fails,
        ];
        let output = verdicts.map(|v| (count(v, priority), v.word()));
        let output = output
            .iter()
            .filter(|(n, _)| *n > 0)
            .map(|(n, word)| format!("{n} {word}"));
        println!("{priority}: {}", output.collect::<Vec<_>>().join(", "));
    }
}

fn print_json(requirements: &[Requirement], looks: &[Look]) {
    let rows = requirements.iter().map(|r| {
        let seen = seen(r, looks);
        let seen = seen
            .iter()
            .map(|(did, saw)| serde_json::json!({ "did": did, "saw": saw }));
        serde_json::json!({
            "id": r.id, "priority": r.priority, "asks": r.asks,
            "verdict": judge(r, looks).word(), "seen": seen.collect::<Vec<_>>(),
        })
    });
    println!("{:#}", serde_json::Value::from(rows.collect::<Vec<_>>()));
}
