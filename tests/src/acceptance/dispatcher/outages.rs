//! Breaks the running Dispatcher site in many ways. After each fault and after its repair, what
//! devices experience must agree with `status --check`, the web UI, the metrics and the alerts.

mod faults;
mod reports;

use std::time::{Duration, Instant};

use super::site::{Site, build};
use crate::acceptance::{Changes, SOON, all_up};
use crate::servers::receivers::Receivers;
use crate::system::System as _;
use crate::{assert_timing, wait};
use faults::{FAULTS, Fault, Roles};
use reports::{Alerts, Health, Service, agree, channels};

/// Every report must be right this long after a fault or a repair.
const LIMIT: Duration = Duration::from_secs(15);
/// A report that is still wrong after this time is wrong, not late.
const NEVER: Duration = Duration::from_secs(45);
/// A hook can warn briefly during the installation. Its alert must not count as that of a fault.
const INSTALLATION_ALERTS: Duration = Duration::from_secs(8);
const NODES: [u8; 3] = [1, 2, 3];

/// Runs the faults whose names contain `filter`. Without a filter, planned maintenance comes first.
pub fn run(filter: &str) {
    let mut site = build(false);
    // The table has the outages of the default, in which a node without quorum stops.
    let page = super::page().replace(" --on-quorum-loss serve", "");
    let (mut guide, _) = super::guide(&site, &page, &Changes(None));
    let installed = guide.install(&mut site.cluster, &NODES);
    installed.expect("the guide's installation");

    let (client, dir) = (
        site.cluster.topology().client(1),
        site.cluster.topology().dir(),
    );
    Receivers::certificates(client, dir);
    let mut alerts = Alerts::of(Receivers::start(client, dir));
    let text = guide.configuration(&site.cluster) + &channels(client.ip4());
    guide.apply(&site.cluster, &text).expect("the channels");
    std::thread::sleep(INSTALLATION_ALERTS);
    wait::until("a healthy site", NEVER, || is_healthy(&site));

    if filter.is_empty() {
        planned_maintenance(&mut site, &mut alerts);
    }
    let faults: Vec<&Fault> = FAULTS.iter().filter(|f| f.name.contains(filter)).collect();
    assert!(!faults.is_empty(), "no fault matches {filter:?}");
    for fault in faults {
        break_and_repair(&mut site, &mut alerts, fault);
    }
}

fn is_healthy(site: &Site) -> Result<(), String> {
    all_up(&site.cluster, &[])?;
    agree(site, &NODES, Service::Full, Health::Ok)
}

fn break_and_repair(site: &mut Site, alerts: &mut Alerts, fault: &Fault) {
    let roles = Roles::around(site.cluster.wait_for_agreed_owner(SOON));
    let observers = (fault.observers)(roles);

    alerts.forget();
    let began = Instant::now();
    (fault.inject)(site, roles);
    let reported = reached(&format!("reports of \"{}\"", fault.name), began, || {
        alerts.has(fault.alert.0, &roles.fill(fault.alert.1))?;
        agree(site, &observers, fault.service, fault.health)
    });

    // The fault lasts a little longer, so that the leader records what status already shows.
    std::thread::sleep(Duration::from_secs(2));
    alerts.forget();
    (fault.repair)(site, roles);
    let began = Instant::now();
    let cleared = reached(&format!("the end of \"{}\"", fault.name), began, || {
        if let Some(text) = fault.recovery {
            alerts.has("notice", &roles.fill(text))?;
        }
        is_healthy(site)
    });
    let name = fault.name;
    eprintln!("{name}: reported after {reported:.1?}, cleared after {cleared:.1?}");
}

/// Waits for `check` and returns the time from `began` to the start of its first success.
fn reached(what: &str, began: Instant, mut check: impl FnMut() -> Result<(), String>) -> Duration {
    let took = wait::until(what, NEVER, || {
        // One round starts about ten programs, so a pause leaves the agents processor time.
        std::thread::sleep(Duration::from_millis(250));
        let took = began.elapsed();
        check().map(|()| took)
    });
    assert_timing!(Latency, took <= LIMIT, "{what} took {took:?}");
    took
}

/// Patches the VIP owner as the manual describes, with a reboot. Nothing may warn.
fn planned_maintenance(site: &mut Site, alerts: &mut Alerts) {
    let roles = Roles::around(site.cluster.wait_for_agreed_owner(SOON));
    let (node, others) = (roles.owner, [roles.standby, roles.other]);
    let name = format!("node-{node}");
    let cli = |site: &Site, line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        let done = site.cluster.cli_at(roles.standby, &words, NEVER).ok();
        done.unwrap_or_else(|why| panic!("ha-cli {line}: {why}"));
    };
    let is_quiet = |site: &Site| agree(site, &others, Service::Full, Health::Ok);

    alerts.forget();
    cli(site, &format!("move-leader node-{} --wait", roles.standby));
    let drain = "--sticky move --deadline 5s --then maintenance --wait";
    cli(site, &format!("drain {name} {drain}"));
    let servers = site.servers_of(0..super::site::DEVICES, 5022);
    assert!(!servers.expect("devices are served").contains_key(&name));

    site.cluster.stop_agent(node);
    site.cluster.kill_machine(node);
    wait::throughout("no warning during maintenance", LIMIT, || is_quiet(site));
    site.power_on(node);
    site.cluster.wait_for_member(node);
    cli(site, &format!("ready {name} --wait"));
    wait::until("a healthy site", SOON, || is_healthy(site));
    let span = Duration::from_secs(3);
    wait::throughout("no warning after maintenance", span, || is_quiet(site));
    assert_eq!(alerts.warnings(), Vec::<String>::new());
}
