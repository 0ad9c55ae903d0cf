//! Tests of the shares, the idle times and the end of a rebalancing.

use super::*;
use crate::base::hash::mix;
use crate::base::network::Network;
use crate::model::check::CheckKind;
use crate::model::testing::{backend, check, config, frontend, server};
use crate::model::{
    AdminState, Backend, Balance, ClusterConfig, ForwardMode, Group, GroupBalance, GroupMember,
    Persistence,
};
use crate::routing::spread::Refusal;
use crate::state::ClusterState;
use crate::state::command::AdminTarget;
use crate::state::rebalancing::RebalanceOrder;
use crate::testing::{apply, apply_at, at_ms, binding, configure, set_admin, three_members};

const IDLE: u64 = 300;

fn sticky(name: &str, nodes: &[u8]) -> Backend {
    Backend {
        persistence: Some(Persistence {
            table: "t".into(),
            ..Persistence::default()
        }),
        check: Some(check(CheckKind::Icmp)),
        ..backend(name, nodes.iter().copied().map(server).collect())
    }
}

/// The `number`th of the devices that begin on a node.
fn device(node: u8, number: usize) -> IpAddr {
    [10, node, (number >> 8) as u8, number as u8].into()
}

struct Site {
    state: ClusterState,
    overlay: Overlay,
    planner: Planner,
    busy: BTreeSet<IpAddr>,
    idle: Vec<OpenSession>,
    closes_idle: bool,
    seconds: u64,
    moved: usize,
}

impl Site {
    /// Has the backend `a` on three nodes, unless `change` says otherwise.
    fn new(devices: [usize; 3], change: impl FnOnce(&mut ClusterConfig)) -> Site {
        let mut config = config(vec![sticky("a", &[1, 2, 3])]);
        (config.frontends, config.bindings_max) = (vec![frontend("a", "a", 1)], 100_000);
        change(&mut config);
        let mut state = three_members();
        let facts = apply(&mut state, configure(config));
        for (node, count) in (1..).zip(devices) {
            let (_, id) = facts
                .server_ids
                .iter()
                .rfind(|((_, s), _)| *s == format!("s{node}"))
                .unwrap();
            let bind = |n| {
                (
                    StickKey {
                        table: "t".into(),
                        client: device(node, n),
                    },
                    binding(*id, node, Timestamp(1), 200_000),
                )
            };
            apply(&mut state, Command::Bind((0..count).map(bind).collect()));
        }
        Site {
            state,
            overlay: Overlay::default(),
            planner: Planner::default(),
            busy: BTreeSet::new(),
            idle: Vec::new(),
            closes_idle: false,
            seconds: 1,
            moved: 0,
        }
    }

    fn id(&self, backend: &str, node: u8) -> ServerId {
        self.state
            .facts
            .server_id(backend, &format!("s{node}"))
            .unwrap()
    }

    fn drain(&mut self, backend: &str, node: u8) {
        let target = AdminTarget::Servers(vec![self.id(backend, node)]);
        apply(&mut self.state, set_admin(target, AdminState::Drain, false));
    }

    fn spread(&self) -> Spread {
        Spread::of_all(
            &self.state.facts,
            &self.overlay,
            self.state.stick.table(),
            Timestamp(self.seconds * 1000),
        )
        .remove(0)
    }

    fn start(&mut self, idle: u64) {
        let order = RebalanceOrder {
            idle: Duration::from_secs(idle),
            servers: self.spread().servers_in_service(),
            closes_idle: self.closes_idle,
        };
        apply_at(
            &mut self.state,
            Timestamp(self.seconds * 1000),
            Command::Rebalance([("t".to_owned(), order)].into()),
        );
        self.round_after(0);
    }

    fn round_after(&mut self, seconds: u64) -> Remaining {
        self.seconds += seconds;
        let mut decided = self.planner.decide(&Round {
            facts: &self.state.facts,
            overlay: &self.overlay,
            stick: self.state.stick.table(),
            busy: &self.busy,
            idle: &self.idle,
            now: at_ms(self.seconds * 1000),
            wall: Timestamp(self.seconds * 1000),
        });
        self.moved += decided.moves.len();
        self.idle
            .retain(|session| !decided.closing.contains(&session.connection));
        for command in decided
            .ends
            .into_iter()
            .chain([Command::Bind(decided.moves)])
        {
            apply(&mut self.state, command);
        }
        decided.remaining.remove("t").unwrap_or_default()
    }

