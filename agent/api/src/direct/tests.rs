//! Tests on a backend `b` with the servers s1 on node-1, s2 on node-2 and the external s3.

use super::counts::{Count, DirectCounts};
use super::local::{describe, is_direct_id, select, session_id};
use super::remote::{Recipients, merge};
use crate::context::direct::ReportedCounts;
use crate::test_state::{add_member, apply, configure};
use ha_core::base::id::{NodeId, ServerId};
use ha_core::control::controller::{NEVER_OWNS_VIP, NodeReport, ObstacleKind};
use ha_core::model::{ClusterConfig, Member, Role};
use ha_core::routing::direct::DirectConnection;
use ha_core::routing::view::Routes;
use ha_core::state::command::Command;
use ha_core::state::direct::{Destination, DirectHost, DirectServer, DirectTable, Phase, Search};
use ha_core::state::overlay::Overlay;
use ha_core::state::{ClusterState, Facts, placement};
use ha_proto::control as pb;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const TEXT: &str = "[[virtual_ip]]\nname = 'v'\naddress = '10.0.0.100/24'\n\
    [[frontend]]\nname = 'f'\nvirtual_ip = 'v'\nlisteners = [515]\nbackend = 'b'\nforward = 'direct'\n\
    [[backend]]\nname = 'b'\n\
    [[backend.server]]\nname = 's1'\nnode = 'node-1'\n\
    [[backend.server]]\nname = 's2'\nnode = 'node-2'\n\
    [[backend.server]]\nname = 's3'\naddress = '10.0.0.30'\n";
const S: [ServerId; 3] = [ServerId(1), ServerId(2), ServerId(3)];

fn config(text: &str) -> ClusterConfig {
    ha_config::parse_cluster("c", text).unwrap().config
}

fn node(n: u8) -> NodeId {
    NodeId::from_random(n.into())
}

fn second_frontend(forward: &str) -> String {
    format!(
        "{TEXT}[[frontend]]\nname = 'g'\nvirtual_ip = 'v'\nlisteners = [631]\nbackend = 'b'\nforward = '{forward}'\n"
    )
}

/// A cluster whose table has three active servers, after `change`.
fn cluster(text: &str, change: impl FnOnce(&mut BTreeMap<ServerId, DirectServer>)) -> Arc<Facts> {
    let mut state = ClusterState::default();
    let first = add_member(&mut state, "node-1", Role::Server);
    let second = Member {
        id: node(2),
        name: "node-2".into(),
        listen: ([10, 0, 0, 2], 7400).into(),
        address: [10, 0, 0, 2].into(),
        ..state.facts.members[&first].clone()
    };
    apply(&mut state, Command::AddMember(second));
    configure(&mut state, config(text));
    let hosts = [1, 2].map(|n| DirectHost::Node(node(n)));
    let hosts = hosts.into_iter().chain([DirectHost::ReceiveOnly([2; 6])]);
    let entry = |host| DirectServer {
        backend: "b".into(),
        address: Some([10, 0, 0, 30].into()),
        host,
        phase: Phase::Active,
        since: 1,
        share: 100,
        sticky: Destination::Nowhere,
        pinned: Destination::Nowhere,
        search: Search::Ask,
        problem: String::new(),
    };
    let mut table = DirectTable {
        number: 1,
        nodes: BTreeMap::new(),
        servers: S.into_iter().zip(hosts.map(entry)).collect(),
    };
    change(&mut table.servers);
    apply(&mut state, Command::Direct(Arc::new(table)));
    state.facts.clone()
}

fn stop_s3(servers: &mut BTreeMap<ServerId, DirectServer>) {
    servers.get_mut(&S[2]).unwrap().phase = Phase::Stopped;
}

fn reported(facts: &Arc<Facts>, counts: [Option<u32>; 3]) -> ReportedCounts {
    ReportedCounts {
        current: S.into_iter().zip(counts).collect(),
        settled: S.into_iter().zip(counts).collect(),
        facts: facts.clone(),
    }
}

fn count(known: u32, is_partial: bool) -> Option<Count> {
    Some(Count { known, is_partial })
}

