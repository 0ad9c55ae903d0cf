//! Converts a `virtual_server` (LVS) to frontends and a backend.

use super::Importer;
use super::checker::{CHECKERS, Inherited};
use super::line::{Handled, Ignored, Line, Outcome, Refusal, changed, refusal, replaced};
use super::parser::Entry;
use crate::draft::Backend;
use crate::findings::{LineId, MAIL};
use crate::position::OutputTable;
use crate::value::{IntoToml as _, Table, TableExt as _, Value};
use crate::vips::invalid_vip_reason;
use std::cmp::Reverse;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

/// The default of `persistence_timeout`.
const PERSISTENCE: Duration = Duration::from_secs(6 * 60);
/// The kernel's default for an idle UDP flow.
const UDP_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// The limit of `cluster.toml`. LVS allows 65535.
const WEIGHT_MAX: u32 = 256;

const IGNORED: &Ignored = &[
    (
        "ha_suspend omega warmup snmp_name ip_family hashed sh-fallback mh-fallback flag-1 \
         sorry_server_inhibit",
        "specific to LVS, which the agent does not use",
    ),
    ("nat_mask", "keepalived ignores this obsolete keyword"),
    ("smtp_alert", MAIL),
];

/// The settings that apply to all servers of a `virtual_server`.
struct Service<'a> {
    scheduler: &'a str,
    /// The method is DR or TUN, which cannot change the port.
    is_direct: bool,
    keeps_sessions: bool,
    /// `ops`: LVS balances each datagram, and keeps no flows.
    is_one_packet: bool,
    weight: u32,
    persistence: Option<Table>,
    checks: Inherited<'a>,
}

struct Server {
    at: LineId,
    keys: Table,
    /// `None` for the sorry server.
    weight: Option<u32>,
}

fn method(line: &mut Line<'_>, is_direct: &mut bool) -> Handled {
    match line.word()? {
        "NAT" => {
            *is_direct = false;
            return Ok(Outcome::Converted);
        }
        "DR" => {}
        // The options describe the tunnel, which a proxy does not need.
        "TUN" => drop(line.rest()),
        other => return Err(line.not_among(other, "NAT, DR or TUN")),
    }
    *is_direct = true;
    changed(
        "the agent connects to each server's own address, and replies pass through the VIP owner",
        "make the service listen on that address, and remove the virtual IP from the server's loopback or tunnel interface",
    )
}

fn scripts_refusal() -> Refusal {
    refusal(
        "scripts that every host runs when a server goes up or down are not imported",
        "use a `[[trigger]]`, which runs once in the cluster (docs/advanced/triggers.md); if the script stops keepalived to move the address, give the virtual IP a `check` instead",
    )
}

const SCHEDULERS: &str = "rr, wrr, lc, wlc, sed, nq, lblc, lblcr, twos, sh, mh, fo or ovf; keepalived uses wlc in place of a name that it does not know";

fn balance(scheduler: &str) -> Option<&'static str> {
    match scheduler {
        "rr" | "wrr" => Some("roundrobin"),
        "lc" | "wlc" | "sed" | "nq" | "lblc" | "lblcr" | "twos" => Some("leastconn"),
        "sh" | "mh" => Some("source"),
        "fo" | "ovf" => Some("first"),
        _ => None,
    }
}

