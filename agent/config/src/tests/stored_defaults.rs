//! The defaults of configurations that older releases stored.

use super::{GOOD, valid};
use ha_core::base::time::Timestamp;
use ha_core::base::version::RecordVersion;
use ha_core::model::{ClusterConfig, OnDown};
use ha_core::state::ClusterState;
use ha_core::state::command::{Command, StampedCommand};
use ha_node::stored_defaults::{adapt, current, proposal};
use std::sync::Arc;
use std::time::Duration;

fn commit(state: &mut ClusterState, command: Command) {
    let stamped = StampedCommand {
        at: Timestamp(1),
        by: String::new(),
        command,
        request: None,
    };
    state.apply(&stamped).unwrap();
}

fn configure(state: &mut ClusterState, (config, text): (ClusterConfig, String)) {
    commit(
        state,
        Command::Configure {
            config,
            text,
            expect: None,
        },
    );
}

/// The state of 0.2.0 for a file whose half-close timeouts are all absent or 30 s.
fn stored_by_0_2_0(text: &str) -> ClusterState {
    let (mut config, old) = (valid(text), Duration::from_secs(30));
    for frontend in &mut config.frontends {
        frontend.client_fin_timeout = old;
    }
    for backend in &mut config.backends {
        backend.server_fin_timeout = old;
    }
    adapt(&mut config, text, RecordVersion(1));
    let mut state = ClusterState::default();
    configure(&mut state, (config, text.to_owned()));
    state
}

fn with_backend_line(line: &str) -> String {
    GOOD.replace("on_down", &format!("{line}\non_down"))
}

#[test]
fn a_stored_file_means_the_same_as_a_freshly_parsed_one() {
    let second =
        "[[ 'frontend' ]]\nname = 'g'\nvirtual_ip = 'print'\nlisteners = [1]\nbackend = 'ts'";
    let inline = r#"
        virtual_ip = [{ name = "v", address = "10.0.0.100/24" }]
        frontend = [
          { name = "f", virtual_ip = "v", listeners = [1], backend = "a", client_fin_timeout = "30s" },
          { name = "g", virtual_ip = "v", listeners = [2], backend = "b" },
        ]
        backend = [
          { name = "a", server = [{ name = "s", node = "n" }] },
          { name = "b", server = [{ name = "s", node = "n" }], server_fin_timeout = "30s" },
        ]"#;
    for text in [
        GOOD.to_owned(),
        with_backend_line("server_fin_timeout = \"30s\""),
        with_backend_line("# server_fin_timeout = \"30s\""),
        with_backend_line("\"server\\u005ffin_timeout\" = 30000"),
        format!("{GOOD}{second}\nclient_fin_timeout = '30s'\n").replace('\n', "\r\n"),
        inline.to_owned(),
        format!("{GOOD}[[trigger]]\nname = 't'\non = 'server-up'\ndo = 'x'\n{second}"),
    ] {
        let mut state = stored_by_0_2_0(&text);
        Arc::make_mut(&mut state.facts).active_version = RecordVersion(5);
        assert_eq!(*current(&state.facts), valid(&text), "{text}");
    }
}

#[test]
fn apply_and_rollback_follow_the_effective_configuration() {
    let explicit = with_backend_line("server_fin_timeout = '30s'")
        .replace("listeners", "client_fin_timeout = '30s'\nlisteners");
    let explicit = explicit.as_str();
    let mut state = stored_by_0_2_0(GOOD);
    for (text, version) in [(GOOD, 1), (explicit, 2), (explicit, 2), (GOOD, 3)] {
        let proposed = proposal(&state.facts, valid(text), text.to_owned());
        configure(&mut state, proposed);
        assert_eq!(state.facts.config_version, version);
        assert_eq!(*current(&state.facts), valid(text));
    }
    for (version, text) in [(Some(2), explicit), (Some(1), GOOD)] {
        commit(
            &mut state,
            Command::Rollback {
                version,
                expect: None,
            },
        );
        assert_eq!(*current(&state.facts), valid(text));
    }
}

#[test]
fn version_5_changes_the_default_of_on_down_and_a_file_can_restore_it() {
    let on_down = |state: &ClusterState| current(&state.facts).backends[0].on_down;
    let unset = GOOD.replace("on_down", "# on_down");
    let mut stored = valid(&unset);
    adapt(&mut stored, &unset, RecordVersion(4));
    let mut state = ClusterState::default();
    configure(&mut state, (stored, unset.clone()));
    assert_eq!(on_down(&state), OnDown::Purge);

    Arc::make_mut(&mut state.facts).active_version = RecordVersion(5);
    for (text, version, expected) in [
        (unset.clone(), 1, OnDown::Finish),
        (GOOD.to_owned(), 2, OnDown::Purge),
        (format!("# a comment\n{GOOD}"), 2, OnDown::Purge),
        (unset, 3, OnDown::Finish),
    ] {
        let proposed = proposal(&state.facts, valid(&text), text);
        configure(&mut state, proposed);
        assert_eq!(
            (state.facts.config_version, on_down(&state)),
            (version, expected)
        );
    }
}
