//! Measures memory, driver latency and failover downtime with 1,000,000 sticky sessions, 1,000
//! servers, 200 listeners and 50,000 open sessions, in proxy or direct mode.

mod changes;
mod report;

use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use ha_bench::crowd::{self, Crowd};
use ha_bench::iterations::slowest_iterations;
use ha_bench::{echo, is_enabled};
use ha_tests::arguments::{option, refuse_unknown};
use ha_tests::client::GapClient;
use ha_tests::cluster::{Cluster, Config, Plan, Timing, agent_program};
use ha_tests::netns::VIP4;
use ha_tests::system::System as _;
use ha_tests::usage::resident;
use ha_tests::{guard, sys, wait};
use report::{Report, print_table};

const USAGE: &str = "usage: bench-scale [--bindings N] [--sessions N] [--servers N] [--listeners N]
                   [--backends N] [--forward proxy|direct] [--changes yes|no] [--steady SECONDS] [--checks N]
                   [--rejoin yes|no] [--timing lan|fast|wan] [--keep FILE] [--output table|json]

Needs root (network namespaces) and about 4 GiB of memory. Three nodes, one client machine with as many addresses as
bindings. Memory is the resident size of the agents, before and after. The limit of open files is raised; where the
machine allows too few for the sessions, it says so and makes fewer. With all of it a follower is restarted, and then
removed and joined again with an empty disk, and the VIP owner loses power.
The servers are spread over the backends. The first three of each run on the nodes, and the others on a further machine.
One more backend with three servers measures the downtime. While status and stats are polled, a server is removed, one is
drained, and all on the further machine fail and recover. net.ipv4.neigh.default.gc_thresh3 must be three times --servers.
Ends with 1 when a client gave up, a poll failed, or when of a turn of a driver more than a tenth of the lease was its own doing: it
computed, or it slept. That it waited for a processor is told beside, and is the machine's.

To make the bindings takes ten minutes. --keep writes them to FILE; a run that finds FILE, of the same sizes and less
than a day old, restores them from it, and lets a twentieth as many new clients push old ones out.
--bindings 0 --sessions 0 skips the clients, and --changes no the polling and the changes of servers. --steady is the
time of polling before the changes (10 s). --checks sets both `fall` and `rise` of the servers (3 and 2).
--rejoin no skips the restart and the join of the follower.";

/// The servers that are not on a node. Each has an address on [`SERVER_MACHINE`].
const SERVERS: &str = "10.80.0.0/16";
/// Logs each new slowest iteration immediately, because the killed VIP owner logs no summary.
const LOG: &str =
    "warn,openraft=error,ha_agent=info,ha_api=info,ha_node=info,ha_node::driver::iterations=debug";
const SERVER_MACHINE: u8 = 2;
const SERVER_PORT: u16 = FIRST_LISTENER;
const FIRST_LISTENER: u16 = 20_000;
const STATS_SOCKET: &str = "stats.sock";
const PROBE_PORT: u16 = 5022;
/// The time that a node may take to return with all sticky sessions.
const BACK: Duration = Duration::from_secs(120);
const AT_A_TIME: usize = 256;
/// Open files per session: the agent's session limit is 3/8 of its file limit.
const FILES_PER_SESSION: u64 = 3;

