//! Network partitions, as nftables rules on the switch. The observer still sees dropped frames.

use std::thread::{scope, sleep};
use std::time::Duration;

use super::{Machine, Topology};
use crate::process::must;

pub(super) fn prepare(switch: &str) {
    nft(
        switch,
        "add table bridge cuts\nadd chain bridge cuts forward { type filter hook forward priority 0; }\n",
    );
}

impl Topology {
    /// Drops frames from `from` to `to`, but not in the other direction.
    pub fn cut_one_way(&self, from: &[&Machine], to: &[&Machine]) {
        nft(&self.switch, &rules(from, to));
    }

    /// Drops frames between the two sides, in both directions, in one transaction.
    pub fn cut(&self, one: &[&Machine], other: &[&Machine]) {
        nft(&self.switch, &(rules(one, other) + &rules(other, one)));
    }

    /// Cuts one node from all other nodes; clients still reach everyone.
    pub fn cut_from_peers(&self, number: u8) {
        let others: Vec<_> = self
            .nodes
            .iter()
            .filter(|node| node.number != number)
            .collect();
        self.cut(&[self.node(number)], &others);
    }

    /// Drops the segments of one node's incoming and outgoing connections to a TCP port.
    pub fn block_tcp_port(&self, number: u8, port: u16) {
        let link = self.node(number).port();
        let mut rules = String::new();
        for direction in ["iifname", "oifname"] {
            for end in ["sport", "dport"] {
                let matching = format!("{direction} {link} tcp {end} {port}");
                rules += &format!("add rule bridge cuts forward {matching} drop\n");
            }
        }
        nft(&self.switch, &rules);
    }

    /// Drops this share of all IPv4 frames at random, in both directions.
    pub fn lose_frames(&self, percent: u8) {
        let rule = format!("ether type ip numgen random mod 100 < {percent} drop");
        nft(
            &self.switch,
            &format!("add rule bridge cuts forward {rule}\n"),
        );
    }

    /// Drops the frames that match an nftables expression, such as `tcp dport 7400`.
    pub fn drop_frames(&self, matching: &str) {
        nft(
            &self.switch,
            &format!("add rule bridge cuts forward {matching} drop\n"),
        );
    }

    /// Drops matching frames until the switch sees one that matches `trigger`. Works once per test.
    pub fn drop_frames_until(&self, matching: &str, trigger: &str) {
        // Every frame has the mark 0, so the set is a flag.
        let rules = format!(
            "add set bridge cuts triggered {{ type mark; flags dynamic; }}
            add rule bridge cuts forward {trigger} add @triggered {{ meta mark }}
            add rule bridge cuts forward {matching} meta mark != @triggered drop\n"
        );
        nft(&self.switch, &rules);
    }

    /// With its link-local addresses, the switch is a host that answers through every cut.
    pub fn remove_switch_addresses(&self) {
        must(
            &[
                "ip",
                "-6",
                "-n",
                &self.switch,
                "address",
                "flush",
                "scope",
                "link",
            ],
            "",
        );
    }

    /// Sets port isolation, with which the nodes reach the clients but not each other.
    pub fn isolate_nodes(&self, is_on: bool) {
        let state = if is_on { "on" } else { "off" };
        let set = |node: &Machine| format!("link set dev {} isolated {state}\n", node.port());
        let script: String = self.nodes.iter().map(set).collect();
        must(&["bridge", "-n", &self.switch, "-batch", "-"], &script);
    }

    /// The switch ports keep their carrier but pass nothing, even after a reboot.
    pub fn block_ports(&self, nodes: &[u8]) {
        let blocked = Vec::from_iter(nodes.iter().map(|&node| self.node(node)));
        let all = Vec::from_iter(self.nodes.iter().chain(&self.clients));
        self.cut(&blocked, &all);
    }

    /// Forwards nothing for `length`, and then heals every cut.
    pub fn pause_switch(&self, length: Duration) {
        self.drop_frames("");
        sleep(length);
        self.heal();
    }

    /// Stalls these nodes as a hypervisor does, so that their kernels are silent too. Then heals
    /// every cut.
    pub fn freeze(&self, nodes: &[u8], length: Duration) {
        self.block_ports(nodes);
        scope(|threads| {
            for machine in nodes.iter().map(|&node| self.node(node)) {
                threads.spawn(move || machine.stall(length));
            }
            // `nft` takes a moment, and the ports must be open when the processes resume.
            sleep(length - Duration::from_millis(100));
            self.heal();
        });
    }

    pub fn heal(&self) {
        nft(&self.switch, "flush chain bridge cuts forward\n");
    }
}

fn rules(from: &[&Machine], to: &[&Machine]) -> String {
    let pairs = from.iter().flat_map(|a| to.iter().map(move |b| (a, b)));
    pairs
        .map(|(a, b)| {
            format!(
                "add rule bridge cuts forward iifname {} oifname {} drop\n",
                a.port(),
                b.port()
            )
        })
        .collect()
}

fn nft(switch: &str, script: &str) {
    must(&["ip", "netns", "exec", switch, "nft", "-f", "-"], script);
}
