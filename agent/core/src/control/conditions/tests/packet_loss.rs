//! Tests of the beginning and the end of `packet-loss`.

use super::*;
use crate::control::packet_loss::LinkLoss;

/// The late replies of node 2 and node 3.
fn links(samples: usize, late: &[usize]) -> LinkLosses {
    let link = |(&late, peer)| (node(peer), LinkLoss { samples, late });
    LinkLosses(late.iter().zip(2..).map(link).collect())
}

#[test]
fn the_warning_names_the_node_and_lasts_until_a_repair_is_measured() {
    for (late, start) in [
        (&[70, 60][..], "node-1 loses"),
        (&[0, 70], "node-3 loses"),
        (&[70], "node-1 or node-2 loses"),
    ] {
        let mut site = Site::new();
        site.links = links(400, late);
        assert_eq!(site.run(20), ["2 packet-loss warning"]);
        // The loss eases, a new leader begins to measure, and only one link is left.
        for unclear in [links(400, &[30, 30]), links(20, &[0, 0]), links(400, &[70])] {
            site.links = unclear;
            assert!(site.run(20).is_empty());
            let text = site.text(ConditionKind::PacketLoss).unwrap();
            assert!(text.starts_with(start), "{text}");
        }
        site.links = links(400, &[12, 12]);
        assert_eq!(site.run(20).len(), 1);
        assert!(site.found().is_empty());
    }
}
