//! Rolling upgrades: records each member's agent version and activates a newer record version.
//!
//! ```text
//!   all members reachable and upgraded --hold-down--> Activate
//!   a member is unreachable or downgraded ----------> the hold-down restarts
//! ```
//!
//! Every node can be downgraded until activation, so the hold-down gives the administrator time to
//! notice a faulty agent.
//!
//! Data below the supported versions needs no activation: the first proposal of a leader, such as a
//! `Describe`, commits a rebase before itself.

use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::base::version::{CURRENT, RecordVersion, newest_common};
use crate::control::controller::NodeReport;
use crate::control::controller::proposal::Proposal;
use crate::model::Member;
use crate::state::Facts;
use crate::state::command::Command;
use std::collections::BTreeMap;
use std::time::Duration;

/// The leader's upgrade state.
#[derive(Debug, Default)]
pub struct Upgrade {
    /// The last proposal for each member whose report differs from its record.
    described: BTreeMap<NodeId, Proposal<Command, 10>>,
    /// The newer version that all members support, and since when all have been reachable.
    ready: Option<(RecordVersion, Instant)>,
    /// The last version that was proposed.
    proposed: Proposal<RecordVersion, 10>,
}

impl Upgrade {
    /// Discards the state of an earlier term.
    pub fn reset(&mut self) {
        *self = Upgrade::default();
    }

    /// The commands to propose. `report` returns a member's last report, or `None` if it is
    /// unreachable.
    pub fn reconcile<'a>(
        &mut self,
        now: Instant,
        hold_down: Duration,
        facts: &Facts,
        report: impl Fn(NodeId) -> Option<&'a NodeReport>,
    ) -> Vec<Command> {
        let mut commands = Vec::new();
        for member in facts.members.values() {
            if let Some(reported) = report(member.id) {
                commands.extend(self.describe(now, facts, member, reported));
            }
        }
        // The member records decide, as they do when the entry is applied. The reports only confirm
        // that those agents are running.
        let common = newest_common(facts.members.values().map(|m| m.record_versions));
        let heard = |m: &Member| report(m.id).is_some_and(|r| matches_record(m, r));
        let ready = common
            .filter(|v| *v > facts.active_version && facts.members.values().all(heard))
            .filter(|_| facts.active_version >= CURRENT.min);
        self.ready = ready.map(|version| match self.ready {
            Some((same, since)) if same == version => (version, since),
            _ => (version, now),
        });
        commands.extend(self.activate(now, hold_down));
        commands
    }

    /// Proposes each difference once, and again if the proposal has no effect.
    fn describe(
        &mut self,
        now: Instant,
        facts: &Facts,
        member: &Member,
        reported: &NodeReport,
    ) -> Option<Command> {
        let news = !reported.agent_version.is_empty() && !matches_record(member, reported);
        // The rebase precedes this command, so no agent needs to support a version below the range.
        let needed = facts.active_version.max(CURRENT.min);
        if !news || !reported.record_versions.contains(needed) {
            self.described.remove(&member.id);
            return None;
        }
        let command = Command::Describe {
            node: member.id,
            agent_version: reported.agent_version.clone(),
            record_versions: reported.record_versions,
            checks: reported.checks.clone(),
        };
        let proposal = self.described.entry(member.id).or_default();
        proposal.attempt(now, command.clone()).then_some(command)
    }

    fn activate(&mut self, now: Instant, hold_down: Duration) -> Option<Command> {
        let (version, since) = self.ready?;
        let is_due =
            now.saturating_since(since) >= hold_down && self.proposed.attempt(now, version);
        is_due.then_some(Command::Activate(version))
    }
}

