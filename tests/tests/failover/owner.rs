//! The VIP owner fails in various ways. Another node takes over in time, without a split brain.

use std::io::Write as _;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use ha_tests::cluster::{Config, Plan, Timing};
use ha_tests::in_both_families;
use ha_tests::netns::Family;
use ha_tests::require_root;
use ha_tests::scenario::{SOON, Watched, assert_gap};
use ha_tests::system::System;
use ha_tests::wait;

in_both_families!(
    a_killed_owner_is_replaced_within_a_second,
    a_suspended_owner_loses_the_vip_and_resumes_silently,
    an_unplugged_owner_is_replaced_and_reconnects_silently,
    nftables_alone_prevents_split_brain,
    lifetimes_alone_prevent_split_brain,
);

/// The time from the last refresh until the `valid_lft` fence removes the VIP.
const LIFETIME: Duration = Duration::from_millis(1100);

fn a_killed_owner_is_replaced_within_a_second(family: Family) {
    let mut run = Watched::start(Plan::timed(Timing::Lan).in_family(family));
    let old = run.owner();
    let at = run.cluster.kill_process(old);
    let (new, gap) = run.taken_over(old, at);
    run.assert_failover_gap(&gap);
    assert_ne!(new, old);
    gone_from(&run, old, at);

    run.phase("the killed agent starts again");
    run.cluster.restore(old);
    // It returns as a follower, because failback is off by default.
    run.assert_still_owner(new);
    run.served_again();
    run.finish().assert_changes_of_hand(1);
}

fn a_suspended_owner_loses_the_vip_and_resumes_silently(family: Family) {
    let run = Watched::start(Plan::beside_others().in_family(family));
    let old = run.owner();
    let at = run.cluster.freeze(old);
    let (new, gap) = run.taken_over(old, at);
    run.assert_failover_gap(&gap);
    gone_from(&run, old, at);

    // No new phase: the resumed node must stay silent.
    run.cluster.thaw(old);
    wait::until("the woken node to follow", SOON, || {
        let status = run.cluster.status_at(old)?;
        if status.owner == Some(format!("node-{new}")) {
            Ok(())
        } else {
            Err(format!("{status:?}"))
        }
    });
    run.served_again();
    run.finish().assert_changes_of_hand(1);
}

