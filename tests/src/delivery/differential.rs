//! Sends the same seeded traffic directly, through HAProxy and through the agent, and compares what
//! arrives. HAProxy may truncate some streams, but not all. `HA_SEED` sets the first seed.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::thread::{JoinHandle, sleep, spawn};
use std::time::{Duration, Instant};

use crate::cluster::{Cluster, Config, Plan, Timing};
use crate::guard::{find_program, say};
use crate::process::Process;
use crate::system::System as _;
use crate::{sys, wait};
use socket2::{SockRef, TcpKeepalive};

use super::{BOUND, accept, connect, is_acknowledged, listen_like_a_printer};

/// The port of the frontend and of the server in packet mode.
pub const PORT: u16 = 9100;
/// The seeds that run at the same time.
const CONCURRENT: usize = 10;
/// The payload repeats with this period, a prime, so that lost or swapped blocks are noticed.
const PERIOD: usize = 65_521;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum End {
    #[default]
    HalfClose,
    /// Starts sending only after the other peer's EOF.
    Reply,
    /// Closes the socket without waiting for the other peer.
    Close,
    /// Resets in the middle of the stream.
    Abort,
    /// Resets once every byte has been acknowledged.
    ResetWhenAcknowledged,
}

/// What one peer does. It reads and writes at most one chunk per step.
#[derive(Clone, Copy, Debug, Default)]
struct Script {
    size: usize,
    write_chunk: usize,
    read_chunk: usize,
    step: Duration,
    /// The peer pauses once, when it has read and written this many bytes in total.
    pause_at: usize,
    pause: Duration,
    end: End,
}

#[derive(Clone, Copy, Debug, Default)]
struct Outcome {
    bytes: usize,
    /// The stream ended in an EOF, and no call had failed before.
    clean_eof: bool,
    corrupt: bool,
    hung: bool,
}

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) % limit as u64) as usize
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

fn scripts(seed: u64) -> [Script; 2] {
    let mut random = Random(seed);
    let limits = [(); 2].map(|()| random.pick(&[1, 100, 70_000, 600_000, 6_000_000]));
    let sizes = limits.map(|limit| random.below(limit));
    let mut scripts = [0, 1].map(|me| Script {
        size: sizes[me],
        write_chunk: 1 + sizes[me] / random.pick(&[1, 7, 150]),
        read_chunk: 1 + sizes[1 - me] / random.pick(&[1, 7, 150]),
        step: Duration::from_millis(random.pick(&[0, 0, 1, 4])),
        pause_at: random.below(1 + sizes[0] + sizes[1]),
        pause: Duration::from_millis(random.pick(&[0, 50, 400])),
        end: End::HalfClose,
    });
    let first = random.below(2);
    scripts[first].end = random.pick(&[
        End::HalfClose,
        End::HalfClose,
        End::Close,
        End::Abort,
        End::Abort,
        End::ResetWhenAcknowledged,
    ]);
    scripts[1 - first].end = random.pick(&[End::HalfClose, End::Reply]);
    if scripts[first].end == End::Close {
        // Data for a closed socket causes a reset, whose effect depends on timing on every path.
        scripts[1 - first].size = 0;
    }
    scripts
}

/// A job that exceeds the receive buffer of the server, and whose client resets before the server
/// reads. Its end then waits in the send buffer of a proxy.
fn early_reset(size: usize) -> [Script; 2] {
    let client = Script {
        size,
        write_chunk: PERIOD,
        read_chunk: PERIOD,
        end: End::ResetWhenAcknowledged,
        ..Script::default()
    };
    let server = Script {
        size: 0,
        pause: Duration::from_millis(400),
        end: End::Reply,
        ..client
    };
    [client, server]
}

/// Uploads and downloads of 500 kB whose receiver pauses for 36 s or reads 12 kB/s.
fn slow_scripts() -> [[Script; 2]; 4] {
    let sender = Script {
        size: 500_000,
        write_chunk: PERIOD,
        read_chunk: PERIOD,
        ..Script::default()
    };
    let receiver = Script {
        size: 0,
        end: End::Reply,
        ..sender
    };
    let paused = Script {
        pause: Duration::from_secs(36),
        ..receiver
    };
    let steady = Script {
        read_chunk: 1200,
        step: Duration::from_millis(100),
        ..receiver
    };
    [
        [sender, paused],
        [sender, steady],
        [paused, sender],
        [steady, sender],
    ]
}

fn payload(offset: usize, len: usize) -> &'static [u8] {
    static BYTES: std::sync::LazyLock<Vec<u8>> = std::sync::LazyLock::new(|| {
        let mut random = Random(0);
        let period: Vec<u8> = (0..PERIOD).map(|_| random.below(256) as u8).collect();
        period.repeat(2)
    });
    &BYTES[offset % PERIOD..][..len.min(PERIOD)]
}

