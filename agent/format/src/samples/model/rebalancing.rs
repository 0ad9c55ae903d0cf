//! Samples of rebalancings, which exist from version 4.

use super::*;
use ha_core::state::rebalancing::{RebalanceEnd, RebalanceOrder, Rebalancing};

const ENDS: [(&str, RebalanceEnd); 5] = [
    ("rebalance-complete", RebalanceEnd::Complete),
    ("rebalance-cancelled", RebalanceEnd::Cancelled),
    ("rebalance-expired", RebalanceEnd::Expired),
    (
        "rebalance-server-lost",
        RebalanceEnd::ServerLost(ServerId(1)),
    ),
    ("rebalance-reconfigured", RebalanceEnd::Reconfigured),
];

fn order(at: RecordVersion) -> RebalanceOrder {
    RebalanceOrder {
        idle: Duration::from_secs(300),
        servers: [ServerId(1), ServerId(2)].into(),
        closes_idle: at >= RecordVersion(7),
    }
}

pub(super) fn records(at: RecordVersion) -> BTreeMap<String, Rebalancing> {
    let record = Rebalancing {
        order: order(at),
        since: NOW,
        by: "alice".to_owned(),
        end: Some(RebalanceEnd::Expired),
    };
    BTreeMap::from_iter((at >= RecordVersion(4)).then(|| ("devices".to_owned(), record)))
}

pub(super) fn commands(at: RecordVersion) -> Vec<(&'static str, Command)> {
    let start = Command::Rebalance(ENDS.map(|(table, _)| (table.to_owned(), order(at))).into());
    let ends = ENDS.map(|(name, end)| {
        (
            name,
            Command::EndRebalance {
                table: name.to_owned(),
                began: NOW,
                end,
            },
        )
    });
    let all = [("rebalance", start)].into_iter().chain(ends);
    all.filter(|_| at >= RecordVersion(4)).collect()
}
