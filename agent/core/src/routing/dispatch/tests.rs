//! Tests of dispatch as scripts, with each result on the left and the next step on the right.

mod groups;
mod hung;
mod no_server;
mod stopped;

use super::*;
use crate::base::network::Network;
use crate::model::{AdminState, Balance, BindingMode, Frontend, PortRange};
use crate::routing::balance::{Loads, RoundRobinStates, tests as fixtures};
use crate::routing::view::{CutReason, Routes, Substitute};
use crate::state::stick::{StickEntry, StickIndex, StickKey};
use crate::testing::binding;
use StepResult as H;

const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 7, 21));
const VIP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 100));
const NOW: Timestamp = Timestamp(1_000_000);

/// The same number of sessions on each server.
struct Each(u32);
impl Loads for Each {
    fn sessions(&self, _: &ServerView) -> u32 {
        self.0
    }
    fn has_session(&self, _: IpAddr, _: ServerId) -> bool {
        self.0 > 0
    }
    fn random(&mut self) -> u64 {
        7
    }
}

fn server(id: u32) -> ServerView {
    fixtures::server(id, 1)
}

/// Two servers, committed bindings, and three retries with redispatch.
fn backend() -> BackendView {
    let s = Duration::from_secs;
    BackendView {
        server_timeout: s(60),
        server_fin_timeout: s(20),
        keepalive: s(15),
        queue_timeout: s(4),
        maxqueue: 9,
        ..fixtures::backend(Balance::RoundRobin, vec![server(1), server(2)])
    }
}

fn view(backend: BackendView, bound: Option<(u32, Timestamp)>) -> View {
    let mut stick = StickIndex::default();
    if let Some((id, used_at)) = bound {
        let key = backend.stick_key(CLIENT).expect("it binds");
        stick.put(key, entry(id, used_at), 9);
    }
    let spec = Frontend {
        name: "f".into(),
        virtual_ips: vec!["v".into()],
        listeners: vec![PortRange::tcp(5022), PortRange::one(Protocol::Udp, 137)],
        backend: "b".into(),
        client_timeout: Duration::from_secs(30),
        client_fin_timeout: Duration::from_secs(10),
        keepalive: Duration::from_secs(15),
        udp_timeout: Duration::from_secs(25),
        ..Frontend::default()
    };
    let frontends = vec![FrontendView {
        spec,
        addresses: vec![VIP],
        to: crate::routing::view::Target::Backend(0),
        access: Arc::default(),
    }];
    View {
        routes: Arc::new(Routes {
            frontends,
            backends: vec![Arc::new(backend)],
            ..Routes::default()
        }),
        stick: stick.table().clone(),
    }
}

fn entry(id: u32, used_at: Timestamp) -> StickEntry {
    binding(ServerId(id), id as u8, used_at, 1800)
}

/// A session with its view and context.
struct Script {
    dispatch: Dispatch,
    view: View,
    turns: RoundRobinStates,
    sessions: u32,
    under_way: bool,
    waited_for: ServerId,
}

/// Bindings are pending for all clients or for none.
struct All(bool);
impl PendingBindings for All {
    fn is_under_way(&self, _: &StickKey) -> bool {
        self.0
    }
}

/// Grants a slot on the server that the session waits for.
const SLOT: StepResult = StepResult::GotSlot(ServerId(0));

impl Script {
    fn in_view(view: View) -> Script {
        Script {
            dispatch: Dispatch::new(Protocol::Tcp, CLIENT, SocketAddr::new(VIP, 5022)),
            view,
            turns: RoundRobinStates::default(),
            sessions: 0,
            under_way: false,
            waited_for: ServerId(0),
        }
    }

    /// Every server has reached its `maxconn`.
    fn all_full(bound: Option<(u32, Timestamp)>) -> Script {
        let mut script = Script::in_view(view(limited(backend()), bound));
        script.sessions = 1;
        script
    }

