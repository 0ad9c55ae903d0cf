//! Counts the attempts for each directory account on every member.
//!
//! A password goes to a domain controller only after all reachable members have counted the attempt
//! as a failure. Concurrent attempts on several nodes therefore cannot exceed the limit, and no
//! quorum is needed.

use crate::context::Context;
use crate::error::RequestError;
use crate::member_client::{MemberError, Members};
use futures_util::future::join_all;
use ha_core::base::sync::lock;
use ha_core::control::directory_throttle::DirectoryThrottle;
use ha_core::state::trust::Digest;
use ha_directory::counted_name;
use ha_proto::control as pb;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long a sign-in waits for a member that may be down.
const WITHIN: Duration = Duration::from_secs(1);

pub(super) struct Attempts {
    cx: Arc<Context>,
    throttle: Mutex<DirectoryThrottle>,
    members: Members,
}

impl Attempts {
    pub(super) fn new(cx: Arc<Context>) -> Attempts {
        Attempts {
            throttle: Mutex::default(),
            members: Members::new(cx.clone()),
            cx,
        }
    }

    /// Counts a failure in advance. Returns `false` if the account has reached its limit.
    pub(super) async fn begin(self: &Arc<Self>, name: &str, id: u64) -> bool {
        let attempt = pb::DirectoryAttempt {
            account: self.digest(name),
            id,
            spelling: self.spelling(name),
            ..Default::default()
        };
        if self.receive(&attempt).is_err() {
            return false;
        }
        let is_admitted = self.send_to_others(attempt).await;
        if !is_admitted {
            self.withdraw(name, id, &[]);
        }
        is_admitted
    }

    /// Takes back an attempt that did not fail. From now on, the `aliases` share one count.
    pub(super) fn withdraw(self: &Arc<Self>, name: &str, id: u64, aliases: &[&str]) {
        self.settle(self.withdrawal(name, id, aliases));
    }

    /// Also ends the earlier failures that were typed with exactly this name.
    pub(super) fn succeed(self: &Arc<Self>, name: &str, id: u64, aliases: &[&str]) {
        self.settle(pb::DirectoryAttempt {
            spelling: self.spelling(name),
            ..self.withdrawal(name, id, aliases)
        });
    }

    fn withdrawal(&self, name: &str, id: u64, aliases: &[&str]) -> pb::DirectoryAttempt {
        pb::DirectoryAttempt {
            account: self.digest(name),
            id,
            withdraw: true,
            aliases: aliases.iter().map(|alias| self.digest(alias)).collect(),
            spelling: Vec::new(),
        }
    }

    fn settle(self: &Arc<Self>, attempt: pb::DirectoryAttempt) {
        self.receive(&attempt).ok();
        let this = self.clone();
        let sending = async move {
            this.send_to_others(attempt).await;
        };
        self.cx
            .env
            .tasks
            .spawn("directory-attempt", Box::pin(sending));
    }

    /// Applies an attempt of this node or another member.
    pub(super) fn receive(&self, attempt: &pb::DirectoryAttempt) -> Result<(), RequestError> {
        let parse = |bytes: &Vec<u8>| bytes.as_slice().try_into().ok().map(Digest);
        let account = parse(&attempt.account)
            .ok_or_else(|| RequestError::invalid_argument("invalid account: expected 32 bytes"))?;
        let spelling = parse(&attempt.spelling);
        let mut throttle = lock(&self.throttle);
        if attempt.withdraw {
            if let Some(spelling) = spelling {
                throttle.clear(spelling, attempt.id);
            }
            throttle.withdraw(account, attempt.id);
            throttle.link(&Vec::from_iter(attempt.aliases.iter().filter_map(parse)));
            return Ok(());
        }
        let spelling = spelling
            .ok_or_else(|| RequestError::invalid_argument("invalid spelling: expected 32 bytes"))?;
        if !throttle.begin(self.cx.env.clock.now(), account, spelling, attempt.id) {
            return Err(RequestError::resource_exhausted("too many failed sign-ins"));
        }
        Ok(())
    }

    /// Returns `false` if a member refuses the attempt.
    async fn send_to_others(&self, attempt: pb::DirectoryAttempt) -> bool {
        let request = pb::RecordSignInsRequest {
            attempt: Some(attempt),
            ..Default::default()
        };
        let facts = self.cx.consensus.facts();
        let others = facts
            .members
            .keys()
            .filter(|node| **node != self.cx.member.id);
        let calls = others.map(|node| {
            self.members
                .call(*node, "RecordSignIns", request.clone(), WITHIN)
        });
        let replies: Vec<Result<pb::RecordSignInsReply, _>> = join_all(calls).await;
        !replies
            .iter()
            .any(|reply| reply.as_ref().is_err_and(MemberError::is_over_limit))
    }

    fn spelling(&self, name: &str) -> Vec<u8> {
        let live = self.cx.trust.live();
        live.keyring
            .seal
            .hash("directory, spelling", name.as_bytes())
            .to_vec()
    }

    /// The digest is keyed, because the name may be a password in the wrong field.
    fn digest(&self, name: &str) -> Vec<u8> {
        let counted = counted_name(name).unwrap_or_else(|| name.to_owned());
        let live = self.cx.trust.live();
        live.keyring
            .seal
            .hash("directory, name", counted.as_bytes())
            .to_vec()
    }
}