#[test]
fn an_unknown_count_is_absent_and_makes_the_sums_partial() {
    let facts = cluster(TEXT, |_| {});
    let reported = reported(&facts, [Some(4), None, None]);
    let counts = DirectCounts::new(&facts, &reported, None);
    let servers = placement::all(&facts).map(|place| counts.server(&place).unwrap());
    let servers: Vec<_> = servers
        .map(|s| (s.connections, s.settled, s.receive_only, s.uncounted))
        .collect();
    let expected = [
        (Some(4), true, false, ""),
        (None, false, false, "the agent on node-2 reports no count"),
        (None, false, true, "it is a receive-only server"),
    ];
    assert_eq!(
        servers,
        expected.map(|(a, b, c, d)| (a, b, c, d.to_owned()))
    );
    assert_eq!(counts.backend("b"), count(4, true));
    assert_eq!(counts.frontend(&facts.config.frontends[0]), count(4, true));
    assert_eq!(Some(counts.total()), count(4, true));
    let of_node = DirectCounts::new(&facts, &reported, Some(node(1)));
    assert_eq!(of_node.backend("b"), count(4, false));
}

#[test]
fn a_count_from_before_a_drain_is_not_settled() {
    let before = cluster(TEXT, |_| {});
    let mut drained = Facts::clone(&before);
    drained.server_admin.insert(S[0], Default::default());
    let reported = reported(&before, [Some(0); 3]);
    let counts = DirectCounts::new(&drained, &reported, None);
    let server = counts.server(&placement::of(&drained, S[0]).unwrap());
    assert!(server.is_some_and(|s| s.connections == Some(0) && !s.settled));
}

#[test]
fn frontends_that_share_a_backend_are_not_counted_twice() {
    for (forward, of_first, of_second, is_only_direct) in [
        ("proxy", count(7, false), None, false),
        ("direct", count(0, true), count(0, true), true),
    ] {
        let facts = cluster(&second_frontend(forward), stop_s3);
        let reported = reported(&facts, [Some(4), Some(3), None]);
        let counts = DirectCounts::new(&facts, &reported, None);
        let frontends = facts.config.frontends.iter();
        let found: Vec<_> = frontends.map(|f| counts.frontend(f)).collect();
        assert_eq!(found, [of_first, of_second], "{forward}");
        assert_eq!(Some(counts.total()), count(7, false));
        assert_eq!(counts.is_only_direct("b"), is_only_direct);
    }
}

#[test]
fn session_ids_differ_between_nodes_and_from_the_proxy() {
    assert_ne!(session_id(S[0], 7), session_id(S[1], 7));
    // The largest ID of the proxy's 64 workers.
    assert!(!is_direct_id((65 << 45) - 1));
    let largest = session_id(ServerId(u32::MAX), u64::MAX);
    assert!(is_direct_id(largest) && largest < 1 << 53);
}

#[test]
fn a_node_selects_its_connections_by_client_server_and_id() {
    let facts = cluster(&second_frontend("proxy"), |_| {});
    let routes = Routes::from_facts(&facts, &Overlay::default());
    let connection = |cookie, client: &str, port| DirectConnection {
        cookie,
        client: client.parse().unwrap(),
        local: ([10, 0, 0, 100], port).into(),
        bytes_in: 1,
        bytes_out: 2,
        idle: Duration::from_secs(3),
    };
    let list = |client: &str, server_id, id| -> Vec<pb::SessionInfo> {
        let all = vec![
            connection(9, "[::ffff:10.1.0.1]:4000", 515),
            connection(8, "10.1.0.2:4000", 515),
            connection(7, "10.1.0.1:4001", 631),
        ];
        let request = pb::DirectSessionsRequest {
            client: client.into(),
            server_id,
            id,
            limit: 0,
        };
        let found = select((&facts, &routes), node(2), &request, all).unwrap();
        found
            .iter()
            .map(|f| describe(&facts, "node-2", f))
            .collect()
    };
    let [one] = &list("10.1.0.1", None, 0)[..] else {
        panic!("the proxied port is left out");
    };
    let names = [&one.client, &one.frontend, &one.server, &one.forward];
    assert_eq!(names, ["10.1.0.1:4000", "f", "s2", "direct"]);
    assert_eq!((one.id, one.idle_ms), (session_id(S[1], 9), 3000));
    assert_eq!(list("", None, one.id), std::slice::from_ref(one));
    assert_eq!(list("", Some(S[1].0), 0).len(), 2);
    assert_eq!(list("", Some(S[0].0), 0), []);
}

