//! A print site and its routine events, with fixed durations.

use std::collections::BTreeMap;
use std::thread::{scope, sleep};
use std::time::Duration;

use ha_tests::netns::Machine;
use ha_tests::peer::{CONTROLLER_PORT, HTTP_PORT, PORT};
use ha_tests::process::Process;
use ha_tests::servers;

use crate::balancers::{Balancer, NODES};
use crate::devices::{Devices, Impact};
use crate::faults::{self, Disk};

const PORTS: [u16; 3] = [CONTROLLER_PORT, PORT, HTTP_PORT];
const FREEZE: Duration = Duration::from_secs(4);
const LONG_FREEZE: Duration = Duration::from_secs(8);
/// Too short for three failed checks.
const SHORT_OUTAGE: Duration = Duration::from_secs(8);
/// Longer than three check intervals and the patience of a device.
const LONG_OUTAGE: Duration = Duration::from_secs(25);

// These events need their own setup.
const FULL_DISK: &str = "full-disk";
const CLOCK_STEP: &str = "clock-step";

/// Returns when everything is repaired.
pub type Event = fn(&mut Site);

pub const EVENTS: [(&str, Event); 17] = [
    ("backup", |site| {
        for node in NODES.into_iter().filter(|&node| node != site.owner) {
            site.freeze(node, FREEZE);
            sleep(Duration::from_secs(8));
        }
        site.freeze(site.owner, FREEZE);
    }),
    ("standby-freeze", |site| site.freeze(site.standby(), FREEZE)),
    ("long-freeze", |site| {
        site.freeze(site.standby(), LONG_FREEZE)
    }),
    ("application-restart", |site| {
        site.restart_services(site.standby(), &PORTS, Duration::from_secs(6));
    }),
    ("service-restart", |site| {
        site.restart_services(site.standby(), &[PORT], Duration::from_millis(1500));
    }),
    ("standby-patch", |site| site.patch(site.standby())),
    ("owner-patch", |site| site.patch(site.owner)),
    ("standby-reboot", |site| {
        site.reboot(site.standby(), LONG_OUTAGE)
    }),
    ("owner-reboot", |site| site.reboot(site.owner, LONG_OUTAGE)),
    ("spanning-tree", |site| {
        site.block_port(site.standby());
        site.reboot(site.standby(), SHORT_OUTAGE);
        sleep(Duration::from_secs(30));
        site.balancer.topology().heal();
    }),
    ("power-loss", |site| {
        for node in NODES {
            site.power_off(node);
        }
        // The owner returns last.
        for turn in 0..3 {
            sleep(SHORT_OUTAGE);
            site.boot((site.owner + turn) % 3 + 1);
        }
    }),
    ("switch-reboot", |site| {
        unplug(&NODES.map(|node| site.machine(node)))
    }),
    // The client machine is the nodes' router to the devices.
    ("gateway-reboot", |site| {
        unplug(&[site.balancer.topology().client(1)])
    }),
    ("owner-dead-port", |site| {
        unplug(&[site.machine(site.owner)])
    }),
    ("crash-loop", |site| {
        for uptime in [0, 4, 4] {
            sleep(Duration::from_secs(uptime));
            site.reboot(site.standby(), SHORT_OUTAGE);
        }
    }),
    (FULL_DISK, |site| {
        if let Some(disk) = site.disks.get(&site.owner) {
            disk.fill();
        }
        site.supervise_owner(Duration::from_secs(20));
        if let Some(disk) = site.disks.get(&site.owner) {
            disk.free();
        }
        // After a failed write, an agent exits once there is space again.
        site.supervise_owner(Duration::from_secs(10));
    }),
    (CLOCK_STEP, |site| {
        faults::set_clock_offset(site.machine(site.owner), "+55d");
        sleep(Duration::from_secs(12));
        faults::set_clock_offset(site.machine(site.owner), "+0");
        // libfaketime's cache expires only on a whole second.
        sleep(Duration::from_secs(2));
    }),
];

