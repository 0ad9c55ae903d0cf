//! Opens data that released binaries wrote. `agent/tests/fixtures/releases/README.md` describes
//! the data, and the expected values come from the commands in `fixtures/releases/generate`.

#![allow(clippy::unwrap_used)]

mod fixture;
mod migration;

use fixture::Fixture;
use ha_core::base::version::{CURRENT, RecordVersion};
use ha_core::model::{
    AdminState, Balance, FIN_TIMEOUT, OnDown, OnMove, StickyPolicy, SyslogFraming,
};
use ha_core::state::trust::Access;
use ha_core::state::{ClusterState, Facts};
use ha_trust::keyring::Keyring;
use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::time::Duration;

#[test]
#[ignore = "needs tar and xz: use tests/run"]
fn release_0_1_opens_whole() {
    opens_whole(Fixture::v0_1);
}

#[test]
#[ignore = "needs tar and xz: use tests/run"]
fn release_0_2_0_opens_whole() {
    opens_whole(Fixture::v0_2_0);
    audit_log_is_reproduced(&Fixture::v0_2_0());
    // The file sets neither timeout, so `assert_current_defaults` has seen them converted.
    let stored = Fixture::v0_2_0().open(3).state.facts.config.clone();
    let old_default = Duration::from_secs(30);
    assert_eq!(stored.frontends[0].client_fin_timeout, old_default);
    assert_eq!(stored.backends[0].server_fin_timeout, old_default);
}

#[test]
#[ignore = "needs tar and xz: use tests/run"]
fn release_0_3_0_opens_whole() {
    opens_whole(Fixture::v0_3_0);
    audit_log_is_reproduced(&Fixture::v0_3_0());
    // The settings of record version 2, from the backup, a snapshot and a Raft log.
    let fixture = Fixture::v0_3_0();
    let text = fs::read_to_string(fixture.path("cluster.toml")).unwrap();
    let written = ha_config::parse_cluster("cluster.toml", &text)
        .unwrap()
        .config;
    let stored = [2, 3].map(|node| fixture.open(node).state.facts.config.clone());
    for config in stored
        .into_iter()
        .chain([fixture.backup().facts.config.clone()])
    {
        assert_eq!(config.backends[2].balance, Balance::ActivePassive);
        assert_eq!(config.frontends, written.frontends);
    }
}

#[test]
#[ignore = "needs tar and xz: use tests/run"]
fn release_0_4_0_opens_whole() {
    opens_whole(Fixture::v0_4_0);
    audit_log_is_reproduced(&Fixture::v0_4_0());
    // The data of record version 3, from the backup, a snapshot and a Raft log.
    let fixture = Fixture::v0_4_0();
    let stored = [2, 3].map(|node| fixture.open(node).state.facts);
    for facts in stored.into_iter().chain([fixture.backup().facts.into()]) {
        assert_eq!(facts.active_version.0, 3);
        assert_eq!(facts.config.backends[3].expected_up, 1);
        let viewer = &facts.trust.users["viewer"];
        assert!(viewer.journal && viewer.password.is_some());
        let web_ui = facts.trust.web_ui.as_ref().unwrap();
        assert_eq!((web_ui.enabled, web_ui.port), (true, 8431));
        assert_eq!(web_ui.allow[0].to_string(), "127.31.4.0/24");
    }
}

#[test]
#[ignore = "needs tar and xz: use tests/run"]
fn release_0_5_0_opens_whole() {
    opens_whole(Fixture::v0_5_0);
    audit_log_is_reproduced(&Fixture::v0_5_0());
    // The data of record version 4, from the backup, a snapshot and a Raft log.
    let fixture = Fixture::v0_5_0();
    let stored = [2, 3].map(|node| fixture.open(node).state.facts);
    for facts in stored.into_iter().chain([fixture.backup().facts.into()]) {
        assert_eq!(facts.active_version.0, 4);
        // The file does not set it, so `assert_current_defaults` has seen it converted.
        assert_eq!(facts.config.backends[1].on_down, OnDown::Purge);
        let naming = &facts.config.display_names.backends["scan"];
        assert_eq!(naming.display_name.as_deref(), Some("Scan to folder"));
        let channel = &facts.config.notifies[0].options;
        assert_eq!(channel.framing, SyslogFraming::Line);
        assert_eq!(channel.test_interval, Some(Duration::from_secs(7 * 86_400)));
        let rebalancing = &facts.rebalancings["print"];
        assert_eq!(rebalancing.order.idle, Duration::from_secs(3600));
        let services = facts.availability.keys().map(|service| &service.name);
        assert_eq!(services.collect::<Vec<_>>(), ["churn", "print", "web"]);
    }
}

