//! The alerts of a leader that cannot commit.

use super::*;

fn on_full_disks() -> Site {
    let mut site = Site::new();
    site.can_commit = false;
    assert_eq!(site.run(20), NONE);
    site
}

#[test]
fn a_fault_and_its_end_are_announced_without_a_write() {
    let mut site = on_full_disks();
    let last_event = site.state.facts.events.last_seq();
    site.obstacle(2, "its adapter is down");
    assert_eq!(site.run(60), ["8 node-ineligible warning"]);
    site.obstacle(2, "");
    assert_eq!(site.run(60), ["1 node-eligible warning"]);
    assert_eq!(site.state.facts.events.last_seq(), last_event);
}

#[test]
fn a_disk_that_fails_briefly_repeats_no_alert() {
    let mut site = Site::new();
    site.obstacle(2, "its adapter is down");
    assert_eq!(site.run(60), ["8 node-ineligible warning"]);
    site.can_commit = false;
    assert_eq!(site.run(7), NONE);
    site.can_commit = true;
    assert_eq!(site.run(60), NONE);
}

#[test]
fn a_logged_alert_is_repeated_once_because_its_message_may_be_stuck() {
    let mut site = Site::new();
    site.obstacle(2, "its adapter is down");
    site.run(60);
    site.can_commit = false;
    assert_eq!(site.run(60), ["8 node-ineligible warning"]);
}

#[test]
fn a_logged_alert_ends_although_its_end_cannot_be_logged() {
    let mut site = Site::new();
    site.obstacle(2, "its adapter is down");
    site.run(60);
    site.can_commit = false;
    assert_eq!(site.run(7), NONE);
    site.obstacle(2, "");
    assert_eq!(site.run(60), ["1 node-eligible warning"]);
}

#[test]
fn a_warning_ends_as_a_warning_after_a_restart() {
    let mut site = on_full_disks();
    site.obstacle(2, "its adapter is down");
    site.run(60);
    let marker = site.tracker.raised() + "\n\n";
    site.obstacle(2, "");
    (site.can_commit, site.follows) = (true, true);
    site.restart_tracker();
    site.tracker.resume_raised(&marker);
    assert_eq!(site.run(60), ["23 node-eligible warning"]);
}

#[test]
fn only_the_verdict_of_its_checks_announces_a_server() {
    let mut site = on_full_disks();
    let mut down = Condition::new(ConditionKind::ServerDown, "b/s1", Warning, "forced".into());
    assert_eq!(site.run_with(60, |_| vec![down.clone()]), NONE);
    down.is_verdict = true;
    assert_eq!(
        site.run_with(60, |_| vec![down.clone()]),
        ["0 server-down warning"]
    );
}

#[test]
fn a_disk_at_its_limit_delays_no_logged_end() {
    let mut site = Site::new();
    site.obstacle(2, "its adapter is down");
    site.run(60);
    site.obstacle(2, "");
    site.can_commit = false;
    assert_eq!(site.run(1), NONE);
    site.can_commit = true;
    assert_eq!(site.run(1), ["0 node-eligible warning"]);
}

#[test]
fn planned_work_is_not_announced() {
    let mut site = on_full_disks();
    site.admin(2, AdminState::Maintenance);
    site.unreachable.insert(node(2));
    assert_eq!(site.run(60), NONE);
}
