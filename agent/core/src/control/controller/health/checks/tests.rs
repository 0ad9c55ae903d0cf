//! Tests of the check schedule and of which observers count.

use super::*;
use crate::model::check::{CheckClose, CheckKind, LOST_AFTER};
use crate::model::{AdminState, AgentCheck, SeenBy};
use crate::state::ClusterState;
use crate::state::command::{AdminTarget, Command};
use crate::state::events::EventKind;
use crate::testing::{
    apply, backend, check, config, configure, member, new_cluster, node, server, set_admin,
    state_with,
};
use std::sync::Arc;

fn one_server() -> Arc<Facts> {
    let mut state = new_cluster();
    let kind = CheckKind::Tcp {
        port: Some(5022),
        close: CheckClose::Rst,
    };
    let mut servers = vec![server(1)];
    servers[0].node = None;
    servers[0].address = Some([10, 0, 0, 1].into());
    let mut config = config(vec![backend("ts", servers)]);
    config.backends[0].check = Some(check(kind));
    apply(&mut state, configure(config))
}

/// A check whose result is lost is repeated. A slow check is not.
#[test]
fn a_lost_result_does_not_leave_a_server_unchecked() {
    let (facts, start) = (one_server(), Instant::from(Duration::from_secs(100)));
    let mut checks = Checks::taking_over(&facts, &HealthTimes::default(), start);
    let mut probes_at = |now| {
        let mut actions = Vec::new();
        checks.start_due(now, &facts, &mut actions);
        (
            actions.len(),
            checks.next_due(now + Duration::from_secs(3600)),
        )
    };
    let (probes, lost_at) = probes_at(start);
    assert_eq!(probes, 1);
    let timeout = facts.config.backends[0].check.as_ref().unwrap().timeout;
    assert_eq!(lost_at, start + timeout + LOST_AFTER);
    assert_eq!(probes_at(start + timeout).0, 0, "it may still come");
    assert_eq!(probes_at(lost_at).0, 1, "it will not come any more");
}

/// `b/s1` on node 1, with this check and further settings.
fn on_a_node(check: Check, more: impl FnOnce(&mut crate::model::Server)) -> Arc<Facts> {
    let mut servers = vec![server(1)];
    servers[0].port = Some(5022);
    more(&mut servers[0]);
    let mut config = config(vec![backend("b", servers)]);
    config.backends[0].check = Some(check);
    let mut state = new_cluster();
    apply(&mut state, Command::AddMember(member(1)));
    apply(&mut state, configure(config))
}

fn tcp(seen_by: SeenBy) -> Check {
    let close = CheckClose::Rst;
    Check {
        seen_by,
        ..Check::of(CheckKind::Tcp { port: None, close })
    }
}

fn service() -> CheckKind {
    CheckKind::Service {
        name: "spooler".into(),
    }
}

/// The checks of a node that became VIP owner at second 1, and the id of `b/s1`.
fn taken_over(facts: &Facts) -> (Checks, ServerId) {
    let checks = Checks::taking_over(facts, &HealthTimes::default(), at(1));
    (checks, facts.server_id("b", "s1").unwrap())
}

fn at(seconds: u64) -> Instant {
    Instant::from(Duration::from_secs(seconds))
}

fn report(facts: &Facts, down: Option<&str>) -> NodeReport {
    let id = facts.server_id("b", "s1").unwrap();
    NodeReport {
        down: down.map(|why| (id, why.into())).into_iter().collect(),
        config_version: facts.config_version,
        ..NodeReport::default()
    }
}

fn probes(checks: &mut Checks, now: Instant, facts: &Facts) -> Vec<(CheckPurpose, CheckKind)> {
    let mut actions = Vec::new();
    checks.start_due(now, facts, &mut actions);
    let probe = |action| match action {
        Action::Probe { purpose, probe, .. } => Some((purpose, probe.kind)),
        _ => None,
    };
    actions.into_iter().filter_map(probe).collect()
}

