//! Tests of when a service counts as unavailable without a verdict.

mod hangs;
mod sharing;

use super::*;
use crate::control::availability::Availability;
use crate::model::check::{CheckClose, CheckKind, CheckResult, CheckStatus};
use crate::model::{Backend, PortRange, Source};
use crate::routing::connects::Connect;
use crate::testing::{backend, check, config, configure, frontend, server};

const CHECKED: u16 = 515;
const RAW: u16 = 9100;
const IN_RANGE: u16 = 5014;
const SERVERS: [ServerId; 2] = [ServerId(1), ServerId(2)];

/// A VIP owner with servers on the two other nodes.
struct Site(Node);

impl Site {
    fn new(source: Source) -> Site {
        let kind = CheckKind::Tcp {
            port: Some(CHECKED),
            close: CheckClose::Rst,
        };
        let mut config = config(vec![Backend {
            check: Some(check(kind)),
            source,
            ..backend("b", vec![server(2), server(3)])
        }]);
        let mut service = frontend("f", "b", CHECKED);
        let range = PortRange {
            last: IN_RANGE + 1,
            ..PortRange::tcp(IN_RANGE)
        };
        service.listeners.extend([PortRange::tcp(RAW), range]);
        config.frontends = vec![service];
        let mut site = Site(Node::holding());
        site.0.applied(configure(config));
        site.run(500);
        site.check(&CheckResult::connected());
        site.run(500);
        site
    }

    fn now(&self) -> Instant {
        at(self.0.now)
    }

    fn routes(&self) -> Routes {
        Routes::from_facts(self.0.c.facts(), &self.0.c.overlay())
    }

    /// Returns the number of probes of failed ports and checks.
    fn run(&mut self, ms: u64) -> usize {
        let now = self.now();
        let routes = self.routes();
        self.0.c.note_routes(now, &Routes::default(), &routes);
        let mut actions = Vec::new();
        for _ in 0..ms / 100 {
            let due = self.0.wait(100);
            self.0.answer_all(&[1, 2, 3], sent(&due).unwrap());
            actions.extend(due);
        }
        let is_probe = |a: &&Action| {
            matches!(
                a,
                Action::Probe {
                    purpose: CheckPurpose::Port(_) | CheckPurpose::Repeat,
                    ..
                }
            )
        };
        actions.iter().filter(is_probe).count()
    }

    fn check(&mut self, result: &CheckResult) {
        for server in SERVERS {
            self.0.feed(Event::Checked {
                server,
                purpose: CheckPurpose::Scheduled,
                result: result.clone(),
            });
        }
    }

    fn connect(&mut self, servers: &[ServerId], port: u16, has_worked: bool) {
        let began = self.now();
        for &server in servers {
            self.0.feed(Event::ClientConnect(Connect {
                server,
                port,
                began,
                has_worked,
            }));
        }
    }

    fn report_closed(&mut self, servers: &[ServerId], port: u16) {
        Arc::make_mut(&mut self.0.healthy).closed_ports =
            servers.iter().map(|id| (*id, [port].into())).collect();
        self.run(100);
    }

    fn report_absent(&mut self, port: u16) {
        Arc::make_mut(&mut self.0.healthy).absent_ports =
            SERVERS.iter().map(|id| (*id, [port].into())).collect();
        self.run(100);
    }

    fn outage(&self) -> Option<Availability> {
        let routes = self.routes();
        let serving = self.0.c.serving(self.now());
        let state = serving.of_service(&routes, &routes.frontends[0]);
        (state != Availability::Available).then_some(state)
    }
}

#[test]
fn a_port_fails_from_the_loss_of_its_last_listener_until_one_returns() {
    let mut site = Site::new(Source::Auto);
    site.report_closed(&SERVERS[..1], RAW);
    assert_eq!(site.outage(), None);
    site.report_closed(&SERVERS, RAW);
    let since = site.now();
    assert_eq!(site.run(3000), 0, "the agents report the return");
    site.check(&CheckResult::connected());
    let outage = Availability::PortsDown([(RAW, since)].into());
    assert_eq!(site.outage(), Some(outage));
    site.report_closed(&SERVERS[1..], RAW);
    site.connect(&SERVERS[..1], RAW, true);
    assert_eq!(site.outage(), None);
}

