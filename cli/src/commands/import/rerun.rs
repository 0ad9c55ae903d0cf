//! Writes commands for pasting into a shell, such as the current one with more options.

use ha_config_profiles::Shell;

const SHELL: Shell = if ha_os::WINDOWS {
    Shell::PowerShell
} else {
    Shell::Posix
};

/// The current command, with `option` once for each value.
pub(super) fn with(option: &str, values: &[impl ToString]) -> String {
    let given = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let added = values
        .iter()
        .flat_map(|value| [option.to_owned(), value.to_string()]);
    command_line(SHELL, given.filter(|word| word != "--").chain(added))
}

pub(super) fn command(words: &[&str]) -> String {
    command_line(SHELL, words.iter().copied().map(str::to_owned))
}

fn command_line(shell: Shell, words: impl Iterator<Item = String>) -> String {
    let line = words
        .map(|word| quoted(shell, word))
        .collect::<Vec<_>>()
        .join(" ");
    match shell {
        // Without the call operator, a quoted program is only a string.
        Shell::PowerShell if line.starts_with('\'') => format!("& {line}"),
        _ => line,
    }
}

/// Keeps every character, including the backslashes of a path.
fn quoted(shell: Shell, word: String) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:/=".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word;
    }
    let escaped = word.chars().map(|c| match (shell, c) {
        (Shell::Posix, '\'') => r"'\''".to_owned(),
        (Shell::PowerShell, '\'' | '\u{2018}'..='\u{201b}') => format!("{c}{c}"),
        _ => c.to_string(),
    });
    format!("'{}'", escaped.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn powershell_calls_a_quoted_program() {
        let words = [r"C:\Program Files\ha-cli.exe", "import", "it's $x"].map(str::to_owned);
        assert_eq!(
            command_line(Shell::PowerShell, words.into_iter()),
            r"& 'C:\Program Files\ha-cli.exe' import 'it''s $x'"
        );
    }
}
