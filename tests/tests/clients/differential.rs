//! Runs generated `haproxy.cfg` files in HAProxy and, imported, in an agent, and compares the two.
//!
//! Each proxy has a namespace with the same addresses and servers. `HA_FULL=1` runs more seeds, and
//! `HA_SEEDS=FIRST..END` selects them.

mod clusters;
mod exported;
mod generate;
mod servers;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use generate::{File, Service};
use ha_tests::client::connect_from;
use ha_tests::cluster::{agent_program, cli_program};
use ha_tests::netns::{Machine, Topology};
use ha_tests::process::Process;
use ha_tests::scenario::SOON;
use ha_tests::turn::Turn;
use ha_tests::{require_root, sys, wait};

const VIP: &str = "192.0.2.100";
const VIP6: &str = "2001:db8::100";
/// Each client, with the virtual IP that it connects to.
const CLIENTS: [(&str, &str); 5] = [
    ("192.0.2.50", VIP),
    ("192.0.2.51", VIP),
    ("192.0.2.200", VIP),
    ("198.51.100.7", VIP),
    ("2001:db8::50", VIP6),
];
/// The clients that PROXY headers name.
const ANNOUNCED: [&str; 3] = ["192.0.2.50", "192.0.2.200", "198.51.100.7"];
/// Enough for round robin to reach each of three servers, even if the order changes.
const CONNECTIONS: usize = 5;

/// What can be seen of a proxy from outside, by subject.
type Observed = BTreeMap<String, String>;

/// The seeds to run: by default, the first `quick`.
fn seeds(quick: u64) -> Range<u64> {
    let chosen = std::env::var("HA_SEEDS").ok();
    match chosen.as_ref().and_then(|text| text.split_once("..")) {
        Some((first, end)) => first.parse().expect("a seed")..end.parse().expect("a seed"),
        None if std::env::var_os("HA_FULL").is_some() => 0..300,
        None => 0..quick,
    }
}

fn runtime_socket(machine: &Machine) -> PathBuf {
    machine.dir().join("runtime.sock")
}

fn write(machine: &Machine, name: &str, text: &str) -> String {
    let path = machine.dir().join(name);
    std::fs::write(&path, text).expect("the file is written");
    path.display().to_string()
}

fn must(machine: &Machine, words: &[&str]) {
    let done = machine.run(words, SOON).ok();
    done.unwrap_or_else(|why| panic!("{words:?}: {why}"));
}

fn add_addresses(machine: &Machine) {
    // An IPv4 prefix on the loopback interface makes all its addresses local.
    for address in ["192.0.2.100/24", "198.51.100.1/24", VIP6, "2001:db8::50"] {
        must(machine, &["ip", "address", "add", address, "dev", "lo"]);
    }
}

fn start_agent(machine: &Machine) -> Process {
    let agent = format!(
        "name = \"node-1\"\ndata_dir = {:?}\nlisten = \"127.0.0.1:7400\"\ninterface = \"lo\"\nvip = \"bind\"\nruntime_socket = {{ path = {:?} }}\n",
        machine.dir().join("data"),
        runtime_socket(machine)
    );
    let agent = write(machine, "agent.toml", &agent);
    let cluster = format!(
        "[cluster]\nname = \"site\"\n[[virtual_ip]]\nname = \"vip\"\naddress = \"{VIP}/24\"\n"
    );
    let cluster = write(machine, "cluster.toml", &cluster);
    let program = agent_program();
    must(
        machine,
        &[&program, "init", "--config", &agent, "--cluster", &cluster],
    );
    machine.spawn("agent", &program, &["run", "--config", &agent])
}

fn apply(machine: &Machine, cluster: &str) -> Result<String, String> {
    let file = write(machine, "cluster.toml", cluster);
    let socket = format!("unix:{}", machine.dir().join("data/control.sock").display());
    let words = [
        &cli_program(),
        "--address",
        &socket,
        "apply",
        &file,
        "--yes",
    ];
    wait::try_until(SOON, || machine.run(&words, SOON).ok())
}

