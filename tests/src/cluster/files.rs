//! Describes a test cluster ([`Plan`]) and generates its `agent.toml` and `cluster.toml`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use super::programs::{agent_program, cli_program};
use super::{AGENT_PORT, Timing};
use crate::netns::Storage;
use crate::netns::{Family, Machine, ROUTED_VIP4, ROUTED_VIP6, VIP4};
use crate::servers::PRINT_PORTS;
use crate::turn::Turn;

/// The setting of a direct frontend.
pub const DIRECT: &str = "forward = \"direct\"\n";

#[derive(Clone, Debug)]
pub struct Plan {
    /// [`Turn::Alone`] by default, so that a measuring test cannot forget it.
    pub turn: Turn,
    pub storage: Storage,
    pub family: Family,
    pub nodes: u8,
    /// The size of the initial cluster. The other nodes can join later.
    pub first_members: u8,
    pub clients: u8,
    pub witnesses: Vec<u8>,
    /// The site of each node. If empty, all machines share one subnet.
    pub sites: Vec<u8>,
    /// `auto`, `nftables` or `lifetime`.
    pub fence: &'static str,
    /// `kernel`, `packet`, or `bind` for addresses that the machines have already.
    pub vip: &'static str,
    /// The measuring client uses the first of these sample server ports.
    pub ports: Vec<u16>,
    /// If `false`, the test starts real servers.
    pub sample_servers: bool,
    pub config: Config,
    /// Extra text for a node's `agent.toml`. `{dir}` is replaced by the machine's directory.
    pub agent_says: BTreeMap<u8, String>,
    /// Environment of each agent; `{dir}` becomes the directory of its machine.
    pub agent_env: Vec<(String, String)>,
    /// Extra lines for each `agent.toml`.
    pub agent_lines: &'static str,
    /// The agents have only the privileges of the shipped systemd unit.
    pub as_service: bool,
    /// The directory with the programs of a release. `None` uses those under test.
    pub release: Option<PathBuf>,
}

impl Default for Plan {
    /// Three nodes with sample servers on the print ports, and one client.
    fn default() -> Plan {
        Plan {
            turn: Turn::Alone,
            storage: Storage::Memory,
            family: Family::Four,
            nodes: 3,
            first_members: 3,
            clients: 1,
            witnesses: vec![],
            sites: vec![],
            fence: "auto",
            vip: "kernel",
            ports: PRINT_PORTS.to_vec(),
            sample_servers: true,
            config: Config::print(&[1, 2, 3]),
            agent_says: BTreeMap::new(),
            agent_env: vec![],
            agent_lines: "",
            as_service: false,
            release: None,
        }
    }
}

impl Plan {
    /// For tests without a tight time limit.
    pub fn beside_others() -> Plan {
        Plan {
            turn: Turn::BesideOthers,
            ..Plan::default()
        }
    }

    pub fn on_disk(mut self) -> Plan {
        self.storage = Storage::Disk;
        self
    }

    pub fn in_family(mut self, family: Family) -> Plan {
        self.family = family;
        self.config.virtual_ips = vec![family.vip()];
        self
    }

    /// One node for each entry of `sites`, and a routed VIP in the plan's family.
    pub fn routed(mut self, sites: &[u8]) -> Plan {
        self.sites = sites.to_vec();
        self.nodes = sites.len() as u8;
        self.first_members = self.nodes;
        self.config.virtual_ips = vec![match self.family {
            Family::Four => format!("{ROUTED_VIP4}/32"),
            Family::Six => format!("{ROUTED_VIP6}/128"),
        }];
        self.config.vip_settings += "routed = true\n";
        self
    }

    pub fn timed(timing: Timing) -> Plan {
        Plan {
            config: Config {
                timing,
                ..Config::print(&[1, 2, 3])
            },
            ..Plan::default()
        }
    }

    pub fn agent_program(&self) -> String {
        self.released("ha-agent").unwrap_or_else(agent_program)
    }

    pub fn cli_program(&self) -> String {
        self.released("ha-cli").unwrap_or_else(cli_program)
    }

    fn released(&self, program: &str) -> Option<String> {
        Some(self.release.as_ref()?.join(program).display().to_string())
    }

    pub fn members(&self) -> std::ops::RangeInclusive<u8> {
        1..=self.first_members
    }

