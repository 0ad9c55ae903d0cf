//! Idempotent requests: a retried change is applied only once.
//!
//! ```text
//!   client (RequestRetry) --> the same id in every attempt, and the age of the first attempt
//!   apply (ResponseCache) --> new request: apply it and cache the response
//!                             cached: return that response and change nothing
//!                             possibly evicted: reject
//! ```

use crate::base::time::{Instant, Timestamp};
use crate::base::units::millis;
use crate::state::command::{CommandResult, Rejection};
use serde::Serialize;
use std::collections::VecDeque;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

/// Limit on cached responses. The oldest are evicted first.
pub const RESPONSES_MAX: usize = 4096;
/// Retention of a cached response, measured by command timestamps.
pub const RESPONSE_RETENTION: Duration = Duration::from_secs(600);
/// The assumed maximum clock difference between successive leaders.
const SKEW: Duration = Duration::from_secs(10);

/// 128 random bits that identify a request across all its attempts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct RequestId(pub [u8; 16]);

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A text that is not a [`RequestId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid request id {0:?}: expected 32 hexadecimal digits")]
pub struct ParseRequestIdError(String);

impl FromStr for RequestId {
    type Err = ParseRequestIdError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_one = text.len() == 32 && text.bytes().all(|b| b.is_ascii_hexdigit());
        let bits = u128::from_str_radix(text, 16).ok().filter(|_| is_one);
        bits.map(|bits| RequestId(bits.to_be_bytes()))
            .ok_or_else(|| ParseRequestIdError(text.to_owned()))
    }
}

/// The request that a command belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Request {
    pub id: RequestId,
    /// The time of the first attempt, by the proposer's clock.
    pub asked: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CachedResponse {
    pub id: RequestId,
    /// The timestamp of its command.
    pub at: Timestamp,
    /// Rejections are cached too, so that a later attempt cannot succeed after the user saw a
    /// failure.
    pub answer: CommandResult,
}

/// The latest responses: at most [`RESPONSES_MAX`], for about [`RESPONSE_RETENTION`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ResponseCache {
    forgotten: Timestamp,
    kept: VecDeque<Arc<CachedResponse>>,
}

impl ResponseCache {
    /// Rebuilds the cache from the timestamp of the last evicted response and the retained ones,
    /// oldest first.
    pub fn of(forgotten: Timestamp, kept: impl IntoIterator<Item = CachedResponse>) -> Self {
        let mut kept: VecDeque<_> = kept.into_iter().map(Arc::new).collect();
        kept.drain(..kept.len().saturating_sub(RESPONSES_MAX));
        ResponseCache { forgotten, kept }
    }

    /// The timestamp of the newest evicted response.
    pub const fn forgotten(&self) -> Timestamp {
        self.forgotten
    }

    /// The retained responses, oldest first.
    pub fn kept(&self) -> impl ExactSizeIterator<Item = &CachedResponse> {
        self.kept.iter().map(|a| &**a)
    }

    /// The request for an attempt `at` that time, `age` after the first.
    ///
    /// After a fast clock is corrected, the last eviction seems to lie in the future, and
    /// [`Self::lookup`] would reject every request that is a millisecond old. Such a request is
    /// passed off as a first attempt if its response cannot have been evicted.
    pub fn request(&self, id: RequestId, at: Timestamp, age: Duration) -> Request {
        let asked = Timestamp(at.0.saturating_sub(millis(age)));
        // Responses are evicted in order.
        let has_older = || self.kept.iter().any(|a| a.at + SKEW < asked);
        let is_retained = self.forgotten > at
            && age < RESPONSE_RETENTION / 2
            && (self.kept.len() < RESPONSES_MAX || has_older());
        let asked = if is_retained { at } else { asked };
        Request { id, asked }
    }

    /// The id for a submission of a form, from the hashes of the form's own id and of its values.
    ///
    /// Only the form's latest submission can be repeated. The last byte counts its corrections, so
    /// that a return to earlier values is a new request too.
    pub fn submission_id(&self, form: &[u8; 32], values: &[u8; 32]) -> RequestId {
        const VALUES_AT: usize = 7;
        const COUNT_AT: usize = 15;
        let mut id = [0; 16];
        id[..VALUES_AT].copy_from_slice(&form[..VALUES_AT]);
        id[VALUES_AT..COUNT_AT].copy_from_slice(&values[VALUES_AT..COUNT_AT]);
        let mut known = self.kept.iter().map(|a| a.id.0);
        if let Some(latest) = known.rfind(|k| k[..VALUES_AT] == form[..VALUES_AT]) {
            let is_correction = latest[..COUNT_AT] != id[..COUNT_AT];
            id[COUNT_AT] = latest[COUNT_AT].wrapping_add(u8::from(is_correction));
        }
        RequestId(id)
    }

    /// The response to an earlier attempt, or a rejection if that may have been evicted. `None` for
    /// a new request. `at` is the timestamp of this attempt.
    pub fn lookup(&self, request: Request, at: Timestamp) -> Option<CommandResult> {
        // Retries usually concern recent requests.
        let known = self.kept.iter().rev().find(|a| a.id == request.id);
        if let Some(known) = known {
            return Some(known.answer.clone());
        }
        // A first attempt cannot have an earlier response.
        let again = request.asked < at;
        let perhaps_forgotten = again && request.asked <= self.forgotten + SKEW;
        (perhaps_forgotten && self.forgotten != Timestamp::default())
            .then_some(Err(Rejection::AskedTooLongAgo))
    }

    /// Caches a response and evicts old or surplus ones.
    pub(crate) fn remember(&mut self, id: RequestId, at: Timestamp, answer: CommandResult) {
        self.kept
            .push_back(Arc::new(CachedResponse { id, at, answer }));
        let is_old = |a: &Arc<CachedResponse>| a.at + RESPONSE_RETENTION < at;
        while self.kept.len() > RESPONSES_MAX || self.kept.front().is_some_and(is_old) {
            let Some(gone) = self.kept.pop_front() else {
                break;
            };
            // A timestamp from a briefly fast clock must not make all retries look old.
            self.forgotten = self.forgotten.max(gone.at.min(at));
        }
    }
}

/// The client's retry state for one request.
#[derive(Clone, Copy, Debug)]
pub struct RequestRetry {
    id: RequestId,
    began: Instant,
    until: Instant,
    in_doubt: bool,
}

/// What is known about an attempt that got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptFailure {
    /// The node confirmed that it did not and could not apply the request.
    NothingDone,
    /// The request may have been applied.
    Unknown,
}

/// What to do after an attempt without a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryDecision {
    /// Retry at the current leader.
    Again,
    /// Give up. The request was not applied and will not be.
    NotDone,
    /// Give up. The request may have been applied, or may still be.
    InDoubt,
}

impl RequestRetry {
    /// Starts a request that is retried for up to `patience`.
    pub fn new(id: RequestId, now: Instant, patience: Duration) -> Self {
        RequestRetry {
            id,
            began: now,
            until: now + patience,
            in_doubt: false,
        }
    }

    pub const fn id(&self) -> RequestId {
        self.id
    }

    /// The time since the first attempt, which is sent with each attempt.
    pub fn age(&self, now: Instant) -> Duration {
        now.saturating_since(self.began)
    }

    /// Records an attempt without a response.
    pub fn on_no_response(&mut self, now: Instant, silence: AttemptFailure) -> RetryDecision {
        self.in_doubt |= silence == AttemptFailure::Unknown;
        match (now < self.until, self.in_doubt) {
            (true, _) => RetryDecision::Again,
            (false, true) => RetryDecision::InDoubt,
            (false, false) => RetryDecision::NotDone,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::command::Outcome;

    fn id(n: u64) -> RequestId {
        RequestId(u128::from(n).to_be_bytes())
    }

    fn again(n: u64, asked: u64) -> Request {
        Request {
            id: id(n),
            asked: Timestamp(asked),
        }
    }

    #[test]
    fn request_id_parses_strictly() {
        for bits in [0, 1, u128::MAX] {
            let id = RequestId(bits.to_be_bytes());
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        let signed = format!("+{}", "0".repeat(31));
        for text in ["", "12", signed.as_str(), &"g".repeat(32), &"0".repeat(33)] {
            assert!(text.parse::<RequestId>().is_err(), "{text}");
        }
    }

    #[test]
    fn retry_gets_the_cached_response_until_eviction() {
        let mut answers = ResponseCache::default();
        let base = 1_000_000_000;
        answers.remember(id(1), Timestamp(base), Ok(Outcome::Configured(7)));
        let first = Some(Ok(Outcome::Configured(7)));
        assert_eq!(
            answers.lookup(again(1, base - 5), Timestamp(base + 900)),
            first
        );
        let later = base + RESPONSE_RETENTION.as_millis() as u64 + 1;
        answers.remember(id(2), Timestamp(later), Ok(Outcome::Done));
        assert_eq!(answers.kept().count(), 1, "the first is too old");
        assert_eq!(
            answers.lookup(again(1, base - 5), Timestamp(later + 1)),
            Some(Err(Rejection::AskedTooLongAgo))
        );
        assert_eq!(
            answers.lookup(again(3, later), Timestamp(later + 500)),
            None
        );
    }

    #[test]
    fn overflow_rejects_retries_but_not_new_requests() {
        let mut answers = ResponseCache::default();
        for n in 0..=RESPONSES_MAX as u64 {
            answers.remember(id(n), Timestamp(1_000_000 + n), Ok(Outcome::Done));
        }
        assert_eq!(answers.kept().count(), RESPONSES_MAX);
        let now = Timestamp(1_010_000);
        let forgotten = Some(Err(Rejection::AskedTooLongAgo));
        assert_eq!(answers.lookup(again(0, 999_990), now), forgotten);
        assert_eq!(answers.lookup(again(99_999, now.0), now), None, "it is new");
    }

    /// A fast clock evicts responses early. Only the requests that this leaves in doubt are
    /// rejected.
    #[test]
    fn fast_clock_has_only_a_brief_effect() {
        let (base, day) = (1_000_000_000, 86_400_000);
        let mut answers = ResponseCache::default();
        answers.remember(id(1), Timestamp(base), Ok(Outcome::Done));
        answers.remember(id(2), Timestamp(base + day), Ok(Outcome::Done));
        assert_eq!(answers.forgotten(), Timestamp(base));
        for n in 3..=RESPONSES_MAX as u64 + 3 {
            answers.remember(id(n), Timestamp(base + n), Ok(Outcome::Done));
        }
        let now = base + 60_000;
        assert!(answers.forgotten().0 < base + 10_000);
        assert_eq!(
            answers.lookup(again(99_999, now - 3000), Timestamp(now)),
            None,
            "a retry that began after all that is carried out"
        );
    }

    #[test]
    fn a_corrected_clock_blocks_no_request_and_repeats_none() {
        let (now, minutes) = (Timestamp(1_000_000_000), |n: u64| {
            Duration::from_secs(60 * n)
        });
        let mut answers = ResponseCache::default();
        answers.remember(id(1), now + minutes(120), Ok(Outcome::Done));
        answers.remember(id(2), now + minutes(131), Ok(Outcome::Configured(7)));
        let lookup = |n, age| answers.lookup(answers.request(id(n), now, age), now);
        assert_eq!(lookup(3, Duration::from_millis(5)), None);
        assert_eq!(
            lookup(2, Duration::from_secs(3)),
            Some(Ok(Outcome::Configured(7)))
        );
        assert_eq!(
            lookup(1, minutes(11)),
            Some(Err(Rejection::AskedTooLongAgo))
        );
    }

    #[test]
    fn client_knows_when_a_request_is_in_doubt() {
        let (second, patience) = (Duration::from_secs(1), Duration::from_secs(3));
        let mut asking = RequestRetry::new(id(1), Instant(0), patience);
        let later = |n: u32| Instant(0) + second * n;
        assert_eq!(
            asking.on_no_response(later(1), AttemptFailure::NothingDone),
            RetryDecision::Again
        );
        let mut untouched = asking;
        assert_eq!(
            untouched.on_no_response(later(3), AttemptFailure::NothingDone),
            RetryDecision::NotDone
        );
        assert_eq!(
            asking.on_no_response(later(2), AttemptFailure::Unknown),
            RetryDecision::Again
        );
        assert_eq!(
            asking.on_no_response(later(4), AttemptFailure::NothingDone),
            RetryDecision::InDoubt,
            "the outcome of an earlier attempt is unknown"
        );
        assert_eq!(asking.age(later(4)), second * 4);
    }
}
