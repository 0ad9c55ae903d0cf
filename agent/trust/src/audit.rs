//! The audit log format: one JSON line per event, chained by hashes.
//!
//! ```text
//!   {"n":16, .. "prev":"5e..","hash":"a1.."}     hash: of everything before it in the line
//!   {"n":17, .. "prev":"a1..","hash":"07.."}     prev: the hash of the previous line
//! ```
//!
//! The chain reveals modified, removed and reordered lines. It cannot reveal a rewrite of the whole
//! log: to detect that, compare the last line's number and hash with a copy kept elsewhere.

use crate::digest;
use ha_core::base::time::Timestamp;
use ha_core::state::notify::AuditHead;
use ha_core::state::trust::Digest;
use serde::{Deserialize, Serialize};
use std::fmt::{self, Write as _};

/// The text that precedes a line's hash.
const HASH: &str = ",\"hash\":\"";
/// The start of a line, possibly after a syslog prefix.
const BEGIN: &str = "{\"n\":";
/// The most faults that are described. Further ones are only counted.
const FAULTS_MAX: usize = 100;

/// An event to be logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditEntry<'a> {
    /// The event's number in the cluster.
    pub event: u64,
    pub at: Timestamp,
    /// As shown by `ha-cli events`.
    pub kind: &'a str,
    /// The actor; empty for the cluster itself.
    pub by: &'a str,
    pub text: &'a str,
}

/// A parsed line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditLine {
    /// The entry number, from 1.
    pub n: u64,
    /// The event's number in the cluster.
    pub event: u64,
    /// UTC, to the millisecond.
    pub at: String,
    pub kind: String,
    pub by: String,
    pub text: String,
    /// The previous line's hash; zeros in the first line.
    pub prev: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub hash: String,
}

/// Formats the line that follows `end`, without a newline, and returns it with the new head.
pub fn next(end: AuditHead, entry: &AuditEntry<'_>) -> (String, AuditHead) {
    let line = AuditLine {
        n: end.lines + 1,
        event: entry.event,
        at: entry.at.to_string(),
        kind: entry.kind.to_owned(),
        by: entry.by.to_owned(),
        text: entry.text.to_owned(),
        prev: end.last.to_string(),
        hash: String::new(),
    };
    // Serialising strings and numbers cannot fail.
    let mut text = escape_non_ascii(&serde_json::to_string(&line).unwrap_or_default());
    text.pop();
    let last = digest(text.as_bytes());
    let _ = write!(text, "{HASH}{last}\"}}");
    let lines = line.n;
    (text, AuditHead { lines, last })
}

/// Escapes non-ASCII characters, so that no log relay or shell can change the JSON's bytes, and no
/// terminal interprets them.
pub fn escape_non_ascii(json: &str) -> String {
    let mut text = String::with_capacity(json.len() + 80);
    for c in json.chars() {
        if c.is_ascii() && c != '\x7f' {
            text.push(c);
            continue;
        }
        for unit in c.encode_utf16(&mut [0; 2]) {
            let _ = write!(text, "\\u{unit:04x}");
        }
    }
    text
}

/// Parses a line, ignoring any syslog prefix. `None`: it is not an audit line.
pub fn read(text: &str) -> Option<AuditLine> {
    let json = json_in(text)?;
    serde_json::from_str(json).ok()
}

fn json_in(text: &str) -> Option<&str> {
    let json = &text[text.find(BEGIN)?..];
    Some(&json[..=json.rfind('}')?])
}

/// What is left of an entry that can no longer be parsed.
#[derive(Clone, Copy, Debug)]
struct DamagedEntry {
    /// The line number in the input.
    line: u64,
    /// The entry's number, if it is still readable.
    n: Option<u64>,
}

impl DamagedEntry {
    /// Distinguishes a damaged entry from another program's line, by its start or its end.
    fn recognise(line: u64, text: &str) -> Option<DamagedEntry> {
        const EVENT: &str = ",\"event\":";
        let text = text.trim();
        if text.is_empty() {
            return None;
        }
        if let Some((_, fields)) = text.split_once(BEGIN) {
            let rest = fields.trim_start_matches(|c: char| c.is_ascii_digit());
            if rest.starts_with(EVENT) || EVENT.starts_with(rest) {
                let n = fields.split_once(',').and_then(|(n, _)| n.parse().ok());
                return Some(DamagedEntry { line, n });
            }
        }
        let has_hashes = text.contains("\",\"prev\":\"") && text.contains(HASH);
        let is_only_start = BEGIN.starts_with(text);
        let is_only_end = text.ends_with("\"}") && !text.contains(['{', ' ']);
        // A crash can leave zeros in place of the last write.
        let is_zeroed = text.bytes().all(|b| b == 0);
        (has_hashes || is_only_start || is_only_end || is_zeroed)
            .then_some(DamagedEntry { line, n: None })
    }
}

