//! Turns keepalived's scripts into the actions of `agent.toml`.

use super::Importer;
use super::line::{Line, Refusal, refusal};
use crate::findings::LineId;
use crate::names::NameAllocator;
use crate::value::IntoToml as _;
use std::time::Duration;

/// The limit of `agent.toml`.
const ACTIONS_MAX: usize = 256;
const HIDDEN: &str = "PASSWORD";
const DEFAULT_USER: &str = "keepalived_script";
const PRIVILEGES: &str =
    "the script runs as an action, inside the limits of the agent's systemd unit";
const PRIVILEGES_REMEDY: &str =
    "before you restart the agent, grant what it needs as docs/floating-ip.md shows under Scripts";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Action {
    pub command: Vec<String>,
    /// `None`: the agent's user.
    pub user: Option<String>,
    pub timeout: Option<Duration>,
}

#[derive(Default)]
pub(super) struct Actions {
    names: NameAllocator,
    defined: Vec<(String, Action)>,
}

impl Actions {
    /// Returns the name of the action, which is based on `name` unless an equal one exists.
    pub(super) fn define(&mut self, name: &str, action: Action) -> Result<String, Refusal> {
        if let Some((name, _)) = self.defined.iter().find(|(_, known)| *known == action) {
            return Ok(name.clone());
        }
        if self.defined.len() >= ACTIONS_MAX {
            let message = format!("the limit of {ACTIONS_MAX} actions is exceeded");
            return Err(refusal(message, "remove some scripts"));
        }
        let name = self.names.allocate(name);
        self.defined.push((name.clone(), action));
        Ok(name)
    }
}

