//! The commands that add or replace a node, as `ha-cli` and the web UI show them.

use crate::Profile;

/// The shell into which the user pastes a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shell {
    Posix,
    PowerShell,
}

impl Shell {
    /// Makes `text` one word that the shell does not interpret.
    fn quote(self, text: &str) -> String {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:".contains(c);
        if !text.is_empty() && text.chars().all(is_plain) {
            return text.to_owned();
        }
        let escaped = text.chars().map(|c| match (self, c) {
            // No valid value has these. A terminal acts on control characters, and Windows
            // PowerShell passes `"` and `\` to a program without escaping them.
            _ if c.is_control() || "\"\\".contains(c) => "?".to_owned(),
            (Shell::Posix, '\'') => r"'\''".to_owned(),
            // PowerShell also ends a string at a typographic quotation mark.
            (Shell::PowerShell, '\'' | '\u{2018}'..='\u{201b}') => format!("{c}{c}"),
            _ => c.to_string(),
        });
        format!("'{}'", escaped.collect::<String>())
    }
}

/// The arguments of a join. Setup detects or asks for those that are empty.
// No `Debug`, which would print the token.
#[derive(Clone, Copy, Default)]
pub struct JoinCommand<'a> {
    /// The `listen` address of a running member.
    pub member: &'a str,
    pub profile: Option<Profile>,
    pub is_witness: bool,
    /// The machine takes the place of the member `name`.
    pub replaces: bool,
    pub name: &'a str,
    pub listen: &'a str,
    /// Separated by commas.
    pub labels: &'a str,
    pub token: &'a str,
}

impl JoinCommand<'_> {
    /// The command for a new machine. With `replaces`, it suits the lost node's own machine too.
    pub fn setup(&self, shell: Shell) -> String {
        let (role, profile) = match self.is_witness {
            true => ("witness", ""),
            false => ("", self.profile.map_or("", |profile| profile.name)),
        };
        let options = [
            ("join", self.member),
            ("role", role),
            ("profile", profile),
            ("name", self.name),
            ("listen", self.listen),
            ("labels", self.labels),
            ("token", self.token),
        ];
        let given = options.iter().filter(|(_, value)| !value.is_empty());
        let words = given.map(|(flag, value)| format!(" --{flag} {}", shell.quote(value)));
        let replace = if self.replaces { " --replace" } else { "" };
        format!("ha-agent setup{replace}{}", words.collect::<String>())
    }

    /// The released field `rejoin` of `ha-cli token create --output json`.
    pub fn rejoin(&self, shell: Shell) -> String {
        let (member, token) = (shell.quote(self.member), shell.quote(self.token));
        format!("ha-agent rejoin {member} --token {token}")
    }
}
