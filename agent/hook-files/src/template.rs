//! Line templates, whose `{name}` placeholders are filled in for each node.

use crate::properties::{ends_in_escape, unescape};
use crate::{EditError, NodeEntry};

/// Splits and validates a `KEY=VALUE` template.
pub fn parts(line: &str) -> Result<(&str, &str), EditError> {
    let wrong = || EditError::Template(line.to_owned());
    let (key, value) = line.split_once('=').ok_or_else(wrong)?;
    let plain = |text: &str| !text.is_empty() && !text.chars().any(char::is_control);
    if !plain(key) || !plain(value) || value.matches('{').count() != value.matches('}').count() {
        return Err(wrong());
    }
    Ok((key.trim(), value.trim()))
}

/// The form in which two values of the line `KEY=VALUE` are compared: as the application reads
/// them, and a GUID in lower case without the braces that Windows prints. A GUID is recognised by
/// its name or by its hexadecimal digits.
pub fn canonical(key: &str, template: &str, value: &[u8]) -> Vec<u8> {
    let mut value = unescape(value).trim_ascii().to_vec();
    let names_guid = |text: &str| text.to_ascii_lowercase().contains("guid");
    let is_hex = |b: &u8| b.is_ascii_hexdigit() || b"-:{}".contains(b);
    if names_guid(key) || names_guid(template) || value.iter().all(is_hex) {
        value.make_ascii_lowercase();
        if let [b'{', bare @ .., b'}'] = value.as_slice() {
            return bare.to_vec();
        }
    }
    value
}

/// Expands a value template for each node.
pub fn values(value: &str, nodes: &[NodeEntry]) -> Result<Vec<String>, EditError> {
    nodes.iter().map(|node| fill(value, node)).collect()
}

/// Expands the `{name}` placeholders with a node's facts.
fn fill(template: &str, nodes: &NodeEntry) -> Result<String, EditError> {
    let mut filled = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once('{') {
        filled.push_str(before);
        let Some((name, tail)) = after.split_once('}') else {
            return Err(EditError::Template(template.to_owned()));
        };
        let value = nodes.facts.get(name).filter(|value| !value.is_empty());
        let value = value.ok_or_else(|| EditError::NoFact {
            node: nodes.facts.get("name").cloned().unwrap_or_default(),
            fact: name.to_owned(),
        })?;
        // A value must not be able to end a line or a list item.
        if value.chars().any(|c| c.is_control() || c == ',') {
            return Err(EditError::Value(name.to_owned(), value.clone()));
        }
        filled.push_str(value);
        rest = tail;
    }
    filled.push_str(rest);
    if ends_in_escape(filled.as_bytes()) {
        return Err(EditError::Backslash(filled));
    }
    Ok(filled)
}
