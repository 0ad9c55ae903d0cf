//! `run`, `run-rolling` and `service`: the real binary against a mock.

use ha_proto::control::{IncidentStatus, NodeOffers, Offer, ServerStatus, StatusReply};

use crate::common::{Mock, MockState};

fn status(state: &str) -> StatusReply {
    let text = |text: &str| text.to_owned();
    let server = |n: u8| ServerStatus {
        backend: text("spoc"),
        server: format!("s{n}"),
        node: format!("node-{n}"),
        status: text("UP"),
        sessions: 3,
        ..ServerStatus::default()
    };
    let incident = IncidentStatus {
        number: 12,
        action: text("spoc:restart"),
        state: text(state),
        node: text("node-2"),
        said: text("exit 0 after 12ms: well"),
        manual: true,
        ..IncidentStatus::default()
    };
    StatusReply {
        leader: text("node-1"),
        answered_by: text("node-1"),
        servers: vec![server(1), server(2)],
        incidents: vec![incident],
        ..StatusReply::default()
    }
}

fn mock_state(state: &str) -> MockState {
    let text = |text: &str| text.to_owned();
    let offer = Offer {
        action: text("restart-spoc"),
        program: text("systemctl"),
        timeout_ms: 30_000,
        service: text("spoc"),
        state: text("spoc.service is inactive (dead)"),
        ..Offer::default()
    };
    let looks = Offer {
        action: text("look"),
        program: text("/usr/bin/true"),
        ..Offer::default()
    };
    let node = |n: u8, offers, problem: &str| NodeOffers {
        node: format!("node-{n}"),
        offers,
        trouble: text(problem),
    };
    MockState {
        status: status(state),
        next_statuses: vec![status(state), status("waits"), status("runs")],
        offers: vec![
            node(1, vec![looks], ""),
            node(2, vec![offer], ""),
            node(3, vec![], "no answer within 4s"),
        ],
        ..MockState::default()
    }
}

#[test]
fn actions_are_listed_and_invalid_requests_run_nothing() {
    let mock = Mock::start(mock_state("done"));
    let listed = mock.run(&["run"]).out;
    for part in [
        "restarts spoc",
        "/usr/bin/true",
        "no answer within 4s",
        "30s",
    ] {
        assert!(listed.contains(part), "{part}: {listed}");
    }
    assert!(!mock.run(&["run", "node-1"]).out.contains("spoc"));
    let services = mock.run(&["service", "status"]).out;
    assert!(
        services.contains("spoc.service is inactive (dead)"),
        "{services}"
    );
    for (args, code, words) in [
        (&["run", "node-9", "look"][..], 7, "the nodes are node-1"),
        (&["run", "node-2", "look"], 7, "available: restart-spoc"),
        (&["run", "node-3", "look"], 4, "no answer within 4s"),
        (&["service", "stop", "spoc"], 2, "NODE/SERVICE"),
        (
            &["service", "stop", "node-1/spoc"],
            7,
            "has no service spoc",
        ),
        (
            &["service", "stop", "node-2/spoc"],
            2,
            "node-2 has 3 sessions",
        ),
        (&["run-rolling", "look"], 4, "no answer within 4s"),
    ] {
        let refused = mock.run(args);
        assert_eq!(refused.code, code, "{args:?}: {}", refused.err);
        assert!(refused.err.contains(words), "{args:?}: {}", refused.err);
    }
    let asked = mock.state().requests.join("\n");
    assert!(!asked.contains("RunAction"), "{asked}");
}

#[test]
fn action_result_is_awaited_and_reported() {
    for (state, code, words) in [
        (
            "done",
            0,
            "node-2: restart of spoc succeeded: exit 0 after 12ms: well",
        ),
        ("failed", 1, "node-2: restart of spoc failed: exit 0"),
        ("unknown", 1, "has an unknown outcome"),
        ("dropped", 1, "was not run"),
    ] {
        let mock = Mock::start(mock_state(state));
        let ended = mock.run(&["service", "restart", "node-2/spoc", "--yes"]);
        assert_eq!(ended.code, code, "{}", ended.err);
        assert!(
            format!("{}{}", ended.out, ended.err).contains(words),
            "{ended:?}"
        );
        let asked = mock.state().requests.join("\n");
        assert!(asked.contains("RunAction(\"spoc:restart\")"), "{asked}");
    }
}

#[test]
fn endpoints_are_printed_in_the_requested_format() {
    let mock = Mock::new();
    let of = |form: &str| mock.run(&["endpoints", "print", "--format", form]).out;
    assert_eq!(of("plain"), "10.0.0.100\n");
    assert_eq!(of("ini"), "[print]\naddress1=10.0.0.100\n");
    assert_eq!(mock.run(&["endpoints", "print", "--format", "xml"]).code, 2);
}
