//! The quoting that all CSV exports share.

use ha_core::base::text::printable;

/// Quotes a text. An apostrophe keeps a spreadsheet from evaluating it as a formula.
pub fn field(text: &str) -> String {
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']);
    let guard = if is_formula { "'" } else { "" };
    format!("\"{guard}{}\"", printable(text).replace('"', "\"\""))
}
