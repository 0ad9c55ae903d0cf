//! Folds long lines of text that may have colour codes.

use unicode_width::UnicodeWidthChar as _;

/// Aligns a continuation with the text after the labels of `status`.
const INDENT: &str = "           ";

/// Breaks each line that exceeds `width` at a space, and indents its continuation. A longer word
/// stays whole, and so does a command in backticks.
pub fn fold(text: &str, width: usize) -> String {
    let lines = text.split('\n').map(|line| fold_line(line, width, INDENT));
    lines.collect::<Vec<String>>().join("\n")
}

/// Like [`fold`], but a continuation begins under the last column that starts in the left half of
/// its line. Two spaces precede a column.
pub fn fold_under_column(text: &str, width: usize) -> String {
    let lines = text.split('\n').map(|line| {
        let starts = line.match_indices("  ").map(|(at, _)| {
            let column = line[at..].trim_start_matches(' ');
            visible_width(&line[..line.len() - column.len()])
        });
        let indent = starts.take_while(|start| *start <= width / 2).last();
        fold_line(line, width, &" ".repeat(indent.unwrap_or(0)))
    });
    lines.collect::<Vec<String>>().join("\n")
}

/// Like [`fold`], for one line and with another indentation.
pub fn fold_line(line: &str, width: usize, indent: &str) -> String {
    let (has_pairs, mut in_command) = (line.matches('`').count().is_multiple_of(2), false);
    let mut words = line.split(|letter: char| {
        in_command ^= has_pairs && letter == '`';
        letter == ' ' && !in_command
    });
    let mut folded = words.next().unwrap_or_default().to_owned();
    let mut column = visible_width(&folded);
    for word in words {
        let length = visible_width(word);
        if length > 0 && column + 1 + length > width && column > indent.len() {
            folded.truncate(folded.trim_end().len());
            folded.extend(["\n", indent]);
            column = indent.len();
        } else {
            folded.push(' ');
            column += 1;
        }
        folded.push_str(word);
        column += length;
    }
    folded
}

/// The columns that a word takes. A colour code runs from the escape character to the next `m`.
fn visible_width(word: &str) -> usize {
    let (mut width, mut in_code) = (0, false);
    for letter in word.chars() {
        in_code |= letter == '\x1b';
        if !in_code {
            width += letter.width().unwrap_or(0);
        }
        in_code &= letter != 'm';
    }
    width
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_lines_are_folded_and_colours_take_no_room() {
        let short = "  a   \x1b[31mcoloured\x1b[0m  table\n\nnext\n";
        assert_eq!(fold(short, 21), short);
        let folded = format!("  a   \x1b[31mcoloured\x1b[0m\n{INDENT}table\n\nnext\n");
        assert_eq!(fold(short, 20), folded);
    }

    #[test]
    fn a_continuation_begins_under_a_column() {
        let folded = "10:15   the server is\n        down  (by a)\nprose has no column\nto follow";
        let text = "10:15   the server is down  (by a)\nprose has no column to follow";
        assert_eq!(fold_under_column(text, 21), folded);
    }

    #[test]
    fn a_command_stays_on_one_line() {
        let folded = format!("to find out, run\n{INDENT}`ha-cli events`");
        assert_eq!(fold("to find out, run `ha-cli events`", 26), folded);
    }
}
