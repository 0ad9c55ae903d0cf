//! A print site and its routine events, with fixed durations.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use ha_tests::netns::Machine;
use ha_tests::peer::{CONTROLLER_PORT, HTTP_PORT, PORT};
use ha_tests::process::Process;
use ha_tests::{disk, servers};

use crate::balancers::Balancer;
use crate::devices::{Devices, EVERY_KIND, Impact, ROUTINE, SIGNING_IN, WITH_SHORT_JOBS};
use crate::faults::{self, Disk};

const NODES: [u8; 3] = [1, 2, 3];
const PORTS: [u16; 3] = [CONTROLLER_PORT, PORT, HTTP_PORT];
const FREEZE: Duration = Duration::from_secs(4);
const LONG_FREEZE: Duration = Duration::from_secs(8);
/// Too short for three failed checks.
const SHORT_OUTAGE: Duration = Duration::from_secs(8);
/// Longer than three check intervals and the patience of a device.
const LONG_OUTAGE: Duration = Duration::from_secs(25);
const SETTLE: Duration = Duration::from_secs(10);

/// The events whose names contain this have two servers. The others have three.
const PAIR: &str = "pair-";
/// The events whose names start with this have every kind of device.
pub const KINDS: &str = "kinds-";

// These events need their own setup.
const HANG: &str = "application-hang";
const PATCH_DAY: &str = "patch-day";
const PATCH_NIGHT: &str = "patch-night";
const FULL_DISK: &str = "full-disk";
const SLOW_DISKS: &str = "slow-disks";
const CLOCK_STEP: &str = "clock-step";
const PAIR_POWER_LOSS: &str = "pair-power-loss";
const PAIR_CRASH_LOOP: &str = "pair-crash-loop";
const PAIR_FULL_DISK: &str = "pair-full-disk";
const PAIR_GATEWAY: &str = "pair-gateway-reboot";

/// Returns after the last fault or repair.
pub type Event = fn(&mut Site);

