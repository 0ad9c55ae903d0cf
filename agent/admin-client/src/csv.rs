//! The encoding and quoting that all CSV exports share.

use ha_core::base::text::printable;

/// Excel reads a file as UTF-8 only if it begins with this mark.
pub const BYTE_ORDER_MARK: char = '\u{feff}';

/// Quotes a text. An apostrophe keeps a spreadsheet from evaluating it as a formula.
///
/// Where the list separator is a semicolon, a spreadsheet does not recognise these quotes, and
/// begins a cell after each semicolon. Each such part therefore needs its own apostrophe.
pub fn field(text: &str) -> String {
    let guarded = Vec::from_iter(printable(text).split(';').map(guard)).join(";");
    format!("\"{}\"", guarded.replace('"', "\"\""))
}

fn guard(cell: &str) -> String {
    // A spreadsheet may drop the spaces and quotes at the start of a cell.
    let content = cell.trim_start_matches(|c: char| c.is_whitespace() || c == '"');
    if content.starts_with(['=', '+', '-', '@']) {
        format!("'{cell}")
    } else {
        cell.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text_with_either_separator() {
        for (text, quoted) in [
            ("=4+5", "'=4+5"),
            ("x;=4+5;y", "x;'=4+5;y"),
            ("x; -1;;@a", "x;' -1;;'@a"),
            ("x;\"+1", "x;'\"\"+1"),
            ("a,=b; c", "a,=b; c"),
        ] {
            assert_eq!(field(text), format!("\"{quoted}\""));
        }
    }
}
