//! Finds the jobs that have ended unfinished, and keeps them until the leader has recorded them.
//!
//! ```text
//!   proxy --ended--> CutLedger --JobList--> CutLedger of every other member --leader--> CutJobs
//!     `--running------------------^                 |
//!                                                   `--> its sender falls silent: the running jobs are cut
//! ```
//!
//! Every member keeps the unrecorded jobs, because the node that has cut them is often about to stop.

#[cfg(test)]
mod tests;

use crate::base::id::{NodeId, ServerId};
use crate::base::network::Network;
use crate::base::time::{Instant, PAUSED_AFTER, Timestamp};
use crate::model::Protocol;
use crate::routing::close::CloseReason;
use crate::routing::jobs::{BULK_BYTES, SILENCE_MAX};
use crate::routing::view::Routes;
use crate::routing::waiting::has_worked;
use crate::state::cut_jobs::{CUT_JOBS_MAX, CutCause, CutJob, JobId};
use crate::state::{Facts, placement};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// One fault cuts its jobs within this time of each other, and gets one warning.
const GATHER_FOR: Duration = Duration::from_secs(3);
const GATHER_MAX: Duration = SILENCE_MAX;
/// Another VIP owner has named the jobs of a silent node by then.
const LIST_KEPT_FOR: Duration = SILENCE_MAX.saturating_mul(3);

/// A document that a proxy is delivering.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Job {
    pub id: JobId,
    pub client: IpAddr,
    pub local: SocketAddr,
    /// `None` until it is connected.
    pub server: Option<ServerId>,
    /// See [`CutJob::bytes`].
    pub bytes: u64,
}

/// What a node tells the other members about its jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobList {
    /// Differs for each start of the agent.
    pub run: u64,
    /// Orders the lists of one run.
    pub sequence: u64,
    pub running: Vec<Job>,
    /// The jobs that the sender's replicated state does not have yet.
    pub cut: Vec<CutJob>,
}

/// What a node knows when it names a job.
#[derive(Clone, Copy)]
pub struct Names<'a> {
    pub facts: &'a Facts,
    pub routes: &'a Routes,
    pub wall: Timestamp,
}

impl Names<'_> {
    /// Returns `None` for what a scanner has sent to a port that the site does not use.
    fn cut(&self, job: &Job, node: NodeId, cause: CutCause) -> Option<CutJob> {
        let frontend = self.routes.frontend_at(Protocol::Tcp, job.local);
        // Nothing is known of the ports of a wide range, so only a negotiated one counts as unused.
        let is_unused = frontend.is_some_and(|f| {
            (f.spec.is_standing(job.local.port()) || f.spec.negotiates_ports())
                && !has_worked(self.facts, self.routes, job.local)
        });
        if is_unused && job.server.is_none() && job.bytes < BULK_BYTES.into() {
            return None;
        }
        let history = self.facts.config.journal;
        let client = job.client.to_canonical();
        let prefix = if client.is_ipv4() {
            history.mask_v4
        } else {
            history.mask_v6
        };
        let server = job.server.and_then(|id| placement::of(self.facts, id));
        Some(CutJob {
            id: job.id,
            client: history.is_enabled().then(|| Network::of(client, prefix)),
            frontend: frontend.map_or_else(|| job.local.to_string(), |f| f.spec.name.clone()),
            port: job.local.port(),
            server: server.map(|place| place.name()).unwrap_or_default(),
            node: self.facts.node_name(node),
            at: self.wall,
            bytes: job.bytes,
            cause,
            event: 0,
        })
    }
}

/// Why a session's end cuts its job. `None`: the client has finished, or has given up by itself.
pub const fn cause_of(reason: CloseReason) -> Option<CutCause> {
    use CloseReason::*;
    Some(match reason {
        Finished | Idle | ClientAbort | ClientGone | ClientTimeout => return None,
        NoProxyHeader | TooManyOfClient | BadRequest | RequestTimeout | AgentsPort => return None,
        ServerAbort | ServerTimeout | ServerDown | BadAnswer => CutCause::ServerLost,
        NoServer | ConnectFailed | QueueTimeout | QueueFull | Resources | Internal => {
            CutCause::NoServer
        }
        LeaseEnded => CutCause::VipLost,
        Shutdown => CutCause::Stop,
        Maintenance => CutCause::Maintenance,
        Drained => CutCause::Deadline,
        Killed => CutCause::User,
        NoFrontend | ActiveServerUp | ServerInactive => CutCause::Rerouted,
    })
}

/// The last list of another node.
#[derive(Debug)]
struct PeerJobs {
    run: u64,
    sequence: u64,
    running: Vec<Job>,
    heard_at: Timestamp,
    /// For how much of its silence this node would have heard it.
    missed_for: Duration,
    /// For how much of it another node has had to judge that.
    ignored_for: Duration,
    counted_until: Instant,
}

