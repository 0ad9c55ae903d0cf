//! Conditions and alerts with `on_quorum_loss = "serve"`.

use super::*;
use crate::control::revert_guard::SegmentProbe;
use crate::control::survivor::{SegmentFault, SegmentTiming};
use crate::model::OnQuorumLoss;
use std::sync::Arc;

fn serving_site() -> Site {
    let mut site = Site::new();
    site.apply(configure(ClusterConfig {
        on_quorum_loss: OnQuorumLoss::Serve,
        ..site_config(check(CheckKind::Icmp))
    }));
    site
}

#[test]
fn an_outage_that_continues_on_one_port_leaves_no_gap_between_the_alerts() {
    let only = |kind, subject: &str| vec![Condition::new(kind, subject, Critical, String::new())];
    let port = crate::control::availability::subject_of_port("f", 515);
    for is_survivor in [false, true] {
        let mut site = serving_site();
        site.has_quorum = !is_survivor;
        site.survivor = is_survivor.then_some(node(1));
        let whole = site.run_with(30, |_| only(ConditionKind::BackendDown, "b"));
        assert_eq!(whole, ["2 backend-down crit"]);
        let partial = site.run_with(30, |_| only(ConditionKind::PortDown, &port));
        assert_eq!(partial, ["2 port-down crit", "2 backend-up crit"]);
    }
}

#[test]
fn the_alert_follows_the_service_and_ends_once() {
    let mut site = serving_site();
    site.has_quorum = false;
    assert_eq!(site.run(9), ["5 quorum-lost crit"]);

    site.survivor = Some(node(1));
    assert_eq!(site.found(), [("quorum-lost", Warning)]);
    assert_eq!(site.run(60), ["2 quorum-lost crit"]);

    for server in 1..=3 {
        site.health(server, false, "refused");
    }
    assert_eq!(
        site.found()[..2],
        [("backend-down", Critical), ("quorum-lost", Warning)]
    );
    assert_eq!(site.run(60), ["2 backend-down crit"]);
    site.health(1, true, "ok");
    assert_eq!(site.run(60), ["1 backend-up crit"]);

    (site.has_quorum, site.survivor) = (true, None);
    assert_eq!(site.run(2), ["1 quorum-restored crit"]);
}

#[test]
fn a_survivor_alerts_on_a_failed_server_unless_it_has_lost_its_node() {
    let mut site = serving_site();
    let server = |name| site.state.facts.server_id("b", name).unwrap();
    let [own, lost] = ["s1", "s2"].map(server);
    site.has_quorum = false;
    site.survivor = Some(node(1));
    site.unreachable.insert(node(2));
    site.overlay.health.insert(lost, false);
    assert_eq!(site.run(60), ["5 quorum-lost crit"]);

    site.overlay.health.insert(own, false);
    site.overlay.warming.insert(own);
    assert_eq!(site.run(60), NONE);
    site.overlay.warming.clear();
    assert_eq!(site.run(60), ["8 server-down warning"]);
    site.overlay.health.insert(own, true);
    assert_eq!(site.run(60), ["1 server-up warning"]);
}

#[test]
fn a_leader_that_reaches_a_survivor_reports_no_outage() {
    let mut site = serving_site();
    (site.owns, site.survivor) = (false, Some(node(2)));
    assert_eq!(site.found(), [("quorum-lost", Warning)]);
    site.survivor = None;
    assert_eq!(site.found(), [("vip-down", Critical)]);
}

#[test]
fn a_segment_fault_begins_and_ends() {
    let mut site = serving_site();
    for (fault, change) in [
        (Some(SegmentFault::NoHost), "8 segment-fault warning"),
        (None, "1 segment-recovered warning"),
    ] {
        site.reports.get_mut(&node(2)).unwrap().segment_fault = fault;
        assert_eq!(site.run(20), [change]);
    }
}

#[test]
fn an_adapter_fault_begins_and_ends() {
    let mut site = serving_site();
    for (fault, change) in [
        ("RSC", "adapter-fault warning"),
        ("", "adapter-recovered warning"),
    ] {
        site.reports.get_mut(&node(2)).unwrap().adapter = fault.to_owned();
        let changes = site.run(20);
        assert!(
            matches!(&changes[..], [only] if only.ends_with(change)),
            "{changes:?}"
        );
    }
}

#[test]
fn leaving_serve_names_the_member_that_it_waits_for() {
    let mut site = serving_site();
    site.unreachable.insert(node(3));
    assert_eq!(site.text(ConditionKind::StopPending), None);
    site.apply(configure(site_config(check(CheckKind::Icmp))));
    let text = site.text(ConditionKind::StopPending).unwrap();
    assert!(text.contains("waits for node-3, which"), "{text}");
    assert!(site.run(20).contains(&"8 stop-pending warning".to_owned()));
}

/// A former survivor whose alert of an outage is open, and the state from before that outage.
fn after_an_outage_on_a_survivor() -> (Site, Arc<Facts>) {
    let mut site = serving_site();
    let healthy = site.state.facts.clone();
    (site.has_quorum, site.survivor) = (false, Some(node(1)));
    for server in 1..=3 {
        site.health(server, false, "refused");
    }
    assert_eq!(site.run(60), ["2 backend-down crit", "5 quorum-lost crit"]);
    site.survivor = None;
    (site, healthy)
}

#[test]
fn the_return_of_quorum_does_not_end_an_outage() {
    for follows in [false, true] {
        let (mut site, healthy) = after_an_outage_on_a_survivor();
        (site.has_quorum, site.follows) = (true, follows);
        // The log learns of the outage a little later.
        let failed = std::mem::replace(&mut site.state.facts, healthy.clone());
        assert_eq!(site.run(5), ["1 quorum-restored crit"]);
        site.state.facts = failed;
        assert_eq!(site.run(60), NONE);
        site.state.facts = healthy;
        assert!(site.run(5)[0].ends_with("backend-up crit"));
        assert!(site.tracker.raised().is_empty());
    }
}

