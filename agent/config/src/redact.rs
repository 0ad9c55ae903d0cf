//! Hides credentials in the text of `agent.toml` or `cluster.toml`, for a reader who needs none.
//!
//! Values are found by their place in the parsed document, however the file spells it. Comments are
//! dropped, because they may hold an earlier password.

use ha_core::model::secrets::{without_credentials, without_query};
use std::ops::Range;
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

const MASK: &str = "[hidden]";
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
    for (key, value) in document.get_ref() {
        collect(&mut vec![key.get_ref()], value, &mut edits);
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

fn collect<'a>(
    path: &mut Vec<&'a str>,
    value: &'a Spanned<DeValue<'_>>,
    edits: &mut Vec<(Range<usize>, String)>,
) {
    match value.get_ref() {
        DeValue::Table(table) => {
            for (key, item) in table {
                path.push(key.get_ref());
                collect(path, item, edits);
                path.pop();
            }
        }
        DeValue::Array(items) => items.iter().for_each(|item| collect(path, item, edits)),
        // A flag cannot hold a credential.
        DeValue::Boolean(_) => {}
        other => {
            let hidden = hidden(path, other.as_str().unwrap_or_default());
            edits.extend(hidden.map(|text| (value.span(), format!("{text:?}"))));
        }
    }
}

/// What to show in place of a value, if it can hold a credential.
fn hidden(path: &[&str], value: &str) -> Option<String> {
    let mask = || MASK.to_owned();
    let shown = match path {
        ["action", key, ..] if !ACTION_KEYS.contains(key) => return Some(mask()),
        ["notify", "headers", ..] | [.., "send" | "send_hex"] => return Some(mask()),
        ["notify", "webhook" | "proxy"] | ["notify", "oauth", "token_url"] => {
            without_credentials(value, mask)
        }
        [.., "path"] => without_query(value, mask),
        _ => return None,
    };
    (shown != value).then_some(shown)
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
