//! Syntax checks for values that other crates interpret at run time.
//!
//! They call the same libraries as those crates, so that a program can parse the configuration
//! without linking the probers and the mail client. The tests compare both sides.

use ha_core::model::check::PATTERN_SIZE_MAX;

pub(crate) fn is_address(text: &str) -> bool {
    text.parse::<lettre::message::Mailbox>().is_ok()
}

/// Accepts `http://` and `https://` URLs without credentials. `{secret}` may appear anywhere.
pub fn is_url(url: &str) -> bool {
    let Ok(uri) = url.replace("{secret}", "x").parse::<http::Uri>() else {
        return false;
    };
    matches!(uri.scheme_str(), Some("http" | "https"))
        && uri.authority().is_some_and(|a| !a.as_str().contains('@'))
}

/// Compiles an `expect` pattern. The error is one line.
pub(crate) fn check_pattern(pattern: &str) -> Result<(), String> {
    let compiled = regex::bytes::RegexBuilder::new(pattern)
        .size_limit(PATTERN_SIZE_MAX)
        .build();
    compiled.map(drop).map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => "the expression is too large".to_owned(),
        other => {
            let message = other.to_string();
            let reason = message.lines().last().unwrap_or("invalid expression");
            reason.trim_start_matches("error: ").to_owned()
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parser_accepts_what_the_agent_can_use() {
        for text in [
            "",
            "ops",
            "ops@example.org",
            "Ops <ops@example.org>",
            "https://example.org/{secret}",
            "http://{secret}.example.org:8080",
            "https://user:password@example.org/",
            "ftp://example.org/",
            "/path",
            "SUCCESS|OK",
            "(?-u)\\xff",
            "(",
            "(\\w{100}){100}",
        ] {
            assert_eq!(is_address(text), ha_notify::is_address(text), "{text}");
            assert_eq!(is_url(text), ha_notify::is_url(text), "{text}");
            let compiles = ha_health_check::check_pattern(text).is_ok();
            assert_eq!(check_pattern(text).is_ok(), compiles, "{text}");
        }
    }
}