/// The state of each server, once every check has a result.
fn states(machine: &Machine) -> Result<Observed, String> {
    let mut table = String::new();
    let read = UnixStream::connect(runtime_socket(machine)).and_then(|mut stream| {
        stream.write_all(b"show stat -1 4 -1\n")?;
        stream.read_to_string(&mut table)
    });
    read.map_err(|e| format!("runtime socket: {e}"))?;
    let mut found = Observed::new();
    for row in table.lines().skip(1).filter(|row| !row.is_empty()) {
        let row: Vec<&str> = row.split(',').collect();
        let (name, status, check) = (format!("{}/{}", row[0], row[1]), row[17], row[36]);
        if check.ends_with("INI") && !status.starts_with("MAINT") {
            return Err(format!("{name} is not checked yet"));
        }
        let state = if status.starts_with("DOWN") || status.starts_with("MAINT") {
            "DOWN"
        } else {
            "UP"
        };
        found.insert(name, state.to_owned());
    }
    Ok(found)
}

/// The server's description of one connection, or `None` if no server got it.
fn ask(client: IpAddr, to: SocketAddr, header: &str) -> Option<String> {
    let mut stream = connect_from(client, to)?;
    stream.set_read_timeout(Some(SOON)).ok()?;
    let request =
        "GET /who HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 203.0.113.9\r\nConnection: close\r\n\r\n";
    stream
        .write_all([header, request].concat().as_bytes())
        .ok()?;
    let mut response = Vec::new();
    // A reset may follow a complete response.
    let _ = stream.read_to_end(&mut response);
    let response = String::from_utf8_lossy(&response);
    Some(response.split_once("\r\n\r\nserver ")?.1.to_owned())
}

fn served(service: &Service, found: &mut Observed) {
    let mut headers = vec![String::new()];
    if service.accepts_proxy {
        let header = |client| format!("PROXY TCP4 {client} {VIP} 4000 {}\r\n", service.ports[0]);
        headers = ANNOUNCED.map(header).to_vec();
    }
    let mut all = BTreeSet::new();
    for (port, (client, vip)) in service.ports.iter().flat_map(|p| CLIENTS.map(|c| (*p, c))) {
        let to = SocketAddr::new(vip.parse().expect("an address"), port);
        for header in &headers {
            let each =
                (0..CONNECTIONS).map(|_| ask(client.parse().expect("an address"), to, header));
            let replies: BTreeSet<Option<String>> = each.collect();
            all.extend(
                replies
                    .iter()
                    .flatten()
                    .filter_map(|r| r.split(' ').next().map(str::to_owned)),
            );
            // With persistence, the first choice is arbitrary, so only the number of servers counts.
            let shown =
                |reply: &Option<String>| match reply.as_ref().and_then(|r| r.split_once(' ')) {
                    Some((_, rest)) if service.is_sticky => format!("a server {rest}"),
                    _ => format!("{reply:?}"),
                };
            let replies: Vec<String> = replies.iter().map(shown).collect();
            found.insert(
                format!("{client} to port {port} {header:?}"),
                replies.join(", "),
            );
        }
    }
    if service.is_active_passive {
        found.insert(
            format!("servers in use on {:?}", service.ports),
            all.len().to_string(),
        );
    }
}

fn clients(machine: &Machine, file: &File) -> Observed {
    let work = || {
        let mut found = Observed::new();
        file.services
            .iter()
            .for_each(|service| served(service, &mut found));
        found
    };
    sys::in_netns(machine.namespace(), work).expect("the namespace exists")
}