#[test]
#[ignore = "needs tar and xz: use tests/run"]
fn release_0_6_0_opens_whole() {
    let _port = lock_owner_probe_port();
    opens_whole(Fixture::v0_6_0);
    audit_log_is_reproduced(&Fixture::v0_6_0());
    // The data of record version 5, from the backup, a snapshot and a Raft log.
    let fixture = Fixture::v0_6_0();
    let stored = [2, 3].map(|node| fixture.open(node).state.facts);
    for facts in stored.into_iter().chain([fixture.backup().facts.into()]) {
        assert_eq!(facts.active_version.0, 5);
        let config = &facts.config;
        assert_eq!(config.on_move, OnMove::Reset);
        let archive = &config.backends[5];
        assert_eq!(archive.on_down, OnDown::Finish);
        let check = archive.check.as_ref().unwrap();
        assert_eq!(check.connect_timeout, Some(Duration::from_millis(700)));
        let routing = &config.virtual_ips[1].routing;
        assert!(routing.routed);
        assert_eq!(routing.follow_within, Some(Duration::from_secs(40)));
        assert_eq!(config.owner_probe.as_ref().unwrap().port, 7439);
        assert_eq!(config.backup.as_ref().unwrap().keep, 3);
        assert_eq!(config.directory.as_ref().unwrap().domain, "example.org");
    }
}

#[test]
#[ignore = "needs tar and xz: use tests/run"]
fn release_0_7_0_opens_whole() {
    let _port = lock_owner_probe_port();
    opens_whole(Fixture::v0_7_0);
    audit_log_is_reproduced(&Fixture::v0_7_0());
    // The data of record version 6, from the backup, a snapshot and a Raft log.
    let fixture = Fixture::v0_7_0();
    let stored = [2, 3].map(|node| fixture.open(node).state.facts);
    for facts in stored.into_iter().chain([fixture.backup().facts.into()]) {
        assert_eq!(facts.active_version.0, 6);
        assert!(facts.config.auto_rebalance);
        assert!(facts.config.backends[6].avoid_hung);
        let restarting = facts.member_named("node-3").unwrap().id;
        assert!(facts.restarts[&restarting].is_shutting_down);
    }
}

/// The owner probe listens on all addresses, and has the same port in each fixture.
fn lock_owner_probe_port() -> fs::File {
    let path = concat!(env!("CARGO_TARGET_TMPDIR"), "/owner-probe.lock");
    let file = fs::File::create(path).unwrap();
    file.lock().unwrap();
    file
}

/// Nodes of different releases must write the same audit lines, or their hash chains diverge.
fn audit_log_is_reproduced(fixture: &Fixture) {
    let dir = fixture.data_dir(3).join("audit");
    let file = dir.join("trail-00000000000000000001.log");
    let released = fs::read_to_string(&file).unwrap();
    let count = released.lines().count();
    assert!(count > 10, "{released}");
    fs::remove_dir_all(&dir).unwrap();
    let _agents = [2, 3].map(|node| fixture.start(node, &["run"]));
    let written = wait_for("the audit log", || {
        fs::read_to_string(&file)
            .ok()
            .filter(|text| text.matches('\n').count() >= count)
    });
    assert_eq!(
        written.lines().take(count).collect::<Vec<_>>(),
        released.lines().collect::<Vec<_>>()
    );
}

/// The scenarios run one after the other because they use the same addresses.
fn opens_whole(unpack: fn() -> Fixture) {
    backup_restores(&unpack());
    uncompacted_log_recovers(&unpack());
    // Without node-1, node-2 wins the election, and node-1's last entry must be discarded.
    cluster_resumes(&unpack(), [2, 3, 1], &["acknowledged", "viewer"]);
    // Without node-2, node-1 wins and commits that entry.
    cluster_resumes(
        &unpack(),
        [1, 3, 2],
        &["acknowledged", "unacknowledged", "viewer"],
    );
}

fn backup_restores(fixture: &Fixture) {
    fixture.succeed(5, &["restore", "backup", "--skip-preflight"]);
    let facts = fixture.open(5).state.facts;
    assert_eq!(facts.active_version, CURRENT.max);
    assert_settings(fixture, &facts, &["viewer"]);
}

/// In a resumed cluster, node-3 gets the leader's snapshot. Alone, it has only its own log.
fn uncompacted_log_recovers(fixture: &Fixture) {
    assert!(!fixture.data_dir(3).join("snapshot").exists());
    let recover = [
        "recover",
        "--alone",
        "--switched-off=node-1",
        "--switched-off=node-2",
        "--skip-preflight",
    ];
    fixture.succeed(3, &recover);
    let _agent = fixture.start(3, &["run"]);
    wait_for_vip(fixture);
    let state = wait_for("the log", || fixture.read(3).ok()).state;
    assert!(state.facts.active_version >= version_of_majority(fixture));
    assert_settings(fixture, &state.facts, &["viewer"]);
}

/// A version in which this agent can run stays active until every member has been upgraded.
fn version_of_majority(fixture: &Fixture) -> RecordVersion {
    if CURRENT.contains(fixture.version) {
        fixture.version
    } else {
        CURRENT.max
    }
}