    fn rebalance(&mut self) -> [usize; 3] {
        self.start(IDLE);
        self.round_after(IDLE);
        self.round_after(1);
        self.hosts()
    }

    fn hosts(&self) -> [usize; 3] {
        [1, 2, 3].map(|n| {
            self.state
                .stick
                .table()
                .iter()
                .filter(|(_, e)| e.host == IpAddr::from([10, 0, 0, n]))
                .count()
        })
    }

    fn end(&self) -> Option<RebalanceEnd> {
        self.state.facts.rebalancings["t"].end
    }
}

fn second_backend(nodes: &[u8]) -> impl FnOnce(&mut ClusterConfig) {
    move |config| {
        config.backends.push(sticky("b", nodes));
        config.frontends.push(frontend("b", "b", 2));
    }
}

#[test]
fn no_spread_within_one_device_of_the_shares_needs_fewer_moves() {
    for seed in 0..200 {
        let draw = |question: u64, below: u64| (mix(mix(seed) ^ question) % below) as usize;
        let (before, weights) = (
            [0, 1, 2].map(|i| draw(i, 15)),
            [3, 4, 5].map(|i| 1 + draw(i, 4)),
        );
        let mut site = Site::new(before, |c| {
            (0..3).for_each(|i| c.backends[0].servers[i].weight = weights[i] as u16)
        });
        let (total, sum) = (before.iter().sum::<usize>(), weights.iter().sum::<usize>());
        let is_fair = |after: &[usize; 3]| {
            (0..3).all(|i| (after[i] * sum).abs_diff(total * weights[i]) < sum)
        };
        let all = (0..=total).flat_map(|a| (0..=total - a).map(move |b| [a, b, total - a - b]));
        let fewest = all
            .filter(is_fair)
            .map(|after| (0..3).map(|i| before[i].saturating_sub(after[i])).sum())
            .min();
        assert_eq!(Some(site.spread().plan().moves), fewest, "seed {seed}");
        assert!(is_fair(&site.rebalance()), "seed {seed}");
        assert_eq!(
            (Some(site.moved), site.end()),
            (fewest, Some(RebalanceEnd::Complete)),
            "seed {seed}"
        );
    }
}

#[test]
fn only_a_clear_difference_is_uneven() {
    for (devices, is_uneven) in [
        ([19, 11, 0], true),
        ([12, 10, 8], false),
        ([2, 0, 0], false),
        ([110, 100, 90], false),
    ] {
        assert_eq!(
            Site::new(devices, |_| {}).spread().plan().is_uneven,
            is_uneven,
            "{devices:?}"
        );
    }
}

#[test]
fn a_connection_restarts_the_idle_time_and_the_suggested_one_suffices() {
    let mut site = Site::new([3, 0, 0], |_| {});
    site.busy = [device(1, 0)].into();
    site.start(IDLE);
    assert!(site.round_after(IDLE - 1).is_early);
    site.busy.extend([device(1, 1), device(1, 2)]);
    let remaining = site.round_after(1);
    assert!(!remaining.is_early);
    assert_eq!(
        BTreeSet::from_iter(remaining.named.iter().map(|c| c.client)),
        [device(1, 1), device(1, 2)].into()
    );
    site.busy = [device(1, 0)].into();
    site.round_after(1);
    site.round_after(IDLE - 1);
    assert_eq!(site.moved, 0);
    site.start(remaining.suggested_idle.unwrap().as_secs());
    assert_eq!(site.hosts(), [1, 1, 1]);
    assert!(
        site.state
            .stick
            .table()
            .iter()
            .all(|(_, e)| e.used_at == Timestamp(1))
    );
}

#[test]
fn the_odd_device_stays_where_nobody_pauses() {
    for (node, after) in [(1, [2, 1, 1]), (2, [1, 2, 1])] {
        let mut site = Site::new([2, 2, 0], |_| {});
        site.busy = [device(node, 0), device(node, 1)].into();
        assert_eq!(
            (site.rebalance(), site.end()),
            (after, Some(RebalanceEnd::Complete))
        );
    }
}

