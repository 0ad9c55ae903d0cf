//! The demo's display: a line per phase and, on a terminal, a live block below them.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use ha_proto::NodeState;
use ha_proto::control::StatusReply;
use serde_json::{Value, json};

use super::traffic::ClientStats;
use crate::clock;
use crate::exit::Failure;
use crate::fold::fold_line;
use crate::output::Output;
use crate::paint::Tint;
use ha_os::process::terminal_columns;

/// The redraw interval.
const FRAME: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Screen {
    out: Output,
    live: bool,
    drawn: usize,
    last: Option<Instant>,
    state: String,
}

/// The contents of the live block.
pub(super) struct Live<'a> {
    /// The last line, which says what the demo is waiting for.
    pub now: &'a str,
    /// `None` if no agent answered the last poll.
    pub status: Option<&'a StatusReply>,
    pub stats: &'a ClientStats,
    /// The client's source and destination addresses.
    pub route: &'a str,
}

impl Screen {
    pub(super) fn new(out: Output) -> Self {
        let live = out.takes_escapes() && !out.is_json();
        Screen {
            out,
            live,
            drawn: 0,
            last: None,
            state: String::new(),
        }
    }

    /// Prints a phase, as a line of text or as a JSON object with a `phase` key.
    pub(super) fn phase(
        &mut self,
        phase: &str,
        text: &str,
        mut fields: Value,
    ) -> Result<(), Failure> {
        if self.out.is_json() {
            fields["phase"] = phase.into();
            fields["at_ms"] = clock::unix_ms().into();
            return self.out.json_line(&fields);
        }
        let tint = if phase == "kill" {
            Tint::Bad
        } else {
            Tint::Strong
        };
        let wipe = self.wipe();
        self.last = None;
        self.out.text(&format!(
            "{wipe}{}  {text}\n",
            self.out.painter.paint(&format!("{phase:>8}"), tint)
        ))
    }

    /// Redraws the live block. Without a terminal, prints a line when the agents' states change.
    pub(super) fn live(
        &mut self,
        live: &Live<'_>,
        pid: impl Fn(&str) -> Option<u32>,
    ) -> Result<(), Failure> {
        if self.out.is_json() {
            return Ok(());
        }
        if !self.live {
            let state = states(live);
            if state != self.state && live.status.is_some() {
                self.out.line(&format!("          {state}"))?;
                self.state = state;
            }
            return Ok(());
        }
        if self.last.is_some_and(|last| last.elapsed() < FRAME) {
            return Ok(());
        }
        self.last = Some(clock::now());
        let lines = self.block(live, pid, terminal_columns().unwrap_or(COLUMNS));
        let wipe = self.wipe();
        self.drawn = lines.len();
        self.out.text(&format!("{wipe}{}\n", lines.join("\n")))
    }

    /// Whether a person is watching.
    pub(super) fn is_watched(&self) -> bool {
        self.out.is_terminal() && !self.out.is_json() && io::stdin().is_terminal()
    }

    /// Prints a line of advice below a phase, unless the output is JSON.
    pub(super) fn hint(&mut self, text: &str) -> Result<(), Failure> {
        if self.out.is_json() {
            return Ok(());
        }
        self.phase("", text, Value::Null)
    }

    /// Returns the escape sequence that erases the live block.
    fn wipe(&mut self) -> String {
        match std::mem::take(&mut self.drawn) {
            0 => String::new(),
            lines => format!("\x1b[{lines}A\r\x1b[J"),
        }
    }