fn main() -> ExitCode {
    refuse_unknown(
        &[
            "--bindings",
            "--sessions",
            "--servers",
            "--backends",
            "--forward",
            "--listeners",
            "--timing",
            "--keep",
            "--changes",
            "--rejoin",
            "--steady",
            "--checks",
            "--output",
        ],
        USAGE,
    );
    if !guard::ready(&["ip", "nft"]) {
        return ExitCode::from(3);
    }
    let number = |name: &str, default: u32| {
        option(name).map_or(default, |text| {
            text.parse()
                .unwrap_or_else(|_| panic!("{name} takes a number"))
        })
    };
    let wanted = Wanted {
        bindings: number("--bindings", 1_000_000),
        sessions: sessions_here(number("--sessions", 50_000)),
        servers: number("--servers", 1000),
        backends: number("--backends", 1),
        is_direct: match option("--forward").as_deref() {
            None | Some("proxy") => false,
            Some("direct") => true,
            Some(_) => panic!("--forward takes proxy or direct"),
        },
        steady: is_enabled("--changes").then(|| Duration::from_secs(number("--steady", 10).into())),
        rejoins: is_enabled("--rejoin"),
        fall: number("--checks", 3),
        rise: number("--checks", 2),
        listeners: number("--listeners", 200),
        keep: option("--keep").map(|file| std::path::absolute(file).expect("--keep takes a file")),
        timing: option("--timing").map_or(Timing::Lan, |word| {
            let mut all = [Timing::Lan, Timing::Fast, Timing::Wan].into_iter();
            let named = all.find(|t| t.word() == word);
            named.expect("--timing takes lan, fast or wan")
        }),
    };
    assert!(
        (1..wanted.servers).contains(&wanted.backends),
        "--backends must be at least 1 and less than --servers"
    );
    assert!(
        wanted.rejoins || wanted.keep.is_none(),
        "--keep needs --rejoin yes"
    );
    let report = measure(&wanted);
    match option("--output").as_deref() {
        Some("json") => println!(
            "{}",
            serde_json::to_string_pretty(&report).expect("plain data")
        ),
        _ => print_table(&report),
    }
    if report.turns_are_short()
        && report.gave_up == 0
        && report.load.is_none_or(|load| load.failed_polls == 0)
    {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Caps the number of sessions at what the open file limit allows.
fn sessions_here(wanted: u32) -> u32 {
    // This process runs all clients and servers. An agent needs two files per session, and spares.
    let needed = u64::from(wanted) * FILES_PER_SESSION + 10_000;
    let files = sys::open_files_max(needed).expect("a process knows its limits");
    let fit = u32::try_from(files / FILES_PER_SESSION).unwrap_or(u32::MAX);
    if fit < wanted {
        eprintln!(
            "{wanted} sessions need {} open files, and this machine allows {files}: {fit} sessions are made",
            u64::from(wanted) * FILES_PER_SESSION
        );
    }
    wanted.min(fit)
}

struct Wanted {
    bindings: u32,
    sessions: u32,
    servers: u32,
    backends: u32,
    is_direct: bool,
    /// The time before the changes, or `None` to skip them.
    steady: Option<Duration>,
    rejoins: bool,
    fall: u32,
    rise: u32,
    listeners: u32,
    timing: Timing,
    keep: Option<PathBuf>,
}

fn measure(wanted: &Wanted) -> Report {
    let socket =
        format!("runtime_socket = {{ path = \"{{dir}}/{STATS_SOCKET}\", level = \"admin\" }}\n");
    let mut cluster = Cluster::machines_only(Plan {
        ports: vec![PROBE_PORT],
        clients: SERVER_MACHINE,
        agent_says: (1..=3).map(|node| (node, socket.clone())).collect(),
        agent_env: vec![("HA_LOG".to_owned(), LOG.to_owned())],
        ..Plan::default()
    });
    if wanted.is_direct {
        // The harness then expects the VIP on every node's loopback interface.
        cluster.plan.config = Config::direct(PROBE_PORT, &[1, 2, 3]);
    }
    prepare(&cluster, wanted);
    let config = cluster.machine(1).dir().join("scale.toml");
    let with_servers = |servers| {
        std::fs::write(&config, cluster_file(wanted, servers))
            .expect("the configuration is written");
        config.to_string_lossy()
    };
    for node in 1..=3 {
        cluster.start_server(node);
    }
    let kept = wanted.keep.as_deref().filter(|file| file.exists());
    let new_clients = if let Some(file) = kept {
        with_backup(
            &cluster,
            1,
            &["restore", "--timing", wanted.timing.word()],
            file,
        );
        cluster.start_agent(1);
        wanted.bindings..wanted.bindings + wanted.bindings / 20
    } else {
        cluster.init_with(1, &with_servers(wanted.servers));
        0..wanted.bindings
    };
    cluster.join(2, 1);
    cluster.join(3, 1);
    // The lease is four fifths of the failover timeout.
    let failover_timeout_ms = cluster.identity(1)["promise_ms"].as_u64();
    let lease_ms = failover_timeout_ms.expect("it was made with one") * 4 / 5;
    let probe = GapClient::start(cluster.topology().client(1), cluster.address_on(PROBE_PORT));
    probe.wait_for_service(20, Duration::from_secs(60));
    changes::wait_until_ready(&cluster);
    let owner = cluster.wait_for_agreed_owner(Duration::from_secs(20));
    let follower = cluster.other_than(owner);
    let rss = |cluster: &Cluster, node| resident(cluster.agent(node).pid());
    let (idle, idle_follower) = (rss(&cluster, owner), rss(&cluster, follower));

    let bound = crowd_of(&cluster, new_clients, false, "bindings");
    let (full, full_follower) = (rss(&cluster, owner), rss(&cluster, follower));
    // In direct mode, the sticky sessions follow the connections.
    let bindings = wait::until("the sticky sessions", Duration::from_secs(10), || {
        let bindings = cluster.status_at(owner)?.bindings;
        if bindings >= u64::from(wanted.bindings - bound.gave_up) {
            return Ok(bindings);
        }
        Err(format!(
            "only {bindings}: remove a --keep file that is old or of other sizes"
        ))
    });
    let stays = crowd_of(&cluster, 0..wanted.sessions, true, "sessions");
    let with_sessions = rss(&cluster, owner);
    let to_keep = wanted.keep.as_deref().filter(|_| kept.is_none());
    let (restarted, joined) = wanted
        .rejoins
        .then(|| come_back(&mut cluster, follower, owner, to_keep))
        .unzip();

    let fewer = wanted.servers - 1;
    let external = fewer.saturating_sub(3 * wanted.backends);
    let load = wanted.steady.map(|steady| {
        changes::measure(
            &cluster,
            owner,
            &with_servers(fewer),
            external as usize,
            steady,
        )
    });
    assert_eq!(
        cluster.wait_for_agreed_owner(BACK),
        owner,
        "it has cost the lease"
    );

    eprintln!("the holder, node-{owner}, loses its power");
    let lost = cluster.kill_machine(owner);
    let after = cluster.wait_for_other_owner(owner, Duration::from_secs(60));
    probe.wait_for_service(50, Duration::from_secs(60));
    let gap = probe.finish().gap_between(lost, Instant::now());
    let mut longest_turns_ms = vec![];
    for node in [1, 2, 3] {
        let log = cluster.machine(node).dir().join("agent.log");
        if node != owner {
            cluster.stop_agent(node);
        }
        let of = match node {
            _ if node == owner => "the holder, until it was lost",
            _ if node == after => "the next holder",
            _ => "a follower",
        };
        let text = std::fs::read_to_string(log).expect("its log");
        let held_up = text.lines().filter(|line| line.contains("held up"));
        held_up.for_each(|line| eprintln!("node-{node}: {line}"));
        let turns = slowest_iterations(&text);
        assert!(turns.own.0 > 0.0, "node-{node} has told of no turn");
        longest_turns_ms.push((of.to_owned(), turns));
    }
    let from_empty = |figure| kept.is_none().then_some(figure);
    let turns = || longest_turns_ms.iter().map(|(_, turns)| turns);
    Report {
        longest_own_ms: turns().map(|turns| turns.own.0).fold(0.0, f64::max),
        longest_took_ms: turns().map(|turns| turns.took.0).fold(0.0, f64::max),
        load,
        bindings,
        bindings_per_second: f64::from(bound.answered) / bound.took.as_secs_f64(),
        owner_bytes_per_binding: per(full, idle, bound.answered).and_then(from_empty),
        follower_bytes_per_binding: per(full_follower, idle_follower, bound.answered)
            .and_then(from_empty),
        sessions: stays.answered,
        bytes_per_session: per(with_sessions, full, stays.answered),
        idle_rss_mib: from_empty(idle as f64 / f64::from(1 << 20)),
        full_rss_mib: with_sessions as f64 / f64::from(1 << 20),
        gave_up: bound.gave_up + stays.gave_up,
        longest_turns_ms,
        lease_ms,
        restart_ms: restarted.map(|took| took.as_secs_f64() * 1000.0),
        join_ms: joined.map(|took| took.as_secs_f64() * 1000.0),
        owner_loss_gap_ms: gap.gap.as_secs_f64() * 1000.0,
        gap_failed: gap.failed,
    }
}

/// Restarts a follower, then removes it and joins it with an empty disk. Returns both durations.
/// While it is stopped, its state is exported to `keep`.
fn come_back(
    cluster: &mut Cluster,
    node: u8,
    owner: u8,
    keep: Option<&Path>,
) -> (Duration, Duration) {
    let name = format!("node-{node}");
    let votes = |cluster: &Cluster| match cluster.status_at(owner)?.votes(&name) {
        true => Ok(()),
        false => Err(format!("{name} is not heard")),
    };
    eprintln!("{name} restarts");
    cluster.stop_agent(node);
    wait::until(&format!("{name} to be gone"), BACK, || {
        match votes(cluster) {
            Ok(()) => Err("it is still heard".to_owned()),
            Err(_) => Ok(()),
        }
    });
    if let Some(file) = keep {
        with_backup(cluster, node, &["export"], file);
    }
    let began = Instant::now();
    cluster.start_agent(node);
    wait::until(&format!("{name} to be back"), BACK, || votes(cluster));
    let restarted = began.elapsed();
    eprintln!("{name} leaves and joins again");
    let removed = cluster.cli_at(owner, &["member", "remove", &name, "--yes"], BACK);
    removed.ok().unwrap_or_else(|why| panic!("{why}"));
    cluster.stop_agent(node);
    std::fs::remove_dir_all(cluster.machine(node).dir().join("data")).expect("its disk is emptied");
    let began = Instant::now();
    cluster
        .try_join(node, owner)
        .unwrap_or_else(|why| panic!("{name}: {why}"));
    wait::until(&format!("{name} to vote"), BACK, || votes(cluster));
    let joined = began.elapsed();
    changes::wait_until_ready(cluster);
    (restarted, joined)
}

fn with_backup(cluster: &Cluster, node: u8, words: &[&str], file: &Path) {
    let (program, agent, file) = (
        agent_program(),
        cluster.write_agent(node),
        file.to_string_lossy(),
    );
    eprintln!("node-{node}: {} {file}", words.join(" "));
    let before = ["env", "HA_PASSPHRASE=only of a benchmark", &program];
    let words = [&before, words, &["--config", &agent, &file]].concat();
    let done = cluster.machine(node).run(&words, BACK);
    done.ok().unwrap_or_else(|why| panic!("{why}"));
}

fn prepare(cluster: &Cluster, wanted: &Wanted) {
    let must = |node: u8, words: &str| {
        let words: Vec<_> = words.split(' ').collect();
        let done = cluster.machine(node).run(&words, Duration::from_secs(5));
        done.ok().unwrap_or_else(|why| panic!("{words:?}: {why}"));
    };
    let client = cluster.topology().client(1);
    for node in 1..=3 {
        must(
            node,
            &format!("ip route add {} via {}", crowd::NETWORK, client.ip4()),
        );
        must(node, &format!("ip route add {SERVERS} dev eth0"));
        cluster
            .machine(node)
            .sysctl("net/ipv4/tcp_max_tw_buckets", "5000");
        cluster
            .machine(node)
            .sysctl("net/ipv4/ip_local_port_range", "1024 65000");
    }
    let servers = cluster.topology().client(SERVER_MACHINE);
    let mut script = format!("route add {} via {}\n", crowd::NETWORK, client.ip4());
    for index in 0..wanted.servers {
        let _ = writeln!(script, "addr add {}/32 dev eth0", server_address(index));
    }
    if wanted.is_direct {
        servers.sysctl("net/ipv4/conf/all/arp_ignore", "1");
        servers.sysctl("net/ipv4/conf/all/arp_announce", "2");
        let _ = writeln!(script, "addr add {VIP4}/32 dev lo");
    }
    let file = servers.dir().join("addresses");
    std::fs::write(&file, script).expect("the script is written");
    let done = servers.run(&["ip", "-batch", &file.to_string_lossy()], BACK);
    done.ok().unwrap_or_else(|why| panic!("{why}"));
    let local = format!("ip route add local {} dev lo", crowd::NETWORK);
    let words: Vec<_> = local.split(' ').collect();
    let done = client.run(&words, Duration::from_secs(5));
    done.ok().unwrap_or_else(|why| panic!("{local}: {why}"));
    client.sysctl("net/ipv4/tcp_max_tw_buckets", "5000");
    let everywhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, SERVER_PORT));
    for machine in (1..=3).map(|node| cluster.machine(node)).chain([servers]) {
        sys::in_netns(machine.namespace(), || echo::serve(everywhere, 1))
            .and_then(|served| served)
            .expect("the server listens");
    }
}

