//! Tests of the conditions of direct mode.

use super::*;
use crate::model::ForwardMode;
use crate::state::direct::{Destination, DirectHost, DirectServer, DirectTable, Phase, Search};
use std::sync::Arc;

impl Site {
    fn direct() -> Site {
        let (mut site, mut config) = (Site::new(), site_config(check(CheckKind::Icmp)));
        config.frontends[0].forward = ForwardMode::Direct;
        site.apply(configure(config));
        site
    }

    /// Replicates a table in which the three servers are joining and have these problems.
    fn problems(&mut self, problems: [&str; 3]) {
        let facts = &self.state.facts;
        let entry = |(i, problem): (u8, &str)| {
            let server = DirectServer {
                backend: "b".into(),
                address: None,
                host: DirectHost::Node(node(i)),
                phase: Phase::Joining,
                since: 1,
                share: 0,
                sticky: Destination::Wait,
                pinned: Destination::Wait,
                search: Search::Skip,
                problem: problem.into(),
            };
            (facts.server_id("b", &format!("s{i}")).unwrap(), server)
        };
        let table = DirectTable {
            number: facts.direct.number + 1,
            nodes: BTreeMap::new(),
            servers: (1..).zip(problems).map(entry).collect(),
        };
        self.apply(Command::Direct(Arc::new(table)));
    }
}

#[test]
fn joining_servers_are_no_condition() {
    let mut site = Site::direct();
    site.problems(["", "", ""]);
    assert_eq!(site.found(), []);
}

#[test]
fn a_direct_problem_is_announced_and_ended() {
    let mut site = Site::direct();
    site.problems(["", "it answers ARP", ""]);
    let text = site.text(ConditionKind::DirectFailed).unwrap();
    assert_eq!(
        text,
        "server b/s2 gets no clients in direct mode: it answers ARP"
    );
    assert_eq!(site.run(10), ["8 direct-failed warning"]);
    site.problems(["", "", ""]);
    let ended = site.run(5);
    assert!(
        matches!(&ended[..], [end] if end.contains("direct-recovered")),
        "{ended:?}"
    );
}

#[test]
fn a_direct_problem_does_not_end_because_the_server_goes_down() {
    let mut site = Site::direct();
    site.problems(["", "it answers ARP", ""]);
    site.run(10);
    site.health(2, false, "refused");
    assert_eq!(site.found(), [("server-down", Warning)]);
    let later = site.run(10);
    assert!(!later.concat().contains("direct-recovered"), "{later:?}");
}

#[test]
fn a_direct_backend_is_down_if_every_usable_server_has_a_problem() {
    let mut site = Site::direct();
    site.problems(["no rules", "no rules", ""]);
    assert_eq!(site.text(ConditionKind::BackendDown), None);
    site.health(3, false, "refused");
    assert_eq!(site.found()[0], ("backend-down", Critical));
    let text = site.text(ConditionKind::BackendDown).unwrap();
    assert!(text.ends_with("direct frontends: s1: no rules"), "{text}");
}
