//! The gRPC layer: authentication, the peer and control services, and forwarding to the leader.

pub mod control;
pub mod guard;
pub mod in_process;
mod maintenance;
pub mod methods;
pub mod offload;
pub mod peers;
pub mod streams;
pub mod web_ui;

use crate::error::{ErrorKind, RequestError};
use ha_proto::{AGAIN, CONFIRM, CUT_OFF, FORCE, HINT};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// If two kinds share a code, the code maps back to the first.
const CODES: [(ErrorKind, Code); 15] = [
    (ErrorKind::InvalidArgument, Code::InvalidArgument),
    (ErrorKind::NotFound, Code::NotFound),
    (ErrorKind::AlreadyExists, Code::AlreadyExists),
    (ErrorKind::FailedPrecondition, Code::FailedPrecondition),
    (ErrorKind::PermissionDenied, Code::PermissionDenied),
    (ErrorKind::Unauthenticated, Code::Unauthenticated),
    (ErrorKind::ResourceExhausted, Code::ResourceExhausted),
    (ErrorKind::Unavailable, Code::Unavailable),
    (ErrorKind::NoQuorum, Code::Unavailable),
    (ErrorKind::Confirm, Code::FailedPrecondition),
    (ErrorKind::NeedsForce, Code::FailedPrecondition),
    (ErrorKind::Aborted, Code::Aborted),
    (ErrorKind::DeadlineExceeded, Code::DeadlineExceeded),
    (ErrorKind::Unimplemented, Code::Unimplemented),
    (ErrorKind::Internal, Code::Internal),
];

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Status {
        let code = CODES.iter().find(|(kind, _)| *kind == error.kind);
        let mut status = Status::new(code.map_or(Code::Unknown, |(_, code)| *code), error.text);
        let hint = match error.kind {
            ErrorKind::Unavailable => Some(AGAIN),
            ErrorKind::NoQuorum => Some(CUT_OFF),
            ErrorKind::Confirm => Some(CONFIRM),
            ErrorKind::NeedsForce => Some(FORCE),
            _ => None,
        };
        if let Some(hint) = hint {
            let hint = MetadataValue::from_static(hint);
            status.metadata_mut().insert(HINT, hint);
        }
        status
    }
}

/// Maps a gRPC status back to its error kind.
fn kind_of(status: &Status) -> Option<ErrorKind> {
    let kind = CODES.iter().find(|(_, code)| *code == status.code());
    kind.map(|(kind, _)| *kind)
}
