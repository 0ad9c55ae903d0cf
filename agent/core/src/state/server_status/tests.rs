//! Tests of every combination of administrative state, override, checks and agent check.

use super::*;
use crate::base::time::Timestamp;
use crate::model::check::CheckKind;
use crate::state::ClusterState;
use crate::state::command::{AdminTarget, Command, HealthOverride};
use crate::testing::{backend, check, config, configure, health_change, server, set_admin};

/// `b/s1` with a check, `b/s2` which tracks it, `b/s3` without any.
fn three() -> ClusterState {
    let mut servers = vec![server(1), server(2), server(3)];
    for (i, s) in servers.iter_mut().enumerate() {
        (s.node, s.address) = (None, Some([10, 0, 0, i as u8 + 1].into()));
        s.weight = 10;
    }
    servers[0].check = Some(check(CheckKind::Icmp));
    servers[1].track = Some(ServerName {
        backend: "b".into(),
        server: "s1".into(),
    });
    let mut state = ClusterState::default();
    let config = config(vec![backend("b", servers)]);
    apply(&mut state, configure(config));
    state
}

fn apply(state: &mut ClusterState, command: Command) {
    let at = Timestamp(state.clock.0 + 1);
    state.apply(&command.stamp(at, "alice")).unwrap();
}

fn id(state: &ClusterState, n: usize) -> ServerId {
    state.facts.server_id("b", &format!("s{n}")).unwrap()
}

fn order(state: &mut ClusterState, n: usize, wanted: AdminState) {
    let target = AdminTarget::Servers(vec![id(state, n)]);
    apply(state, set_admin(target, wanted, true));
}

fn force(state: &mut ClusterState, n: usize, up: Option<bool>) {
    let order = up.map(|up| HealthOverride {
        up,
        until: None,
        reason: "because".into(),
    });
    let servers = vec![id(state, n)];
    apply(
        state,
        Command::Override {
            servers,
            order,
            force: true,
        },
    );
}

fn found(state: &mut ClusterState, n: usize, up: bool) {
    let change = health_change(id(state, n), up, "L4CON");
    apply(state, Command::Health(vec![change]));
}

fn says(state: &mut ClusterState, n: usize, line: &str) {
    let server = id(state, n);
    let before = state.facts.adjusted.get(&server).map(|a| a.agent.clone());
    if let Some(says) = before.unwrap_or_default().and(line) {
        apply(state, Command::AgentReported { server, says });
    }
}

fn effective(state: &ClusterState, n: usize) -> EffectiveState {
    of_id(&state.facts, &Overlay::default(), id(state, n)).unwrap()
}

#[test]
fn the_truth_table() {
    use AdminState::{Drain, Maintenance, Ready};
    for admin in [Ready, Drain, Maintenance] {
        for forced in [None, Some(true), Some(false)] {
            for passes in [true, false] {
                for line in ["", "down #ink", "maint", "drain", "up"] {
                    let mut state = three();
                    order(&mut state, 1, admin);
                    force(&mut state, 1, forced);
                    found(&mut state, 1, passes);
                    says(&mut state, 1, line);
                    let s = effective(&state, 1);
                    let what = format!("{admin:?} {forced:?} {passes} {line:?}: {s:?}");
                    // Whether the server gets clients, derived from the order of precedence alone.
                    let serves = match (admin, forced) {
                        (Maintenance, _) => false,
                        (_, Some(up)) => up,
                        (_, None) => passes && line != "down #ink" && line != "maint",
                    };
                    assert_eq!(s.admin != Maintenance && s.up, serves, "{what}");
                    let takes_new = serves && admin == Ready && line != "drain";
                    assert_eq!(s.up && s.admin == Ready, takes_new, "{what}");
                    let cause = match (admin, forced, passes, line) {
                        (Maintenance, ..) => StateCause::Order,
                        (_, Some(_), ..) => StateCause::Override,
                        (_, _, false, _) => StateCause::Checks,
                        (_, _, _, "down #ink") => StateCause::Itself("ink".into()),
                        (_, _, _, "maint") => StateCause::Itself("maint".into()),
                        (Drain, ..) => StateCause::Order,
                        (_, _, _, "drain") => StateCause::Itself("drain".into()),
                        _ => StateCause::Checks,
                    };
                    assert_eq!(s.cause, cause, "{what}");
                }
            }
        }
    }
}

