//! Terminal colours. They are off when output is not a terminal or `NO_COLOR` is set.

use anstream::{AutoStream, ColorChoice};
use ha_core::base::text::printable;
use ha_proto::{NodeState, ServerDetail, ServerMode, ServerState};

/// The meaning of a piece of text, which determines its colour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tint {
    #[default]
    Plain,
    Good,
    /// In transition, or needs attention.
    Warn,
    /// Failed, or about to be removed.
    Bad,
    /// Taken out of service by a user.
    Held,
    /// Secondary information, such as IDs.
    Quiet,
    Strong,
}

/// Adds colours if they are enabled.
#[derive(Clone, Copy, Debug)]
pub struct Painter {
    on: bool,
}

impl Painter {
    /// Enables colours if standard output supports them.
    pub fn for_stdout() -> Self {
        let is_wanted = AutoStream::choice(&std::io::stdout()) != ColorChoice::Never;
        Painter {
            on: is_wanted && ha_os::desktop::stdout_takes_escapes(),
        }
    }

    pub fn plain() -> Self {
        Painter { on: false }
    }

    #[cfg(test)]
    pub fn coloured() -> Self {
        Painter { on: true }
    }

    pub fn paint(self, text: &str, tint: Tint) -> String {
        let code = match tint {
            Tint::Plain => return text.to_string(),
            Tint::Good => "32",
            Tint::Warn => "33",
            Tint::Bad => "31",
            Tint::Held => "36",
            Tint::Quiet => "2",
            Tint::Strong => "1",
        };
        if self.on && !text.is_empty() {
            format!("\x1b[{code}m{text}\x1b[0m")
        } else {
            text.to_string()
        }
    }
}

/// The escape sequences that `paint` emits.
const CODES: [&str; 7] = [
    "\x1b[32m", "\x1b[33m", "\x1b[31m", "\x1b[36m", "\x1b[2m", "\x1b[1m", "\x1b[0m",
];

/// Escapes control characters other than newlines, tabs and our own colour codes. Text from agents
/// is untrusted.
pub fn sanitise(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        let code = CODES.iter().find(|code| rest.starts_with(**code));
        let piece = match (code, c) {
            (Some(code), _) => code.len(),
            (None, _) => c.len_utf8(),
        };
        let (first, left) = rest.split_at(piece);
        if code.is_some() || matches!(c, '\n' | '\t') {
            out.push_str(first);
        } else {
            out.push_str(&printable(first));
        }
        rest = left;
    }
    out
}

/// The colour of a server status, approximating HAProxy's stats page.
pub fn server_tint(status: &str) -> Tint {
    let state = ServerState::parse(status);
    match (state.mode, state.detail) {
        (ServerMode::Up, ServerDetail::None) if !state.is_stale => Tint::Good,
        (ServerMode::Up, _)
        | (ServerMode::Down, ServerDetail::Changing(..) | ServerDetail::Warmup) => Tint::Warn,
        (ServerMode::Down, _) => Tint::Bad,
        (ServerMode::Drain | ServerMode::Maintenance, _) => Tint::Held,
        (ServerMode::Unchecked | ServerMode::Unknown, _) => Tint::Plain,
    }
}

pub fn node_tint(state: NodeState) -> Tint {
    if state.votes() {
        Tint::Good
    } else if state.is_reachable() || state == NodeState::Unknown {
        Tint::Warn
    } else {
        Tint::Bad
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_escapes_from_agents_are_neutralised() {
        let painted = Painter { on: true }.paint("up", Tint::Good);
        assert_eq!(
            sanitise(&format!("{painted}\n\tx")),
            format!("{painted}\n\tx")
        );
        assert_eq!(sanitise("a\x1b[2Jb\x1b[8mc"), "a\\u{1b}[2Jb\\u{1b}[8mc");
        assert_eq!(
            sanitise("a\rb\u{9b}2J\u{202e}"),
            "a\\u{d}b\\u{9b}2J\\u{202e}"
        );
    }

    #[test]
    fn statuses_use_the_colours_of_the_stats_page() {
        assert_eq!(server_tint("UP"), Tint::Good);
        assert_eq!(server_tint("UP 2/3"), Tint::Warn);
        assert_eq!(server_tint("DOWN 1/2"), Tint::Warn);
        assert_eq!(server_tint("DOWN"), Tint::Bad);
        assert_eq!(server_tint("MAINT (via app/alpha)"), Tint::Held);
        assert_eq!(server_tint("no check"), Tint::Plain);
    }

    #[test]
    fn a_plain_painter_leaves_text_alone() {
        assert_eq!(Painter::plain().paint("DOWN", Tint::Bad), "DOWN");
    }

    #[test]
    fn the_colour_is_right_for_every_state() {
        ha_test_support::states::check("nodes", "colour", |row| {
            format!("{:?}", node_tint(NodeState::parse(&row["state"])))
        });
        ha_test_support::states::check("servers", "colour", |row| {
            format!("{:?}", server_tint(&row["state"]))
        });
    }
}