    fn step(&mut self, happened: StepResult) -> Step {
        let happened = match happened {
            SLOT => H::GotSlot(self.waited_for),
            other => other,
        };
        let step = self.dispatch.step(
            happened,
            &mut DispatchContext {
                view: &self.view,
                now: NOW,
                turns: &mut self.turns,
                loads: &mut Each(self.sessions),
                pending: &All(self.under_way),
            },
        );
        if let Step::Wait(QueueRequest {
            queue: Queue::Server(server),
            ..
        }) = &step
        {
            self.waited_for = *server;
        }
        step
    }

    /// One step, in short form.
    fn next(&mut self, happened: StepResult) -> String {
        short(&self.step(happened))
    }

    /// Several steps, in short form.
    fn play(&mut self, happened: &[StepResult]) -> Vec<String> {
        happened.iter().map(|h| self.next(*h)).collect()
    }
}

fn short(step: &Step) -> String {
    match step {
        Step::Settle => "settle".into(),
        Step::Bind {
            proposal,
            remembered,
            ..
        } => match remembered {
            RecentBinding::Reuse => format!("bind {}", proposal.server.0),
            RecentBinding::Leave(left) => {
                format!("bind {} instead of {}", proposal.server.0, left.0)
            }
            RecentBinding::Replace => format!("bind again {}", proposal.server.0),
        },
        Step::Refresh(_, entry) => format!("refresh {}", entry.server.0),
        Step::Reserve(server) => format!("reserve {}", server.0),
        Step::Wait(line) => match &line.queue {
            Queue::Server(server) => format!("wait {}", server.0),
            Queue::Backend { except } if except.is_empty() => "wait for any".into(),
            Queue::Backend { except } => format!("wait for any but {}", except[0].0),
        },
        Step::Connect {
            server,
            address,
            source,
            ..
        } => {
            let source = source.map_or_else(String::new, |s| format!(" from {s}"));
            format!("connect {} {address}{source}", server.0)
        }
        Step::Pause(pause) => format!("pause {pause:?}"),
        Step::Commit => "commit".into(),
        Step::Forward(f) => format!("forward {} {:?}", f.server.0, f.binding),
        Step::GiveUp(reason) => format!("give up {reason:?}"),
    }
}

fn bound(id: u32) -> StepResult {
    H::Bound(entry(id, NOW))
}

#[test]
fn a_new_clients_first_byte_waits_for_its_binding() {
    let mut script = Script::in_view(view(backend(), None));
    assert_eq!(
        script.play(&[H::Arrived, bound(1), SLOT, H::Connected, H::Committed]),
        [
            "bind 1",
            "wait 1",
            "connect 1 10.0.0.1:5022",
            "commit",
            "forward 1 Committed"
        ]
    );
    let mut late = Script::in_view(view(backend(), None));
    late.play(&[H::Arrived, bound(1), SLOT, H::Connected]);
    assert_eq!(
        late.next(H::Uncommitted),
        "forward 1 Uncommitted",
        "availability comes first"
    );
}

#[test]
fn sticky_use_is_replicated_after_a_quarter_of_expire() {
    let mut fresh = Script::in_view(view(backend(), Some((2, NOW))));
    assert_eq!(
        fresh.play(&[H::Arrived, SLOT, H::Connected]),
        ["wait 2", "connect 2 10.0.0.2:5022", "forward 2 AsBefore"]
    );
    let quarter = Timestamp(NOW.0 - 450_000);
    let mut old = Script::in_view(view(backend(), Some((2, quarter))));
    assert_eq!(
        old.play(&[H::Arrived, H::Refreshed, SLOT, H::Connected, H::Committed])[..2],
        ["refresh 2", "wait 2"]
    );
}

