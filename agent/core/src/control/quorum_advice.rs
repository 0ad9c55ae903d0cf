//! Explains a loss of quorum: which nodes must return, judged by the newest membership that any
//! running node has.
//!
//! A node that was down while the voters changed has an obsolete membership. It cannot win an
//! election against a newer log, so advice from its own voter list would name the wrong nodes.

use crate::base::id::NodeId;
use crate::control::lease::VoterSets;
use crate::control::revert_guard::History;
use std::collections::{BTreeMap, BTreeSet};

/// What a node without quorum has learnt by asking the other members directly.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The nodes that answered, including the asking node. `None` if a node has no log summary.
    pub running: BTreeMap<NodeId, Option<History>>,
    /// The nodes that report that they are fenced. Starting them does not help.
    pub fenced: BTreeSet<NodeId>,
    /// The nodes with which TLS fails, because one side finds a certificate expired or not yet valid.
    pub out_of_date: BTreeSet<NodeId>,
    /// A node whose Raft log has failed, so that it casts no vote until its agent restarts.
    pub failed_log: Option<NodeId>,
    /// The nodes that are known to have a slow disk. A follower knows only its own.
    pub slow_disks: BTreeSet<NodeId>,
}

impl Survey {
    /// The summary of the log with the newest membership, and among those the longest.
    fn newest(&self) -> Option<&History> {
        let logs = self.running.values().flatten();
        logs.max_by_key(|log| position(log))
    }
}

const fn position(log: &History) -> (u64, u64, u64) {
    (log.membership_term, log.membership_index, log.applied)
}

/// The absent voters of each set that lacks a majority. A joint membership has two sets.
fn short_without(sets: &VoterSets, is_out: &dyn Fn(&NodeId) -> bool) -> BTreeSet<NodeId> {
    let out = |set: &BTreeSet<NodeId>| set.iter().filter(|node| is_out(node)).count();
    let short = sets.iter().filter(|set| 2 * out(set) >= set.len());
    short.flatten().copied().filter(is_out).collect()
}

/// The voters whose start restores quorum. Empty if more is wrong, which [`advise`] explains.
pub fn nodes_to_start(me: NodeId, own_voters: &VoterSets, survey: &Survey) -> BTreeSet<NodeId> {
    let sets = survey.newest().map_or(own_voters, |log| &log.voters);
    let is_down = |node: &NodeId| *node != me && !survey.running.contains_key(node);
    let missing = short_without(sets, &is_down);
    match missing.is_disjoint(&survey.fenced) && missing.is_disjoint(&survey.out_of_date) {
        true => missing,
        false => BTreeSet::new(),
    }
}

/// What to do while the slow disks of `nodes` delay an election.
pub fn slow_disk_advice(nodes: &str) -> String {
    format!(
        "Slow disk writes on {nodes} delay the election. If this lasts, check the storage of all nodes, for example for a running backup, and then their agents and their network"
    )
}

