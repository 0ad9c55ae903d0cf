//! The only access to the words of a line.
//!
//! A parser takes words from the front, one at a time, and must return the line's outcome.
//! [`Statement::read`] refuses the line if a word is left over, so a parser cannot overlook an
//! argument. Words without effect are skipped only through a table that gives the reason.

use crate::findings::{Ledger, LineId};
use crate::value::{MS, TIMER_MAX, Table};
use ha_core::base::time::format_duration;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

pub(super) const SEE_MANUAL: &str = "correct the line as HAProxy's configuration manual describes";

/// The valid numbers of arguments.
pub(super) type Arity = RangeInclusive<usize>;
pub(super) const NONE: Arity = 0..=0;
pub(super) const ONE: Arity = 1..=1;
pub(super) const SOME: Arity = 1..=usize::MAX;
pub(super) const ANY: Arity = 0..=usize::MAX;

/// A keyword that is not converted, its arguments, and what to tell the user.
pub(super) type Listed = (&'static str, Arity, &'static str);

/// An active line.
#[derive(Clone, Debug)]
pub(crate) struct Statement {
    pub at: LineId,
    words: Vec<String>,
    /// The keys of its `#@` annotation.
    pub annotation: Table,
}

#[derive(Clone, Debug)]
pub(super) struct Refusal {
    message: String,
    remedy: &'static str,
    /// HAProxy rejects the line too, even where it would have no effect.
    is_invalid: bool,
}

pub(super) type Parsed<T> = Result<T, Refusal>;

impl Refusal {
    pub(super) fn unsupported(message: impl Into<String>, remedy: &'static str) -> Refusal {
        Refusal {
            message: message.into(),
            remedy,
            is_invalid: false,
        }
    }

    pub(super) fn invalid(message: impl Into<String>, remedy: &'static str) -> Refusal {
        Refusal {
            is_invalid: true,
            ..Refusal::unsupported(message, remedy)
        }
    }

    pub(super) fn report(&self, at: LineId, ledger: &mut Ledger) {
        ledger.refuse(at, self.message.as_str(), self.remedy);
    }
}

pub(super) fn unsupported<T>(message: impl Into<String>, remedy: &'static str) -> Parsed<T> {
    Err(Refusal::unsupported(message, remedy))
}

pub(super) fn invalid<T>(message: impl Into<String>, remedy: &'static str) -> Parsed<T> {
    Err(Refusal::invalid(message, remedy))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Converted,
    NoEffect(&'static str),
    /// Assembly gives the line its outcome. The ledger refuses the line if it does not.
    Deferred,
}

/// The unread words of a line, and the findings so far.
pub(super) struct Words<'a> {
    rest: &'a [String],
    verdict: Verdict,
}

/// The result of reading a line in one section.
#[derive(Debug)]
#[must_use]
pub(super) struct Verdict {
    at: LineId,
    outcome: Outcome,
    notes: Vec<String>,
    /// Why some of the arguments have no effect.
    unneeded: Vec<String>,
    refusals: Vec<Refusal>,
}

impl Statement {
    pub(super) fn new(at: LineId, words: Vec<String>, annotation: Table) -> Statement {
        Statement {
            at,
            words,
            annotation,
        }
    }

    /// The first word. It is empty if the line has only an annotation.
    pub(super) fn keyword(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    /// The name in a section's header.
    pub(super) fn section_name(&self) -> Option<&str> {
        self.words.get(1).map(String::as_str)
    }

    /// Parses the line, and refuses it if `parse` leaves a word unread.
    pub(super) fn read<'a>(
        &'a self,
        parse: impl FnOnce(&mut Words<'a>) -> Parsed<Outcome>,
    ) -> Verdict {
        let mut words = Words {
            rest: &self.words,
            verdict: Verdict {
                at: self.at,
                outcome: Outcome::Deferred,
                notes: Vec::new(),
                unneeded: Vec::new(),
                refusals: Vec::new(),
            },
        };
        match (parse(&mut words), words.rest.first()) {
            (Ok(outcome), None) => words.verdict.outcome = outcome,
            (Ok(_), Some(_)) => {
                // The word itself may be a password.
                let number = self.words.len() - words.rest.len() + 1;
                let message = format!("unexpected argument at word {number} of the line");
                let remedy = "remove it, or join it to the word before it, as in `30m`";
                words.refuse(Refusal::invalid(message, remedy));
            }
            (Err(refusal), _) => words.refuse(refusal),
        }
        words.verdict
    }
}

impl Verdict {
    pub(super) fn is_refused(&self) -> bool {
        !self.refusals.is_empty()
    }

