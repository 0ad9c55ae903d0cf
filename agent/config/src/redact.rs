//! Hides credentials in the text of `agent.toml` or `cluster.toml`, for a reader who needs none.
//!
//! Values are found by their place in the parsed document, however the file spells it. Comments are
//! dropped, because they may hold an earlier password. A valid `cluster.toml` stays valid, so that
//! its other settings can be read, but [`refuse_masked`] keeps it from being used.

use crate::problems::{Problem, Problems};
use ha_core::model::secrets::{PLACEHOLDER, without_credentials, without_query};
use std::ops::Range;
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

const MASK: &str = "[hidden]";
/// The bytes of [`MASK`], for `send_hex`.
const HEX_MASK: &str = "5b68696464656e5d";
/// The keys of an `[[action]]` that are shown. A misspelt `command` is not among them.
const ACTION_KEYS: [&str; 7] = [
    "name",
    "service",
    "ports",
    "repair",
    "timeout",
    "user",
    "directory",
];

/// Returns the file without credentials and comments. A file with a syntax error is withheld.
pub fn redact(text: &str) -> String {
    let Ok(document) = DeTable::parse(text) else {
        return "# The file is not shown, because it has a syntax error.\n".to_owned();
    };
    let comments = Source::new(text)
        .lex()
        .filter(|token| token.kind() == TokenKind::Comment);
    let comments = comments.map(|token| (token.span().start()..token.span().end(), String::new()));
    let mut edits: Vec<(Range<usize>, String)> = comments.collect();
    for found in credentials(document.get_ref()) {
        if found.shown != found.value {
            edits.push((found.span, format!("{:?}", found.shown)));
        }
    }
    edits.sort_by_key(|(span, _)| span.start);
    let (mut shown, mut copied) = (String::new(), 0);
    for (span, replacement) in edits {
        shown.extend([
            text.get(copied..span.start).unwrap_or_default(),
            &replacement,
        ]);
        copied = span.end;
    }
    shown + &text[copied..]
}

/// Refuses a text from [`redact`], whose masks would take the place of the real values.
///
/// # Errors
/// Names the first masked value.
pub fn refuse_masked(file: &str, text: &str) -> Result<(), Problems> {
    // A large file parses slowly.
    if !has_mask(text) {
        return Ok(());
    }
    let Ok(document) = DeTable::parse(text) else {
        return Ok(());
    };
    let all = credentials(document.get_ref());
    let Some(masked) = all.into_iter().find(|found| has_mask(found.value)) else {
        return Ok(());
    };
    let line = text[..masked.span.start].split('\n').count();
    Err(Problems(vec![Problem {
        file: file.to_owned(),
        line: u32::try_from(line).unwrap_or(u32::MAX),
        key: masked.key,
        found: format!("{MASK} in place of a value that only an admin can read"),
        remedy:
            "write the real value, or start from the text that `ha-cli config show` gives an admin"
                .to_owned(),
    }]))
}

pub(crate) fn has_mask(text: &str) -> bool {
    text.contains(MASK) || text.contains(HEX_MASK)
}

/// A value that can hold a credential.
struct Credential<'a> {
    key: String,
    span: Range<usize>,
    value: &'a str,
    /// What to show in its place.
    shown: String,
}

fn credentials<'a>(document: &'a DeTable<'_>) -> Vec<Credential<'a>> {
    let mut found = Vec::new();
    for (key, value) in document {
        collect(&mut vec![key.get_ref()], value, &mut found);
    }
    found
}

fn collect<'a>(
    path: &mut Vec<&'a str>,
    value: &'a Spanned<DeValue<'_>>,
    found: &mut Vec<Credential<'a>>,
) {
    match value.get_ref() {
        DeValue::Table(table) => {
            for (key, item) in table {
                path.push(key.get_ref());
                collect(path, item, found);
                path.pop();
            }
        }
        DeValue::Array(items) => items.iter().for_each(|item| collect(path, item, found)),
        // A flag cannot hold a credential.
        DeValue::Boolean(_) => {}
        other => {
            let text = other.as_str().unwrap_or_default();
            found.extend(hidden(path, text).map(|shown| Credential {
                key: path.join("."),
                span: value.span(),
                value: text,
                shown,
            }));
        }
    }
}

