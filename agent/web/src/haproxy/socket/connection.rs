//! Executes the commands of one runtime socket connection.

use super::super::formats::{process, table};
use super::super::info::{self, Process};
use super::super::server_command::{ServerCommand, apply};
use super::command::{Command, DENIED, Prompt, Severity, parse};
use super::{help, show};
use crate::Client;
use ha_core::state::trust::Access;
use ha_proto::ServerMode;
use ha_proto::control as pb;
use std::time::Duration;
use tonic::{Code, Status};

/// The default idle timeout, like HAProxy's `stats timeout`.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of events in `show events`.
const EVENTS: u32 = 100;
const NO_SUCH_TABLE: &str = "No such table";

enum Reply {
    /// Success without output.
    Done,
    /// The requested data.
    Text(String),
    /// A message with its syslog severity.
    Message(u8, String),
}

fn refused(words: impl Into<String>) -> Reply {
    Reply::Message(3, words.into())
}

pub(super) struct Connection {
    client: Client,
    level: Access,
    severity: Severity,
    prompt: Prompt,
    pub(super) idle: Duration,
}

impl Connection {
    pub(super) fn new(client: Client, level: Access) -> Connection {
        Connection {
            client,
            level,
            severity: Severity::None,
            prompt: Prompt::Off,
            idle: IDLE_TIMEOUT,
        }
    }

    /// Returns whether the connection stays open after a line.
    pub(super) fn stays_open(&self) -> bool {
        self.prompt != Prompt::Off
    }

    /// Executes one command and returns its output, or `None` for `quit`. The caller sends each
    /// output before the next command runs, because one line can request the largest output a
    /// thousand times.
    pub(super) async fn handle(&mut self, command: &[String]) -> Option<String> {
        let reply = match parse(command, self.level) {
            Ok(Command::Quit) => return None,
            Ok(command) => self.execute(command).await.unwrap_or_else(|e| failed(&e)),
            Err(error) => refused(error),
        };
        let mut text = self.format_reply(reply);
        if self.prompt == Prompt::Shown {
            text += "> ";
        }
        Some(text)
    }

    /// Formats a reply. Clients wait for the final empty line.
    fn format_reply(&self, reply: Reply) -> String {
        let (level, text) = match reply {
            Reply::Done => return "\n".to_owned(),
            Reply::Text(text) if text.is_empty() => return "\n".to_owned(),
            Reply::Text(text) => (None, text),
            Reply::Message(level, text) => (Some(level), text),
        };
        let word = |level| match level {
            3 => "err",
            4 => "warning",
            _ => "info",
        };
        let before = match (self.severity, level) {
            (Severity::Number, Some(level)) => format!("[{level}]: "),
            (Severity::Word, Some(level)) => format!("[{}]: ", word(level)),
            _ => String::new(),
        };
        format!("{before}{}\n\n", text.trim_end_matches('\n'))
    }

