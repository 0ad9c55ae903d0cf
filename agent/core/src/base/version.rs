//! Record format versions.
//!
//! The active version is replicated state. A log entry raises it once every member supports the new
//! version; it is never lowered or computed locally. Everything that other nodes read is written at
//! the active version, so nodes can be upgraded, and downgraded, one at a time until it is raised.
//!
//! Data below [`CURRENT`] only opens: the first leader raises its version before any other change,
//! without waiting for the absent members.

use serde::Serialize;
use std::fmt;

/// The format version of the Raft log, snapshots and backups. Starts at 1; 0 means that the cluster
/// has not been created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct RecordVersion(pub u32);

impl RecordVersion {
    /// Every release reads the records from this version on.
    pub const FIRST: RecordVersion = RecordVersion(1);
}

impl fmt::Display for RecordVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The active versions at which an agent can run. The default, for an agent that has reported none,
/// matches no real version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct VersionRange {
    pub min: RecordVersion,
    /// At least `min`.
    pub max: RecordVersion,
}

/// The versions that this agent supports: that of the previous release, and its own.
pub const CURRENT: VersionRange = VersionRange {
    min: RecordVersion(6),
    max: RecordVersion(7),
};

impl VersionRange {
    pub fn contains(self, version: RecordVersion) -> bool {
        self.min <= version && version <= self.max
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max {
            write!(f, "version {}", self.max)
        } else {
            write!(f, "versions {} to {}", self.min, self.max)
        }
    }
}

/// Returns the newest version that all ranges contain.
pub fn newest_common(all: impl IntoIterator<Item = VersionRange>) -> Option<RecordVersion> {
    let both = |a: VersionRange, b: VersionRange| VersionRange {
        min: a.min.max(b.min),
        max: a.max.min(b.max),
    };
    let common = all.into_iter().reduce(both)?;
    (common.min <= common.max).then_some(common.max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_common_version_is_in_every_range() {
        let record_versions = |min, max| VersionRange {
            min: RecordVersion(min),
            max: RecordVersion(max),
        };
        for (all, newest) in [
            (vec![], None),
            (vec![record_versions(1, 3)], Some(3)),
            (vec![record_versions(1, 3), record_versions(1, 2)], Some(2)),
            (vec![record_versions(1, 2), record_versions(3, 4)], None),
            (vec![record_versions(1, 2), VersionRange::default()], None),
        ] {
            assert_eq!(newest_common(all), newest.map(RecordVersion));
        }
    }
}
