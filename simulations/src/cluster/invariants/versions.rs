//! No node applies a record version that it does not support. The active version never falls, and
//! rises only to one that every member has supported, except by the rebase of a stopped cluster.

use ha_core::base::id::NodeId;
use ha_core::base::version::{RecordVersion, VersionRange};
use ha_core::state::Facts;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct Versions {
    /// The first and last log index at which each version was seen active.
    active: BTreeMap<RecordVersion, (u64, u64)>,
    /// The newest version that each node has ever supported.
    spoke: BTreeMap<NodeId, RecordVersion>,
}

impl Versions {
    pub fn newest(&self) -> RecordVersion {
        self.active
            .last_key_value()
            .map_or(RecordVersion::default(), |(v, _)| *v)
    }

    /// Resets the log indexes and keeps the active version.
    pub fn on_another_log(&mut self) {
        let newest = self.active.pop_last().map(|(v, _)| (v, (0, 0)));
        self.active = newest.into_iter().collect();
    }

    pub fn on_started(&mut self, node: NodeId, record_versions: VersionRange) {
        let spoke = self.spoke.entry(node).or_default();
        *spoke = record_versions.max.max(*spoke);
    }

    /// Checks an applied entry, and returns whether it activated a version.
    pub fn on_applied(
        &mut self,
        me: usize,
        record_versions: VersionRange,
        index: u64,
        facts: &Facts,
    ) -> Result<bool, String> {
        let now = facts.active_version;
        if now == RecordVersion::default() {
            return Ok(false);
        }
        // An agent replays entries of every earlier version.
        if now > record_versions.max {
            return Err(format!(
                "versions: node-{me} supports {record_versions} but applied entry {index} of version {now}"
            ));
        }
        let is_later = |(v, (first, last)): (&RecordVersion, &(u64, u64))| {
            (*v > now && *first <= index) || (*v < now && *last >= index)
        };
        if self.active.iter().any(is_later) {
            return Err(format!(
                "versions: version {now} is active on node-{me} after entry {index}; seen before: {:?}",
                self.active
            ));
        }
        let before = self.newest();
        let is_new = now > before;
        let is_founding = before == RecordVersion::default();
        let is_rebase = !is_founding && before < record_versions.min && now == record_versions.max;
        let silent = |m: &&ha_core::model::Member| self.spoke.get(&m.id).is_none_or(|s| *s < now);
        if is_new
            && !is_rebase
            && let Some(member) = facts.members.values().find(silent)
        {
            return Err(format!(
                "versions: version {now} is active, but {} has never supported it",
                member.name
            ));
        }
        let (first, last) = self.active.entry(now).or_insert((index, index));
        (*first, *last) = (index.min(*first), index.max(*last));
        Ok(is_new && !is_founding)
    }

    /// Checks a halt for an unsupported version. `noted` is the version that `me` was about to
    /// apply.
    pub fn on_halted(
        &self,
        me: usize,
        record_versions: VersionRange,
        noted: Option<RecordVersion>,
    ) -> Result<(), String> {
        let newest = noted.unwrap_or_default().max(self.newest());
        if newest <= record_versions.max {
            return Err(format!(
                "versions: node-{me} halted although it supports {record_versions} and the newest active version is {newest}"
            ));
        }
        Ok(())
    }
}