#[test]
fn binding_by_another_session_is_followed() {
    let mut script = Script::in_view(view(backend(), None));
    assert_eq!(
        script.play(&[H::Arrived, bound(2), SLOT, H::Connected]),
        ["bind 1", "wait 2", "connect 2 10.0.0.2:5022", "commit"]
    );
}

#[test]
fn pending_binding_overrides_the_view() {
    let mut script = Script::in_view(view(backend(), Some((2, NOW))));
    script.under_way = true;
    assert_eq!(
        script.play(&[H::Arrived, bound(1), SLOT, H::Connected]),
        ["bind 2", "wait 1", "connect 1 10.0.0.1:5022", "commit"]
    );
}

#[test]
fn a_binding_that_commits_during_the_dispatch_moves_only_after_a_connect() {
    // The view shows the commit, or lags behind it.
    for (in_view, expected) in [(2, "wait 2"), (1, "wait 1")] {
        let mut script = Script::in_view(view(backend(), Some((1, NOW))));
        script.under_way = true;
        let steps = script.play(&[H::Arrived, bound(2), SLOT, H::ConnectTimedOut]);
        assert_eq!(steps[3], "settle");
        script.view = view(backend(), Some((in_view, NOW)));
        script.under_way = false;
        assert_eq!(script.next(H::Settled), expected);
    }
}

#[test]
fn binding_to_an_unusable_server_is_replaced() {
    let mut down = backend();
    down.servers[1].up = false;
    let mut script = Script::in_view(view(down, None));
    assert_eq!(
        script.play(&[H::Arrived, bound(2), H::Settled, bound(1)]),
        ["bind 1", "settle", "bind again 1", "wait 1"]
    );
}

#[test]
fn suspicion_alone_never_rewrites_a_binding() {
    let mut suspect = backend();
    suspect.servers[0].liveness = Liveness::Suspect;
    let bound_to_1 = || view(suspect.clone(), Some((1, Timestamp(NOW.0 - 450_000))));
    assert_eq!(
        Script::in_view(bound_to_1()).play(&[H::Arrived, H::Refreshed]),
        ["refresh 1", "wait 1"]
    );
    let mut script = flow(bound_to_1());
    assert_eq!(
        script.play(&[H::Arrived, SLOT, H::Connected]),
        ["wait 2", "connect 2 10.0.0.2:137", "forward 2 AsBefore"],
        "a flow is served elsewhere meanwhile, and not even refreshed"
    );
    let mut full = flow(bound_to_1());
    full.view = view(limited(suspect.clone()), Some((1, NOW)));
    full.sessions = 1;
    assert_eq!(
        full.play(&[H::Arrived, H::GotSlot(ServerId(2)), H::Connected]),
        [
            "wait for any",
            "connect 2 10.0.0.2:137",
            "forward 2 AsBefore"
        ]
    );
}

fn limited(mut backend: BackendView) -> BackendView {
    backend.servers.iter_mut().for_each(|s| s.maxconn = 1);
    backend
}

#[test]
fn the_loser_of_a_last_slot_chooses_again_before_it_is_bound() {
    let mut script = Script::in_view(view(limited(backend()), None));
    assert_eq!(
        script.play(&[H::Arrived, H::SlotTaken, H::GotSlot(ServerId(2)), bound(2)]),
        [
            "reserve 1",
            "reserve 2",
            "bind 2",
            "connect 2 10.0.0.2:5022"
        ]
    );
    let mut last = Script::in_view(view(limited(backend()), None));
    last.next(H::Arrived);
    last.sessions = 1;
    assert_eq!(last.next(H::SlotTaken), "wait for any");
    let mut sticky = Script::in_view(view(limited(backend()), Some((2, NOW))));
    assert_eq!(sticky.next(H::Arrived), "wait 2");
}

#[test]
fn without_a_frontend_or_a_usable_server_the_client_is_reset() {
    let mut gone = view(backend(), None);
    gone.routes = Arc::new(Routes::default());
    assert_eq!(Script::in_view(gone).next(H::Arrived), "give up NoFrontend");
    let mut down = backend();
    down.servers.iter_mut().for_each(|s| s.up = false);
    assert_eq!(
        Script::in_view(view(down, None)).next(H::Arrived),
        "give up NoServer"
    );
}

