//! Tests of when unanswered requests mark a port.

use super::*;
use crate::routing::replies::{Exchange, Outcome};
use crate::routing::usability::Usability;
use crate::routing::view::Routes;

const RESET: Outcome = Outcome::Unanswered(Duration::ZERO);

impl Site {
    /// The servers have `avoid_hung`, and have answered this many requests promptly.
    pub(super) fn with_replies(count: usize) -> Site {
        let mut site = Site::new(Source::default());
        let mut config = crate::model::ClusterConfig::clone(&site.0.c.facts().config);
        config.backends[0].avoid_hung = true;
        site.0.applied(configure(config));
        for _ in 0..count {
            site.exchange(1, 99, Outcome::Prompt);
        }
        site
    }

    pub(super) fn exchange(&mut self, server: usize, client: u8, outcome: Outcome) {
        self.run(100);
        let is_reply = !matches!(outcome, Outcome::Unanswered(_) | Outcome::OneWay);
        self.0.feed(Event::Exchange(Exchange {
            server: SERVERS[server],
            port: CHECKED,
            client: [10, 0, 7, client].into(),
            outcome,
            prompt: (outcome == Outcome::Prompt).into(),
            replied_at: if is_reply { self.now() } else { Instant::ZERO },
        }));
    }

    /// The server resets one request of each client, 5 s apart.
    pub(super) fn fail(&mut self, server: usize, clients: &[u8]) {
        for &client in clients {
            self.run(5000);
            self.exchange(server, client, RESET);
        }
    }

    /// For each marked server, whether it is avoided.
    pub(super) fn marks(&mut self) -> [Option<bool>; 2] {
        self.run(300);
        let hangs = self.0.c.overlay().findings.hangs;
        SERVERS.map(|id| Some(hangs.get(&id)?.avoided_since.is_some()))
    }
}

#[test]
fn a_mark_ends_with_a_reply_a_restart_or_five_idle_minutes() {
    let ends: [fn(&mut Site); 3] = [
        |site| site.exchange(0, 1, Outcome::Bytes),
        |site| site.report_closed(&SERVERS[..1], CHECKED),
        |site| _ = site.run(10_000),
    ];
    for end in ends {
        let mut site = Site::with_replies(5);
        site.fail(0, &[1, 2, 1]);
        site.run(290_000);
        assert_eq!(site.marks(), [Some(true), None]);
        assert_eq!(site.outage(), None);
        end(&mut site);
        assert_eq!(site.marks(), [None, None]);
    }
}

#[test]
fn one_client_a_burst_or_a_port_without_prompt_replies_raises_no_mark() {
    let cases: [fn(&mut Site); 4] = [
        |site| site.fail(0, &[1; 9]),
        |site| (1..9).for_each(|client| site.exchange(0, client, RESET)),
        |site| {
            site.exchange(0, 9, Outcome::OneWay);
            site.fail(0, &[1, 2, 3]);
        },
        |site| {
            *site = Site::with_replies(0);
            site.fail(0, &[1, 2, 3]);
        },
    ];
    for (i, case) in cases.into_iter().enumerate() {
        let mut site = Site::with_replies(5);
        case(&mut site);
        assert_eq!(site.marks(), [None, None], "case {i}");
    }
}

#[test]
fn broken_clients_neither_mark_a_port_nor_hide_its_hang() {
    let mut site = Site::with_replies(20);
    for _ in 0..9 {
        site.fail(0, &[1, 2]);
        site.exchange(0, 3, Outcome::Prompt);
    }
    site.fail(0, &[1, 2, 1, 2]);
    assert_eq!(site.marks(), [None, None]);
    site.fail(0, &[3, 4, 3]);
    assert_eq!(site.marks(), [Some(true), None]);
}

#[test]
fn a_hang_of_all_is_an_outage_until_its_last_request_and_its_end_moves_nobody() {
    let mut site = Site::with_replies(5);
    site.fail(0, &[1, 2, 1]);
    site.fail(1, &[3]);
    let first = site.now();
    site.fail(1, &[4, 3]);
    let last = site.now();
    assert_eq!(site.marks(), [Some(false); 2]);
    assert_eq!(site.outage(), Some(Availability::Hung(first..last)));
    assert!(!site.0.c.overlay().findings.has_enforced_hang(SERVERS[1]));
    site.exchange(0, 1, Outcome::Prompt);
    assert_eq!(site.marks(), [None, Some(false)]);
    assert_eq!(site.outage(), None);
}

#[test]
fn two_clients_that_marked_one_server_do_not_mark_the_next_alone() {
    let mut site = Site::with_replies(5);
    site.fail(0, &[1, 2, 1]);
    site.fail(1, &[1, 2, 1, 2]);
    assert_eq!(site.marks(), [Some(true), None]);
    site.fail(1, &[3]);
    assert_eq!(site.marks(), [Some(false); 2]);
}

#[test]
fn the_late_replies_after_a_hang_do_not_hide_the_next_one() {
    let mut site = Site::with_replies(5);
    site.fail(0, &[1, 2, 1]);
    (10..20).for_each(|client| site.exchange(0, client, Outcome::LongPoll));
    assert_eq!(site.marks(), [None, None]);
    site.fail(0, &[1, 2, 1]);
    assert_eq!(site.marks(), [Some(true), None]);
}

#[test]
fn a_rebooting_server_sends_no_client_to_a_hung_one_that_is_not_yet_avoided() {
    let mut site = Site::with_replies(5);
    site.fail(0, &[1, 2, 1]);
    site.fail(1, &[3, 4, 3]);
    site.exchange(0, 1, Outcome::Prompt);
    assert_eq!(site.marks(), [None, Some(false)]);
    let mut overlay = site.0.c.overlay();
    overlay.findings.restarting.insert(SERVERS[0]);
    let routes = Routes::from_facts(site.0.c.facts(), &overlay);
    assert_eq!(routes.usabilities()[&SERVERS[0]], Usability::Serving);
}
