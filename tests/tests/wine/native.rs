//! Native mode and its fences, on three Windows nodes with the IP Helper stand-in.
//!
//! Where a test looks for two owners, duplicate detection always passes, so that it cannot hide an
//! overlap. During the random faults, the stand-in also ends every lifetime as late as the fence
//! allows. The switch asks for the VIP continuously, the observer records every frame from it, and
//! a client connects every 100 ms.

use std::time::Duration;

use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Mode, Plan};
use ha_tests::figures::Figures;
use ha_tests::observer::Report;
use ha_tests::random_faults::{Fault, Series, inject};
use ha_tests::system::System as _;
use ha_tests::wine::AddressEvent::{self, Announced, Created, Deleted, Duplicate, Expired};
use ha_tests::wine::{BOUND, CLI, DadState, IpHelper, StackSettings, Windows};
use ha_tests::{guard, sys};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::{eventually, has, is_ready};

const NODES: [u8; 3] = [1, 2, 3];
const PORT: u16 = 9100;
/// The latest expiry for which the manual rules out an overlap.
const EXPIRY_DELAY_MAX: Duration = Duration::from_secs(1);
const NEVER: Duration = Duration::MAX;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_dispatcher_site_fails_over_without_npcap() {
    if !guard::ready(&["nginx", "openssl", "curl"]) || !is_ready() {
        return;
    }
    let looks = ha_tests::acceptance::dispatcher_in_native_mode();
    eprintln!("{looks:#?}");
    assert!(looks.iter().all(|look| look.saw.is_ok()));
}

/// `HA_FAULTS` replaces the sample with that many random faults, and `HA_SEED` sets their seed. With
/// an odd seed, the agent's ARP requests do not announce the VIP.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn random_faults_cause_no_overlap_at_the_latest_expiry() {
    if !is_ready() {
        return;
    }
    let mut cluster = Cluster::start_native(Mode::native_plan(PORT));
    let seed = std::env::var("HA_SEED").map_or(0, |seed| seed.parse().unwrap());
    let both = [Fault::SuspensionWithWatchdog, Fault::KillWithWatchdog];
    let (all, mut random) = (
        [&Fault::ALL[..], &both, &both].concat(),
        SmallRng::seed_from_u64(seed),
    );
    let any = std::iter::repeat_with(|| all[random.random_range(0..all.len())]);
    let faults = match std::env::var("HA_FAULTS") {
        Ok(count) => any.take(count.parse().unwrap()).collect(),
        Err(_) => [both, [Fault::Unplugged, Fault::PowerLoss]].concat(),
    };
    let series = Series {
        seed,
        count: faults.len(),
        faults: &faults,
        failover_timeout: Duration::from_secs(4),
    };
    configure(&cluster, |settings| {
        settings.expiry_delay = EXPIRY_DELAY_MAX;
        settings.misses_duplicates = true;
        settings.resolves_from_source = seed.is_multiple_of(2);
    });
    for node in NODES {
        windows(&cluster, node).wait_until_service_is_saved();
    }
    let mut effects = series.run(&mut cluster);
    effects.sort_by_key(|effect| effect.fault);
    for same in effects.chunk_by(|a, b| a.fault == b.fault) {
        let downtime = Figures::of(same.iter().map(|effect| effect.downtime));
        let silence = same.iter().flat_map(|effect| &effect.silences).min();
        let fault = same[0].fault;
        guard::say(&format!(
            "{fault:?}: downtime in ms {downtime:.0?}, shortest silence {silence:.2?}"
        ));
    }
}

/// The cases share one cluster, because wine starts slowly.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn each_fence_works_alone_and_a_lost_address_returns() {
    if !is_ready() {
        return;
    }
    let cluster = &mut Cluster::start_native(Plan {
        clients: 2,
        ..Mode::native_plan(PORT)
    });
    assert_eq!(stack(cluster, 1).events()[0], Created(DadState::Tentative));
    a_drain_moves_the_address_after_the_last_job(cluster);
    the_address_returns_after_an_adapter_reset(cluster);
    a_killed_watchdog_is_replaced(cluster);
    configure(cluster, |settings| settings.misses_duplicates = true);
    // The first case relies on the replacement.
    for (fault, expiry_delay, removal) in [
        (Fault::Suspension, NEVER, Deleted),
        (Fault::Kill, NEVER, Deleted),
        (Fault::SuspensionWithWatchdog, Duration::ZERO, Expired),
        (Fault::KillWithWatchdog, Duration::ZERO, Expired),
    ] {
        eprintln!("{fault:?}");
        delay_expiry(cluster, expiry_delay);
        one_fence_removes_the_address(cluster, fault, removal);
    }
    an_expiry_beyond_the_bound_causes_an_overlap(cluster);
    configure(cluster, |settings| settings.misses_duplicates = false);
    a_late_expiry_causes_a_duplicate_and_a_retry(cluster);
    a_foreign_host_keeps_the_address_until_it_leaves(cluster);
    the_address_leaves_an_owner_whose_calls_fail(cluster);
}

