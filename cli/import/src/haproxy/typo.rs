//! Recognises a mistyped keyword. Its line is refused but read as it was meant, so that the lines
//! that depend on it are not refused too.

use crate::findings::is_invisible;

const HEADERS: [&str; 5] = ["backend", "defaults", "frontend", "global", "listen"];

#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Typo {
    #[error("the line has the invisible character U+{:04X}, which HAProxy also rejects", u32::from(*.0))]
    Invisible(char),
    #[error("the keyword `{0}` is misspelt")]
    Header(&'static str),
}

impl Typo {
    pub(super) fn find(line: &str) -> Option<Typo> {
        let word = first_word(line);
        if let Some(c) = word.chars().find(|c| is_invisible(*c)) {
            return Some(Typo::Invisible(c));
        }
        // `default option ...` is valid.
        if HEADERS.contains(&word)
            || word == "default"
                && line
                    .split_whitespace()
                    .nth(1)
                    .is_some_and(|w| !w.starts_with('#'))
        {
            return None;
        }
        let is_near = |header: &&str| {
            word.len().abs_diff(header.len()) <= 1
                && strsim::osa_distance(&word.to_ascii_lowercase(), header) <= 1
        };
        HEADERS.into_iter().find(is_near).map(Typo::Header)
    }

    pub(super) fn corrected(self, line: &str) -> String {
        match self {
            Typo::Invisible(_) => line
                .replace(|c: char| is_invisible(c) && c.is_whitespace(), " ")
                .replace(is_invisible, ""),
            Typo::Header(header) => line.replacen(first_word(line), header, 1),
        }
    }

    pub(super) const fn remedy(self) -> &'static str {
        match self {
            Typo::Invisible(_) => "replace it with an ordinary space",
            Typo::Header(_) => "correct its spelling",
        }
    }
}

pub(super) fn first_word(line: &str) -> &str {
    let mut words = line
        .trim_ascii_start()
        .split(|c: char| c.is_ascii_whitespace() || c == '#');
    words.next().unwrap_or_default()
}