#[test]
fn a_failure_does_not_end_merely_because_the_agents_omit_the_port() {
    let mut site = Site::new(Source::Auto);
    site.report_closed(&SERVERS, RAW);
    let outage = site.outage().unwrap();
    site.report_closed(&[], RAW);
    assert!(site.run(1500) >= SERVERS.len());
    assert_eq!(site.outage(), Some(outage));
    site.connect(&SERVERS[..1], RAW, true);
    assert_eq!(site.outage(), None);
}

#[test]
fn a_probe_ends_a_failure_that_only_clients_have_seen() {
    let mut site = Site::new(Source::Auto);
    site.connect(&SERVERS[..1], RAW, true);
    site.connect(&SERVERS, RAW, false);
    assert_eq!(site.run(1500), SERVERS.len());
    assert!(site.outage().is_some());
    site.0.feed(Event::Checked {
        server: SERVERS[1],
        purpose: CheckPurpose::Port(RAW),
        result: CheckResult::connected(),
    });
    assert_eq!(site.outage(), None);
}

#[test]
fn connects_that_time_out_neither_delay_nor_multiply_the_probes() {
    let mut site = Site::new(Source::Auto);
    let began = site.now();
    site.run(5000);
    let mut probes = Vec::new();
    for _ in 0..5 {
        site.0.feed(Event::ClientConnect(Connect {
            server: SERVERS[0],
            port: CHECKED,
            began,
            has_worked: false,
        }));
        probes.push(site.run(400));
    }
    assert_eq!(probes[0], 1, "the port may have opened since the last SYN");
    assert_eq!(probes.iter().sum::<usize>(), 2, "one each second");
}

#[test]
fn an_absent_port_of_a_range_fails_only_if_the_cluster_knows_that_it_has_worked() {
    let mut site = Site::new(Source::Auto);
    site.report_absent(IN_RANGE);
    site.run(3000);
    assert_eq!(site.outage(), None);
    let worked = [("b".to_owned(), [IN_RANGE].into())].into();
    site.0.applied(Command::RecordWorkingPorts(worked));
    let outage = Availability::PortsDown([(IN_RANGE, site.now())].into());
    site.run(3000);
    assert_eq!(site.outage(), Some(outage));
}

#[test]
fn a_followers_port_without_a_listener_is_closed_if_it_has_ever_worked() {
    let mut config = config(vec![backend("b", vec![server(1)])]);
    config.frontends = vec![frontend("f", "b", RAW)];
    let mut node = Node::new(Role::Server);
    node.feed(Event::Raft(Node::news(RaftRole::Follower, 5, 5)));
    node.applied(configure(config));
    node.feed(Event::Own(Arc::new(NodeReport {
        absent_ports: [(ServerId(1), [RAW].into())].into(),
        ..NodeReport::default()
    })));
    node.wait(100);
    assert!(!node.c.has_closed_port());
    let worked = [("b".to_owned(), [RAW].into())].into();
    node.applied(Command::RecordWorkingPorts(worked));
    node.wait(100);
    assert!(node.c.has_closed_port());
}

#[test]
fn a_closed_port_on_another_node_is_not_this_nodes_own() {
    let mut site = Site::new(Source::Auto);
    site.report_closed(&SERVERS, RAW);
    assert!(site.outage().is_some());
    assert!(!site.0.c.has_closed_port());
}

#[test]
fn a_port_that_a_client_has_used_is_recorded_once() {
    let mut site = Site::new(Source::Auto);
    site.connect(&SERVERS, IN_RANGE, true);
    let worked = [("b".to_owned(), [CHECKED, IN_RANGE].into())].into();
    let record = Command::RecordWorkingPorts(worked);
    let proposals = |site: &mut Site| {
        let mut actions = Vec::new();
        for _ in 0..30 {
            let due = site.0.wait(100);
            site.0.answer_all(&[1, 2, 3], sent(&due).unwrap());
            actions.extend(due);
        }
        actions.retain(|action| matches!(action, Action::Propose(Command::RecordWorkingPorts(_))));
        actions
    };
    assert_eq!(
        proposals(&mut site).last(),
        Some(&Action::Propose(record.clone()))
    );
    site.0.applied(record);
    assert_eq!(proposals(&mut site), []);
}

