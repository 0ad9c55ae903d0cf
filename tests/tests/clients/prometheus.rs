//! The agent exports HAProxy's metrics and labels, with no additional `promtool` findings, and the
//! shipped alert rules pass their tests.

use std::collections::BTreeSet;
use std::process::Command;

use ha_tests::netns::Topology;
use ha_tests::process::run;
use ha_tests::scenario::SOON;
use ha_tests::turn::Turn;
use ha_tests::{require_root, wait};

use super::beside::{self, Proxy, Servers, THEIR_WEB};

/// The findings of `promtool`, one per line.
fn checked(metrics: &str) -> BTreeSet<String> {
    let mut promtool = Command::new("promtool");
    promtool.args(["check", "metrics"]);
    let output = run(promtool, metrics.as_bytes(), SOON);
    assert!(matches!(output.code, Some(0 | 3)), "{output:?}");
    output.stderr.lines().map(str::to_owned).collect()
}

/// A series of `promtool query` without its value and the labels that identify its source.
fn series(line: &str) -> String {
    let name = line.split(" =>").next().unwrap_or_default();
    let (name, labels) = name.split_once('{').unwrap_or((name, ""));
    let from = ["instance=", "job=", "version="];
    let labels = labels.trim_end_matches('}').split(", ");
    let labels = labels.filter(|label| !from.iter().any(|f| label.starts_with(f)));
    format!("{name}{{{}}}", labels.collect::<Vec<_>>().join(", "))
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_shipped_alert_rules_pass_promtool() {
    require_root!("promtool");
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/prometheus");
    for words in [
        ["check", "rules", "ha-agent.rules.yml"],
        ["test", "rules", "ha-agent.rules.test.yml"],
    ] {
        let mut promtool = Command::new("promtool");
        promtool.current_dir(dir).args(words);
        let output = run(promtool, b"", SOON);
        assert_eq!(output.code, Some(0), "{output:?}");
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn metrics_are_those_of_haproxy() {
    require_root!("haproxy", "curl", "prometheus", "promtool");
    let topology = Topology::new(1, 0, Turn::BesideOthers);
    let machine = topology.node(1);
    let _servers = Servers::start(machine);
    let both = beside::start(machine);
    let [theirs, ours] = both
        .each_ref()
        .map(|p| checked(&p.page(machine, "/metrics")));
    let worse: Vec<_> = ours.difference(&theirs).collect();
    assert!(worse.is_empty(), "{worse:?}");

    let job = |proxy: &Proxy| {
        format!(
            "- {{ job_name: \"{0}\", static_configs: [{{ targets: [\"{0}\"] }}] }}\n",
            proxy.web
        )
    };
    let file = machine.dir().join("prometheus.yml");
    let jobs: String = both.iter().map(job).collect();
    let settings = "global: { scrape_interval: 1s, scrape_timeout: 1s }\nscrape_configs:\n";
    std::fs::write(&file, settings.to_owned() + &jobs).expect("prometheus.yml");
    let at = "127.0.0.1:9090";
    let prometheus = machine.spawn(
        "prometheus",
        "prometheus",
        &[
            &format!("--config.file={}", file.display()),
            &format!(
                "--storage.tsdb.path={}",
                machine.dir().join("tsdb").display()
            ),
            &format!("--web.listen-address={at}"),
        ],
    );
    let [theirs, ours] = both.each_ref().map(|proxy| {
        wait::until("Prometheus to have read it", SOON, || {
            let query = format!("{{job=\"{}\"}}", proxy.web);
            let words = [
                "promtool",
                "query",
                "instant",
                &format!("http://{at}"),
                &query,
            ];
            let found = machine.run(&words, SOON).ok()?;
            let all: BTreeSet<String> = found.lines().map(series).collect();
            if all.len() > 100 {
                Ok(all)
            } else {
                Err(found + &prometheus.tail())
            }
        })
    });
    let of_both = |s: &&String| s.starts_with("haproxy_") && !s.contains(THEIR_WEB);
    let missing: Vec<&String> = theirs.difference(&ours).filter(of_both).collect();
    assert!(
        missing.is_empty(),
        "{} of {}: {missing:#?}",
        missing.len(),
        theirs.len()
    );
}