/// What a node's silence means to this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Silence {
    /// Its jobs are lost: this node answers for the VIP, or it leads again and sends no list.
    Telling,
    /// A third node owns the VIP, and judges.
    LeftToOwner,
    /// No node is known to own the VIP, so the jobs may only be paused.
    Unexplained,
}

#[derive(Debug, Default)]
pub struct CutLedger {
    peers: BTreeMap<NodeId, PeerJobs>,
    unrecorded: Vec<CutJob>,
    /// When the first and the last of them were added.
    added: Option<(Instant, Instant)>,
}

impl CutLedger {
    /// Notes the jobs that this node's proxy has ended. A stopping agent releases the VIP itself.
    pub fn on_ended(
        &mut self,
        now: Instant,
        names: Names<'_>,
        me: NodeId,
        ended: &[(Job, CloseReason)],
        is_stopping: bool,
    ) {
        let mut cut = Vec::new();
        for (job, reason) in ended {
            let cause = match cause_of(*reason) {
                Some(CutCause::VipLost) if is_stopping => CutCause::Stop,
                Some(cause) => cause,
                None => continue,
            };
            cut.extend(names.cut(job, me, cause));
        }
        self.add(now, names.facts, cut);
    }

    /// Takes the list of another node. A list of a new run shows that the last run's jobs are lost.
    pub fn receive(&mut self, now: Instant, names: Names<'_>, from: NodeId, mut list: JobList) {
        // The sender knows the cause better than a guess from its earlier list.
        self.add(now, names.facts, list.cut);
        match self.peers.get(&from) {
            Some(known) if known.run != list.run => self.give_up(now, names, from),
            Some(known) if known.sequence > list.sequence => return,
            _ => {}
        }
        list.running.truncate(CUT_JOBS_MAX);
        let jobs = PeerJobs {
            run: list.run,
            sequence: list.sequence,
            running: list.running,
            heard_at: names.wall,
            missed_for: Duration::ZERO,
            ignored_for: Duration::ZERO,
            counted_until: now,
        };
        self.peers.insert(from, jobs);
    }

    /// The nodes whose last list had running jobs. They repeat such a list every second.
    pub fn busy_peers(&self) -> Vec<NodeId> {
        let busy = self
            .peers
            .iter()
            .filter(|(_, peer)| !peer.running.is_empty());
        busy.map(|(node, _)| *node).collect()
    }

    /// Names the jobs of a node that has been silent for longer than a freeze.
    pub fn follow_silence(
        &mut self,
        now: Instant,
        names: Names<'_>,
        node: NodeId,
        silence: Silence,
    ) {
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        // This node's own pause is no silence of the other.
        let step = now.saturating_since(peer.counted_until).min(PAUSED_AFTER);
        peer.counted_until = now;
        match silence {
            Silence::Telling => peer.missed_for += step,
            Silence::LeftToOwner => peer.ignored_for += step,
            Silence::Unexplained => {}
        }
        if peer.missed_for >= SILENCE_MAX {
            self.give_up(now, names, node);
        } else if peer.ignored_for >= LIST_KEPT_FOR {
            peer.running.clear();
        }
    }

    fn give_up(&mut self, now: Instant, names: Names<'_>, node: NodeId) {
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        let names = Names {
            wall: peer.heard_at,
            ..names
        };
        let running = std::mem::take(&mut peer.running);
        let cut = running
            .iter()
            .filter_map(|job| names.cut(job, node, CutCause::NodeLost));
        self.add(now, names.facts, cut.collect());
    }

    /// Adds the jobs that are new. Beyond the limit of the record, they are not named.
    pub fn add(&mut self, now: Instant, facts: &Facts, cut: Vec<CutJob>) {
        if cut.is_empty() {
            return;
        }
        self.forget_recorded(facts);
        let known = self.unrecorded.len();
        self.unrecorded.extend(cut);
        facts.cut_jobs.keep_unknown(&mut self.unrecorded);
        self.unrecorded.truncate(CUT_JOBS_MAX);
        if self.unrecorded.len() > known {
            let first = self.added.map_or(now, |(first, _)| first);
            self.added = Some((first, now));
        }
    }

    pub fn forget_recorded(&mut self, facts: &Facts) {
        facts.cut_jobs.keep_unknown(&mut self.unrecorded);
        self.added.take_if(|_| self.unrecorded.is_empty());
    }

    pub fn unrecorded(&self) -> &[CutJob] {
        &self.unrecorded
    }

    /// Whether the leader should record the jobs now, instead of waiting for more of the same fault.
    pub fn is_due(&self, now: Instant) -> bool {
        let added = self.added;
        added.is_some_and(|(first, last)| now >= last + GATHER_FOR || now >= first + GATHER_MAX)
    }
}