fn unplug(machines: &[&Machine]) {
    for machine in machines {
        machine.unplug();
    }
    sleep(LONG_OUTAGE);
    machines.iter().for_each(|machine| machine.plug());
}

/// Panics if the setup, the event or the recovery fails. `timeout` applies to each wait.
pub fn measure(balancer: Box<dyn Balancer>, name: &str, event: Event, timeout: Duration) -> Impact {
    balancer.topology().remove_switch_addresses();
    let mut site = Site {
        services: BTreeMap::new(),
        disks: BTreeMap::new(),
        balancer,
        owner: 1,
        timeout,
    };
    for node in NODES {
        // Any node can become the VIP owner.
        match (name, site.balancer.data_dir(node)) {
            (FULL_DISK, Some(directory)) => {
                site.disks.insert(node, Disk::mount(directory));
            }
            (CLOCK_STEP, _) => faults::fake_clock(site.machine(node)),
            _ => {}
        }
        site.start_services(node, &PORTS);
    }
    site.balancer.install(timeout);
    let vip = site.balancer.address().ip();
    let devices = Devices::start(site.balancer.topology().client(1), vip, timeout);
    site.owner = site.balancer.wait_for_owner(timeout);
    event(&mut site);
    devices.finish(timeout)
}

pub struct Site {
    /// One process per node and port. Declared first, so that they end before their machines.
    services: BTreeMap<(u8, u16), Process>,
    /// Declared before the balancer, whose directory cannot be removed while they are mounted.
    disks: BTreeMap<u8, Disk>,
    balancer: Box<dyn Balancer>,
    /// The VIP owner when the event began.
    owner: u8,
    timeout: Duration,
}

impl Site {
    fn standby(&self) -> u8 {
        self.owner % 3 + 1
    }

    fn machine(&self, node: u8) -> &Machine {
        self.balancer.topology().node(node)
    }

    fn start_services(&mut self, node: u8, ports: &[u16]) {
        let name = format!("server-{node}");
        let address = self.machine(node).ip4().to_string();
        for &port in ports {
            let service = servers::sample(self.machine(node), &name, &address, &[port]);
            self.services.insert((node, port), service);
        }
    }

    fn restart_services(&mut self, node: u8, ports: &[u16], outage: Duration) {
        for &port in ports {
            self.services.remove(&(node, port));
        }
        sleep(outage);
        self.start_services(node, ports);
    }

    fn power_off(&mut self, node: u8) {
        self.balancer.kill_machine(node);
        self.services.retain(|&(host, _), _| host != node);
    }

    fn boot(&mut self, node: u8) {
        self.machine(node).power_on();
        self.start_services(node, &PORTS);
        self.balancer.launch(node);
    }

    fn reboot(&mut self, node: u8, outage: Duration) {
        self.power_off(node);
        sleep(outage);
        self.boot(node);
    }

    fn patch(&mut self, node: u8) {
        self.balancer.take_out(node, self.timeout);
        sleep(Duration::from_secs(2));
        self.reboot(node, SHORT_OUTAGE);
        self.balancer.bring_back(node, self.timeout);
    }

    fn supervise_owner(&mut self, length: Duration) {
        for _ in 0..length.as_secs() {
            sleep(Duration::from_secs(1));
            self.balancer.restart_if_exited(self.owner);
        }
    }

    /// The switch port keeps its carrier but passes nothing, even after a reboot.
    fn block_port(&self, node: u8) {
        let topology = self.balancer.topology();
        let all = Vec::from_iter(topology.nodes().iter().chain(topology.clients()));
        topology.cut(&[self.machine(node)], &all);
    }

    fn freeze(&self, node: u8, length: Duration) {
        let machine = self.machine(node);
        self.block_port(node);
        scope(|threads| {
            threads.spawn(|| machine.stall(length));
            // `nft` takes a moment, and the port must be open when the processes resume.
            sleep(length - Duration::from_millis(100));
            self.balancer.topology().heal();
        });
    }
}
