//! Limits how fast members can raise this node's term, so that none can exhaust the terms, while a
//! node that was offline can still catch up.
//!
//! A term up to [`TERM_AHEAD_MAX`] ahead is accepted at once. A higher one is accepted after such
//! terms have kept arriving for as long as it takes to reach it at [`TERM_STEP`] per second. No
//! member can make the term rise faster, and a leader always gets through eventually.

use super::validate::{InvalidMessage, TERM_AHEAD_MAX, Validate};
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use std::sync::Mutex;
use std::time::Duration;

/// The allowed rise per second, in addition to elections. 2^64 terms last more than a century.
pub const TERM_STEP: u64 = 1 << 32;
/// The allowance is reset after this long without a message that is too far ahead.
const RESET_AFTER: Duration = Duration::from_secs(10);

/// One allowance is shared by all members, so that several senders cannot speed it up.
#[derive(Debug, Default)]
pub struct TermGuard(Mutex<TermState>);

#[derive(Clone, Copy, Debug, Default)]
struct TermState {
    /// When the first and the latest message that was too far ahead arrived.
    refused: Option<(Instant, Instant)>,
    /// When such a message was last accepted, and the local term at that time.
    accepted: Option<(Instant, u64)>,
}

impl TermState {
    /// Records a message that is too far ahead of the local `term`.
    fn note_far_term(&mut self, now: Instant, term: u64) {
        let (mut since, _) = self
            .refused
            .filter(|(_, last)| now.saturating_since(*last) < RESET_AFTER)
            .unwrap_or((now, now));
        // An accepted message uses up the allowance only if the local term really jumped. A
        // pre-vote does not change the term, and the vote that follows it carries the same term.
        if let Some((at, known)) = self.accepted
            && term > known.saturating_add(TERM_AHEAD_MAX)
        {
            since = since.max(at);
            self.accepted = None;
        }
        self.refused = Some((since, now));
    }

    /// The current allowance beyond [`TERM_AHEAD_MAX`].
    fn allowance(&self, now: Instant) -> u64 {
        let since = self.refused.map_or(now, |(since, _)| since);
        TERM_STEP.saturating_mul(now.saturating_since(since).as_secs())
    }
}

impl TermGuard {
    /// Validates a message from `from` against the local `term` and the allowance.
    ///
    /// # Errors
    /// The message is invalid, or its term is not acceptable yet.
    pub fn admit(
        &self,
        now: Instant,
        from: NodeId,
        term: u64,
        message: &impl Validate,
    ) -> Result<(), InvalidMessage> {
        let Err(why) = message.check(from, term) else {
            return Ok(());
        };
        if !matches!(why, InvalidMessage::Term(..)) {
            return Err(why);
        }
        let mut state = lock(&self.0);
        state.note_far_term(now, term);
        let further = term.saturating_add(state.allowance(now));
        message.check(from, further).map_err(|_| why)?;
        state.accepted = Some((now, term));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_format::peer::VoteRequest;
    use ha_format::vote::Vote;

    const FAR: u64 = TERM_AHEAD_MAX + 3 * TERM_STEP;

    fn accepts(terms: &TermGuard, seconds: u64, known: u64, term: u64) -> bool {
        let (now, from) = (
            Instant::from(Duration::from_secs(1000 + seconds)),
            NodeId::from_random(1),
        );
        let vote = Vote {
            term,
            node: from,
            committed: false,
        };
        let asks = VoteRequest {
            vote,
            last: None,
            transfer: false,
        };
        terms.admit(now, from, known, &asks).is_ok()
    }

    #[test]
    fn a_far_term_is_accepted_after_a_delay() {
        let terms = TermGuard::default();
        assert!(accepts(&terms, 0, 7, 7 + TERM_AHEAD_MAX));
        for seconds in 0..3 {
            assert!(!accepts(&terms, seconds, 7, 7 + FAR));
        }
        assert!(accepts(&terms, 3, 7, 7 + FAR));
        // A term close to the new one is accepted at once.
        assert!(accepts(&terms, 3, 7 + FAR, 8 + FAR));
        // The next jump takes as long again.
        assert!(!accepts(&terms, 5, 7 + FAR, 7 + 2 * FAR));
        assert!(accepts(&terms, 6, 7 + FAR, 7 + 2 * FAR));
    }

    #[test]
    fn a_pre_vote_does_not_use_up_the_allowance() {
        let terms = TermGuard::default();
        assert!(!accepts(&terms, 0, 7, 7 + FAR));
        for seconds in 3..6 {
            // The pre-vote did not change the local term, which is still 7.
            assert!(accepts(&terms, seconds, 7, 7 + FAR), "{seconds}");
        }
    }

    #[test]
    fn no_member_can_exhaust_the_terms() {
        let (terms, mut known) = (TermGuard::default(), 0);
        for seconds in 0..100_000 {
            // Try the largest allowed jump, and one to the end of the range.
            assert!(!accepts(&terms, seconds, known, u64::MAX - 1));
            let reached = (0..2000).rev().map(|steps| known + steps * TERM_STEP);
            known = reached
                .take(if seconds % 1000 == 999 { 2000 } else { 0 })
                .find(|term| accepts(&terms, seconds, known, *term))
                .unwrap_or(known);
            assert!(known <= (seconds + 1) * TERM_STEP, "{seconds}: {known}");
        }
        assert!(known > 90_000 * TERM_STEP);
        assert!(!accepts(&terms, 200_000, u64::MAX - 5, u64::MAX));
    }
}
