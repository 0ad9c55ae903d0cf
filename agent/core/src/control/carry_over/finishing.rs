//! Decides what a former owner lists, and when it resets the rest.

use super::misdirection::NetworkWatch;
use super::{
    CARRIED_MAX, Connections, EVENT_KIND, FINISH_MAX, LIST_WAIT, PERMIT, Remainder, check_cluster,
};
use crate::base::id::NodeId;
use crate::base::time::{Instant, Timestamp};
use crate::control::tickle::ClientConnection;
use crate::model::AdminState;
use crate::routing::gate::PAUSE_MAX;
use crate::routing::jobs::SILENCE_MAX;
use crate::state::Facts;
use crate::state::command::{Command, DrainEnd};
use crate::state::direct::Mac;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// How long a connection without a session stays listed, for its handshake or its last ACK.
const LINGER: Duration = Duration::from_secs(1);
/// The longest silence of a connection that a pause and the retransmission after it explain.
const INTERRUPTION_MAX: Duration = SILENCE_MAX.saturating_mul(2);

/// Why a former owner stops finishing its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FinishEnd {
    #[error("all connections have ended")]
    Done,
    #[error("an hour has passed, and no job remains")]
    TimeLimit,
    #[error("the drain of this node has reached its deadline")]
    Deadline,
    #[error("this node is in maintenance, and no job remains")]
    Maintenance,
    #[error("no VIP owner has answered")]
    NoOwner,
    #[error(
        "the network still sends new connections to this node; if that happens at every move, set on_move = \"reset\""
    )]
    Misdirected,
    #[error("the configuration no longer allows them")]
    TurnedOff,
    #[error("the agent is stopping")]
    Stop,
}

impl FinishEnd {
    /// The event for an end that shows a fault of the network. Its time tells it from a repetition.
    pub fn event(self, facts: &Facts, me: NodeId, at: Timestamp) -> Option<Command> {
        (self == FinishEnd::Misdirected).then(|| Command::Note {
            kind: EVENT_KIND.to_owned(),
            text: format!(
                "former VIP owner {} reset its connections at {at}, because {self}",
                facts.node_name(me)
            ),
        })
    }
}

/// When the proxy last had a connection, and when it last took it for a job.
#[derive(Clone, Copy, Debug)]
struct Seen {
    open_at: Instant,
    job_at: Option<Instant>,
}

/// The state of a former owner, from one move until its last connection ends.
#[derive(Debug)]
pub struct Finishing {
    began: Instant,
    macs: BTreeMap<IpAddr, Mac>,
    seen: BTreeMap<ClientConnection, Seen>,
    has_jobs: bool,
    /// The last owner that has answered.
    owner: Option<(NodeId, NetworkWatch)>,
    heard_at: Instant,
    /// When TCP has repeated the segments that the last pause has lost.
    recovered_at: Instant,
}

impl Finishing {
    /// `open` are the proxy's connections.
    pub fn new(now: Instant, facts: &Facts, remainder: Remainder, open: &Connections) -> Finishing {
        let Remainder {
            macs,
            mut connections,
        } = remainder;
        connections.retain(|c| !open.contains_key(c) && c.is_proxied(&facts.config));
        connections.extend(open.keys());
        connections.retain(|c| macs.contains_key(&c.vip.ip()));
        let is_job = |c: &ClientConnection| open.get(c).copied().flatten().map(|s| s.is_job);
        connections.sort_by_cached_key(|c| std::cmp::Reverse(is_job(c)));
        connections.truncate(CARRIED_MAX);
        let seen = Seen {
            open_at: now,
            job_at: None,
        };
        Finishing {
            began: now,
            macs,
            seen: connections.into_iter().map(|c| (c, seen)).collect(),
            has_jobs: true,
            owner: None,
            heard_at: now,
            recovered_at: now,
        }
    }

