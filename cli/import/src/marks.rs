//! The `#=` marks with which export tells import that annotations hold a line's meaning.
//!
//! A mark ends with a checksum of its line, so import never overlooks a later edit.

use crate::findings::Ledger;

const PREFIX: &str = " #= ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// The line exists only for HAProxy. Import skips it.
    Derived,
    /// Import converts what it can of the line, and annotations supply the rest.
    Annotated,
}

impl Mark {
    const fn word(self) -> &'static str {
        match self {
            Mark::Derived => "derived",
            Mark::Annotated => "annotated",
        }
    }

    pub(crate) fn append_to(self, line: &str) -> String {
        format!("{line}{PREFIX}{} {}", self.word(), short_checksum(line))
    }

    /// The line without its mark, the mark, and whether the line is unchanged.
    fn split(line: &str) -> Option<(&str, Mark, bool)> {
        let (text, rest) = line.trim_end().rsplit_once(PREFIX)?;
        let (word, sum) = rest.split_once(' ')?;
        let mark = [Mark::Derived, Mark::Annotated]
            .into_iter()
            .find(|mark| mark.word() == word)?;
        let is_sum = sum.len() == 8 && sum.bytes().all(|b| b.is_ascii_hexdigit());
        is_sum.then(|| (text, mark, sum == short_checksum(text)))
    }
}

/// FNV-1a. Exported files depend on it, so it must not change.
pub(crate) fn checksum(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |sum, byte| {
        (sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

fn short_checksum(line: &str) -> String {
    format!("{:08x}", checksum(line.trim()) & 0xffff_ffff)
}

/// Interprets the marks of one file.
#[derive(Default)]
pub(crate) struct MarkReader {
    in_derived_section: bool,
}

impl MarkReader {
    /// Returns the text to import, if any, and whether annotations cover it.
    pub(crate) fn read<'a>(
        &mut self,
        number: u32,
        line: &'a str,
        begins_section: fn(&str) -> bool,
        ledger: &mut Ledger,
    ) -> Option<(&'a str, bool)> {
        let (text, is_derived, is_intact) = match Mark::split(line) {
            Some((text, mark, is_intact)) => (text, mark == Mark::Derived, is_intact),
            None => (line, false, false),
        };
        let keyword = text.split_whitespace().next().unwrap_or("#");
        if begins_section(keyword) {
            self.in_derived_section = is_derived;
        }
        let is_comment = keyword.starts_with('#') && !is_derived;
        if is_comment || !(is_derived || self.in_derived_section) {
            return Some((text, is_intact));
        }
        let at = ledger.line(number, &[keyword.to_owned()]);
        if is_derived && is_intact {
            ledger.inert(
                at,
                "`ha-cli export` derived these lines from other settings",
            );
        } else {
            let message = "a line or section that `ha-cli export` marked as derived was edited";
            ledger.refuse(
                at,
                message,
                "remove the line, and make the change in the imported cluster.toml",
            );
        }
        None
    }
}