fn the_address_returns_after_an_adapter_reset(cluster: &Cluster) {
    let owner = settle(cluster);
    let outgoing = cluster.machine(owner).sh("ip route get 10.77.0.201");
    has(outgoing, &format!("src {} ", cluster.machine(owner).ip())).expect("SkipAsSource");
    let addresses = cluster.machine(owner).sh("ip address");
    has(addresses, &cluster.plan.config.virtual_ips[0]).expect("renewals keep the prefix");
    let mut session = connect(cluster).expect("a session");
    stack(cluster, owner).reset_adapter();
    settle(cluster);
    session.ping().expect_err("the session was aborted");
}

fn a_drain_moves_the_address_after_the_last_job(cluster: &Cluster) {
    let owner = settle(cluster);
    let (name, mut job) = (
        format!("node-{owner}"),
        connect(cluster).expect("a session"),
    );
    cluster.cli(&["drain", &name]).expect("a drain");
    eventually("a count", || {
        has(cluster.cli(&["status"])?, "waiting for 1 connection")
    });
    job.ping().expect("the drain leaves the job alone");
    drop(job);
    cluster.wait_for_other_owner(owner, BOUND);
    cluster
        .cli(&["ready", &name])
        .expect("the end of the drain");
}

fn a_killed_watchdog_is_replaced(cluster: &Cluster) {
    let owner = settle(cluster);
    let old = cluster.watchdog(owner).expect("a watchdog");
    sys::signal(old, libc::SIGKILL).unwrap();
    eventually("another watchdog", || {
        let new = cluster.watchdog(owner).filter(|new| *new != old);
        new.ok_or("none runs".to_owned())
    });
    cluster.assert_vip_stays(owner, Duration::from_secs(4));
}

fn one_fence_removes_the_address(cluster: &mut Cluster, fault: Fault, removal: AddressEvent) {
    let report = observe(cluster, fault, |cluster, old| {
        cluster.wait_for_other_owner(old, BOUND);
        let new = wait_for_service(cluster);
        assert_eq!(stack(cluster, old).events(), [removal], "{fault:?}");
        eventually("the agent's announcement", || {
            match stack(cluster, new).requests_from_source() {
                0 => Err("no request".to_owned()),
                _ => Ok(()),
            }
        });
        if fault == Fault::Kill {
            eventually("the watchdog to notice, and end", || {
                cluster
                    .watchdog(old)
                    .map_or(Ok(()), |pid| Err(format!("{pid} runs")))
            });
        }
    });
    report.assert_single_owner();
}

fn a_late_expiry_causes_a_duplicate_and_a_retry(cluster: &mut Cluster) {
    delay_expiry(cluster, NEVER);
    observe(cluster, Fault::KillWithWatchdog, |cluster, old| {
        wait_for_retry(cluster);
        assert_eq!(cluster.owners(), [old]);
        delay_expiry(cluster, Duration::ZERO);
        assert_ne!(wait_for_service(cluster), old);
    });
}

/// Breaks every assumption of the bound, to show that the observer would see two owners.
fn an_expiry_beyond_the_bound_causes_an_overlap(cluster: &mut Cluster) {
    const EXCESS: Duration = Duration::from_secs(15);
    delay_expiry(cluster, EXPIRY_DELAY_MAX + EXCESS);
    let report = observe(cluster, Fault::SuspensionWithWatchdog, |cluster, _| {
        wait_for_events(cluster, &[Expired]);
    });
    let overlap = report.overlap(cluster.plan.vip(), 0);
    guard::say(&format!(
        "an excess of {EXCESS:?} caused an overlap of {overlap:.2?}"
    ));
    assert!(!report.violations().is_empty(), "{report}");
    assert!(!overlap.is_zero() && overlap <= EXCESS, "{report}");
    delay_expiry(cluster, Duration::ZERO);
}

