//! The machines and services of the Dispatcher site.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::acceptance::simulated::{Web, certificate, visit};
use crate::acceptance::{SOON, WEB, machines};
use crate::client::many;
use crate::cluster::Cluster;
use crate::netns::Machine;
use crate::process::{Process, own_program};
use crate::system::System as _;
use crate::{servers, wine};

/// The TLS ports and the plain ports, from the white paper.
pub(super) const PARAGON: ([u16; 7], [u16; 1]) =
    ([5022, 5014, 5015, 5016, 5017, 5018, 5019], [5012]);
pub(super) const PHOENIX: ([u16; 1], [u16; 1]) = ([50809], [50808]);
pub(super) const DEVICES: u32 = 12;

/// `spoc.conf` as installed, with the first Management Server.
pub(super) const SPOC: &str = "# Spooler Controller\r\nlocalPort=5555\r\n\r\n# Connections to CML server nodes: GUID, IP and PORT\r\n\
     serverGUID=guid-1\r\nserverPORT=6010\r\nserverIP=10.77.0.1\r\n";
pub(super) const SECOND: &str = "serverGUID2=guid-4\r\nserverPORT2=6010\r\nserverIP2=10.77.0.4\r\n";

pub(super) fn agent(number: u8) -> (u8, String) {
    let labels = match number {
        1 => "\"management\", \"spoc\"",
        4 => "\"management\"",
        _ => "\"spoc\"",
    };
    let text = format!(
        "labels = [{labels}]\nfacts = {{ guid = \"guid-{number}\" }}\n\
         {WEB}\
         [[file]]\nname = \"spoc\"\npath = \"{{dir}}/spoc.conf\"\nnumbered = [\"serverGUID{{n}}={{guid}}\", \"serverPORT{{n}}=6010\", \"serverIP{{n}}={{address}}\"]\n\
         [[file]]\nname = \"infrastructure\"\npath = \"{{dir}}/application.properties\"\nlist = \"infrastructureServiceAddresses={{address}}\"\n\
         [[action]]\nname = \"restart-spoc\"\ncommand = [\"/bin/sh\", \"-c\", \"kill $(cat {{dir}}/spoc.pid)\"]\n\
         [[action]]\nname = \"restart-infrastructure\"\ncommand = [\"/bin/true\"]\n\
         [[action]]\nname = \"look-at-repository\"\ncommand = [\"/bin/sh\", \"-c\", \"cd {{dir}}/repository && touch .$$ && rm .$$ && {{ [ -s .share ] || date +%s%N > .share; }} && cat .share\"]\n"
    );
    (number, text)
}

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) webs: Vec<Web>,
    others: Vec<Process>,
}

/// With `decrypted`, devices see the certificate of a TLS-terminating middlebox.
pub(super) fn build(decrypted: bool) -> Site {
    let cluster = machines(4, (1..=4).map(agent).collect());
    let mut others = Vec::new();
    let mut webs = Vec::new();
    for number in 1..=3 {
        let machine = cluster.machine(number);
        std::fs::write(machine.dir().join("spoc.conf"), SPOC).expect("spoc.conf");
        let properties = "ims.port=7348\ninfrastructureServiceAddresses=10.77.0.1\n";
        std::fs::write(machine.dir().join("application.properties"), properties).expect("a file");
        let mut web = terminal_server(machine);
        if decrypted {
            web.stop();
            certificate(machine, "between");
            web.begin(machine);
        }
        webs.push(web);
    }
    let shared = cluster.machine(1).dir().join("repository");
    std::fs::create_dir(&shared).expect("a directory that is shared");
    let mounted = cluster.machine(4).dir().join("repository");
    std::os::unix::fs::symlink(&shared, mounted).expect("the same on another machine");
    for number in [1, 4] {
        let guid = format!("guid-{number}");
        others.push(servers::sample(
            cluster.machine(number),
            &guid,
            "0.0.0.0",
            &[6010, 80],
        ));
    }
    others.extend((1..=3).map(|number| spooler_controller(cluster.machine(number))));
    Site {
        cluster,
        webs,
        others,
    }
}

fn terminal_server(machine: &Machine) -> Web {
    let tls = [&PARAGON.0[..], &PHOENIX.0].concat();
    Web::start(machine, &tls, &[PARAGON.1, PHOENIX.1].concat())
}

