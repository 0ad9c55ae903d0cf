//! The wire format of history requests.

use ha_core::base::id::NodeId;
use ha_core::base::time::Timestamp;
use ha_core::control::revert_guard::{Fingerprint, History, HistoryReply, HistoryRequest};
use ha_proto::consensus as pb;

/// More voters than any cluster has.
const VOTERS_MAX: usize = 256;

pub fn encode_request(request: &HistoryRequest) -> pb::HistoryRequest {
    let mut encoded = pb::HistoryRequest::default();
    match request {
        HistoryRequest::Query => {}
        HistoryRequest::Compare { history, diverged } => {
            (encoded.history, encoded.diverged) = (Some(encode(history)), *diverged);
        }
        HistoryRequest::TakeOver { term } => encoded.take_over_after_term = Some(*term),
    }
    encoded
}

/// `from` comes from the caller's certificate. `None`: the request is malformed.
pub fn decode_request(from: NodeId, request: &pb::HistoryRequest) -> Option<HistoryRequest> {
    Some(match (&request.history, request.take_over_after_term) {
        (None, None) => HistoryRequest::Query,
        (None, Some(term)) => HistoryRequest::TakeOver { term },
        (Some(history), None) => HistoryRequest::Compare {
            history: decode(from, history)?,
            diverged: request.diverged,
        },
        (Some(_), Some(_)) => return None,
    })
}

pub fn encode_reply(reply: &HistoryReply) -> pb::HistoryReply {
    pb::HistoryReply {
        history: Some(encode(&reply.history)),
        diverged: reply.diverged,
        original: reply.original.map(|at| at.to_string()),
    }
}

pub fn decode_reply(from: NodeId, reply: &pb::HistoryReply) -> Option<HistoryReply> {
    Some(HistoryReply {
        history: decode(from, reply.history.as_ref()?)?,
        diverged: reply.diverged,
        original: reply.original.as_deref().map(str::parse).transpose().ok()?,
    })
}

fn encode(history: &History) -> pb::LogSummary {
    let sets = history.voters.iter();
    pb::LogSummary {
        listen: history.listen.to_string(),
        term: history.term,
        membership_term: history.membership_term,
        membership_index: history.membership_index,
        voters: sets
            .map(|set| set.iter().flat_map(|id| *id.0.as_bytes()).collect())
            .collect(),
        applied: history.applied,
        last_event: history.last_event.0,
        last_event_at_ms: history.last_event.1.0,
        applied_term: history.fingerprint.map(|f| f.term),
        applied_proposed_at_ms: history.fingerprint.map_or(0, |f| f.proposed_at.0),
    }
}

fn decode(node: NodeId, summary: &pb::LogSummary) -> Option<History> {
    if summary.voters.len() > 2 || summary.voters.iter().any(|set| set.len() > 16 * VOTERS_MAX) {
        return None;
    }
    let sets = summary.voters.iter();
    let proposed_at = Timestamp(summary.applied_proposed_at_ms);
    Some(History {
        node,
        listen: summary.listen.parse().ok()?,
        term: summary.term,
        membership_term: summary.membership_term,
        membership_index: summary.membership_index,
        voters: sets
            .map(|set| set.chunks(16).map(NodeId::from_slice).collect())
            .collect::<Option<_>>()?,
        applied: summary.applied,
        last_event: (summary.last_event, Timestamp(summary.last_event_at_ms)),
        fingerprint: summary
            .applied_term
            .map(|term| Fingerprint { term, proposed_at }),
    })
}
