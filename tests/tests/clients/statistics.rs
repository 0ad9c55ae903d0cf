//! Statistics match HAProxy's for the same clients, in every output format.

mod forms;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ha_tests::netns::Topology;
use ha_tests::scenario::SOON;
use ha_tests::turn::Turn;
use ha_tests::{require_root, wait};

use super::beside::{self, CASES, Proxy, Servers, THEIR_WEB, Way, ask};
use forms::{Field, Table};

/// Columns that are not comparable: IDs, and HAProxy's pool of idle server connections.
const OWN: &[&str] = &[
    "iid",
    "sid",
    "bkid/svid",
    "be_id",
    "srv_id",
    "srv_icur",
    "safe_conn_cur",
    "need_conn_est",
    "idle_cur",
    "safe_nb",
    "need_est",
    "used_max",
    "idle_per_thr[1]",
];

/// The durations of sessions in milliseconds, which may differ by a factor of two plus
/// [`SESSION_SLACK`] and their service's [`Skews`].
const SESSION_TIMES: &[&str] = &[
    "qtime",
    "ctime",
    "rtime",
    "ttime",
    "qtime_max",
    "ctime_max",
    "rtime_max",
    "ttime_max",
];
const SESSION_SLACK: Duration = Duration::from_millis(50);

/// For each service, the largest difference that a client measured between the two proxies. A stall
/// of the machine lengthens a session of only one proxy, and its client sees that too.
type Skews = BTreeMap<&'static str, Duration>;

/// Other measured columns, which may differ by a factor of two plus this slack.
const MEASURED: &[(&[&str], i64)] = &[
    // Milliseconds.
    (&["check_duration"], 50),
    // Seconds.
    (
        &[
            "lastchg",
            "downtime",
            "lastsess",
            "srv_time_since_last_change",
        ],
        3,
    ),
    // Clients within a second.
    (
        &[
            "rate",
            "rate_max",
            "conn_rate",
            "conn_rate_max",
            "req_rate",
            "req_rate_max",
        ],
        5,
    ),
];

/// Known differences: row name parts, columns and the reason.
const OTHERWISE: &[(&[&str], &[&str], &str)] = &[
    (
        &["web"],
        &["bin", "bout"],
        "HAProxy counts heads as it keeps them, and its own pages",
    ),
    (
        &["nobody/", "refuses/", "dark/", "narrow/", "weak/"],
        &["bin"],
        "HAProxy has read what a client said that got no server",
    ),
    (
        &["/FRONTEND"],
        &["smax"],
        "with `vip = \"bind\"` a place is taken before somebody comes",
    ),
    (
        &["web-quiet/"],
        &["cli_abrt", "ttime"],
        "a client that goes while its server is silent counts twice there, and what was not answered took no time",
    ),
];

/// Process fields that do not depend on the machine.
const OF_PROCESS: &[&str] = &[
    "Name",
    "Nbproc",
    "Process_num",
    "Maxconn",
    "Hard_maxconn",
    "Stopping",
    "Tainted",
];

/// A field name as HAProxy 2.6 misspells it, and its correct spelling.
const MISSPELT: [&str; 2] = ["TotalSplicdedBytesOut", "TotalSplicedBytesOut"];

fn is_same(row: &str, column: &str, theirs: &Field, ours: &Field, skew: Duration) -> bool {
    if theirs.shape != ours.shape {
        return false;
    }
    let of_its_own = OWN.contains(&column)
        || row.starts_with("process") && !OF_PROCESS.contains(&column)
        || OTHERWISE.iter().any(|(rows, columns, _)| {
            columns.contains(&column) && rows.iter().any(|part| row.contains(part))
        });
    if of_its_own || theirs.value == ours.value {
        return true;
    }
    let of_sessions = (SESSION_TIMES, (SESSION_SLACK + skew).as_millis() as i64);
    let mut measured = MEASURED.iter().chain([&of_sessions]);
    let slack = measured.find(|(all, _)| all.contains(&column));
    let number = |field: &Field| field.value.parse::<i64>().ok();
    let numbers = number(theirs).zip(number(ours));
    slack
        .zip(numbers)
        .is_some_and(|((_, slack), (a, b))| a <= 2 * b + slack && b <= 2 * a + slack)
}

