//! Proves that failover works, by taking the VIP from each node in three ways.
//!
//! `plan` and `evaluate` decide, `steps` acts, and `report` words the result. The caller asks for
//! confirmation, holds the maintenance lock, and calls [`Drill::advance`] until the drill is over.
//! If the caller vanishes, the lock expires and the leader restores the initial owner.

mod cluster;
mod evaluate;
mod plan;
mod report;
mod steps;
mod stored;

pub use cluster::{Cluster, LOCK_PURPOSE, LOCK_RENEWAL, LOCK_TTL, REQUEST_TIMEOUT, RESULT_TIMEOUT};
pub use evaluate::{StepReport, Verdict};
pub use plan::{Plan, Refusal, Step, check_cluster};
pub use report::{COLUMNS, Outcome, Report};
pub use steps::Drill;
pub use stored::StoredReport;
