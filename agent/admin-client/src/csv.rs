//! The encoding and quoting that all CSV exports share.

use csv::{QuoteStyle, WriterBuilder};
use ha_core::base::text::printable;

/// Excel reads a file as UTF-8 only if it begins with this mark.
pub const BYTE_ORDER_MARK: char = '\u{feff}';

/// Quotes texts as adjacent fields, without a line end. An apostrophe keeps a spreadsheet from
/// evaluating a text as a formula.
///
/// Where the list separator is a semicolon, a spreadsheet does not recognise these quotes, and
/// begins a cell after each semicolon. Each such part therefore needs its own apostrophe.
pub fn quoted(texts: &[&str]) -> String {
    let guarded = texts
        .iter()
        .map(|text| Vec::from_iter(printable(text).split(';').map(guard)).join(";"));
    let mut writer = WriterBuilder::new()
        .quote_style(QuoteStyle::Always)
        .from_writer(Vec::new());
    // Writing to memory cannot fail.
    writer.write_record(guarded).ok();
    let line = writer.into_inner().unwrap_or_default();
    String::from_utf8_lossy(&line).trim_end().to_owned()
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
        for (text, guarded) in [
            ("=4+5", "'=4+5"),
            ("x;=4+5;y", "x;'=4+5;y"),
            ("x; -1;;@a", "x;' -1;;'@a"),
            ("x;\"+1", "x;'\"\"+1"),
            ("a,=b; c", "a,=b; c"),
        ] {
            assert_eq!(quoted(&[text]), format!("\"{guarded}\""));
        }
        assert_eq!(quoted(&["", "-1 ", "ä"]), r#""","'-1 ","ä""#);
    }
}