#[test]
fn servers_that_cannot_be_listed_are_named() {
    let missing = |facts: &Facts, r: &pb::DirectSessionsRequest| -> Vec<String> {
        let recipients = Recipients::of(facts, r);
        let results = recipients.nodes.keys().map(|n| match *n == node(1) {
            true => Ok(()),
            false => Err("silent".to_owned()),
        });
        let results = results.collect();
        let missing = recipients.gather(facts, results).1.into_iter();
        missing
            .map(|m| format!("{} {}", m.server, m.node))
            .collect()
    };
    let (facts, all) = (cluster(TEXT, |_| {}), pb::DirectSessionsRequest::default());
    assert_eq!(missing(&facts, &all), ["b/s3 ", "b/s2 node-2"]);
    assert_eq!(missing(&cluster(TEXT, stop_s3), &all), ["b/s2 node-2"]);
    let asked = |id| {
        let request = pb::DirectSessionsRequest { id, ..all.clone() };
        Vec::from_iter(Recipients::of(&facts, &request).nodes.into_keys())
    };
    assert_eq!(asked(session_id(S[1], 5)), [node(2)]);
    assert_eq!(asked(1 << 45), []);
}

#[test]
fn a_short_page_has_sessions_of_every_node() {
    let part = |ids: &[u64]| pb::SessionsReply {
        sessions: Vec::from_iter(ids.iter().map(|id| pb::SessionInfo {
            id: *id,
            ..pb::SessionInfo::default()
        })),
        total: 10,
        ..pb::SessionsReply::default()
    };
    let page = merge(vec![part(&[3, 2, 1]), part(&[]), part(&[7, 8, 9])], 3);
    let ids: Vec<u64> = page.sessions.iter().map(|s| s.id).collect();
    assert_eq!((ids, page.total), (vec![3, 2, 7], 30));
}

fn node_2_reports(why_not: &str) -> BTreeMap<NodeId, NodeReport> {
    let mut report = NodeReport {
        why_not: why_not.into(),
        obstacle: match why_not {
            NEVER_OWNS_VIP => ObstacleKind::NeverOwnsVip,
            _ => ObstacleKind::Other,
        },
        ..NodeReport::default()
    };
    report.direct.unsupported = "it uses packet mode".into();
    BTreeMap::from([(node(2), report)])
}

fn problems(text: &str, reports: &BTreeMap<NodeId, NodeReport>) -> Vec<String> {
    let facts = cluster(TEXT, |_| {});
    let found = super::config::problems(("c", text), &facts, &config(text), reports);
    found.iter().map(ToString::to_string).collect()
}

#[test]
fn a_possible_owner_that_cannot_forward_is_refused() {
    let found = problems(TEXT, &node_2_reports(""));
    let start = "c:9: frontend.forward: found \"direct\", but node-2 may own the VIP";
    assert!(matches!(&found[..], [p] if p.starts_with(start) && p.contains("packet mode")));
    let proxied = TEXT.replace("'direct'", "'proxy'");
    assert_eq!(problems(&proxied, &node_2_reports("")), [""; 0]);
    assert_eq!(problems(TEXT, &node_2_reports(NEVER_OWNS_VIP)), [""; 0]);
}

#[test]
fn a_server_on_a_member_must_name_its_node() {
    let found = problems(&TEXT.replace("10.0.0.30", "10.0.0.2"), &BTreeMap::new());
    assert!(matches!(&found[..], [p] if p.contains("write node = \"node-2\"")));
}

#[test]
fn new_receive_only_servers_cause_a_note() {
    let reports = node_2_reports(NEVER_OWNS_VIP);
    let notes = |facts: &Facts, text| super::config::notes(facts, &config(text), &reports);
    let found = notes(&cluster(TEXT, BTreeMap::clear), TEXT);
    assert_eq!(found.len(), 2, "{found:#?}");
    assert!(found[0].starts_with("server b/s2 is receive-only, because node-2"));
    assert!(
        found[1].contains("b/s3")
            && found[1].ends_with("docs/advanced/direct-mode.md#prepare-a-receive-only-server")
    );
    let running = cluster(TEXT, |_| {});
    assert_eq!(notes(&running, TEXT), found[..1]);
    let proxied = TEXT.replace("'direct'", "'proxy'");
    assert!(notes(&running, &proxied)[0].ends_with("direct connections are reset"));
}