#[test]
fn an_unused_port_and_a_client_address_prove_nothing() {
    for (source, port, has_worked) in [
        (Source::Auto, RAW, false),
        (Source::Auto, IN_RANGE, false),
        (Source::ClientIp, RAW, true),
    ] {
        let mut site = Site::new(source);
        site.connect(&SERVERS, port, has_worked);
        site.connect(&SERVERS, port, false);
        site.report_absent(IN_RANGE);
        assert_eq!(site.run(3000), 0);
        assert_eq!(site.outage(), None, "{source:?} {port}");
    }
}

#[test]
fn a_check_counts_from_its_start_and_a_connect_refutes_only_a_closed_port() {
    for (status, is_refuted) in [(CheckStatus::L4Tout, true), (CheckStatus::L7Tout, false)] {
        let mut site = Site::new(Source::Auto);
        let since = site.now();
        site.run(5000);
        site.check(&CheckResult::of(status).after(Duration::from_secs(5)));
        let outage = Availability::NoServer(since);
        assert_eq!(site.outage(), Some(outage));
        site.connect(&SERVERS[..1], CHECKED, true);
        assert_eq!(site.outage().is_none(), is_refuted);
    }
}

#[test]
fn an_outage_begins_when_the_last_working_server_leaves() {
    let mut site = Site::new(Source::Auto);
    site.connect(&SERVERS[..1], CHECKED, false);
    site.run(4000);
    let left_at = site.now();
    site.0.maintain(&[3]);
    site.run(1000);
    assert_eq!(site.outage().unwrap().since(), Some(left_at));
}

#[test]
fn a_mistyped_check_is_no_outage_before_its_verdict() {
    let mut site = Site::new(Source::Auto);
    let mut config = (*site.0.c.facts().config).clone();
    config.backends[0].check = Some(check(CheckKind::Tcp {
        port: Some(551),
        close: CheckClose::Rst,
    }));
    site.0.applied(configure(config));
    site.run(100);
    site.check(&CheckResult::refused());
    assert_eq!(site.outage(), None);
}

#[test]
fn an_outage_that_a_new_owner_finds_includes_the_time_without_an_owner() {
    let mut site = Site::new(Source::Auto);
    site.0
        .feed(Event::Raft(Node::news(RaftRole::Follower, 6, 6)));
    let lost_at = site.now();
    site.0.wait(60_000);
    lead(&mut site.0, 7, &[1, 2, 3]);
    site.check(&CheckResult::refused());
    assert_eq!(site.outage().unwrap().since(), Some(lost_at));
}

#[test]
fn a_restart_of_the_server_does_not_end_the_failure_of_a_port() {
    let mut site = Site::new(Source::Auto);
    site.connect(&SERVERS, RAW, true);
    site.connect(&SERVERS, RAW, false);
    site.connect(&SERVERS, CHECKED, false);
    site.connect(&SERVERS, CHECKED, true);
    for state in [AdminState::Maintenance, AdminState::Ready] {
        site.0.set(3, state);
        site.run(1000);
        assert!(site.outage().is_some());
    }
}

#[test]
fn a_failed_check_with_a_long_interval_is_repeated_once() {
    let mut site = Site::new(Source::Auto);
    let mut config = (*site.0.c.facts().config).clone();
    config.backends[0].check.as_mut().unwrap().fastinter = Duration::from_secs(15);
    site.0.applied(configure(config));
    site.check(&CheckResult::connected());
    site.check(&CheckResult::of(CheckStatus::L7Rsp));
    assert_eq!(site.run(5000), SERVERS.len());
    assert!(site.outage().is_some());
    site.0.feed(Event::Checked {
        server: SERVERS[0],
        purpose: CheckPurpose::Repeat,
        result: CheckResult::connected(),
    });
    assert_eq!(site.outage(), None);
}