fn cluster_resumes(fixture: &Fixture, order: [u8; 3], users: &[&str]) {
    let before = fixture.backup().facts;
    let _majority = [order[0], order[1]].map(|node| fixture.start(node, &["run"]));
    let state = converged(fixture, &order[..2], &before);
    assert_eq!(state.facts.active_version, version_of_majority(fixture));
    // These sessions have expired, so the first connection removes them.
    assert_sticky_sessions(fixture, &state);
    wait_for_vip(fixture);
    let _last = fixture.start(order[2], &["run"]);
    let state = converged(fixture, &order, &before);

    let facts = &state.facts;
    assert_settings(fixture, facts, users);
    assert!(facts.members.keys().eq(before.members.keys()));
    assert_eq!((facts.members.len(), facts.trust.removed.len()), (3, 1));
    let drain = &facts.node_admin[&facts.member_named("node-3").unwrap().id];
    assert_eq!(
        (drain.state, drain.sticky, &*drain.reason),
        (AdminState::Drain, StickyPolicy::Move, "patching")
    );
    assert_eq!(
        facts.node_admin.len(),
        1,
        "the drain of node-2 was rejected"
    );
    wait_for_vip(fixture);
}

fn wait_for_vip(fixture: &Fixture) {
    wait_for("the VIP", || {
        TcpStream::connect(format!("{}.100:9131", fixture.net)).ok()
    });
}

/// Waits until a new leader's log is on all `nodes`, and checks that their states are identical.
fn converged(fixture: &Fixture, nodes: &[u8], before: &Facts) -> ClusterState {
    let epoch = |facts: &Facts| facts.owner.as_ref().map(|owner| owner.epoch);
    let disks = wait_for("equal Raft logs", || {
        let disks: Vec<_> = nodes
            .iter()
            .map(|&node| fixture.read(node).ok())
            .collect::<Option<_>>()?;
        let is_new = epoch(&disks[0].state.facts) > epoch(before);
        (is_new && disks.iter().all(|disk| disk.last == disks[0].last)).then_some(disks)
    });
    for disk in &disks {
        assert_eq!(disk.state, disks[0].state);
    }
    disks[0].state.clone()
}

/// Checks what both a data directory and a backup preserve.
fn assert_settings(fixture: &Fixture, facts: &Facts, users: &[&str]) {
    assert_eq!(facts.trust.users.keys().collect::<Vec<_>>(), users);
    assert_eq!(facts.trust.users["viewer"].access, Access::Viewer);
    let keyring = Keyring::load(&fixture.data_dir(1)).unwrap();
    assert_eq!(
        facts.trust.signing().unwrap().certificate,
        keyring.authorities[0]
    );

    let history = facts
        .history
        .iter()
        .map(|h| (h.version, h.config.backends[0].servers.len()));
    assert_eq!(history.collect::<Vec<_>>(), [(1, 4), (2, 3), (3, 4)]);
    assert_eq!(
        facts.history[2].text,
        fs::read_to_string(fixture.path("cluster.toml")).unwrap()
    );
    assert_eq!(facts.config, facts.history[2].config);
    assert_current_defaults(facts);

    let spare = &facts.server_admin[&facts.server_id("print", "spare").unwrap()];
    assert_eq!(
        (spare.state, &*spare.reason),
        (AdminState::Maintenance, "toner")
    );
    assert_eq!(
        facts.server_admin.len(),
        1,
        "the maintenance of churn/only was rejected"
    );
}

/// A setting that the file omits has today's default, and an explicit one has stayed.
fn assert_current_defaults(facts: &Facts) {
    for version in facts.history.iter() {
        let config = &version.config;
        assert_eq!(config.backends[0].on_down, OnDown::Keep);
        assert_eq!(config.backends[1].on_down, OnDown::Finish);
        assert_eq!(config.frontends[0].client_fin_timeout, FIN_TIMEOUT);
        assert_eq!(config.backends[0].server_fin_timeout, FIN_TIMEOUT);
    }
}

fn assert_sticky_sessions(fixture: &Fixture, state: &ClusterState) {
    let replies: Vec<serde_json::Value> =
        serde_json::from_slice(&fs::read(fixture.path("whereis.json")).unwrap()).unwrap();
    let mut expected = BTreeSet::new();
    for reply in &replies {
        for binding in reply["bindings"].as_array().unwrap() {
            expected.insert((
                binding["client"].as_str().unwrap().to_owned(),
                binding["server"]
                    .as_str()
                    .unwrap()
                    .trim_start_matches("print/"),
            ));
        }
    }
    assert!(expected.len() > 2);
    let entries = state
        .stick
        .table()
        .iter()
        .filter(|(key, _)| &*key.table == "print");
    let found = entries.map(|(key, entry)| {
        (
            key.client.to_string(),
            state.facts.server_name(entry.server).unwrap().1,
        )
    });
    assert_eq!(found.collect::<BTreeSet<_>>(), expected);
}

fn wait_for<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let deadline = ha_os::boot_now() + Duration::from_secs(120);
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(ha_os::boot_now() < deadline, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(500));
    }
}