/// Says why `me` has no quorum and what to do. `own_voters` applies if no log summary is known.
pub fn advise(
    me: NodeId,
    own_voters: &VoterSets,
    survey: &Survey,
    name: impl Fn(NodeId) -> String,
) -> String {
    let names = |nodes: &BTreeSet<NodeId>| {
        let mut names: Vec<String> = nodes.iter().map(|node| name(*node)).collect();
        names.sort();
        names.join(", ")
    };
    let newest = survey.newest();
    let sets = newest.map_or(own_voters, |log| &log.voters);
    let voters: BTreeSet<NodeId> = sets.iter().flatten().copied().collect();
    let is_down = |node: &NodeId| *node != me && !survey.running.contains_key(node);
    let is_fenced = |node: &NodeId| is_down(node) && survey.fenced.contains(node);
    let own = survey.running.get(&me).and_then(Option::as_ref);
    let recover = match newest.filter(|log| own.is_some_and(|own| position(own) < position(log))) {
        Some(log) => format!(
            "see `ha-cli recover --help` on {}, which has newer data",
            name(log.node)
        ),
        None => "see `ha-cli recover --help`".to_owned(),
    };
    let (blocking, missing) = (
        short_without(sets, &is_fenced),
        short_without(sets, &is_down),
    );
    let (fenced, stopped): (BTreeSet<NodeId>, _) = missing.iter().copied().partition(is_fenced);
    let (this, them) = (name(me), names(&stopped));
    let failed: BTreeSet<NodeId> = voters
        .iter()
        .copied()
        .filter(|node| survey.failed_log == Some(*node))
        .collect();
    let advice = match (voters.len(), stopped.len()) {
        (0, _) => format!(
            "{this} has not received the Raft log yet. Start the other nodes or repair the network"
        ),
        _ if !blocking.is_empty() => {
            return format!(
                "no majority is possible without {}, fenced because of stale data. To continue without it, {recover}",
                names(&blocking)
            );
        }
        _ if !survey.out_of_date.is_disjoint(&stopped) => format!(
            "{this} reaches {}, but a certificate seems expired or not yet valid. Correct the clock of the machine that has the wrong date; if all clocks are right, see `ha-agent rejoin --help`",
            names(&survey.out_of_date)
        ),
        // A restart interrupts a survivor, so it is advised only once it would restore quorum.
        (_, 0) if !failed.is_empty() => format!(
            "{node} cannot vote, because a write to its Raft log has failed. Free space on its disk or repair it, and then restart the agent on {node}, which resets its connections",
            node = names(&failed)
        ),
        (_, 0) if !survey.slow_disks.is_empty() => format!(
            "{this} reaches enough voters. {}",
            slow_disk_advice(&names(&survey.slow_disks))
        ),
        (1, 0) if voters.contains(&me) => {
            format!("{this} is the only voter and is not ready. Check its agent's log")
        }
        (1, 0) => format!(
            "{}, the only voter, is running but does not lead {this}. Check its agent's log, and the network from it to {this}",
            names(&voters)
        ),
        (_, 0) => {
            let down: BTreeSet<NodeId> = voters.iter().copied().filter(is_down).collect();
            let start = match down.is_empty() {
                true => String::new(),
                false => format!("; {} does not answer", names(&down)),
            };
            format!(
                "{this} reaches enough of the voters {}, but hears no leader{start}. If this lasts, check the network between them in both directions, their disks, and their agents' logs",
                names(&voters)
            )
        }
        (1, _) => format!(
            "{this} cannot reach {them}, the only voter. Start {them} or repair the network; if it is permanently lost, {recover}"
        ),
        (_, 1) => format!(
            "{this} cannot reach the voter {them}. Start {them} or repair the network; if it is permanently lost, {recover}"
        ),
        _ => format!(
            "{this} cannot reach the voters {them}. Start {them} or repair the network; if they are permanently lost, {recover}"
        ),
    };
    match fenced.is_empty() {
        true => advice,
        false => format!("{advice}. Fenced and unable to vote: {}", names(&fenced)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::time::Timestamp;
    use crate::testing::node;

    fn nodes(digits: &str) -> BTreeSet<NodeId> {
        digits.bytes().map(|digit| node(digit - b'0')).collect()
    }

    /// `2:123@4` is node 2, whose voters 1, 2 and 3 were set at index 4. `+` separates the sets of
    /// a joint membership. A bare number is a node without a log summary.
    fn answer(text: &str) -> (NodeId, Option<History>) {
        let id = node(text.as_bytes()[0] - b'0');
        let log = text[1..].strip_prefix(':').map(|rest| {
            let (voters, index) = rest.split_once('@').unwrap();
            History {
                node: id,
                listen: ([10, 0, 0, 1], 7400).into(),
                term: 3,
                membership_term: 3,
                membership_index: index.parse().unwrap(),
                voters: voters.split_terminator('+').map(nodes).collect(),
                applied: 50,
                fingerprint: None,
                last_event: (0, Timestamp(0)),
            }
        });
        (id, log)
    }

    #[test]
    fn slow_disks_are_named_unless_voters_are_missing() {
        for (answers, blames_disks) in [("1 2 3", true), ("2 3", true), ("2", false)] {
            let survey = Survey {
                running: answers.split(' ').map(answer).collect(),
                slow_disks: nodes("2"),
                ..Survey::default()
            };
            let advice = advise(node(2), &vec![nodes("123")], &survey, |_| "n".into());
            assert_eq!(advice.contains("Slow disk"), blames_disks, "{advice}");
            assert_ne!(
                advice.contains("repair the network"),
                blames_disks,
                "{advice}"
            );
        }
    }

    #[test]
    fn the_advice_names_the_nodes_whose_return_restores_quorum() {
        // The asking node, the answers, the fenced nodes, and parts of the advice.
        let rows: [(u8, &str, &str, &[&str]); 15] = [
            (
                3,
                "2:123@4 3:1@9",
                "",
                &[
                    "n3 cannot reach n1, the only voter. Start n1 or",
                    "recover --help`$",
                ],
            ),
            (
                2,
                "2:123@4 3:1@9",
                "",
                &[
                    "n2 cannot reach n1, the only voter. Start n1 or",
                    "recover --help` on n3, which has newer",
                ],
            ),
            (
                2,
                "2:123@4",
                "",
                &["the voters n1, n3. Start n1, n3 or", "ha-cli recover"],
            ),
            (
                2,
                "2:12@4",
                "",
                &["the voter n1. Start n1 or", "ha-cli recover"],
            ),
            // The vote moved from node 1 to node 3 while node 2 was down.
            (
                2,
                "1:3@12 2:1@9",
                "",
                &["n3, the only voter. Start n3 or", "on n1, which"],
            ),
            (2, "2:123+1@8 3:123+1@8", "", &["the voter n1. Start n1 or"]),
            (1, "1:12345@4 2:12345@4", "", &["Start n3, n4, n5 or"]),
            (
                2,
                "2:123@4 3:123@4",
                "",
                &[
                    "reaches enough of the voters n1, n2, n3",
                    "n1 does not answer",
                ],
            ),
            (2, "1 2:123@4 3", "", &["hears no leader. If this lasts"]),
            (2, "1:1@9 2:1@9", "", &["n1, the only voter, is running"]),
            (1, "1:1@9", "", &["n1 is the only voter and is not ready"]),
            (2, "2:@0", "", &["has not received the Raft log"]),
            (2, "2:1@9", "1", &["without n1, fenced", "ha-cli recover"]),
            (2, "2:123@4", "1", &["Start n3 or", "unable to vote: n1$"]),
            // A fenced copy does not hide its running original.
            (2, "1:1@9 2:1@9", "1", &["n1, the only voter, is running"]),
        ];
        let name = |id| format!("n{}", (1..=5).find(|n| node(*n) == id).unwrap());
        for (me, answers, fenced, parts) in rows {
            let survey = Survey {
                running: answers.split(' ').map(answer).collect(),
                fenced: nodes(fenced),
                ..Survey::default()
            };
            let advice = advise(node(me), &Vec::new(), &survey, name) + "$";
            for part in parts {
                assert!(advice.contains(part), "{answers}: {advice}");
            }
        }
        let survey = Survey {
            out_of_date: nodes("1"),
            ..Survey::default()
        };
        let advice = advise(node(2), &vec![nodes("123")], &survey, name);
        assert!(
            advice.contains("n2 reaches n1") && advice.contains("clock"),
            "{advice}"
        );
        let unasked = advise(node(2), &vec![nodes("1")], &Survey::default(), name);
        assert!(unasked.contains("Start n1 or"), "{unasked}");
    }
}