fn spooler_controller(machine: &Machine) -> Process {
    let program = own_program("spooler-controller");
    let dir = machine.dir().display();
    // Restarts the program when it exits, unless it was stopped, like a service manager.
    let script = format!(
        "while :; do [ -e {dir}/stopped ] || {} {dir}/spoc.conf; sleep 0.2; done",
        program.display()
    );
    machine.spawn("spoc", "sh", &["-c", &script])
}

impl Site {
    /// Starts the simulated servers, except the Spooler Controllers, which are Windows services.
    pub(super) fn on_windows(cluster: Cluster) -> Site {
        let webs = (1..=3).map(|number| terminal_server(cluster.machine(number)));
        let management = servers::sample(cluster.machine(1), "guid-1", "0.0.0.0", &[6010]);
        Site {
            webs: webs.collect(),
            others: vec![management],
            cluster,
        }
    }

    /// `BACKEND/SERVER`. A cluster that `ha-agent setup` created names servers after their nodes.
    pub(super) fn server(&self, backend: &str, number: u8) -> String {
        match self.cluster.windows(number) {
            Some(_) => format!("{backend}/primary-node-{number}"),
            None => format!("{backend}/primary-{number}"),
        }
    }

    /// The time in which the cluster must react to a failed server.
    pub(super) fn noticed(&self) -> Duration {
        self.cluster.windows(1).map_or(super::NOTICED, |_| SOON)
    }

    /// Boots one of the three servers after a power loss.
    pub(super) fn power_on(&mut self, number: u8) {
        let machine = self.cluster.machine(number);
        machine.power_on();
        self.webs[usize::from(number) - 1].begin(machine);
        self.others.push(spooler_controller(machine));
        self.cluster.start_agent(number);
    }

    pub(super) fn on(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.cluster.plan.vip(), port)
    }

    pub(super) fn visit(&self, device: u32, port: u16) -> Result<String, String> {
        let tls = PARAGON.0.contains(&port) || PHOENIX.0.contains(&port);
        visit(
            self.cluster.topology().client(1),
            many::address(device),
            self.on(port),
            tls,
        )
    }

    pub(super) fn device_of(&self, server: &str) -> Result<u32, String> {
        let mut devices = 0..DEVICES;
        let of_it = devices.find(|n| self.visit(*n, 5022).is_ok_and(|by| by == server));
        of_it.ok_or_else(|| format!("no device is at {server}"))
    }

    pub(super) fn spoc(&self, number: u8, file: &str) -> PathBuf {
        self.cluster.machine(number).dir().join(file)
    }

    pub(super) fn closes_node_2_to_node_3(&self, closed: bool) {
        let rules = "table inet closed { chain input { type filter hook input priority 0; \
                     ip saddr 10.77.0.3 tcp dport 7400 reject with tcp reset; }; }";
        let change = if closed { rules } else { "" };
        let script = format!("nft 'table inet closed; delete table inet closed; {change}'");
        let done = self.cluster.machine(2).run(&["sh", "-c", &script], SOON);
        done.ok().expect("rules of a packet filter");
    }

    pub(super) fn servers_of(
        &self,
        mut devices: std::ops::Range<u32>,
        port: u16,
    ) -> Result<BTreeMap<String, usize>, String> {
        devices.try_fold(BTreeMap::new(), |mut shares, device| {
            *shares.entry(self.visit(device, port)?).or_default() += 1;
            Ok(shares)
        })
    }

    pub(super) fn stop_spooler(&self, number: u8, stopped: bool) {
        if let Some(windows) = self.cluster.windows(number) {
            if stopped {
                windows.stop_service(wine::SPOC);
            } else {
                windows.must(&["net", "start", wine::SPOC]);
            }
            return;
        }
        let switch = self.spoc(number, "stopped");
        if stopped {
            std::fs::write(switch, "").expect("a switch");
            let kill = format!("kill $(cat {})", self.spoc(number, "spoc.pid").display());
            self.cluster.machine(number).run(&["sh", "-c", &kill], SOON);
        } else {
            std::fs::remove_file(switch).expect("a switch");
        }
    }
}
