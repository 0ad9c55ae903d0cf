//! Tests of ending sessions, substitutes and sharing between views.

mod active_passive;
mod commands;

use super::*;
use crate::model::GroupMember;
use crate::model::check::CheckKind;
use crate::state::command::{AdminChange, AdminTarget, Command, DrainEnd};
use crate::testing::{
    apply, backend, change_admin, check, config, configure, health_change, member, new_cluster,
    node, server, set_admin,
};

/// Why the only server's sessions end after these commands, if they do.
fn cut(on_down: OnDown, commands: Vec<Command>) -> Option<CutReason> {
    let mut state = new_cluster();
    let mut b = backend("b", vec![server(1)]);
    b.on_down = on_down;
    let first = [Command::AddMember(member(1)), configure(config(vec![b]))];
    for command in first.into_iter().chain(commands) {
        apply(&mut state, command);
    }
    let routes = Routes::from_facts(&state.facts, &Overlay::default());
    routes.backends[0].servers[0].cut
}

#[test]
fn unchanged_parts_are_shared() {
    let mut state = new_cluster();
    let mut apply = |command| apply(&mut state, command);
    let mut moves = backend("moves", vec![server(1)]);
    moves.servers[0].address = Some([10, 0, 0, 1].into());
    moves.check = Some(check(CheckKind::Icmp));
    let mut stays = moves.clone();
    stays.name = "stays".to_owned();
    let facts = apply(configure(config(vec![moves, stays])));
    let first = Arc::new(Routes::from_facts(&facts, &Overlay::default()));
    let same = Routes::updated(&first, &facts, &Overlay::default());
    assert!(Arc::ptr_eq(&first, &same));

    let down = Overlay {
        health: BTreeMap::from([(first.backends[0].servers[0].id, false)]),
        ..Overlay::default()
    };
    let after = Routes::updated(&first, &facts, &down);
    assert!(!after.backends[0].servers[0].up);
    assert!(!Arc::ptr_eq(&after.backends[0], &first.backends[0]));
    assert!(Arc::ptr_eq(&after.backends[1], &first.backends[1]));
}

fn order(state: AdminState, then: Option<AdminState>) -> Command {
    change_admin(
        AdminTarget::Node(node(1)),
        AdminChange {
            state,
            then,
            ..AdminChange::default()
        },
        true,
    )
}

#[test]
fn maintenance_follows_on_down_and_a_finished_drain_always_ends_sessions() {
    let maintenance = || vec![order(AdminState::Maintenance, None)];
    let drained = |then| {
        let end = Command::DrainEnded {
            target: AdminTarget::Node(node(1)),
            began: Timestamp(1),
            end: DrainEnd::Deadline,
        };
        vec![order(AdminState::Drain, then), end]
    };
    let then_maintenance = || drained(Some(AdminState::Maintenance));
    for (on_down, commands, expected) in [
        (OnDown::Purge, maintenance(), Some(CutReason::Maintenance)),
        (OnDown::Finish, maintenance(), Some(CutReason::Maintenance)),
        (OnDown::Finish, drained(None), Some(CutReason::Drained)),
        (OnDown::Keep, maintenance(), None),
        (
            OnDown::Purge,
            then_maintenance(),
            Some(CutReason::Maintenance),
        ),
        (OnDown::Keep, then_maintenance(), Some(CutReason::Drained)),
        (OnDown::Keep, drained(None), Some(CutReason::Drained)),
        (OnDown::Keep, drained(Some(AdminState::Ready)), None),
    ] {
        assert_eq!(cut(on_down, commands.clone()), expected, "{commands:?}");
    }
}

/// An active server `s1` with a substitute, and a backup `s3`, with the given health.
fn routes(on_up: OnUp, down: &[&str], overlay: &Overlay, more: &[Command]) -> Arc<BackendView> {
    let mut b = backend("b", vec![server(1), server(2), server(3)]);
    for (i, s) in b.servers.iter_mut().enumerate() {
        (s.node, s.address) = (None, Some([10, 0, 0, i as u8 + 1].into()));
    }
    b.check = Some(check(CheckKind::Icmp));
    b.servers[0].weight = 7;
    b.servers[1].instead_of = Some("s1".to_owned());
    b.servers[2].backup = true;
    b.on_up = on_up;
    let mut state = new_cluster();
    let mut apply = |command| apply(&mut state, command);
    let mut facts = apply(configure(config(vec![b])));
    let changes = down
        .iter()
        .map(|name| health_change(facts.server_id("b", name).unwrap(), false, "L4CON"));
    facts = apply(Command::Health(changes.collect()));
    for command in more {
        facts = apply(command.clone());
    }
    Routes::from_facts(&facts, overlay).backends[0].clone()
}

