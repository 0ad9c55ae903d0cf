//! Explains a command that failed because it has `--wait 2h` in place of `--wait=2h`.
//!
//! An optional value needs the equals sign, because `2h` could also be the name of a node.

use std::ffi::OsString;

use clap::{Command, CommandFactory as _, Parser as _};

use super::Cli;

/// Returns a remedy if the word after such an option would be valid as its value.
pub fn missing_equals_sign(words: impl Iterator<Item = OsString>) -> Option<String> {
    let words = Vec::from_iter(words);
    let command = Cli::command();
    words.windows(2).enumerate().find_map(|(at, pair)| {
        let option = pair[0].to_str()?.strip_prefix("--")?;
        if !has_optional_value(&command, option) {
            return None;
        }
        let joined = format!("--{option}={}", pair[1].to_str()?);
        let corrected = [&words[..at], &[OsString::from(&joined)], &words[at + 2..]].concat();
        Cli::try_parse_from(corrected).ok()?;
        Some(format!("write `{joined}`, with an equals sign"))
    })
}

fn has_optional_value(command: &Command, option: &str) -> bool {
    command
        .get_arguments()
        .any(|arg| arg.is_require_equals_set() && arg.get_long() == Some(option))
        || command
            .get_subcommands()
            .any(|child| has_optional_value(child, option))
}
