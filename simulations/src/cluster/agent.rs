//! The agent process of one node, assembled from the product's parts as in `ha-agent run`.

use super::actions;
use super::configuration;
use super::forgery;
use super::invariants::ideal::{RegisterKey, Value};
use super::invariants::replication;
use super::machine::Running;
use super::operator::within_patience;
use super::plan::Theme;
use super::planted::Planted;
use super::recover_alone;
use super::scheduler::{self, WORLD, world_now};
use super::segment::VipControl;
use super::sessions::Open;
use super::slots::Slots;
use super::tamper;
use super::timing;
use super::trace;
use super::universe::Universe;
use super::upgrade::{self, ACTIVATE_AFTER};
use super::world::{NodeWorld, node_now};
use ha_core::base::id::NodeId;
use ha_core::base::version::VersionRange;
use ha_core::control::controller::{ControllerSettings, LagPolicy};
use ha_core::control::lineage::StaleReason;
use ha_core::model::check::CheckKind;
use ha_core::model::{Member, Role};
use ha_core::state::command::{Command, StampedCommand};
use ha_node::Node;
use ha_node::bootstrap::create_cluster;
use ha_node::consensus::ConsensusSettings;
use ha_node::environment::{Addresses as _, ReleaseReason};
use ha_node::log_store::LogStore as _;
use ha_node::node::{NodeParts, NodeSettings, StartError};
use std::sync::Arc;
use std::time::Duration;

/// Low, so that a short run takes snapshots.
const SNAPSHOT_EVERY: u64 = 30;
/// Much shorter than in the product, so that a short run changes the voters often.
const STEADY_FOR: Duration = Duration::from_millis(1000);
const KNOCK_EVERY: Duration = Duration::from_millis(150);
/// The service manager's restart delay, in milliseconds.
pub const RESTART_AFTER: u64 = 1000;

/// Starts a node's agent unless it is running. With `founding`, it has no earlier lease grant to
/// wait out.
pub fn start(universe: &Arc<Universe>, node: usize, founding: bool) {
    let is_free = universe.with(|s| {
        s.nodes[node].powered = true;
        !std::mem::replace(&mut s.nodes[node].started, true)
    });
    if !is_free {
        return;
    }
    if universe.with(|s| s.nodes[node].fenced) || recover_alone::must_not_serve(universe, node) {
        return universe.kill(node);
    }
    let universe = universe.clone();
    scheduler::spawn_on(node, async move {
        let ended = run(universe.clone(), node, founding).await;
        trace::note(&format!(
            "node-{node} exited: {}",
            ended.unwrap_or_else(|e| e.to_string())
        ));
        // Restart it, as systemd does.
        scheduler::spawn_on(WORLD, async move {
            universe.kill(node);
            if universe.theme == Theme::Site {
                // An agent removes the address as it exits. The other themes show safety without that.
                universe.give_up(node);
            }
            scheduler::world_ms(RESTART_AFTER).await;
            if universe.with(|s| s.nodes[node].powered) {
                start(&universe, node, false);
            }
        });
    });
}

