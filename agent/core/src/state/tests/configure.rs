//! Tests of configurations, their history, server ids, check kinds and label servers.
use super::*;

#[test]
fn server_ids_survive_changes_and_rollback() {
    let mut log = Log::new();
    let (one, three) = (log.server("s1"), log.server("s3"));
    log.ok(Command::Health(vec![health_change(three, false, "")]));
    assert_eq!(log.ok(configure(config(2))), Outcome::Configured(2));
    assert!(log.state.facts.health.is_empty());
    assert_eq!(log.ok(rollback(None)), Outcome::Configured(3));
    assert_eq!(log.server("s1"), one);
    assert_ne!(log.server("s3"), three, "a number is never used again");
}

#[test]
fn the_same_configuration_again_is_no_new_version() {
    let mut log = Log::new();
    assert_eq!(log.ok(configure(config(3))), Outcome::Configured(1));
    let mut heavier = config(3);
    heavier.backends[0].servers[1].weight = 5;
    assert_eq!(log.ok(configure(heavier)), Outcome::Configured(2));
}

#[test]
fn history_is_bounded_and_any_kept_version_can_return() {
    let mut log = Log::new();
    for w in 2..30 {
        let mut c = config(3);
        c.backends[0].servers[0].weight = w;
        log.ok(configure(c));
    }
    assert_eq!(log.state.facts.history.len(), HISTORY_MAX);
    let oldest = log.state.facts.history[0].version;
    assert!(log.apply(rollback(Some(oldest - 1))).is_err());
    log.ok(rollback(Some(oldest)));
    assert_eq!(
        u64::from(log.state.facts.config.backends[0].servers[0].weight),
        oldest
    );
}

/// Agents of different versions may describe a change differently, but must store the same state.
#[test]
fn diff_text_is_not_stored() {
    let mut log = Log::new();
    let mut heavier = config(3);
    heavier.backends[0].servers[1].weight = 5;
    let answer = log.ok(configure(heavier));
    let line = "~ server b/s2: weight: 1 -> 5";
    let history = &log.state.facts.history;
    assert_eq!(
        crate::model::diff::changes(&history[0].config, &history[1].config),
        [line]
    );
    let kept = format!("{:?} {answer:?}", log.state);
    assert!(!kept.contains("weight: 1 -> 5"), "{kept}");
}

fn with_check(kind: CheckKind) -> ClusterConfig {
    let mut config = config(3);
    config.backends[0].check = Some(check(kind));
    config
}
fn later() -> CheckKind {
    CheckKind::from_record("later", "port = 80")
}
fn tcp() -> CheckKind {
    CheckKind::Tcp {
        port: Some(5022),
        close: CheckClose::Rst,
    }
}
fn knows_more(i: u8) -> Member {
    let mut member = member(i);
    member.checks.insert("later".into());
    member
}
fn unknown_to(i: u8) -> CommandResult {
    Err(Rejection::CheckUnknown {
        kind: "later".into(),
        node: format!("node-{i}"),
    })
}

#[test]
fn unsupported_check_kind_is_rejected() {
    let mut log = Log::new();
    log.ok(configure(with_check(tcp())));
    let before = log.state.facts.clone();
    assert_eq!(log.apply(configure(with_check(later()))), unknown_to(1));
    assert_eq!(log.state.facts, before);
}

#[test]
fn check_kinds_are_compared_by_name_only() {
    let mut log = Log::default();
    log.ok(Command::AddMember(knows_more(1)));
    log.ok(configure(with_check(later())));
    let kept = log.state.facts.config.backends[0].check.as_ref();
    assert_eq!(kept.map(|c| &c.kind), Some(&later()));
}

#[test]
fn member_must_support_the_check_kinds_in_use() {
    let mut log = Log::default();
    log.ok(Command::AddMember(knows_more(1)));
    log.ok(configure(with_check(later())));
    assert_eq!(log.apply(Command::AddMember(member(2))), unknown_to(2));
    log.ok(configure(with_check(tcp())));
    log.ok(Command::AddMember(member(2)));
    assert_eq!(log.apply(rollback(None)), unknown_to(2));
}

/// Backend `b` with the server `s1` on `node-1` and `print`, one for each node with the label
/// `printers`.
fn labelled() -> ClusterConfig {
    let mut config = config(1);
    let template = Server {
        name: "print".into(),
        node: None,
        label: Some("printers".into()),
        ..server(9)
    };
    config.backends[0].servers.push(template);
    config
}

