//! An application that is not listening, a server that fails during a connect, and moving bindings.

use super::*;
use crate::model::OnDown;

/// Three servers and a client of the first.
fn sticky(change: impl FnOnce(&mut BackendView)) -> View {
    let mut backend = backend();
    backend.servers.push(server(3));
    change(&mut backend);
    view(backend, Some((1, NOW)))
}

fn connecting(view: View) -> Script {
    let mut script = Script::in_view(view);
    script.play(&[H::Arrived, SLOT]);
    script
}

/// The session has chosen the second server. Returns the servers on which the client's sessions end.
#[track_caller]
fn expect_move(mut script: Script) -> Vec<ServerId> {
    assert_eq!(
        script.play(&[SLOT, H::Connected, bound(2), H::Committed]),
        [
            "connect 2 10.0.0.2:5022",
            "bind again 2",
            "commit",
            "forward 2 Committed"
        ]
    );
    script.dispatch.abandoned_servers().to_vec()
}

fn silence(backend: &mut BackendView) {
    backend.servers[0].liveness = Liveness::Silent;
    backend.on_down = OnDown::Purge;
}

#[test]
fn a_client_leaves_a_stopped_application_whole() {
    for (on_down, ended) in [
        (OnDown::Finish, vec![ServerId(1)]),
        (OnDown::Purge, vec![ServerId(1)]),
        (OnDown::Keep, vec![]),
    ] {
        let mut script = connecting(sticky(|b| b.on_down = on_down));
        script.next(H::NotListening);
        assert_eq!(expect_move(script), ended);
    }
}

#[test]
fn a_client_without_a_session_leaves_a_silent_server_at_once() {
    let mut script = Script::in_view(sticky(silence));
    script.next(H::Arrived);
    expect_move(script);

    let mut script = connecting(sticky(|_| ()));
    script.view = sticky(silence);
    assert!(!script.dispatch.still_connects(&script.view));
    script.next(H::ServerChanged);
    expect_move(script);
}

#[test]
fn a_client_with_a_session_waits_one_connect_timeout_for_a_silent_server() {
    let waiting = || {
        let mut script = Script {
            sessions: 1,
            ..Script::in_view(sticky(silence))
        };
        assert_eq!(script.play(&[H::Arrived, SLOT])[0], "wait 1");
        assert!(script.dispatch.still_connects(&script.view));
        script
    };
    let mut thawed = waiting();
    thawed.view = sticky(|_| ());
    assert!(!thawed.dispatch.still_connects(&thawed.view));
    assert_eq!(
        thawed.play(&[H::ServerChanged, SLOT, H::Connected])[2],
        "forward 1 AsBefore"
    );
    assert_eq!(thawed.dispatch.abandoned_servers(), []);

    let mut dead = waiting();
    dead.next(H::ConnectTimedOut);
    assert_eq!(expect_move(dead), [ServerId(1)]);
}