    /// After a pause, a job may look idle until TCP retransmits. The connections have paused if the
    /// loss of the VIPs was an accident, or if this node has been frozen since it dropped them.
    pub fn allow_for_pause(&mut self, dropped_at: Instant, is_accident: bool) {
        if is_accident || self.began >= dropped_at + LIST_WAIT {
            self.recovered_at = self.began + SILENCE_MAX;
        }
    }

    pub const fn macs(&self) -> &BTreeMap<IpAddr, Mac> {
        &self.macs
    }

    pub const fn has_jobs(&self) -> bool {
        self.has_jobs
    }

    /// Whether the connections have had their hour.
    pub fn is_overdue(&self, now: Instant) -> bool {
        now >= self.began + FINISH_MAX
    }

    /// The connections for the next list. It never gains one.
    ///
    /// A pause of this node or of the network makes a small job look idle, and delays the last
    /// segments of a closed one. Both therefore stay as they were listed until it is over.
    pub fn list(&mut self, now: Instant, open: &Connections) -> Connections {
        let heard_at = self.heard_at;
        let is_paused = now >= heard_at + LIST_WAIT || now < self.recovered_at;
        // A pause that has just begun shows only in the missing reply to the list of that time.
        let is_interrupted =
            |at: Instant| (is_paused || heard_at < at) && now < at + INTERRUPTION_MAX;
        let mut listed = Connections::new();
        self.seen.retain(|connection, seen| {
            if open.contains_key(connection) {
                seen.open_at = now;
            } else if now >= seen.open_at + LINGER && !is_interrupted(seen.open_at) {
                return false;
            }
            let mut session = open.get(connection).copied().flatten();
            if let Some(session) = &mut session {
                let earlier = seen.job_at.filter(|at| is_interrupted(*at));
                seen.job_at = session.is_job.then_some(now).or(earlier);
                session.is_job = seen.job_at.is_some();
            }
            listed.insert(*connection, session);
            true
        });
        self.has_jobs = listed.values().flatten().any(|session| session.is_job);
        listed
    }

    /// Records an owner's reply to the list that was `sent` then. Returns until when this node may send.
    pub fn on_owner(&mut self, owner: NodeId, sent: Instant) -> Instant {
        let gap = sent.saturating_since(self.heard_at);
        let is_known = matches!(self.owner, Some((known, _)) if known == owner);
        if !is_known || gap > PERMIT {
            self.owner = Some((owner, NetworkWatch::new(sent)));
        }
        if gap >= LIST_WAIT {
            // TCP doubles its timeout, so the next retransmission can take as long again.
            self.recovered_at = self.recovered_at.max(sent + gap + LINGER);
        }
        self.heard_at = self.heard_at.max(sent);
        self.heard_at + PERMIT
    }

    /// `misdirected_since` is [`MisdirectedClients::since`](super::MisdirectedClients::since).
    pub fn end(
        &mut self,
        now: Instant,
        facts: &Facts,
        me: NodeId,
        misdirected_since: Option<Instant>,
    ) -> Option<FinishEnd> {
        let admin = facts.node_admin.get(&me);
        let maintenance = admin.filter(|record| record.state == AdminState::Maintenance);
        let is_draining = facts.is_being_emptied(me);
        if self.seen.is_empty() {
            Some(FinishEnd::Done)
        } else if check_cluster(facts).is_err() {
            Some(FinishEnd::TurnedOff)
        } else if maintenance.is_some_and(|record| record.ended == Some(DrainEnd::Deadline)) {
            Some(FinishEnd::Deadline)
        } else if maintenance.is_some() && !self.has_jobs && now >= self.began + LINGER {
            Some(FinishEnd::Maintenance)
        } else if self.is_overdue(now) && !is_draining && !self.has_jobs {
            Some(FinishEnd::TimeLimit)
        } else if now >= self.heard_at + PERMIT + PAUSE_MAX {
            Some(FinishEnd::NoOwner)
        } else if let Some((_, network)) = &mut self.owner
            && network.misdirects(now, misdirected_since)
        {
            Some(FinishEnd::Misdirected)
        } else {
            None
        }
    }
}
