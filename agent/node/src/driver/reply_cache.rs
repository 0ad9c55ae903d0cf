//! Caches each peer's last lease reply.
//!
//! The next reply is almost always byte-identical. It is then not decoded, and the controller sees
//! from the pointer that nothing has changed.

use crate::consensus::versions::Versions;
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::control::controller::NodeReport;
use ha_core::control::lease::LeaseRefusal;
use ha_format::lease::LeaseAnswer;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// Maximum size of a reply in bytes. Larger replies are ignored.
const REPLY_MAX: usize = 256 << 10;
/// Maximum cached peers; more than a cluster has.
const PEERS_MAX: usize = 64;

/// Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct LeaseReplyCache(Arc<Mutex<BTreeMap<NodeId, CachedReply>>>);

struct CachedReply {
    body: Vec<u8>,
    answer: LeaseReply,
}

/// Whether the voter granted the lease, and its report, truncated to the size limits.
type LeaseReply = (Result<(), LeaseRefusal>, Arc<NodeReport>);

impl LeaseReplyCache {
    /// Decodes the reply of `from`. Returns `None` if it is unreadable.
    pub(super) fn read(
        &self,
        versions: &Versions,
        from: NodeId,
        body: Vec<u8>,
    ) -> Option<LeaseReply> {
        let mut cache = lock(&self.0);
        if let Some(last) = cache.get(&from).filter(|last| last.body == body) {
            versions.note_version(from, &body);
            return Some(last.answer.clone());
        }
        if body.len() > REPLY_MAX {
            return None;
        }
        let LeaseAnswer { result, report } = versions.decode_from(from, &body).ok()?;
        let answer = (result, Arc::new(Arc::unwrap_or_clone(report).bounded()));
        if cache.len() >= PEERS_MAX {
            cache.clear();
        }
        let last = CachedReply {
            body,
            answer: answer.clone(),
        };
        cache.insert(from, last);
        Some(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::base::version::CURRENT;

    #[test]
    fn an_identical_reply_reuses_the_cached_report() {
        let (answers, versions) = (LeaseReplyCache::default(), Versions::of(CURRENT));
        let node = NodeId::from_random;
        let encode = |fence: &str, result| {
            let report = NodeReport {
                fence: fence.into(),
                ..NodeReport::default()
            };
            let answer = LeaseAnswer {
                result,
                report: Arc::new(report),
            };
            versions.encode_for(node(9), &answer).unwrap()
        };
        let read = |from, body| answers.read(&versions, node(from), body).unwrap();
        let first = read(1, encode("a", Ok(())));
        assert_eq!((&*first.1.fence, first.0), ("a", Ok(())));
        assert!(Arc::ptr_eq(&first.1, &read(1, encode("a", Ok(()))).1));
        let (other, refused) = (
            read(1, encode("b", Ok(()))),
            read(1, encode("b", Err(LeaseRefusal::Released))),
        );
        assert_eq!(
            (&*other.1.fence, refused.0),
            ("b", Err(LeaseRefusal::Released))
        );
        assert!(!Arc::ptr_eq(&first.1, &read(2, encode("a", Ok(()))).1));
        for nonsense in [vec![7; 40], vec![0; REPLY_MAX + 1]] {
            assert!(answers.read(&versions, node(1), nonsense).is_none());
        }
        assert!(Arc::ptr_eq(
            &refused.1,
            &read(1, encode("b", Err(LeaseRefusal::Released))).1
        ));
    }

    #[test]
    fn a_cached_report_is_truncated() {
        let (answers, versions) = (LeaseReplyCache::default(), Versions::of(CURRENT));
        let report = NodeReport {
            why_not: "x".repeat(10_000),
            ..NodeReport::default()
        };
        let long = LeaseAnswer {
            result: Ok(()),
            report: Arc::new(report),
        };
        let peer = NodeId::from_random(1);
        let body = versions.encode_for(peer, &long).unwrap();
        let (_, cache) = answers.read(&versions, peer, body).unwrap();
        assert!(cache.why_not.len() < 1000);
    }
}