/// Runs until the node is fenced or consensus fails, and returns the reason.
async fn run(universe: Arc<Universe>, me: usize, founding: bool) -> std::io::Result<String> {
    let planted = universe.planted;
    let (disk, real_role, record_versions) = universe.with(|s| {
        let node = &s.nodes[me];
        (node.disk.clone(), node.role, node.program)
    });
    if let Some(why) = disk.refusal() {
        return Err(std::io::Error::other(why));
    }
    disk.reopen();
    let role = if planted == Planted::WitnessHolds {
        Role::Server
    } else {
        real_role
    };
    let vip_control = VipControl::new(me, &universe, planted);
    let world = Arc::new(NodeWorld {
        expiry_clock: Default::default(),
        me,
        id: universe.id_of(me),
        universe: universe.clone(),
        disk,
        vip_control: vip_control.clone(),
    });
    let watched = universe.clone();
    let parts = NodeParts::new(node_now)
        .with_event_filter(tamper::inbox(universe.clone(), me))
        .on_applied(move |consensus| watched.on_applied(me, consensus));
    let (view, binder) = (parts.view(), parts.binder());
    let open = Open::new(planted == Planted::DoneLost);
    open.disk.get_or_init(|| world.disk.clone());
    if let Some(host) = &vip_control.host {
        open.host.get_or_init(|| host.clone());
    }
    let settings = settings(&universe, me, role, record_versions, founding);
    universe.with(|s| s.invariants.versions.on_started(world.id, record_versions));
    let node = Node::start(parts, world.outside(), settings, open.clone())
        .await
        .map_err(|e| match e {
            StartError::Consensus(e) => {
                if e.kind() == std::io::ErrorKind::Unsupported {
                    universe.with(|s| s.counts.add("downgrades refused"));
                }
                e
            }
            e @ StartError::OtherCluster(_) => std::io::Error::other(e),
        })?;
    if universe.theme == Theme::Once || super::site::service_manager(&universe, me).is_some() {
        let turns = open
            .turns
            .get_or_init(|| actions::turns(me, &universe, &world));
        actions::begin(turns, &node, me, &universe, &world);
    }
    let node = Arc::new(node);
    let slots = Slots::of(&universe, view.clone());
    universe.with(|s| {
        s.nodes[me].running = Some(Running {
            node: Arc::downgrade(&node),
            consensus: node.consensus.clone(),
            driver: node.driver.clone(),
            view,
            binder,
            env: world.outside(),
            vip_control: vip_control.clone(),
            open: open.clone(),
            slots,
            clock: world.clone(),
        })
    });
    trace::note(&format!("node-{me} started"));
    let fenced = tokio::select! {
        biased;
        () = node.ended() => None,
        reason = node.consensus.history().fenced() => Some(reason),
    };
    if let Some(reason) = fenced {
        node.stop();
        vip_control.release(ReleaseReason::Ended, Box::new(|| {}));
        universe.with(|s| {
            s.nodes[me].fenced = true;
            // These scenarios know which node must be fenced.
            if !universe.theme.copies_machines() && universe.survivors.is_none() {
                s.check(Err(format!(
                    "fencing: node-{me} is not a copy but fenced itself: {reason}"
                )));
            }
        });
        if matches!(reason, StaleReason::Diverged { .. }) {
            node.consensus.surrender_vote().await;
        }
        return Ok(reason.to_string());
    }
    if node.consensus.versions().halted().is_some() {
        let noted = world.disk.active().ok().flatten();
        universe.with(|s| {
            let outcome = s.invariants.versions.on_halted(me, record_versions, noted);
            s.check(outcome);
        });
    }
    let why = node.consensus.failure().unwrap_or_default();
    if node.consensus.versions().halted().is_none() {
        let excused = world.disk.had_fault() || forgery::liar() == Some((me, world.id));
        universe.with(|s| s.check(replication::on_raft_stopped(me, &why, excused)));
    }
    Ok(format!("consensus has failed: {why}"))
}

fn settings(
    universe: &Arc<Universe>,
    me: usize,
    role: Role,
    record_versions: VersionRange,
    founding: bool,
) -> NodeSettings {
    let stored = timing::read(universe, me);
    let mut controller = ControllerSettings {
        voters_max: universe.voters_max(),
        activate_after: ACTIVATE_AFTER,
        steady_for: STEADY_FOR,
        ..ControllerSettings::of(universe.id_of(me), role, stored.timers.grant)
    };
    let (mut snapshot_every, mut ping_interval) = (SNAPSHOT_EVERY, KNOCK_EVERY);
    if universe.theme == Theme::Site {
        controller = ControllerSettings::of(universe.id_of(me), role, stored.timers.grant);
        snapshot_every = ha_node::consensus::SNAPSHOT_EVERY;
        ping_interval = ha_node::voter_ping::PING_INTERVAL;
    }
    if universe.planted == Planted::LeaseTooLong {
        controller.lease = Duration::from_millis(450);
    }
    NodeSettings {
        consensus: ConsensusSettings {
            me: universe.id_of(me),
            role,
            stored,
            bootstrapping: founding || universe.planted == Planted::NoWaitAfterRestart,
            record_versions,
            snapshot_every,
        },
        controller,
        timer_store: timing::store(universe, me),
        cluster: None,
        listen: universe.listen_of(me),
        agent_version: version_of(record_versions),
        ping_interval,
    }
}

fn version_of(record_versions: VersionRange) -> String {
    format!("0.{}", record_versions.max)
}

/// The member record of a machine, under its own ID or that of its replacement.
pub fn member_as(universe: &Universe, node: usize, id: NodeId) -> Member {
    let address = universe.address_of(node);
    let (role, record_versions) = universe.with(|s| (s.nodes[node].role, s.nodes[node].program));
    Member {
        id,
        name: format!("node-{node}"),
        listen: universe.listen_of(node),
        address,
        role,
        version: version_of(record_versions),
        record_versions,
        checks: CheckKind::known_set(),
    }
}