#[test]
fn a_verdict_is_proposed_again_until_it_is_committed() {
    let facts = on_a_node(Check::of(service()), |_| {});
    let (mut checks, _) = taken_over(&facts);
    let mut proposals = |second, facts: &Facts| {
        let stopped = report(facts, Some("stopped"));
        checks.on_report(at(second), member(1).id, &stopped, facts)
    };
    let first = proposals(2, &facts);
    assert_eq!((first.len(), proposals(3, &facts).len()), (1, 0));
    assert_eq!(proposals(5, &facts), first);
    let committed = apply(&mut state_with(&facts), Command::Health(first));
    assert_eq!(proposals(10, &committed), []);
}

/// Only a changed report reaches the checks, and the next probe may be far away.
#[test]
fn a_lost_verdict_is_proposed_again_without_new_results() {
    for (check, warmup) in [
        (Check::of(service()), 0),
        (Check::of(service()), 60),
        (tcp(SeenBy::Both), 0),
    ] {
        let facts = on_a_node(check, |s| s.warmup = Duration::from_secs(warmup));
        let (mut checks, _) = taken_over(&facts);
        let mut state = state_with(&facts);
        for (second, down) in [(10, Some("stopped")), (20, None)] {
            let lost = checks.on_report(at(second), node(1), &report(&facts, down), &state.facts);
            let mut proposals = |later: u64, facts: &Facts| {
                let mut actions = Vec::new();
                checks.start_due(at(second + later), facts, &mut actions);
                actions.retain(|action| matches!(action, Action::Propose(_)));
                actions
            };
            let again = Command::Health(lost);
            assert_eq!(proposals(1, &state.facts), []);
            assert_eq!(proposals(3, &state.facts), [Action::Propose(again.clone())]);
            assert_eq!(proposals(4, &state.facts), []);
            assert_eq!(proposals(9, &apply(&mut state, again)), []);
        }
    }
}

#[test]
fn an_edited_or_added_check_needs_fall_failures() {
    for first in [Some(Check::of(CheckKind::Icmp)), None] {
        let edited = on_a_node(tcp(SeenBy::Both), |_| {});
        let mut facts = Facts::clone(&edited);
        Arc::make_mut(&mut facts.config).backends[0].check = first;
        let (mut checks, id) = taken_over(&facts);
        checks.on_checked(at(2), id, CheckResult::connected(), &facts);
        checks.follow(&edited, &HealthTimes::default(), at(3));
        let changes = [3, 5, 7].map(|second| {
            let change = checks.on_checked(at(second), id, CheckResult::refused(), &edited);
            change.map(|change| change.up)
        });
        assert_eq!(changes, [None, None, Some(false)]);
    }
}

#[test]
fn an_edit_keeps_a_verdict_that_is_not_committed_yet() {
    let facts = on_a_node(Check::of(CheckKind::Icmp), |_| {});
    let (mut checks, id) = taken_over(&facts);
    checks.on_checked(at(2), id, CheckResult::refused(), &facts);
    let edited = on_a_node(tcp(SeenBy::Both), |_| {});
    checks.follow(&edited, &HealthTimes::default(), at(3));
    assert!(!checks.up_by_server()[&id]);
    let repeated = checks.on_checked(at(9), id, CheckResult::refused(), &edited);
    assert!(repeated.is_some_and(|change| !change.up));
}

#[test]
fn lost_verdicts_share_one_log_entry() {
    let mut config = config(vec![backend("b", (1..=3).map(server).collect())]);
    config.backends[0].check = Some(tcp(SeenBy::Owner));
    let facts = apply(&mut crate::testing::three_members(), configure(config));
    let (mut checks, _) = taken_over(&facts);
    let fail = |id: &ServerId| {
        checks
            .on_checked(at(2), *id, CheckResult::refused(), &facts)
            .unwrap()
    };
    let lost = facts.server_ids.values().map(fail).collect();
    let mut actions = Vec::new();
    checks.start_due(at(5), &facts, &mut actions);
    actions.retain(|action| matches!(action, Action::Propose(_)));
    assert_eq!(actions, [Action::Propose(Command::Health(lost))]);
}

