//! Lists the values of a TOML document with their positions, for checks that apply to every key.

use std::ops::Range;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// A string, an integer or a boolean.
pub(crate) struct Leaf {
    /// The innermost key.
    pub key: String,
    /// The string, the integer's digits, `true` or `false`.
    pub value: String,
    pub span: Range<usize>,
    /// A document that has only this key, in the same tables and arrays, with the value `"?"`.
    pub probe: String,
}

/// Returns the leaves in the order of the text. A document with a syntax error has none.
pub(crate) fn leaves(text: &str) -> Vec<Leaf> {
    let mut found = Vec::new();
    if let Ok(document) = DeTable::parse(text) {
        for (key, value) in document.get_ref() {
            let key = key.get_ref();
            collect(key, value, (&format!("{key:?}="), ""), &mut found);
        }
    }
    found.sort_by_key(|leaf| leaf.span.start);
    found
}

fn collect(
    key: &str,
    value: &Spanned<DeValue<'_>>,
    (open, close): (&str, &str),
    found: &mut Vec<Leaf>,
) {
    let text = match value.get_ref() {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) if number.radix() == 10 => number.as_str().to_owned(),
        DeValue::Boolean(flag) => flag.to_string(),
        DeValue::Array(items) => {
            let (open, close) = (format!("{open}["), format!("]{close}"));
            for item in items.iter() {
                collect(key, item, (&open, &close), found);
            }
            return;
        }
        DeValue::Table(table) => {
            for (key, value) in table {
                let key = key.get_ref();
                let (open, close) = (format!("{open}{{{key:?}="), format!("}}{close}"));
                collect(key, value, (&open, &close), found);
            }
            return;
        }
        _ => return,
    };
    found.push(Leaf {
        key: key.to_owned(),
        value: text,
        span: value.span(),
        probe: format!("{open}\"?\"{close}"),
    });
}
