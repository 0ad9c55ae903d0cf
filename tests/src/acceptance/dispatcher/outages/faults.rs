//! The table of faults: how each is caused and repaired, and what must be reported.

use super::NODES;
use super::reports::{Health, Service};
use crate::acceptance::SOON;
use crate::acceptance::dispatcher::site::{SPOC, Site};
use crate::netns::{MANY_CLIENTS, Machine};
use crate::process::must;
use crate::system::System as _;

/// The nodes, by their role just before a fault.
#[derive(Clone, Copy)]
pub(super) struct Roles {
    pub(super) owner: u8,
    pub(super) standby: u8,
    pub(super) other: u8,
}

impl Roles {
    pub(super) const fn around(owner: u8) -> Roles {
        Roles {
            owner,
            standby: owner % 3 + 1,
            other: (owner + 1) % 3 + 1,
        }
    }

    /// Replaces `{owner}` and `{standby}` by node numbers.
    pub(super) fn fill(self, text: &str) -> String {
        text.replace("{owner}", &self.owner.to_string())
            .replace("{standby}", &self.standby.to_string())
    }
}

pub(super) struct Fault {
    pub(super) name: &'static str,
    pub(super) inject: fn(&mut Site, Roles),
    pub(super) repair: fn(&mut Site, Roles),
    /// The nodes that the administrator can still ask.
    pub(super) observers: fn(Roles) -> Vec<u8>,
    pub(super) service: Service,
    pub(super) health: Health,
    /// The severity of the alert, and a part of its text.
    pub(super) alert: (&'static str, &'static str),
    /// A part of the notice after the repair. A fault that a handover has ended has none.
    pub(super) recovery: Option<&'static str>,
}

/// A node that clients could not reach is rarely tried again before its agent restarts, so the faults
/// of one VIP owner come before those that restart agents, and the faults of all nodes come last.
pub(super) const FAULTS: [Fault; 16] = [
    Fault {
        name: "a firewall on the VIP owner drops one port",
        inject: |site, r| firewall(site, r.owner, "tcp dport 5012 drop"),
        repair: |site, r| firewall(site, r.owner, ""),
        observers: all,
        service: Service::Full,
        health: Health::Ok,
        alert: ("warning", "firewall on node-{owner}"),
        recovery: None,
    },
    Fault {
        name: "the nodes use jumbo frames, and the VIP owner's switch port does not",
        inject: |site, r| {
            set_mtu(site, "9000");
            set_port_mtu(site, site.cluster.machine(r.owner), "1500");
        },
        repair: |site, _| set_mtu(site, "1500"),
        observers: |r| vec![r.standby, r.other],
        // The VIP moves, but the server behind that port still loses large packets.
        service: Service::Partial,
        health: Health::Warning,
        alert: ("warning", "MTU"),
        recovery: Some("the virtual IPs are reachable again"),
    },
    Fault {
        name: "a Spooler Controller stops",
        inject: |site, r| site.stop_spooler(r.standby, true),
        repair: |site, r| site.stop_spooler(r.standby, false),
        observers: all,
        service: Service::Full,
        health: Health::Warning,
        alert: ("warning", "terminal-servers/"),
        recovery: Some(" is UP"),
    },
    Fault {
        name: "every Terminal Server stops",
        inject: |site, _| site.webs.iter_mut().for_each(|web| web.stop()),
        repair: |site, _| {
            for (web, node) in site.webs.iter_mut().zip(NODES) {
                web.begin(site.cluster.machine(node));
            }
        },
        observers: all,
        service: Service::None,
        health: Health::Critical,
        alert: ("crit", "backend terminal-servers"),
        recovery: Some("backend terminal-servers has a usable server"),
    },
    Fault {
        name: "a hook cannot update its file",
        inject: |site, r| shell(site, r.standby, "rm spoc.conf && mkdir spoc.conf"),
        repair: |site, r| {
            shell(site, r.standby, "rmdir spoc.conf");
            std::fs::write(site.spoc(r.standby, "spoc.conf"), SPOC).expect("spoc.conf");
        },
        observers: all,
        service: Service::Full,
        health: Health::Warning,
        alert: ("warning", "spoc-knows-management"),
        recovery: Some("no longer reports a failure"),
    },
    Fault {
        name: "a standby's agent crashes",
        inject: |site, r| {
            site.cluster.kill_process(r.standby);
        },
        repair: |site, r| site.cluster.start_agent(r.standby),
        observers: |r| vec![r.owner, r.other],
        service: Service::Full,
        health: Health::Warning,
        alert: ("warning", "node-{standby} is unreachable: check"),
        recovery: Some("node-{standby} is reachable again"),
    },
    Fault {
        name: "a standby's cable is pulled",
        inject: |site, r| {
            site.cluster.machine(r.standby).unplug();
        },
        repair: |site, r| site.cluster.machine(r.standby).plug(),
        observers: |r| vec![r.owner, r.other],
        service: Service::Full,
        health: Health::Warning,
        alert: ("warning", "node-{standby} is unreachable: check"),
        recovery: Some("node-{standby} is reachable again"),
    },
    Fault {
        name: "the VIP owner's agent hangs",
        inject: |site, r| {
            site.cluster.freeze(r.owner);
        },
        repair: |site, r| site.cluster.thaw(r.owner),
        observers: |r| vec![r.standby, r.other],
        service: Service::Full,
        health: Health::Warning,
        alert: ("warning", "node-{owner} is unreachable: check"),
        recovery: Some("node-{owner} is reachable again"),
    },
    Fault {
        name: "the VIP owner loses power",
        inject: |site, r| power_off(site, &[r.owner]),
        repair: |site, r| site.power_on(r.owner),
        observers: |r| vec![r.standby, r.other],
        service: Service::Full,
        health: Health::Warning,
        alert: ("warning", "node-{owner} is unreachable: check"),
        recovery: Some("node-{owner} is reachable again"),
    },
    Fault {
        name: "both standbys lose power",
        inject: |site, r| power_off(site, &[r.standby, r.other]),
        repair: |site, r| {
            [r.standby, r.other]
                .into_iter()
                .for_each(|n| site.power_on(n))
        },
        observers: |r| vec![r.owner],
        service: Service::None,
        health: Health::Critical,
        alert: ("crit", "quorum"),
        recovery: Some("quorum restored"),
    },
    Fault {
        name: "the VIP owner and a standby lose power",
        inject: |site, r| power_off(site, &[r.owner, r.standby]),
        repair: |site, r| {
            [r.owner, r.standby]
                .into_iter()
                .for_each(|n| site.power_on(n))
        },
        observers: |r| vec![r.other],
        service: Service::None,
        health: Health::Critical,
        alert: ("crit", "quorum"),
        recovery: Some("quorum restored"),
    },
    Fault {
        name: "the nodes cannot reach each other",
        inject: |site, _| {
            let topology = site.cluster.topology();
            NODES.into_iter().for_each(|n| topology.cut_from_peers(n));
        },
        repair: |site, _| site.cluster.topology().heal(),
        observers: all,
        service: Service::None,
        health: Health::Critical,
        alert: ("crit", "quorum"),
        recovery: Some("quorum restored"),
    },
    Fault {
        name: "the VIP owner has no route to the devices",
        inject: |site, r| route(site, r.owner, "del"),
        repair: |site, r| route(site, r.owner, "add"),
        observers: all,
        service: Service::Full,
        health: Health::Ok,
        alert: ("warning", "route"),
        recovery: None,
    },
    Fault {
        name: "no node has a route to the devices",
        inject: |site, _| NODES.into_iter().for_each(|n| route(site, n, "del")),
        repair: |site, _| NODES.into_iter().for_each(|n| route(site, n, "add")),
        observers: all,
        service: Service::None,
        health: Health::Critical,
        alert: ("crit", "route"),
        recovery: Some("the virtual IPs are reachable again"),
    },
    Fault {
        name: "a firewall on every node drops one port",
        inject: |site, _| {
            for node in NODES {
                firewall(site, node, "tcp dport 5012 drop");
            }
        },
        repair: |site, _| NODES.into_iter().for_each(|n| firewall(site, n, "")),
        observers: all,
        service: Service::None,
        health: Health::Critical,
        alert: ("crit", "firewall"),
        recovery: Some("the virtual IPs are reachable again"),
    },
    Fault {
        name: "the nodes use jumbo frames, and no switch port does",
        inject: |site, _| {
            set_mtu(site, "9000");
            for node in NODES {
                set_port_mtu(site, site.cluster.machine(node), "1500");
            }
        },
        repair: |site, _| set_mtu(site, "1500"),
        observers: all,
        service: Service::None,
        health: Health::Critical,
        alert: ("crit", "MTU"),
        recovery: Some("the virtual IPs are reachable again"),
    },
];