#[test]
fn a_tracking_server_follows_the_tracked_server() {
    let via = || ServerName {
        backend: "b".into(),
        server: "s1".into(),
    };
    let mut state = three();
    assert!(effective(&state, 2).up);
    found(&mut state, 1, false);
    let s = effective(&state, 2);
    assert_eq!((s.up, s.cause), (false, StateCause::ChecksOf(via())));
    force(&mut state, 1, Some(true));
    assert!(effective(&state, 2).up, "an override is followed too");
    force(&mut state, 2, Some(false));
    assert!(!effective(&state, 2).up && effective(&state, 1).up);
    force(&mut state, 2, None);
    force(&mut state, 1, None);
    found(&mut state, 1, true);
    order(&mut state, 1, AdminState::Drain);
    let s = effective(&state, 2);
    assert_eq!(
        (s.admin, s.status_text(None)),
        (AdminState::Drain, "DRAIN (via b/s1)".to_owned())
    );
    order(&mut state, 1, AdminState::Maintenance);
    let s = effective(&state, 2);
    let expected = (AdminState::Maintenance, StateCause::MaintenanceOf(via()));
    assert_eq!((s.admin, s.cause), expected);
    assert_eq!(effective(&state, 3).cause, StateCause::Unchecked);
}

#[test]
fn user_weight_overrides_agent_weight() {
    let mut state = three();
    let weights = |state: &ClusterState| {
        let s = effective(state, 1);
        (s.weight, s.share, s.maxconn)
    };
    assert_eq!(weights(&state), (10, 1000, 0));
    says(&mut state, 1, "25% maxconn:7");
    assert_eq!(weights(&state), (3, 250, 7));
    let set = |state: &mut ClusterState, weight| {
        let servers = vec![id(state, 1)];
        apply(state, Command::SetWeight { servers, weight });
    };
    set(&mut state, Some(Weight::Percent(50)));
    assert_eq!(weights(&state), (5, 500, 7));
    set(&mut state, Some(Weight::Absolute(0)));
    assert_eq!(weights(&state).0, 0);
    set(&mut state, None);
    assert_eq!(weights(&state), (3, 250, 7), "what the server said stands");
}

#[test]
fn slow_start_scales_weight_and_limits() {
    let mut state = three();
    says(&mut state, 1, "maxconn:7");
    let at = |grown: u8| {
        let mut overlay = Overlay::default();
        overlay.grown.insert(id(&state, 1), grown);
        let s = of_id(&state.facts, &overlay, id(&state, 1)).unwrap();
        (s.weight, s.share, s.maxconn)
    };
    assert_eq!(at(1), (10, 10, 1), "one session may come at once");
    assert_eq!(at(50), (10, 500, 3));
    assert_eq!(at(100), (10, 1000, 7));
}

#[test]
fn override_ends_only_by_its_own_expiry() {
    let mut state = three();
    force(&mut state, 1, Some(false));
    let server = id(&state, 1);
    let began = state.facts.adjusted[&server].forced.as_ref().unwrap().since;
    force(&mut state, 1, Some(true));
    apply(&mut state, Command::OverrideEnded { server, began });
    assert!(
        effective(&state, 1).cause == StateCause::Override,
        "another one"
    );
    let began = state.facts.adjusted[&server].forced.as_ref().unwrap().since;
    apply(&mut state, Command::OverrideEnded { server, began });
    assert_eq!(effective(&state, 1).cause, StateCause::Checks);
    assert!(state.facts.adjusted.is_empty(), "nothing is kept of it");
}

#[test]
fn last_server_is_not_forced_down_without_force() {
    let mut state = three();
    let down = |n, force| Command::Override {
        servers: vec![n],
        order: Some(HealthOverride {
            up: false,
            until: None,
            reason: String::new(),
        }),
        force,
    };
    // With s1 down, s2 that tracks it is down too.
    for n in [1, 3] {
        let command = down(id(&state, n), false);
        let result = state.apply(&command.stamp(Timestamp(9), ""));
        assert_eq!(result.is_err(), n == 3, "s{n}");
    }
    let last = id(&state, 3);
    apply(&mut state, down(last, true));
    assert!(!effective(&state, 3).up);
}

/// Removing the agent check clears its state, or a drain that it reported would last forever.
#[test]
fn agent_state_is_cleared_with_the_agent_check() {
    let mut state = three();
    let mut config = crate::model::ClusterConfig::clone(&state.facts.config);
    let check = config.backends[0].servers[0].check.as_mut().unwrap();
    let inter = std::time::Duration::from_secs(1);
    check.agent = Some(crate::model::AgentCheck { port: 1, inter });
    apply(&mut state, configure(config.clone()));
    says(&mut state, 1, "drain 10%");
    config.name = "another".into();
    apply(&mut state, configure(config.clone()));
    assert_eq!(effective(&state, 1).admin, AdminState::Drain, "still asked");
    config.backends[0].servers[0].check.as_mut().unwrap().agent = None;
    apply(&mut state, configure(config));
    let s = effective(&state, 1);
    assert_eq!((s.admin, s.weight), (AdminState::Ready, 10));
}