impl<'a> Importer<'a> {
    pub(super) fn service(&mut self, line: &mut Line<'a>) -> Handled {
        let block = line.block();
        let protocol = block.iter().rfind(|entry| entry.word(0) == "protocol");
        let udp = protocol.is_none_or(|entry| entry.word(1).eq_ignore_ascii_case("udp"));
        let mut listeners = Vec::new();
        let name = match line.word()? {
            "group" => {
                let name = line.word()?;
                let group = self.lookup("virtual_server_group", name)?;
                self.each(group, |this, line| {
                    let address = line.keyword;
                    listeners.push(this.listener(line, address, udp)?);
                    Ok(Outcome::Converted)
                });
                if listeners.is_empty() {
                    let remedy = "list each address and port that clients connect to";
                    let why = refusal("the group has no usable address", remedy);
                    return Err(why.for_lack_in(self.header("virtual_server_group", name)));
                }
                format!("lvs-group-{name}")
            }
            address => {
                let listener = self.listener(line, address, udp)?;
                let name = format!("lvs-{address}-{}", listener.1);
                listeners.push(listener);
                name
            }
        };
        let mut service = Service {
            scheduler: "wlc",
            is_direct: false,
            keeps_sessions: false,
            is_one_packet: false,
            weight: 1,
            persistence: None,
            checks: Inherited::default(),
        };
        let is_server = |entry: &&Entry| ["real_server", "sorry_server"].contains(&entry.word(0));
        let settings = block.iter().filter(|entry| !is_server(entry));
        self.each(settings, |_, line| service.read(line));
        let mut servers = Vec::new();
        self.each(block.iter().filter(is_server), |this, line| {
            this.server(line, &service, &mut servers)
        });
        if servers.is_empty() {
            let message = "the virtual server has no real servers";
            return Err(
                refusal(message, "add a `real_server`, or remove the block").for_lack_in(line.at)
            );
        }
        if protocol.is_none() {
            let message = "`protocol` is not set, so the service uses UDP, as in keepalived 2";
            let remedy = "if clients use TCP, add `protocol TCP` and import again";
            self.ledger.advise(line.at, message, remedy);
        }
        let name = name + if udp { "-udp" } else { "" };
        let name = self.backend_names.allocate(&name);
        let table = OutputTable::Backend(name.clone());
        self.ledger.origin(table, line.at);
        let mut keys = Table::of("name", name.as_str());
        keys.set("balance", balance(service.scheduler).unwrap_or_default());
        if let Some(persistence) = service.persistence {
            keys.set("persistence", persistence);
        }
        if service.keeps_sessions {
            keys.set("on_down", "keep");
        } else {
            keys.set("on_down", "purge");
        }
        for (number, (virtual_ip, port)) in listeners.into_iter().enumerate() {
            let own = match number {
                0 => name.clone(),
                _ => self.backend_names.allocate(&name),
            };
            let listener: Value = match udp {
                true => format!("udp/{port}").into_toml(),
                false => port.into_toml(),
            };
            let mut frontend = Table::of("name", own);
            frontend.set("virtual_ip", virtual_ip);
            frontend.set("listeners", vec![listener]);
            frontend.set("backend", name.as_str());
            if udp && !service.is_one_packet {
                frontend.set(
                    "udp_timeout",
                    self.global.udp_timeout.unwrap_or(UDP_TIMEOUT),
                );
            }
            self.draft.frontends.push(frontend);
        }
        let servers = self.weighted(servers, service.scheduler);
        self.draft.backends.push(Backend {
            keys,
            servers,
            pins: Vec::new(),
        });
        changed(
            "servers will see the VIP owner's address instead of the client's",
            "if they need the client's address, see docs/advanced/client-addresses.md",
        )
    }

    /// Reads the port that follows `address`, and returns it with the name of the virtual IP.
    fn listener(
        &mut self,
        line: &mut Line<'a>,
        address: &str,
        udp: bool,
    ) -> Result<(String, u16), Refusal> {
        let remedy = "list each address and port that clients connect to";
        if address == "fwmark" {
            return Err(refusal("firewall marks are not supported", remedy));
        }
        let port = line.optional().and_then(|port| port.parse::<u16>().ok());
        let (Ok(address), Some(port @ 1..)) = (address.parse::<IpAddr>(), port) else {
            return Err(refusal("the address or port is missing or invalid", remedy));
        };
        if let Some(why) = invalid_vip_reason(address) {
            return Err(refusal(why, "use another address"));
        }
        if !self.vips.has(address) {
            let message = format!(
                "no instance has {address}: it becomes a virtual IP, whose ports without a frontend are refused"
            );
            let remedy = "remove it from the host's own addresses, and see `local_ports` in docs/advanced/floating-ip.md";
            self.ledger.advise(line.at, message, remedy);
        }
        let too_many = || {
            refusal(
                "the limit of 256 virtual IPs is exceeded",
                "remove some addresses",
            )
        };
        let ip = self.vips.find_or_add(address).ok_or_else(too_many)?;
        // The owner is unique, so that even an identical service is a conflict.
        let owner = format!("lvs {address}:{port} ({})", self.draft.backends.len());
        if self.vips.reserve(ip, udp, (port, port), &owner).is_err() {
            let message = "another service already uses this port";
            return Err(refusal(message, "remove one of them"));
        }
        Ok((self.vips.name(ip).to_owned(), port))
    }

