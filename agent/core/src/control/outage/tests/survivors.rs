//! Conditions and alerts with `on_quorum_loss = "serve"`.

use super::*;
use crate::control::survivor::SegmentFault;
use crate::model::OnQuorumLoss;
use crate::state::events::typed::FIRST_VERSION;
use std::sync::Arc;

fn serving_site() -> Site {
    let mut site = Site::new();
    Arc::make_mut(&mut site.state.facts).active_version = FIRST_VERSION;
    site.apply(configure(ClusterConfig {
        on_quorum_loss: OnQuorumLoss::Serve,
        ..site_config(check(CheckKind::Icmp))
    }));
    site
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
    let text = site.text(ConditionKind::QuorumLost).unwrap();
    assert!(text.contains("Outage of backend b"), "{text}");
    assert_eq!(site.run(60), ["5 quorum-lost crit"]);

    (site.has_quorum, site.survivor) = (true, None);
    assert_eq!(site.run(2), ["1 quorum-restored crit"]);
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
