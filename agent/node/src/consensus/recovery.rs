//! Makes a running node the only member of its cluster.
//!
//! The node follows an imaginary leader of a later term, which installs one snapshot and hands over.
//! Raft, the controller and the data plane keep running, and the node keeps its id.
//!
//! write | a crash after it leaves
//! ---|---
//! the vote | the old data, in a later term
//! the snapshot, with the new state and membership | the new data
//! the purge of the log, which a start completes | the new data

use super::Consensus;
use super::convert::RecordConvert;
use super::types::{Runtime, Snapshot, SnapshotMeta};
use crate::stored_state::StoredState;
use ha_core::base::id::NodeId;
use ha_core::base::time::Timestamp;
use ha_core::state::NewGeneration;
use ha_format::membership::{Membership, MembershipRecord};
use ha_format::peer::{self, Append, Transfer};
use ha_format::snapshot::Header;
use ha_format::vote::{LogId, Vote};
use std::io;
use std::sync::Arc;

/// Allowance for elections held without this node, or after the backup. It must not exceed the jump
/// that a new node accepts at once
/// ([`TERM_AHEAD_MAX`](crate::consensus::validate::TERM_AHEAD_MAX)).
pub(crate) const TERM_MARGIN: u64 = 1000;

/// Shows that no earlier leader can append to this node's log.
pub struct ClosedLog {
    me: NodeId,
    vote: Vote,
}

impl ClosedLog {
    /// Builds the first state of the next generation. `disk` must have been read after the log was
    /// closed. This is slow with many sticky sessions.
    ///
    /// # Errors
    /// The node is not a member, or the state cannot be encoded.
    pub fn next_generation(
        self,
        disk: StoredState,
        now: Timestamp,
        by: &str,
    ) -> io::Result<peer::Snapshot> {
        let (me, mut state) = (self.me, disk.state);
        let member = state.facts.members.get(&me).cloned();
        let member = member.ok_or_else(|| io::Error::other("this node is not a member"))?;
        let generation = NewGeneration {
            node: &member.name,
            id: me,
            reason: "recovered with `ha-cli recover`",
            data_from: disk.last_at,
            now,
        };
        let servers_down = generation.mark_servers_down(&state.facts);
        let facts = Arc::make_mut(&mut state.facts);
        generation.prepare(facts);
        facts.recover_in_place(&member, now, by);
        if let Some(command) = servers_down {
            state
                .apply(&command.stamp(now, by))
                .map_err(io::Error::other)?;
        }
        let last = Some(LogId {
            term: self.vote.term,
            index: disk.last.map_or(0, |id| id.index) + 1,
        });
        let membership = Membership {
            voters: vec![[me].into()],
            nodes: [(me, member.listen.to_string())].into(),
        };
        let membership = MembershipRecord {
            at: last,
            membership,
        };
        Ok(peer::Snapshot {
            vote: self.vote,
            header: Header { last, membership },
            state: ha_format::encode(state.facts.active_version, &state)?,
        })
    }
}

impl<R: Runtime> Consensus<R> {
    /// The first step of a recovery. It changes only the term.
    ///
    /// # Errors
    /// The node is fenced, or cannot write.
    pub async fn close_log(&self) -> io::Result<ClosedLog> {
        self.history.refuse_if_fenced()?;
        let vote = Vote {
            term: self.term().saturating_add(TERM_MARGIN),
            node: NodeId::default(),
            committed: true,
        };
        let heartbeat = Append {
            vote,
            previous: None,
            committed: None,
            entries: Vec::new(),
        };
        let reply = self
            .raft
            .append_entries(RecordConvert::from_record(heartbeat)?)
            .await;
        match reply.map_err(io::Error::other)? {
            Ok(_) => Ok(ClosedLog { me: self.me, vote }),
            Err(_) => Err(overtaken()),
        }
    }

    /// Installs the result of [`ClosedLog::next_generation`] durably, and starts the election.
    ///
    /// # Errors
    /// The node is fenced, cannot write, or has taken part in an election since it closed the log.
    pub async fn begin_generation(&self, first: peer::Snapshot) -> io::Result<()> {
        self.history.refuse_if_fenced()?;
        let transfer = Transfer {
            from: first.vote,
            to: self.me,
            last: first.header.last,
        };
        let (vote, meta, snapshot): (super::types::Vote<R>, SnapshotMeta<R>, Vec<u8>) =
            RecordConvert::from_record(first)?;
        let reply = self
            .raft
            .install_full_snapshot(vote, Snapshot::<R> { meta, snapshot })
            .await;
        if reply.map_err(io::Error::other)?.vote != vote {
            return Err(overtaken());
        }
        // This only saves the election timeout, so a failure does not matter.
        self.raft
            .handle_transfer_leader(RecordConvert::from_record(transfer)?)
            .await
            .ok();
        Ok(())
    }
}

fn overtaken() -> io::Error {
    io::Error::other("another member has returned")
}