    pub(super) fn record(&self, ledger: &mut Ledger) {
        match self.outcome {
            Outcome::Converted => ledger.taken(self.at),
            Outcome::NoEffect(why) => ledger.inert(self.at, why),
            Outcome::Deferred => ledger.awaited(self.at),
        }
        for note in &self.notes {
            ledger.note(self.at, note.as_str());
        }
        for why in &self.unneeded {
            ledger.unneeded(self.at, why);
        }
        for refusal in &self.refusals {
            refusal.report(self.at, ledger);
        }
    }

    /// Records only what makes HAProxy reject the file.
    pub(super) fn record_errors(&self, ledger: &mut Ledger) {
        for refusal in self.refusals.iter().filter(|r| r.is_invalid) {
            refusal.report(self.at, ledger);
        }
    }
}

impl<'a> Words<'a> {
    pub(super) fn at(&self) -> LineId {
        self.verdict.at
    }

    pub(super) fn peek(&self) -> Option<&'a str> {
        self.rest.first().map(String::as_str)
    }

    /// Whether the next words are `phrase`, whose words are separated by spaces.
    pub(super) fn starts_with(&self, phrase: &str) -> bool {
        let mut rest = self.rest.iter();
        phrase
            .split(' ')
            .all(|w| rest.next().is_some_and(|r| r == w))
    }

    /// Takes `phrase` if it comes next.
    pub(super) fn eat(&mut self, phrase: &str) -> bool {
        let found = self.starts_with(phrase);
        if found {
            self.rest = &self.rest[phrase.split(' ').count()..];
        }
        found
    }

    #[must_use]
    pub(super) fn optional(&mut self) -> Option<&'a str> {
        let (word, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(word)
    }

