//! Tests of a group with two data centres of two servers each.

use super::*;
use crate::model::GroupBalance;
use crate::routing::view::{GroupView, MemberView, Target};
use std::collections::BTreeMap;

/// Europe has servers 1 and 2, America 3 and 4, and they share their bindings.
fn centres(balance: GroupBalance, homes: &[(&str, usize)]) -> View {
    let of = |name: &str, servers: Vec<ServerView>| {
        Arc::new(BackendView {
            name: name.into(),
            servers,
            ..backend()
        })
    };
    let backends = vec![
        of("europe", vec![server(1), server(2)]),
        of("america", vec![server(3), server(4)]),
    ];
    let member = |backend| MemberView {
        backend,
        weight: 1,
        is_default_home: homes.iter().all(|(_, home)| *home != backend),
        held_back: false,
    };
    let of_home = |(network, home): &(&str, usize)| (network.parse().unwrap(), *home);
    let group = GroupView {
        name: "centres".into(),
        balance,
        members: vec![member(0), member(1)],
        homes: homes.iter().map(of_home).collect(),
    };
    let mut frontend = view(backend(), None).routes.frontends[0].clone();
    frontend.to = Target::Group(Arc::new(group));
    View {
        routes: Arc::new(Routes {
            frontends: vec![frontend],
            backends,
            ..Routes::default()
        }),
        stick: StickIndex::default().table().clone(),
    }
}

impl View {
    fn group(&mut self) -> &mut GroupView {
        let Target::Group(group) = &mut Arc::make_mut(&mut self.routes).frontends[0].to else {
            panic!("a group")
        };
        Arc::make_mut(group)
    }

    fn server_mut(&mut self, id: u32) -> &mut ServerView {
        let backends = &mut Arc::make_mut(&mut self.routes).backends;
        let mut servers = backends
            .iter_mut()
            .flat_map(|b| &mut Arc::make_mut(b).servers);
        servers.find(|s| s.id.0 == id).unwrap()
    }

    fn set_up(&mut self, ids: &[u32], up: bool) {
        for id in ids {
            self.server_mut(*id).up = up;
        }
    }

    fn bind(&mut self, client: IpAddr, id: u32) {
        let mut stick: StickIndex = self.stick.iter().map(|(k, e)| (k.clone(), *e)).collect();
        let key = self.routes.backends[0].stick_key(client).unwrap();
        stick.put(key, entry(id, NOW), u32::MAX);
        self.stick = stick.table().clone();
    }
}

/// Connects and binds a thousand clients of `10.<second>`, and counts them per server.
fn crowd(view: &mut View, turns: &mut RoundRobinStates, second: u8) -> BTreeMap<u32, usize> {
    let mut counts = BTreeMap::new();
    for n in 0..1000u16 {
        let [high, low] = n.to_be_bytes();
        let client = IpAddr::from([10, second, high, low]);
        let mut script = Script {
            dispatch: Dispatch::new(Protocol::Tcp, client, SocketAddr::new(VIP, 5022)),
            turns: std::mem::take(turns),
            ..Script::in_view(view.clone())
        };
        let mut step = script.step(H::Arrived);
        // An existing binding moves after the connect.
        if let Step::Wait(QueueRequest {
            queue: Queue::Server(server),
            ..
        }) = step
        {
            script.step(H::GotSlot(server));
            step = script.step(H::Connected);
        }
        let server = match step {
            Step::Bind { proposal, .. } => {
                view.bind(client, proposal.server.0);
                proposal.server.0
            }
            Step::Forward(forward) => forward.server.0,
            other => panic!("{other:?}"),
        };
        *turns = script.turns;
        *counts.entry(server).or_default() += 1;
    }
    counts
}

fn counts(of: &[(u32, usize)]) -> BTreeMap<u32, usize> {
    of.iter().copied().collect()
}