fn all(_: Roles) -> Vec<u8> {
    NODES.to_vec()
}

/// Runs a script in the node's directory.
fn shell(site: &Site, node: u8, script: &str) {
    let machine = site.cluster.machine(node);
    let script = format!("cd {} && {script}", machine.dir().display());
    let done = machine.run(&["sh", "-c", &script], SOON).ok();
    done.unwrap_or_else(|why| panic!("{script}: {why}"));
}

fn power_off(site: &mut Site, nodes: &[u8]) {
    // Both cables go first, so that the cluster cannot adapt to one loss before the next.
    for &node in nodes {
        site.cluster.machine(node).unplug();
    }
    for &node in nodes {
        site.cluster.kill_machine(node);
    }
}

/// Replaces the node's firewall by one input rule for the VIP, or removes it.
fn firewall(site: &Site, node: u8, rule: &str) {
    let vip = site.cluster.plan.vip();
    let table = match rule {
        "" => String::new(),
        rule => format!(
            "table inet site {{ chain input {{ type filter hook input priority 0; ip daddr {vip} {rule}; }}; }}"
        ),
    };
    let script = format!("nft 'table inet site; delete table inet site; {table}'");
    shell(site, node, &script);
}

fn route(site: &Site, node: u8, verb: &str) {
    let router = site.cluster.topology().client(1).ip4();
    let script = format!("ip route {verb} {MANY_CLIENTS} via {router}");
    shell(site, node, &script);
}

/// Sets the MTU of every machine and switch port. Segmentation offload is switched off, because a
/// veth pair ignores the MTU for packets that a real adapter would split before the wire.
fn set_mtu(site: &Site, mtu: &str) {
    let topology = site.cluster.topology();
    for machine in topology.nodes().iter().chain(topology.clients()) {
        set_port_mtu(site, machine, mtu);
        let words = ["ip", "link", "set", "eth0", "mtu", mtu, "gso_max_segs", "1"];
        machine.run(&words, SOON).ok().expect("the MTU changes");
    }
}

fn set_port_mtu(site: &Site, machine: &Machine, mtu: &str) {
    let (switch, port) = (site.cluster.topology().switch(), machine.port());
    must(&["ip", "-n", switch, "link", "set", &port, "mtu", mtu], "");
}