fn differences(form: &str, theirs: &Table, ours: &Table, skews: &Skews) -> Vec<String> {
    let mut found = Vec::new();
    let of_both = theirs.keys().filter(|row| !row.starts_with(THEIR_WEB));
    let rows: BTreeSet<&String> = of_both.chain(ours.keys()).collect();
    for row in rows {
        let of_row = skews
            .iter()
            .filter(|(service, _)| row.contains(&format!("{service}/")));
        let skew = of_row.map(|(_, skew)| *skew).max().unwrap_or_default();
        let (Some(theirs), Some(ours)) = (theirs.get(row), ours.get(row)) else {
            found.push(format!("{form}: {row} is not in both"));
            continue;
        };
        let columns: BTreeSet<&String> = theirs.keys().chain(ours.keys()).collect();
        for column in columns {
            let (theirs, ours) = (theirs.get(column), ours.get(column));
            let same = theirs
                .zip(ours)
                .is_some_and(|(t, o)| is_same(row, column, t, o, skew));
            if !same {
                found.push(format!("{form}: {row} {column}: {theirs:?}, ours {ours:?}"));
            }
        }
    }
    found
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn figures_match_haproxy() {
    require_root!("haproxy", "curl");
    // The figures include rates, which the load of other tests would change.
    let topology = Topology::new(1, 0, Turn::Alone);
    let machine = topology.node(1);
    let servers = Servers::start(machine);
    let both = beside::start(machine);
    let mut skews = Skews::new();
    let mut clients = |service: &'static str, client: fn(&Way)| {
        let [theirs, ours] = both.each_ref().map(|proxy| {
            let began = Instant::now();
            while servers.asked.try_recv().is_ok() {}
            client(&Way {
                machine,
                proxy,
                service,
                asked: &servers.asked,
            });
            // Wait until the session has been counted.
            proxy.until(&format!("to-{service}"), "FRONTEND", "scur", "0");
            proxy.until(service, "BACKEND", "scur", "0");
            began.elapsed()
        });
        let skew = skews.entry(service).or_default();
        *skew = theirs.abs_diff(ours).max(*skew);
    };
    let until = |name: &str, server: &str, column: &str, wanted: &str| {
        both.iter()
            .for_each(|proxy: &Proxy| proxy.until(name, server, column, wanted));
    };
    // Wait for the startup probes to end.
    until("plain", "BACKEND", "scur", "0");
    for proxy in &both {
        assert_eq!(proxy.socket_command("clear counters all"), "\n");
    }
    // One case leaves a session open, which HAProxy ends a minute later.
    for case in CASES.iter().filter(|case| case.service != "web-narrow") {
        clients(case.service, case.client);
    }
    servers.stop_weak();
    until("weak", "BACKEND", "status", "DOWN");
    until("watched", "s2", "status", "DOWN");
    clients("weak", |way| ask(way, "last\n"));
    clients("watched", |way| ask(way, "last\n"));
    // Long enough to show in a column of seconds.
    both[0].until("weak", "BACKEND", "downtime", "2");
    servers.start_weak();
    until("weak", "s1", "status", "UP");
    until("watched", "s2", "status", "UP");
    clients("weak", |way| ask(way, "last\n"));
    let look = || {
        let mut found = Vec::new();
        for (command, read) in forms::COMMANDS {
            let output = |proxy: &Proxy| {
                proxy
                    .socket_command(command)
                    .replace(MISSPELT[0], MISSPELT[1])
            };
            let [theirs, ours] = both.each_ref().map(|proxy| read(&output(proxy)));
            found.extend(differences(command, &theirs, &ours, &skews));
        }
        for (target, read) in forms::TARGETS {
            let [theirs, ours] = both.each_ref().map(|p| read(&p.page(machine, target)));
            found.extend(differences(target, &theirs, &ours, &skews));
        }
        match found.len() {
            0 => Ok(()),
            n => Err(format!("{n} differ:\n{}", found.join("\n"))),
        }
    };
    // HAProxy briefly shows checks in progress, so retry.
    wait::until("all figures to be the same", SOON, look);
}