/// What to show in place of a value, if it can hold a credential.
fn hidden(path: &[&str], value: &str) -> Option<String> {
    let mask = || MASK.to_owned();
    Some(match path {
        ["action", key, ..] if !ACTION_KEYS.contains(key) => mask(),
        // The parser requires the placeholder in a header such as `Authorization`.
        ["notify", "headers", ..] if value.contains(PLACEHOLDER) => mask() + PLACEHOLDER,
        ["notify", "headers", ..] | [.., "send" | "secret_value"] => mask(),
        [.., "send_hex"] => HEX_MASK.to_owned(),
        ["notify", "webhook" | "proxy"] | ["notify", "oauth", "token_url"] => {
            without_credentials(value, mask)
        }
        [.., "path"] => without_query(value, mask),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::model::diff::changes;

    /// Has `S3CRET` in every setting that can hold a credential. `533343524554` is its hex form.
    const CLUSTER: &str = r#"
# webhook = "https://old.example.org/S3CRET"
[[virtual_ip]]
name = "v"
address = "10.0.0.100/24"
check = { http = 80, path = "/ready?key=S3CRET" }

[[frontend]]
name = "f"
virtual_ip = "v"
listeners = [80]
backend = "b"

[[backend]]
name = "b"
check = { all = [{ exchange = 25, steps = [{ send = """AUTH S3CRET""", expect = "235" }] }, { udp = 53, send_hex = "533343524554" }] }
[[backend.server]]
name = "s"
address = "10.0.0.1"
check = { exchange = 25, 'send' = 'LOGIN S3CRET', expect = "OK", ssl = true }

[[notify]]
name = "chat"
webhook = "https://hooks.example.org/T0/S3CRET?sig=S3CRET" # S3CRET
[notify.headers]
X-Route = "S3CRET"

[[notify]]
name = "mail"
mail = "ops@example.org"
from = "ha@example.org"
mailer = "mail.example.org:587"
secret = "smtp"
oauth.token_url = "https://login.example.org/token?key=S3CRET"
oauth.client_id = "ha"
"#;

    fn has_secret(text: &str) -> bool {
        ["S3CRET", "533343524554", "0THER"]
            .iter()
            .any(|secret| text.contains(secret))
    }

    #[test]
    fn no_credential_is_in_the_text_of_a_cluster_file() {
        let shown = redact(CLUSTER);
        assert!(!has_secret(&shown), "{shown}");
        for kept in [
            "https://hooks.example.org/[hidden]",
            "/ready?[hidden]",
            "expect = \"235\"",
        ] {
            assert!(shown.contains(kept), "{shown}");
        }
        assert!(DeTable::parse(&shown).is_ok(), "{shown}");
    }

    #[test]
    fn a_masked_file_can_be_read_but_not_used() {
        let with_header = CLUSTER.replace(
            "[notify.headers]",
            "secret = 'chat'\n[notify.headers]\nAuthorization = 'Bearer {secret}'",
        );
        let shown = redact(&with_header);
        crate::parse_cluster("c", &shown).unwrap();
        assert!(refuse_masked("c", &shown).is_err());
        assert_eq!(refuse_masked("c", &with_header), Ok(()));
        for key in ["send_hex = '00'", "secret_value = 'k'", "path = '/?k'"] {
            let shown = redact(&format!("[backend.check]\n{key}"));
            assert_eq!(refuse_masked("c", &shown).unwrap_err().0[0].line, 2);
        }
        assert_eq!(refuse_masked("c", "display_name = '[hidden]'"), Ok(()));
    }

    #[test]
    fn a_diff_names_each_changed_credential_without_its_value() {
        let parse = |text: &str| crate::parse_cluster("c", text).unwrap().config;
        let (old, new) = (parse(CLUSTER), parse(&CLUSTER.replace("S3CRET", "0THER")));
        let lines = changes(&old, &new);
        assert_eq!(lines.len(), 5, "{lines:?}");
        assert!(!has_secret(&lines.concat()), "{lines:?}");
        assert_eq!(changes(&old, &old), [""; 0]);
        let check = &old.virtual_ips[0].floating.check.as_ref().unwrap().kind;
        assert_eq!(check.to_string(), "http 80 /ready?...");
        assert_eq!(
            old.notifies[0].to.redacted(),
            "webhook https://hooks.example.org/..."
        );
    }

    #[test]
    fn no_argument_of_an_action_is_shown() {
        for file in [
            "[[action]]\nname = \"a\"\ncommand = [\"sqlcmd\", \"FROM [dbo].[Jobs]\",\n\"-P\", \"S3CRET\"]",
            "action = [{ name = \"a\", \"comand\" = ['x', 'S3CRET'] }]",
        ] {
            let shown = redact(file);
            assert!(
                !has_secret(&shown) && shown.contains("name = \"a\""),
                "{shown}"
            );
        }
        assert!(!has_secret(&redact("command = [\"S3CRET\"")));
    }
}