#[test]
fn async_mode_skips_the_commit_and_no_persistence_skips_the_binding() {
    let mut quick = backend();
    if let Some(p) = &mut quick.persistence {
        p.mode = BindingMode::Async;
    }
    let mut script = Script::in_view(view(quick, None));
    let steps = script.play(&[H::Arrived, bound(1), SLOT, H::Connected]);
    assert_eq!(steps[3], "forward 1 NotAwaited");
    let mut plain = backend();
    plain.persistence = None;
    let mut script = Script::in_view(view(plain, None));
    assert_eq!(
        script.play(&[H::Arrived, SLOT, H::Connected])[2],
        "forward 1 AsBefore"
    );
}

/// With a port range, a client could reach an agent from a member's address.
#[test]
fn no_client_is_sent_to_the_port_of_an_agent() {
    let mut loose = backend();
    loose.persistence = None;
    loose.servers.truncate(1);
    let mut to_agents = view(loose, None);
    let agents = [SocketAddr::from(([10, 0, 0, 1], 5022))].into();
    Arc::make_mut(&mut to_agents.routes).agents = Arc::new(agents);
    let mut script = Script::in_view(to_agents);
    assert_eq!(script.play(&[H::Arrived]), ["wait 1"]);
    assert_eq!(script.step(SLOT), Step::GiveUp(CloseReason::AgentsPort));
}

#[test]
fn failed_connect_is_redispatched_until_retries_run_out() {
    let mut script = Script::in_view(view(backend(), None));
    let first = script.play(&[H::Arrived, bound(1), SLOT, H::ConnectFailed]);
    assert_eq!(first[3], "wait 2");
    assert_eq!(
        script.play(&[SLOT, H::ConnectFailed]),
        ["connect 2 10.0.0.2:5022", "give up ConnectFailed"],
        "both have failed, and the binding has not moved"
    );
    let mut never = backend();
    never.retries = 0;
    let mut script = Script::in_view(view(never, Some((1, NOW))));
    assert_eq!(
        script.play(&[H::Arrived, SLOT, H::ConnectFailed])[2],
        "give up ConnectFailed"
    );
}

#[test]
fn without_redispatch_the_same_server_is_tried_after_the_turn_around() {
    let mut stays = backend();
    stays.redispatch = false;
    let mut script = Script::in_view(view(stays, Some((1, NOW))));
    let again = [SLOT, H::ConnectFailed, H::Paused];
    assert_eq!(script.next(H::Arrived), "wait 1");
    for _ in 0..3 {
        assert_eq!(
            script.play(&again),
            ["connect 1 10.0.0.1:5022", "pause 1s", "wait 1"]
        );
    }
    assert_eq!(script.play(&again[..2])[1], "give up ConnectFailed");
}

/// A client sticky to server 1, which keeps failing in this way.
fn failing(backend: BackendView, how: StepResult) -> Vec<String> {
    let mut script = Script::in_view(view(backend, Some((1, NOW))));
    let mut steps = vec![script.next(H::Arrived)];
    let mut next = SLOT;
    while steps.len() < 12 && !steps.iter().any(|t| t.starts_with("give up")) {
        let step = script.next(next);
        next = match step.split(' ').next() {
            Some("connect") if step.starts_with("connect 1") => how,
            Some("connect") => H::Connected,
            Some("pause") => H::Paused,
            Some("bind") => bound(2),
            Some("forward" | "commit") => {
                steps.push(step);
                break;
            }
            _ => SLOT,
        };
        if !step.starts_with("wait") {
            steps.push(step);
        }
    }
    steps
}

