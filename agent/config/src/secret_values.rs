//! Takes each `secret_value` out of a `cluster.toml`, so that a file can deliver a secret that the
//! cluster never stores as plain text.

use crate::redact::has_mask;
use ha_core::model::secrets::generated_name;
use ha_core::state::trust::SECRET_MAX;
use std::collections::BTreeMap;
use std::ops::Range;
use toml::de::{DeTable, DeValue};

const KEY: &str = "secret_value";

/// A `secret_value` with the positions of its key and its value.
struct Found<'a> {
    key_span: Range<usize>,
    value_span: Range<usize>,
    value: &'a str,
}

pub(crate) fn is_secret_value(value: &str) -> bool {
    (1..=SECRET_MAX).contains(&value.len()) && value.chars().all(|c| c.is_ascii_graphic())
}

/// Replaces each `secret_value` in `text` by a `secret`, and returns the values by name. The name
/// follows from the `id` of the value, so the same file always gives the same configuration.
pub fn extract_secrets(text: &mut String, id: impl Fn(&str) -> u32) -> BTreeMap<String, String> {
    let mut secrets = BTreeMap::new();
    // A large file parses slowly.
    if !text.contains(KEY) {
        return secrets;
    }
    let original = text.clone();
    let Ok(document) = DeTable::parse(&original) else {
        return secrets;
    };
    let mut all = Vec::new();
    for table in ["virtual_ip", "backend"] {
        if let Some(value) = document.get_ref().get(table) {
            collect(value.get_ref(), &mut all);
        }
    }
    // From the end, so that the remaining positions stay valid.
    all.sort_by_key(|found| found.key_span.start);
    for found in all.into_iter().rev() {
        let name = generated_name("check", id(found.value));
        text.replace_range(found.value_span, &format!("\"{name}\""));
        text.replace_range(found.key_span, "secret");
        secrets.insert(name, found.value.to_owned());
    }
    secrets
}

/// Leaves out what is refused later, so that the message names the right key.
fn collect<'a>(value: &'a DeValue<'_>, all: &mut Vec<Found<'a>>) {
    match value {
        DeValue::Array(items) => items.iter().for_each(|item| collect(item.get_ref(), all)),
        DeValue::Table(table) => {
            for (key, item) in table {
                collect(item.get_ref(), all);
                if key.get_ref() == KEY
                    && !table.contains_key("secret")
                    && let Some(value) = item.get_ref().as_str()
                    && is_secret_value(value)
                    && !has_mask(value)
                {
                    all.push(Found {
                        key_span: key.span(),
                        value_span: item.span(),
                        value,
                    });
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_cluster;

    fn file(keys: &str) -> String {
        format!(
            "[[backend]]\nname = 'b'\nserver = [{{ name = 's', address = '10.0.0.1' }}]\n\
             check = {{ all = [{{ http = 80, path = '/?k={{secret}}'{keys} }}] }}\n"
        )
    }

    #[test]
    fn a_value_becomes_the_name_of_a_secret() {
        let mut text = file(", 'secret_value' = 'S3CRET'");
        let secrets = extract_secrets(&mut text, |_| 1);
        let name = "auto.check.00000001";
        assert_eq!(secrets, [(name.to_owned(), "S3CRET".to_owned())].into());
        assert_eq!(text, file(&format!(", secret = \"{name}\"")));
    }

    #[test]
    fn an_invalid_value_is_refused_without_being_quoted() {
        for (keys, fault) in [
            ("", "{secret} without a secret"),
            (", secret_value = 'S3CRET '", "an invalid value"),
            (", secret_value = 'S3CRET', secret = 'k'", "both `secret`"),
        ] {
            let mut text = file(keys);
            assert!(extract_secrets(&mut text, |_| 1).is_empty());
            let problems = parse_cluster("c", &text).err().unwrap().to_string();
            assert!(problems.contains(fault), "{problems}");
            assert!(!problems.contains("S3CRET"), "{problems}");
        }
    }
}