    async fn execute(&mut self, command: Command) -> Result<Reply, Status> {
        match command {
            Command::Quit => {}
            Command::Help(words) => return Ok(Reply::Text(help::help(&words, self.level))),
            Command::Unknown(words) => {
                return Ok(Reply::Message(6, help::unknown(&words, self.level)));
            }
            Command::Prompt(wanted) => {
                self.prompt = wanted.unwrap_or(match self.prompt {
                    Prompt::Off => Prompt::Shown,
                    _ => Prompt::Off,
                });
            }
            Command::Lower(level) => self.level = self.level.min(level),
            Command::Severity(severity) => self.severity = severity,
            Command::Timeout(idle) => self.idle = idle,
            Command::Level => {
                let word = match self.level {
                    Access::Viewer => "user",
                    level => level.word(),
                };
                return Ok(Reply::Text(word.to_owned()));
            }
            Command::Version => return Ok(Reply::Text(info::version())),
            Command::Sessions(id) => return self.sessions(id).await,
            Command::Events => return self.events().await,
            Command::Unbind(table, client) => return self.unbind(&table, client).await,
            Command::EndSession(id) => {
                let request = pb::EndSessionsRequest {
                    id,
                    ..pb::EndSessionsRequest::default()
                };
                match self.client.end_sessions(request).await {
                    Err(status) if status.code() == Code::NotFound => {
                        return Ok(refused("No such session (use 'show sess')."));
                    }
                    ended => super::super::server_command::all_ended(ended?.get_ref())?,
                }
            }
            Command::ClearCounters(all) => {
                let by = String::new();
                let request = pb::ClearCountersRequest { all, by };
                self.client.clear_counters(request).await?;
            }
            Command::Table(table, client) => {
                let request = pb::TablesRequest {
                    table: table.clone(),
                    client: client.clone(),
                };
                let found = self.client.tables(request).await?.into_inner();
                return Ok(match show::tables(&found, &table, !client.is_empty()) {
                    Some(text) => Reply::Text(text),
                    None => refused(NO_SUCH_TABLE),
                });
            }
            Command::Server(name, command) => return self.server_command(&name, &command).await,
            shown => return self.show(shown).await,
        }
        Ok(Reply::Done)
    }

    async fn stats(&mut self) -> Result<pb::StatsReply, Status> {
        let request = pb::StatsRequest::default();
        Ok(self.client.stats(request).await?.into_inner())
    }

    /// Executes the commands that only display statistics.
    async fn show(&mut self, command: Command) -> Result<Reply, Status> {
        let stats = self.stats().await?;
        let found = match command {
            Command::Info(format, describe) => {
                Some(process(&Process::of(&stats), format, describe))
            }
            Command::Stat(mut selection, format, describe) => {
                selection.no_legends = self.level < Access::Operator;
                let proxy = selection.proxy.clone();
                // An unknown id gives an empty table, but an unknown name is an error.
                if let Some(name) = proxy.filter(|p| p.parse::<i64>().is_err())
                    && !is_proxy(&stats, &name)
                {
                    return Ok(refused("No such proxy."));
                }
                Some(table(&selection.of(&stats), format, describe))
            }
            Command::ServersState(backend) => show::servers_state(&stats, backend.as_deref()),
            Command::ServersConnections(backend) => show::connections(&stats, backend.as_deref()),
            Command::Backends => Some(show::backends(&stats)),
            Command::Activity => Some(show::activity(&stats)),
            Command::GetWeight(name) => match server(&stats, &name) {
                Ok(s) => Some(format!("{} (initial {})", s.weight, s.weight_configured)),
                Err(error) => return Ok(refused(error)),
            },
            // `execute` handles all other commands.
            _ => None,
        };
        Ok(found.map_or_else(|| refused(show::NO_SUCH_BACKEND), Reply::Text))
    }

    async fn server_command(
        &mut self,
        name: &str,
        command: &ServerCommand,
    ) -> Result<Reply, Status> {
        let stats = self.stats().await?;
        match server(&stats, name) {
            Err(error) => return Ok(refused(error)),
            Ok(s)
                if *command == ServerCommand::Checked
                    && s.state().mode == ServerMode::Unchecked =>
            {
                return Ok(refused(
                    "Health check was not configured on this server, cannot enable.",
                ));
            }
            Ok(_) => {}
        }
        apply(&mut self.client, name, command, "by the runtime socket").await?;
        Ok(Reply::Done)
    }

    /// Clears a client's sticky sessions in all tables.
    async fn unbind(&mut self, table: &str, client: String) -> Result<Reply, Status> {
        let tables = pb::TablesRequest::default();
        let found = self.client.tables(tables).await?.into_inner().tables;
        if found.iter().all(|t| t.name != table) {
            return Ok(refused(NO_SUCH_TABLE));
        }
        let request = pb::UnbindRequest {
            client,
            ..pb::UnbindRequest::default()
        };
        match self.client.unbind(request).await {
            // HAProxy ignores an unknown key.
            Err(status) if status.code() != Code::NotFound => Err(status),
            _ => Ok(Reply::Done),
        }
    }