#[test]
fn sticky_client_is_redispatched_only_on_its_last_attempt() {
    let connect = "connect 1 10.0.0.1:5022";
    assert_eq!(
        failing(backend(), H::ConnectFailed),
        [
            "wait 1",
            connect,
            "pause 1s",
            connect,
            "pause 1s",
            connect,
            "connect 2 10.0.0.2:5022",
            "bind again 2",
            "commit"
        ][..9]
    );
    let mut quick = backend();
    quick.connect_timeout = Duration::from_millis(300);
    assert_eq!(
        failing(quick, H::ConnectFailed)[2],
        "pause 300ms",
        "the turn-around is as long as a connect may take, a second at most"
    );
    assert_eq!(
        failing(backend(), H::ConnectTimedOut)[1..5],
        [connect, connect, connect, "connect 2 10.0.0.2:5022"],
        "what took its whole time has waited long enough"
    );
}

#[test]
fn server_that_recovers_during_the_pause_keeps_its_client() {
    let mut script = Script::in_view(view(backend(), Some((1, NOW))));
    assert_eq!(
        script.play(&[
            H::Arrived,
            SLOT,
            H::ConnectFailed,
            H::Paused,
            SLOT,
            H::Connected
        ])[2..],
        [
            "pause 1s",
            "wait 1",
            "connect 1 10.0.0.1:5022",
            "forward 1 AsBefore"
        ]
    );
}

#[test]
fn down_server_is_left_immediately_and_the_only_server_never() {
    let mut script = Script::in_view(view(backend(), Some((1, NOW))));
    script.play(&[H::Arrived, SLOT]);
    let mut down = backend();
    down.servers[0].up = false;
    script.view = view(down, Some((1, NOW)));
    assert_eq!(
        script.next(H::ConnectFailed),
        "wait 2",
        "the checks know by now"
    );
    let mut alone = backend();
    alone.servers[1].up = false;
    let steps = failing(alone, H::ConnectFailed);
    assert_eq!(
        steps.iter().filter(|t| t.starts_with("connect 1")).count(),
        4
    );
    assert_eq!(
        steps.last().map(String::as_str),
        Some("give up ConnectFailed")
    );
}

#[test]
fn hashed_client_retries_its_server() {
    let mut hashed = backend();
    (hashed.balance, hashed.persistence) = (crate::model::Balance::Source, None);
    let mut script = Script::in_view(view(hashed, None));
    script.play(&[H::Arrived, SLOT]);
    assert_eq!(script.next(H::ConnectFailed), "pause 1s");
}

#[test]
fn port_exhaustion_diverts_the_session_and_keeps_the_binding() {
    let mut script = Script::in_view(view(backend(), Some((1, NOW))));
    assert_eq!(
        script.play(&[H::Arrived, SLOT, H::NoPortLeft, SLOT, H::Connected])[2..],
        ["wait 2", "connect 2 10.0.0.2:5022", "forward 2 AsBefore"]
    );
    let mut never = backend();
    never.retries = 0;
    let mut script = Script::in_view(view(never, None));
    assert_eq!(
        script.play(&[H::Arrived, bound(1), SLOT, H::NoPortLeft])[3],
        "give up Resources"
    );
}

#[test]
fn backend_queue_takes_any_free_slot_and_binds() {
    let mut script = Script::all_full(None);
    assert_eq!(
        script.play(&[H::Arrived, H::GotSlot(ServerId(2)), bound(2), H::Connected]),
        [
            "wait for any",
            "bind 2",
            "connect 2 10.0.0.2:5022",
            "commit"
        ]
    );
    let mut other = Script::all_full(None);
    assert_eq!(
        other.play(&[H::Arrived, H::GotSlot(ServerId(2)), bound(1), SLOT]),
        [
            "wait for any",
            "bind 2",
            "wait 1",
            "connect 1 10.0.0.1:5022"
        ],
        "another session of the client was bound meanwhile"
    );
    let mut known = Script::all_full(None);
    known.step(H::Arrived);
    known.view = view(limited(backend()), Some((1, NOW)));
    assert_eq!(
        known.next(H::GotSlot(ServerId(2))),
        "wait 1",
        "the view has it by now"
    );
    let mut bound_client = Script::all_full(Some((1, NOW)));
    assert_eq!(bound_client.next(H::Arrived), "wait 1");
}

