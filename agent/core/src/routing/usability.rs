//! Answers whether a server can take a client. Routing, the guards and every display use this answer.

use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::model::{AdminState, StickyPolicy};
use crate::routing::view::{ClientKind, Routes, ServerView};
use crate::state::overlay::Liveness;
use std::collections::BTreeMap;

/// Which clients a server can take, and why no others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usability {
    /// Nothing is known against it.
    Serving,
    /// It may have restarted unreported, so new clients prefer other servers.
    MayBeCold,
    /// Its node is unreachable and no probe has a result, so new clients prefer other servers.
    Suspect,
    /// Its latest check or connect has failed. As in HAProxy, clients try it until the verdict.
    Failing,
    /// It accepts requests and answers none. With `avoid_hung` it is only a last resort.
    Hung,
    /// It answers no probe, and is only a last resort.
    Silent,
    /// Direct mode cannot forward to it. The proxy may still connect.
    DirectFault,
    /// It is drained or has the weight 0, and takes only its sticky clients.
    StickyOnly,
    /// It passes its checks, and gets clients after its warm-up.
    Warming,
    Down,
    /// It is in maintenance, or its drain moves its sticky clients.
    TakenOut,
    /// Its machine is shutting down, so its clients move.
    Restarting,
}

impl Usability {
    /// The words of the API.
    const WORDS: [(Self, &str); 12] = [
        (Self::Serving, "serving"),
        (Self::MayBeCold, "may-be-cold"),
        (Self::Suspect, "suspect"),
        (Self::Failing, "failing"),
        (Self::Hung, "hung"),
        (Self::Silent, "silent"),
        (Self::DirectFault, "direct-fault"),
        (Self::StickyOnly, "sticky-only"),
        (Self::Warming, "warming"),
        (Self::Down, "down"),
        (Self::TakenOut, "taken-out"),
        (Self::Restarting, "restarting"),
    ];

    /// Whether it would serve a new client. Missing evidence does not count against it.
    pub const fn works(self) -> bool {
        matches!(self, Self::Serving | Self::MayBeCold | Self::Suspect)
    }

    /// Whether it is up by its checks, although its clients fail.
    pub const fn fails(self) -> bool {
        matches!(
            self,
            Self::Failing | Self::Hung | Self::Silent | Self::DirectFault
        )
    }

    /// The answer for a refusal or a wait. A hang that is not enforced is only reported.
    pub const fn for_guards(self, is_hang_enforced: bool) -> Usability {
        match self {
            Self::Hung if !is_hang_enforced => Self::Serving,
            other => other,
        }
    }

    pub fn word(self) -> &'static str {
        let found = Self::WORDS.iter().find(|(known, _)| *known == self);
        found.map_or("", |(_, word)| word)
    }

    pub fn from_word(word: &str) -> Option<Usability> {
        Some(Self::WORDS.iter().find(|(_, known)| *known == word)?.0)
    }
}

impl ServerView {
    pub fn usability(&self) -> Usability {
        match self.admin {
            AdminState::Maintenance => Usability::TakenOut,
            _ if !self.up && self.warms => Usability::Warming,
            _ if !self.up || self.address.is_none() => Usability::Down,
            AdminState::Drain if self.sticky == StickyPolicy::Move => Usability::TakenOut,
            AdminState::Drain if self.cut.is_some() => Usability::TakenOut,
            _ if self.restarting => Usability::Restarting,
            _ if self.is_silent() => Usability::Silent,
            _ if self.is_draining() => Usability::StickyOnly,
            _ if self.failing => Usability::Failing,
            _ if self.has_direct_fault => Usability::DirectFault,
            _ if self.hang.is_some() => Usability::Hung,
            _ if self.is_suspect() => Usability::Suspect,
            _ if self.liveness == Liveness::MayBeCold => Usability::MayBeCold,
            _ => Usability::Serving,
        }
    }

    fn is_draining(&self) -> bool {
        self.admin == AdminState::Drain || self.share == 0
    }

    /// Whether a session of such a client may try the server, if only as a last resort.
    pub fn accepts(&self, who: ClientKind) -> bool {
        let is_admitted = match self.usability() {
            Usability::Warming | Usability::Down | Usability::TakenOut | Usability::Restarting => {
                false
            }
            _ => who == ClientKind::Bound || !self.is_draining(),
        };
        // A usable spare gets no client while the servers that it stands in for are usable too.
        let is_in_reserve = self.substitute.is_some_and(|link| !link.now)
            || (self.reclaimed && who == ClientKind::Bound);
        is_admitted && !is_in_reserve && self.cut.is_none()
    }

    /// The answer for a refusal or a wait. See [`Usability::for_guards`].
    pub fn enforced_usability(&self) -> Usability {
        let is_hang_enforced = self.hang.as_ref().is_some_and(|hang| hang.is_enforced);
        self.usability().for_guards(is_hang_enforced)
    }

    /// Whether the clients of another server would be served here.
    pub fn can_stand_in(&self) -> bool {
        self.accepts(ClientKind::New) && self.enforced_usability().works()
    }

    /// Since when new connections avoid it because it hangs.
    pub fn avoided_since(&self) -> Option<Instant> {
        self.hang.as_ref()?.avoided_since
    }

    pub fn is_suspect(&self) -> bool {
        self.liveness >= Liveness::Suspect
    }

    pub fn is_silent(&self) -> bool {
        self.liveness >= Liveness::Silent
    }
}

impl Routes {
    pub fn usabilities(&self) -> BTreeMap<ServerId, Usability> {
        let servers = self.backends.iter().flat_map(|b| &b.servers);
        servers.map(|s| (s.id, s.usability())).collect()
    }
}