#[test]
fn one_connection_holds_its_whole_network() {
    let mut site = Site::new([0, 0, 1], |c| {
        c.backends[0].servers[2].backup = true;
        c.backends[0].persistence.as_mut().unwrap().mask_v4 = 24;
    });
    site.busy = [device(3, 77)].into();
    assert_eq!(site.rebalance(), [0, 0, 1]);
    let mut moves = Vec::from_iter(
        site.state
            .stick
            .table()
            .iter()
            .map(|(k, e)| (k.clone(), *e)),
    );
    spare_arrivals(&mut moves, &site.state.facts, &site.busy);
    assert_eq!(moves, []);
    // A network that pauses is not always connected, so the rebalancing goes on waiting for it.
    let busy = std::mem::take(&mut site.busy);
    site.round_after(1);
    site.busy = busy;
    site.round_after(24 * 3600);
    assert_eq!(site.end(), Some(RebalanceEnd::Expired));
}

#[test]
fn pins_drains_and_backup_servers_are_respected() {
    let mut site = Site::new([9, 6, 0], second_backend(&[1, 2, 3]));
    let pin = Command::Pin {
        clients: Network::of(device(1, 0), 16),
        server: site.id("b", 1),
    };
    apply(&mut site.state, pin);
    assert_eq!(site.rebalance(), [11, 2, 2]);

    for (before, after) in [([8, 0, 0], [4, 4, 0]), ([2, 0, 9], [1, 1, 9])] {
        let mut site = Site::new(before, second_backend(&[1, 2, 3]));
        site.drain("b", 3);
        assert_eq!(site.rebalance(), after);
    }
    assert_eq!(
        Site::new([4, 0, 4], |c| c.backends[0].servers[2].backup = true).rebalance(),
        [4, 4, 0]
    );
}

#[test]
fn a_device_moves_only_to_a_host_with_all_its_backends() {
    let mut site = Site::new([8, 0, 0], second_backend(&[1, 2]));
    assert_eq!(site.rebalance(), [4, 4, 0]);
    assert_eq!(
        ["a", "b"].map(|b| site.spread().clients_of(site.id(b, 2))),
        [4, 4]
    );
}

#[test]
fn a_group_decides_the_member() {
    for (balance, after) in [
        (GroupBalance::RoundRobin, [2, 2, 12]),
        (GroupBalance::Priority, [8, 8, 0]),
        (GroupBalance::Geo, [7, 7, 2]),
    ] {
        let mut site = Site::new([10, 2, 4], |c| {
            c.backends = vec![sticky("a", &[1, 2]), sticky("b", &[3])];
            let a = GroupMember {
                backend: "a".into(),
                ..GroupMember::default()
            };
            let b = GroupMember {
                backend: "b".into(),
                weight: 3,
                clients: vec![Network::of(device(2, 0), 16)],
            };
            c.groups = vec![Group {
                name: "g".into(),
                balance,
                members: vec![a, b],
                ..Group::default()
            }];
            c.frontends[0].backend = "g".into();
        });
        assert_eq!(site.rebalance(), after, "{balance:?}");
    }
}

#[test]
fn a_warming_server_keeps_its_share_until_it_is_ready() {
    let mut site = Site::new([9, 0, 0], |_| {});
    let id = site.id("a", 3);
    (site.overlay.health, site.overlay.warming) = ([(id, false)].into(), [id].into());
    assert_eq!((site.rebalance(), site.end()), ([6, 3, 0], None));
    site.overlay = Overlay {
        grown: [(id, 50)].into(),
        ..Overlay::default()
    };
    site.round_after(1);
    assert_eq!(site.hosts(), [6, 3, 0]);
    site.overlay = Overlay::default();
    site.round_after(1);
    assert_eq!((site.hosts(), site.moved), ([3, 3, 3], 6));
}

