//! The real ufw or firewalld on a test machine, with rules for the needed ports and for containers.

use std::fmt::Write as _;
use std::time::Duration;

use crate::netns::{CONTAINER_BRIDGE, Machine};
use crate::process::Process;
use crate::wait;

/// Allows for an emulated guest.
const STARTED_WITHIN: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Firewall {
    Ufw,
    Firewalld,
}

/// A running firewall. Its rules stay after a drop.
pub struct Running {
    kind: Firewall,
    _daemons: Vec<Process>,
}

impl Firewall {
    /// The programs that it needs.
    pub const fn programs(self) -> &'static [&'static str] {
        match self {
            Firewall::Ufw => &["ufw", "iptables"],
            Firewall::Firewalld => &["firewalld", "dbus-daemon"],
        }
    }

    /// Starts it with these TCP ports open. The machine's containers may reach the network.
    pub fn start(self, machine: &Machine, ports: &[u16]) -> Running {
        let daemons = match self {
            Firewall::Ufw => {
                machine.sh(&format!("cp -r /etc/ufw {}", machine.dir().display()));
                Vec::new()
            }
            Firewall::Firewalld => start_firewalld(machine, ports),
        };
        let running = Running {
            kind: self,
            _daemons: daemons,
        };
        if self == Firewall::Ufw {
            let allow: String = ports.iter().fold(String::new(), |mut script, port| {
                let _ = write!(script, "ufw allow {port}/tcp; ");
                script
            });
            let containers = format!("ufw route allow in on {CONTAINER_BRIDGE}");
            running.sh(machine, &format!("{allow}{containers}; ufw --force enable"));
        }
        running
    }
}

impl Running {
    /// Runs a script in which `ufw` and `firewall-cmd` act on this firewall.
    #[track_caller]
    pub fn sh(&self, machine: &Machine, script: &str) -> String {
        let dir = machine.dir().display();
        // `ip netns exec` gives the script a mount namespace of its own.
        let prepare = match self.kind {
            Firewall::Ufw => format!("mount --bind {dir}/ufw /etc/ufw"),
            Firewall::Firewalld => format!("export DBUS_SYSTEM_BUS_ADDRESS=unix:path={dir}/bus"),
        };
        machine.sh(&format!("{prepare}; {script}"))
    }

    pub fn reload(&self, machine: &Machine) {
        match self.kind {
            Firewall::Ufw => self.sh(machine, "ufw reload"),
            Firewall::Firewalld => self.sh(machine, "firewall-cmd --reload"),
        };
    }
}

fn start_firewalld(machine: &Machine, ports: &[u16]) -> Vec<Process> {
    let dir = machine.dir().display();
    machine.sh(&format!("cp -r /etc/firewalld {dir}"));
    let zone = |name: &str, text: String| {
        let path = machine.dir().join(format!("firewalld/zones/{name}.xml"));
        std::fs::write(path, text).expect("a zone file");
    };
    let ports = ports
        .iter()
        .map(|port| format!(r#"<port port="{port}" protocol="tcp"/>"#));
    zone(
        "public",
        format!("<zone>{}</zone>", String::from_iter(ports)),
    );
    zone(
        "docker",
        format!(r#"<zone target="ACCEPT"><interface name="{CONTAINER_BRIDGE}"/></zone>"#),
    );
    let address = format!("unix:path={dir}/bus");
    // An activated polkit cannot find this bus. firewalld would launch it about 290 times in each
    // reload, which can exceed the timeout of `firewall-cmd`, so the bus activates no services.
    let script = format!(
        "mount -t tmpfs none /usr/share/dbus-1/system-services && \
         exec dbus-daemon --system --nofork --nopidfile --address {address}"
    );
    let bus = machine.spawn("dbus", "unshare", &["--mount", "sh", "-c", &script]);
    wait::until("the message bus", STARTED_WITHIN, || {
        machine
            .dir()
            .join("bus")
            .exists()
            .then_some(())
            .ok_or_else(|| bus.tail())
    });
    let script = format!(
        "DBUS_SYSTEM_BUS_ADDRESS={address} exec firewalld --nofork --nopid \
         --system-config {dir}/firewalld --log-file {dir}/firewalld.messages"
    );
    let daemon = machine.spawn("firewalld", "sh", &["-c", &script]);
    wait::until("the rules of firewalld", STARTED_WITHIN, || {
        // Polling would take the processor of an emulated guest from firewalld.
        std::thread::sleep(Duration::from_millis(500));
        let has_zones = machine.sh("nft list chains").contains("filter_IN_public");
        has_zones.then_some(()).ok_or_else(|| daemon.tail())
    });
    vec![daemon, bus]
}
