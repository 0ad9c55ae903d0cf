//! Why a domain controller cannot be used, and why it refuses an account.

use ha_certificates::{CertificateFault, Client};
use ha_core::base::text::{abbreviated, printable};
use ldap3::LdapError;
use std::fmt::{self, Display};
use thiserror::Error;

/// The most characters kept of a library's message.
const TEXT_MAX: usize = 160;

/// What is wrong with one domain controller.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Problem {
    #[error("timed out")]
    TimedOut,
    #[error("{}", .0.explain(Client::Directory))]
    Certificate(CertificateFault),
    #[error("the response is not that of an Active Directory domain controller")]
    InvalidResponse,
    #[error("cannot read the domain's NetBIOS name: use port 636, not the global catalog")]
    NoNetbiosName,
    /// This node has no CA with which to verify the controller.
    #[error("{0}")]
    UnusableCa(String),
    #[error("{0}")]
    Other(String),
}

impl Problem {
    pub(crate) fn other(text: impl Display) -> Problem {
        Problem::Other(abbreviated(&printable(&text.to_string()), TEXT_MAX))
    }

    pub(crate) fn of_handshake(error: LdapError) -> Problem {
        let LdapError::Io { source } = error else {
            return Problem::other(error);
        };
        match source.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(fault)) => Problem::Certificate(fault.into()),
            Some(other) => Problem::other(format!("TLS handshake failed: {other}")),
            // Without a certificate, Windows accepts the connection and then resets it.
            None => Problem::other(
                "connection closed during the TLS handshake: check the port, and that the controller has a certificate for LDAPS",
            ),
        }
    }
}

impl From<LdapError> for Problem {
    fn from(error: LdapError) -> Problem {
        match error {
            // The controller's own text is left out, because it could quote the typed name.
            LdapError::LdapResult { result } => Problem::other(format!("LDAP error {}", result.rc)),
            _ => Problem::other("connection lost"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{server}: {problem}")]
pub struct Failure {
    pub server: String,
    pub problem: Problem,
}

/// The failure of each domain controller, in the configured order. No password was sent.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub struct Unavailable(pub Vec<Failure>);

impl Unavailable {
    /// Whether another CA could make a controller usable.
    pub fn is_untrusted(&self) -> bool {
        self.0
            .iter()
            .any(|f| matches!(&f.problem, Problem::Certificate(fault) if fault.needs_issuing_ca()))
    }
}

impl Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(Failure::to_string)).join("; "))
    }
}

/// Why an account cannot sign in. Only the audit log and an admin's test may show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    #[error("empty password")]
    EmptyPassword,
    #[error("wrong user name or password")]
    WrongCredentials,
    #[error("the account is disabled")]
    Disabled,
    #[error("the account is locked")]
    Locked,
    #[error("the account has expired")]
    AccountExpired,
    #[error("the password has expired or must be changed")]
    PasswordExpired,
    #[error(
        "the account is restricted, for example by logon hours, workstations or Protected Users"
    )]
    Restricted,
    /// The bind succeeded, but for a computer, a user of a trusted domain or an anonymous guest.
    #[error("the account is not a user of this domain")]
    NotADomainUser,
    #[error("the controller answered with Windows error {0} ({0:#x})")]
    Other(u32),
}

impl Refusal {
    /// Reads the Windows error code in a diagnostic message such as `..., data 52e, v4563`.
    pub(crate) fn from_diagnostic(text: &str) -> Refusal {
        let field = text.split(", ").find_map(|part| part.strip_prefix("data "));
        match field.and_then(|code| u32::from_str_radix(code, 16).ok()) {
            Some(0x525 | 0x52e) | None => Refusal::WrongCredentials,
            Some(0x52f..=0x531 | 0x569) => Refusal::Restricted,
            Some(0x532 | 0x773) => Refusal::PasswordExpired,
            Some(0x533) => Refusal::Disabled,
            Some(0x701) => Refusal::AccountExpired,
            Some(0x775) => Refusal::Locked,
            Some(code) => Refusal::Other(code),
        }
    }

    /// Whether a controller gives this answer only to the right password, and so counts no failure.
    pub const fn proves_password(self) -> bool {
        matches!(self, Self::PasswordExpired | Self::AccountExpired)
    }

    /// Whether the typed name is known to be an account, and so not a misplaced password.
    pub const fn confirms_account(self) -> bool {
        !matches!(
            self,
            Self::EmptyPassword | Self::WrongCredentials | Self::NotADomainUser | Self::Other(_)
        )
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SignInError {
    #[error(transparent)]
    Refused(Refusal),
    /// The controller may have received the password and counted a failure.
    #[error(transparent)]
    Failed(Failure),
    /// The controller accepted the password, but the account could not be read.
    #[error(transparent)]
    Unreadable(Failure),
}
