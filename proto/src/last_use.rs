//! Finds the servers that a client was using at a given time.

use crate::control::{JournalReply, SessionsReply};
use std::collections::BTreeMap;

/// A client's last connection to one backend.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct LastUse {
    /// `BACKEND/SERVER`.
    pub server: String,
    pub began_ms: u64,
    /// 0 if the connection is still open.
    pub ended_ms: u64,
}

/// Returns, for each backend, the last of one client's connections that began at or before
/// `at_ms`. Direct connections are left out, because their start is unknown. The result is empty
/// while a node is silent, because that node may have forwarded a later connection.
pub fn last_uses(
    past: &JournalReply,
    open: &SessionsReply,
    at_ms: u64,
    now_ms: u64,
) -> Vec<LastUse> {
    if !past.silent.is_empty() {
        return Vec::new();
    }
    let ended = past.sessions.iter().map(|s| LastUse {
        server: s.server.clone(),
        began_ms: s.began_ms,
        ended_ms: s.ended_ms,
    });
    let proxied = open
        .sessions
        .iter()
        .filter(|s| s.forward != "direct" && !s.server.is_empty());
    let proxied = proxied.map(|s| LastUse {
        server: format!("{}/{}", s.backend, s.server),
        began_ms: now_ms.saturating_sub(s.age_ms),
        ended_ms: 0,
    });
    let mut uses: Vec<_> = ended
        .chain(proxied)
        .filter(|u| u.began_ms <= at_ms)
        .collect();
    uses.sort_by_key(|u| u.began_ms);
    let mut last = BTreeMap::new();
    for found in uses {
        if let Some((backend, _)) = found.server.split_once('/') {
            last.insert(backend.to_owned(), found);
        }
    }
    last.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::{JournalSession, SessionInfo};

    #[test]
    fn each_backends_last_connection_counts_even_while_open() {
        let (mut past, mut open) = (JournalReply::default(), SessionsReply::default());
        for (server, began_ms) in [("a/2", 300), ("", 150), ("b/1", 120), ("a/1", 100)] {
            past.sessions.push(JournalSession {
                server: server.into(),
                began_ms,
                ended_ms: began_ms + 5,
                ..JournalSession::default()
            });
        }
        open.sessions.push(SessionInfo {
            backend: "a".into(),
            server: "3".into(),
            age_ms: 800,
            ..SessionInfo::default()
        });
        let at = |ms| {
            Vec::from_iter(
                last_uses(&past, &open, ms, 1000)
                    .into_iter()
                    .map(|u| u.server),
            )
        };
        assert!(at(99).is_empty());
        assert_eq!(at(199), ["a/1", "b/1"]);
        assert_eq!(at(200), ["a/3", "b/1"]);
        assert_eq!(at(300), ["a/2", "b/1"]);
    }
}