fn play(mut stream: TcpStream, mut script: Script) -> Outcome {
    stream.set_nonblocking(true).unwrap();
    let (mut outcome, mut buffer) = (Outcome::default(), vec![0; script.read_chunk.min(PERIOD)]);
    let (mut sent, mut reading, mut writing, mut failed) = (0, true, true, false);
    let mut moved_at = Instant::now();
    while (reading || writing) && !outcome.hung {
        let before = sent + outcome.bytes;
        if before >= script.pause_at {
            sleep(std::mem::take(&mut script.pause));
        }
        if reading {
            match stream.read(&mut buffer) {
                Ok(0) => (reading, outcome.clean_eof) = (false, !failed),
                Ok(n) => {
                    outcome.corrupt |= buffer[..n] != *payload(outcome.bytes, n);
                    outcome.bytes += n;
                }
                Err(e) if e.kind() == ErrorKind::WouldBlock => {}
                Err(_) => break,
            }
        }
        match script.end {
            _ if !writing => {}
            End::Reply if reading => {}
            _ if sent < script.size => {
                match stream.write(payload(sent, script.write_chunk.min(script.size - sent))) {
                    Ok(n) => sent += n,
                    Err(e) if e.kind() == ErrorKind::WouldBlock => {}
                    Err(_) => (writing, failed) = (false, true),
                }
            }
            End::HalfClose | End::Reply => {
                (writing, failed) = (false, stream.shutdown(Shutdown::Write).is_err());
            }
            End::Close => break,
            End::ResetWhenAcknowledged if !is_acknowledged(&stream) => {}
            End::Abort | End::ResetWhenAcknowledged => {
                sys::reset(stream).unwrap();
                break;
            }
        }
        if sent + outcome.bytes > before {
            moved_at = Instant::now();
            sleep(script.step);
        } else {
            outcome.hung = moved_at.elapsed() > BOUND;
            sleep(Duration::from_millis(5));
        }
    }
    outcome
}

/// One pair of scripts, running on each of the three paths.
struct Case {
    name: String,
    scripts: [Script; 2],
    peers: [[JoinHandle<Outcome>; 2]; 3],
}

#[derive(Default)]
struct Findings {
    failures: Vec<String>,
    complete: usize,
    /// Complete streams that were short or had no clean EOF through HAProxy.
    incomplete_through_haproxy: usize,
    has_haproxy_delivered: bool,
    cut: usize,
    /// Cut streams that ended in a clean EOF, for each path.
    disguised: [usize; 3],
}

/// The three ways to one server.
pub struct Paths<'a> {
    pub server: &'a TcpListener,
    /// The server itself, HAProxy and the agent.
    pub addresses: [SocketAddr; 3],
    /// TCP does not repeat a lost reset, so on a lossy network each peer needs keepalive.
    pub is_lossy: bool,
}

impl Case {
    fn start(name: String, scripts: [Script; 2], paths: &Paths) -> Case {
        let peers = paths.addresses.map(|path| {
            let (mut client, mut server) = (connect(path), accept(paths.server));
            for stream in [&client, &server].into_iter().filter(|_| paths.is_lossy) {
                let second = Duration::from_secs(1);
                let keepalive = TcpKeepalive::new().with_time(second).with_interval(second);
                SockRef::from(stream).set_tcp_keepalive(&keepalive).unwrap();
            }
            // One byte confirms that the proxy has finished connecting before a script can abort.
            server.write_all(b"+").unwrap();
            client.read_exact(&mut [0]).unwrap();
            [(client, scripts[0]), (server, scripts[1])]
                .map(|(stream, script)| spawn(move || play(stream, script)))
        });
        Case {
            name,
            scripts,
            peers,
        }
    }

    fn check(self, findings: &mut Findings) {
        let outcomes = self
            .peers
            .map(|peers| peers.map(|peer| peer.join().unwrap()));
        for (me, role) in ["client", "server"].into_iter().enumerate() {
            let (receiver, sender) = (self.scripts[me], self.scripts[1 - me]);
            let all @ [direct, haproxy, agent] = outcomes.map(|path| path[me]);
            let whole = |o: &Outcome| o.bytes == sender.size && o.clean_eof;
            let correct = match (receiver.end, sender.end) {
                // The receiver left early, so the amount that it received depends on timing.
                (End::Close | End::Abort | End::ResetWhenAcknowledged, _) => {
                    !agent.clean_eof || whole(&agent)
                }
                (_, End::Abort | End::ResetWhenAcknowledged) => {
                    findings.cut += 1;
                    // HAProxy may forward a reset as a FIN, so its result is only counted.
                    for (count, outcome) in findings.disguised.iter_mut().zip(all) {
                        *count += usize::from(outcome.clean_eof);
                    }
                    let same_bytes = sender.end == End::Abort || agent.bytes == direct.bytes;
                    same_bytes && !direct.clean_eof && !agent.clean_eof
                }
                _ => {
                    findings.complete += 1;
                    // HAProxy 2.6.12 has truncated such a stream, so its failures are only counted.
                    findings.incomplete_through_haproxy += usize::from(!whole(&haproxy));
                    findings.has_haproxy_delivered |= whole(&haproxy) && sender.size > 0;
                    whole(&direct) && whole(&agent)
                }
            };
            if !correct || agent.corrupt || agent.hung {
                findings.failures.push(format!(
                    "{}, at the {role}:\n  sender {sender:?}\n  receiver {receiver:?}\n  \
                     direct {direct:?}\n  HAProxy {haproxy:?}\n  agent {agent:?}",
                    self.name
                ));
            }
        }
    }
}

