//! Measures the VIP owner's lease thread while its status is polled and its servers change.

use std::io::{self, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use ha_tests::cluster::Cluster;
use ha_tests::system::System as _;
use ha_tests::usage::Usage;
use ha_tests::wait;
use serde::Serialize;

use crate::{BACK, SERVER_MACHINE, SERVER_PORT, SERVERS, STATS_SOCKET};

const POLL_PAUSE: Duration = Duration::from_millis(500);

#[derive(Serialize)]
pub struct LeaseLoad {
    /// The share of one core with only health checks and the poller.
    pub steady_percent: f64,
    /// The same during the apply, the drain and the health changes.
    pub changing_percent: f64,
    pub polls: u32,
    pub failed_polls: u32,
}

/// `config` is the file to apply, and `external` the number of its servers that are not on a node.
pub fn measure(
    cluster: &Cluster,
    owner: u8,
    config: &str,
    external: usize,
    steady: Duration,
) -> LeaseLoad {
    let pid = cluster.agent(owner).pid();
    std::thread::scope(|scope| {
        // A panic also drops the sender, and so ends the poller.
        let (running, stop) = channel::<()>();
        let poller = scope.spawn(move || {
            let (mut polls, mut failed) = (0, 0);
            while stop.recv_timeout(POLL_PAUSE) == Err(RecvTimeoutError::Timeout) {
                let has_worked = match polls % 2 {
                    0 => cluster.cli_at(owner, &["status"], BACK).ok().is_ok(),
                    _ => stats(cluster, owner).is_ok_and(|csv| csv.contains("b0,s0,")),
                };
                failed += u32::from(!has_worked);
                polls += 1;
            }
            (polls, failed)
        });
        let steady_percent = lease_percent(pid, || std::thread::sleep(steady));
        let changing_percent = lease_percent(pid, || change(cluster, owner, config, external));
        drop(running);
        let (polls, failed_polls) = poller.join().expect("the poller does not panic");
        LeaseLoad {
            steady_percent,
            changing_percent,
            polls,
            failed_polls,
        }
    })
}

fn stats(cluster: &Cluster, node: u8) -> io::Result<String> {
    let mut socket = UnixStream::connect(cluster.machine(node).dir().join(STATS_SOCKET))?;
    socket.set_read_timeout(Some(BACK))?;
    socket.write_all(b"show stat\n")?;
    io::read_to_string(socket)
}

fn change(cluster: &Cluster, owner: u8, config: &str, external: usize) {
    let run = |words: &[&str]| {
        eprintln!("ha-cli {}", words.join(" "));
        let done = cluster.cli_at(owner, words, BACK);
        done.ok().unwrap_or_else(|why| panic!("{why}"));
    };
    run(&["apply", "--yes", config]);
    run(&["drain", "b0/s0"]);
    eprintln!("{external} servers fail and recover");
    let servers = cluster.topology().client(SERVER_MACHINE);
    servers.sh(&format!(
        "nft 'add table ip fault; add chain ip fault input {{ type filter hook input priority 0; }}; \
         add rule ip fault input ip daddr {SERVERS} tcp dport {SERVER_PORT} reject with tcp reset'"
    ));
    wait_for_servers(cluster, owner, external);
    servers.sh("nft delete table ip fault");
    wait_for_servers(cluster, owner, 0);
    run(&["ready", "b0/s0"]);
}

/// Waits until all servers are up and all nodes have installed their rules.
pub fn wait_until_ready(cluster: &Cluster) {
    wait_for_servers(cluster, 1, 0);
    wait::until("the rules of direct mode", BACK, || {
        std::thread::sleep(POLL_PAUSE * 2);
        let status = cluster.cli_at(1, &["status"], BACK).ok()?;
        let mut signs = ["\"joining\"", "is installing"].into_iter();
        signs
            .find(|sign| status.contains(sign))
            .map_or(Ok(()), |sign| Err(sign.to_owned()))
    });
}

/// Waits until exactly `down` servers are neither up nor draining.
fn wait_for_servers(cluster: &Cluster, owner: u8, down: usize) {
    wait::until(&format!("{down} servers to be down"), BACK, || {
        let mut servers = cluster.status_at(owner)?.servers;
        servers.retain(|s| !s.status.starts_with("UP") && !s.status.starts_with("DRAIN"));
        match servers.len() {
            found if found == down => Ok(()),
            found => {
                std::thread::sleep(POLL_PAUSE * 4);
                Err(format!("{found}, such as {:?}", servers.first()))
            }
        }
    });
}

fn lease_percent(pid: u32, during: impl FnOnce()) -> f64 {
    let (before, began) = (Usage::of(pid), Instant::now());
    during();
    let threads = Usage::of(pid).since(&before).threads;
    let lease = threads.iter().filter(|thread| thread.name == "ha-lease");
    let cpu: Duration = lease.map(|thread| thread.cpu).sum();
    100.0 * cpu.div_duration_f64(began.elapsed())
}
