//! A server that accepts connections and answers nobody.

use super::*;
use crate::base::time::Instant;
use crate::model::OnDown;
use crate::routing::trials::Trials;
use crate::state::overlay::Hang;
use std::sync::Mutex;

/// The first of two servers hangs.
fn hung(is_avoided: bool, bound: Option<(u32, Timestamp)>) -> View {
    let mut backend = backend();
    backend.on_down = OnDown::Purge;
    backend.servers[0].hang = Some(Hang {
        ports: [5022].into(),
        failing_clients: Default::default(),
        is_enforced: is_avoided,
        avoided_since: is_avoided.then_some(Instant::ZERO),
    });
    view(backend, bound)
}

#[test]
fn a_client_leaves_an_avoided_server_and_loses_no_session() {
    let mut script = Script::in_view(hung(true, Some((1, NOW))));
    let steps = script.play(&[H::Arrived, SLOT, H::Connected, bound(2), H::Committed]);
    assert_eq!(steps[4], "forward 2 Committed");
    assert_eq!(script.dispatch.abandoned_servers(), []);
}

#[test]
fn a_mark_alone_moves_nobody() {
    let mut script = Script::in_view(hung(false, Some((1, NOW))));
    assert_eq!(
        script.play(&[H::Arrived, SLOT, H::Connected])[2],
        "forward 1 AsBefore"
    );
}

#[test]
fn an_avoided_server_is_the_last_resort() {
    let mut script = Script::in_view(hung(true, Some((1, NOW))));
    let steps = script.play(&[H::Arrived, SLOT, H::ConnectFailed, SLOT, H::Connected]);
    assert_eq!(steps[4], "forward 1 AsBefore");
}

#[derive(Default)]
struct WithTrials {
    trials: Mutex<Trials>,
    has_session: bool,
}

impl Loads for WithTrials {
    fn sessions(&self, _: &ServerView) -> u32 {
        0
    }
    fn has_session(&self, _: IpAddr, _: ServerId) -> bool {
        self.has_session
    }
    fn trials(&self, _: ServerId) -> Option<&Mutex<Trials>> {
        Some(&self.trials)
    }
    fn random(&mut self) -> u64 {
        7
    }
}

#[test]
fn one_moved_client_without_sessions_tries_each_minute_and_is_not_bound() {
    let mut loads = WithTrials::default();
    let before_hang = Timestamp(NOW.0 - 60_001);
    for (second, bound_at, has_session, tries) in [
        (0, NOW, false, false),
        (59, NOW, false, false),
        (60, NOW, true, false),
        (60, before_hang, false, false),
        (61, Timestamp(NOW.0 - 5000), false, true),
        (120, NOW, false, false),
        (121, NOW, false, true),
    ] {
        loads.has_session = has_session;
        let mut context = DispatchContext {
            view: &hung(true, Some((2, bound_at))),
            now: NOW + Duration::from_secs(second),
            turns: &mut RoundRobinStates::default(),
            loads: &mut loads,
            pending: &All(false),
        };
        let mut dispatch = Dispatch::new(Protocol::Tcp, CLIENT, SocketAddr::new(VIP, 5022));
        dispatch.step(H::Arrived, &mut context);
        assert_eq!(dispatch.trial.is_some(), tries, "at {second} s");
        if tries {
            dispatch.step(H::GotSlot(ServerId(1)), &mut context);
            let step = dispatch.step(H::Connected, &mut context);
            assert_eq!(short(&step), "forward 1 AsBefore");
        }
        let after_reply = binding_after_trial(CLIENT, ServerId(1), &context);
        assert_eq!(after_reply.is_none(), has_session);
    }
}

#[test]
fn a_failing_client_tries_another_server_and_moves_only_after_a_reply() {
    for (shunned, port, expected) in [
        (1, 5022, "forward 2"),
        (1, 515, "forward 1"),
        (9, 5022, "forward 1"),
    ] {
        let mut backend = backend();
        for server in backend.servers.iter_mut().take(shunned) {
            server.shunned_by.insert((port, CLIENT));
        }
        let mut script = Script::in_view(view(backend, Some((1, NOW))));
        let steps = script.play(&[H::Arrived, SLOT, H::Connected]);
        assert_eq!(steps[2], format!("{expected} AsBefore"));
        assert_eq!(script.dispatch.trial.is_some(), expected == "forward 2");
    }
}