#[test]
fn the_loss_of_any_server_stops_it() {
    for fails in [true, false] {
        let mut site = Site::new([9, 0, 0], second_backend(&[1, 2, 3]));
        site.start(IDLE);
        let id = site.id("b", 3);
        match fails {
            true => site.overlay.health = [(id, false)].into(),
            false => site.drain("b", 3),
        }
        site.round_after(IDLE);
        assert_eq!(
            (site.moved, site.end()),
            (0, Some(RebalanceEnd::ServerLost(id)))
        );
    }
}

#[test]
fn direct_mode_and_unweighted_balancing_are_counted_but_refused() {
    let direct = Site::new([9, 0, 0], |c| c.frontends[0].forward = ForwardMode::Direct);
    let first = Site::new([9, 0, 0], |c| c.backends[0].balance = Balance::First);
    for (mut site, why) in [
        (direct, Refusal::Direct("a".into())),
        (first, Refusal::NoShares("a".into())),
    ] {
        assert_eq!(
            (
                site.spread().refusal,
                site.spread().clients_of(site.id("a", 1))
            ),
            (Some(why), 9)
        );
        assert_eq!(
            (site.rebalance(), site.end()),
            ([9, 0, 0], Some(RebalanceEnd::Reconfigured))
        );
    }
}

#[test]
fn it_completes_although_clients_come_and_go() {
    let mut site = Site::new([30, 0, 0], |_| {});
    site.start(IDLE);
    site.round_after(IDLE);
    let gone = site.id("a", 1);
    site.state
        .stick
        .remove_where(|_, entry| entry.server == gone);
    site.round_after(1);
    assert_eq!((site.moved, site.end()), (20, Some(RebalanceEnd::Complete)));
}

#[test]
fn the_scatter_of_a_hash_is_not_uneven() {
    for (devices, is_uneven) in [([15, 9, 6], false), ([15, 15, 0], true)] {
        let site = Site::new(devices, |c| c.backends[0].balance = Balance::Source);
        assert_eq!(site.spread().plan().is_uneven, is_uneven);
    }
}

#[test]
fn a_host_that_is_a_backup_in_only_one_backend_keeps_its_devices() {
    let mut site = Site::new([8, 0, 5], |c| {
        second_backend(&[1, 2, 3])(c);
        c.backends[1].servers[2].backup = true;
    });
    assert_eq!(site.rebalance(), [4, 4, 5]);
}

#[test]
fn a_rebalancing_completes_beside_devices_that_are_always_connected() {
    let mut site = Site::new([6, 0, 0], |_| {});
    site.busy = (0..4).map(|number| device(1, number)).collect();
    assert_eq!(site.rebalance(), [4, 1, 1]);
    assert_eq!(site.end(), None);
    site.round_after(30 * 60);
    assert_eq!(site.end(), Some(RebalanceEnd::Complete));
}

fn idle_session(site: &Site, number: usize) -> OpenSession {
    use crate::control::emptying::{Path, SessionState};

    let (vip, client) = (([10, 0, 0, 100], 1), (device(1, number), 40_000));
    OpenSession {
        connection: ClientConnection::new(vip.into(), client.into()),
        path: Path::Proxy,
        server: Some(site.id("a", 1)),
        began: None,
        state: SessionState::Idle,
        bytes_in: 0,
        progress: 0,
    }
}

#[test]
fn only_on_request_do_connected_clients_move_and_lose_their_idle_connections() {
    for (closes_idle, hosts, kept) in [(false, [9, 0, 0], 4), (true, [5, 2, 2], 0)] {
        let mut site = Site::new([9, 0, 0], |_| {});
        site.closes_idle = closes_idle;
        site.busy = (0..9).map(|number| device(1, number)).collect();
        // The other five have a job.
        site.idle = Vec::from_iter((0..4).map(|number| idle_session(&site, number)));
        assert_eq!((site.rebalance(), site.idle.len()), (hosts, kept));
    }
}

#[test]
fn a_client_with_a_udp_flow_beside_its_idle_connection_is_not_idle() {
    let site = Site::new([2, 0, 0], |_| {});
    let mut idle = vec![idle_session(&site, 0), idle_session(&site, 1)];
    keep_wholly_idle(&mut idle, &[device(1, 0), device(1, 1), device(1, 1)]);
    let clients = Vec::from_iter(idle.iter().map(|s| s.connection.client.ip()));
    assert_eq!(clients, [device(1, 0)]);
}
