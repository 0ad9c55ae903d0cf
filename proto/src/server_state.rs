//! Parses the status of a server, which the API carries as HAProxy's text.
//!
//! No other code reads that text. `tests/support/states/servers.txt` lists every state with its meaning
//! for each display and each wait.

use crate::control::{ServerStatus, Stats};
use crate::{AdminMode, STALE};
use std::fmt;

/// A status such as `UP 2/3` or `MAINT (via a/b)`. A known one displays as the text it came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerState<'a> {
    pub mode: ServerMode,
    pub detail: ServerDetail<'a>,
    /// The state is only the last known one.
    pub is_stale: bool,
}

/// The first word of a status. HAProxy defines these, so later releases add only details.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerMode {
    Up,
    /// The server has no check, and counts as up.
    Unchecked,
    /// The server is healthy, but is drained or has the weight 0.
    Drain,
    Down,
    Maintenance,
    Unknown,
}

/// What follows the first word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServerDetail<'a> {
    None,
    /// The latest checks contradict the mode, or are too few to confirm it: `2/3`.
    Changing(u32, u32),
    /// A user has overridden the checks.
    Forced,
    /// The server's agent check reported the mode.
    Agent,
    /// The server tracks this one, named as `BACKEND/SERVER`.
    Via(&'a str),
    Warmup,
    /// Its DNS name has never resolved.
    Unresolved,
    /// Its node has not joined the cluster.
    NotJoined,
    /// Direct mode cannot forward to it.
    Direct,
    /// A detail from a later release.
    Other(&'a str),
}

impl<'a> ServerState<'a> {
    pub const fn new(mode: ServerMode, detail: ServerDetail<'a>) -> Self {
        ServerState {
            mode,
            detail,
            is_stale: false,
        }
    }

    pub fn parse(status: &'a str) -> Self {
        use ServerMode::*;
        let current = status.strip_suffix(STALE);
        let text = current.unwrap_or(status);
        let known = [Up, Unchecked, Drain, Down, Maintenance]
            .into_iter()
            .find_map(|mode| match text.strip_prefix(mode.word())? {
                "" => Some((mode, ServerDetail::None)),
                rest => Some((mode, ServerDetail::parse(rest.strip_prefix(' ')?))),
            });
        let (mode, detail) = known.unwrap_or((Unknown, ServerDetail::None));
        ServerState {
            mode,
            detail,
            is_stale: current.is_some(),
        }
    }

    /// Whether the mode admits new clients.
    pub fn is_up(self) -> bool {
        matches!(self.mode, ServerMode::Up | ServerMode::Unchecked)
    }

    pub fn is_down(self) -> bool {
        self.mode == ServerMode::Down
    }

    pub fn is_in_maintenance(self) -> bool {
        self.mode == ServerMode::Maintenance
    }

    pub fn is_changing(self) -> bool {
        matches!(self.detail, ServerDetail::Changing(..))
    }

    /// Whether the server is down because its own checks are failing now.
    pub fn fails_its_checks(self) -> bool {
        self == ServerState::new(ServerMode::Down, ServerDetail::None)
    }
}

impl ServerMode {
    pub const fn word(self) -> &'static str {
        match self {
            Self::Up => "UP",
            Self::Unchecked => "no check",
            Self::Drain => "DRAIN",
            Self::Down => "DOWN",
            Self::Maintenance => "MAINT",
            Self::Unknown => "unknown",
        }
    }
}

