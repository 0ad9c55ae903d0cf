//! Tests of `balance = "active-passive"`, from the commands to the routes.

use crate::model::{AdminState, Balance, ClusterConfig, StickyPolicy};
use crate::routing::view::Routes;
use crate::state::command::{AdminChange, AdminTarget, Command, Rejection};
use crate::state::overlay::Overlay;
use crate::state::tests::{Log, config};
use crate::testing::{change_admin, configure};

fn file() -> ClusterConfig {
    let mut file = config(3);
    file.backends[0].balance = Balance::ActivePassive;
    file
}

fn started() -> Log {
    let mut log = Log::new();
    log.ok(configure(file()));
    log
}

fn routes(log: &Log) -> Routes {
    Routes::from_facts(&log.state.facts, &Overlay::default())
}

/// The server of all clients.
fn active(log: &Log) -> String {
    let routes = routes(log);
    let backend = &routes.backends[0];
    let of = |client: &str| backend.pinned(client.parse().unwrap());
    assert_eq!(of("10.1.2.3"), of("fd00::9"));
    backend.servers[of("192.0.2.1").unwrap()].name.clone()
}

fn pin(log: &Log, clients: &str, server: &str) -> Command {
    Command::Pin {
        clients: clients.parse().unwrap(),
        server: log.server(server),
    }
}

#[test]
fn the_active_server_changes_only_on_failure_with_a_successor() {
    let mut log = started();
    for (server, up, expected) in [
        ("s3", false, "s1"),
        ("s1", false, "s2"),
        ("s1", true, "s2"),
        ("s1", false, "s2"),
        ("s2", false, "s2"),
        ("s3", true, "s3"),
        ("s1", true, "s3"),
    ] {
        log.at += 400 * 86_400_000;
        log.health(server, up);
        assert_eq!(active(&log), expected, "{server} {up}");
    }
    let mut changed = file();
    changed.backends[0].retries += 1;
    log.ok(configure(changed));
    assert_eq!(active(&log), "s3");
}

#[test]
fn a_backup_server_is_chosen_last() {
    let (mut log, mut file) = (Log::new(), file());
    file.backends[0].servers[0].backup = true;
    log.ok(configure(file));
    assert_eq!(active(&log), "s2");
}

#[test]
fn a_drain_moves_the_clients_only_if_it_moves_sticky_clients() {
    for (state, sticky, expected) in [
        (AdminState::Drain, StickyPolicy::Honour, "s1"),
        (AdminState::Drain, StickyPolicy::Move, "s2"),
        (AdminState::Maintenance, StickyPolicy::Honour, "s2"),
    ] {
        let mut log = started();
        let order = AdminChange {
            state,
            sticky,
            ..AdminChange::default()
        };
        let target = AdminTarget::Servers(vec![log.server("s1")]);
        log.ok(change_admin(target, order, false));
        assert_eq!(active(&log), expected, "{state:?} {sticky:?}");
    }
}

#[test]
fn a_user_moves_all_clients_to_a_usable_server_or_none() {
    let mut log = started();
    log.ok(pin(&log, "0.0.0.0/0", "s3"));
    log.health("s2", false);
    let unpin = Command::Unpin {
        clients: "0.0.0.0/0".parse().unwrap(),
        backend: "b".into(),
    };
    let whole = || Rejection::ActivePassive("b".into());
    for (command, refused) in [
        (pin(&log, "10.0.0.0/8", "s1"), whole()),
        (unpin, whole()),
        (
            pin(&log, "0.0.0.0/0", "s2"),
            Rejection::CannotActivate("b/s2".into()),
        ),
    ] {
        assert_eq!(log.apply(command), Err(refused));
    }
    assert_eq!(active(&log), "s3");
}

#[test]
fn no_pin_survives_a_change_of_balance() {
    let mut log = Log::new();
    log.ok(pin(&log, "10.0.0.0/8", "s2"));
    log.ok(configure(file()));
    assert_eq!(active(&log), "s1");
    log.ok(configure(config(3)));
    assert!(log.state.facts.pins.is_empty());
}

#[test]
fn sessions_end_on_every_server_but_the_active_one() {
    let mut log = started();
    let ids = ["s1", "s2", "s3"].map(|name| log.server(name));
    let before = routes(&log);
    assert!(before.inactive_servers(&before).eq([ids[1], ids[2]]));
    let mut moved = file();
    moved.backends[0].servers[0].port = Some(3307);
    log.ok(configure(moved.clone()));
    assert!(routes(&log).inactive_servers(&before).any(|s| s == ids[0]));
    moved.backends[0].servers.remove(0);
    log.ok(configure(moved));
    assert!(routes(&log).inactive_servers(&before).eq([ids[2], ids[0]]));
}
