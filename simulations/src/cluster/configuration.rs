//! The configuration of the simulated cluster.

use super::actions;
use super::plan::Theme;
use super::planted::Planted;
use super::tracked;
use super::universe::{Universe, VIP};
use ha_core::base::network::Network;
use ha_core::model::OnQuorumLoss;
use ha_core::model::check::{CheckClose, CheckKind};
use ha_core::model::{
    BINDINGS_MAX, Backend, CERTIFICATE_LIFETIME, Check, ClientLimit, ClusterConfig, Failback,
    Frontend, Group, GroupBalance, GroupMember, Journal, Persistence, Pin, PortRange, Protocol,
    Role, Server, VirtualIp,
};
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

/// Short, so that sticky sessions expire during a run.
pub const EXPIRE: Duration = Duration::from_secs(8);
/// Short, so that it elapses several times in a run.
pub const HOLD_DOWN: Duration = Duration::from_secs(2);
/// The first four clients, which the theme `grouped` pins to `server-1`.
pub const PINNED: Network = Network {
    address: IpAddr::V4(Ipv4Addr::new(10, 64, 0, 0)),
    prefix: 30,
};

/// [`EXPIRE`], or far longer if wall clocks are wrong, because the writer's clock drives expiry.
pub fn expire(universe: &Universe) -> Duration {
    match universe.planted {
        Planted::WallClockAhead => EXPIRE * 1000,
        _ => EXPIRE,
    }
}

/// The configuration and its file text. `weight` is that of the first server.
pub fn of(universe: &Universe, weight: u64) -> (ClusterConfig, String) {
    if let Some(site) = &universe.site {
        return (site.config.clone(), site.text.clone());
    }
    let mut config = ClusterConfig {
        hooks: Vec::new(),
        meshes: Vec::new(),
        consistency_checks: Vec::new(),
        triggers: match universe.theme {
            Theme::Once => actions::triggers(),
            _ => Vec::new(),
        },
        name: "simulated".to_owned(),
        virtual_ips: vec![VirtualIp {
            name: "print".to_owned(),
            address: VIP,
            prefix: 24,
            routing: Default::default(),
            floating: Default::default(),
        }],
        frontends: vec![frontend(universe)],
        backends: backends(universe, weight),
        groups: groups(universe),
        failback: Failback::Never,
        bindings_max: BINDINGS_MAX,
        certificate_lifetime: CERTIFICATE_LIFETIME,
        voter_timeout: Some(universe.voter_timeout()),
        on_quorum_loss: Default::default(),
        on_move: Default::default(),
        auto_rebalance: false,
        planned_timing: None,
        owner_probe: None,
        backup: None,
        directory: None,
        display_names: Default::default(),
        notifies: Vec::new(),
        journal: Journal::default(),
    };
    if universe.theme == Theme::Direct {
        let variant = universe.with(|s| s.direct.variant());
        variant.configure(universe, &mut config);
    }
    if universe.theme == Theme::StoppedUpgrade {
        // The old agent's record version cannot store this default.
        for backend in &mut config.backends {
            backend.avoid_hung = false;
        }
    }
    if let Some(setup) = universe.survivors {
        config.on_quorum_loss = OnQuorumLoss::Serve;
        // The wider subnet includes the nodes' addresses.
        config.virtual_ips[0].prefix = if setup.shares_network { 16 } else { 24 };
    }
    (config, file(universe, weight))
}

fn file(universe: &Universe, weight: u64) -> String {
    let mut text = format!(
        "[cluster]\nname = \"simulated\"\n[[virtual_ip]]\nname = \"print\"\naddress = \"{VIP}/24\"\n\
         [[frontend]]\nname = \"paragon\"\nvirtual_ip = \"print\"\nlisteners = [5012, \"5014-5019\", 5022]\nbackend = \"ts\"\n\
         [[backend]]\nname = \"ts\"\nbalance = \"roundrobin\"\npersistence = {{ by = \"client-ip\", expire = \"8s\", group = \"mfp\" }}\n\
         check = {{ tcp = 5022, inter = \"1s\", fall = 3, rise = 2 }}\n"
    );
    if universe.theme == Theme::OneWay {
        // A realistic size, which takes longer than a heartbeat on a low-bandwidth link.
        text.push_str(&"# who prints where, and why\n".repeat(900));
    }
    for node in servers(universe) {
        let weight = if node == 1 { weight } else { 1 };
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "[[backend.server]]\nname = \"server-{node}\"\nnode = \"node-{node}\"\nweight = {weight}"
        );
        if universe.slots_each > 0 {
            let _ = writeln!(text, "maxconn = {}", universe.slots_each);
        }
    }
    text
}

