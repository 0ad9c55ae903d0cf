//! Matches server responses with regular expressions. Matching time is linear in the response, and
//! both the expression and the response are limited in size.

use ha_core::model::check::{CheckResult, CheckStatus};
use regex::bytes::{Regex, RegexBuilder};

/// The largest compiled expression, in bytes.
const SIZE_MAX: usize = ha_core::model::check::PATTERN_SIZE_MAX;

/// Why an expression is invalid. The message is a single line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error("the expression is too large")]
    TooLarge,
    /// The parser's description of the mistake.
    #[error("{0}")]
    Syntax(String),
}

/// Validates an expression.
pub fn check(pattern: &str) -> Result<(), PatternError> {
    compile(pattern).map(drop)
}

/// Whether the expression matches a response. Fails like [`check`].
pub fn is_found(pattern: &str, answer: &[u8]) -> Result<bool, PatternError> {
    compile(pattern).map(|pattern| pattern.is_match(answer))
}

pub(crate) fn compiled(pattern: &str) -> Result<Regex, CheckResult> {
    compile(pattern).map_err(|e| CheckResult::of(CheckStatus::SockErr).with_text(&e.to_string()))
}

/// Decides when to rescan a response that arrives in pieces: after each piece at first, then
/// whenever it has doubled, and at its end. A server that sends single bytes must not cause a full
/// scan for each.
#[derive(Debug, Default)]
pub(crate) struct MatchSchedule {
    made: u32,
    next: usize,
}

impl MatchSchedule {
    /// The number of initial pieces that each cause a scan.
    const EACH: u32 = 256;

    pub(crate) fn is_due(&mut self, received: usize, over: bool) -> bool {
        let due = over || self.made < MatchSchedule::EACH || received >= self.next;
        if due {
            (self.made, self.next) = (self.made + 1, received * 2);
        }
        due
    }
}

fn compile(pattern: &str) -> Result<Regex, PatternError> {
    // The expression may match anywhere, including after a newline.
    let built = RegexBuilder::new(pattern)
        .size_limit(SIZE_MAX)
        .dfa_size_limit(SIZE_MAX)
        .build();
    built.map_err(|e| match e {
        regex::Error::CompiledTooBig(_) => PatternError::TooLarge,
        other => PatternError::Syntax(
            other
                .to_string()
                .lines()
                .last()
                .unwrap_or("invalid regular expression")
                .trim_start_matches("error: ")
                .to_owned(),
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_expression_gives_a_one_line_error() {
        assert_eq!(check("SUCCESS|OK"), Ok(()));
        assert_eq!(check("(").unwrap_err().to_string(), "unclosed group");
        assert_eq!(
            check("(a{1000}){1000}").unwrap_err().to_string(),
            "the expression is too large"
        );
    }

    #[test]
    fn a_fragmented_response_is_not_rescanned_for_each_piece() {
        let mut schedule = MatchSchedule::default();
        let made = (1..=65_536)
            .filter(|received| schedule.is_due(*received, false))
            .count();
        assert!((256..280).contains(&made), "{made}");
        assert!(schedule.is_due(65_536, true), "the end is always scanned");
    }

    #[test]
    fn an_answer_need_not_be_text() {
        let found = |pattern: &str, answer: &[u8]| is_found(pattern, answer).unwrap();
        assert!(found("SUCCESS", b"\x00\xffSUCCESS\n"));
        assert!(found(r"(?-u)\x00\xff", b"a\x00\xff"));
        assert!(!found("^SUCCESS$", b"NO SUCCESS"));
    }
}
