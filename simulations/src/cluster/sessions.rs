//! Long-lived sessions, which end by themselves, with the lease, or when the product closes them.

use super::invariants::drains;
use super::machine::Running;
use super::plan::Theme;
use super::scheduler::{self, WORLD, world_now};
use super::slots::Slot;
use super::trace;
use super::universe::{Universe, VIP};
use super::world::wall_of;
use ha_core::base::id::ServerId;
use ha_core::base::time::Instant;
use ha_core::control::action_runs::ActionReport;
use ha_core::control::cut_jobs::Job;
use ha_core::control::emptying::{OpenSession, Path, SessionState};
use ha_core::control::hooks::NodeDetails;
use ha_core::control::tickle::ClientConnection;
use ha_core::routing::close::CloseReason;
use ha_core::routing::view::ServerView;
use ha_core::state::trust::Credentials;
use ha_node::action_runs::ActionRuns;
use ha_node::environment::CarryOverHost;
use ha_node::environment::{Boxed, SelfCheck};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// Long-lived sessions per thousand.
const LASTING: u64 = 40;
/// Their duration in milliseconds.
const LASTS: (u64, u64) = (500, 20_000);
/// The duration of every session if servers have few slots.
const LASTS_IN_A_CROWD: (u64, u64) = (20, 300);
/// The polling interval in milliseconds. The view's channel would wake tasks in random order.
const POLL_MS: u64 = 50;

/// A process's open sessions per server.
#[derive(Default)]
pub struct Open {
    counts: Mutex<BTreeMap<ServerId, u32>>,
    /// Its cluster-wide actions, if the theme has any.
    pub turns: OnceLock<Arc<ActionRuns>>,
    /// The disk of its node.
    pub disk: OnceLock<super::disk::Disk>,
    /// Set in the theme `site`.
    pub host: OnceLock<Arc<super::site::Host>>,
    /// Planted bug: the results of actions are not reported.
    forgets: bool,
}

impl Open {
    pub fn new(forgets: bool) -> Arc<Open> {
        Arc::new(Open {
            forgets,
            ..Open::default()
        })
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<ServerId, u32>> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SelfCheck for Open {
    fn data_plane(&self) -> Boxed<Option<String>> {
        Box::pin(std::future::ready(None))
    }

    fn obstacle(&self) -> Option<String> {
        None
    }

    fn can_restart(&self) -> bool {
        !self.disk.get().is_some_and(super::disk::Disk::is_full)
    }

    fn sessions(&self) -> BTreeMap<ServerId, u32> {
        let mut counts = self.counts().clone();
        if let Some(host) = self.host.get() {
            for server in host.passed_servers() {
                *counts.entry(server).or_default() += 1;
            }
        }
        counts
    }

    fn owns_vip(&self) -> bool {
        self.host.get().is_some_and(|host| host.owns_vip())
    }

    fn open_sessions(&self) -> Vec<OpenSession> {
        if let Some(host) = self.host.get() {
            return host.open_sessions();
        }
        let counts = self.counts();
        let used = counts.iter().filter(|(_, count)| **count > 0);
        used.map(|(server, _)| job_at(*server)).collect()
    }

    fn close_idle(&self, connections: &BTreeSet<ClientConnection>) {
        self.host
            .get()
            .into_iter()
            .for_each(|host| host.close_idle(connections));
    }

    fn running_jobs(&self) -> Vec<Job> {
        self.host
            .get()
            .map_or_else(Vec::new, |host| host.running_jobs())
    }

    fn take_ended_jobs(&self) -> Vec<(Job, CloseReason)> {
        self.host
            .get()
            .map_or_else(Vec::new, |host| host.take_ended_jobs())
    }

    fn carry_over(&self) -> Option<Arc<dyn CarryOverHost>> {
        let host = self.host.get()?.clone();
        Some(host)
    }

    fn credentials(&self) -> Credentials {
        Credentials::default()
    }

    fn details(&self) -> NodeDetails {
        let mut runs = self
            .turns
            .get()
            .map_or_else(ActionReport::default, |t| t.report());
        if self.forgets {
            runs.turns.retain(|_, (_, ended)| ended.is_none());
        }
        NodeDetails {
            runs,
            ..NodeDetails::default()
        }
    }
}

/// Outside a site, no session is ever idle, so one job stands for all of a server's sessions.
fn job_at(server: ServerId) -> OpenSession {
    let client = SocketAddr::from((Ipv4Addr::from(server.0), 1));
    OpenSession {
        connection: ClientConnection::new((VIP, 1).into(), client),
        path: Path::Proxy,
        server: Some(server),
        began: Some(Instant::ZERO),
        state: SessionState::Job,
        bytes_in: 0,
        progress: world_now(),
    }
}

pub(super) struct Carried {
    open: Arc<Open>,
    server: ServerId,
}

impl Carried {
    pub(super) fn begin(open: Arc<Open>, server: ServerId) -> Self {
        *open.counts().entry(server).or_default() += 1;
        Carried { open, server }
    }
}

impl Drop for Carried {
    fn drop(&mut self) {
        if let Some(count) = self.open.counts().get_mut(&self.server) {
            *count = count.saturating_sub(1);
        }
    }
}

/// Keeps some forwarded sessions open for a while, with their slots. `closings` is the gate's
/// counter at the start of the session.
pub fn go_on(
    universe: &Arc<Universe>,
    me: usize,
    running: &Running,
    server: &ServerView,
    slot: Option<Slot>,
    closings: u64,
) {
    let crowded = universe.slots_each > 0;
    let Some(on) = server
        .address
        .and_then(|a| universe.node_with(a))
        .filter(|_| crowded || scheduler::happens(LASTING))
    else {
        return;
    };
    let (universe, running, server) = (universe.clone(), running.clone(), server.id);
    let (from, to) = if crowded { LASTS_IN_A_CROWD } else { LASTS };
    let lasts = scheduler::between(from, to) * 1_000_000;
    let carried = Carried::begin(running.open.clone(), server);
    scheduler::spawn_on(me, async move {
        let began = world_now();
        while world_now() < began + lasts {
            scheduler::world_ms(POLL_MS).await;
            let holds = running
                .vip_control
                .gate
                .is_open(Instant(scheduler::clock_of(me)))
                && running.vip_control.gate.closings() == closings;
            let served =
                universe.with(|s| s.nodes[on].powered && s.nodes[on].broken_since.is_none());
            let cut = running
                .view
                .borrow()
                .routes
                .server(server)
                .map(|(_, now)| now.cut);
            let (true, true, Some(cut)) = (holds, served, cut) else {
                break;
            };
            let (node, wall) = (universe.id_of(on), wall_of(WORLD));
            let age = (world_now() - began) / 1_000_000;
            let calm = universe.theme == Theme::Draining;
            universe.with(|s| {
                let ideal = &s.invariants.ideal;
                let outcome = match cut {
                    Some(cut) => drains::on_cut(ideal, node, cut, age, wall, calm),
                    // In other themes the log may stall for long.
                    None if calm => drains::on_going_on(ideal, node, wall, world_now()),
                    None => Ok(()),
                };
                s.check(outcome);
            });
            if let Some(cut) = cut {
                trace::note(&format!(
                    "a session of {age} ms to server {} was closed: {cut:?}",
                    server.0
                ));
                universe.with(|s| s.counts.add("sessions cut"));
                break;
            }
        }
        universe.with(|s| s.counts.add("long-lived sessions"));
        drop((carried, slot));
    });
}