    async fn sessions(&mut self, id: Option<u64>) -> Result<Reply, Status> {
        let request = pb::SessionsRequest::default();
        let mut found = self.client.sessions(request).await?.into_inner().sessions;
        found.retain(|s| id.is_none_or(|id| s.id == id));
        if id.is_some() && found.is_empty() {
            return Ok(refused("Session not found."));
        }
        Ok(Reply::Text(show::sessions(&found)))
    }

    async fn events(&mut self) -> Result<Reply, Status> {
        let request = pb::EventsRequest {
            limit: EVENTS,
            ..pb::EventsRequest::default()
        };
        let mut events = self.client.events(request).await?.into_inner();
        let mut text = String::new();
        while let Some(event) = events.message().await? {
            text += &show::event(&event);
        }
        Ok(Reply::Text(text))
    }
}

fn failed(status: &Status) -> Reply {
    let hint = status.metadata().get(ha_proto::HINT);
    match status.code() {
        Code::PermissionDenied => refused(DENIED),
        _ if hint.is_some_and(|hint| hint == ha_proto::FORCE) => refused(format!(
            "{} (not available on this socket: use `ha-cli` with --force)",
            status.message()
        )),
        _ => refused(status.message()),
    }
}

fn is_proxy(stats: &pb::StatsReply, name: &str) -> bool {
    let backends = stats.backends.iter().filter_map(|b| b.backend.as_ref());
    stats
        .frontends
        .iter()
        .chain(backends)
        .any(|p| p.name == name)
}

/// Looks up `backend/server`.
fn server<'a>(stats: &'a pb::StatsReply, name: &str) -> Result<&'a pb::Stats, &'static str> {
    let (backend, server) = name.split_once('/').unwrap_or((name, ""));
    let matches = |b: &&pb::BackendStats| b.backend.as_ref().is_some_and(|b| b.name == backend);
    let backend = stats
        .backends
        .iter()
        .find(matches)
        .ok_or("No such backend.")?;
    let found = backend.servers.iter().find(|s| s.name == server);
    found.ok_or("No such server.")
}

/// Compares replies with those of HAProxy 2.6.
#[cfg(test)]
mod tests {
    use super::super::super::testing::{client, reply};
    use super::super::tokenizer;
    use super::*;
    use prost::Message as _;

    async fn run(lines: &[&str], level: Access) -> String {
        let (client, _) = client(vec![("Stats", reply().encode_to_vec())]);
        let mut connection = Connection::new(client, level);
        let mut text = String::new();
        for line in lines {
            for command in tokenizer::commands(line) {
                match connection.handle(&command).await {
                    Some(answer) => text += &answer,
                    None => return text + "<EOF>",
                }
            }
        }
        text
    }