#[test]
fn the_agent_is_asked_only_if_the_session_could_be_redispatched() {
    let asks = |mut script: Script| {
        script.step(H::Arrived);
        match script.step(SLOT) {
            Step::Connect { ask_agent, .. } => ask_agent,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(
        asks(Script::in_view(sticky(|_| ()))),
        AskAgent::IfSlowOrRefused
    );
    assert_eq!(
        asks(Script::in_view(sticky(|b| b.servers[0].up = false))),
        AskAgent::IfSlow
    );
    assert_eq!(asks(flow(sticky(|_| ()))), AskAgent::Never);
    for view in [
        pinned(None),
        sticky(|b| b.redispatch = false),
        sticky(|b| b.retries = 0),
        sticky(|b| (b.servers[1].up, b.servers[2].liveness) = (false, Liveness::Suspect)),
    ] {
        assert_eq!(asks(Script::in_view(view)), AskAgent::Never);
    }
}

#[test]
fn a_slow_connect_asks_the_agent_once_another_server_has_returned() {
    let alone = sticky(|b| (b.servers[1].up, b.servers[2].up) = (false, false));
    let mut script = connecting(alone);
    assert!(script.dispatch.still_connects(&script.view));
    script.view = sticky(|_| ());
    assert!(!script.dispatch.still_connects(&script.view));
    assert_eq!(
        script.play(&[H::ServerChanged, SLOT]),
        ["wait 1", "connect 1 10.0.0.1:5022"]
    );
    assert!(script.dispatch.still_connects(&script.view));
    script.next(H::NotListening);
    expect_move(script);
}

#[test]
fn a_session_that_no_other_server_takes_keeps_its_retries() {
    let mut script = connecting(sticky(|_| ()));
    script.play(&[H::NotListening, SLOT, H::NotListening, SLOT]);
    for _ in 0..2 {
        assert_eq!(
            script.play(&[H::ConnectFailed, H::Paused, SLOT]),
            ["pause 1s", "wait 1", "connect 1 10.0.0.1:5022"]
        );
    }
    assert_eq!(
        script.play(&[H::ConnectFailed, SLOT, H::ConnectFailed])[2],
        "give up ConnectFailed"
    );
}

#[test]
fn a_connect_to_a_failed_server_is_dispatched_again_without_a_retry() {
    let mut script = connecting(sticky(|b| b.retries = 0));
    let continues = |change: fn(&mut BackendView)| script.dispatch.still_connects(&sticky(change));
    assert!(continues(|b| b.servers[0].admin = AdminState::Drain));
    assert!(continues(|b| b
        .servers
        .iter_mut()
        .for_each(|s| s.up = false)));
    assert!(!continues(|b| b.servers[0].up = false));
    assert!(!continues(
        |b| b.servers[0].cut = Some(CutReason::Maintenance)
    ));
    script.view = sticky(|b| (b.retries, b.servers[0].up) = (0, false));
    assert_eq!(
        script.play(&[H::ServerChanged, SLOT, H::Connected, bound(2), H::Committed]),
        [
            "wait 2",
            "connect 2 10.0.0.2:5022",
            "bind 2",
            "commit",
            "forward 2 Committed"
        ]
    );
}

#[test]
fn a_move_yields_to_what_happened_during_the_connect() {
    let moving = || connecting(sticky(|b| b.servers[0].up = false));
    assert_eq!(
        moving().play(&[H::Connected, bound(3), SLOT, H::Connected]),
        ["bind 2", "wait 3", "connect 3 10.0.0.3:5022", "commit"],
        "another session has moved the client"
    );
    let drained = sticky(|b| (b.servers[0].up, b.servers[1].admin) = (false, AdminState::Drain));
    for (view, step) in [
        (sticky(|_| ()), "wait 1"),
        (drained, "wait 3"),
        (view(backend(), Some((2, NOW))), "forward 2 AsBefore"),
    ] {
        let mut script = moving();
        script.view = view;
        assert_eq!(script.next(H::Connected), step);
    }
}

#[test]
fn a_diverted_session_that_gets_no_slot_returns_to_its_server() {
    let mut script = connecting(sticky(|_| ()));
    script.play(&[H::NotListening]);
    assert_eq!(
        script.play(&[H::QueueTimeout, H::Paused]),
        ["pause 1s", "wait 1"]
    );
}

#[test]
fn a_waiting_session_follows_a_client_that_has_moved() {
    for result in [H::Connected, H::ConnectTimedOut] {
        let mut script = connecting(sticky(|_| ()));
        script.view = view(backend(), Some((2, NOW)));
        assert_eq!(script.next(result), "wait 2");
    }
}

#[test]
fn a_retry_elsewhere_yields_to_the_clients_recovered_server() {
    let mut script = connecting(sticky(|b| (b.redispatch, b.servers[0].up) = (false, false)));
    script.view = sticky(|b| b.redispatch = false);
    assert_eq!(script.next(H::ConnectTimedOut), "wait 1");
}

#[test]
fn no_client_waits_beyond_the_deadline_of_a_silent_server() {
    let overdue = sticky(|b| {
        silence(b);
        b.servers[0].liveness = Liveness::Overdue;
    });
    let with_session = |view| Script {
        sessions: 1,
        ..Script::in_view(view)
    };
    let mut waiting = with_session(sticky(silence));
    waiting.play(&[H::Arrived, SLOT]);
    waiting.view = overdue.clone();
    assert!(!waiting.dispatch.still_connects(&waiting.view));
    waiting.next(H::ServerChanged);
    assert_eq!(expect_move(waiting), [ServerId(1)]);

    let mut late = with_session(overdue);
    late.next(H::Arrived);
    assert_eq!(expect_move(late), [ServerId(1)]);
}

#[test]
fn only_an_overdue_port_is_left_without_retries() {
    for (port, step) in [(5022, "wait 2"), (5012, "pause 1s")] {
        let mut script = connecting(sticky(|b| b.servers[0].overdue_ports = [port].into()));
        assert_eq!(script.next(H::ConnectFailed), step);
    }
}

#[test]
fn a_pending_binding_holds_a_client_no_longer_than_a_committed_one() {
    for (sessions, overdue, step) in [
        (0, false, "bind 2 instead of 1"),
        (1, false, "wait 1"),
        (1, true, "bind 2 instead of 1"),
    ] {
        let mut backend = backend();
        silence(&mut backend);
        backend.servers[0].liveness = if overdue {
            Liveness::Overdue
        } else {
            Liveness::Silent
        };
        let mut script = Script {
            sessions,
            ..Script::in_view(view(backend, None))
        };
        assert_eq!(script.play(&[H::Arrived, bound(1)]), ["bind 2", step]);
    }
}
