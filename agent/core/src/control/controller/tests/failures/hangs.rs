//! Tests of when unanswered requests mark a port.

use super::*;
use crate::routing::replies::{Exchange, Outcome};
use crate::routing::usability::Usability;
use crate::routing::view::Routes;
use Outcome::{Answered, AnsweredLate, Failed, Overdue};

impl Site {
    /// The first server has answered the clients 1 and 2, and the second 3 and 4.
    pub(super) fn with_replies() -> Site {
        let mut site = Site::new(Source::default());
        site.answer(0, &[1, 2]);
        site.answer(1, &[3, 4]);
        site
    }

    /// The first server has failed its clients, and the second has answered them.
    pub(super) fn with_hang() -> Site {
        let mut site = Site::with_replies();
        site.fail(0, &[1, 2, 1]);
        site.answer(1, &[1, 2]);
        site
    }

    fn exchange(&mut self, server: usize, client: u8, outcome: Outcome, age_ms: u64) {
        self.run(100);
        self.0.feed(Event::Exchange(Exchange {
            server: SERVERS[server],
            port: CHECKED,
            local: ([10, 0, 0, 100], CHECKED).into(),
            client: [10, 0, 7, client].into(),
            outcome,
            began: at(self.0.now - age_ms),
        }));
    }

    pub(super) fn answer(&mut self, server: usize, clients: &[u8]) {
        for &client in clients {
            self.exchange(server, client, Answered, 0);
        }
    }

    /// The server resets one request of each client, 5 s apart.
    fn fail(&mut self, server: usize, clients: &[u8]) {
        for &client in clients {
            self.run(5000);
            self.exchange(server, client, Failed, 0);
        }
    }

    /// For each marked server, whether it is avoided.
    pub(super) fn marks(&mut self) -> [Option<bool>; 2] {
        self.run(600);
        let hangs = self.0.c.overlay().findings.hangs;
        SERVERS.map(|id| Some(hangs.get(&id)?.avoided_since.is_some()))
    }

    /// The clients that should pass the first server over.
    fn searching(&mut self) -> usize {
        self.run(600);
        let shunned_by = self.0.c.overlay().findings.shunned_by;
        shunned_by
            .get(&SERVERS[0])
            .map_or(0, |clients| clients.len())
    }

    fn justifies_restart(&self) -> bool {
        let shared = self.0.c.shared_evidence(self.now()).unwrap();
        shared
            .servers
            .values()
            .any(|s| !s.confirmed_ports.is_empty())
    }
}

#[test]
fn a_mark_needs_the_reply_of_another_server() {
    let mut site = Site::with_replies();
    site.fail(0, &[1, 2]);
    assert_eq!(site.searching(), 0);
    site.fail(0, &[1]);
    assert_eq!((site.searching(), site.marks()), (2, [None, None]));
    site.answer(1, &[1, 2]);
    assert_eq!(site.marks(), [Some(true), None]);
    assert!(site.justifies_restart());
}

#[test]
fn a_mark_ends_with_a_reply_a_restart_or_five_idle_minutes() {
    let ends: [fn(&mut Site); 3] = [
        |site| site.answer(0, &[1]),
        |site| site.report_closed(&SERVERS[..1], CHECKED),
        |site| _ = site.run(10_000),
    ];
    for end in ends {
        let mut site = Site::with_hang();
        site.run(290_000);
        assert_eq!(site.marks(), [Some(true), None]);
        assert_eq!(site.outage(), None);
        end(&mut site);
        assert_eq!(site.marks(), [None, None]);
    }
}

#[test]
fn a_late_reply_on_an_old_connection_and_a_scanner_hide_no_hang() {
    let mut site = Site::with_replies();
    site.run(20_000);
    for _ in 0..3 {
        site.fail(0, &[66]);
        site.answer(0, &[1, 2]);
    }
    site.fail(0, &[1, 2]);
    site.exchange(0, 9, Answered, 8000);
    site.fail(0, &[66, 1]);
    site.answer(1, &[1, 2]);
    assert_eq!(site.marks(), [Some(true), None]);
}

#[test]
fn the_only_client_of_a_server_marks_it_but_justifies_no_restart() {
    let mut site = Site::new(Source::default());
    site.answer(0, &[1, 1, 1]);
    site.fail(0, &[1, 1, 1]);
    site.answer(1, &[1]);
    assert_eq!(site.marks(), [Some(true), None]);
    assert!(!site.justifies_restart());
}