/// The server is down if any observer that counts finds it down, and the reason names that
/// observer.
#[test]
fn any_counting_observer_takes_a_server_down() {
    for (seen_by, near_counts, far_counts) in [
        (SeenBy::Both, true, true),
        (SeenBy::Node, true, false),
        (SeenBy::Owner, false, true),
    ] {
        let facts = on_a_node(tcp(seen_by), |_| {});
        let id = facts.server_id("b", "s1").unwrap();
        let near = report(&facts, Some("L4CON"));
        let mut checks = Checks::taking_over(&facts, &HealthTimes::default(), at(1));
        let changes = checks.on_report(at(1), node(1), &near, &facts);
        assert_eq!(changes.len(), usize::from(near_counts), "{seen_by:?}");
        if let [change] = &changes[..] {
            assert!(!change.up);
            let why = change.why.to_string();
            assert_eq!(why, "L4CON (seen by node-1 itself)");
        }
        let healthy = report(&facts, None);
        let changes = checks.on_report(at(2), node(1), &healthy, &facts);
        assert_eq!(changes.len(), usize::from(near_counts), "{seen_by:?}");

        let checked = probes(&mut checks, at(3), &facts);
        assert_eq!(checked.len(), usize::from(far_counts), "{seen_by:?}");
        if far_counts {
            let change = checks.on_checked(at(3), id, CheckResult::refused(), &facts);
            let change = change.expect("one failure is enough at the beginning");
            let why = change.why.to_string();
            assert_eq!((change.up, why.as_str()), (false, "L4CON (tcp)"));
            checks.on_report(at(3), node(1), &healthy, &facts);
            assert!(!checks.up_by_server()[&id], "both observers must pass");
        }
    }
}

#[test]
fn report_for_an_old_configuration_is_ignored() {
    let facts = on_a_node(tcp(SeenBy::Both), |_| {});
    let mut checks = Checks::taking_over(&facts, &HealthTimes::default(), at(1));
    let old = NodeReport {
        config_version: facts.config_version - 1,
        ..report(&facts, Some("L4CON"))
    };
    let changes = checks.on_report(at(1), node(1), &old, &facts);
    assert_eq!(changes, []);
}

/// Only the server's node can check a service. Network checks run from both sides.
#[test]
fn owner_runs_only_network_checks() {
    let checked = |kind: CheckKind| {
        let facts = on_a_node(Check::of(kind), |_| {});
        probes(&mut taken_over(&facts).0, at(9), &facts)
    };
    assert_eq!(checked(service()), []);
    let both = CheckKind::All(vec![CheckKind::Icmp, service()]);
    let far = CheckKind::All(vec![CheckKind::Icmp]);
    assert_eq!(checked(both), [(CheckPurpose::Scheduled, far)]);
}

#[test]
fn recovered_server_stays_down_during_warmup() {
    let check = tcp(SeenBy::Owner);
    let facts = on_a_node(check, |s| s.warmup = Duration::from_secs(10));
    let (mut checks, id) = taken_over(&facts);
    let mut state = state_with(&facts);
    let mut hear = |seconds, result| {
        let change = checks.on_checked(at(seconds), id, result, &state.facts);
        apply(&mut state, Command::Health(Vec::from_iter(change.clone())));
        (change.map(|c| c.up), checks.next_due(at(1000)))
    };
    assert_eq!(hear(2, CheckResult::refused()).0, Some(false));
    assert_eq!(hear(4, CheckResult::connected()).0, None);
    let warms = Some(false);
    assert_eq!(hear(6, CheckResult::connected()).0, warms, "it passes now");
    assert_eq!(hear(7, CheckResult::refused()).0, None);
    assert_eq!(hear(8, CheckResult::refused()).0, None);
    let fails = Some(false);
    assert_eq!(hear(9, CheckResult::refused()).0, fails, "and again not");
    assert_eq!(hear(20, CheckResult::connected()).0, None);
    assert_eq!(hear(22, CheckResult::connected()).0, warms);
    assert_eq!(checks.report(id).unwrap().status, "DOWN (warmup)");
    assert!(checks.next_due(at(1000)) <= at(32));
    let mut actions = Vec::new();
    checks.start_due(at(32), &facts, &mut actions);
    let is_health = |a: &Action| matches!(a, Action::Propose(Command::Health(c)) if c[0].up);
    assert!(actions.iter().any(is_health), "{actions:?}");
}

