//! Compares health checks with HAProxy's while servers fail and recover.

mod ours_alone;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use ha_tests::cluster::{Backend, Cluster, Config, Plan, Server};
use ha_tests::netns::Machine;
use ha_tests::process::Process;
use ha_tests::require_root;
use ha_tests::servers::patient::{Fault, Patient};
use ha_tests::system::System as _;
use ha_tests::wait;

/// Three check intervals and one check timeout, on a busy machine.
const SETTLED: Duration = Duration::from_secs(20);
const INTER: Duration = Duration::from_millis(500);
/// How long a state must stay unchanged: four checks.
const STEADY: Duration = Duration::from_secs(2);

/// A fault, and the state that both must reach. `None` means no change.
type Case = (Fault, Option<&'static str>);

const OK: &str = "answer HTTP/1.0 200 OK\\r\\n\\r\\nwell";

const TCP: &[Case] = &[
    (Fault::Killed, Some("DOWN")),
    (Fault::Started, Some("UP")),
    (Fault::Restarted, None),
    (Fault::Does("silent"), None),
    (Fault::Frozen, None),
    (Fault::Thawed, None),
    (Fault::Killed, Some("DOWN")),
    (Fault::Started, Some("UP")),
];

const HTTP: &[Case] = &[
    (
        Fault::Does("answer HTTP/1.0 503 Busy\\r\\n\\r\\n"),
        Some("DOWN"),
    ),
    (Fault::Does(OK), Some("UP")),
    (
        Fault::Does("answer HTTP/1.0 302 Found\\r\\nLocation: /\\r\\n\\r\\n"),
        None,
    ),
    (
        Fault::Does("answer HTTP/1.0 404 Not Found\\r\\n\\r\\n"),
        Some("DOWN"),
    ),
    (Fault::Does(OK), Some("UP")),
    (Fault::Does("silent"), Some("DOWN")),
    (Fault::Does(OK), Some("UP")),
    (
        Fault::Does("slow HTTP/1.0 200 OK\\r\\n\\r\\n"),
        Some("DOWN"),
    ),
    (Fault::Does(OK), Some("UP")),
    (Fault::Does("answer 220 mail\\r\\n"), Some("DOWN")),
    (Fault::Does(OK), Some("UP")),
    (Fault::Frozen, Some("DOWN")),
    (Fault::Thawed, Some("UP")),
    (Fault::Killed, Some("DOWN")),
];

const AGENT: &[Case] = &[
    (Fault::Does("say down #no paper\\n"), Some("DOWN (agent)")),
    (Fault::Does("say up\\n"), Some("UP")),
    (Fault::Does("say drain\\n"), Some("DRAIN")),
    (Fault::Does("say ready\\n"), Some("UP")),
    (Fault::Does("say maint\\n"), Some("MAINT")),
    (Fault::Does("say ready\\n"), Some("UP")),
    (Fault::Does("say 50%\\n"), None),
    (Fault::Does("say nonsense\\n"), None),
    (Fault::Does("silent"), None),
    (Fault::Does("say stopped\\n"), Some("DOWN (agent)")),
    (Fault::Does("say up 100%\\n"), Some("UP")),
    (Fault::Killed, None),
];

/// Each server's name, port, initial behaviour and faults.
const PATIENTS: &[(&str, u16, &str, &[Case])] = &[
    ("tcp", 7001, "say hello\\n", TCP),
    ("http", 7002, OK, HTTP),
    ("agent", 7003, "say up\\n", AGENT),
];

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn server_states_match_haproxy() {
    require_root!("haproxy", "nft");
    let cases: usize = PATIENTS.iter().map(|(.., cases)| cases.len()).sum();
    assert!(cases >= 20, "{cases}");
    let cluster = Cluster::form(Plan {
        nodes: 1,
        first_members: 1,
        clients: 1,
        sample_servers: false,
        ..Plan::beside_others()
    });
    let machine = cluster.topology().client(1);
    let patients: BTreeMap<&str, Mutex<Patient>> = PATIENTS
        .iter()
        .map(|(name, port, how, _)| (*name, Mutex::new(Patient::start(machine, name, *port, how))))
        .collect();
    let peer = Peer::start(&cluster, machine);
    wait::until("the node to take the configuration", SETTLED, || {
        cluster.apply(&config(machine))
    });
    for (name, ..) in PATIENTS {
        for (who, state) in [("ours", &ours as &Look), ("theirs", &theirs)] {
            wait::until(&format!("{name} to be UP, {who}"), SETTLED, || {
                let seen = state(&cluster, &peer, name).state;
                if seen.starts_with("UP") {
                    Ok(())
                } else {
                    Err(seen)
                }
            });
        }
    }
    let (table, apart) = (Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for (name, _, _, cases) in PATIENTS {
            let (patient, cluster, peer) = (&patients[name], &cluster, &peer);
            let (table, apart) = (&table, &apart);
            scope.spawn(move || follow(name, cases, patient, cluster, peer, (table, apart)));
        }
    });
    let table = table.into_inner().expect("nobody panicked");
    println!("{}", table.join("\n"));
    assert_eq!(table.len(), cases, "every case was seen");
    // One late transition is machine noise. A late median is a scheduling bug.
    let mut apart = apart.into_inner().expect("nobody panicked");
    apart.sort_unstable();
    println!("apart by {apart:.1?}");
    ha_tests::assert_timing!(Latency, apart[apart.len() / 2] <= INTER, "{apart:.1?}");
    ours_alone::a_machine_that_echoes_nothing_is_down(&cluster, machine);
    ours_alone::what_an_operator_says_counts_more(&cluster);
}