#[test]
fn quiet_hours_with_broken_or_slow_clients_raise_nothing() {
    let cases: [fn(&mut Site); 7] = [
        // They have never been answered, as with an old TLS version.
        |site| (0..8).for_each(|round| site.fail(round % 2, &[7, 8, 7, 8])),
        // One known client has broken.
        |site| (0..8).for_each(|round| site.fail(round % 2, &[1; 4])),
        // Two have, and others were served while they failed everywhere.
        |site| {
            for round in 0..8 {
                site.fail(round % 2, &[1, 2, 1, 2]);
                if round < 3 {
                    site.answer(1, &[3]);
                }
            }
        },
        // A restart that no check has seen.
        |site| {
            (1..9).for_each(|client| site.exchange(0, client, Failed, 0));
            site.answer(1, &[1, 2]);
        },
        // A scanner has had replies, and a later probe gets one elsewhere.
        |site| {
            site.run(400_000);
            site.answer(0, &[66; 4]);
            site.fail(0, &[66; 4]);
            site.answer(1, &[66]);
        },
        // Two terminals usually mix requests with one-way messages.
        |site| {
            for server in [0, 1] {
                site.fail(0, &[1, 2, 1, 2]);
                site.answer(server, &[1, 2]);
            }
        },
        // Slow reports.
        |site| {
            site.run(70_000);
            for outcome in [Overdue, AnsweredLate] {
                (1..3).for_each(|client| site.exchange(0, client, outcome, 60_000));
            }
        },
    ];
    for (i, case) in cases.into_iter().enumerate() {
        let mut site = Site::with_replies();
        case(&mut site);
        assert_eq!(
            (site.marks(), site.outage()),
            ([None, None], None),
            "case {i}"
        );
    }
}

#[test]
fn a_hang_of_all_is_an_outage_from_its_first_failure_and_its_end_moves_nobody() {
    let mut site = Site::with_replies();
    site.fail(0, &[1]);
    let first = site.now();
    site.fail(0, &[2]);
    site.fail(1, &[3]);
    assert_eq!(site.marks(), [None, None], "one client has not asked yet");
    site.fail(1, &[4]);
    let last = site.now();
    assert_eq!(site.marks(), [Some(false); 2]);
    assert_eq!(site.outage(), Some(Availability::Hung(first..last)));
    assert!(!site.justifies_restart());
    site.answer(0, &[1]);
    assert_eq!(site.marks(), [None, Some(false)]);
    assert_eq!(site.outage(), None);

    // A rebooting server sends no client to the hung one.
    let mut overlay = site.0.c.overlay();
    overlay.findings.restarting.insert(SERVERS[0]);
    let routes = Routes::from_facts(site.0.c.facts(), &overlay);
    assert_eq!(routes.usabilities()[&SERVERS[0]], Usability::Serving);
}

#[test]
fn a_server_that_still_hangs_after_a_hang_of_all_is_avoided() {
    let mut site = Site::with_replies();
    for round in 0..4 {
        site.fail(round % 2, &[1, 2, 3, 4]);
    }
    site.answer(0, &[1]);
    site.fail(1, &[3, 4, 3]);
    site.answer(0, &[3, 4]);
    assert_eq!(site.marks(), [None, Some(true)]);
}

#[test]
fn an_overloaded_server_and_clients_that_rarely_ask_hide_no_hang() {
    let mut site = Site::with_replies();
    site.fail(0, &[1, 2]);
    site.answer(0, &[1, 2]);
    for _ in 0..4 {
        site.run(200_000);
        site.fail(0, &[1, 2]);
    }
    assert_eq!(site.searching(), 2);
    site.answer(1, &[1, 2]);
    assert_eq!(site.marks(), [Some(true), None]);
}

#[test]
fn a_hang_of_all_takes_a_minute_while_a_recent_client_has_not_asked() {
    let mut site = Site::with_replies();
    for round in 0..6 {
        site.fail(round % 2, &[1, 3]);
        assert_eq!(site.marks(), [None, None]);
    }
    site.fail(0, &[1]);
    assert_eq!(site.marks(), [Some(false); 2]);
}

#[test]
fn a_thousand_hung_servers_add_a_bounded_list_to_the_routes() {
    const COUNT: u16 = 1000;
    let external = |number: u16| crate::model::Server {
        name: format!("s{number}"),
        node: None,
        address: Some([10, 1, (number >> 8) as u8, number as u8].into()),
        ..server(2)
    };
    let mut config = config(vec![backend("many", (0..COUNT).map(external).collect())]);
    config.frontends = vec![frontend("f", "many", CHECKED)];
    let mut site = Site(Node::holding());
    site.0.applied(configure(config));
    site.run(1000);
    let facts = site.0.c.facts().clone();
    let servers = Vec::from_iter(crate::state::placement::all(&facts).map(|place| place.id));
    for (round, outcome) in [Answered, Failed, Failed, Failed, Failed]
        .into_iter()
        .enumerate()
    {
        for client in 0..5 * COUNT {
            let tries = round.saturating_sub(2);
            site.0.feed(Event::Exchange(Exchange {
                server: servers[(usize::from(client) + tries) % servers.len()],
                port: CHECKED,
                local: ([10, 0, 0, 100], CHECKED).into(),
                client: [10, 2, (client >> 8) as u8, client as u8].into(),
                outcome,
                began: site.now(),
            }));
        }
        for _ in 0..200 {
            let due = site.0.wait(100);
            site.0.answer_all(&[1, 2, 3], sent(&due).unwrap());
        }
    }
    let findings = site.0.c.overlay().findings;
    assert_eq!(findings.hangs.len(), servers.len());
    assert!(
        findings
            .hangs
            .values()
            .all(|hang| hang.failing_clients.len() <= 32)
    );
    let shunned: usize = findings.shunned_by.values().map(BTreeSet::len).sum();
    assert!(shunned <= 8 * 4096, "{shunned}");
}
