//! Tests of plans and first choices, and the cluster that the other tests share.

mod mirror;
mod seen;

use super::*;
use crate::base::time::Timestamp;
use crate::control::vip_probe::{self, PortKind};
use crate::model::{
    AdminState, ClusterConfig, ForwardMode, Frontend, Persistence, Pin, Protocol, VirtualIp,
};
use crate::routing::view::Routes;
use crate::state::Facts;
use crate::state::command::AdminTarget;
use crate::state::direct::{DirectHost, DirectServer, DirectTable, Phase, Search};
use crate::state::overlay::Overlay;
use crate::state::stick::{StickIndex, StickKey};
use crate::testing::{
    apply, backend, binding, config, configure, frontend, node, server, set_admin, state_with,
    three_members,
};

const VIP: [u8; 4] = [10, 0, 0, 100];

fn link(i: u8) -> Link {
    Link {
        vip: VIP.into(),
        mac: [2, 0, 0, 0, 0, i],
        address: [10, 0, 0, i].into(),
    }
}

fn direct(name: &str, backend: &str, port: u16) -> Frontend {
    Frontend {
        forward: ForwardMode::Direct,
        ..frontend(name, backend, port)
    }
}

/// The direct backend `a` has the servers 1 to 3, and the proxied `b` has 4 to 6, on the nodes 1 to
/// 3. Both use the stick table `t`. All servers of direct backends are active.
fn cluster(change: impl FnOnce(&mut ClusterConfig)) -> Facts {
    let backends = ["a", "b"].map(|name| crate::model::Backend {
        persistence: Some(Persistence {
            table: "t".into(),
            ..Persistence::default()
        }),
        ..backend(name, (1..=3).map(server).collect())
    });
    let mut config = config(backends.into());
    config.frontends = vec![direct("fa", "a", 515), frontend("fb", "b", 631)];
    config.virtual_ips = vec![VirtualIp {
        name: "v".into(),
        address: VIP.into(),
        prefix: 24,
        routing: Default::default(),
        floating: Default::default(),
    }];
    change(&mut config);
    let mut facts = Facts::clone(&apply(&mut three_members(), configure(config)));
    let mut table = DirectTable {
        number: 7,
        nodes: (1..=3).map(|i| (node(i), vec![link(i)])).collect(),
        servers: BTreeMap::new(),
    };
    for backend in routes(&facts).direct_backends() {
        for (server, i) in backend.servers.iter().zip(1..) {
            let entry = DirectServer {
                backend: backend.name.clone(),
                address: server.address,
                host: DirectHost::Node(node(i)),
                phase: Phase::Active,
                since: 1,
                share: 100,
                sticky: Destination::Server(server.id),
                pinned: Destination::Server(server.id),
                search: Search::Ask,
                problem: String::new(),
            };
            table.servers.insert(server.id, entry);
        }
    }
    facts.direct = Arc::new(table);
    facts
}

fn routes(facts: &Facts) -> Routes {
    Routes::from_facts(facts, &Overlay::default())
}

fn entry(facts: &mut Facts, id: u32) -> &mut DirectServer {
    let servers = &mut Arc::make_mut(&mut facts.direct).servers;
    servers.get_mut(&ServerId(id)).unwrap()
}

fn client(n: u32) -> IpAddr {
    (0x0b00_0000 + n).to_be_bytes().into()
}

fn key(n: u32) -> StickKey {
    StickKey {
        table: "t".into(),
        client: client(n),
    }
}

fn backend_plan(facts: &Facts, me: u8) -> BackendPlan {
    DirectPlan::of(facts, node(me)).backends.remove(0)
}

