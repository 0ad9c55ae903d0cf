//! Remembers this node's recent deliveries and tests, and collects those of the other nodes.
//!
//! The record is only for display, so it is neither replicated nor stored. A test that is neither
//! accepted nor has an error is still running.

use crate::context::Context;
use crate::member_client::Members;
use futures_util::future::join_all;
use ha_core::base::sync::lock;
use ha_core::model::{Destination, NotifyChannel};
use ha_proto::control as pb;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// The messages that a node remembers for each channel, besides the last delivery and test.
const MESSAGES_MAX: usize = 10;
/// How long the Alerts page waits for a node.
const MEMBER_WITHIN: Duration = Duration::from_secs(1);

/// The attempts by channel name.
#[derive(Default)]
pub(super) struct AttemptLog(BTreeMap<String, ChannelLog>);

struct ChannelLog {
    to: Destination,
    /// Newest first.
    messages: Vec<pb::NotifyAttempt>,
    test: Option<pb::NotifyAttempt>,
}

impl AttemptLog {
    /// Forgets the channels that were removed or have another destination. An earlier success
    /// proves nothing about them.
    pub(super) fn retain(&mut self, channels: &[NotifyChannel]) {
        self.0
            .retain(|name, log| channels.iter().any(|c| c.name == *name && c.to == log.to));
    }

    pub(super) fn record(&mut self, to: &Destination, attempt: pb::NotifyAttempt) {
        let log = self
            .0
            .entry(attempt.channel.clone())
            .or_insert_with(|| ChannelLog {
                to: to.clone(),
                messages: Vec::new(),
                test: None,
            });
        if attempt.is_test {
            log.test = Some(attempt);
            return;
        }
        let messages = &mut log.messages;
        // A retry replaces the failure before it.
        messages.retain(|earlier| earlier.is_accepted || earlier.subject != attempt.subject);
        messages.insert(0, attempt);
        let older = messages.split_off(messages.len().min(MESSAGES_MAX));
        if !messages.iter().any(|message| message.is_accepted) {
            messages.extend(older.into_iter().find(|message| message.is_accepted));
        }
    }

    pub(super) fn list(&self) -> Vec<pb::NotifyAttempt> {
        let all = self
            .0
            .values()
            .flat_map(|log| log.messages.iter().chain(&log.test));
        let mut all = Vec::from_iter(all.cloned());
        all.sort_by_key(|attempt| Reverse(attempt.at_ms));
        all
    }
}

/// Fails a test that ends without a result. A caller that stops waiting cancels its request.
pub(super) struct RunningTest<'a> {
    pub(super) log: &'a Mutex<AttemptLog>,
    pub(super) channel: &'a str,
}

impl Drop for RunningTest<'_> {
    fn drop(&mut self) {
        let mut log = lock(self.log);
        if let Some(channel) = log.0.get_mut(self.channel)
            && let Some(test) = &mut channel.test
            && !test.is_accepted
            && test.error.is_empty()
        {
            test.error = "the receiver did not answer in time; the message may still arrive".into();
        }
    }
}

/// Adds the attempts of the other nodes, each of which may have been the leader.
pub(super) async fn add_other_nodes(
    cx: &Context,
    members: &Members,
    all: &mut pb::NotifyAttemptsReply,
) {
    let facts = cx.consensus.facts();
    let others = Vec::from_iter(
        facts
            .members
            .keys()
            .copied()
            .filter(|node| *node != cx.member.id),
    );
    let calls = others.into_iter().map(|node| async move {
        let reply = members.call::<_, pb::NotifyAttemptsReply>(
            node,
            "NotifyAttemptsOfNode",
            pb::NotifiesRequest {},
            MEMBER_WITHIN,
        );
        (node, reply.await)
    });
    for (node, reply) in join_all(calls).await {
        match reply {
            Ok(reply) => all.attempts.extend(reply.attempts),
            Err(_) => all.silent.push(facts.node_name(node)),
        }
    }
    all.attempts.sort_by_key(|attempt| Reverse(attempt.at_ms));
    all.silent.sort();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_that_is_abandoned_has_failed() {
        let to = Destination::Action { name: "a".into() };
        for has_passed in [true, false] {
            let log = Mutex::new(AttemptLog::default());
            let test = pb::NotifyAttempt {
                is_test: true,
                is_accepted: has_passed,
                ..Default::default()
            };
            lock(&log).record(&to, test);
            drop(RunningTest {
                log: &log,
                channel: "",
            });
            assert_eq!(lock(&log).list()[0].error.is_empty(), has_passed);
        }
    }

    #[test]
    fn retries_count_once_and_failures_do_not_displace_the_last_delivery() {
        let to = Destination::Action { name: "a".into() };
        let mut log = AttemptLog::default();
        for at_ms in 0..100 {
            let attempt = pb::NotifyAttempt {
                at_ms,
                subject: (at_ms / 2).to_string(),
                is_accepted: at_ms < 4,
                ..Default::default()
            };
            log.record(&to, attempt);
        }
        let times = Vec::from_iter(log.list().iter().map(|attempt| attempt.at_ms));
        assert_eq!(times, [99, 97, 95, 93, 91, 89, 87, 85, 83, 81, 3]);
        log.retain(&[]);
        assert!(log.list().is_empty());
    }
}