/// A cluster whose server has a warm-up of a minute, is in maintenance from second 10 and is ready
/// again at second 500.
fn after_maintenance() -> (ClusterState, Checks, HealthTimes, ServerId) {
    let facts = on_a_node(tcp(SeenBy::Owner), |s| s.warmup = Duration::from_secs(60));
    let (mut checks, id) = taken_over(&facts);
    let (mut state, mut learned) = (state_with(&facts), HealthTimes::default());
    for (seconds, admin) in [(10, AdminState::Maintenance), (500, AdminState::Ready)] {
        let before = state.facts.clone();
        let target = AdminTarget::Servers(vec![id]);
        let changed = apply(&mut state, set_admin(target, admin, true));
        learned.note(at(seconds), &before, &changed);
        let changes = checks.follow_maintenance(at(seconds), &changed);
        let facts = apply(&mut state, Command::Health(changes));
        learned.note(at(seconds), &changed, &facts);
        assert!(!facts.is_up(id), "at second {seconds}");
        if admin == AdminState::Maintenance {
            let mut actions = Vec::new();
            checks.start_due(at(400), &facts, &mut actions);
            assert_eq!(actions, [], "the warm-up does not end during maintenance");
        }
    }
    (state, checks, learned, id)
}

fn down_events(facts: &Facts) -> usize {
    let events = facts.events.kept();
    events
        .filter(|e| matches!(e.what, EventKind::ServerWentDown { .. }))
        .count()
}

#[test]
fn warmup_follows_maintenance_also_under_a_new_owner() {
    let (state, first, learned, id) = after_maintenance();
    let facts = &state.facts;
    assert_eq!(down_events(facts), 0, "maintenance is no failure");
    for mut checks in [first, Checks::taking_over(facts, &learned, at(520))] {
        let mut passes = |s| checks.on_checked(at(s), id, CheckResult::connected(), facts);
        assert_eq!(passes(559), None);
        assert!(passes(560).expect("the warm-up is over").up);
    }
}

/// Otherwise the server would go DOWN at the end of an override during which it served clients.
#[test]
fn forcing_a_server_up_ends_its_warmup() {
    let (state, mut checks, _, id) = after_maintenance();
    let mut facts = (*state.facts).clone();
    Arc::make_mut(&mut facts.adjusted)
        .entry(id)
        .or_default()
        .forced = Some(crate::state::OverrideRecord {
        up: true,
        until: None,
        since: crate::base::time::Timestamp(1),
        by: String::new(),
        reason: String::new(),
    });
    let change = checks.on_checked(at(505), id, CheckResult::connected(), &facts);
    assert!(change.expect("the warm-up is over").up);
}

#[test]
fn a_server_that_fails_after_maintenance_is_reported_down() {
    let (mut state, mut checks, _, id) = after_maintenance();
    let facts = state.facts.clone();
    let fails = |s| checks.on_checked(at(s), id, CheckResult::refused(), &facts);
    let change = (501..510).find_map(fails).expect("it fails");
    let facts = apply(&mut state, Command::Health(vec![change]));
    assert_eq!(down_events(&facts), 1);
    assert_eq!(facts.health[&id].why.code, "L4CON");
}