/// A break in the hash chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AuditFault {
    /// The line number in the input, from 1.
    pub line: u64,
    /// A description of the fault.
    pub found: String,
}

impl fmt::Display for AuditFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.found)
    }
}

/// Verifies an audit log line by line and collects its faults.
#[derive(Clone, Debug, Default, Serialize)]
pub struct AuditVerifier {
    /// The first entry's number, or 0 if there is none. Earlier entries may have expired.
    pub first: u64,
    /// The last entry's number.
    pub last: u64,
    /// The last entry's hash, which is the same in every copy.
    pub hash: String,
    /// Duplicate lines, as from a sender that missed an acknowledgement.
    pub repeated: u64,
    /// Unrelated lines, such as other programs' in a syslog file.
    pub others: u64,
    /// The first faults; see [`AuditVerifier::more`].
    pub faults: Vec<AuditFault>,
    /// The number of faults beyond those in `faults`.
    pub more: u64,
    #[serde(skip)]
    read: u64,
    #[serde(skip)]
    seen: Vec<Digest>,
    /// The first damaged line since the last entry. It is no fault yet, because a sender whose
    /// connection breaks within an entry sends that entry again.
    #[serde(skip)]
    damaged: Option<DamagedEntry>,
}

/// How far back duplicates are recognised: the size of one batch.
const REPEATED_MAX: usize = 1000;

impl AuditVerifier {
    pub fn is_intact(&self) -> bool {
        self.faults.is_empty()
    }

    /// Verifies the next line.
    pub fn read(&mut self, text: &str) {
        self.read += 1;
        let Some((line, own)) = read(text).zip(json_in(text)) else {
            let damaged = DamagedEntry::recognise(self.read, text);
            let is_new = |entry: &DamagedEntry| entry.n.is_none_or(|n| n > self.last);
            self.damaged = self.damaged.or(damaged.filter(is_new));
            self.others += 1;
            return;
        };
        let body = own.rfind(HASH).map_or("", |end| &own[..end]);
        let hash = digest(body.as_bytes());
        if hash.to_string() != line.hash {
            self.fault(format!("entry {} was changed", line.n));
        } else if self.seen.contains(&hash) {
            self.repeated += 1;
            return;
        }
        // Between two entries, the chain itself reveals a loss.
        let damaged = self.damaged.take();
        if self.first == 0 {
            self.first = line.n;
            if let Some(damaged) = damaged.filter(|entry| entry.n.unwrap_or(1) < line.n) {
                self.fault_at(
                    damaged.line,
                    format!("an entry before entry {} is damaged", line.n),
                );
            }
        } else if line.n <= self.last {
            self.fault(format!(
                "entry {} follows entry {}: the order was changed, or another audit log begins",
                line.n, self.last
            ));
        } else if line.n > self.last + 1 {
            self.fault(match line.n - self.last {
                2 => format!("entry {} is missing before this line", self.last + 1),
                _ => format!(
                    "entries {} to {} are missing before this line",
                    self.last + 1,
                    line.n - 1
                ),
            });
        } else if line.prev != self.hash {
            self.fault(format!(
                "entry {} does not match the hash of entry {}",
                line.n, self.last
            ));
        }
        // Continue from the line's stated hash, so that one fault is not reported twice.
        (self.last, self.hash) = (line.n, line.hash);
        if self.seen.len() >= REPEATED_MAX {
            self.seen.drain(..REPEATED_MAX / 2);
        }
        self.seen.push(hash);
    }

    /// Ends the input, and reports a damaged last entry.
    pub fn finish(&mut self) {
        if let Some(damaged) = self.damaged.take()
            && self.first > 0
        {
            self.fault_at(
                damaged.line,
                format!("an entry after entry {} is damaged", self.last),
            );
        }
    }

    fn fault(&mut self, found: String) {
        self.fault_at(self.read, found);
    }

