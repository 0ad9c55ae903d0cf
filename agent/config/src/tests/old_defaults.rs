//! The defaults of configurations that older releases stored.

use super::{GOOD, valid};
use ha_core::base::time::Timestamp;
use ha_core::base::version::{CURRENT, RecordVersion};
use ha_core::model::{ClusterConfig, OnDown};
use ha_core::state::ClusterState;
use ha_core::state::command::Command;
use ha_node::old_defaults;
use std::sync::Arc;
use std::time::Duration;

fn commit(state: &mut ClusterState, command: Command) {
    old_defaults::apply(state, &command.stamp(Timestamp(1), "")).unwrap();
}

fn configure(state: &mut ClusterState, config: ClusterConfig, text: &str) {
    let command = Command::Configure {
        config,
        text: text.to_owned(),
        expect: None,
    };
    commit(state, command);
}

fn at_version(version: u32) -> ClusterState {
    let mut state = ClusterState::default();
    Arc::make_mut(&mut state.facts).active_version = RecordVersion(version);
    state
}

/// What 0.2.0 stored for a file whose half-close timeouts are all absent or 30 s.
fn parsed_by_0_2_0(text: &str) -> ClusterConfig {
    let mut config = valid(text);
    for frontend in &mut config.frontends {
        frontend.client_fin_timeout = Duration::from_secs(30);
    }
    for backend in &mut config.backends {
        backend.server_fin_timeout = Duration::from_secs(30);
        if backend.on_down == OnDown::Finish {
            backend.on_down = OnDown::Purge;
        }
    }
    config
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
        let mut state = at_version(1);
        configure(&mut state, parsed_by_0_2_0(&text), &text);
        commit(&mut state, Command::Rebase(CURRENT.max));
        assert_eq!(*state.facts.config, valid(&text), "{text}");
    }
}

/// A node of 0.7.0 applies the same entries, and converts nothing.
#[test]
fn the_state_changes_only_with_the_entry_that_activates_version_7() {
    let unset = GOOD.replace("on_down", "# on_down");
    let mut state = at_version(1);
    configure(&mut state, parsed_by_0_2_0(&unset), &unset);
    commit(&mut state, Command::Activate(RecordVersion(6)));
    assert_eq!(*state.facts.config, parsed_by_0_2_0(&unset));
    commit(&mut state, Command::Activate(RecordVersion(7)));
    assert_eq!(*state.facts.config, valid(&unset));
}

#[test]
fn a_rollback_restores_what_the_file_means_today() {
    let unset = GOOD.replace("on_down", "# on_down");
    let explicit = with_backend_line("server_fin_timeout = '30s'");
    let mut marked = parsed_by_0_2_0(&explicit);
    marked.backends[0].server_fin_timeout = Duration::new(30, 1);
    let mut state = at_version(4);
    configure(&mut state, parsed_by_0_2_0(&unset), &unset);
    configure(&mut state, marked, &explicit);
    commit(&mut state, Command::Rebase(CURRENT.max));
    for (version, text) in [(1, &unset), (2, &explicit)] {
        let rollback = Command::Rollback {
            version: Some(version),
            expect: None,
        };
        commit(&mut state, rollback);
        assert_eq!(*state.facts.config, valid(text));
    }
}

#[test]
fn the_audit_log_gets_the_default_that_was_in_effect() {
    let unset = GOOD.replace("on_down", "# on_down");
    let mut state = at_version(4);
    configure(&mut state, parsed_by_0_2_0(&unset), &unset);
    commit(&mut state, Command::Rebase(CURRENT.max));
    for (active, expected) in [(4, OnDown::Purge), (5, OnDown::Finish)] {
        let config = old_defaults::at_version(&state.facts.history[0], RecordVersion(active));
        assert_eq!(config.backends[0].on_down, expected);
    }
}