fn an_unplugged_owner_is_replaced_and_reconnects_silently(family: Family) {
    let run = Watched::start(Plan::beside_others().in_family(family));
    let old = run.owner();
    let at = run.cluster.machine(old).unplug();
    let (new, gap) = run.taken_over(old, at);
    run.assert_failover_gap(&gap);

    run.cluster.machine(old).plug();
    run.cluster.wait_for_all_serving();
    run.assert_still_owner(new);
    run.finish().assert_changes_of_hand(1);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_owner_that_loses_power_is_replaced_and_returns() {
    require_root!();
    let mut run = Watched::start(Plan::beside_others());
    let old = run.owner();
    let at = run.cluster.kill_machine(old);
    let (new, gap) = run.taken_over(old, at);
    run.assert_failover_gap(&gap);
    run.cluster.restore(old);
    run.assert_still_owner(new);
    run.finish().assert_changes_of_hand(1);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn repeated_power_losses_each_fail_over_within_a_second() {
    require_root!();
    let mut plan = Plan::beside_others();
    plan.config.timing = Timing::Lan;
    kills(plan, 5);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn fast_timing_is_back_within_half_a_second() {
    require_root!();
    kills(Plan::timed(Timing::Fast), 5);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_follower_that_dies_is_not_noticed_by_clients_of_other_servers() {
    require_root!();
    let mut run = Watched::start(Plan::default());
    let owner = run.owner();
    let victim = run.bystander(owner);
    let at = run.cluster.kill_machine(victim);
    let gap = run.noticed_since(at);
    assert_gap(&gap, Duration::from_millis(100), &run.client.history());
    run.assert_still_owner(owner);
    run.finish()
        .assert_changes_of_hand(0)
        .assert_nothing_failed();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn two_servers_and_a_witness_survive_the_loss_of_the_owner() {
    require_root!();
    let plan = Plan {
        witnesses: vec![3],
        config: ha_tests::cluster::Config::print(&[1, 2]),
        ..Plan::beside_others()
    };
    let mut run = Watched::start(plan);
    let old = run.owner();
    assert_ne!(old, 3, "a witness never holds the address");
    let at = run.cluster.kill_machine(old);
    let (new, gap) = run.taken_over(old, at);
    assert_ne!(new, 3, "a witness never holds the address");
    // A witness may win the election first and hand over, which can take as long again.
    let downtime_max = 2 * run.cluster.plan.config.timing.downtime_max();
    assert_gap(&gap, downtime_max, &run.client.history());
    run.finish().assert_changes_of_hand(1);
}

fn nftables_alone_prevents_split_brain(family: Family) {
    fenced_by(family, "nftables", None);
}

fn lifetimes_alone_prevent_split_brain(family: Family) {
    // The kernel counts lifetimes in seconds, so leases must be longer without nftables.
    fenced_by(family, "lifetime", Some("1600ms"));
}

fn fenced_by(family: Family, fence: &'static str, failover_timeout: Option<&'static str>) {
    let plan = Plan::beside_others().in_family(family);
    let run = Watched::start(Plan {
        fence,
        config: Config {
            failover_timeout,
            ..plan.config
        },
        ..plan
    });
    let old = run.owner();
    let _session = unacknowledged_session(&run);
    let at = run.cluster.freeze(old);
    run.taken_over(old, at);
    // The kernel doubles its interval, so the next retransmission is due within this time.
    std::thread::sleep(at.elapsed() + Duration::from_millis(500));
    run.cluster.thaw(old);
    run.cluster.wait_for_all_serving();
    run.finish().assert_changes_of_hand(1);
}

/// Opens a session whose echo the VIP owner's kernel keeps retransmitting.
fn unacknowledged_session(run: &Watched) -> TcpStream {
    let client = run.cluster.topology().client(1);
    let mut stream = client.connect(run.on(5014), SOON).expect("a session");
    client.sh("nft 'add table inet loss; add chain inet loss input { type filter hook input priority 0; }; add rule inet loss input tcp sport 5014 tcp flags & psh == psh counter drop'");
    stream.write_all(b"ping\n").expect("sent");
    wait::until("the echo to be lost", SOON, || {
        let rules = client.sh("nft list table inet loss");
        (!rules.contains("packets 0 ")).then_some(()).ok_or(rules)
    });
    stream
}

fn kills(plan: Plan, times: usize) {
    let mut run = Watched::start(plan);
    for number in 1..=times {
        let old = run.owner();
        run.phase(&format!("kill {number}"));
        let at = run.cluster.kill_machine(old);
        let (new, gap) = run.taken_over(old, at);
        println!(
            "kill {number}: node-{old} -> node-{new}, gap {:?}, {} failed",
            gap.gap, gap.failed
        );
        run.assert_failover_gap(&gap);
        run.cluster.restore(old);
        run.served_again();
    }
    run.finish().assert_changes_of_hand(times);
}

fn gone_from(run: &Watched, old: u8, fault: Instant) {
    let machine = run.cluster.machine(old);
    let vip = run.cluster.address().ip();
    wait::until("the old holder's kernel to drop the address", SOON, || {
        if machine.has_address(vip) {
            Err("still there".into())
        } else {
            Ok(())
        }
    });
    // Allows for a refresh just before the fault, one poll and a busy machine.
    let slack = Duration::from_millis(500);
    let took = fault.elapsed();
    println!("address gone from node-{old} {took:?} after the fault");
    ha_tests::assert_timing!(
        Latency,
        took <= 2 * LIFETIME + slack,
        "the address was there for {took:?} after the fault"
    );
}