    fn fault_at(&mut self, line: u64, found: String) {
        if self.faults.len() < FAULTS_MAX {
            self.faults.push(AuditFault { line, found });
        } else {
            self.more += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn audit_log(lines: u64) -> Vec<String> {
        let mut end = AuditHead::default();
        let texts = (1..=lines).map(|n| {
            let text = format!("Zürich \"{n}\" 🖨 \\ ,\"hash\":\"");
            let entry = AuditEntry {
                event: 10 * n,
                at: Timestamp(1_800_000_000_000 + n),
                kind: "admin",
                by: "alice from 10.0.0.3",
                text: &text,
            };
            let (line, next) = next(end, &entry);
            end = next;
            line
        });
        texts.collect()
    }

    fn verdict<'a>(lines: impl IntoIterator<Item = &'a String>) -> AuditVerifier {
        let mut verdict = AuditVerifier::default();
        lines.into_iter().for_each(|line| verdict.read(line));
        verdict.finish();
        verdict
    }

    fn faults<'a>(lines: impl IntoIterator<Item = &'a String>) -> Vec<String> {
        let found = verdict(lines).faults;
        found.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_log_verifies_whole_from_the_middle_and_from_syslog() {
        let lines = audit_log(9);
        assert!(lines.iter().all(|l| l.is_ascii()));
        let line = read(&lines[2]).unwrap();
        assert_eq!((line.n, line.event), (3, 30));
        assert_eq!(line.text, "Zürich \"3\" 🖨 \\ ,\"hash\":\"");
        assert_eq!(line.at, "2027-01-15T08:00:00.003Z");
        let whole = verdict(&lines);
        assert!(whole.is_intact(), "{:?}", whole.faults);
        assert_eq!((whole.first, whole.last, whole.repeated), (1, 9, 0));
        assert!(verdict(&lines[4..]).is_intact());
        let head = "Dec 18 20:00:00 node-1 ha-agent: ";
        let received: Vec<String> = lines.iter().map(|l| format!("{head}{l}")).collect();
        assert_eq!(verdict(&received).hash, whole.hash);
    }

    #[test]
    fn changed_removed_and_reordered_lines_are_located() {
        let lines = audit_log(9);
        let with = |change: &dyn Fn(&mut Vec<String>)| {
            let mut other = lines.clone();
            change(&mut other);
            faults(&other)
        };
        let changed = with(&|l| l[3] = l[3].replace("alice", "mallory"));
        assert_eq!(changed, ["line 4: entry 4 was changed"]);
        let last = with(&|l| l[8] = l[8].replace("alice", "mallory"));
        assert_eq!(last, ["line 9: entry 9 was changed"], "the last line");
        let removed = with(&|l| drop(l.remove(3)));
        assert_eq!(removed, ["line 4: entry 4 is missing before this line"]);
        let removed = with(&|l| drop(l.drain(3..6)));
        assert_eq!(
            removed,
            ["line 4: entries 4 to 6 are missing before this line"]
        );
        let reordered = with(&|l| l.swap(3, 4));
        assert_eq!(reordered[0], "line 4: entry 4 is missing before this line");
        assert!(reordered[1].starts_with("line 5: entry 4 follows entry 5"));
        let foreign = with(&|l| l[3] = "alice was here".to_owned());
        assert_eq!(foreign, ["line 5: entry 4 is missing before this line"]);
    }

    /// Changing a line together with its hash requires rewriting all later lines.
    #[test]
    fn a_rehashed_line_breaks_the_chain() {
        let mut lines = audit_log(9);
        let other = lines[3].replace("alice", "mallory");
        let body = &other[..other.rfind(HASH).unwrap()];
        lines[3] = format!("{body}{HASH}{}\"}}", digest(body.as_bytes()));
        let found = faults(&lines);
        assert_eq!(
            found,
            ["line 5: entry 5 does not match the hash of entry 4"]
        );
    }

    #[test]
    fn duplicate_lines_are_not_faults() {
        let mut lines = audit_log(9);
        let again: Vec<String> = lines[3..6].to_vec();
        lines.splice(6..6, again);
        let verdict = verdict(&lines);
        assert!(verdict.is_intact(), "{:?}", verdict.faults);
        assert_eq!((verdict.last, verdict.repeated), (9, 3));
    }

    #[test]
    fn a_damaged_first_or_last_entry_is_a_fault() {
        let lines = audit_log(3);
        for index in [0, 2] {
            let whole = &lines[index];
            let mut forms = vec!["\0".repeat(9), whole[9..].to_owned()];
            for at in 1..whole.len() {
                forms.push(whole[..at].to_owned());
                forms.push(format!("{}~{}", &whole[..at - 1], &whole[at..]));
            }
            for form in forms {
                let mut copy = lines.clone();
                copy[index] = form;
                let line = verdict(&copy).faults.first().map(|fault| fault.line);
                assert_eq!(line, Some(index as u64 + 1), "{}", copy[index]);
            }
        }
    }

    #[test]
    fn foreign_lines_and_entries_that_are_sent_again_are_not_faults() {
        let mut received = Vec::new();
        let foreign = r#"Dec 18 20:00:00 host app: {"n":7,"hash":"ab"}"#;
        for line in &audit_log(4)[1..] {
            let cut = &line[..60];
            received.extend([foreign, cut, line.as_str(), cut, "", foreign].map(str::to_owned));
        }
        assert_eq!(faults(&received), [""; 0]);
    }
}