#[test]
fn a_follower_without_a_working_server_awaits_the_verdicts_of_a_new_owner() {
    let cases = [(true, false, "1"), (false, false, "15"), (true, true, "15")];
    for (is_up, has_closed_port, end) in cases {
        let mut site = serving_site();
        site.has_closed_port = has_closed_port;
        site.health(1, is_up, "refused");
        site.has_quorum = false;
        assert_eq!(site.run(60), ["5 quorum-lost crit"]);
        site.apply(vip_owner(2, 2, "elected in term 2"));
        (site.has_quorum, site.follows) = (true, true);
        assert_eq!(site.run(60), [format!("{end} quorum-restored crit")]);
    }
}

#[test]
fn a_restarted_survivor_ends_its_alert_once_it_knows_the_backend() {
    let (mut site, healthy) = after_an_outage_on_a_survivor();
    let open = site.tracker.raised();
    site.restart_tracker();
    site.tracker.resume_raised(&open);
    site.state.facts = healthy;
    assert_eq!(site.run(60), ["5 quorum-lost crit"]);
    (site.has_quorum, site.follows) = (true, true);
    assert_eq!(
        site.run(60),
        ["1 quorum-restored crit", "15 backend-up crit"]
    );
}

fn vip_alerts(site: &mut Site, seconds: u64) -> Vec<String> {
    let changes = site.run(seconds).into_iter();
    changes
        .filter_map(|c| Some(c.split_once(" vip-")?.1.to_owned()))
        .collect()
}

#[test]
fn a_cut_off_leader_pages_only_if_it_had_lost_the_other_server_before() {
    for (alone_for, severity) in [(0, "warning"), (60, "crit")] {
        let mut site = serving_site();
        site.unreachable.insert(node(2));
        site.run(alone_for);
        site.owns = false;
        let mut alerts = Vec::new();
        for (fault, seconds) in [(None, 16), (Some(SegmentFault::NoHost), 60), (None, 2)] {
            site.reports.get_mut(&node(1)).unwrap().segment_fault = fault;
            alerts.extend(vip_alerts(&mut site, seconds));
            assert_eq!(site.found()[0], ("vip-down", Critical));
        }
        site.survivor = Some(node(2));
        alerts.extend(vip_alerts(&mut site, 9));
        assert_eq!(
            alerts,
            [format!("down {severity}"), format!("up {severity}")]
        );
    }
}

#[test]
fn an_outage_without_a_host_pages_in_the_end_and_stays_open() {
    for (lost_after, alerts) in [
        (0, &["down warning", "down crit"][..]),
        (60, &["down crit"]),
    ] {
        let mut site = serving_site();
        site.owns = false;
        site.reports.get_mut(&node(1)).unwrap().segment_fault = Some(SegmentFault::NoHost);
        let before = vip_alerts(&mut site, lost_after);
        site.unreachable.insert(node(2));
        assert_eq!([before, vip_alerts(&mut site, 200)].concat(), alerts);
        site.owns = true;
        assert_eq!(vip_alerts(&mut site, 5)[0], "up crit");
    }
}

#[test]
fn the_leaders_wait_raises_no_alert_unless_it_lasts() {
    let (mut site, timeout) = (serving_site(), Duration::from_secs(2));
    site.tracker.set_failover_timeout(timeout);
    site.owns = false;
    let wait = SegmentTiming::of(timeout).leader_wait.as_secs();
    assert_eq!(vip_alerts(&mut site, wait + 5), NONE);
    assert_eq!(vip_alerts(&mut site, 5), ["down crit"]);
}

#[test]
fn an_unconfirmed_leader_that_may_claim_names_the_real_cause() {
    let mut site = serving_site();
    (site.owns, site.confirmation) = (false, Confirmation::Unconfirmed(SegmentProbe::Free));
    site.reports.get_mut(&node(1)).unwrap().segment_fault = Some(SegmentFault::NoHost);
    let text = site.text(ConditionKind::VipDown).unwrap();
    assert!(text.ends_with(&SegmentFault::NoHost.to_string()), "{text}");
}

#[test]
fn a_lost_relay_is_an_advisory_and_arp_suppression_sends_an_alert() {
    let mut site = serving_site();
    site.reports.get_mut(&node(2)).unwrap().paths.has_lost_relay = true;
    assert_eq!(site.found(), [("advisory", Warning)]);
    site.reports.get_mut(&node(2)).unwrap().paths.has_arp_cache = true;
    assert_eq!(site.run(20), ["8 segment-fault warning"]);
}

fn blamed(site: &Site) -> Vec<String> {
    let faults = site.tracker.faults(&site.state.facts);
    let lost = faults.iter().filter(|f| f.kind == ConditionKind::NodeDown);
    lost.map(|fault| fault.subject.clone()).collect()
}

#[test]
fn a_cut_off_leader_records_no_fault_of_the_others() {
    let mut site = serving_site();
    site.owns = false;
    site.unreachable.insert(node(2));
    site.reports.get_mut(&node(1)).unwrap().segment_fault = Some(SegmentFault::NoHost);
    site.run(60);
    assert_eq!(blamed(&site), ["node-2"]);
    assert_eq!(site.tracker.unrecorded(&site.state.facts), []);
    site.reports.get_mut(&node(1)).unwrap().segment_fault = None;
    site.unreachable.clear();
    site.owns = true;
    site.run(30);
    assert_eq!(blamed(&site), NONE);
}
