//! The replicated record of a rebalancing. The moves themselves are ordinary bindings.

use super::Facts;
use super::command::Outcome;
use super::events::EventKind;
use crate::base::id::ServerId;
use crate::base::time::Timestamp;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A user's request to spread the clients of one stick table evenly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RebalanceOrder {
    /// How long a client must have had no open connection before it moves.
    pub idle: Duration,
    /// The servers in service at the start. The loss of one stops the rebalancing.
    pub servers: BTreeSet<ServerId>,
    /// An idle connection does not keep its client from moving, and is closed after the move.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub closes_idle: bool,
}

/// The latest rebalancing of a stick table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Rebalancing {
    pub order: RebalanceOrder,
    pub since: Timestamp,
    pub by: String,
    /// `None` while it is in force.
    pub end: Option<RebalanceEnd>,
}

impl Rebalancing {
    /// After this time, nobody expects clients to move any more.
    pub const LIFETIME: Duration = Duration::from_secs(24 * 3600);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum RebalanceEnd {
    Complete,
    Cancelled,
    Expired,
    /// The server has failed, or a user has taken it out.
    ServerLost(ServerId),
    /// The table is gone, or can no longer be rebalanced.
    Reconfigured,
}

impl Facts {
    /// The rebalancings in force, by stick table.
    pub fn running_rebalancings(&self) -> impl Iterator<Item = (&String, &Rebalancing)> {
        self.rebalancings.iter().filter(|(_, r)| r.end.is_none())
    }

    pub(super) fn start_rebalancing(
        &mut self,
        orders: &BTreeMap<String, RebalanceOrder>,
        at: Timestamp,
        by: &str,
    ) -> Outcome {
        let configured = self.config.backends.iter().flat_map(|b| &b.persistence);
        let tables: BTreeSet<&String> = configured.map(|p| &p.table).collect();
        Arc::make_mut(&mut self.rebalancings).retain(|table, _| tables.contains(table));
        for (table, order) in orders {
            let record = Rebalancing {
                order: order.clone(),
                since: at,
                by: by.to_owned(),
                end: None,
            };
            Arc::make_mut(&mut self.rebalancings).insert(table.clone(), record);
            let step = format!("started, with an idle time of {} s", order.idle.as_secs());
            self.note_rebalancing(table, &step, at, by);
        }
        Outcome::Done
    }

    pub(super) fn end_rebalancing(
        &mut self,
        (table, began): (&str, Timestamp),
        end: RebalanceEnd,
        at: Timestamp,
        by: &str,
    ) -> Outcome {
        let record = Arc::make_mut(&mut self.rebalancings).get_mut(table);
        if let Some(record) = record.filter(|r| r.since == began && r.end.is_none()) {
            record.end = Some(end);
            self.note_rebalancing(table, &self.describe_rebalance_end(end), at, by);
        }
        Outcome::Done
    }

    /// Continues the words "the rebalancing". Events store this text, so it must never change.
    pub fn describe_rebalance_end(&self, end: RebalanceEnd) -> String {
        match end {
            RebalanceEnd::Complete => "is complete".to_owned(),
            RebalanceEnd::Cancelled => "was cancelled".to_owned(),
            RebalanceEnd::Expired => "expired after one day".to_owned(),
            RebalanceEnd::ServerLost(id) => match self.server_name(id) {
                Some((backend, server)) => {
                    format!("stopped, because server {backend}/{server} failed or was taken out")
                }
                None => "stopped, because a server was removed".to_owned(),
            },
            RebalanceEnd::Reconfigured => "stopped, because the configuration changed".to_owned(),
        }
    }

    fn note_rebalancing(&mut self, table: &str, step: &str, at: Timestamp, by: &str) {
        let (kind, text) = (
            "admin".to_owned(),
            format!("rebalancing of stick table {table} {step}"),
        );
        self.event(at, EventKind::Note { kind, text }, by);
    }
}
