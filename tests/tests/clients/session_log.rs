//! The session log matches HAProxy's for the same clients, apart from times.

use std::collections::BTreeSet;

use ha_tests::netns::{Machine, Topology};
use ha_tests::require_root;
use ha_tests::turn::Turn;

use super::beside::{self, CASES, Case, Proxy, Servers, Way};

/// A case fails only if it differs this many times.
const TRIES: usize = 3;

/// Normalises ports, dates, process IDs and durations.
fn comparable(line: &str) -> String {
    let (head, text) = line.split_once("]: ").unwrap_or_default();
    let same_digits = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "0");
    let program = head.rsplit(' ').next().unwrap_or_default();
    let program = program.split('[').next().unwrap_or_default();
    let priority = head.split('>').next().unwrap_or_default();
    let mut words = text.split(' ').map(str::to_owned).collect::<Vec<_>>();
    if let [client, date, _, _, times, ..] = words.as_mut_slice() {
        *client = client.split(':').next().unwrap_or_default().to_owned();
        *date = same_digits(date);
        let took = times.split('/').map(|t| if t == "-1" { t } else { "t" });
        *times = took.collect::<Vec<_>>().join("/");
    }
    format!("{priority}> {program}: {}", words.join(" "))
}

fn logged(proxy: &Proxy, lines: usize) -> Vec<String> {
    let mut buffer = [0; 4096];
    let one = |_| match proxy.lines.recv(&mut buffer) {
        Ok(length) => String::from_utf8_lossy(&buffer[..length])
            .trim_end()
            .to_owned(),
        Err(error) => format!("none: {error}"),
    };
    (0..lines).map(one).collect()
}

fn is_logged_alike(case: &Case, both: &[Proxy; 2], machine: &Machine, servers: &Servers) -> bool {
    let [theirs, ours] = both.each_ref().map(|proxy| {
        while servers.asked.try_recv().is_ok() {}
        (case.client)(&Way {
            machine,
            proxy,
            service: case.service,
            asked: &servers.asked,
        });
        logged(proxy, case.lines)
    });
    println!(
        "{}:\n  {}\n  {}",
        case.name,
        theirs.join("\n  "),
        ours.join("\n  ")
    );
    // Sessions that end together are logged in any order.
    let same = |lines: &[String]| lines.iter().map(|l| comparable(l)).collect::<BTreeSet<_>>();
    let [written, meant] = case.manual;
    let theirs = theirs.iter().map(|line| line.replacen(written, meant, 1));
    same(&theirs.collect::<Vec<_>>()) == same(&ours)
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn lines_are_those_of_haproxy() {
    require_root!("haproxy");
    let topology = Topology::new(1, 0, Turn::BesideOthers);
    let machine = topology.node(1);
    let servers = Servers::start(machine);
    let both = beside::start(machine);
    // Skip the lines of the startup probes.
    let mut different = Vec::new();
    for proxy in &both {
        while !logged(proxy, 1)[0].contains(" -- ") {}
    }
    for case in CASES {
        // Sessions that end in the same millisecond race on the counters, so retry.
        if !(0..TRIES).any(|_| is_logged_alike(case, &both, machine, &servers)) {
            different.push(case.name);
        }
    }
    let of = CASES.len();
    assert!(
        different.is_empty(),
        "{} of {of} differ: {different:?}",
        different.len()
    );
}
