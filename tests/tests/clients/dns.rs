//! Servers given by DNS name, certificate warnings, and protection of the agent's own port.

use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ha_tests::client::Session;
use ha_tests::cluster::{AGENT_PORT, Backend, Cluster, Config, Frontend, Plan, Server};
use ha_tests::netns::Machine;
use ha_tests::process::Process;
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::servers;
use ha_tests::servers::nginx::self_signed;
use ha_tests::system::System;
use ha_tests::wait;

const NAME: &str = "print01.example.org";
const PORT: u16 = 5022;

struct NameServer {
    process: Process,
    hosts: PathBuf,
}

impl NameServer {
    fn start(machine: &Machine) -> NameServer {
        let hosts = machine.dir().join("hosts");
        std::fs::write(&hosts, "").expect("a file of hosts");
        let file = format!("--addn-hosts={}", hosts.display());
        let process = servers::dns(machine, &["--local=/example.org/", &file]);
        NameServer { process, hosts }
    }

    /// Points the name at these machines, or removes it.
    fn says<'a>(&self, machines: impl IntoIterator<Item = &'a Machine>) {
        let lines = machines
            .into_iter()
            .map(|m| format!("{} {NAME}\n", m.ip4()));
        std::fs::write(&self.hosts, String::from_iter(lines)).expect("a file of hosts");
        self.process.signal(libc::SIGHUP);
    }
}

struct Resolvers(Vec<PathBuf>);

impl Resolvers {
    fn ask(server: &Machine, machines: impl Iterator<Item = String>) -> Resolvers {
        let of = |namespace: String| {
            let dir = Path::new("/etc/netns").join(namespace);
            std::fs::create_dir_all(&dir).expect("a directory of the namespace");
            let text = format!(
                "nameserver {}\noptions timeout:1 attempts:1\n",
                server.ip4()
            );
            std::fs::write(dir.join("resolv.conf"), text).expect("its resolv.conf");
            dir
        };
        Resolvers(machines.map(of).collect())
    }
}

impl Drop for Resolvers {
    fn drop(&mut self) {
        for dir in &self.0 {
            // Another test may have removed it.
            let _ = std::fs::remove_dir_all(dir);
        }
    }
}

