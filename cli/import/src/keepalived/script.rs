//! Turns keepalived's scripts into the actions of `agent.toml`.

use super::Importer;
use super::line::{Line, Refusal, refusal};
use super::passwords::PLACEHOLDER;
use crate::findings::LineId;
use crate::names::NameAllocator;
use crate::value::IntoToml as _;
use std::time::Duration;

/// The limit of `agent.toml`.
const ACTIONS_MAX: usize = 256;
const DEFAULT_USER: &str = "keepalived_script";
const PRIVILEGES: &str =
    "the script runs as an action, inside the limits of the agent's systemd unit";
const PRIVILEGES_REMEDY: &str =
    "before you restart the agent, grant what it needs as docs/advanced/actions.md#scripts shows";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Action {
    pub command: Vec<String>,
    /// `None`: the agent's user.
    pub user: Option<String>,
    pub timeout: Option<Duration>,
}

struct Defined {
    name: String,
    /// The name that was asked for.
    source: String,
    action: Action,
}

#[derive(Default)]
pub(super) struct Actions {
    names: NameAllocator,
    defined: Vec<Defined>,
    has_placeholders: bool,
}

impl Actions {
    /// Records that a password was replaced in some command.
    pub(super) fn expect_placeholders(&mut self) {
        self.has_placeholders = true;
    }

    fn is_incomplete(&self, action: &Action) -> bool {
        self.has_placeholders && action.command.iter().any(|word| word.contains(PLACEHOLDER))
    }

    /// Returns the name of the action, which is based on `name` unless an equal one exists.
    pub(super) fn define(&mut self, name: &str, action: Action) -> Result<String, Refusal> {
        // Scripts with different names may differ in the values that were replaced.
        let is_same = |known: &&Defined| {
            known.action == action && (known.source == name || !self.is_incomplete(&action))
        };
        if let Some(Defined { name, .. }) = self.defined.iter().find(is_same) {
            return Ok(name.clone());
        }
        if self.defined.len() >= ACTIONS_MAX {
            let message = format!("the limit of {ACTIONS_MAX} actions is exceeded");
            return Err(refusal(message, "remove some scripts"));
        }
        let (source, name) = (name.to_owned(), self.names.allocate(name));
        self.defined.push(Defined {
            name: name.clone(),
            source,
            action,
        });
        Ok(name)
    }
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
        for Defined { name, action, .. } in &self.actions.defined {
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
            if self.actions.is_incomplete(action) {
                self.ledger.warnings.push(format!(
                    "action {name} does not work until you replace {PLACEHOLDER} with the value from keepalived.conf"
                ));
            }
        }
    }
}