#[test]
fn a_plan_has_only_direct_backends_and_describes_them_from_its_node() {
    let mut facts = cluster(|_| {});
    entry(&mut facts, 2).phase = Phase::Stopped;
    entry(&mut facts, 3).host = DirectHost::ReceiveOnly([9; 6]);
    let plan = DirectPlan::of(&facts, node(2));
    assert_eq!((plan.number, &plan.peers), (7, &vec![link(1), link(3)]));
    let at = |protocol, port| plan.listener_at(protocol, (VIP, port).into());
    assert_eq!(at(Protocol::Tcp, 515).unwrap().1.frontend, "fa");
    assert_eq!(at(Protocol::Udp, 515).or(at(Protocol::Tcp, 631)), None);
    let [a] = plan.backends.as_slice() else {
        panic!("{plan:?}");
    };
    let (id, is_stopped) = (ServerId(2), true);
    assert_eq!(a.local, [LocalServer { id, is_stopped }]);
    let targets = [
        Target::Node(vec![link(1)]),
        Target::Local,
        Target::ReceiveOnly([9; 6]),
    ];
    assert!(a.targets.values().eq(&targets));
    assert_eq!((&a.search, a.waits), (&vec![ServerId(1)], false));
    assert_eq!(a.buckets, backend_plan(&facts, 1).buckets);
}

#[test]
fn the_search_asks_each_peer_once_and_reports_partial_results() {
    let mut facts = cluster(|_| {});
    let search = |facts: &Facts, me| {
        let plan = backend_plan(facts, me);
        let ids: Vec<u32> = plan.search.iter().map(|id| id.0).collect();
        (ids, plan.is_search_partial)
    };
    let leaving = entry(&mut facts, 2).clone();
    (Arc::make_mut(&mut facts.direct).servers).insert(ServerId(9), leaving);
    assert_eq!(search(&facts, 1), (vec![2, 3], false));
    entry(&mut facts, 3).search = Search::Unreachable;
    assert_eq!(search(&facts, 1), (vec![2], true));
    assert_eq!(search(&facts, 3), (vec![1, 2], false));
    entry(&mut facts, 3).search = Search::Skip;
    assert_eq!(search(&facts, 1), (vec![2], false));
    Arc::make_mut(&mut facts.direct).nodes.remove(&node(2));
    assert_eq!(search(&facts, 1), (vec![], true));
}

#[test]
fn buckets_are_shared_until_a_share_changes() {
    let (mut facts, mut cache) = (cluster(|_| {}), BucketCache::default());
    let mut buckets = |facts: &Facts| {
        let plan = DirectPlan::cached(&facts.direct, &routes(facts), node(1), &mut cache);
        plan.backends[0].buckets.clone()
    };
    let first = buckets(&facts);
    entry(&mut facts, 3).search = Search::Skip;
    assert!(Arc::ptr_eq(&first, &buckets(&facts)));
    entry(&mut facts, 3).share = 0;
    assert!(first.contains(&ServerId(3)) && !buckets(&facts).contains(&ServerId(3)));
}

#[test]
fn a_substitute_gets_exactly_the_buckets_of_its_primary() {
    let mut facts = cluster(|c| c.backends[0].servers[2].instead_of = Some("s1".into()));
    entry(&mut facts, 3).share = 0;
    let before = backend_plan(&facts, 1).buckets;
    entry(&mut facts, 1).share = 0;
    entry(&mut facts, 3).share = 100;
    let expected = before.iter().map(|id| if id.0 == 1 { 3 } else { id.0 });
    assert!(expected.eq(backend_plan(&facts, 1).buckets.iter().map(|id| id.0)));
}

#[test]
fn clients_wait_for_a_joining_server_and_are_refused_without_one() {
    let mut facts = cluster(|_| {});
    let to = |facts: &Facts| {
        let plan = backend_plan(facts, 1);
        plan.first_choice(client(1), None, None).to
    };
    (1..=3).for_each(|id| entry(&mut facts, id).share = 0);
    assert_eq!(to(&facts), Destination::Nowhere);
    entry(&mut facts, 2).pinned = Destination::Wait;
    assert_eq!(to(&facts), Destination::Wait);
    facts.direct = Arc::default();
    assert_eq!(to(&facts), Destination::Wait);
    let without_servers = cluster(|c| c.backends[0].servers.clear());
    assert_eq!(to(&without_servers), Destination::Nowhere);
}