fn compare(theirs: &Observed, ours: &Observed) -> Result<(), String> {
    let subjects: BTreeSet<&String> = theirs.keys().chain(ours.keys()).collect();
    let differ = subjects
        .into_iter()
        .filter(|s| theirs.get(*s) != ours.get(*s));
    let lines = differ.map(|s| {
        format!(
            "{s}: HAProxy {:?}, agent {:?}\n",
            theirs.get(s),
            ours.get(s)
        )
    });
    let text: String = lines.take(6).collect();
    if text.is_empty() { Ok(()) } else { Err(text) }
}

/// Returns what both proxies did, or `None` if import refused the file.
fn try_seed(theirs: &Machine, ours: &Machine, file: &File) -> Result<Option<Observed>, String> {
    let path = write(theirs, "haproxy.cfg", &file.text);
    let (vip, vip6) = (format!("{VIP}/24"), format!("{VIP6}/64"));
    let words = [
        &cli_program(),
        "import",
        "--haproxy",
        &path,
        "--virtual-ip",
        &vip,
        "--virtual-ip",
        &vip6,
    ];
    let mut imported = ours.run(&words, SOON);
    // The generated backends that are selected by client address never fail over.
    let refusals = imported.stderr.split("cannot be converted:\n").nth(1);
    let is_only_failover = refusals.is_some_and(|text| {
        let mut lines = text.lines().take_while(|line| line.starts_with("  "));
        lines.all(|line| line.contains("fail over to the other backends"))
    });
    if is_only_failover {
        let mut words = words.to_vec();
        words.push("--partial");
        imported = ours.run(&words, SOON);
    }
    match imported.code {
        Some(0) => {}
        Some(8) => return Ok(None),
        code => return Err(format!("import ended with {code:?}: {}", imported.stderr)),
    }
    let cluster = imported.text();
    let checked = theirs.run(&["haproxy", "-c", "-f", &path], SOON).ok();
    checked.map_err(|why| format!("import accepts a file that HAProxy rejects: {why}"))?;
    let _haproxy = theirs.spawn("haproxy", "haproxy", &["-db", "-f", &path]);
    apply(ours, &cluster).map_err(|why| format!("{why}\n{cluster}"))?;
    let agreed = wait::try_until(Duration::from_secs(10), || {
        let mut found = states(theirs)?;
        compare(&found, &states(ours)?)?;
        let served = clients(theirs, file);
        compare(&served, &clients(ours, file))?;
        found.extend(served);
        Ok(found)
    });
    agreed.map(Some).map_err(|why| format!("{why}\n{cluster}"))
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn imported_files_behave_as_in_haproxy() {
    require_root!("haproxy", "openssl");
    let topology = Topology::new(2, 0, Turn::BesideOthers);
    let (theirs, ours) = (topology.node(1), topology.node(2));
    let identity = servers::Identity::create(theirs);
    let _servers = [theirs, ours].map(|machine| {
        add_addresses(machine);
        servers::Servers::start(machine, &identity)
    });
    let _agent = start_agent(ours);
    let (mut imported, mut failures, mut seen) = (0, Vec::new(), BTreeSet::new());
    for seed in seeds(10) {
        let file = generate::file(seed, &runtime_socket(theirs), &identity);
        match try_seed(theirs, ours, &file) {
            Ok(None) => {}
            Ok(Some(observed)) => {
                imported += 1;
                seen.extend(observed.into_values());
            }
            Err(why) => {
                println!("HA_SEEDS={seed}..{}\n{why}\n{}", seed + 1, file.text);
                failures.push(seed);
            }
        }
    }
    let total = seeds(10).count();
    println!("{imported} of {total} files were imported and agree");
    assert_eq!(failures, [0_u64; 0], "seeds that differ");
    if total >= 10 {
        assert!(
            imported * 2 > total,
            "{imported} of {total} files were imported"
        );
        for outcome in ["UP", "DOWN", "None", "Some("] {
            assert!(
                seen.iter().any(|s| s.starts_with(outcome)),
                "never {outcome}"
            );
        }
    }
}
