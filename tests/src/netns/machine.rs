//! A test machine: a network namespace with `eth0` on the switch, and a directory as its disk.

use std::ffi::OsString;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use super::{Family, MANY_CLIENTS, MANY_CLIENTS6, pids_in, remove_namespace};
use crate::process::{self, Finished, Process, must};
use crate::sys;

/// Allows for a firewall's tools in an emulated guest.
const SCRIPT_WITHIN: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Node,
    Client,
}

#[derive(Debug)]
pub struct Machine {
    /// Also its namespace: `node-1`, `client-1` and so on.
    pub name: String,
    /// From 1, in its role.
    pub number: u8,
    role: Role,
    pub(super) family: Family,
    /// `None` in the clients' subnet.
    pub(super) site: Option<u8>,
    namespace: String,
    switch: String,
    dir: PathBuf,
    environment: OnceLock<Vec<(&'static str, OsString)>>,
}

impl Machine {
    pub(super) fn new(
        prefix: &str,
        (role, number): (Role, u8),
        family: Family,
        switch: &str,
        root: &Path,
    ) -> Machine {
        let name = match role {
            Role::Node => format!("node-{number}"),
            Role::Client => format!("client-{number}"),
        };
        let dir = root.join(&name);
        std::fs::create_dir_all(&dir).expect("machine directory");
        Machine {
            namespace: format!("{prefix}{name}"),
            name,
            number,
            role,
            family,
            site: None,
            switch: switch.into(),
            dir,
            environment: OnceLock::new(),
        }
    }

    pub fn ip(&self) -> IpAddr {
        match self.family {
            Family::Four => self.ip4(),
            Family::Six => self.ip6(),
        }
    }

    pub fn ip4(&self) -> IpAddr {
        self.in_subnet(Family::Four, self.host_byte())
    }

    pub fn ip6(&self) -> IpAddr {
        self.in_subnet(Family::Six, self.host_byte())
    }

    /// The default gateway of a node at a site.
    pub fn site_router(&self) -> Option<IpAddr> {
        self.site.map(|_| self.in_subnet(self.family, 254))
    }

    pub fn mac(&self) -> [u8; 6] {
        [
            0x02,
            0x77,
            0,
            0,
            u8::from(self.role == Role::Client) + 1,
            self.number,
        ]
    }

    /// The MAC address as `ip` and `nft` write it.
    pub fn mac_text(&self) -> String {
        self.mac().map(|byte| format!("{byte:02x}")).join(":")
    }

    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    pub fn port(&self) -> String {
        format!("p-{}", self.name)
    }

    /// Its disk: survives power off.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Adds variables to every process that starts on this machine from now on.
    pub fn set_environment(&self, variables: Vec<(&'static str, OsString)>) {
        let result = self.environment.set(variables);
        result.expect("the environment is set only once");
    }

    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("ip");
        command
            .envs(self.environment.get().cloned().unwrap_or_default())
            .args(["netns", "exec", &self.namespace])
            .arg(program);
        command
    }

    pub fn spawn<S: AsRef<std::ffi::OsStr>>(
        &self,
        name: &str,
        program: S,
        args: &[&str],
    ) -> Process {
        let mut command = self.command(program);
        command.args(args);
        let label = format!("{name} on {}", self.name);
        Process::start(&label, command, &self.dir.join(format!("{name}.log")))
    }

    pub fn run(&self, words: &[&str], bound: Duration) -> Finished {
        let mut command = self.command(words[0]);
        command.args(&words[1..]);
        process::run(command, b"", bound)
    }

    /// Runs a shell script that must succeed, and returns its output.
    #[track_caller]
    pub fn sh(&self, script: &str) -> String {
        let output = self.run(&["sh", "-ec", script], SCRIPT_WITHIN).ok();
        output.unwrap_or_else(|why| panic!("{}: {script}: {why}", self.name))
    }

    /// Writes a kernel setting of this machine, as in `net/ipv4/ip_nonlocal_bind`.
    pub fn sysctl(&self, key: &str, value: &str) {
        sys::in_netns(&self.namespace, || {
            std::fs::write(format!("/proc/sys/{key}"), value)
        })
        .and_then(|written| written)
        .unwrap_or_else(|error| panic!("{}: sysctl {key}={value}: {error}", self.name));
    }

    pub fn connect(&self, to: SocketAddr, bound: Duration) -> io::Result<TcpStream> {
        sys::in_netns(&self.namespace, || TcpStream::connect_timeout(&to, bound))?
    }

    /// On any interface.
    pub fn has_address(&self, address: IpAddr) -> bool {
        self.lists_address(address, &[])
    }

    /// On `eth0`. A server in direct mode has the VIP on its loopback interface.
    pub fn has_address_on_link(&self, address: IpAddr) -> bool {
        self.lists_address(address, &["dev", "eth0"])
    }

    fn lists_address(&self, address: IpAddr, filter: &[&str]) -> bool {
        let Ok(file) = sys::in_netns(&self.namespace, || {
            let mut command = Command::new("ip");
            command.args(["-o", "addr", "show", "to", &address.to_string()]);
            command.args(filter);
            // A child inherits the namespace of the thread that spawns it.
            process::run(command, b"", Duration::from_secs(5)).text()
        }) else {
            return false;
        };
        !file.trim().is_empty()
    }