/// The nodes that are not witnesses.
fn servers(universe: &Universe) -> Vec<usize> {
    (1..=universe.size())
        .filter(|node| universe.with(|s| s.nodes[*node].role == Role::Server))
        .collect()
}

/// Whether the frontend uses a group of two backends, each on every second node.
fn is_grouped(universe: &Universe) -> bool {
    universe.theme == Theme::Grouped
}

fn groups(universe: &Universe) -> Vec<Group> {
    if !is_grouped(universe) {
        return Vec::new();
    }
    let member = |backend: &str| GroupMember {
        backend: backend.to_owned(),
        clients: Vec::new(),
        weight: 1,
    };
    vec![Group {
        name: "centres".to_owned(),
        balance: GroupBalance::Priority,
        hold_down: match universe.planted {
            Planted::SpillOverStays => HOLD_DOWN * 1000,
            _ => HOLD_DOWN,
        },
        members: vec![member("ts"), member("far")],
    }]
}

fn backends(universe: &Universe, weight: u64) -> Vec<Backend> {
    let whole = backend(universe, weight);
    if tracked::is_tracking(universe) {
        return vec![tracked::backend(&whole), whole];
    }
    if !is_grouped(universe) {
        return vec![whole];
    }
    let of = |name: &str, is_first: bool| {
        let every_second = whole.servers.iter().skip(usize::from(!is_first)).step_by(2);
        let pin = Pin {
            clients: vec![PINNED],
            server: "server-1".to_owned(),
        };
        Backend {
            name: name.to_owned(),
            servers: every_second.cloned().collect(),
            pins: if is_first { vec![pin] } else { Vec::new() },
            ..whole.clone()
        }
    };
    vec![of("ts", true), of("far", false)]
}

fn frontend(universe: &Universe) -> Frontend {
    let ports = [(5012, 5012), (5014, 5019), (5022, 5022)];
    Frontend {
        name: "paragon".to_owned(),
        virtual_ips: vec!["print".to_owned()],
        listeners: ports
            .map(|(first, last)| PortRange {
                protocol: Protocol::Tcp,
                first,
                last,
            })
            .to_vec(),
        backend: match is_grouped(universe) {
            true => "centres",
            false if tracked::is_tracking(universe) => tracked::FOLLOWERS,
            false => "ts",
        }
        .to_owned(),
        limit: ClientLimit::NONE,
        client_timeout: Duration::ZERO,
        keepalive: Duration::ZERO,
        ..Frontend::default()
    }
}

fn backend(universe: &Universe, weight: u64) -> Backend {
    let second = Duration::from_secs(1);
    let kind = CheckKind::Tcp {
        port: Some(5022),
        close: CheckClose::Rst,
    };
    let server = |node| Server {
        name: format!("server-{node}"),
        node: Some(format!("node-{node}")),
        weight: if node == 1 { weight as u16 } else { 1 },
        maxconn: universe.slots_each,
        slowstart: if is_grouped(universe) {
            2 * second
        } else {
            Duration::ZERO
        },
        ..Server::default()
    };
    Backend {
        name: "ts".to_owned(),
        persistence: Some(Persistence {
            expire: expire(universe),
            table: "mfp".to_owned(),
            ..Persistence::default()
        }),
        check: Some(Check {
            inter: second,
            fastinter: second,
            downinter: second,
            timeout: second,
            ..Check::of(kind)
        }),
        connect_timeout: 5 * second,
        server_timeout: Duration::ZERO,
        keepalive: Duration::ZERO,
        queue_timeout: 5 * second,
        retries: match universe.planted {
            Planted::LeavesAtFirstRefusal => 1,
            _ => 3,
        },
        servers: servers(universe).into_iter().map(server).collect(),
        ..Backend::default()
    }
}
