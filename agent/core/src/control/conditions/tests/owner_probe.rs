//! Tests of the warning for a node that the outer balancer does not poll.

use super::*;
use crate::control::owner_probe::{PollTarget, Polling};
use crate::model::{OwnerProbe, OwnerProbeProtocol};
use std::sync::Arc;

const POLLED: Polling = Polling::Seen(PollTarget::Node);
const ON_VIP: Polling = Polling::Seen(PollTarget::VirtualIp);
const SILENT: Polling = Polling::Missing {
    as_owner: false,
    refused: None,
};
const SILENT_OWNER: Polling = Polling::Missing {
    as_owner: true,
    refused: None,
};

fn probed_site() -> Site {
    let mut site = Site::new();
    let facts = Arc::make_mut(&mut site.state.facts);
    Arc::make_mut(&mut facts.config).owner_probe = Some(Box::new(OwnerProbe {
        port: 7401,
        protocol: OwnerProbeProtocol::Http,
        allow: vec!["10.0.9.0/24".parse().unwrap()],
    }));
    site
}

fn report_polls(site: &mut Site, polls: [Polling; 3]) {
    for (report, polling) in site.reports.values_mut().zip(polls) {
        report.owner_probe = polling;
    }
}

#[test]
fn silence_warns_unless_the_balancer_may_be_polling_the_vip() {
    let mut site = probed_site();
    for (polls, expected) in [
        ([POLLED, Polling::Awaited, Polling::Off], ""),
        ([POLLED, POLLED, SILENT], "node-3"),
        ([SILENT, POLLED, POLLED], "node-1"),
        ([SILENT_OWNER, SILENT, Polling::Off], "node-1 node-2"),
        ([ON_VIP, SILENT, SILENT], ""),
        ([SILENT, SILENT, SILENT], ""),
    ] {
        report_polls(&mut site, polls);
        let subjects = Vec::from_iter(site.conditions().into_iter().map(|c| c.subject));
        assert_eq!(subjects.join(" "), expected, "{polls:?}");
    }
}

#[test]
fn only_a_poll_ends_the_alert() {
    let mut site = probed_site();
    report_polls(&mut site, [POLLED, POLLED, SILENT]);
    assert_eq!(site.run(20), ["8 probe-missing warning"]);
    report_polls(&mut site, [POLLED, POLLED, Polling::Awaited]);
    assert!(site.run(20).is_empty());
    report_polls(&mut site, [POLLED; 3]);
    assert_eq!(site.run(20), ["1 probe-resumed warning"]);
}