#[test]
fn full_queue_or_server_change_chooses_again() {
    let mut script = Script::in_view(view(backend(), Some((1, NOW))));
    assert_eq!(
        script.play(&[H::Arrived, H::QueueFull]),
        ["wait 1", "wait 2"]
    );
    assert_eq!(script.next(H::QueueFull), "give up QueueFull");
    let mut waits = Script::in_view(view(backend(), Some((1, NOW))));
    assert_eq!(
        waits.play(&[H::Arrived, H::ServerChanged, H::QueueTimeout]),
        ["wait 1", "wait 1", "give up QueueTimeout"]
    );
}

#[test]
fn no_queueing_for_a_server_whose_sessions_end() {
    let mut cut = backend();
    cut.servers[0].cut = Some(CutReason::Maintenance);
    let script = Script::in_view(view(cut, None));
    let wants = |id| {
        let queue = Queue::Server(ServerId(id));
        script.dispatch.still_wants(&queue, &script.view, NOW)
    };
    assert_eq!((wants(1), wants(2), wants(9)), (false, true, false));
    let mut any = Script::all_full(None);
    any.step(H::Arrived);
    let mut down = limited(backend());
    for (servers_down, wanted) in [(0, true), (1, true), (2, false)] {
        down.servers
            .iter_mut()
            .take(servers_down)
            .for_each(|s| s.up = false);
        let queue = Queue::Backend { except: vec![] };
        let now = view(down.clone(), None);
        assert_eq!(
            any.dispatch.still_wants(&queue, &now, NOW),
            wanted,
            "{servers_down} down"
        );
    }
}

#[test]
fn queued_session_returns_to_its_recovered_sticky_server() {
    let mut in_maintenance = limited(backend());
    in_maintenance.servers[0].cut = Some(CutReason::Maintenance);
    let mut suspect = limited(backend());
    suspect.servers[0].liveness = Liveness::Suspect;
    for away in [in_maintenance, suspect] {
        let begin = if away.servers[0].is_suspect() {
            flow
        } else {
            Script::in_view
        };
        let mut script = begin(view(away, Some((1, NOW))));
        script.sessions = 1;
        assert!(script.next(H::Arrived).starts_with("wait for any"));
        let queue = Queue::Backend { except: vec![] };
        let wants = |script: &Script| script.dispatch.still_wants(&queue, &script.view, NOW);
        assert!(wants(&script));
        script.view = view(limited(backend()), Some((1, NOW)));
        assert!(!wants(&script), "it chooses again");
        assert_eq!(
            script.next(H::GotSlot(ServerId(2))),
            "wait 1",
            "a slot that came before that is given back"
        );
    }
}

/// The client is pinned to the second of two servers, and may have a binding to either.
fn pinned(bound: Option<u32>) -> View {
    let mut b = backend();
    let client = Network::of(CLIENT, 32);
    b.pins = Arc::new([(client, 1)].into_iter().collect());
    view(b, bound.map(|id| (id, NOW)))
}

#[test]
fn pinned_client_ignores_bindings() {
    for bound in [None, Some(1), Some(2)] {
        let mut script = Script::in_view(pinned(bound));
        assert_eq!(
            script.play(&[H::Arrived, SLOT, H::Connected]),
            ["wait 2", "connect 2 10.0.0.2:5022", "forward 2 AsBefore"]
        );
    }
}