    pub fn role(&self, number: u8) -> &'static str {
        if self.witnesses.contains(&number) {
            "witness"
        } else {
            "server"
        }
    }

    pub fn environment(&self, machine: &Machine) -> Vec<(String, String)> {
        let dir = machine.dir().to_string_lossy();
        self.agent_env
            .iter()
            .map(|(key, value)| (key.clone(), value.replace("{dir}", &dir)))
            .collect()
    }

    pub fn vip(&self) -> IpAddr {
        let text = self.config.virtual_ips[0]
            .split('/')
            .next()
            .expect("split gives one part");
        text.parse().expect("a virtual IP is an address")
    }
}

#[derive(Clone, Debug)]
pub struct Agent {
    pub name: String,
    pub data_dir: PathBuf,
    pub listen: String,
    /// `kernel`, `packet` or `bind`.
    pub vip: &'static str,
    /// `auto`, `nftables` or `lifetime`.
    pub fence: &'static str,
    /// `server` or `witness`.
    pub role: &'static str,
    pub interface: &'static str,
    /// Proxy threads. `None` uses the agent's default.
    pub workers: Option<usize>,
    /// Extra TOML lines.
    pub further: &'static str,
}

impl Agent {
    pub fn of(machine: &Machine, plan: &Plan) -> Agent {
        Agent {
            name: machine.name.clone(),
            data_dir: machine.dir().join("data"),
            listen: SocketAddr::new(machine.ip(), AGENT_PORT).to_string(),
            vip: plan.vip,
            fence: plan.fence,
            role: plan.role(machine.number),
            interface: "eth0",
            workers: None,
            further: plan.agent_lines,
        }
    }

    pub fn to_toml(&self) -> String {
        let Agent {
            name,
            listen,
            vip,
            fence,
            role,
            interface,
            ..
        } = self;
        let mut text = format!(
            "name = \"{name}\"\ndata_dir = \"{}\"\nlisten = \"{listen}\"\n",
            self.data_dir.display()
        );
        let _ = writeln!(
            text,
            "interface = \"{interface}\"\nvip = \"{vip}\"\nfence = \"{fence}\"\nrole = \"{role}\""
        );
        if let Some(workers) = self.workers {
            let _ = writeln!(text, "workers = {workers}");
        }
        text + self.further
    }
}

#[derive(Clone, Debug)]
pub struct Config {
    pub timing: Timing,
    /// Overrides the failover timeout, such as `1600ms`.
    pub failover_timeout: Option<&'static str>,
    /// How long an unreachable voter keeps its vote, such as `10s`.
    pub voter_timeout: Option<&'static str>,
    /// `stop` or `serve`.
    pub on_quorum_loss: Option<&'static str>,
    pub auto_rebalance: Option<bool>,
    /// Addresses with their prefix length; named `print`, `print-2`, ...
    pub virtual_ips: Vec<String>,
    /// Extra TOML lines for each virtual IP.
    pub vip_settings: String,
    pub frontends: Vec<Frontend>,
    pub backends: Vec<Backend>,
    /// Extra TOML tables, such as groups.
    pub further: String,
}

#[derive(Clone, Debug)]
pub struct Frontend {
    pub name: String,
    /// In TOML syntax: `5012, "5014-5019"`.
    pub listeners: String,
    pub backend: String,
    /// Extra TOML lines, such as `mode`.
    pub settings: String,
}

#[derive(Clone, Debug)]
pub struct Backend {
    pub name: String,
    /// Extra TOML lines, such as `balance`.
    pub settings: String,
    pub servers: Vec<Server>,
}

#[derive(Clone, Debug)]
pub struct Server {
    pub name: String,
    /// Extra TOML lines, such as `weight`.
    pub settings: String,
}

impl Config {
    /// The print system: all of its ports share one stick table.
    pub fn print(nodes: &[u8]) -> Config {
        let frontends = [
            ("paragon", "5012, \"5014-5019\", 5022"),
            ("terminals", "\"50808-50809\""),
        ];
        let frontend = |(name, listeners): (&str, &str)| Frontend {
            name: name.into(),
            listeners: listeners.into(),
            backend: "terminal-servers".into(),
            settings: String::new(),
        };
        let settings = "balance = \"roundrobin\"\n\
             persistence = { by = \"client-ip\", expire = \"30m\", table = \"mfp\" }\n\
             check = { tcp = 5022, inter = \"1s\", fall = 3, rise = 2 }\n";
        Config {
            timing: Timing::default(),
            failover_timeout: None,
            voter_timeout: None,
            on_quorum_loss: None,
            auto_rebalance: None,
            virtual_ips: vec![format!("{VIP4}/24")],
            vip_settings: String::new(),
            frontends: frontends.into_iter().map(frontend).collect(),
            backends: vec![Backend::on_nodes("terminal-servers", settings, nodes)],
            further: String::new(),
        }
    }