pub fn stamped(running: &Running, command: Command) -> StampedCommand {
    StampedCommand {
        at: running.consensus.read().clock,
        by: "operator".to_owned(),
        command,
        request: None,
    }
}

/// Creates the cluster on the first node and joins the others in turn.
pub async fn found(universe: &Arc<Universe>) -> Result<(), String> {
    start(universe, 1, true);
    let first = until_running(universe, 1).await;
    let (config, file) = configuration::of(universe, 1);
    let as_written = file.clone();
    let commands = vec![
        Command::Found {
            cluster_id: NodeId::from_random(7),
            timing: universe.initial_timing(),
            version: upgrade::initial(universe.theme).max,
        },
        Command::AddMember(member_as(universe, 1, universe.id_of(1))),
        Command::Configure {
            config,
            text: file,
            expect: None,
        },
    ];
    let (vip_control, disk, whole) = (
        first.vip_control.clone(),
        universe.with(|s| s.nodes[1].disk.clone()),
        universe.clone(),
    );
    let consensus = first.consensus.clone();
    let listen = universe.listen_of(1).to_string();
    let written = scheduler::spawn_on(1, async move {
        let world = NodeWorld {
            expiry_clock: Default::default(),
            me: 1,
            id: whole.id_of(1),
            universe: whole,
            disk,
            vip_control,
        };
        create_cluster(&world, &consensus, listen, "init", commands)
            .await
            .map_err(|e| e.to_string())
    });
    written.await.map_err(|e| e.to_string())??;
    universe.with(|s| {
        for (subject, value) in [
            (RegisterKey::Member(universe.id_of(1)), Value::Is(true)),
            (RegisterKey::Configuration, Value::Text(as_written)),
        ] {
            s.invariants
                .ideal
                .on_answered(world_now(), subject, &value, true);
        }
    });
    for node in 2..=universe.size() {
        start(universe, node, false);
        join_when_running(universe, node).await;
    }
    Ok(())
}

/// Joins a node once its agent is running.
pub async fn join_when_running(universe: &Arc<Universe>, node: usize) {
    until_running(universe, node).await;
    join(universe, node).await;
}

async fn until_running(universe: &Universe, node: usize) -> Running {
    loop {
        if let Some(running) = universe.running(node) {
            return running;
        }
        scheduler::world_ms(5).await;
    }
}

/// Adds a node and waits until it votes, or is a learner in a cluster with enough voters.
async fn join(universe: &Arc<Universe>, node: usize) {
    loop {
        scheduler::world_ms(20).await;
        // The machine may have been replaced.
        let id = universe.id_of(node);
        let Some((at, leader)) = universe.leader() else {
            continue;
        };
        let news = leader.consensus.raft_status();
        // A partitioned node may still act as leader, but only one with a quorum owns the VIP.
        let (steady, enough) = (
            universe.owner() == Some(at) && news.voters.len() == 1,
            // With automatic voter changes, a new node may have to wait for a free vote.
            !universe.voter_timeout().is_zero()
                || universe.site.is_some()
                || news
                    .voters
                    .iter()
                    .all(|set| set.len() >= universe.voters_max()),
        );
        // A known member keeps its record. The leader learns of a new version by itself.
        let known = leader.consensus.facts().members.get(&id).cloned();
        let listed = known.is_some();
        if steady
            && listed
            && (news.voters[0].contains(&id) || (enough && news.matched.contains_key(&id)))
        {
            return;
        }
        if listed && (news.learners.contains(&id) || news.votes(id)) {
            continue;
        }
        let member = known.unwrap_or_else(|| member_as(universe, node, id));
        // Another task may have added the replaced machine again just as it was removed.
        let facts = leader.consensus.facts();
        let before = facts.member_named(&member.name).map(|m| m.id);
        let before = before.filter(|other| *other != id);
        let (whole, listen) = (universe.clone(), universe.listen_of(node).to_string());
        let asked = scheduler::spawn_on(at, async move {
            if let Some(before) = before {
                let members = leader.members();
                members.remove(before, LagPolicy::IsForgiven).await.ok();
                let (about, gone) = (RegisterKey::Member(before), Value::Is(false));
                let remove = Command::RemoveMember(before);
                whole.submit_membership(about, gone, &leader, remove).await;
            }
            let known = whole
                .submit_membership(
                    RegisterKey::Member(id),
                    Value::Is(true),
                    &leader,
                    Command::AddMember(member),
                )
                .await
                .is_some_and(|answer| answer.is_ok());
            if known && !leader.consensus.raft_status().votes(id) {
                leader.consensus.add_learner(id, listen).await.ok();
            }
        });
        within_patience(asked).await;
    }
}