#[derive(Clone, Debug, Default)]
struct Seen {
    state: String,
    weight: String,
    check: String,
}

type Look = dyn Fn(&Cluster, &Peer, &str) -> Seen;

fn follow(
    name: &str,
    cases: &[Case],
    patient: &Mutex<Patient>,
    cluster: &Cluster,
    peer: &Peer,
    (table, apart): (&Mutex<Vec<String>>, &Mutex<Vec<Duration>>),
) {
    let mut state = "UP".to_owned();
    for (fault, becomes) in cases {
        let what = patient.lock().expect("one at a time").suffer(*fault);
        let began = Instant::now();
        let both = |wanted: &str| {
            let (ours, theirs) = (ours(cluster, peer, name), theirs(cluster, peer, name));
            let same = |seen: &str| settled(seen) == wanted;
            if same(&ours.state) && same(&theirs.state) {
                Ok((ours, theirs))
            } else {
                Err(format!("ours {ours:?}, theirs {theirs:?}"))
            }
        };
        let seen = match becomes {
            Some(wanted) => {
                state = (*wanted).to_owned();
                let mut first = [None; 2];
                wait::until(
                    &format!("{name}: {what} to make it {wanted}"),
                    SETTLED,
                    || {
                        let seen = [&ours as &Look, &theirs].map(|look| look(cluster, peer, name));
                        let at = began.elapsed();
                        for (first, seen) in first.iter_mut().zip(&seen) {
                            if settled(&seen.state) == *wanted {
                                first.get_or_insert(at);
                            }
                        }
                        let there = |seen: &Seen| settled(&seen.state) == *wanted;
                        if seen.iter().all(there) {
                            Ok(())
                        } else {
                            Err(format!("ours {:?}, theirs {:?}", seen[0], seen[1]))
                        }
                    },
                );
                let [Some(ours), Some(theirs)] = first else {
                    panic!("{name}: {what}: seen before it was looked for")
                };
                let between = ours.abs_diff(theirs);
                apart.lock().expect("nobody panicked").push(between);
                format!("ours after {ours:.1?}, theirs after {theirs:.1?}")
            }
            None => {
                wait::throughout(&format!("{name} stays {state}: {what}"), STEADY, || {
                    both(&state).map(drop)
                });
                "both stay".to_owned()
            }
        };
        let (ours, theirs) = (ours(cluster, peer, name), theirs(cluster, peer, name));
        assert_eq!(ours.weight, theirs.weight, "{name}: weights after {what}");
        let line = format!(
            "{name:6} {what:50} -> {state:14} {seen}; {} and {}; weight {}",
            ours.check, theirs.check, ours.weight
        );
        table.lock().expect("nobody panicked").push(line);
    }
}

/// Strips the progress of a transition: `UP 1/3` is UP.
fn settled(state: &str) -> String {
    let (word, rest) = state.split_once(' ').unwrap_or((state, ""));
    if rest.contains('/') || (word != "DOWN" && rest == "(agent)") {
        word.to_owned()
    } else {
        state.to_owned()
    }
}

fn ours(cluster: &Cluster, _: &Peer, name: &str) -> Seen {
    ours_of(cluster, name)
}