/// Starts HAProxy with `command` in front of `server`. `options` are further lines of its section.
pub fn start_haproxy(
    mut command: Command,
    dir: &Path,
    [at, server]: [SocketAddr; 2],
    options: &str,
) -> Process {
    let file = dir.join("haproxy.cfg");
    let config = format!(
        "global\n maxconn 200\nlisten jobs\n mode tcp\n bind {at}\n timeout connect 5s\n \
         timeout client 35m\n timeout server 35m\n server printer {server}\n{options}"
    );
    std::fs::write(&file, config).unwrap();
    command.args(["-db", "-f"]).arg(&file);
    Process::start("haproxy", command, &file.with_extension("log"))
}

#[derive(Clone, Copy)]
pub struct Traffic {
    pub seeds: u64,
    /// Adds four streams that take about 40 s.
    pub has_slow_receivers: bool,
}

pub fn compare(paths: &Paths, traffic: Traffic) {
    let first: u64 = std::env::var("HA_SEED").map_or(0, |seed| seed.parse().unwrap());
    let start = |name, scripts| Case::start(name, scripts, paths);
    let mut findings = Findings::default();
    let slow = slow_scripts()
        .into_iter()
        .filter(|_| traffic.has_slow_receivers);
    let slow = Vec::from_iter(slow.map(|scripts| start("slow receiver".to_owned(), scripts)));
    let early =
        [150_000, 200_000, 400_000].map(|size| start("early reset".to_owned(), early_reset(size)));
    let mut running = std::collections::VecDeque::from(early);
    for seed in first..first + traffic.seeds {
        running.push_back(start(format!("seed {seed}"), scripts(seed)));
        if running.len() > CONCURRENT {
            running.pop_front().unwrap().check(&mut findings);
        }
    }
    for case in running.into_iter().chain(slow) {
        case.check(&mut findings);
    }
    say(&format!(
        "{} complete streams ({} short or without a clean EOF through HAProxy) and {} cut streams; clean EOFs after a cut (direct, HAProxy, agent): {:?}",
        findings.complete, findings.incomplete_through_haproxy, findings.cut, findings.disguised
    ));
    assert!(
        findings.failures.is_empty(),
        "{}",
        findings.failures.join("\n")
    );
    assert!(
        findings.has_haproxy_delivered,
        "no data arrived whole through HAProxy, so the comparison has no peer"
    );
}

/// The cluster for [`in_packet_mode`].
pub fn packet_plan(loss_percent: u8) -> Plan {
    let mut config = Config::simple(PORT, &[1]);
    config.timing = Timing::Wan;
    // A health check would be taken for a case's connection.
    config.backends[0].settings.clear();
    if loss_percent > 0 {
        config.frontends[0].settings = "keepalive = \"15s\"\n".to_owned();
    }
    Plan {
        nodes: 1,
        first_members: 1,
        vip: "packet",
        ports: vec![PORT],
        config,
        ..Plan::beside_others()
    }
}

/// The client is on another machine, and the server listens on a wildcard address of the owner.
pub fn in_packet_mode(cluster: &Cluster, loss_percent: u8, traffic: Traffic) {
    let is_lossy = loss_percent > 0;
    let options = match is_lossy {
        true => " option clitcpka\n clitcpka-idle 15s\n clitcpka-intvl 5s\n",
        false => "",
    };
    let (topology, node) = (cluster.topology(), cluster.machine(1));
    let server = sys::in_netns(node.namespace(), || {
        listen_like_a_printer(("0.0.0.0", PORT))
    });
    let [direct, haproxy] = [PORT, PORT + 1].map(|port| SocketAddr::new(node.ip(), port));
    let command = node.command(find_program("haproxy").unwrap());
    let _haproxy = start_haproxy(command, node.dir(), [haproxy, direct], options);
    let paths = Paths {
        server: &server.unwrap(),
        addresses: [direct, haproxy, cluster.address()],
        is_lossy,
    };
    if is_lossy {
        topology.lose_frames(loss_percent);
    }
    sys::in_netns(topology.client(1).namespace(), || compare(&paths, traffic)).unwrap();
    wait::until("the sessions to end", BOUND, || {
        let sessions = cluster.cli(&["sessions"])?;
        (!sessions.contains("\"front\""))
            .then_some(())
            .ok_or(sessions)
    });
}
