//! Tests of the connections that no server can take.

use super::*;
use crate::model::{HttpMode, PortRange};
use crate::routing::refusal::{RefusalEvidence, RefusedPorts};

fn all_down() -> View {
    let mut down = backend();
    down.servers.iter_mut().for_each(|s| s.up = false);
    view(down, Some((1, NOW)))
}

fn in_http_mode(mut view: View) -> View {
    Arc::make_mut(&mut view.routes).frontends[0].spec.mode = Mode::Http(HttpMode::default());
    view
}

fn starts_over(script: &mut Script, reason: CloseReason, seconds: u64) -> bool {
    script
        .dispatch
        .start_over(reason, Duration::from_secs(seconds), &script.view)
        .is_some()
}

/// Fails every connect of a round, and returns their servers.
fn fail_round(script: &mut Script, mut result: StepResult) -> Vec<u32> {
    let mut tried = Vec::new();
    loop {
        result = match script.step(result) {
            Step::Wait(_) => SLOT,
            Step::Pause(_) => H::Paused,
            Step::Connect { server, .. } => {
                tried.push(server.0);
                H::ConnectFailed
            }
            Step::GiveUp(_) => return tried,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_port_refuses_only_if_no_server_can_take_it() {
    let refuses = |view: &View, closed: &[(u32, u16)], lacks_sockets| {
        let closed = closed
            .iter()
            .map(|(id, port)| (ServerId(*id), [*port].into()))
            .collect();
        let refused = RefusedPorts::of(
            &view.routes,
            &RefusalEvidence {
                closed,
                lacks_sockets,
                ..RefusalEvidence::default()
            },
        );
        assert!(!refused.contains((VIP, 137).into()), "a UDP port");
        refused.contains((VIP, 5022).into())
    };
    let up = view(backend(), None);
    assert!(!refuses(&up, &[], false));
    assert!(refuses(&up, &[], true));
    assert!(!refuses(&up, &[(1, 5022), (2, 515)], false));
    assert!(refuses(&up, &[(1, 5022), (2, 5022)], false));
    assert!(refuses(&all_down(), &[], false));
    assert!(!refuses(&in_http_mode(all_down()), &[], false));

    let mut range = up.clone();
    Arc::make_mut(&mut range.routes).frontends[0].spec.listeners[0].last = 5024;
    assert!(refuses(&range, &[(1, 5022), (2, 5022)], false));
    assert!(!refuses(&range, &[(1, 5023), (2, 5023)], false));

    let mut only_sticky = backend();
    only_sticky.servers.iter_mut().for_each(|s| s.share = 0);
    assert!(!refuses(&view(only_sticky.clone(), None), &[], false));
    only_sticky.persistence = None;
    assert!(refuses(&view(only_sticky, None), &[], false));
}

#[test]
fn a_job_waits_for_a_server_without_a_limit() {
    let mut script = Script::in_view(all_down());
    assert_eq!(script.next(H::Arrived), "give up NoServer");
    assert!(starts_over(&mut script, CloseReason::ConnectFailed, 86_400));
    assert!(!starts_over(&mut script, CloseReason::QueueTimeout, 0));
    assert!(starts_over(&mut script, CloseReason::NoServer, 86_400));
    script.view = view(backend(), Some((1, NOW)));
    assert_eq!(
        script.play(&[H::Paused, SLOT, H::Connected]),
        ["wait 1", "connect 1 10.0.0.1:5022", "forward 1 AsBefore"]
    );
}

#[test]
fn a_port_that_never_worked_refuses_only_if_every_agent_finds_it_closed() {
    let mut view = view(backend(), None);
    Arc::make_mut(&mut view.routes).frontends[0].spec.listeners[0].last = 5024;
    let refuses = |view: &View, servers: &[u32]| {
        let absent = servers
            .iter()
            .map(|id| (ServerId(*id), [5023].into()))
            .collect();
        let evidence = RefusalEvidence {
            absent,
            ..RefusalEvidence::default()
        };
        RefusedPorts::of(&view.routes, &evidence).contains((VIP, 5023).into())
    };
    assert!(refuses(&view, &[1, 2]));
    assert!(!refuses(&view, &[1]), "unknown means open");
    Arc::make_mut(&mut view.routes).frontends[0]
        .spec
        .listeners
        .push(PortRange::tcp(21));
    assert!(!refuses(&view, &[1, 2]), "passive FTP");
}

#[test]
fn a_port_whose_share_is_full_refuses_in_any_mode() {
    for view in [view(backend(), None), in_http_mode(view(backend(), None))] {
        let full = [(VIP, 5022).into()].into();
        let evidence = RefusalEvidence {
            full,
            ..RefusalEvidence::default()
        };
        assert_eq!(
            RefusedPorts::of(&view.routes, &evidence).0,
            [(VIP, vec![5022..=5022])].into()
        );
    }
}

#[test]
fn a_job_waits_a_minute_for_a_port_that_opens_on_demand() {
    let mut view = all_down();
    Arc::make_mut(&mut view.routes).frontends[0].spec.listeners[0].last = 6000;
    let mut script = Script::in_view(view);
    script.next(H::Arrived);
    assert!(starts_over(&mut script, CloseReason::ConnectFailed, 59));
    assert!(!starts_over(&mut script, CloseReason::ConnectFailed, 60));
    assert!(starts_over(&mut script, CloseReason::NoServer, 60));
}

#[test]
fn an_http_request_and_a_backend_without_retries_do_not_wait() {
    let no_retries = BackendView {
        retries: 0,
        ..backend()
    };
    for view in [in_http_mode(all_down()), view(no_retries, Some((1, NOW)))] {
        let mut script = Script::in_view(view);
        fail_round(&mut script, H::Arrived);
        assert!(!starts_over(&mut script, CloseReason::ConnectFailed, 0));
    }
}

#[test]
fn the_next_round_takes_the_untried_server_if_redispatch_allows_it() {
    for (redispatch, expected) in [(true, vec![1, 2, 3]), (false, vec![1])] {
        let servers = vec![server(1), server(2), server(3)];
        let backend = BackendView {
            redispatch,
            servers,
            ..backend()
        };
        let mut script = Script::in_view(view(backend, Some((1, NOW))));
        let mut tried = fail_round(&mut script, H::Arrived);
        assert!(starts_over(&mut script, CloseReason::ConnectFailed, 0));
        tried.push(fail_round(&mut script, H::Paused)[0]);
        tried.sort_unstable();
        tried.dedup();
        assert_eq!(tried, expected);
    }
}