    /// Pulls the cable: the port of the switch goes down, `eth0` loses its carrier.
    pub fn unplug(&self) -> Instant {
        self.set_port(false)
            .unwrap_or_else(|error| panic!("{}: unplug: {error}", self.name));
        Instant::now()
    }

    pub fn plug(&self) {
        self.set_port(true)
            .unwrap_or_else(|error| panic!("{}: plug: {error}", self.name));
    }

    /// Unplugs first, so that no closing packet escapes, then kills all processes and the
    /// namespace.
    pub fn power_off(&self) -> Instant {
        let at = self.unplug();
        for pid in pids_in(&self.namespace) {
            // The process may have exited already.
            let _ = sys::signal(pid, libc::SIGKILL);
        }
        remove_namespace(&self.namespace);
        at
    }

    /// Freezes all of the machine's processes for `length`, like a VM snapshot.
    pub fn stall(&self, length: Duration) -> Instant {
        let at = Instant::now();
        let all = pids_in(&self.namespace);
        let signal_all = |signal| all.iter().for_each(|&pid| drop(sys::signal(pid, signal)));
        signal_all(libc::SIGSTOP);
        // The sleep is the fault itself.
        std::thread::sleep(length);
        signal_all(libc::SIGCONT);
        at
    }

    pub fn is_on(&self) -> bool {
        Path::new("/run/netns").join(&self.namespace).exists()
    }

    /// Creates a fresh namespace with the same addresses and no processes.
    pub fn power_on(&self) {
        let (ns, switch, port) = (self.namespace.as_str(), self.switch.as_str(), self.port());
        // The kernel removes the old port asynchronously, so delete it explicitly.
        let _ = Command::new("ip")
            .args(["-n", switch, "link", "del", &port])
            .output();
        must(&["ip", "netns", "add", ns], "");
        for key in ["all", "default"] {
            self.sysctl(&format!("net/ipv6/conf/{key}/accept_dad"), "0");
            self.sysctl(&format!("net/ipv6/conf/{key}/accept_ra"), "0");
        }
        must(
            &[
                "ip", "-n", switch, "link", "add", &port, "type", "veth", "peer", "name", "eth0",
                "netns", ns,
            ],
            "",
        );
        must(
            &["ip", "-n", switch, "-batch", "-"],
            &format!("link set {port} master br0\nlink set {port} up\n"),
        );
        must(&["ip", "-n", ns, "-batch", "-"], &self.setup());
        if self.role == Role::Client {
            self.sysctl("net/ipv4/ip_local_port_range", "1024 65000");
            self.sysctl("net/ipv4/tcp_tw_reuse", "1");
            // Unlike in IPv4, a local route does not allow binding to its addresses.
            self.sysctl("net/ipv6/ip_nonlocal_bind", "1");
        }
    }

    pub(super) fn remove(&self) {
        remove_namespace(&self.namespace);
    }

    fn setup(&self) -> String {
        let mac = self.mac_text();
        let ip6 = self.ip6();
        // The link comes first. The kernel adds the subnet route of an earlier IPv6 address with an
        // atomic allocation, and ignores a failure.
        let mut script = format!(
            "link set lo up\nlink set eth0 address {mac}\n\
             link set eth0 up\naddr add {ip6}/64 dev eth0 nodad\n"
        );
        let (clients, router) = match self.family {
            Family::Four => {
                script += &format!("addr add {}/24 dev eth0\n", self.ip4());
                (MANY_CLIENTS, "10.77.0.201")
            }
            Family::Six => (MANY_CLIENTS6, "fd77::c9"),
        };
        if let Some(router) = self.site_router() {
            return format!("{script}route add default via {router}\n");
        }
        // Routed, not on-link: ten thousand neighbours would overflow the kernel's table.
        script += &match (self.role, self.number) {
            (Role::Node, _) => format!("route add {clients} via {router}\n"),
            (Role::Client, 1) => format!("route add local {clients} dev lo\n"),
            (Role::Client, _) => String::new(),
        };
        script
    }

    fn set_port(&self, up: bool) -> io::Result<()> {
        let port = self.port();
        sys::in_netns(&self.switch, || sys::set_link(&port, up))?
    }

    fn in_subnet(&self, family: Family, host: u8) -> IpAddr {
        let ip6 = |first, second| IpAddr::from([first, second, 0, 0, 0, 0, 0, u16::from(host)]);
        match (family, self.site) {
            (Family::Four, None) => IpAddr::from([10, 77, 0, host]),
            (Family::Four, Some(site)) => IpAddr::from([10, 80, site, host]),
            (Family::Six, None) => ip6(0xfd77, 0),
            (Family::Six, Some(site)) => ip6(0xfd80, u16::from(site)),
        }
    }

    fn host_byte(&self) -> u8 {
        match self.role {
            Role::Node => self.number,
            Role::Client => 200 + self.number,
        }
    }
}
