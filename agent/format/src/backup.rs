//! The contents of a cluster backup: the replicated state and the key that unseals the CA key. It
//! contains nothing specific to a node.

use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use crate::{RecordError, decode, encode};
use ha_core::base::time::Timestamp;
use ha_core::base::version::{CURRENT, RecordVersion};
use ha_core::model::TimingSettings;
use ha_core::state::Facts;
use ha_core::state::stick::StickIndex;
use std::time::Duration;

/// A backup before encryption with the passphrase.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    pub made: Timestamp,
    /// The agent release that created it, for display.
    pub version: String,
    /// The failover timeout in milliseconds.
    pub failover_timeout_ms: u64,
    /// Decrypts the CA's private key.
    pub seal: [u8; 32],
    pub facts: Facts,
    /// The sticky sessions, if they were included.
    pub bindings: StickIndex,
}

structs! {
    Backup {
        made: Timestamp,
        version: String,
        failover_timeout_ms: u64,
        seal: [u8; 32],
        facts: Facts,
        bindings: StickIndex,
    }
}

impl Backup {
    /// Encodes the backup at its active version.
    ///
    /// # Errors
    /// As for [`crate::encode`]; not expected in practice.
    pub fn to_bytes(&self) -> Result<Vec<u8>, RecordError> {
        encode(self.facts.active_version.max(RecordVersion::FIRST), self)
    }

    /// Decodes a backup of any supported version.
    ///
    /// # Errors
    /// The backup is newer, malformed or incomplete.
    pub fn from_bytes(bytes: &[u8]) -> Result<Backup, RecordError> {
        let backup: Backup = decode(CURRENT, bytes)?;
        if backup.facts.trust.signing().is_none() || backup.facts.config_version == 0 {
            return Err(RecordError::Malformed(
                "the backup contains no CA or no configuration",
            ));
        }
        Ok(backup)
    }

    /// The cluster's timing, or the target of a change in progress.
    pub fn timing(&self) -> TimingSettings {
        self.facts
            .timing_settings(Duration::from_millis(self.failover_timeout_ms))
    }
}