    #[tokio::test]
    async fn replies_end_with_an_empty_line_and_prompts_stand_after_it() {
        let version = info::version();
        for (lines, answer) in [
            (&["show version\r"][..], format!("{version}\n\n")),
            (
                &["show version;show backend"],
                format!("{version}\n\n# name\nbest\n\n"),
            ),
            (&["prompt"], "\n> ".to_owned()),
            (
                &["prompt", "show version", "quit"],
                format!("\n> {version}\n\n> <EOF>"),
            ),
            (&["prompt;show version"], format!("\n> {version}\n\n> ")),
            (
                &["prompt", "prompt", "show version"],
                format!("\n> \n{version}\n\n"),
            ),
            (&["prompt i", "show version"], format!("\n{version}\n\n")),
            (&["set timeout cli 60"], "\n".to_owned()),
            (&["clear counters;clear counters all"], "\n\n".to_owned()),
            (&["disable server best/primary-1"], "\n".to_owned()),
            (
                &["set server best/x state drain"],
                "No such server.\n\n".to_owned(),
            ),
            (&["disable server no/x"], "No such backend.\n\n".to_owned()),
            (
                &["enable health best/plain"],
                "Health check was not configured on this server, cannot enable.\n\n".to_owned(),
            ),
            (
                &["get weight best/primary-2"],
                "2 (initial 2)\n\n".to_owned(),
            ),
            (&["show sess"], "\n".to_owned()),
            (
                &["clear table no key 10.0.0.1"],
                "No such table\n\n".to_owned(),
            ),
            (&["show stat nosuch 2 -1"], "No such proxy.\n\n".to_owned()),
            (
                &["show servers state no"],
                "Can't find backend.\n\n".to_owned(),
            ),
            (
                &["show cli level;operator;show cli level"],
                "admin\n\n\noperator\n\n".to_owned(),
            ),
        ] {
            assert_eq!(run(lines, Access::Admin).await, answer, "{lines:?}");
        }
    }

    #[tokio::test]
    async fn only_messages_get_a_severity_prefix() {
        for (line, answer) in [
            (
                "set severity-output number;set server best/x state drain",
                "\n[3]: No such server.\n\n",
            ),
            (
                "set severity-output string;set server best/x state drain;get weight best/primary-1",
                "\n[err]: No such server.\n\n1 (initial 1)\n\n",
            ),
            (
                "set severity-output number;user;disable server best/x",
                "\n\n[3]: Permission denied\n\n",
            ),
        ] {
            assert_eq!(run(&[line], Access::Admin).await, answer, "{line}");
        }
        let unknown = run(&["set severity-output number;foo"], Access::Admin).await;
        assert!(unknown.starts_with("\n[6]: Unknown command"), "{unknown}");
    }

    #[tokio::test]
    async fn a_user_sees_no_addresses_and_changes_nothing() {
        let denied = run(&["disable server best/primary-1;show sess"], Access::Viewer).await;
        assert_eq!(denied, "Permission denied\n\nPermission denied\n\n");
        assert!(
            !run(&["show stat"], Access::Viewer)
                .await
                .contains("127.0.0.1")
        );
        let all = run(&["show stat"], Access::Operator).await;
        assert!(all.contains("127.0.0.1:25101") && all.ends_with("-,\n\n"));
    }

    #[tokio::test]
    async fn changes_become_api_requests() {
        let (client, requests) = client(vec![("Stats", reply().encode_to_vec())]);
        let mut connection = Connection::new(client, Access::Admin);
        let line = "set server best/dead state drain;set weight best/dead 50%;set server best/dead health down";
        for command in tokenizer::commands(line) {
            assert_eq!(connection.handle(&command).await.unwrap(), "\n");
        }
        let requests = requests.lock().unwrap();
        let of = |method: &str| -> Vec<Vec<u8>> {
            let found = requests.iter().filter(|(m, _)| m == method);
            found.map(|(_, message)| message.clone()).collect()
        };
        let drain = pb::SetStateRequest::decode(of("SetState")[0].as_slice()).unwrap();
        assert_eq!(
            (drain.target.as_str(), drain.state.as_str()),
            ("best/dead", "drain")
        );
        assert!(drain.yes && !drain.force);
        let adjusted = of("Adjust").into_iter();
        let adjusted = adjusted.map(|m| pb::AdjustRequest::decode(m.as_slice()).unwrap().what);
        use pb::adjust_request::What;
        let [Some(What::Weight(weight)), Some(What::Override(forced))] =
            &adjusted.collect::<Vec<_>>()[..]
        else {
            panic!("a weight and an override")
        };
        // The override is temporary, as in HAProxy, where the next checks replace it.
        assert_eq!(
            (weight.as_str(), forced.up, forced.ends_after_ms),
            ("50%", false, 10_000)
        );
    }
}