#[test]
fn geo_clients_go_home_spill_over_and_return() {
    let homes = [("10.1.0.0/16", 0), ("10.2.0.0/16", 1), ("10.2.3.0/24", 0)];
    let (mut view, mut turns) = (
        centres(GroupBalance::Geo, &homes),
        RoundRobinStates::default(),
    );
    let mut come = |view: &mut View, second| crowd(view, &mut turns, second);
    // Each goes to its home. The longest prefix wins: 10.2.3.0/24 holds 232 of the thousand in
    // 10.2.
    assert_eq!(come(&mut view, 1), counts(&[(1, 500), (2, 500)]));
    let of_two = counts(&[(1, 116), (2, 116), (3, 384), (4, 384)]);
    assert_eq!(come(&mut view, 2), of_two);
    // Clients of no member's network go by priority, because there is no default member.
    assert_eq!(come(&mut view, 9), counts(&[(1, 500), (2, 500)]));
    // All are sticky now, so they return to their servers in any order.
    assert_eq!(come(&mut view, 1), counts(&[(1, 500), (2, 500)]));
    // One of two servers fails. Its clients move within the data centre.
    view.set_up(&[1], false);
    assert_eq!(come(&mut view, 1), counts(&[(2, 1000)]));
    // The whole data centre fails. Its clients spill over.
    view.set_up(&[2], false);
    assert_eq!(come(&mut view, 1), counts(&[(3, 500), (4, 500)]));
    // It recovers. Sticky clients stay, and new clients go elsewhere until the hold-down ends.
    view.set_up(&[1, 2], true);
    view.group().members[0].held_back = true;
    assert_eq!(come(&mut view, 1), counts(&[(3, 500), (4, 500)]));
    view.stick = StickIndex::default().table().clone();
    assert_eq!(come(&mut view, 1), counts(&[(3, 500), (4, 500)]));
    view.stick = StickIndex::default().table().clone();
    view.group().members[0].held_back = false;
    assert_eq!(come(&mut view, 1), counts(&[(1, 500), (2, 500)]));
    // A member in hold-down is used if there is no other.
    view.set_up(&[3, 4], false);
    view.group().members[0].held_back = true;
    view.stick = StickIndex::default().table().clone();
    assert_eq!(come(&mut view, 2), counts(&[(1, 500), (2, 500)]));
}

#[test]
fn member_without_networks_is_the_default_home() {
    let mut view = centres(GroupBalance::Geo, &[("10.1.0.0/16", 0)]);
    let mut turns = RoundRobinStates::default();
    assert_eq!(crowd(&mut view, &mut turns, 1).len(), 2);
    let rest = crowd(&mut view, &mut turns, 7);
    assert_eq!(rest, counts(&[(3, 500), (4, 500)]));
}

#[test]
fn round_robin_follows_member_weights() {
    let mut view = centres(GroupBalance::RoundRobin, &[]);
    let mut turns = RoundRobinStates::default();
    view.group().members[0].weight = 3;
    let all = crowd(&mut view, &mut turns, 1);
    assert_eq!(all, counts(&[(1, 375), (2, 375), (3, 125), (4, 125)]));
    assert_eq!(crowd(&mut view, &mut turns, 1), all, "all are bound");
}

#[test]
fn priority_uses_the_first_usable_member() {
    let mut view = centres(GroupBalance::Priority, &[]);
    let mut turns = RoundRobinStates::default();
    view.set_up(&[2], false);
    assert_eq!(crowd(&mut view, &mut turns, 1), counts(&[(1, 1000)]));
    view.server_mut(1).admin = AdminState::Drain;
    let all = crowd(&mut view, &mut turns, 1);
    assert_eq!(all, counts(&[(1, 1000)]), "bound clients of a drained one");
    assert_eq!(
        crowd(&mut view, &mut turns, 2),
        counts(&[(3, 500), (4, 500)])
    );
}

#[test]
fn pin_in_a_member_is_exclusive() {
    let mut view = centres(GroupBalance::Priority, &[]);
    let backends = &mut Arc::make_mut(&mut view.routes).backends;
    let pins = [("10.0.7.21".parse().unwrap(), 1)];
    Arc::make_mut(&mut backends[1]).pins = Arc::new(pins.into_iter().collect());
    let mut script = Script::in_view(view.clone());
    assert_eq!(script.play(&[H::Arrived]), ["wait 4"]);
    view.set_up(&[4], false);
    let mut script = Script::in_view(view);
    assert_eq!(script.play(&[H::Arrived]), ["give up NoServer"]);
}