/// Replaces what looks like a password in a command line.
pub(super) fn masked(text: &str) -> String {
    let is_secret = |name: &str| {
        let name = name.to_ascii_lowercase();
        let words = ["pass", "pwd", "secret", "token"];
        !name.contains('/') && words.iter().any(|word| name.contains(word))
    };
    let is_mysql = text.contains("mysql") || text.contains("mariadb");
    let flags = [("redis", "-a"), ("curl", "-u"), ("curl", "--user")];
    let mut hides_next = false;
    let words = text.split(' ').map(|word| {
        if word.is_empty() {
            return String::new();
        }
        let is_flag = word.starts_with("--") && !word.contains('=') && is_secret(word);
        let is_flag = is_flag || flags.iter().any(|(p, f)| *f == word && text.contains(p));
        let shown = match word.split_once('=') {
            _ if hides_next => Some(String::new()),
            _ if is_mysql && word.starts_with("-p") && word.len() > 2 => Some("-p".to_owned()),
            Some((name, _)) if is_secret(name) => Some(format!("{name}=")),
            _ => None,
        };
        hides_next = is_flag;
        // An odd quote closes a string that began in an earlier word.
        let quote = ["", "'"][word.matches('\'').count() % 2];
        shown.map_or_else(
            || word.to_owned(),
            |shown| format!("{shown}{HIDDEN}{quote}"),
        )
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Splits a command line as keepalived does. Returns `None` if a quote is not closed, and also
/// whether the line has shell syntax outside quotes.
fn split(text: &str) -> Option<(Vec<String>, bool)> {
    let (mut words, mut word, mut quote, mut needs_shell) = (Vec::new(), None, None, false);
    for symbol in text.chars() {
        match (quote, symbol) {
            (Some(open), _) if open == symbol => quote = None,
            (None, '\'' | '"') => {
                quote = Some(symbol);
                word.get_or_insert_with(String::new);
            }
            (None, ' ' | '\t') => words.extend(word.take()),
            _ => {
                needs_shell |= quote.is_none() && "|&;<>`$()[".contains(symbol);
                word.get_or_insert_with(String::new).push(symbol);
            }
        }
    }
    words.extend(word);
    (quote.is_none() && !words.is_empty()).then_some((words, needs_shell))
}

/// Writes a command as one line for `sh`.
pub(super) fn quoted(command: &[String]) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-:@".contains(c);
    let words = command.iter().map(
        |word| match !word.is_empty() && word.chars().all(is_plain) {
            true => word.clone(),
            false => format!("'{}'", word.replace('\'', "'\\''")),
        },
    );
    words.collect::<Vec<_>>().join(" ")
}

pub(super) fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

impl<'a> Importer<'a> {
    /// Reads the argument that holds a script and its parameters.
    pub(super) fn command(&mut self, line: &mut Line<'a>) -> Result<Vec<String>, Refusal> {
        let written = line.word()?;
        let text = masked(written);
        let parts = split(&text).filter(|_| !text.contains(['\\', '\0']));
        let Some((mut words, needs_shell)) = parts else {
            return Err(refusal(
                "the command has an escape sequence or an unclosed quote",
                "move it to a script file, and name that file here",
            ));
        };
        if text != written {
            let remedy = format!("replace {HIDDEN} in the action");
            (self.ledger).advise(line.at, "the password is not imported", remedy);
        }
        if needs_shell {
            let message = "the command runs in a shell, as in keepalived 1; keepalived 2 passes shell syntax to the program as arguments";
            self.ledger.note(line.at, message);
            words = owned(&["/bin/bash", "-c", &text]);
        } else if !words[0].starts_with('/') {
            // An action needs an absolute path, and `env` searches `PATH` as keepalived does.
            words.insert(0, "/usr/bin/env".to_owned());
        }
        Ok(words)
    }

    /// Reads an optional user and group.
    pub(super) fn user(&mut self, line: &mut Line<'a>) -> Result<Option<&'a str>, Refusal> {
        let user = line.optional();
        if let Some(user) =
            user.filter(|user| user.is_empty() || user.contains(char::is_whitespace))
        {
            return Err(line.invalid(user));
        }
        if line.optional().is_some_and(|group| Some(group) != user) {
            let message = "an action runs with only the primary group of its user";
            let remedy = "check that this group is sufficient";
            self.ledger.advise(line.at, message, remedy);
        }
        Ok(user)
    }

    /// The user that keepalived runs the script on line `at` as.
    pub(super) fn script_user(&mut self, at: LineId, own: Option<&str>) -> String {
        let enforced = self.global.has_script_security.then_some(DEFAULT_USER);
        let user = own.or(self.global.script_user).or(enforced);
        if user.is_none() {
            let message = format!(
                "the script runs as root, but keepalived uses the account {DEFAULT_USER} if it exists"
            );
            let remedy = "if your hosts have that account, set it as `user` in the action";
            self.ledger.advise(at, message, remedy);
        }
        user.unwrap_or("root").to_owned()
    }

    pub(super) fn advise_on_privileges(&mut self, line: &Line<'a>) {
        self.ledger.advise(line.at, PRIVILEGES, PRIVILEGES_REMEDY);
    }

    /// Lists the actions in the report, and names them at the top of `cluster.toml`.
    pub(super) fn write_actions(&mut self) {
        for (name, action) in &self.actions.defined {
            let keys = [
                ("name", Some(name.as_str().into_toml())),
                ("command", Some(action.command.clone().into_toml())),
                ("user", action.user.clone().map(|user| user.into_toml())),
                ("timeout", action.timeout.map(|time| time.into_toml())),
            ];
            let keys = keys.into_iter();
            let lines = keys.filter_map(|(key, value)| Some(format!("{key} = {}", value?)));
            self.ledger.agent_table("[[action]]", lines);
            self.draft.comments.push(format!(
                "Each node's agent.toml needs the action {name} from the report of `ha-cli import`."
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_masked_and_paths_are_not() {
        for (text, expected) in [
            (
                "mysqladmin -uroot -px1 ping",
                "mysqladmin -uroot -pPASSWORD ping",
            ),
            ("sh -c 'mysqladmin -px1'", "sh -c 'mysqladmin -pPASSWORD'"),
            ("/bin/c --password=x1 -v", "/bin/c --password=PASSWORD -v"),
            ("/bin/c --token x1", "/bin/c --token PASSWORD"),
            ("redis-cli -a x1 ping", "redis-cli -a PASSWORD ping"),
            ("/etc/check_passwd.sh -p80", "/etc/check_passwd.sh -p80"),
        ] {
            assert_eq!(masked(text), expected);
        }
    }
}