    /// Forwards one port to the same port on these nodes, with health checks.
    pub fn simple(port: u16, nodes: &[u8]) -> Config {
        let settings = format!(
            "balance = \"roundrobin\"\ncheck = {{ tcp = {port}, inter = \"1s\", fall = 3, rise = 2 }}\n"
        );
        Config {
            timing: Timing::default(),
            failover_timeout: None,
            voter_timeout: None,
            on_quorum_loss: None,
            auto_rebalance: None,
            virtual_ips: vec![format!("{VIP4}/24")],
            vip_settings: String::new(),
            frontends: vec![Frontend {
                name: "front".into(),
                listeners: port.to_string(),
                backend: "back".into(),
                settings: String::new(),
            }],
            backends: vec![Backend::on_nodes("back", &settings, nodes)],
            further: String::new(),
        }
    }

    /// Like [`Config::simple`], in direct mode.
    pub fn direct(port: u16, nodes: &[u8]) -> Config {
        let mut config = Config::simple(port, nodes);
        config.frontends[0].settings = DIRECT.into();
        config
    }

    /// The TCP and UDP ports of the direct frontends.
    pub fn direct_ports(&self) -> Vec<u16> {
        let frontends = self
            .frontends
            .iter()
            .filter(|f| f.settings.contains(DIRECT));
        let ports = |listener: &str| {
            let range = listener.trim_matches(|c: char| !c.is_ascii_digit());
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            first.parse().expect("a port")..=last.parse().expect("a port")
        };
        let listeners = frontends.flat_map(|f| f.listeners.split(','));
        listeners.flat_map(ports).collect()
    }

    pub fn to_toml(&self) -> String {
        let timing = self.timing.word();
        let mut text = format!("[cluster]\nname = \"test\"\ntiming = \"{timing}\"\n");
        if let Some(failover_timeout) = self.failover_timeout {
            let _ = writeln!(text, "promise = \"{failover_timeout}\"");
        }
        if let Some(policy) = self.on_quorum_loss {
            let _ = writeln!(text, "on_quorum_loss = \"{policy}\"");
        }
        if let Some(is_on) = self.auto_rebalance {
            let _ = writeln!(text, "auto_rebalance = {is_on}");
        }
        if let Some(timeout) = self.voter_timeout {
            let _ = writeln!(text, "voter_timeout = \"{timeout}\"");
        }
        for (index, address) in self.virtual_ips.iter().enumerate() {
            let name = if index == 0 {
                "print".into()
            } else {
                format!("print-{}", index + 1)
            };
            let _ = write!(
                text,
                "\n[[virtual_ip]]\nname = \"{name}\"\naddress = \"{address}\"\n"
            );
            text += &self.vip_settings;
        }
        for Frontend {
            name,
            listeners,
            backend,
            settings,
        } in &self.frontends
        {
            let _ = write!(
                text,
                "\n[[frontend]]\nname = \"{name}\"\nvirtual_ip = \"print\"\n"
            );
            let _ = write!(
                text,
                "listeners = [{listeners}]\nbackend = \"{backend}\"\n{settings}"
            );
        }
        for Backend {
            name,
            settings,
            servers,
        } in &self.backends
        {
            let _ = write!(text, "\n[[backend]]\nname = \"{name}\"\n{settings}");
            for Server { name, settings } in servers {
                let _ = write!(text, "\n[[backend.server]]\nname = \"{name}\"\n{settings}");
            }
        }
        text + &self.further
    }
}

impl Backend {
    /// `server-N` on `node-N`, weight 1.
    pub fn on_nodes(name: &str, settings: &str, nodes: &[u8]) -> Backend {
        let server = |node: &u8| Server {
            name: format!("server-{node}"),
            settings: format!("node = \"node-{node}\"\nweight = 1\n"),
        };
        Backend {
            name: name.into(),
            settings: settings.into(),
            servers: nodes.iter().map(server).collect(),
        }
    }
}
