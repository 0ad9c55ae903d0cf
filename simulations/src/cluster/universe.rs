//! The simulated world: machines, network, segment, invariants and counters.

pub use super::machine::{Node, Running, Service};
use super::state::State;
use super::survivors;

use super::Run;
use super::counts::Counts;
use super::direct::{Model, Variant};
use super::disk::Disk;
use super::invariants::{Invariants, replication};
use super::network::{LOSS, Network};
use super::plan::Theme;
use super::planted::Planted;
use super::runtime::NodeRuntime;
use super::scheduler::{self, world_now};
use super::segment::Segment;
use super::trace;
use super::tracked;
use super::upgrade;
use ha_core::base::hash::mix;
use ha_core::base::id::{NodeId, ServerId};
use ha_core::model::Timing;
use ha_core::model::{AdminState, Role};
use ha_core::state::placement;
use ha_node::consensus::Consensus;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Unix time at which every run begins, in milliseconds.
pub const EPOCH_MS: u64 = 1_800_000_000_000;
pub const CLIENTS: usize = 12;
pub const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 100));
const PORT: u16 = 7400;
const VOTER_TIMEOUT: Duration = Duration::from_millis(700);

pub struct Universe {
    state: Mutex<State>,
    ids: Mutex<Vec<NodeId>>,
    size: usize,
    pub planted: Planted,
    pub theme: Theme,
    /// Set in the theme `survivors`, and in a third of the runs of `stopped-upgrade`.
    pub survivors: Option<survivors::Setup>,
    /// Set in the theme `site`.
    pub site: Option<Arc<super::site::Setup>>,
    /// The failover timeout.
    pub failover_timeout: Duration,
    /// The `maxconn` of each server, or 0 for unlimited.
    pub slots_each: u32,
    /// Serialises the users' commands.
    pub command_lock: tokio::sync::Mutex<()>,
    /// Serialises stalls.
    pub stall_lock: tokio::sync::Mutex<()>,
    /// Serialises faults that destroy a disk or a majority.
    pub data_loss_lock: tokio::sync::Mutex<()>,
    calm: AtomicBool,
    pub evil: Mutex<Option<NodeId>>,
}

impl Universe {
    /// Creates the machines without starting their agents.
    pub fn new(run: &Run) -> Arc<Self> {
        let node = |i: usize| Node {
            role: run.role_of(i),
            powered: true,
            service: Service::Up,
            broken_since: None,
            disk: Disk::new(run.planted),
            program: upgrade::initial(run.theme),
            started: false,
            running: None,
            pre_voted: 0,
            inbox_full: false,
            moves: 0,
            host: (i <= run.nodes || run.theme == Theme::Direct).then_some(i),
            fenced: false,
        };
        let state = State {
            network: Network::default(),
            segment: Segment {
                neighbour: vec![None; CLIENTS],
                ..Segment::default()
            },
            direct: Model::new(Variant::of(run.seed), run.nodes + 2),
            nodes: (0..=run.nodes + 1).map(node).collect(),
            timers: Default::default(),
            site: Default::default(),
            has_forked: run.theme.copies_machines(),
            invariants: Invariants::default(),
            counts: Counts::default(),
            violation: None,
        };
        let ids = (0..=run.nodes + 1)
            .map(|i| NodeId::from_random(u128::from(mix(i as u64)) << 64 | i as u128))
            .collect();
        let (planted, theme) = (run.planted, run.theme);
        let universe = Arc::new(Universe {
            state: Mutex::new(state),
            ids: Mutex::new(ids),
            size: run.nodes,
            planted,
            theme,
            survivors: match theme {
                Theme::Survivors => Some(survivors::Setup::of(run)),
                Theme::StoppedUpgrade if run.seed % 3 == 1 => {
                    Some(survivors::Setup::with_fixed_voters(run))
                }
                _ => None,
            },
            site: (theme == Theme::Site).then(|| Arc::new(super::site::Setup::of(run))),
            failover_timeout: Duration::from_millis(run.failover_timeout),
            slots_each: match run.theme {
                Theme::Crowded => 2 + (mix(run.seed ^ 0x736c_6f74) % 3) as u32,
                _ => 0,
            },
            command_lock: tokio::sync::Mutex::default(),
            stall_lock: tokio::sync::Mutex::default(),
            data_loss_lock: tokio::sync::Mutex::default(),
            calm: AtomicBool::new(false),
            evil: Mutex::default(),
        });
        universe.with(|s| s.network.loss = universe.usual_loss());
        universe
    }