#[test]
fn a_pinned_client_is_not_redispatched() {
    for how in [H::ConnectFailed, H::ConnectTimedOut, H::NoPortLeft] {
        let mut script = Script::in_view(pinned(Some(1)));
        let (mut next, mut steps) = (H::Arrived, Vec::new());
        while steps.len() < 20 {
            let step = script.next(next);
            next = match &step {
                s if s.starts_with("connect") => how,
                s if s.starts_with("pause") => H::Paused,
                s if s.starts_with("give up") => break,
                _ => SLOT,
            };
            steps.push(step);
        }
        let there: Vec<_> = steps.iter().filter(|s| s.starts_with("connect")).collect();
        assert_eq!(there, ["connect 2 10.0.0.2:5022"; 4], "{how:?}: {steps:?}");
    }
}

#[test]
fn a_pinned_client_is_refused_by_a_down_or_full_server() {
    let mut down = pinned(Some(1));
    let routes = Arc::make_mut(&mut down.routes);
    Arc::make_mut(&mut routes.backends[0]).servers[1].up = false;
    let mut script = Script::in_view(down);
    assert_eq!(script.play(&[H::Arrived]), ["give up NoServer"]);
    let mut script = Script::in_view(pinned(None));
    assert_eq!(
        script.play(&[H::Arrived, H::QueueFull]),
        ["wait 2", "give up QueueFull"]
    );
}

#[test]
fn new_pin_affects_queued_and_paused_sessions() {
    let server = Queue::Server(ServerId(1));
    let any = Queue::Backend { except: Vec::new() };
    let free = view(backend(), Some((1, NOW)));
    let script = |first: &[StepResult]| {
        let mut script = Script::in_view(free.clone());
        script.play(first);
        script
    };
    let waits = script(&[H::Arrived]).dispatch;
    assert!(waits.still_wants(&server, &free, NOW));
    assert!(!waits.still_wants(&server, &pinned(Some(1)), NOW));
    let mut full = Script::all_full(None);
    assert_eq!(full.next(H::Arrived), "wait for any");
    assert!(!full.dispatch.still_wants(&any, &pinned(None), NOW));
    full.view = pinned(None);
    let got = full.next(H::GotSlot(ServerId(1)));
    assert_eq!(got, "wait 2", "a slot of the other server is no use to it");
    let mut pauses = script(&[H::Arrived, SLOT, H::ConnectFailed]);
    pauses.view = pinned(Some(1));
    assert_eq!(pauses.next(H::Paused), "wait 2");
}

/// The first of two servers is down. A third, with its own port, is its substitute.
fn down(bound: Option<u32>) -> View {
    let mut b = backend();
    b.servers.push(server(3));
    b.servers[0].up = false;
    b.servers[2].port = Some(6001);
    b.servers[2].substitute = Some(Substitute { of: 0, now: true });
    b.balance = Balance::First;
    view(b, bound.map(|id| (id, NOW)))
}

#[test]
fn substitutes_client_is_bound_to_the_primary() {
    let mut script = Script::in_view(down(None));
    assert_eq!(
        script.play(&[H::Arrived, bound(1), SLOT, H::Connected, H::Committed]),
        [
            "bind 1",
            "wait 3",
            "connect 3 10.0.0.3:6001",
            "commit",
            "forward 3 Committed"
        ]
    );
}

#[test]
fn binding_is_unchanged_at_the_substitute() {
    let mut script = Script::in_view(down(Some(1)));
    assert_eq!(
        script.play(&[H::Arrived, SLOT, H::Connected]),
        ["wait 3", "connect 3 10.0.0.3:6001", "forward 3 AsBefore"]
    );
}

#[test]
fn queued_session_chooses_again_when_the_primary_recovers() {
    let mut script = Script::in_view(down(Some(1)));
    assert_eq!(script.next(H::Arrived), "wait 3");
    let line = Queue::Server(ServerId(3));
    assert!(script.dispatch.still_wants(&line, &script.view, NOW));
    let mut back = backend();
    back.servers.push(server(3));
    back.servers[2].substitute = Some(Substitute { of: 0, now: false });
    let back = view(back, Some((1, NOW)));
    assert!(!script.dispatch.still_wants(&line, &back, NOW));
    script.view = back;
    assert_eq!(script.next(H::ServerChanged), "wait 1");
}