fn has(i: u8, label: &str) -> Command {
    Command::SetLabels {
        node: node(i),
        node_labels: NodeLabels {
            labels: [label.to_owned()].into(),
            ..NodeLabels::default()
        },
    }
}

fn servers(log: &Log) -> Vec<&str> {
    let servers = &log.state.facts.config.backends[0].servers;
    assert_eq!(servers.len(), log.state.facts.server_ids.len());
    servers.iter().map(|s| s.name.as_str()).collect()
}

#[test]
fn label_expands_to_one_server_per_node() {
    let mut log = Log::new();
    log.ok(has(2, "printers"));
    log.ok(configure(labelled()));
    assert_eq!(servers(&log), ["s1", "print-node-2"]);
    log.ok(has(3, "printers"));
    log.ok(has(1, "others"));
    assert_eq!(servers(&log), ["s1", "print-node-2", "print-node-3"]);
    let place = crate::state::placement::on_node(&log.state.facts, node(3)).next();
    assert_eq!(place.unwrap().address(), Some(member(3).address));
    log.ok(has(2, "others"));
    assert_eq!(servers(&log), ["s1", "print-node-3"]);
    log.ok(Command::RemoveMember(node(3)));
    assert_eq!(servers(&log), ["s1"]);
}

#[test]
fn label_server_state_survives_other_changes() {
    let mut log = Log::new();
    log.ok(has(2, "printers"));
    log.ok(configure(labelled()));
    let id = log.server("print-node-2");
    let target = AdminTarget::Servers(vec![id]);
    log.set(target, AdminState::Drain, false).unwrap();
    log.ok(has(1, "printers"));
    let mut other = labelled();
    other.backends[0].retries = 7;
    log.ok(configure(other));
    assert_eq!(servers(&log), ["s1", "print-node-1", "print-node-2"]);
    assert_eq!(log.server("print-node-2"), id);
    assert_eq!(log.state.facts.server_admin[&id].state, AdminState::Drain);
}

#[test]
fn unchanged_file_with_labels_is_no_new_version() {
    let mut log = Log::new();
    log.ok(has(2, "printers"));
    let first = log.ok(configure(labelled()));
    assert_eq!(log.ok(configure(labelled())), first);
    log.ok(configure(config(1)));
    assert_eq!(servers(&log), ["s1"]);
    log.ok(rollback(None));
    assert_eq!(servers(&log), ["s1", "print-node-2"]);
}

#[test]
fn explicit_server_wins_a_name_clash() {
    let mut log = Log::new();
    log.ok(has(2, "printers"));
    let mut config = labelled();
    config.backends[0].servers[0].name = "print-node-2".into();
    log.ok(configure(config));
    assert_eq!(servers(&log), ["print-node-2"]);
}

#[test]
fn replacement_member_inherits_label_servers() {
    let mut log = Log::new();
    log.ok(has(2, "printers"));
    log.ok(has(3, "printers"));
    log.ok(configure(labelled()));
    let drained = ["print-node-2", "print-node-3"].map(|name| log.server(name));
    let target = AdminTarget::Servers(drained.to_vec());
    log.set(target, AdminState::Drain, false).unwrap();

    let facts = Arc::make_mut(&mut log.state.facts);
    let again = Member {
        id: node(12),
        ..member(2)
    };
    facts
        .replace_member(node(2), &again, Timestamp(1), "")
        .unwrap();
    facts.add_member(&again, Timestamp(1), "").unwrap();
    assert_eq!(log.server("print-node-2"), drained[0]);

    // After a restore only one node is left, and the other node's server waits for it.
    let mut alone = ClusterState::default();
    let first = Member {
        id: node(13),
        ..member(3)
    };
    let facts = log.state.facts.clone();
    let restored = Command::Restore {
        facts: Box::new((*facts).clone()),
        member: first,
    };
    let mut apply = |command| apply_at(&mut alone, Timestamp(9), command);
    apply(restored);
    apply(has(13, "printers"));
    let back = Member {
        id: node(22),
        ..member(2)
    };
    apply(Command::AddMember(back));
    apply(has(22, "printers"));
    for (name, id) in ["print-node-2", "print-node-3"].into_iter().zip(drained) {
        assert_eq!(alone.facts.server_id("b", name), Some(id));
        assert_eq!(alone.facts.server_admin[&id].state, AdminState::Drain);
    }
}
