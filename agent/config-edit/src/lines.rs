//! Compares two texts line by line.

use ha_config::redact;
use similar::{ChangeTag, TextDiff};
use std::time::Duration;

/// After this time, the regions that remain to be compared are shown as entirely replaced.
const DIFF_TIMEOUT: Duration = Duration::from_secs(2);
/// The unchanged lines to show on each side of a change.
const CONTEXT: usize = 3;

/// Returns the diff as lines marked with `+`, `-` or a space.
pub fn diff_lines<'a>(old: Option<&'a str>, new: &'a str) -> Vec<(char, &'a str)> {
    let new: Vec<&str> = new.lines().collect();
    let Some(old) = old else {
        return new.into_iter().map(|line| (' ', line)).collect();
    };
    let old: Vec<&str> = old.lines().collect();
    let diff = TextDiff::configure()
        .timeout(DIFF_TIMEOUT)
        .diff_slices(&old, &new);
    let changes = diff.ops().iter().flat_map(|op| op.iter_changes(&old, &new));
    let mut lines = Vec::from_iter(changes.map(|change| match change.tag() {
        ChangeTag::Equal => (' ', change.value()),
        ChangeTag::Delete => ('-', change.value()),
        ChangeTag::Insert => ('+', change.value()),
    }));
    align(&mut lines);
    lines
}

/// Repeated lines let a run of added or removed lines begin in several places. This chooses the
/// outermost table header, so that a new backend does not seem to add servers to the previous one.
fn align(lines: &mut [(char, &str)]) {
    let (mut start, mut settled) = (0, 0);
    while let Some(&(sign, _)) = lines.get(start) {
        let len = lines[start..].iter().take_while(|l| l.0 == sign).count();
        if sign == ' ' {
            start += len;
            continue;
        }
        let up = (settled..start)
            .rev()
            .take_while(|at| lines[*at] == (' ', lines[at + len].1));
        let down =
            (start..lines.len() - len).take_while(|at| lines[at + len] == (' ', lines[*at].1));
        let depth = |at: &usize| {
            let first = lines[*at..].iter().take(2).find(|l| !l.1.is_empty());
            let header = first.filter(|l| l.1.starts_with('['));
            header.map_or(usize::MAX, |l| l.1.matches('.').count())
        };
        let places = [start].into_iter().chain(up).chain(down.map(|at| at + 1));
        let best = places.min_by_key(depth).unwrap_or(start);
        lines[start..start + len].iter_mut().for_each(|l| l.0 = ' ');
        lines[best..best + len].iter_mut().for_each(|l| l.0 = sign);
        (start, settled) = (best + len, best + len);
    }
}

/// The lines of a configuration without credentials, unless hiding them joins lines. A comment is
/// shown unless it looks like a former setting.
fn masked<'a>(text: &'a str, redacted: &'a str) -> Option<Vec<&'a str>> {
    let choose = |(line, bare): (&'a str, &'a str)| match line.strip_prefix(bare) {
        Some(comment) if !comment.contains('=') && !comment.contains("://") => line,
        _ => bare,
    };
    let lines = text.lines().zip(redacted.lines()).map(choose);
    (text.lines().count() == redacted.lines().count()).then(|| lines.collect())
}

/// The changed lines of a configuration with those around them, without credentials. `...` stands
/// for omitted lines.
pub fn changed_lines(old: &str, new: &str) -> Vec<(char, String)> {
    let (bare_old, bare_new) = (redact(old), redact(new));
    let all = match masked(old, &bare_old).zip(masked(new, &bare_new)) {
        Some((before, after)) => {
            let (mut before, mut after) = (before.into_iter(), after.into_iter());
            let mask = |(sign, _)| match sign {
                '-' => Some((sign, before.next()?)),
                '+' => Some((sign, after.next()?)),
                _ => Some((sign, before.next().and(after.next())?)),
            };
            diff_lines(Some(old), new)
                .into_iter()
                .filter_map(mask)
                .collect()
        }
        None => diff_lines(Some(&bare_old), &bare_new),
    };
    let (mut shown, mut next) = (Vec::new(), 0);
    for (at, (sign, line)) in all.iter().enumerate() {
        let near = &all[at.saturating_sub(CONTEXT)..all.len().min(at + CONTEXT + 1)];
        if near.iter().any(|(sign, _)| *sign != ' ') {
            if at > next && next > 0 {
                shown.push((' ', "...".to_owned()));
            }
            shown.push((*sign, (*line).to_owned()));
            next = at + 1;
        }
    }
    shown
}

/// Gives the lines of `new` the endings that they have in `old`, and added lines the usual ending.
pub fn with_endings_of(old: &str, new: &str) -> String {
    let is_crlf = old.matches("\r\n").count() * 2 > old.matches('\n').count();
    let usual = if is_crlf { "\r\n" } else { "\n" };
    let (mut text, mut originals) = (String::new(), old.split_inclusive('\n'));
    for (sign, line) in diff_lines(Some(old), new) {
        let original = if sign == '+' { None } else { originals.next() };
        match original {
            _ if sign == '-' => {}
            Some(whole) if whole.ends_with('\n') => text.push_str(whole),
            _ => text.extend([line, usual]),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diff_shows_changed_lines_in_context() {
        let diff = |old: &str, new: &str| {
            let lines = diff_lines(Some(old), new).into_iter();
            lines
                .map(|(sign, line)| format!("{sign}{line}"))
                .collect::<Vec<_>>()
                .join("\n")
        };
        assert_eq!(
            diff("a\nb\nc\nd", "a\nB\nc\ne\nd"),
            " a\n-b\n+B\n c\n+e\n d"
        );
        assert_eq!(diff("a\nb", "a\nb"), " a\n b");
        assert_eq!(diff("", "a"), "+a");
        assert_eq!(
            diff("[a]\n[a.s]", "x\n[a]\n[a.s]\n[b]\n[a.s]"),
            "+x\n [a]\n [a.s]\n+[b]\n+[a.s]"
        );
        assert_eq!(diff("a\na\na", "a"), " a\n-a\n-a");
        let many = |word: &str| {
            (0..2000)
                .map(|n| format!("{word}{n}\n"))
                .collect::<String>()
        };
        assert_eq!(diff_lines(Some(&many("a")), &many("b")).len(), 4000);
    }
}