/// A new VIP owner does not restart a nearly finished warm-up, whatever its wall clock says. The
/// server can still fail there.
#[test]
fn new_owner_continues_the_warmup() {
    let mut state = new_cluster();
    let mut config = (*on_a_node(tcp(SeenBy::Owner), |_| {}).config).clone();
    config.backends[0].servers[0].warmup = Duration::from_secs(120);
    apply(&mut state, Command::AddMember(member(1)));
    let mut facts = apply(&mut state, configure(config));
    let id = facts.server_id("b", "s1").unwrap();
    // Both nodes apply what the first one proposes.
    let (mut learned, mut first) = (HealthTimes::default(), Checks::default());
    first.follow(&facts, &learned, at(1));
    for (seconds, result) in [(2, false), (4, true), (6, true)] {
        let result = if result {
            CheckResult::connected()
        } else {
            CheckResult::refused()
        };
        if let Some(change) = first.on_checked(at(seconds), id, result, &facts) {
            let next = apply(&mut state, Command::Health(vec![change]));
            learned.note(at(seconds), &facts, &next);
            facts = next;
        }
    }
    assert!(facts.health[&id].warms && !facts.is_up(id));
    let downs = facts.events.kept();
    let downs = downs.filter(|e| matches!(e.what, EventKind::ServerWentDown { .. }));
    assert_eq!(downs.count(), 1, "it went down once");

    let mut second = Checks::taking_over(&facts, &learned, at(116));
    let checked = second.on_checked(at(117), id, CheckResult::connected(), &facts);
    assert_eq!(checked, None, "not yet");
    assert_eq!(second.report(id).unwrap().status, "DOWN (warmup)");
    let checked = second.on_checked(at(126), id, CheckResult::connected(), &facts);
    assert!(checked.expect("two minutes are over").up);

    let mut third = Checks::taking_over(&facts, &learned, at(116));
    let fall = facts.config.backends[0].check.as_ref().unwrap().fall;
    let mut fails = |_| third.on_checked(at(117), id, CheckResult::refused(), &facts);
    let fallen = (0..fall).find_map(&mut fails).expect("it fails");
    assert!(!fallen.up && !fallen.warms);
}

#[test]
fn agent_check_is_proposed_only_when_changed() {
    let inter = Duration::from_secs(3);
    let check = Check {
        agent: Some(AgentCheck { port: 8081, inter }),
        ..tcp(SeenBy::Both)
    };
    let facts = on_a_node(check, |_| {});
    let (mut checks, id) = taken_over(&facts);
    let asked = probes(&mut checks, at(1), &facts);
    assert!(asked.contains(&(CheckPurpose::AgentCheck, CheckKind::Agent { port: 8081 })));
    let mut says = |text: &str| {
        let result = CheckResult::of(CheckStatus::L7Ok).with_text(text);
        checks.on_agent_check(at(2), id, &result, &facts)
    };
    assert_eq!(says("up"), None, "so it was");
    assert_eq!(says("who are you"), None);
    let Some(Command::AgentReported { server, says }) = says("75% drain") else {
        panic!("something new")
    };
    assert_eq!((server, says.weight), (id, Some(75)));
    let lost = checks.on_agent_check(at(2), id, &CheckResult::refused(), &facts);
    assert_eq!(lost, None, "a failed agent check changes nothing");
    assert!(checks.next_due(at(1000)) <= at(5));
}

/// Only the server's node counts. Failed client connects are ignored, and results from while the
/// node was unreachable end with its next report.
#[test]
fn node_checked_server_recovers_with_its_node() {
    let facts = on_a_node(tcp(SeenBy::Node), |_| {});
    let (mut checks, id) = taken_over(&facts);
    for _ in 0..9 {
        assert_eq!(checks.on_connect_failed(&facts, id), None);
    }
    let fall = facts.config.backends[0].check.as_ref().unwrap().fall;
    let lost = (0..fall).find_map(|n| {
        checks.on_suspect_failed(
            at(2 + 5 * u64::from(n)),
            id,
            CheckResult::timed_out(),
            &facts,
        )
    });
    assert!(!lost.expect("its node is dead").up);
    let healthy = report(&facts, None);
    let back = checks.on_report(at(30), node(1), &healthy, &facts);
    assert!(back[0].up, "{back:?}");
}

/// An unreachable node's verdict does not keep a reachable server down.
#[test]
fn verdict_of_an_unreachable_node_is_discarded() {
    let facts = on_a_node(tcp(SeenBy::Both), |_| {});
    let (mut checks, id) = taken_over(&facts);
    checks.on_checked(at(1), id, CheckResult::connected(), &facts);
    let down = report(&facts, Some("L4CON"));
    let changes = checks.on_report(at(2), node(1), &down, &facts);
    assert!(!changes[0].up);
    let silent = BTreeSet::from([node(1)]);
    let changes = checks.on_unreachable(at(3), &silent, &facts);
    assert!(changes[0].up, "it answers");
}