fn ours_of(cluster: &Cluster, name: &str) -> Seen {
    let Ok(status) = cluster.cli(&["status"]) else {
        return Default::default();
    };
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    let servers = status["servers"].as_array().expect("servers");
    let found = servers.iter().find(|s| s["backend"] == name);
    let text = |key: &str| match found.map(|s| &s[key]) {
        Some(serde_json::Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
        None => String::new(),
    };
    Seen {
        state: text("status"),
        weight: text("weight"),
        check: text("check"),
    }
}

fn theirs(_: &Cluster, peer: &Peer, name: &str) -> Seen {
    let csv = peer.ask("show stat\n");
    let line = csv
        .lines()
        .find(|line| line.starts_with(&format!("{name},s,")));
    let field = |n: usize| {
        let fields = line.map(|line| line.split(',').nth(n).unwrap_or_default());
        fields.unwrap_or_default().to_owned()
    };
    // HAProxy shows a weight of 0 for a draining server.
    Seen {
        state: field(17),
        weight: field(18),
        check: field(36),
    }
}

fn config(patients: &Machine) -> Config {
    let ip = patients.ip4();
    let inter = INTER.as_millis();
    let backend = |(name, port, ..): &(&str, u16, &str, &[Case])| {
        let kind = match *name {
            "tcp" => format!("tcp = {port}"),
            "http" => format!("http = {port}"),
            // The agent check uses this port, and the health check a separate healthy server.
            _ => format!("tcp = 7004, agent = {port}, agent_inter = {inter}"),
        };
        Backend {
            name: (*name).to_owned(),
            settings: format!(
                "check = {{ {kind}, inter = {inter}, timeout = {inter}, fall = 3, rise = 2 }}\n"
            ),
            servers: vec![Server {
                name: "s".to_owned(),
                settings: format!("address = \"{ip}\"\nport = {port}\nweight = 100\n"),
            }],
        }
    };
    let mut config = Config::simple(7001, &[1]);
    config.backends.extend(PATIENTS.iter().map(backend));
    config.backends.push(Backend {
        name: "icmp".to_owned(),
        settings: format!("check = {{ icmp = true, inter = {inter}, fall = 3, rise = 2 }}\n"),
        servers: vec![Server {
            name: "s".to_owned(),
            settings: format!("address = \"{ip}\"\nport = 7001\nweight = 100\n"),
        }],
    });
    config
}

struct Peer {
    socket: PathBuf,
    _haproxy: Process,
    _healthy: Patient,
}

impl Peer {
    fn start(cluster: &Cluster, patients: &Machine) -> Peer {
        let (machine, ip) = (cluster.machine(1), patients.ip4());
        let socket = machine.dir().join("checks.sock");
        let inter = INTER.as_millis();
        let mut text = format!(
            "global\n  stats socket {} mode 600 level admin\ndefaults\n  mode tcp\n  timeout connect 1s\n  timeout check {inter}\n  timeout client 1m\n  timeout server 1m\n",
            socket.display()
        );
        for (name, port, ..) in PATIENTS {
            let (option, check) = match *name {
                "http" => ("  option httpchk GET /\n", format!("check port {port}")),
                "agent" => (
                    "",
                    format!("check port 7004 agent-check agent-port {port} agent-inter {inter}"),
                ),
                _ => ("", format!("check port {port}")),
            };
            let _ = write!(
                text,
                "backend {name}\n{option}  server s {ip}:{port} weight 100 {check} inter {inter} fall 3 rise 2\n"
            );
        }
        let healthy = Patient::start(patients, "well", 7004, "silent");
        let file = machine.dir().join("checks.cfg");
        std::fs::write(&file, text).expect("checks.cfg");
        let words = ["-db", "-f", &file.to_string_lossy()];
        let peer = Peer {
            socket,
            _haproxy: machine.spawn("haproxy", "haproxy", &words),
            _healthy: healthy,
        };
        wait::until("haproxy to answer", SETTLED, || {
            let answer = peer.try_ask("show info\n");
            answer.map(drop).map_err(|e| e.to_string())
        });
        peer
    }

    fn ask(&self, command: &str) -> String {
        self.try_ask(command).unwrap_or_default()
    }

    fn try_ask(&self, command: &str) -> std::io::Result<String> {
        let mut socket = UnixStream::connect(&self.socket)?;
        socket.write_all(command.as_bytes())?;
        let mut answer = String::new();
        socket.read_to_string(&mut answer)?;
        Ok(answer)
    }
}
