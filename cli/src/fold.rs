//! Folds long lines of text that may have colour codes.

use textwrap::core::{Word, display_width};
use textwrap::{Options, WordSeparator, WordSplitter};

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
            display_width(&line[..line.len() - column.len()])
        });
        let indent = starts.take_while(|start| *start <= width / 2).last();
        fold_line(line, width, &" ".repeat(indent.unwrap_or(0)))
    });
    lines.collect::<Vec<String>>().join("\n")
}

/// Like [`fold`], for one line and with another indentation.
pub fn fold_line(line: &str, width: usize, indent: &str) -> String {
    let options = Options::new(width)
        .subsequent_indent(indent)
        .word_separator(WordSeparator::Custom(words))
        .word_splitter(WordSplitter::NoHyphenation)
        .break_words(false);
    textwrap::fill(line, options)
}

/// Splits a line at the spaces outside of backticks. Its indentation belongs to the first word.
fn words(line: &str) -> Box<dyn Iterator<Item = Word<'_>> + '_> {
    let has_pairs = line.matches('`').count().is_multiple_of(2);
    let mut in_command = false;
    let mut start = 0;
    let mut end = 0;
    let mut words = Vec::new();
    for part in WordSeparator::AsciiSpace.find_words(line) {
        in_command ^= has_pairs && !part.matches('`').count().is_multiple_of(2);
        end += part.len() + part.whitespace.len();
        if !in_command && !part.is_empty() {
            words.push(Word::from(&line[start..end]));
            start = end;
        }
    }
    Box::new(words.into_iter())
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
    fn a_long_word_stays_whole_and_keeps_its_indentation() {
        let folded = "  print-server-1\n  is down";
        assert_eq!(fold_line("  print-server-1   is down", 10, "  "), folded);
        assert_eq!(fold_line("an odd ` mark", 8, ""), "an odd `\nmark");
    }

    #[test]
    fn a_command_stays_on_one_line() {
        let folded = format!("to find out, run\n{INDENT}`ha-cli events`");
        assert_eq!(fold("to find out, run `ha-cli events`", 26), folded);
    }
}