/// One server by its name, and the nodes behind a range that has their agents' port.
fn config() -> Config {
    let mut config = Config::simple(PORT, &[1]);
    config.backends[0].servers = vec![Server {
        name: "printer".into(),
        settings: format!("address = \"{NAME}\"\n"),
    }];
    config.frontends.push(Frontend {
        name: "range".into(),
        listeners: "\"7000-7500\"".into(),
        backend: "nodes".into(),
        settings: String::new(),
    });
    config
        .backends
        .push(Backend::on_nodes("nodes", "", &[1, 2, 3]));
    config
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_server_follows_its_dns_name_and_survives_its_removal() {
    require_root!("dnsmasq");
    let mut cluster = Cluster::machines_only(Plan {
        config: config(),
        ..Plan::beside_others()
    });
    let server = cluster.topology().client(1);
    let nodes = (1..=3).map(|n| cluster.machine(n).namespace().to_owned());
    let _resolvers = Resolvers::ask(server, nodes);
    let names = NameServer::start(server);
    for node in 1..=3 {
        cluster.start_server(node);
    }
    cluster.init(1);
    cluster.wait_for_owner(SOON);
    let served = |cluster: &Cluster, by: &str| {
        let session = Session::open(client_of(cluster), cluster.address_on(PORT), SOON);
        let met = session.map_err(|error| error.to_string())?.server;
        (met == by).then_some(()).ok_or(met)
    };
    // The name has never resolved.
    wait::until("the name to be missed", SOON, || {
        let status = cluster.cli_json(&["status"])?;
        let state = status["servers"][0]["status"].clone();
        let warned = status["warnings"].to_string().contains(NAME);
        let missed = state == "MAINT (resolution)" && warned;
        missed.then_some(()).ok_or(status.to_string())
    });
    names.says(Some(cluster.machine(2)));
    wait::until("the name to lead to node-2", SOON, || {
        served(&cluster, "server-2")
    });
    names.says(Some(cluster.machine(3)));
    wait::until("the name to lead to node-3", SOON, || {
        served(&cluster, "server-3")
    });
    let shown = cluster.cli_json(&["status"]).expect("a status");
    assert_eq!(shown["servers"][0]["dns_name"], NAME, "{shown}");
    let address = cluster.machine(3).ip4().to_string();
    assert_eq!(shown["servers"][0]["address"], address, "{shown}");

    names.says(None);
    wait::until("its loss to be told", SOON, || {
        let warnings = cluster.cli_json(&["status"])?["warnings"].to_string();
        let reported = warnings.contains("its last address, 10.77.0.3");
        reported.then_some(()).ok_or(warnings)
    });
    assert_eq!(served(&cluster, "server-3"), Ok(()));

    // Nodes that join later learn the address from the Raft log, because DNS no longer has it.
    for node in [2, 3] {
        cluster.join(node, 1);
    }
    cluster.move_leader(Some(2)).expect("a move");
    wait::until("node-2 to hold", SOON, || match cluster.owner() {
        Some(2) => served(&cluster, "server-3"),
        other => Err(format!("{other:?}")),
    });

    no_client_reaches_an_agent(&cluster);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_server_leaves_a_stale_address_of_its_dns_name() {
    require_root!("dnsmasq");
    let mut cluster = Cluster::machines_only(Plan {
        config: config(),
        ..Plan::beside_others()
    });
    let leader = cluster.machine(1).namespace().to_owned();
    let _resolvers = Resolvers::ask(client_of(&cluster), [leader].into_iter());
    let names = NameServer::start(client_of(&cluster));
    cluster.start_server(3);
    cluster.init(1);
    cluster.wait_for_owner(SOON);
    names.says([cluster.machine(2)]);
    wait::until("the stale address to be in use", SOON, || {
        let status = cluster.cli_json(&["status"])?;
        let is_stale = status["servers"][0]["address"] == cluster.machine(2).ip4().to_string();
        is_stale.then_some(()).ok_or(status.to_string())
    });
    names.says([cluster.machine(2), cluster.machine(3)]);
    wait::until("the other address to serve", SOON * 2, || {
        let session = Session::open(client_of(&cluster), cluster.address_on(PORT), SOON);
        session.map(drop).map_err(|error| error.to_string())
    });
}

fn client_of(cluster: &Cluster) -> &Machine {
    cluster.topology().client(1)
}

/// Such a client would appear to come from a member's address.
fn no_client_reaches_an_agent(cluster: &Cluster) {
    let path = cluster.write_config(&config());
    let output = cluster.cli(&["diff", &path]).expect("a difference");
    let note = format!("its listeners include {AGENT_PORT}, where ha-agent listens");
    assert!(output.contains(&note), "{output}");
    let listens = |to: SocketAddr| {
        let mut stream = client_of(cluster).connect(to, SOON)?;
        stream.set_read_timeout(Some(Duration::from_secs(1)))?;
        stream.read(&mut [0; 1])
    };
    // An agent waits for a handshake.
    let direct = listens(SocketAddr::new(cluster.machine(1).ip(), AGENT_PORT));
    let waits = direct.expect_err("it says nothing").kind();
    assert_eq!(waits, std::io::ErrorKind::WouldBlock);
    for _ in 0..6 {
        let ended = listens(cluster.address_on(AGENT_PORT));
        let reset = ended.expect_err("nobody is there").kind();
        assert_eq!(reset, std::io::ErrorKind::ConnectionReset);
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_certificate_that_clients_will_refuse_is_a_warning_and_an_event() {
    require_root!("openssl");
    let cluster = Cluster::form(Plan {
        nodes: 1,
        first_members: 1,
        ..Plan::beside_others()
    });
    let machine = cluster.topology().client(1);
    let (key, file) = (
        machine.dir().join("key.pem"),
        machine.dir().join("cert.pem"),
    );
    let (key, file) = (key.to_string_lossy(), file.to_string_lossy());
    let sign = |name: &str, days: &str| {
        let name = format!("subjectAltName=DNS:{name}");
        let words = self_signed(days, "/CN=print", &name, [&key, &file]);
        machine.run(&words, SOON).ok().expect("a certificate");
        let words = [
            "s_server", "-accept", "5443", "-cert", &file, "-key", &key, "-quiet",
        ];
        machine.spawn("tls", "openssl", &words)
    };
    let mut config = Config::simple(PORT, &[1]);
    config.frontends[0].settings = "names = [\"print.example.org\"]\n".into();
    config.backends[0].settings += "certificate = { port = 5443 }\n";
    config.backends[0].servers = vec![Server {
        name: "secure".into(),
        settings: format!("address = \"{}\"\n", machine.ip4()),
    }];
    let server = sign("*.example.org", "20");
    wait::until("the node to take the configuration", SOON, || {
        cluster.apply(&config)
    });
    let warned = |words: &[&str]| {
        wait::until("the warnings", SOON, || {
            let found = cluster.cli_json(&["status"])?["warnings"].to_string();
            let all = words.iter().all(|w| found.contains(w));
            all.then_some(()).ok_or(found)
        });
    };
    warned(&[
        "certificate of server back/secure: certificate expires at",
        "print.example.org is covered only by the wildcard *.example.org",
        "print.example.org (frontend front)",
        "does not resolve",
    ]);
    let events = cluster.cli(&["events", "--grep", "is covered only by"]);
    let events = events.expect("events");
    assert_eq!(events.lines().count(), 1, "told once: {events}");
    drop(server);

    // A configuration change triggers a new check.
    let _server = sign("print.example.org", "300");
    config.backends[0].settings += "retries = 2\n";
    cluster.apply(&config).expect("applied");
    wait::until("nothing to be wrong with it", SOON, || {
        let found = cluster.cli_json(&["status"])?["warnings"].to_string();
        let wrong = found.contains("certificate of server");
        (!wrong).then_some(()).ok_or(found)
    });
}