#[test]
fn failed_connects_move_to_another_member() {
    let mut view = centres(GroupBalance::Priority, &[]);
    view.set_up(&[2], false);
    let mut script = Script::in_view(view);
    assert_eq!(
        script.play(&[H::Arrived, bound(1), SLOT, H::ConnectFailed]),
        ["bind 1", "wait 1", "connect 1 10.0.0.1:5022", "wait 3"]
    );
    assert_eq!(
        script.play(&[SLOT, H::Connected, H::Settled, bound(3)]),
        [
            "connect 3 10.0.0.3:5022",
            "settle",
            "bind again 3",
            "commit"
        ]
    );
}

#[test]
fn recent_binding_in_another_member_is_followed() {
    let mut script = Script::in_view(centres(GroupBalance::RoundRobin, &[]));
    assert_eq!(
        script.play(&[H::Arrived, bound(4), SLOT, H::Connected, H::Committed]),
        [
            "bind 1",
            "wait 4",
            "connect 4 10.0.0.4:5022",
            "commit",
            "forward 4 Committed"
        ]
    );
}

/// A UDP flow never rewrites a binding for a suspicion, even across members. It is only diverted.
#[test]
fn suspect_only_server_diverts_to_another_member() {
    let mut view = centres(GroupBalance::Priority, &[]);
    view.bind(CLIENT, 1);
    view.server_mut(1).liveness = Liveness::Suspect;
    let mut script = flow(view.clone());
    assert_eq!(script.play(&[H::Arrived]), ["wait 2"], "in its own centre");
    view.server_mut(2).liveness = Liveness::Suspect;
    let mut script = flow(view.clone());
    let to_america = script.play(&[H::Arrived, SLOT, H::Connected]);
    assert_eq!(to_america[0], "wait 4", "and no binding is asked for");
    assert_eq!(to_america[2], "forward 4 AsBefore");
    view.server_mut(3).liveness = Liveness::Suspect;
    view.server_mut(4).liveness = Liveness::Suspect;
    let mut script = flow(view);
    assert_eq!(script.play(&[H::Arrived]), ["wait 1"], "nothing is better");
}

#[test]
fn silent_server_is_left_for_another_member_at_once_or_after_one_connect_timeout() {
    let mut view = centres(GroupBalance::Priority, &[]);
    view.set_up(&[2], false);
    view.bind(CLIENT, 1);
    let own = view.server_mut(1);
    own.liveness = Liveness::Silent;
    let idle = Script::in_view(view.clone());
    let mut with_session = Script::in_view(view);
    with_session.sessions = 1;
    assert_eq!(
        with_session.play(&[H::Arrived, SLOT]),
        ["wait 1", "connect 1 10.0.0.1:5022"]
    );
    assert!(with_session.dispatch.still_connects(&with_session.view));
    for (mut script, cause) in [(idle, H::Arrived), (with_session, H::ConnectTimedOut)] {
        assert_eq!(
            script.play(&[cause, SLOT, H::Connected, bound(3), H::Committed]),
            [
                "wait 3",
                "connect 3 10.0.0.3:5022",
                "bind again 3",
                "commit",
                "forward 3 Committed"
            ],
            "{cause:?}"
        );
    }
}

/// If `still_wants` rejected a fresh choice in the same view, the session would loop forever.
#[track_caller]
fn wants_what_it_chose(script: &mut Script, happened: StepResult) -> String {
    let step = script.step(happened);
    let Step::Wait(line) = &step else {
        panic!("{step:?}")
    };
    assert!(
        script.dispatch.still_wants(&line.queue, &script.view, NOW),
        "{step:?}"
    );
    short(&step)
}