#[test]
fn failing_substitute_is_redispatched() {
    let mut v = down(Some(1));
    let routes = Arc::make_mut(&mut v.routes);
    Arc::make_mut(&mut routes.backends[0]).retries = 1;
    let mut script = Script::in_view(v);
    assert_eq!(
        script.play(&[H::Arrived, SLOT, H::ConnectFailed, SLOT, H::Connected]),
        [
            "wait 3",
            "connect 3 10.0.0.3:6001",
            "wait 2",
            "connect 2 10.0.0.2:5022",
            "bind again 2"
        ]
    );
}

fn flow(view: View) -> Script {
    let mut script = Script::in_view(view);
    script.dispatch = Dispatch::new(Protocol::Udp, CLIENT, SocketAddr::new(VIP, 137));
    script
}

#[test]
fn udp_flow_is_bound_and_has_its_own_timeout() {
    let mut script = flow(view(backend(), None));
    script.play(&[H::Arrived, bound(1), SLOT, H::Connected]);
    let Step::Forward(forward) = script.step(H::Committed) else {
        panic!("it has a server");
    };
    let silence = Duration::from_secs(25);
    assert_eq!(
        (forward.server, forward.binding),
        (ServerId(1), BindingState::Committed)
    );
    assert_eq!(
        [forward.client_timeout, forward.server_timeout],
        [silence; 2]
    );
    let unused = [forward.client_fin_timeout, forward.server_fin_timeout];
    assert_eq!(unused, [Duration::ZERO; 2], "there is no half close");
}

#[test]
fn closed_udp_port_counts_as_a_failed_connect() {
    let mut loose = backend();
    loose.persistence = None;
    let mut script = flow(view(loose, None));
    assert_eq!(
        script.play(&[H::Arrived, SLOT, H::Connected, H::ConnectFailed]),
        [
            "wait 1",
            "connect 1 10.0.0.1:137",
            "forward 1 AsBefore",
            "wait 2"
        ],
        "at once elsewhere"
    );
    assert_eq!(
        script.play(&[SLOT, H::Connected, H::ConnectFailed]),
        [
            "connect 2 10.0.0.2:137",
            "forward 2 AsBefore",
            "give up ConnectFailed"
        ],
        "both are closed"
    );
}

#[test]
fn sticky_udp_flow_is_diverted_and_keeps_its_binding() {
    let mut script = flow(view(backend(), Some((1, NOW))));
    assert_eq!(
        script.play(&[H::Arrived, SLOT, H::Connected, H::ConnectFailed]),
        [
            "wait 1",
            "connect 1 10.0.0.1:137",
            "forward 1 AsBefore",
            "wait 2"
        ]
    );
    let steps = script.play(&[SLOT, H::Connected]);
    assert_eq!(steps[1], "forward 2 AsBefore", "nothing is bound again");
}

#[test]
fn new_binding_to_a_closed_udp_port_is_replaced() {
    let mut script = flow(view(backend(), None));
    let refused = [
        H::Arrived,
        bound(1),
        SLOT,
        H::Connected,
        H::Committed,
        H::ConnectFailed,
    ];
    assert_eq!(script.play(&refused)[5], "settle");
    assert_eq!(script.next(H::Settled), "bind again 2");
}

#[test]
fn tcp_listener_does_not_match_udp() {
    let mut script = Script::in_view(view(backend(), None));
    script.dispatch = Dispatch::new(Protocol::Udp, CLIENT, SocketAddr::new(VIP, 5022));
    assert_eq!(script.next(H::Arrived), "give up NoFrontend");
}
