//! Generated gRPC messages and services: `consensus` between nodes, `control` for administration.
//!
//! Other programs depend on this crate, so new wording and policy belong in an internal crate, such
//! as `ha-admin-client`.

#![forbid(unsafe_code)]

mod application;
mod direct;
mod display_names;
mod endpoints;
mod joining;
mod last_use;
mod machine;
mod node_state;
mod planned_move;
mod plugin;
mod problem;
mod server_state;
mod spread;
mod stale;
#[cfg(test)]
mod state_tests;
mod verdict;
mod web_ui;

pub use application::ApplicationState;
pub use direct::open_sessions;
pub use endpoints::{ListForm, listed, unsigned};
pub use joining::{JoinProgress, JoinStage};
pub use last_use::{LastUse, last_uses};
pub use machine::Machine;
pub use node_state::{AdminMode, NodeState};
pub use plugin::{HANDOVER_POLL, HANDOVER_WAIT, plugin_line, said};
/// Encodes and decodes messages.
pub use prost::Message;
pub use server_state::{ServerDetail, ServerMode, ServerState};
pub use spread::{RebalanceState, ShareState};
pub use stale::STALE;
pub use verdict::{Service, Verdict};

/// The metadata key with which an agent tells the caller how to react to a refusal.
pub const HINT: &str = "ha-hint";
/// A [`HINT`] value: nothing was changed, and a retry may succeed shortly.
pub const AGAIN: &str = "again";
/// A [`HINT`] value: nothing was changed, and quorum has been lost for longer than an election
/// takes.
pub const CUT_OFF: &str = "cut-off";
/// A [`HINT`] value: nothing was changed, and the caller must confirm with `yes`.
pub const CONFIRM: &str = "confirm";
/// A [`HINT`] value: nothing was changed, and a drain or maintenance with `force` would succeed.
pub const FORCE: &str = "force";

/// The node-to-node protocol. Bodies are opaque; only `ha-agent` knows their encoding.
#[allow(
    missing_docs,
    clippy::all,
    reason = "generated: the .proto files explain the names"
)]
pub mod consensus {
    tonic::include_proto!("ha.consensus.v1");
}

/// The stable administration API, which `ha-cli` uses.
///
/// Each message has a JSON form whose keys are its field names. `*_ms` fields are milliseconds,
/// times count from the Unix epoch, and 0 or an empty string means never or none. Credentials are
/// left out of the JSON form.
#[allow(
    missing_docs,
    clippy::all,
    reason = "generated: the .proto files explain the names"
)]
pub mod control {
    tonic::include_proto!("ha.control.v1");
}

#[cfg(test)]
mod tests {
    use super::control::*;

    #[test]
    fn credentials_are_left_out_of_json() {
        let form = serde_json::to_string(&(
            JoinRequest::default(),
            JoinReply::default(),
            RenewReply::default(),
            BackupReply::default(),
        ))
        .expect("plain fields");
        assert!(form.contains("cluster_id"), "{form}");
        for key in [
            "token",
            "request",
            "certificate",
            "authorities",
            "seal",
            "content",
        ] {
            assert!(!form.contains(key), "{key}: {form}");
        }
    }
}