#[test]
fn fresh_choice_stays_valid_in_the_same_view() {
    // The sticky server is suspect, its data centre has no better one, and the other is full.
    let mut view = centres(GroupBalance::Priority, &[]);
    view.bind(CLIENT, 1);
    for id in 1..=4 {
        view.server_mut(id).maxconn = 1;
        view.server_mut(id).liveness = if id < 3 {
            Liveness::Suspect
        } else {
            Liveness::Heard
        };
    }
    let mut script = flow(view);
    script.sessions = 1;
    let line = wants_what_it_chose(&mut script, H::Arrived);
    assert_eq!(line, "wait for any");
    assert_eq!(
        script.next(H::GotSlot(ServerId(3))),
        "connect 3 10.0.0.3:137"
    );
    // Without a group: no source port is left for the sticky server, and the other is full.
    let mut backend = backend();
    backend.servers[1].maxconn = 1;
    let mut script = Script::in_view(super::view(backend, Some((1, NOW))));
    script.play(&[H::Arrived, SLOT]);
    script.sessions = 1;
    let line = wants_what_it_chose(&mut script, H::NoPortLeft);
    assert_eq!(line, "wait for any but 1");
    assert_eq!(
        script.next(H::GotSlot(ServerId(2))),
        "connect 2 10.0.0.2:5022"
    );
    // The active server refuses, and the backup that is giving up its clients is full.
    let mut backend = super::backend();
    backend.servers[1].backup = true;
    backend.servers[1].reclaimed = true;
    backend.servers[1].maxconn = 1;
    let mut script = Script::in_view(super::view(backend, None));
    script.play(&[H::Arrived, bound(1), SLOT]);
    script.sessions = 1;
    let line = wants_what_it_chose(&mut script, H::ConnectFailed);
    assert_eq!(line, "wait 2");
}

#[test]
fn port_exhaustion_diverts_to_another_member() {
    let mut view = centres(GroupBalance::Priority, &[]);
    view.set_up(&[2], false);
    view.bind(CLIENT, 1);
    let mut script = Script::in_view(view);
    assert_eq!(
        script.play(&[H::Arrived, SLOT, H::NoPortLeft, SLOT, H::Connected]),
        [
            "wait 1",
            "connect 1 10.0.0.1:5022",
            "wait 4",
            "connect 4 10.0.0.4:5022",
            "forward 4 AsBefore"
        ]
    );
}

#[test]
fn server_that_goes_down_during_the_pause_spills_over() {
    let mut view = centres(GroupBalance::Priority, &[]);
    view.set_up(&[2], false);
    view.bind(CLIENT, 1);
    let mut script = Script::in_view(view);
    let paused = script.play(&[H::Arrived, SLOT, H::ConnectFailed]);
    assert_eq!(paused[2], "pause 1s");
    script.view.set_up(&[1], false);
    assert_eq!(
        script.play(&[H::Paused, SLOT, H::Connected]),
        ["wait 3", "connect 3 10.0.0.3:5022", "bind 3"]
    );
}

/// All its ports reach the same server, as within one backend.
#[test]
fn suspect_member_diverts_a_client_to_one_server() {
    let mut view = centres(GroupBalance::RoundRobin, &[]);
    view.bind(CLIENT, 1);
    view.server_mut(1).liveness = Liveness::Suspect;
    view.server_mut(2).liveness = Liveness::Suspect;
    let mut met = std::collections::BTreeSet::new();
    let mut turns = RoundRobinStates::default();
    for _ in 0..10 {
        let mut script = Script {
            turns: std::mem::take(&mut turns),
            ..flow(view.clone())
        };
        met.insert(script.play(&[H::Arrived]).concat());
        turns = script.turns;
    }
    assert_eq!(met.len(), 1, "{met:?}");
}

#[test]
fn new_pin_in_another_member_affects_queued_sessions() {
    let mut view = centres(GroupBalance::Priority, &[]);
    view.set_up(&[1, 2], false);
    for id in [3, 4] {
        view.server_mut(id).maxconn = 1;
    }
    let mut script = Script::in_view(view);
    script.sessions = 1;
    wants_what_it_chose(&mut script, H::Arrived);
    let backends = &mut Arc::make_mut(&mut script.view.routes).backends;
    let pins = [("10.0.7.21".parse().unwrap(), 0)];
    Arc::make_mut(&mut backends[0]).pins = Arc::new(pins.into_iter().collect());
    script.view.set_up(&[1], true);
    let any = Queue::Backend { except: Vec::new() };
    assert!(!script.dispatch.still_wants(&any, &script.view, NOW));
    script.sessions = 0;
    assert_eq!(script.play(&[H::ServerChanged]), ["wait 1"]);
}

/// With one table for several groups, the server on the same host is used in any member.
#[test]
fn binding_from_another_group_selects_the_same_host() {
    let mut script = Script::in_view(centres(GroupBalance::Priority, &[]));
    let elsewhere = StickEntry {
        host: IpAddr::from([10, 0, 0, 4]),
        ..entry(77, NOW)
    };
    assert_eq!(
        script.play(&[H::Arrived, H::Bound(elsewhere)]),
        ["bind 1", "wait 4"]
    );
}