pub const EVENTS: [(&str, Event); 38] = [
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
    (HANG, |site| {
        site.hang(site.standby(), Duration::from_secs(50))
    }),
    ("standby-patch", |site| site.patch(site.standby())),
    ("owner-patch", |site| site.patch(site.owner)),
    (PATCH_DAY, |site| {
        // The owner is last, so that the VIP moves only once.
        for turn in 0..3 {
            site.balancer.wait_for_warm_up(site.timeout);
            site.patch((site.owner + turn) % 3 + 1);
        }
    }),
    (PATCH_NIGHT, |site| {
        // The owner is last, which is the best order for keepalived: each move cuts its jobs.
        for turn in 0..3 {
            site.reboot_unattended((site.owner + turn) % 3 + 1);
        }
    }),
    ("standby-reboot", |site| {
        site.reboot(site.standby(), LONG_OUTAGE)
    }),
    ("owner-reboot", |site| site.reboot(site.owner, LONG_OUTAGE)),
    ("spanning-tree", |site| {
        site.balancer.topology().block_ports(&[site.standby()]);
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
    ("switch-pause", |site| {
        site.balancer.topology().pause_switch(FREEZE)
    }),
    ("switch-reboot", |site| {
        unplug(&NODES.map(|node| site.machine(node)))
    }),
    ("gateway-reboot", reboot_gateway),
    ("owner-dead-port", |site| {
        unplug(&[site.machine(site.owner)])
    }),
    ("crash-loop", |site| {
        for uptime in [0, 4, 4] {
            sleep(Duration::from_secs(uptime));
            site.reboot(site.standby(), SHORT_OUTAGE);
        }
    }),
    (FULL_DISK, fill_disk),
    (SLOW_DISKS, |site| {
        // The disks stay slow until the measurement ends.
        for node in NODES {
            disk::delay_fsync(site.machine(node), Duration::from_millis(1200));
        }
        site.freeze(site.owner, FREEZE);
        // A survivor may serve before the election ends, which can move the VIP again.
        sleep(LONG_OUTAGE);
    }),
    (CLOCK_STEP, |site| {
        faults::set_clock_offset(site.machine(site.owner), "+55d");
        sleep(Duration::from_secs(12));
        faults::set_clock_offset(site.machine(site.owner), "+0");
        // libfaketime's cache expires only on a whole second.
        sleep(Duration::from_secs(2));
    }),
    ("pair-owner-off", |site| site.lose(site.owner)),
    ("pair-owner-freeze", |site| {
        site.freeze(site.owner, Duration::from_secs(3))
    }),
    (PAIR_POWER_LOSS, |site| {
        site.power_off(site.owner);
        sleep(SHORT_OUTAGE);
        site.boot(site.standby());
        sleep(LONG_OUTAGE);
        // This node last saw the other server down.
        site.boot(site.owner);
        sleep(Duration::from_secs(15));
    }),
    (PAIR_CRASH_LOOP, |site| {
        for _ in 0..2 {
            site.boot(site.standby());
            sleep(Duration::from_secs(12));
            site.power_off(site.standby());
            sleep(SHORT_OUTAGE);
        }
    }),
    ("pair-patch-day", |site| {
        let patched = site.standby();
        site.balancer.take_out(patched, site.timeout);
        site.reboot(patched, SHORT_OUTAGE);
        sleep(SETTLE);
        site.power_off(site.owner);
        // The administrator's reaction time counts as downtime.
        sleep(Duration::from_secs(10));
        site.balancer.bring_back_alone(patched, site.timeout);
        // HAProxy marks the dead server down before the idle devices connect.
        sleep(SETTLE);
    }),
    (PAIR_FULL_DISK, fill_disk),
    (PAIR_GATEWAY, reboot_gateway),
    ("kinds-owner-off", |site| site.lose(site.owner)),
    ("kinds-standby-off", |site| site.lose(site.standby())),
    ("kinds-pair-owner-off", |site| site.lose(site.owner)),
    ("kinds-pair-standby-warms", |site| {
        site.begin_warm_up(site.standby());
        site.lose(site.owner);
    }),
    ("kinds-pair-owner-warms", |site| {
        site.begin_warm_up(site.owner);
        site.lose(site.standby());
    }),
    ("kinds-pair-freeze-4s", |site| {
        site.freeze(site.owner, FREEZE)
    }),
    ("kinds-pair-freeze-5s", |site| {
        site.freeze(site.owner, Duration::from_secs(5))
    }),
    ("kinds-pair-freeze-10s", |site| {
        site.freeze(site.owner, Duration::from_secs(10))
    }),
    ("kinds-pair-agent-crashes", |site| {
        for _ in 0..8 {
            site.balancer.kill_process(site.owner);
            sleep(Duration::from_secs(1));
            site.balancer.relaunch(site.owner);
            sleep(Duration::from_millis(3500));
        }
    }),
];

/// The numbers of nodes and of client machines that an event needs.
pub fn machines(name: &str) -> (u8, u8) {
    match name {
        PAIR_GATEWAY => (2, 2),
        _ if name.contains(PAIR) => (2, 1),
        _ => (3, 1),
    }
}

fn fill_disk(site: &mut Site) {
    if let Some(disk) = site.disks.get(&site.owner) {
        disk.fill();
    }
    site.supervise_owner(Duration::from_secs(20));
    if let Some(disk) = site.disks.get(&site.owner) {
        disk.free();
    }
    // After a failed write, an agent exits once there is space again.
    site.supervise_owner(Duration::from_secs(10));
}

/// The first client machine is the nodes' router.
fn reboot_gateway(site: &mut Site) {
    unplug(&[site.balancer.topology().client(1)]);
}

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
    for node in site.balancer.nodes() {
        // Any node can become the VIP owner.
        match (name, site.balancer.data_dir(node)) {
            (FULL_DISK | PAIR_FULL_DISK, Some(directory)) => {
                site.disks.insert(node, Disk::mount(directory));
            }
            (SLOW_DISKS, _) => disk::install(site.machine(node)),
            (CLOCK_STEP, _) => faults::fake_clock(site.machine(node)),
            _ => {}
        }
        site.start_services(node, &PORTS);
    }
    site.balancer.install(timeout);
    // These events begin with one server left, so that the first failure does not hide their cost.
    match name {
        PAIR_CRASH_LOOP | PAIR_FULL_DISK => site.begin_without(|site| site.owner),
        PAIR_POWER_LOSS | PAIR_GATEWAY => site.begin_without(Site::standby),
        _ => {}
    }
    let vip = site.balancer.address().ip();
    let kinds = if name.starts_with(KINDS) {
        EVERY_KIND
    } else if name == HANG {
        SIGNING_IN
    } else if matches!(name, PATCH_DAY | PATCH_NIGHT) {
        WITH_SHORT_JOBS
    } else {
        ROUTINE
    };
    let devices = Devices::start(site.balancer.topology(), vip, kinds, timeout);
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
        self.owner % self.balancer.nodes().len() as u8 + 1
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

    /// Stops the service that the devices sign in to. Its port stays open, so its check passes.
    fn hang(&self, node: u8, length: Duration) {
        let service = &self.services[&(node, PORT)];
        service.signal(libc::SIGSTOP);
        sleep(length);
        service.signal(libc::SIGCONT);
    }

    /// Restarts the checked service that no device uses, which costs no downtime.
    fn begin_warm_up(&mut self, node: u8) {
        self.restart_services(node, &[CONTROLLER_PORT], Duration::from_millis(1500));
        sleep(SETTLE);
    }

    fn power_off(&mut self, node: u8) {
        self.balancer.kill_machine(node);
        self.services.retain(|&(host, _), _| host != node);
    }

    /// Returns when both systems have had time to mark the server down.
    fn lose(&mut self, node: u8) {
        self.power_off(node);
        sleep(LONG_OUTAGE);
    }

    fn begin_without(&mut self, choose: fn(&Site) -> u8) {
        sleep(SETTLE);
        self.owner = self.balancer.wait_for_owner(self.timeout);
        let node = choose(self);
        self.lose(node);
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

    /// Returns when both systems use the server again, as they do if each machine has its own hour.
    fn reboot_unattended(&mut self, node: u8) {
        self.balancer.prepare_shutdown(node, self.timeout);
        // systemd does not keep the application running for the balancer's stop.
        self.services.retain(|&(host, _), _| host != node);
        self.balancer.stop_cleanly(node);
        self.reboot(node, LONG_OUTAGE);
        // Two checks must pass.
        sleep(SETTLE);
        self.balancer.wait_for_warm_up(self.timeout);
        sleep(SETTLE);
    }

    fn supervise_owner(&mut self, length: Duration) {
        for _ in 0..length.as_secs() {
            sleep(Duration::from_secs(1));
            self.balancer.restart_if_exited(self.owner);
        }
    }

    fn freeze(&self, node: u8, length: Duration) {
        self.balancer.topology().freeze(&[node], length);
    }
}
