//! Tests of the Windows programs under wine. `docs/dev/tested-on-windows.md` says what wine
//! cannot show.

mod backup;
mod carry_over;
mod installer;
mod mixed_cluster;
mod native;
mod native_operation;
mod native_selftest;
mod native_setup;
mod npcap;
mod programs;
mod release;
mod selftest;
mod shutdown;
mod site;
mod survivor;

use std::time::Duration;

use ha_tests::cluster::{AGENT_PORT, Cluster, Config, Plan, Timing};
use ha_tests::wait;
use ha_tests::wine::{BOUND, TOOLS, program};

/// Returns whether wine is installed. The programs are then built before the test takes its turn.
fn is_ready() -> bool {
    ha_tests::guard::ready(&TOOLS) && program("ha-agent").is_file()
}

/// One Linux server behind the VIP. Wine answers late at times, so the timing is the slow one.
fn plan(nodes: u8) -> Plan {
    Plan {
        nodes,
        first_members: 1,
        ports: vec![5022],
        config: Config {
            timing: Timing::Wan,
            ..Config::simple(5022, &[1])
        },
        ..Plan::beside_others()
    }
}

/// The arguments of `ha-agent` that set up a node and join it through node-1.
fn setup_line(cluster: &Cluster, node: u8, token: &str) -> Vec<String> {
    let member = cluster.machine(1).ip();
    let line =
        format!("setup --join {member}:{AGENT_PORT} --token {token} --name node-{node} --yes");
    line.split(' ').map(str::to_owned).collect()
}

fn words<'a>(program: &'a str, line: &'a [String], more: &[&'a str]) -> Vec<&'a str> {
    let line = line.iter().map(String::as_str);
    [program]
        .into_iter()
        .chain(line)
        .chain(more.iter().copied())
        .collect()
}

/// Like `wait::until`, with pauses, because each attempt starts a program under wine.
#[track_caller]
fn eventually<T>(what: &str, mut check: impl FnMut() -> Result<T, String>) -> T {
    wait::until(what, BOUND, || {
        check().inspect_err(|_| std::thread::sleep(Duration::from_millis(300)))
    })
}

/// Succeeds if `text` contains `part`.
fn has(text: String, part: &str) -> Result<(), String> {
    text.contains(part).then_some(()).ok_or(text)
}
