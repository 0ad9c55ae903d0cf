//! The interface between the web UI and the agent that hosts it.

use crate::Client;
use futures_util::future::BoxFuture;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::model::directory::{Directory, Sid};
use ha_core::state::request::RequestId;
use ha_core::state::trust::Access;
use ha_os::dns::ReverseDns;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// Creates an API client for one user, given the source address (`None`: this machine).
pub type ClientFactory = Arc<dyn Fn(Option<IpAddr>) -> Client + Send + Sync>;

/// An authenticated user. The agent checks the user's access again on every request.
#[derive(Clone)]
pub struct WebUser {
    pub name: String,
    /// The user's role, used to hide buttons that would be refused.
    pub access: Access,
    /// Whether this is an account of the node's operating system, and not a user of the cluster.
    pub is_local: bool,
    /// Whether the user signed in with a domain account.
    pub is_directory: bool,
    pub has_sign_in_password: bool,
    /// Checks that the credential has not been revoked or replaced, and has not expired.
    pub is_valid: Arc<dyn Fn() -> bool + Send + Sync>,
    pub connect: ClientFactory,
}

impl WebUser {
    /// Whether this is the cluster's user of that name, and not a local account.
    pub(crate) fn is_user(&self, name: &str) -> bool {
        !self.is_local && self.name == name
    }
}

impl fmt::Debug for WebUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.access.word())
    }
}

/// A sign-in with directory settings that are not saved yet. It begins no session.
pub struct DirectoryTest {
    /// Has no mappings.
    pub settings: Directory,
    pub name: String,
    pub password: String,
    /// The group names to look up.
    pub groups: Vec<String>,
}

#[derive(Debug)]
pub struct DirectoryTestResult {
    /// The name that the directory has confirmed.
    pub account: String,
    pub member_of: Vec<Sid>,
    /// The SID of each group name, in the order of the request.
    pub groups: Vec<Option<Sid>>,
    /// The controllers that this node cannot use, each with its reason.
    pub unusable: Vec<String>,
}

#[derive(Debug)]
pub enum DirectoryTestError {
    /// No controller is usable, and one has an untrusted certificate. The text has each reason.
    Untrusted(String),
    InvalidName,
    /// The account has too many failed sign-ins.
    Throttled,
    /// The account cannot sign in, for this reason.
    Refused(String),
    Other(tonic::Status),
}

/// The services that the agent provides to the web UI.
pub trait Host: Send + Sync + 'static {
    /// Verifies the password and begins a session. `session` is the digest of its secret.
    fn sign_in<'a>(
        &'a self,
        session: [u8; 32],
        from: IpAddr,
        name: &'a str,
        password: &'a str,
    ) -> BoxFuture<'a, Result<(), tonic::Status>>;
    /// Returns the domain whose accounts can sign in.
    fn directory_domain(&self) -> Option<String>;
    /// Tests directory settings for an admin. A refusal counts as a failed sign-in.
    fn test_directory<'a>(
        &'a self,
        from: Option<IpAddr>,
        user: &'a WebUser,
        test: DirectoryTest,
    ) -> BoxFuture<'a, Result<DirectoryTestResult, DirectoryTestError>>;
    /// Returns the user of an open session, if `from` may still sign in.
    fn session(&self, session: [u8; 32], from: IpAddr) -> Option<WebUser>;
    /// Ends a session, if it is open. Returns `false` if other nodes may still accept it.
    fn sign_out(&self, session: [u8; 32], from: IpAddr) -> BoxFuture<'_, bool>;
    /// Reports a sign-in with a link.
    fn note_link(&self, from: IpAddr, user: &WebUser);
    /// Reports a wrong read-only password, or with an empty name a wrong link.
    fn note_failure(&self, from: IpAddr, name: &str);
    /// Checks a new sign-in password.
    fn check_password(&self, user: &str, password: &str) -> Result<(), tonic::Status>;
    /// Returns the user if the name and the read-only password are valid.
    fn by_password(&self, name: &str, password: &str) -> Option<WebUser>;
    /// Returns the anonymous read-only user for addresses listed in `plain`.
    fn anonymous_user(&self) -> WebUser;
    /// Checks the passphrase of a new backup.
    fn check_passphrase(&self, passphrase: &str) -> Result<(), tonic::Status>;
    /// Returns the backup file. Keys are derived one at a time, on a low-priority thread.
    fn encrypt_backup(
        &self,
        passphrase: String,
        content: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, tonic::Status>>;
    /// Returns when this node wrote its newest scheduled backup.
    fn latest_backup(&self) -> Option<Timestamp>;
    fn node(&self) -> &str;
    /// Returns the cluster's name from this node's own state, so it needs no quorum.
    fn cluster_name(&self) -> String;
    /// Returns each node's name and the URL of its web UI, if the cluster has enabled it.
    fn node_urls(&self) -> Vec<(String, String)>;
    /// Returns the resolver for the names of devices.
    fn reverse_dns(&self) -> &ReverseDns;
    /// Returns random bytes, or `None` if the system's generator fails.
    fn random(&self) -> Option<[u8; 32]>;
    /// Returns the SHA-256 digest of `bytes`.
    fn digest(&self, bytes: &[u8]) -> [u8; 32];
    /// Returns the request id for submitting `values` with the form that has the id `form`. It is
    /// the same on every node, and reveals nothing about the values without the cluster key.
    fn submission_id(&self, form: &str, values: &str) -> RequestId;
    /// Returns the time since boot, for expiry.
    fn now(&self) -> Instant;
    /// Returns the wall-clock time, for display.
    fn wall(&self) -> Timestamp;
}