fn server_address(index: u32) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(Ipv4Addr::new(10, 80, 0, 1)) + index)
}

fn cluster_file(wanted: &Wanted, servers: u32) -> String {
    let mut text = format!(
        "[cluster]\nname = \"scale\"\ntiming = \"{}\"\nbindings_max = {}\n\n[[virtual_ip]]\nname = \"print\"\naddress = \"{VIP4}/24\"\n",
        wanted.timing.word(),
        wanted.bindings + 1000
    );
    let (forward, port) = match wanted.is_direct {
        true => ("forward = \"direct\"", String::new()),
        false => (
            "limit = { sessions = 0 }",
            format!("port = {SERVER_PORT}\n"),
        ),
    };
    let service = |name: &str, ports: &[u32]| {
        format!(
            "\n[[frontend]]\nname = \"to-{name}\"\nvirtual_ip = \"print\"\nlisteners = {ports:?}\n\
             backend = \"{name}\"\n{forward}\n\
             \n[[backend]]\nname = \"{name}\"\nbalance = \"roundrobin\"\n"
        )
    };
    text += &service("probe", &[PROBE_PORT.into()]);
    let _ = writeln!(text, "check = {{ tcp = {PROBE_PORT}, inter = \"1s\" }}");
    for node in 1..=3 {
        let _ = write!(
            text,
            "[[backend.server]]\nname = \"server-{node}\"\nnode = \"node-{node}\"\n"
        );
    }
    for backend in 0..wanted.backends {
        let share_of = |all: u32| (backend..all).step_by(wanted.backends as usize);
        let listeners = share_of(wanted.listeners.max(wanted.backends));
        let ports = Vec::from_iter(listeners.map(|n| u32::from(FIRST_LISTENER) + n));
        text += &service(&format!("b{backend}"), &ports);
        if backend == 0 {
            text += "persistence = { by = \"client-ip\", expire = \"24h\", table = \"mfp\" }\n";
        }
        let _ = writeln!(
            text,
            "check = {{ tcp = {SERVER_PORT}, inter = \"5s\", fall = {}, rise = {} }}",
            wanted.fall, wanted.rise
        );
        for (index, place) in share_of(servers).zip(1..) {
            let host = match place {
                1..=3 => format!("node = \"node-{place}\""),
                _ => format!("address = \"{}\"", server_address(index)),
            };
            let _ = write!(
                text,
                "[[backend.server]]\nname = \"s{index}\"\n{host}\n{port}"
            );
        }
    }
    text
}

fn crowd_of(cluster: &Cluster, clients: std::ops::Range<u32>, stay: bool, what: &str) -> Crowd {
    let (to, all) = (cluster.address_on(FIRST_LISTENER), clients.len());
    let mut last_sent = Instant::now();
    sys::in_netns(cluster.topology().client(1).namespace(), || {
        crowd::visit(clients, to, AT_A_TIME, stay, |done| {
            if last_sent.elapsed() > Duration::from_secs(5) {
                last_sent = Instant::now();
                eprintln!("  {what}: {done} of {all}");
            }
        })
    })
    .expect("the client's namespace is there")
}

fn per(after: u64, before: u64, count: u32) -> Option<f64> {
    (count > 0).then(|| after.saturating_sub(before) as f64 / f64::from(count))
}
