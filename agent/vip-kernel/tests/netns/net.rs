//! Four namespaces: a switch, the node `a`, another node `b`, a client `c`.

use ha_test_support::turn::{Taken, Turn};
use std::net::IpAddr;
use std::os::fd::AsRawFd as _;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

static NUMBER: AtomicU32 = AtomicU32::new(0);

pub const V4: &str = "10.77.0.100";
pub const V6: &str = "fd77::100";

pub fn ip(text: &str) -> IpAddr {
    text.parse().expect("valid address")
}

pub struct Net {
    id: String,
    _turn: Taken,
}

impl Net {
    /// Creates a network for a test that measures milliseconds. Returns `None` without root.
    pub fn new() -> Option<Net> {
        Net::with(Turn::Alone)
    }

    /// Creates a network for a test that may run in parallel with others.
    pub fn parallel() -> Option<Net> {
        Net::with(Turn::BesideOthers)
    }

    fn with(turn: Turn) -> Option<Net> {
        if !ha_test_support::require_namespaces()
            || !ha_test_support::require_programs(&["arping", "ping", "sysctl"])
        {
            return None;
        }
        let turn = turn.take();
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let net = Net {
            id: format!("hv-{}-{number}", std::process::id()),
            _turn: turn,
        };
        let switch = net.name("sw");
        sh(&format!("ip netns add {switch}"));
        sh(&format!(
            "ip -n {switch} link add name bridge0 type bridge && ip -n {switch} link set bridge0 up"
        ));
        for (node, n) in [("a", 1), ("b", 2), ("c", 3)] {
            let name = net.name(node);
            sh(&format!(
                "ip netns add {name} && ip -n {name} link set lo up && \
                 ip -n {switch} link add name to-{node} type veth peer name eth0 netns {name} && \
                 ip -n {switch} link set to-{node} master bridge0 up && \
                 ip -n {name} link set eth0 up && ip -n {name} addr add 10.77.0.{n}/24 dev eth0 && \
                 ip -n {name} addr add fd77::{n}/64 dev eth0 nodad"
            ));
        }
        // Otherwise the node loses its own IPv6 address when the link goes down.
        net.sh("a", "sysctl -qw net.ipv6.conf.all.keep_addr_on_down=1");
        Some(net)
    }

    pub fn name(&self, node: &str) -> String {
        format!("{}-{node}", self.id)
    }

    /// Runs a shell command in a node and returns its output.
    pub fn sh(&self, node: &str, command: &str) -> String {
        let name = self.name(node);
        sh(&format!("ip netns exec {name} sh -c '{command}'"))
    }

    /// Runs `work` on a thread in the node's namespace. Threads that it starts inherit the
    /// namespace.
    pub fn spawn<T: Send + 'static>(
        &self,
        node: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> std::thread::JoinHandle<T> {
        let path = format!("/run/netns/{}", self.name(node));
        std::thread::spawn(move || {
            let file = std::fs::File::open(path).expect("a namespace");
            // SAFETY: a plain descriptor; changes this thread only.
            let moved = unsafe { libc::setns(file.as_raw_fd(), libc::CLONE_NEWNET) };
            assert_eq!(moved, 0, "setns");
            work()
        })
    }

    pub fn within<T: Send + 'static>(
        &self,
        node: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        self.spawn(node, work).join().expect("no panic inside")
    }

    /// The MAC address of the node's `eth0`.
    pub fn mac(&self, node: &str) -> String {
        let text = self.sh(node, "cat /sys/class/net/eth0/address");
        text.trim().to_owned()
    }

    pub fn has_address(&self, node: &str, address: &str) -> bool {
        self.sh(node, "ip addr show dev eth0")
            .contains(&format!(" {address}/"))
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        for node in ["a", "b", "c", "sw"] {
            let _ = Command::new("ip")
                .args(["netns", "del", &self.name(node)])
                .status();
        }
    }
}

/// Runs a shell command that must succeed, and returns its output.
pub fn sh(command: &str) -> String {
    let output = Command::new("sh")
        .args(["-c", command])
        .output()
        .expect("sh");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command}: {errors}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}