    /// Milliseconds by which the failover timeout exceeds the default. Time bounds grow by as much.
    pub fn extra_failover_ms(&self) -> u64 {
        (self.failover_timeout.as_millis() as u64).saturating_sub(super::FAILOVER_TIMEOUT)
    }

    /// The timing with which the cluster is created.
    pub fn initial_timing(&self) -> Timing {
        self.site.as_ref().map_or(Timing::Lan, |site| site.timing)
    }

    pub fn calm_down(&self) {
        self.calm.store(true, Ordering::Relaxed);
    }

    pub fn is_calm(&self) -> bool {
        self.calm.load(Ordering::Relaxed)
    }

    /// Background packet loss per thousand.
    pub fn usual_loss(&self) -> u64 {
        if matches!(
            self.theme,
            Theme::Quiet | Theme::Draining | Theme::Timing | Theme::Survivors | Theme::Site
        ) || self.theme.copies_machines()
        {
            0
        } else {
            LOSS
        }
    }

    /// Locks the state for the duration of `look`. Not reentrant.
    pub fn with<T>(&self, look: impl FnOnce(&mut State) -> T) -> T {
        look(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub fn size(&self) -> usize {
        self.size
    }

    /// A machine that is not a member and receives copies.
    pub fn spare(&self) -> usize {
        self.size + 1
    }

    /// Gives the spare machine the identity and disk of `node`, and the address of machine `host`.
    pub fn copy_to_spare(&self, node: usize, host: usize) {
        let (id, spare) = (self.id_of(node), self.spare());
        self.ids.lock().unwrap_or_else(PoisonError::into_inner)[spare] = id;
        self.with(|s| {
            s.nodes[spare].disk = s.nodes[node].disk.duplicate();
            s.nodes[spare].role = s.nodes[node].role;
            s.nodes[spare].host = Some(host);
        });
    }

    /// All nodes vote in clusters of up to seven, and five in larger ones.
    pub fn voters_max(&self) -> usize {
        if self.size <= 7 { self.size } else { 5 }
    }

    /// The time until a silent voter is demoted, or zero for never. Much shorter than in the
    /// product.
    pub fn voter_timeout(&self) -> Duration {
        match self.theme {
            Theme::Reverts
            | Theme::Clones
            | Theme::LastOfThree
            | Theme::Targets
            | Theme::OneWay => VOTER_TIMEOUT,
            _ if self.survivors.is_some_and(|setup| setup.changes_voters) => VOTER_TIMEOUT,
            _ => Duration::ZERO,
        }
    }

    /// The number of nodes that are not witnesses.
    pub fn servers(&self) -> usize {
        self.with(|s| {
            s.nodes
                .iter()
                .skip(1)
                .take(self.size)
                .filter(|n| n.role == Role::Server)
                .count()
        })
    }

    pub fn is_started(&self, node: usize) -> bool {
        self.with(|s| s.nodes[node].started)
    }

    pub fn id_of(&self, node: usize) -> NodeId {
        self.ids.lock().unwrap_or_else(PoisonError::into_inner)[node]
    }

    /// The ID that the node's replacement will have.
    pub fn next_id_of(&self, node: usize) -> NodeId {
        NodeId::from_random(
            u128::from(mix(self.id_of(node).0.as_u64_pair().0)) << 64 | node as u128,
        )
    }

    /// Gives a powered-off node an empty disk and a new ID.
    pub fn replace(&self, node: usize) {
        let new = self.next_id_of(node);
        self.ids.lock().unwrap_or_else(PoisonError::into_inner)[node] = new;
        self.with(|s| {
            (s.nodes[node].disk, s.nodes[node].pre_voted) = (Disk::new(self.planted), 0);
        });
        trace::note(&format!("node-{node} was replaced"));
    }

    pub fn address_of(&self, node: usize) -> IpAddr {
        let (moves, host) = self.with(|s| (s.nodes[node].moves, s.nodes[node].host));
        IpAddr::from([10, 0, 1 + moves, host.unwrap_or(0) as u8])
    }

    pub fn listen_of(&self, node: usize) -> SocketAddr {
        SocketAddr::new(self.address_of(node), PORT)
    }

    pub fn node_at(&self, listen: &str) -> Option<usize> {
        let listen: SocketAddr = listen.parse().ok()?;
        (1..=self.spare()).find(|n| self.listen_of(*n) == listen)
    }

    pub fn node_with(&self, address: IpAddr) -> Option<usize> {
        (1..=self.spare()).find(|n| self.address_of(*n) == address)
    }

    pub fn running(&self, node: usize) -> Option<Running> {
        self.with(|s| s.nodes[node].running.clone())
    }

    /// The unpaused leader with the highest term.
    pub fn leader(&self) -> Option<(usize, Running)> {
        let all: Vec<(usize, Running)> = (1..=self.size())
            .filter_map(|n| Some((n, self.running(n)?)))
            .collect();
        let leading = all.into_iter().filter(|(n, r)| {
            !scheduler::is_paused(*n)
                && r.consensus.raft_status().role == ha_core::control::controller::RaftRole::Leader
        });
        leading.max_by_key(|(_, r)| r.consensus.raft_status().term)
    }

    pub fn owner(&self) -> Option<usize> {
        self.with(|s| s.segment.owners().first().copied())
    }

    /// Checks the invariants after `me` has applied an entry.
    pub fn on_applied(&self, me: usize, consensus: &Consensus<NodeRuntime>) {
        if self.with(|s| s.has_forked) {
            return;
        }
        let applied = consensus.read();
        super::timing::on_applied(self, &applied.facts);
        if self.theme == Theme::Direct {
            Model::on_applied(self, applied.applied_index, &applied.facts, &applied.stick);
        }
        let placed = placement::all(&applied.facts).filter_map(|p| Some((p.id, p.node_id()?)));
        let (mut maintenance, mut draining) = (Vec::new(), Vec::new());
        let follow = |servers| tracked::with_followers(&applied.facts, servers);
        for (id, node) in placed {
            match applied.facts.effective_admin(id, Some(node)).state {
                AdminState::Maintenance => maintenance.push(id),
                AdminState::Drain => draining.push(id),
                AdminState::Ready => {}
            }
        }
        let forced = |id: ServerId| {
            let adjusted = applied.facts.adjusted.get(&id)?;
            Some(adjusted.forced.as_ref()?.up)
        };
        let down: Vec<_> = applied
            .facts
            .health
            .iter()
            .filter(|(id, h)| !h.up && forced(**id).is_none())
            .map(|(id, _)| *id)
            .collect();
        let servers = applied.facts.adjusted.keys().copied();
        let forced_down: Vec<_> = servers.filter(|id| forced(*id) == Some(false)).collect();
        let hash = applied
            .applied_index
            .is_multiple_of(replication::HASH_EVERY)
            .then(|| {
                let text = format!(
                    "{:?} {:?}",
                    applied.facts,
                    applied.stick.iter().collect::<Vec<_>>()
                );
                trace::fnv(trace::FNV, text.as_bytes())
            });
        self.with(|s| {
            let record_versions = consensus.versions().record_versions();
            let (index, versions) = (applied.applied_index, &mut s.invariants.versions);
            match versions.on_applied(me, record_versions, index, &applied.facts) {
                Ok(true) => s.counts.add("versions activated"),
                Ok(false) => {}
                Err(what) => s.check(Err(what)),
            }
            s.invariants.knowledge.on_applied(applied.applied_index);
            s.invariants.runs.on_applied(&applied.facts);
            s.invariants.service.on_applied(
                me,
                world_now(),
                &follow(maintenance),
                &follow(draining),
                &follow(down),
                &follow(forced_down),
            );
            s.check(replication::check_unique_members(me, &applied.facts));
            if let Some(hash) = hash {
                let outcome = s
                    .invariants
                    .same_state
                    .on_applied(me, applied.applied_index, hash);
                s.check(outcome);
            }
        });
    }

    /// Drops all agents. They refer back to the universe, so each run would leak otherwise.
    pub fn end(&self) {
        let ended: Vec<Running> = self.with(|s| {
            s.nodes
                .iter_mut()
                .filter_map(|n| n.running.take())
                .collect()
        });
        drop(ended);
    }

    /// Kills a node's agent. Its kernel and disk keep working.
    pub fn kill(&self, node: usize) {
        scheduler::crash(node);
        self.with(|s| {
            s.nodes[node].started = false;
            if let Some(running) = s.nodes[node].running.take() {
                s.invariants.slots.on_ended(running.slots.process());
            }
            s.invariants.service.on_ended(node);
            s.invariants.runs.on_killed(node);
            s.direct.on_agent_killed(node);
        });
    }

    /// Powers off a machine, which may lose unflushed writes.
    pub fn lose_power(&self, node: usize) {
        self.kill(node);
        let disk = self.with(|s| {
            s.nodes[node].powered = false;
            s.segment.answers_until.remove(&node);
            s.direct.on_power_loss(node);
            s.nodes[node].disk.clone()
        });
        let lost = disk.lose_power();
        if let Some(what) = disk.damage() {
            self.with(|s| s.check(Err(format!("durable: on the disk of node-{node} {what}"))));
        }
        trace::note(&format!("node-{node} lost power and {lost} writes"));
    }
}