    /// Clips lines to the terminal width, because a wrapped line would not be erased fully.
    fn block(
        &self,
        live: &Live<'_>,
        pid: impl Fn(&str) -> Option<u32>,
        columns: usize,
    ) -> Vec<String> {
        let paint = |text: &str, tint| self.out.painter.paint(text, tint);
        let mut lines = vec![String::new()];
        for name in super::topology::NODES {
            let (state, owner) = node(live.status, name);
            let (state, pid) = match pid(name) {
                Some(pid) => (state, format!("pid {pid}")),
                None => ("not running", String::new()),
            };
            let tint = match NodeState::parse(state) {
                _ if pid.is_empty() => Tint::Bad,
                NodeState::Leader | NodeState::Follower => Tint::Good,
                NodeState::Unreachable => Tint::Bad,
                _ => Tint::Warn,
            };
            let owner = if owner && !pid.is_empty() {
                "VIP owner"
            } else {
                ""
            };
            lines.push(format!(
                "  {name}  {}  {owner:<9}  {}",
                paint(&format!("{state:<12}"), tint),
                paint(&pid, Tint::Quiet)
            ));
        }
        let now = clock::now();
        let last = live
            .stats
            .since_last(now)
            .map_or("-".into(), |ago| format!("{} ms ago", ago.as_millis()));
        lines.push(format!(
            "  client  {} -> {}",
            live.route,
            paint(&live.stats.server, Tint::Strong)
        ));
        lines.push(format!(
            "          {} responses, {} failed, last {last}",
            live.stats.answers, live.stats.failures
        ));
        lines.push(format!(
            "          longest pause between responses {} ms",
            live.stats.gap(now).as_millis()
        ));
        for part in fold_line(live.now, columns.saturating_sub(3), "").lines() {
            lines.push(format!("  {}", paint(part, Tint::Quiet)));
        }
        lines
            .into_iter()
            .map(|line| clipped(&line, columns.saturating_sub(1)))
            .collect()
    }
}

/// The fallback terminal width.
const COLUMNS: usize = 80;

/// Truncates a line, not counting colour codes.
fn clipped(line: &str, columns: usize) -> String {
    let (mut kept, mut width, mut in_code) = (String::new(), 0, false);
    for letter in line.chars() {
        in_code |= letter == '\x1b';
        if !in_code {
            width += 1;
        }
        if in_code || width <= columns {
            kept.push(letter);
        }
        in_code &= letter != 'm';
    }
    kept
}

/// The node's state, and whether it owns the VIP.
fn node<'a>(status: Option<&'a StatusReply>, name: &str) -> (&'a str, bool) {
    let Some(status) = status else {
        return ("starting", false);
    };
    let state = status
        .nodes
        .iter()
        .find(|node| node.name == name)
        .map_or("-", |node| node.state.as_str());
    (state, status.holder == name)
}

/// The agents' states and the client's server, on one line.
fn states(live: &Live<'_>) -> String {
    let nodes = super::topology::NODES.map(|name| match node(live.status, name) {
        (state, true) => format!("{name} {state}, VIP owner"),
        (state, false) => format!("{name} {state}"),
    });
    format!(
        "{}; client -> {}",
        nodes.join("; "),
        if live.stats.server.is_empty() {
            "-"
        } else {
            &live.stats.server
        }
    )
}

pub(super) fn stats_json(stats: &ClientStats) -> Value {
    json!({ "answers": stats.answers, "failures": stats.failures, "server": stats.server })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Format;

    #[test]
    fn no_line_of_the_block_is_longer_than_a_narrow_terminal() {
        let screen = Screen::new(Output::new(Format::Table));
        let mut stats = ClientStats::default();
        stats.server = "a-server-with-a-rather-long-name".into();
        let now = "in 4 s the leader is killed with SIGKILL; the client goes on asking meanwhile, every few milliseconds";
        let live = Live {
            now,
            status: None,
            stats: &stats,
            route: "127.0.0.1 asks 127.77.100.100:15022",
        };
        for columns in [20, 40, 60, 200] {
            let lines = screen.block(&live, |_| Some(4_000_000), columns);
            for line in &lines {
                assert!(line.chars().count() < columns, "{columns}: {line}");
            }
        }
        let outcome = screen.block(&live, |_| None, 60).join(" ");
        let outcome: Vec<&str> = outcome.split_whitespace().collect();
        assert!(outcome.join(" ").ends_with(now), "nothing of it is lost");
    }

    #[test]
    fn colours_take_no_room() {
        assert_eq!(clipped("a\x1b[31mbcd\x1b[0m", 2), "a\x1b[31mb\x1b[0m");
    }
}