    fn server(
        &mut self,
        line: &mut Line<'a>,
        service: &Service<'a>,
        servers: &mut Vec<Server>,
    ) -> Handled {
        let address: IpAddr = line.value()?;
        let port = line.optional_value::<u16>()?.filter(|port| *port > 0);
        let is_sorry = line.keyword == "sorry_server";
        if is_sorry && servers.iter().any(|server| server.weight.is_none()) {
            return Err(refusal("the sorry server is set twice", "remove one"));
        }
        self.servers.push((line.at, address));
        let mut keys = match is_sorry {
            true => Table::of("name", "sorry"),
            false => Table::of("name", format!("server-{}", servers.len() + 1)),
        };
        match self.request.nodes.iter().find(|n| n.address == address) {
            Some(node) => keys.set("node", node.name.as_str()),
            None => keys.set("address", address.to_string()),
        }
        let (mut weight, mut is_direct) = (service.weight, service.is_direct);
        let (mut checks, mut limit) = (service.checks, 0_u32);
        let block = if is_sorry { &[][..] } else { line.block() };
        let is_checker = |entry: &&Entry| CHECKERS.contains(&entry.word(0));
        self.each(block.iter().filter(|e| !is_checker(e)), |_, line| {
            match line.keyword {
                "weight" => weight = line.value::<u16>()?.into(),
                "lvs_method" => return method(line, &mut is_direct),
                "uthreshold" => {
                    limit = line.value()?;
                    let message = "when all servers are full, clients wait in a queue instead of being refused";
                    return changed(message, "shorten `queue_timeout` if they must not wait");
                }
                "lthreshold" => {
                    line.value::<u32>()?;
                    return replaced("a full server gets clients as soon as one has left", "");
                }
                "inhibit_on_failure" => {
                    if line.switch()? == service.keeps_sessions {
                        return Ok(Outcome::Converted);
                    }
                    return Err(refusal(
                        "`inhibit_on_failure` is supported only for all servers of a service",
                        "set it on the `virtual_server` instead, or remove it",
                    ));
                }
                "notify_up" | "notify_down" => return Err(scripts_refusal()),
                _ => return checks.read(line, IGNORED),
            }
            Ok(Outcome::Converted)
        });
        // Without a port, a server gets the one that the client connected to.
        if let Some(port) = port.filter(|_| !is_direct) {
            keys.set("port", port);
        }
        if limit > 0 {
            keys.set("maxconn", limit);
        }
        if is_sorry {
            keys.set("backup", true);
        } else {
            let checkers = block.iter().filter(is_checker);
            keys.merge(&self.checkers(checkers, checks, address, port));
        }
        servers.push(Server {
            at: line.at,
            keys,
            weight: (!is_sorry).then_some(weight),
        });
        Ok(Outcome::Converted)
    }

    /// Runs after all services, because each of them can add a virtual IP.
    pub(super) fn refuse_servers_on_vips(&mut self) {
        for (at, address) in self.servers.iter().filter(|(_, ip)| self.vips.has(*ip)) {
            let message = format!("{address} is a virtual IP, which moves between nodes");
            let remedy = "give the server and the service different addresses";
            self.ledger.refuse(*at, message, remedy);
        }
    }

    /// Expresses the weights as the scheduler uses them: as shares, as an order or not at all.
    fn weighted(&mut self, mut servers: Vec<Server>, scheduler: &str) -> Vec<Table> {
        let is_order = balance(scheduler) == Some("first");
        if is_order {
            servers.sort_by_key(|server| Reverse(server.weight));
        }
        let highest = servers.iter().filter_map(|server| server.weight).max();
        let divisor = highest.unwrap_or_default().div_ceil(WEIGHT_MAX).max(1);
        let mut previous = None;
        for server in &mut servers {
            let Some(weight) = server.weight else {
                continue;
            };
            if weight == 0 {
                server.keys.set("weight", weight);
            } else if is_order {
                if previous.replace(weight) == Some(weight) {
                    let message =
                        "of servers with the same weight, the first in the file is preferred";
                    let remedy = "put the server that has the clients today first";
                    self.ledger.advise(server.at, message, remedy);
                }
                if scheduler == "ovf" {
                    let limit = server.keys.get("maxconn").and_then(Value::as_integer);
                    if limit.is_none_or(|limit| limit > i64::from(weight)) {
                        server.keys.set("maxconn", weight);
                    }
                }
            } else if !["rr", "lc"].contains(&scheduler) {
                if !weight.is_multiple_of(divisor) {
                    let message = format!("weights are scaled to at most {WEIGHT_MAX} and rounded");
                    self.ledger.note(server.at, message);
                }
                if weight.div_ceil(divisor) != 1 {
                    server.keys.set("weight", weight.div_ceil(divisor));
                }
            }
        }
        servers.into_iter().map(|server| server.keys).collect()
    }
}