const NAMED_DETAILS: [(ServerDetail<'static>, &str); 6] = [
    (ServerDetail::Forced, "(forced)"),
    (ServerDetail::Agent, "(agent)"),
    (ServerDetail::Warmup, "(warmup)"),
    (ServerDetail::Unresolved, "(resolution)"),
    (ServerDetail::NotJoined, "(not joined)"),
    (ServerDetail::Direct, "(direct)"),
];

impl<'a> ServerDetail<'a> {
    fn parse(text: &'a str) -> Self {
        let named = NAMED_DETAILS.iter().find(|(_, name)| *name == text);
        let via = || Some(Self::Via(text.strip_prefix("(via ")?.strip_suffix(')')?));
        let changing = || {
            let (count, limit) = text.split_once('/')?;
            Some(Self::Changing(count.parse().ok()?, limit.parse().ok()?))
        };
        named
            .map(|(detail, _)| *detail)
            .or_else(via)
            .or_else(changing)
            .unwrap_or(Self::Other(text))
    }
}

impl fmt::Display for ServerState<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.mode.word())?;
        match self.detail {
            ServerDetail::Changing(count, limit) => write!(f, " {count}/{limit}")?,
            ServerDetail::Via(server) => write!(f, " (via {server})")?,
            ServerDetail::Other(text) => write!(f, " {text}")?,
            detail => {
                if let Some((_, name)) = NAMED_DETAILS.iter().find(|(named, _)| *named == detail) {
                    write!(f, " {name}")?;
                }
            }
        }
        f.write_str(if self.is_stale { STALE } else { "" })
    }
}

impl ServerStatus {
    /// Returns `BACKEND/SERVER`, the server's name as a target.
    pub fn path(&self) -> String {
        format!("{}/{}", self.backend, self.server)
    }

    pub fn state(&self) -> ServerState<'_> {
        ServerState::parse(&self.status)
    }

    /// The effective mode, which may come from its node, its agent check or a tracked server.
    pub fn admin(&self) -> AdminMode {
        AdminMode::parse(&self.admin)
    }

    /// The mode that a user set for this server itself.
    pub fn own_admin(&self) -> AdminMode {
        AdminMode::parse(&self.own_admin)
    }

    /// Whether the server passes its checks, or has none, and is not drained or in maintenance.
    pub fn is_up(&self) -> bool {
        self.state().is_up()
    }

    /// Whether the server may get new clients, through every frontend of its backend.
    pub fn serves_clients(&self) -> bool {
        self.is_up() && self.direct_problem().is_none()
    }

    /// Whether the server is DOWN by design, because its backend has its `expected_up` servers.
    pub fn is_passive(&self) -> bool {
        self.role == "passive"
    }

    /// Whether the server has reached the state that it has in service, which ends a wait. A passive
    /// server and one with the weight 0 get there without serving clients.
    pub fn has_returned(&self) -> bool {
        let is_forwarded_to = self
            .direct
            .as_ref()
            .is_none_or(|d| d.phase == "active" && d.problem.is_empty());
        self.has_settled_health() && (is_forwarded_to || !self.is_up())
    }

    pub(crate) fn has_settled_health(&self) -> bool {
        if self.is_passive() {
            // During a warm-up, the last result may date from before the maintenance.
            return self.state().fails_its_checks()
                && self.admin() == AdminMode::Ready
                && !self.awaits_first_check();
        }
        let state = self.state();
        let has_weight_0 = state.mode == ServerMode::Drain && self.admin() == AdminMode::Ready;
        (state.is_up() || has_weight_0)
            && state.detail != ServerDetail::Warmup
            && !state.is_changing()
            && !state.is_stale
    }

    pub fn awaits_first_check(&self) -> bool {
        self.check == "INI"
    }

    /// Whether the server stays out when its machine returns: a user took it out or forced it down,
    /// or it tracks a server that is out of service.
    pub fn is_held_out(&self) -> bool {
        let state = self.state();
        self.own_admin().is_out()
            || matches!(
                (state.mode, state.detail),
                (ServerMode::Down, ServerDetail::Forced)
                    | (
                        ServerMode::Drain | ServerMode::Maintenance,
                        ServerDetail::Via(_)
                    )
            )
    }
}

impl Stats {
    /// The state of a server or backend. A frontend's is [`ServerMode::Unknown`].
    pub fn state(&self) -> ServerState<'_> {
        ServerState::parse(&self.status)
    }

    pub fn admin(&self) -> AdminMode {
        AdminMode::parse(&self.admin)
    }
}
