//! Records requests and replies as histories for the linearizability checker.

use std::collections::BTreeMap;
use std::time::Duration;

use ha_tests::linear::Call;
use ha_tests::linear::model::{ConfigOp, OrderOp, Word};
use serde_json::Value;

use crate::clients::{BOUND, What};
use crate::witness::says;

/// The maximum delay of an event's timestamp or of a reply, in nanoseconds.
const LATE: u64 = 2_000_000_000;

#[derive(Default)]
pub struct Recorded {
    /// Of node-1, node-2, node-3.
    pub orders: [Vec<Call<OrderOp>>; 3],
    pub config: Vec<Call<ConfigOp>>,
    /// By client: the times of the request and the reply, and the server.
    pub bindings: BTreeMap<String, Vec<(u64, u64, String)>>,
    pub operations: u64,
    pub in_doubt: u64,
    /// Replies that reported stale data or no quorum.
    pub old: u64,
    pub refused: u64,
    pub unbound: u64,
    pub leaders: BTreeMap<u64, String>,
}

impl Recorded {
    pub fn answered(&mut self, what: &What, from: u64, to: u64, value: &Value) {
        let (answered, to) = (to, Some(to));
        let version = value["version"].as_u64();
        match what {
            What::Set(node, word) => self.orders[*node].push(Call {
                op: OrderOp::Set(*word),
                from,
                to,
            }),
            What::Apply(says) => self.config.push(Call {
                op: ConfigOp::Apply(*says, version),
                from,
                to,
            }),
            What::RollBack => self.config.push(Call {
                op: ConfigOp::RollBack(version),
                from,
                to,
            }),
            What::Show => {
                let says = says(value["text"].as_str().expect("a text"));
                let op = ConfigOp::Says(version.expect("a version"), says);
                self.config.push(Call { op, from, to });
            }
            What::Whereis(client) => {
                for b in value["bindings"].as_array().into_iter().flatten() {
                    let server = b["server"].as_str().unwrap_or_default().to_owned();
                    let seen = self.bindings.entry(client.clone()).or_default();
                    seen.push((from, answered, server));
                }
            }
            // A standby that still receives leases exits with 0 although its data may be stale.
            What::Status if value["cut_off"].as_str().is_some_and(|why| !why.is_empty()) => {
                assert_eq!(value["receives_leases"], true, "exit code 0: {value}");
                self.old += 1;
            }
            What::Status => self.saw(from, to, value),
        }
    }

    fn saw(&mut self, from: u64, to: Option<u64>, value: &Value) {
        let version = value["config_version"].as_u64().expect("a number");
        // The first server's weight identifies the configuration.
        let mut servers = value["servers"].as_array().into_iter().flatten();
        let first = servers.find(|s| s["server"] == "server-1");
        let says = first.and_then(|s| s["weight"].as_u64()).expect("a weight");
        let op = ConfigOp::Says(version, says as u32);
        self.config.push(Call { op, from, to });
        if let (Some(term), Some(leader)) = (value["term"].as_u64(), value["leader"].as_str()) {
            self.leaders.insert(term, leader.to_owned());
        }
        for node in value["nodes"].as_array().into_iter().flatten() {
            let name = node["name"].as_str().unwrap_or_default();
            let Some(at) = (0..3).find(|n| name == format!("node-{}", n + 1)) else {
                continue;
            };
            let word = match node["admin"].as_str() {
                Some("ready") => Word::Ready,
                Some("drain") => Word::Drain,
                _ => Word::Maint,
            };
            let number = node["order"].as_u64().expect("a number");
            self.orders[at].push(Call {
                op: OrderOp::Read(word, number),
                from,
                to,
            });
        }
    }

    /// An unanswered write may take effect at any time, or never. An unanswered read is ignored.
    pub fn unanswered(&mut self, what: &What, from: u64) {
        let to = None;
        match what {
            What::Set(node, word) => self.orders[*node].push(Call {
                op: OrderOp::Set(*word),
                from,
                to,
            }),
            What::Apply(says) => self.config.push(Call {
                op: ConfigOp::Apply(*says, None),
                from,
                to,
            }),
            What::RollBack => self.config.push(Call {
                op: ConfigOp::RollBack(None),
                from,
                to,
            }),
            What::Show | What::Whereis(_) | What::Status => {}
        }
    }