/// The same name on another machine is another server.
#[test]
fn results_are_discarded_when_a_server_moves() {
    let before = on_a_node(tcp(SeenBy::Both), |_| {});
    let mut checks = Checks::taking_over(&before, &HealthTimes::default(), at(1));
    let down = report(&before, Some("L4CON"));
    checks.on_report(at(1), node(1), &down, &before);
    let mut after = Facts::clone(&before);
    let servers = &mut Arc::make_mut(&mut after.config).backends[0].servers;
    (servers[0].node, servers[0].address) = (None, Some([10, 0, 0, 5].into()));
    checks.follow(&after, &HealthTimes::default(), at(2));
    let id = after.server_id("b", "s1").unwrap();
    assert!(checks.up_by_server()[&id]);
}

/// As in HAProxy, the first failure after maintenance takes the server down.
#[test]
fn first_failure_after_maintenance_takes_a_server_down() {
    let mut facts = Facts::clone(&on_a_node(tcp(SeenBy::Owner), |_| {}));
    let (mut checks, id) = taken_over(&facts);
    checks.on_checked(at(1), id, CheckResult::connected(), &facts);
    let out = crate::state::AdminRecord {
        state: AdminState::Maintenance,
        ..crate::state::AdminRecord::default()
    };
    facts.server_admin.insert(id, out);
    assert_eq!(probes(&mut checks, at(9), &facts), []);
    facts.server_admin.clear();
    assert_eq!(
        probes(&mut checks, at(11), &facts).len(),
        1,
        "checked early"
    );
    let change = checks.on_checked(at(11), id, CheckResult::refused(), &facts);
    assert!(!change.expect("at once").up);
}

#[test]
fn check_counters_span_all_terms() {
    let (before, start) = (one_server(), Instant::from(Duration::from_secs(100)));
    let mut checks = Checks::taking_over(&before, &HealthTimes::default(), start);
    let id = *before.server_ids.values().next().unwrap();
    let fails = |checks: &mut Checks, times: u64| {
        for _ in 0..times {
            checks.on_checked(start, id, CheckResult::refused(), &before);
        }
    };
    let fall = u64::from(before.config.backends[0].check.as_ref().unwrap().fall);
    // A server that has never been up is one failure from down. Later failures change nothing.
    fails(&mut checks, 5);
    assert_eq!(checks.counted()[&id].failures, 1);
    let at = |down: Option<u64>, up: Option<u64>| {
        let mut state = new_cluster();
        let mut facts = apply(&mut state, configure((*before.config).clone()));
        let changes = [(down, false), (up, true)];
        for (at, up) in changes.iter().filter_map(|(at, up)| Some(((*at)?, *up))) {
            let health = crate::state::HealthRecord {
                up,
                warms: false,
                since: crate::base::time::Timestamp(at),
                why: "".into(),
            };
            let facts = Arc::make_mut(&mut facts);
            Arc::make_mut(&mut facts.health).insert(id, health);
        }
        facts
    };
    let (healthy, down, again) = (
        at(None, None),
        at(Some(1000), None),
        at(Some(1000), Some(4500)),
    );
    checks.note_changes(&healthy, &down);
    checks.restart(node(1), &again, &HealthTimes::default(), start);
    checks.note_changes(&down, &again);
    fails(&mut checks, fall + 1);
    let counts = checks.counted()[&id];
    let seen = (counts.failures, counts.downs, counts.down_for.as_millis());
    assert_eq!(seen, (1 + fall, 1, 3500));
}

#[test]
fn a_new_or_re_elected_owner_needs_fall_failures_and_names_itself() {
    let mut state = state_with(&on_a_node(tcp(SeenBy::Both), |_| {}));
    apply(&mut state, Command::AddMember(member(2)));
    let facts = apply(&mut state, crate::testing::vip_owner(1, 1, "elected"));
    for owner in [1, 2] {
        let (mut checks, id) = taken_over(&facts);
        match owner {
            1 => drop(checks.on_checked(at(1), id, CheckResult::connected(), &facts)),
            _ => checks.on_other_leader(),
        }
        checks.restart(node(owner), &facts, &HealthTimes::default(), at(1));
        let mut fail = || checks.on_checked(at(2), id, CheckResult::timed_out(), &facts);
        for _ in 1..tcp(SeenBy::Both).fall {
            assert_eq!(fail(), None);
        }
        assert_eq!(
            fail().expect("it is down").why.seen_by,
            format!("node-{owner}")
        );
    }
}
