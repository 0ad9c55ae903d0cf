//! The changes, clients, moves and failovers of one round. Each step panics if it has no effect.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use ha_bench::{crowd, echo};
use ha_tests::cluster::{Backend, Cluster, Config, Frontend, Plan, Server};
use ha_tests::system::System as _;
use ha_tests::{sys, wait};
use serde::Serialize;

const PORT: u16 = 5022;
const RENAMED_PORT: u16 = 5023;
const BOUND: Duration = Duration::from_secs(60);
const CONCURRENT_CLIENTS: usize = 32;

/// The work of one round.
#[derive(Clone, Copy)]
pub struct Size {
    pub changes: u32,
    pub clients: u32,
    pub servers: u32,
}

#[derive(Clone, Copy, Default, Serialize)]
pub struct Totals {
    pub changes: u32,
    pub clients: u32,
    pub moves: u32,
    pub failovers: u32,
}

pub struct Workload {
    pub cluster: Cluster,
    pub totals: Totals,
    size: Size,
}

impl Workload {
    pub fn start(size: Size) -> Workload {
        let cluster = Cluster::form(Plan {
            sample_servers: false,
            config: config(0, size.servers),
            ..Plan::beside_others()
        });
        let client = cluster.topology().client(1);
        client.sh(&format!("ip route add local {} dev lo", crowd::NETWORK));
        for node in cluster.topology().nodes() {
            node.sh(&format!(
                "ip route add {} via {}",
                crowd::NETWORK,
                client.ip4()
            ));
            let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT));
            sys::in_netns(node.namespace(), || echo::serve(address, 1))
                .and_then(|served| served)
                .expect("the server listens");
        }
        Workload {
            cluster,
            totals: Totals::default(),
            size,
        }
    }

    /// Each node owns the VIP in every third round.
    pub fn round(&mut self, number: u32) {
        let owner = (number % 3 + 1) as u8;
        self.move_to(owner);
        for _ in 0..self.size.changes {
            self.change(owner);
        }
        self.connect_clients(owner);
        self.fail_over(number.is_multiple_of(2));
    }

    fn move_to(&mut self, node: u8) {
        if self.healthy_owner() == node {
            self.move_to(self.cluster.other_than(node));
        }
        self.cluster.make_owner(node, BOUND);
        self.totals.moves += 1;
    }

    fn change(&mut self, owner: u8) {
        self.totals.changes += 1;
        let file = self
            .cluster
            .write_config(&config(self.totals.changes, self.size.servers));
        wait::until("the change to be applied", BOUND, || {
            self.cluster
                .cli_at(owner, &["apply", "--yes", &file], BOUND)
                .ok()
        });
    }

    fn connect_clients(&mut self, owner: u8) {
        let clients = self.totals.clients..self.totals.clients + self.size.clients;
        let to = self.cluster.address_on(PORT);
        let crowd = sys::in_netns(self.cluster.topology().client(1).namespace(), || {
            crowd::visit(clients, to, CONCURRENT_CLIENTS, false, |_| {})
        });
        let answered = crowd.expect("the client's namespace exists").answered;
        assert_eq!(answered, self.size.clients, "clients got no answer");
        self.totals.clients += answered;
        let status = wait::until("the status", BOUND, || self.cluster.status_at(owner));
        assert!(status.bindings > 0, "the clients got no sticky sessions");
    }

    /// Freezes or partitions the VIP owner. A restart would hide its leaks.
    fn fail_over(&mut self, by_freezing: bool) {
        let (cluster, owner) = (&self.cluster, self.healthy_owner());
        if by_freezing {
            cluster.freeze(owner);
            cluster.wait_for_other_owner(owner, BOUND);
            cluster.thaw(owner);
        } else {
            cluster.topology().cut_from_peers(owner);
            cluster.wait_for_other_owner(owner, BOUND);
            cluster.topology().heal();
        }
        self.totals.failovers += 1;
    }

    /// Waits until all nodes vote and a server is up, and returns the VIP owner.
    fn healthy_owner(&self) -> u8 {
        wait::until("the cluster to be healthy", BOUND, || {
            let owner = self.cluster.wait_for_owner(BOUND);
            let status = self.cluster.status_at(owner)?;
            let is_healthy = status.tolerated_failures_with_quorum() == Some(1)
                && status.server("server-1") == "UP";
            is_healthy
                .then_some(owner)
                .ok_or_else(|| format!("{:?}", status.nodes))
        })
    }
}

/// A sticky service for the clients, and one whose names are new in each `version`.
fn config(version: u32, servers: u32) -> Config {
    let mut config = Config::simple(PORT, &[1, 2, 3]);
    config.backends[0].settings += "persistence = { by = \"client-ip\", expire = \"2s\" }\n";
    // The smallest limit, so that the connection history fills up early.
    config.further = "\n[cluster.history]\nsize = \"1M\"\n".to_owned();
    // Comments make the log entry large at little cost in processor time.
    config.further += &format!("{:#<99}\n", "").repeat(1000);
    let name = format!("service-{version:07}");
    let server = |index| Server {
        name: format!("{name}-{index}"),
        settings: format!(
            "node = \"node-{}\"\nport = {}\n",
            index % 3 + 1,
            20_000 + index
        ),
    };
    config.backends.push(Backend {
        name: name.clone(),
        settings: String::new(),
        servers: (0..servers).map(server).collect(),
    });
    config.frontends.push(Frontend {
        name: format!("to-{name}"),
        listeners: RENAMED_PORT.to_string(),
        backend: name,
        settings: String::new(),
    });
    config
}