    pub fn add(&mut self, other: Recorded) {
        for (mine, its) in self.orders.iter_mut().zip(other.orders) {
            mine.extend(its);
        }
        self.config.extend(other.config);
        for (client, seen) in other.bindings {
            self.bindings.entry(client).or_default().extend(seen);
        }
        self.operations += other.operations;
        self.in_doubt += other.in_doubt;
        self.old += other.old;
        self.refused += other.refused;
        self.unbound += other.unbound;
        self.leaders.extend(other.leaders);
    }

    fn changes(&self) -> usize {
        self.leaders.len().saturating_sub(1)
    }

    fn share(&self) -> f64 {
        self.in_doubt as f64 / self.operations.max(1) as f64
    }

    pub fn figures(&self, took: Duration) -> String {
        let looks: usize = self.bindings.values().map(Vec::len).sum();
        let minutes = took.as_secs_f64() / 60.0;
        format!(
            "{} operations in {took:.0?}, {:.0} % never answered, {} refused, {} said to be old or without a majority; {} changes of leader ({:.1} a minute); {looks} looks at {} bindings",
            self.operations,
            100.0 * self.share(),
            self.refused,
            self.old,
            self.changes(),
            self.changes() as f64 / minutes,
            self.bindings.len(),
        )
    }

    pub fn assert_worth_something(&self, took: Duration) {
        ha_tests::assert_timing!(
            Coverage,
            self.share() >= 0.2,
            "too few were never answered: {:.3}",
            self.share()
        );
        let each = self.changes() as f64 * 60.0 / took.as_secs_f64();
        ha_tests::assert_timing!(
            Coverage,
            each >= 5.0,
            "{each:.1} changes of leader a minute"
        );
        ha_tests::assert_timing!(
            Coverage,
            self.orders.iter().all(|o| o.len() > 50) && self.config.len() > 50
        );
        ha_tests::assert_timing!(
            Coverage,
            self.bindings.len() as u32 > BOUND / 2,
            "{} clients",
            self.bindings.len()
        );
    }

    /// Returns the clients that left server-1 while it was up, and how many left during `down`.
    pub fn bindings_that_changed(&self, down: &[(u64, u64)]) -> (Vec<String>, usize) {
        let (mut changed, mut explained) = (Vec::new(), 0);
        for (client, seen) in &self.bindings {
            let (stayed, left): (Vec<_>, Vec<_>) = seen
                .iter()
                .partition(|(.., server)| server.ends_with("/server-1"));
            let mut moves = BTreeMap::new();
            for (began, to, after) in left {
                // Reads that overlap have no order: the one that began first may be the newer.
                let earlier = stayed.iter().filter(|(_, ended, _)| ended < began);
                if let Some(before) = earlier.max() {
                    let first = moves.entry(before).or_insert((to, after));
                    *first = (to, after).min(*first);
                }
            }
            for ((from, _, before), (to, after)) in moves {
                let (earliest, latest) = (from.saturating_sub(LATE), to + LATE);
                if down.iter().any(|(d, up)| *d <= latest && *up >= earliest) {
                    explained += 1;
                    continue;
                }
                changed.push(format!(
                    "{client}: {before} then {after}, between {from} and {to}"
                ));
            }
        }
        (changed, explained)
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn only_a_read_that_begins_after_another_shows_a_lost_sticky_session() {
    let changes = |second_begins| {
        let reads = vec![
            (10, 30, "app/server-1".to_owned()),
            (second_begins, 40, "app/server-3".to_owned()),
        ];
        let recorded = Recorded {
            bindings: BTreeMap::from([("10.78.1.5".to_owned(), reads)]),
            ..Recorded::default()
        };
        recorded.bindings_that_changed(&[]).0.len()
    };
    assert_eq!([changes(20), changes(31)], [0, 1]);
}