fn a_foreign_host_keeps_the_address_until_it_leaves(cluster: &Cluster) {
    let (owner, vip) = (settle(cluster), cluster.plan.vip());
    let foreign = cluster.topology().client(2);
    foreign.sh(&format!("ip address add {vip}/24 dev eth0"));
    stack(cluster, owner).reset_adapter();
    wait_for_retry(cluster);
    let status = || {
        windows(cluster, owner)
            .run(&[CLI, "status", "--wide"])
            .text()
    };
    eventually("the status to name the other machine", || {
        let status = status();
        has(status.clone(), "failed")?;
        has(status.clone(), "CRITICAL").and(has(status, "02:77:00:00:02:02"))
    });
    foreign.sh(&format!("ip address del {vip}/24 dev eth0"));
    wait_for_service(cluster);
    eventually("the conflict to end", || match status() {
        text if text.contains("CRITICAL") || text.is_empty() => Err(text),
        _ => Ok(()),
    });
}

fn the_address_leaves_an_owner_whose_calls_fail(cluster: &Cluster) {
    let old = settle(cluster);
    stack(cluster, old).configure(|settings| settings.denies_access = true);
    cluster.wait_for_other_owner(old, BOUND);
    let new = wait_for_service(cluster);
    assert!(!stack(cluster, new).events().contains(&Duplicate));
}

/// Injects the fault on the owner, runs `meanwhile` with that node, and restores it.
fn observe(cluster: &mut Cluster, fault: Fault, meanwhile: impl FnOnce(&Cluster, u8)) -> Report {
    let old = settle(cluster);
    let observer = cluster.observe();
    let _asking = cluster.topology().keep_asking(cluster.plan.vip());
    // The observer must have seen the old owner.
    cluster.wait_for_owner(BOUND);
    inject(cluster, fault, old);
    meanwhile(cluster, old);
    if fault == Fault::SuspensionWithWatchdog {
        sys::signal(cluster.watchdog(old).expect("a watchdog"), libc::SIGCONT).unwrap();
    }
    cluster.restore(old);
    observer.finish()
}

/// Waits until an owner serves and has finished detection, and clears the events.
fn settle(cluster: &Cluster) -> u8 {
    let owner = eventually("detection to end", || {
        let owner = wait_for_service(cluster);
        match stack(cluster, owner).events().last() {
            None | Some(Announced) => Ok(owner),
            Some(other) => Err(format!("{other:?}")),
        }
    });
    for node in NODES {
        stack(cluster, node).clear_events();
    }
    owner
}

/// Returns the only owner, once its server answers the client.
fn wait_for_service(cluster: &Cluster) -> u8 {
    eventually("the owner's server to answer", || {
        let owner = cluster.owner().ok_or("no single owner")?;
        has(connect(cluster)?.server, &format!("server-{owner}")).map(|()| owner)
    })
}

fn wait_for_retry(cluster: &Cluster) {
    let retry = [Duplicate, Deleted, Created(DadState::Tentative), Duplicate];
    wait_for_events(cluster, &retry);
}

/// Waits until one node has had these events in a row.
fn wait_for_events(cluster: &Cluster, wanted: &[AddressEvent]) {
    eventually(&format!("{wanted:?}"), || {
        let events = NODES.map(|node| stack(cluster, node).events());
        let mut runs = events.iter().flat_map(|all| all.windows(wanted.len()));
        (runs.any(|run| run == wanted).then_some(())).ok_or(format!("{events:?}"))
    });
}

pub fn connect(cluster: &Cluster) -> Result<Session, String> {
    let client = cluster.topology().client(1);
    Session::open(client, cluster.address(), Duration::from_secs(3)).map_err(|e| e.to_string())
}

fn delay_expiry(cluster: &Cluster, delay: Duration) {
    configure(cluster, |settings| settings.expiry_delay = delay);
}

fn configure(cluster: &Cluster, change: impl Fn(&mut StackSettings)) {
    for node in NODES {
        stack(cluster, node).configure(&change);
    }
}

fn windows(cluster: &Cluster, node: u8) -> &Windows {
    cluster.windows(node).expect("a Windows node")
}

fn stack(cluster: &Cluster, node: u8) -> &IpHelper {
    windows(cluster, node).ip_helper()
}