#[test]
fn a_pin_overrides_the_sticky_session_which_overrides_the_bucket() {
    let network = |text: &str| text.parse::<Network>().unwrap();
    let mut facts = cluster(|c| {
        let pin = |clients, server: &str| Pin {
            clients: vec![network(clients)],
            server: server.into(),
        };
        c.backends[0].pins = vec![pin("11.0.0.0/24", "s1"), pin("11.0.0.8/29", "s3")];
    });
    let mut stick = StickIndex::default();
    for n in [1, 256] {
        // Backend `b` made this binding, so it selects the server on the same host.
        stick.put(key(n), binding(ServerId(5), 2, Timestamp(0), 9), 9);
    }
    let choice = |facts: &Facts, n| {
        let choice = first_choice(facts, stick.table(), "a", client(n), Timestamp(1)).unwrap();
        (choice.to, choice.reason)
    };
    let to = |id| Destination::Server(ServerId(id));
    let pin = |text| ChoiceReason::Pin(network(text));
    assert_eq!(choice(&facts, 1), (to(1), pin("11.0.0.0/24")));
    assert_eq!(choice(&facts, 9), (to(3), pin("11.0.0.8/29")));
    assert_eq!(choice(&facts, 256), (to(2), ChoiceReason::Sticky));

    entry(&mut facts, 2).sticky = Destination::Divert;
    (Arc::make_mut(&mut facts.direct).servers).remove(&ServerId(3));
    assert_eq!(choice(&facts, 9).0, Destination::Wait);
    let (plan, bucket) = (backend_plan(&facts, 1), bucket_of(client(256)));
    let by_bucket = (to(plan.buckets[bucket].0), ChoiceReason::Bucket(bucket));
    assert_eq!(choice(&facts, 256), by_bucket);
    let seen = plan.first_choice(client(256), Some(ServerId(2)), Some(ServerId(1)));
    assert_eq!((seen.to, seen.reason), (to(1), ChoiceReason::Seen));
    let proxied = first_choice(&facts, stick.table(), "b", client(1), Timestamp(1));
    assert_eq!(proxied, None);
}

#[test]
fn a_failover_report_gives_no_session_count_for_a_direct_server() {
    use crate::control::failover_report::{ClockReading, ServerLoss};
    for (name, lost) in [("a/s1", None), ("b/s1", Some(0))] {
        let loss = ServerLoss {
            facts: &cluster(|_| {}),
            me: node(1),
            names: &[name.to_owned()],
            at: Timestamp(1),
            faults: &Default::default(),
            sessions: Some((0, 0)),
            moved: None,
        };
        let (boot, wall) = (crate::testing::at_ms(1), Timestamp(1));
        assert_eq!(loss.timeline(ClockReading { boot, wall }).sessions, lost);
    }
}

#[test]
fn the_proxy_the_vip_probe_and_clientip_recognise_direct_ports() {
    let facts = cluster(|c| {
        c.frontends.push(direct("fc", "b", 9100));
        for backend in &mut c.backends {
            backend.source = crate::model::Source::ClientIp;
        }
    });
    let routes = routes(&facts);
    for (port, is_proxied) in [(515, false), (631, true)] {
        let (tcp, at) = (Protocol::Tcp, (VIP, port).into());
        let frontend = routes.frontend_at(tcp, at).unwrap();
        assert_eq!(frontend.spec.is_direct(), !is_proxied);
    }
    let (member, vip) = (&facts.members[&node(1)], &facts.config.virtual_ips[0]);
    let probed = vip_probe::ports(&facts, member, vip);
    assert_eq!(
        (probed[&631], probed[&9100]),
        (PortKind::Proxied, PortKind::Direct)
    );
    let mut unknown = facts.clone();
    unknown.direct = Default::default();
    let probed = vip_probe::ports(&unknown, member, vip);
    assert_eq!(probed, [(631, PortKind::Proxied)].into());
    let shown = crate::routing::clientip::of(&facts).servers;
    let expected = [1, 2, 3].map(|i| (link(i).address, vec![PortRange::tcp(631)]));
    assert_eq!(shown, expected);
    assert!(crate::routing::clientip::on_node(&facts, node(1)).eq([ServerId(4)]));
}
