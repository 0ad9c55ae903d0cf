//! The errors of API requests. The gRPC layer maps each kind to a status code.

use ha_core::state::command::Rejection;
use ha_node::consensus::ProposeError;
use ha_node::environment::{ForwardingError, ForwardingUnsupported};
use ha_node::members::MembershipError;
use ha_trust::TrustError;
use ha_trust::password::PasswordError;
use ha_trust::token::TokenError;
use std::time::Duration;

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct RequestError {
    pub kind: ErrorKind,
    /// The message for the user: the cause and the remedy.
    pub text: String,
}

/// The kinds of failure that callers handle differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is malformed.
    InvalidArgument,
    /// The named object does not exist.
    NotFound,
    /// The object to create already exists.
    AlreadyExists,
    /// The request is valid, but not in the current state.
    FailedPrecondition,
    /// The caller lacks the permission.
    PermissionDenied,
    /// The caller has no valid credentials.
    Unauthenticated,
    /// A rate or size limit was exceeded.
    ResourceExhausted,
    /// Nothing was changed, and a retry may succeed.
    Unavailable,
    /// Nothing was changed, and a retry fails until quorum is restored.
    NoQuorum,
    /// Nothing was changed, and the caller must confirm the request.
    Confirm,
    /// Nothing was changed, because of a safety check that `force` overrides.
    NeedsForce,
    /// The operation started but had a different result than requested.
    Aborted,
    /// The operation timed out and may still complete.
    DeadlineExceeded,
    /// The RPC is unknown.
    Unimplemented,
    /// A bug in the agent; its log has details.
    Internal,
}

macro_rules! constructors {
    ($($name:ident $kind:ident),* $(,)?) => {
        impl RequestError {
            $(
                #[doc = concat!("Creates an error of kind [`ErrorKind::", stringify!($kind), "`].")]
                pub fn $name(text: impl Into<String>) -> RequestError {
                    RequestError { kind: ErrorKind::$kind, text: text.into() }
                }
            )*
        }
    };
}

constructors! {
    invalid_argument InvalidArgument,
    not_found NotFound,
    already_exists AlreadyExists,
    failed_precondition FailedPrecondition,
    permission_denied PermissionDenied,
    unauthenticated Unauthenticated,
    resource_exhausted ResourceExhausted,
    unavailable Unavailable,
    no_quorum NoQuorum,
    confirm Confirm,
    needs_force NeedsForce,
    aborted Aborted,
    deadline_exceeded DeadlineExceeded,
    unimplemented Unimplemented,
    internal Internal,
}

impl From<TokenError> for RequestError {
    fn from(error: TokenError) -> Self {
        RequestError::unauthenticated(error.to_string())
    }
}

impl From<PasswordError> for RequestError {
    fn from(error: PasswordError) -> Self {
        RequestError::invalid_argument(error.to_string())
    }
}

impl From<ForwardingUnsupported> for RequestError {
    fn from(error: ForwardingUnsupported) -> Self {
        RequestError::failed_precondition(error.to_string())
    }
}

impl From<ForwardingError> for RequestError {
    fn from(error: ForwardingError) -> Self {
        RequestError::internal(error.to_string())
    }
}

pub(crate) fn propose_error(e: &ProposeError) -> RequestError {
    match e {
        ProposeError::NotLeader(_) => {
            RequestError::unavailable("the leader is changing: try again")
        }
        ProposeError::NoMajority(_) => RequestError::deadline_exceeded(format!(
            "{e}; the change may still take effect: check `ha-cli events`"
        )),
        ProposeError::Ended(_) => RequestError::internal(e.to_string()),
        ProposeError::TooLarge(_) => RequestError::invalid_argument(e.to_string()),
        ProposeError::NotYet(_) => RequestError::failed_precondition(e.to_string()),
    }
}

pub(crate) fn membership_error(e: &MembershipError) -> RequestError {
    match e {
        MembershipError::Stopping => RequestError::unavailable(e.to_string()),
        MembershipError::Undecidable(_) => RequestError::failed_precondition(e.to_string()),
        MembershipError::Consensus(e) => propose_error(e),
    }
}

pub(crate) fn rejection_error(r: &Rejection) -> RequestError {
    match r {
        Rejection::NodeUnknown(_)
        | Rejection::ServerUnknown(_)
        | Rejection::VersionUnknown(_)
        | Rejection::UserUnknown(_)
        | Rejection::AuthorityUnknown(_)
        | Rejection::SecretUnknown(_)
        | Rejection::TokenUnknown(_)
        | Rejection::NotBound(_)
        | Rejection::NothingPlanned(_)
        | Rejection::IncidentUnknown(_)
        | Rejection::NotPinned(..) => RequestError::not_found(r.to_string()),
        Rejection::TokenUsed(..)
        | Rejection::TokenRevoked(_)
        | Rejection::TokenExpired(..)
        | Rejection::TokenRole(..)
        | Rejection::NodeRemoved(_) => RequestError::permission_denied(r.to_string()),
        Rejection::IdTaken(..)
        | Rejection::NameTaken(_)
        | Rejection::UserExists(_)
        | Rejection::AddressTaken(..)
        | Rejection::AddressOfVirtualIp(..) => RequestError::already_exists(r.to_string()),
        Rejection::LastServer { .. }
        | Rejection::OtherNodeOut { .. }
        | Rejection::Locked { .. } => RequestError::needs_force(r.to_string()),
        Rejection::TextRefused { .. } => RequestError::invalid_argument(r.to_string()),
        _ => RequestError::failed_precondition(r.to_string()),
    }
}

/// The one refusal of a sign-in, whatever its reason.
pub(crate) fn wrong_password() -> RequestError {
    RequestError::unauthenticated("wrong user name or password")
}

pub(crate) fn too_many_sign_ins(wait: Duration) -> RequestError {
    RequestError::resource_exhausted(format!(
        "too many sign-in attempts from your address: try again in {} min",
        wait.as_secs() / 60
    ))
}

pub(crate) fn trust_error(e: TrustError) -> RequestError {
    RequestError::internal(e.to_string())
}