fn matches_record(member: &Member, reported: &NodeReport) -> bool {
    (&member.version, member.record_versions, &member.checks)
        == (
            &reported.agent_version,
            reported.record_versions,
            &reported.checks,
        )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::time::Timestamp;
    use crate::base::version::VersionRange;
    use crate::model::{Role, Timing};
    use crate::state::ClusterState;
    use crate::testing::{apply_at, member, node};
    use std::sync::Arc;

    const HOLD_DOWN: Duration = Duration::from_secs(60);

    /// The agent before the upgrade. The one after it supports [`CURRENT`].
    const PREVIOUS: VersionRange = only(CURRENT.min.0);

    const fn only(version: u32) -> VersionRange {
        VersionRange {
            min: RecordVersion(version),
            max: RecordVersion(version),
        }
    }

    /// Two servers and a witness at one record version, as seen by the leader.
    struct Leader {
        state: ClusterState,
        upgrade: Upgrade,
        reports: BTreeMap<NodeId, NodeReport>,
        now: u64,
    }

    impl Leader {
        fn new() -> Self {
            Leader::of(PREVIOUS)
        }
        fn of(record_versions: VersionRange) -> Self {
            let mut leader = Leader {
                state: ClusterState::default(),
                upgrade: Upgrade::default(),
                reports: BTreeMap::new(),
                now: 0,
            };
            leader.apply(Command::Found {
                cluster_id: node(99),
                timing: Timing::Lan,
                version: record_versions.max,
            });
            for i in 1..=3 {
                let mut m = member(i);
                m.record_versions = record_versions;
                m.role = if i == 3 { Role::Witness } else { Role::Server };
                leader.says(i, &m.version, m.record_versions);
                leader.apply(Command::AddMember(m));
            }
            leader
        }
        fn apply(&mut self, command: Command) {
            apply_at(&mut self.state, Timestamp(1), command);
        }
        fn says(&mut self, i: u8, version: &str, record_versions: VersionRange) {
            let report = NodeReport {
                agent_version: version.into(),
                record_versions,
                checks: member(i).checks,
                ..NodeReport::default()
            };
            self.reports.insert(node(i), report);
        }
        /// The proposals this many seconds later.
        fn wait(&mut self, seconds: u64) -> Vec<Command> {
            self.now += seconds * 1_000_000_000;
            let reports = &self.reports;
            self.upgrade
                .reconcile(Instant(self.now), HOLD_DOWN, &self.state.facts, |n| {
                    reports.get(&n)
                })
        }
        /// Replaces a node's agent and applies the resulting description.
        fn upgrade(&mut self, i: u8) {
            self.says(i, "2", CURRENT);
            for command in self.wait(0) {
                self.apply(command);
            }
        }
    }

    fn activates(commands: &[Command]) -> bool {
        commands == [Command::Activate(CURRENT.max)]
    }

    #[test]
    fn nothing_is_proposed_while_records_match() {
        assert_eq!(Leader::new().wait(1000), []);
    }

    #[test]
    fn replaced_agent_is_recorded_once() {
        let mut leader = Leader::new();
        leader.says(2, "2", CURRENT);
        let described = leader.wait(0);
        assert!(
            matches!(described.as_slice(), [Command::Describe { node: n, .. }] if *n == node(2))
        );
        assert_eq!(leader.wait(9), []);
        for command in described {
            leader.apply(command);
        }
        assert_eq!(leader.wait(100), []);
        leader.says(2, "1", PREVIOUS);
        assert_eq!(leader.wait(0).len(), 1, "it went back");
    }

    #[test]
    fn incompatible_or_unreported_agent_is_not_recorded() {
        let mut leader = Leader::new();
        leader.says(2, "3", only(CURRENT.max.0));
        leader.says(3, "", CURRENT);
        assert_eq!(leader.wait(1000), []);
    }

    #[test]
    fn old_data_is_described_at_once_and_an_absent_member_when_it_returns() {
        let old = only(CURRENT.min.0 - 1);
        let mut leader = Leader::of(old);
        leader.says(1, "2", CURRENT);
        leader.says(2, "2", CURRENT);
        leader.reports.remove(&node(3));
        let described = leader.wait(0);
        assert_eq!(described.len(), 2);
        // The rebase that the first proposal commits.
        Arc::make_mut(&mut leader.state.facts).active_version = CURRENT.max;
        for command in described {
            leader.apply(command);
        }
        assert_eq!(leader.wait(1000), []);
        assert_eq!(leader.state.facts.members[&node(3)].record_versions, old);
        leader.upgrade(3);
        let returned = &leader.state.facts.members[&node(3)];
        assert_eq!(returned.record_versions, CURRENT);
        assert_eq!(leader.wait(0), []);
        assert_eq!(leader.wait(1000), []);
    }

    #[test]
    fn version_is_activated_after_the_hold_down() {
        let mut leader = Leader::new();
        leader.upgrade(1);
        leader.upgrade(2);
        assert_eq!(leader.wait(1000), [], "the witness does not support it");
        leader.upgrade(3);
        assert_eq!(leader.wait(0), []);
        assert_eq!(leader.wait(59), []);
        assert!(activates(&leader.wait(1)));
        assert_eq!(leader.wait(10), [], "the proposal is under way");
        assert!(activates(&leader.wait(1)), "it was lost");
        leader.apply(Command::Activate(CURRENT.max));
        assert_eq!(leader.wait(1000), []);
    }

    #[test]
    fn hold_down_restarts_on_unreachable_or_downgraded_member() {
        let mut leader = Leader::new();
        (1..=3).for_each(|i| leader.upgrade(i));
        leader.wait(0);
        assert_eq!(leader.wait(59), []);
        let silent = leader.reports.remove(&node(3)).unwrap();
        assert_eq!(leader.wait(1000), []);
        leader.reports.insert(node(3), silent);
        assert_eq!(leader.wait(0), []);
        leader.says(2, "1", PREVIOUS);
        assert_eq!(leader.wait(59).len(), 1, "it is to be described");
        assert_eq!(leader.wait(5), []);
        leader.says(2, "2", CURRENT);
        assert_eq!(leader.wait(0), []);
        assert!(activates(&leader.wait(60)));
        leader.upgrade.reset();
        assert_eq!(leader.wait(59), [], "a new leader restarts the hold-down");
    }
}