    /// Takes the argument of the keyword `of`.
    pub(super) fn value(&mut self, of: &str) -> Parsed<&'a str> {
        let missing = || Refusal::invalid(format!("`{of}` lacks an argument"), SEE_MANUAL);
        self.optional().ok_or_else(missing)
    }

    /// Takes an argument that `convert` accepts.
    pub(super) fn converted<T>(
        &mut self,
        of: &str,
        convert: impl FnOnce(&'a str) -> Option<T>,
    ) -> Parsed<T> {
        let wrong = || Refusal::invalid(format!("`{of}` has an invalid value"), SEE_MANUAL);
        convert(self.value(of)?).ok_or_else(wrong)
    }

    pub(super) fn parsed<T: FromStr>(&mut self, of: &str) -> Parsed<T> {
        self.converted(of, |text| text.parse().ok())
    }

    pub(super) fn number(&mut self, of: &str, valid: RangeInclusive<u32>) -> Parsed<u32> {
        self.converted(of, |text| text.parse().ok().filter(|n| valid.contains(n)))
    }

    pub(super) fn port(&mut self, of: &str) -> Parsed<u16> {
        self.converted(of, |text| text.parse().ok().filter(|port| *port > 0))
    }

    pub(super) fn one_of(&mut self, of: &str, known: &[&str]) -> Parsed<&'a str> {
        self.converted(of, |text| known.contains(&text).then_some(text))
    }

    /// Takes a duration in which a bare number counts `bare`.
    pub(super) fn duration(&mut self, of: &str, bare: Duration) -> Parsed<Duration> {
        let (time, ignored) = self.converted(of, |text| duration(text, bare))?;
        if !ignored.is_empty() {
            let time = format_duration(time);
            self.note(format!(
                "HAProxy ignores the {ignored:?} after the first unit, so the value is {time}"
            ));
        }
        Ok(time.min(TIMER_MAX))
    }

    /// Takes all remaining words, for a parser that fails on any word that it does not know.
    #[must_use]
    pub(super) fn remainder(&mut self) -> Vec<&'a str> {
        let rest = std::mem::take(&mut self.rest);
        rest.iter().map(String::as_str).collect()
    }

    /// Takes a listed keyword with its arguments, and returns the text of its entry.
    pub(super) fn listed(&mut self, table: &[Listed]) -> Parsed<Option<&'static str>> {
        let found = table.iter().find(|(known, ..)| self.starts_with(known));
        let Some((keyword, arity, text)) = found else {
            return Ok(None);
        };
        self.eat(keyword);
        if self.rest.len() < *arity.start() {
            return invalid(format!("`{keyword}` lacks an argument"), SEE_MANUAL);
        }
        self.rest = &self.rest[self.rest.len().min(*arity.end())..];
        Ok(Some(text))
    }

    /// Takes the next option if it has no effect, or if leaving it out causes a stated difference.
    pub(super) fn skip_option(&mut self, no_effect: &[Listed], differs: &[Listed]) -> Parsed<bool> {
        let word = self.peek().unwrap_or_default();
        if let Some(why) = self.listed(no_effect)? {
            self.verdict.unneeded.push(format!("`{word}`: {why}"));
        } else if let Some(difference) = self.listed(differs)? {
            self.note(format!("`{word}` is not imported: {difference}"));
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Parses something that matters only if it is used. The inner error is for that case.
    pub(super) fn attempt<T>(
        &mut self,
        parse: impl FnOnce(&mut Self) -> Parsed<T>,
    ) -> Parsed<Parsed<T>> {
        match parse(self) {
            Err(refusal) if refusal.is_invalid => Err(refusal),
            Err(refusal) => {
                self.rest = &[];
                Ok(Err(refusal))
            }
            found => Ok(found),
        }
    }

    /// States a difference in behaviour.
    pub(super) fn note(&mut self, message: impl Into<String>) {
        self.verdict.notes.push(message.into());
    }

    /// Refuses the line but continues, so that `--partial` can keep the rest of it.
    pub(super) fn refuse(&mut self, refusal: Refusal) {
        self.verdict.refusals.push(refusal);
    }
}

/// Parses a duration as HAProxy does, and returns the text after the unit, which it ignores.
pub(super) fn duration(text: &str, bare: Duration) -> Option<(Duration, &str)> {
    const MICROS: [(&str, u64); 6] = [
        ("us", 1),
        ("ms", 1000),
        ("s", 1_000_000),
        ("m", 60_000_000),
        ("h", 3_600_000_000),
        ("d", 86_400_000_000),
    ];
    let suffix = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let number: u32 = text[..text.len() - suffix.len()].parse().ok()?;
    let (unit, ignored) = match suffix {
        "" => (bare, ""),
        _ => MICROS.iter().find_map(|(unit, micros)| {
            Some((Duration::from_micros(*micros), suffix.strip_prefix(unit)?))
        })?,
    };
    // HAProxy rounds up to milliseconds, and stores them in 31 bits.
    let ms = unit.checked_mul(number)?.as_micros().div_ceil(1000);
    Some((MS * i32::try_from(ms).ok()?.unsigned_abs(), ignored))
}

#[cfg(test)]
impl Statement {
    pub(super) fn of(line: &str, ledger: &mut Ledger) -> Statement {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        Statement::new(ledger.line(1, &words), words, Table::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_word_refuses_the_line() {
        for (line, is_refused) in [("a b", false), ("a b c", true), ("a", true), ("x", true)] {
            let verdict = Statement::of(line, &mut Ledger::default()).read(|words| {
                words.listed(&[("a", ONE, "why")])?;
                Ok(Outcome::Converted)
            });
            assert_eq!(verdict.is_refused(), is_refused, "{line}");
        }
    }

    #[test]
    fn durations_parse_as_in_haproxy() {
        for (text, expected) in [
            ("1500", Some((1500, ""))),
            ("1us", Some((1, ""))),
            ("30min", Some((1_800_000, "in"))),
            ("1h30m", Some((3_600_000, "30m"))),
            ("30S", None),
            ("s", None),
            ("25d", None),
        ] {
            let found = duration(text, MS).map(|(time, rest)| (time.as_millis(), rest));
            assert_eq!(found, expected, "{text}");
        }
    }
}