impl<'a> Service<'a> {
    fn read(&mut self, line: &mut Line<'a>) -> Handled {
        let default = || Table::of("expire", PERSISTENCE);
        match line.keyword {
            "lb_algo" | "lvs_sched" => {
                let scheduler = line.word()?;
                let balance =
                    balance(scheduler).ok_or_else(|| line.not_among(scheduler, SCHEDULERS))?;
                self.scheduler = scheduler;
                if !["rr", "wrr", "lc", "wlc", "fo"].contains(&scheduler) {
                    let message = format!(
                        "the closest algorithm is `{balance}`, which can choose another server than `{scheduler}`"
                    );
                    return changed(message, "see docs/concepts/balancing.md#methods");
                }
            }
            "lb_kind" | "lvs_method" => return method(line, &mut self.is_direct),
            "persistence_timeout" => {
                let seconds = line.optional_value::<u32>()?;
                let expire = seconds.map_or(PERSISTENCE, |s| Duration::from_secs(s.into()));
                if expire.is_zero() {
                    return Ok(Outcome::NoEffect("0 means no persistence"));
                }
                if expire > crate::value::TIMER_MAX {
                    return Err(line.invalid(&expire.as_secs().to_string()));
                }
                (self.persistence.get_or_insert_with(default)).set("expire", expire);
            }
            "persistence_granularity" => {
                let word = line.word()?;
                let mask = word
                    .parse::<Ipv4Addr>()
                    .map(ha_core::base::network::netmask_prefix);
                let (key, bits) = match (mask, word.parse::<u32>()) {
                    (Ok(Some(bits @ 1..)), _) => ("mask", u32::from(bits)),
                    (_, Ok(bits @ 1..=128)) => ("mask6", bits),
                    _ => return Err(line.invalid(word)),
                };
                self.persistence.get_or_insert_with(default).set(key, bits);
            }
            "protocol" => {
                let word = line.word()?;
                if !["TCP", "UDP"].contains(&word.to_ascii_uppercase().as_str()) {
                    return Err(line.not_among(word, "TCP or UDP"));
                }
            }
            "weight" => self.weight = line.value::<u16>()?.into(),
            "inhibit_on_failure" => self.keeps_sessions = line.switch()?,
            "quorum" | "hysteresis" => {
                if line.value::<u32>()? > u32::from(line.keyword == "quorum") {
                    return Err(refusal(
                        "a backend serves while any server is up, whatever their total weight",
                        "remove the line if that is acceptable",
                    ));
                }
                return Ok(Outcome::NoEffect("this is the default"));
            }
            "ops" => {
                self.is_one_packet = line.switch()?;
                if !self.is_one_packet {
                    return Ok(Outcome::NoEffect("this is the default"));
                }
                let message = "all datagrams from one client port go to the same server";
                return replaced(message, "shorten `udp_timeout` to rebalance sooner");
            }
            "sh-port" | "mh-port" | "flag-2" => {
                let message = "the hash covers the client's address, but not its port";
                return replaced(
                    message,
                    "use `roundrobin` to spread one client's connections",
                );
            }
            "persistence_engine" | "sorry_server_lvs_method" | "flag-3" => {
                let message = "the agent has no equivalent for this setting";
                return Err(refusal(
                    message,
                    "remove it if the service does not need it",
                ));
            }
            "quorum_up" | "quorum_down" => return Err(scripts_refusal()),
            _ => return self.checks.read(line, IGNORED),
        }
        Ok(Outcome::Converted)
    }
}
