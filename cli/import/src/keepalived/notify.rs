//! Converts the `notify` scripts of an instance and its group to `on_gain` and `on_loss`.

use super::Importer;
use super::command::{DISABLED, Purpose};
use super::line::{Handled, Line, Outcome, Refusal, changed, refusal, replaced};
use super::script::{Action, owned, quoted};
use crate::value::{Table, TableExt as _};

pub(super) const KEYWORDS: [&str; 5] = [
    "notify_master",
    "notify_backup",
    "notify_fault",
    "notify_stop",
    "notify",
];

#[derive(Clone)]
struct Script {
    keyword: String,
    command: Vec<String>,
    user: String,
}

/// The scripts of one instance or group.
#[derive(Clone, Default)]
pub(super) struct Scripts {
    /// `INSTANCE` or `GROUP`, the name and the priority, which `notify` gets as arguments.
    pub of: [String; 3],
    scripts: Vec<Script>,
}

impl Scripts {
    /// Returns what runs when the state is entered, in keepalived's order.
    fn entering(&self, state: &str) -> Vec<Script> {
        let named = |keyword: &str| self.scripts.iter().find(|s| s.keyword == keyword);
        let own = named(&format!("notify_{}", state.to_ascii_lowercase()));
        // The service must be demoted however the address is lost.
        let own = own.or_else(|| named("notify_backup").filter(|_| state != "MASTER"));
        let [kind, name, priority] = &self.of;
        // keepalived also tells a group of STOP, although its manual page says otherwise.
        let any = named("notify").cloned().map(|mut script| {
            script.command.extend(owned(&[kind, name, state, priority]));
            script
        });
        own.cloned().into_iter().chain(any).collect()
    }
}

fn one_line(scripts: &[Script]) -> String {
    let commands = scripts.iter().map(|script| quoted(&script.command));
    commands.collect::<Vec<_>>().join("; ")
}

impl<'a> Importer<'a> {
    pub(super) fn notify(&mut self, line: &mut Line<'a>, to: &mut Scripts) -> Handled {
        let keyword = line.keyword.to_owned();
        let (command, user) = (self.command(line, Purpose::Notify)?, self.user(line)?);
        if to.scripts.iter().any(|s| s.keyword == keyword) {
            return Err(refusal("the script is set twice", "remove one of them"));
        }
        let Some(command) = command else {
            return Ok(Outcome::NoEffect(DISABLED));
        };
        if !self.request.haproxy.is_empty() && command.iter().any(|w| w.contains("haproxy")) {
            return replaced(
                "the script appears to control HAProxy, which the agent replaces, so it is left out",
                "if it does something else too, run that with `on_gain` or `on_loss`",
            );
        }
        self.advise_on_privileges(line);
        let user = self.script_user(line.at, user);
        to.scripts.push(Script {
            keyword,
            command,
            user,
        });
        self.ledger.advise(
            line.at,
            "the script is stopped after 30 s, and its background processes are stopped when it ends",
            "set `timeout` in the action if it needs longer, and start services with `systemctl`",
        );
        let message = match line.keyword {
            "notify_master" => return Ok(Outcome::Converted),
            "notify_backup" => {
                "the script runs after the node has lost the address, not when a standby starts; it also stands in for a missing `notify_fault` or `notify_stop`"
            }
            _ => {
                "the script runs only when the node gains or loses the address, not when a standby starts, fails or stops; any failed check counts as FAULT"
            }
        };
        changed(
            message,
            "if a standby depends on it after a reboot, run it from a systemd unit too",
        )
    }

    /// Returns the keys `on_gain` and `on_loss` for the scripts of the instance `name`.
    pub(super) fn action_keys(&mut self, name: &str, all: &[&Scripts]) -> Result<Table, Refusal> {
        let entering =
            |state| -> Vec<Script> { all.iter().flat_map(|s| s.entering(state)).collect() };
        let [master, backup, fault, stop] = ["MASTER", "BACKUP", "FAULT", "STOP"].map(entering);
        let in_order = |scripts: &[Script]| match scripts {
            [one] => one.command.clone(),
            _ => owned(&["/bin/sh", "-c", &one_line(scripts)]),
        };
        let [on_move, on_fault, on_stop] = [&backup, &fault, &stop].map(|s| one_line(s));
        let on_loss = if on_move == on_fault && on_move == on_stop {
            in_order(&backup)
        } else {
            let text = format!(
                "case $HA_CAUSE in fault) {on_fault};; stop) {on_stop};; *) {on_move};; esac"
            );
            owned(&["/bin/sh", "-c", &text])
        };
        let mut keys = Table::default();
        for (event, command, scripts) in [
            ("gain", in_order(&master), master),
            ("loss", on_loss, [backup, fault, stop].concat()),
        ] {
            let Some(first) = scripts.first() else {
                continue;
            };
            if scripts.iter().any(|script| script.user != first.user) {
                return Err(refusal(
                    format!(
                        "the scripts for `on_{event}` run as different users, but an action has one"
                    ),
                    "give them the same user",
                ));
            }
            let action = Action {
                command,
                user: Some(first.user.clone()),
                timeout: None,
            };
            let name = self.actions.define(&format!("{name}-{event}"), action)?;
            keys.set(&format!("on_{event}"), name);
        }
        Ok(keys)
    }
}
