//! Asks the cluster what a join would do, without using up the token.

use crate::join::{JOIN_RETRY, JoinError, send_join};
use ha_os::boot_now;
use ha_proto::control::{JoinPreview, JoinRequest, Predecessor};
use ha_trust::token::Token;
use std::collections::BTreeSet;
use std::time::Duration;

/// Allows for the leader to notice that the predecessor has stopped.
const STOP_NOTICED: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub enum PreviewError {
    #[error("{0}. Nothing was changed")]
    Refused(String),
    #[error("{0}")]
    Unavailable(String),
}

/// # Errors
/// The cluster refuses the token, or cannot answer.
pub async fn ask(
    address: &str,
    token: &Token,
    name: &str,
    patience: Duration,
) -> Result<JoinPreview, PreviewError> {
    let request = JoinRequest {
        name: name.to_owned(),
        token: token.to_string(),
        preview: true,
        ..JoinRequest::default()
    };
    let began = boot_now();
    loop {
        let so_far = match send_join(address, token, &request).await {
            Ok(reply) => {
                let preview = reply.preview.unwrap_or_default();
                if preview
                    .predecessor
                    .as_ref()
                    .is_none_or(|old| !old.is_running)
                {
                    return Ok(preview);
                }
                Ok(preview)
            }
            Err(JoinError::Retry(why) | JoinError::InDoubt(why)) => {
                Err(PreviewError::Unavailable(why))
            }
            Err(JoinError::Final(why)) => {
                return Err(PreviewError::Refused(why));
            }
        };
        let limit = if so_far.is_ok() {
            STOP_NOTICED
        } else {
            patience
        };
        if boot_now() >= began + limit {
            return so_far;
        }
        tokio::time::sleep(JOIN_RETRY).await;
    }
}

/// Names the labels and servers that a node loses if it returns with only `labels`.
pub fn losses(old: &Predecessor, labels: &BTreeSet<String>) -> Option<String> {
    let lost = old.labels.iter().filter(|label| !labels.contains(*label));
    let lost: Vec<&str> = lost.map(String::as_str).collect();
    let servers = match servers(old, |label| lost.contains(&label)) {
        None => String::new(),
        Some(servers) => format!(" and the servers {servers}"),
    };
    (!lost.is_empty()).then(|| format!("the labels {}{servers}", lost.join(", ")))
}

/// Lists the servers whose label is `wanted`. A server that names its node has the empty label.
pub fn servers(old: &Predecessor, wanted: impl Fn(&str) -> bool) -> Option<String> {
    let servers = old.servers.iter().filter(|(_, label)| wanted(label));
    let mut names: Vec<&str> = servers.map(|(name, _)| name.as_str()).collect();
    names.sort_unstable();
    (!names.is_empty()).then(|| names.join(", "))
}