/// For each server: whether it accepts new clients and sticky clients, and why its sessions end.
fn admits(b: &BackendView) -> Vec<(bool, bool, Option<CutReason>)> {
    let one = |s: &ServerView| {
        (
            s.accepts(ClientKind::New),
            s.accepts(ClientKind::Bound),
            s.cut,
        )
    };
    b.servers.iter().map(one).collect()
}

const YES: (bool, bool, Option<CutReason>) = (true, true, None);
const NO: (bool, bool, Option<CutReason>) = (false, false, None);
const DOWN: (bool, bool, Option<CutReason>) = (false, false, Some(CutReason::Down));

#[test]
fn a_substitute_inherits_the_weight_of_its_unavailable_primary() {
    let nothing = Overlay::default();
    let up = routes(OnUp::Keep, &[], &nothing, &[]);
    assert_eq!(admits(&up), [YES, NO, YES]);
    let substitute = &up.servers[1];
    assert_eq!((substitute.weight, substitute.share), (7, 700));
    let down = routes(OnUp::Keep, &["s1"], &nothing, &[]);
    assert_eq!(admits(&down), [DOWN, YES, YES]);
    let both = routes(OnUp::Keep, &["s1", "s2"], &nothing, &[]);
    assert_eq!(admits(&both), [DOWN, DOWN, YES]);
    let order = |state| set_admin(AdminTarget::Servers(vec![up.servers[0].id]), state, false);
    let maint = routes(OnUp::Keep, &[], &nothing, &[order(AdminState::Maintenance)]);
    assert!(maint.servers[1].accepts(ClientKind::New));
    let drain = routes(OnUp::Keep, &[], &nothing, &[order(AdminState::Drain)]);
    assert!(
        !drain.servers[1].accepts(ClientKind::New),
        "it has its clients"
    );
    let mut suspect = Overlay::default();
    suspect.findings.liveness = [(up.servers[0].id, Liveness::Suspect)].into();
    let suspect = routes(OnUp::Keep, &[], &suspect, &[]);
    assert_eq!(admits(&suspect), [YES, YES, YES]);
}

#[test]
fn backups_return_their_clients_according_to_on_up() {
    let nothing = Overlay::default();
    let returns = (true, false, None);
    let over = (false, false, Some(CutReason::ActiveUp));
    for (on_up, up) in [
        (OnUp::Keep, [YES, NO, YES]),
        (OnUp::Return, [YES, NO, returns]),
        (OnUp::ShutdownBackupSessions, [YES, over, over]),
    ] {
        assert_eq!(admits(&routes(on_up, &[], &nothing, &[])), up, "{on_up:?}");
        let down = routes(on_up, &["s1"], &nothing, &[]);
        assert_eq!(admits(&down), [DOWN, YES, YES], "{on_up:?}");
    }
    let none = Command::SetWeight {
        servers: vec![routes(OnUp::Keep, &[], &nothing, &[]).servers[0].id],
        weight: Some(crate::state::Weight::Absolute(0)),
    };
    let weightless = routes(OnUp::Return, &[], &nothing, &[none]);
    assert!(
        weightless.servers[2].accepts(ClientKind::Bound),
        "as in HAProxy, a server that takes nobody new reclaims nobody"
    );
}

#[test]
fn a_dead_machine_keeps_its_sessions_unless_its_group_has_a_usable_member() {
    let mut site = config(vec![
        backend("a", vec![server(1)]),
        backend("b", vec![server(2)]),
    ]);
    let in_group = |name: &str| GroupMember {
        backend: name.into(),
        ..GroupMember::default()
    };
    site.groups = vec![Group {
        name: "both".into(),
        members: vec![in_group("a"), in_group("b")],
        ..Group::default()
    }];
    site.frontends.clear();
    let mut state = new_cluster();
    apply(&mut state, Command::AddMember(member(1)));
    apply(&mut state, Command::AddMember(member(2)));
    let facts = apply(&mut state, configure(site));
    let mut overlay = Overlay::default();
    let healthy = Routes::from_facts(&facts, &overlay);
    for (backend, is_reset) in healthy.backends.iter().zip([true, false]) {
        overlay
            .findings
            .liveness
            .insert(backend.servers[0].id, Liveness::Silent);
        overlay.findings.dead.insert(backend.servers[0].id);
        let routes = Routes::from_facts(&facts, &overlay);
        assert_eq!(routes.backends[0].servers[0].dead, is_reset);
    }
}
