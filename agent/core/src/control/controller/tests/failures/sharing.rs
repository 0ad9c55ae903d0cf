//! Tests of how a node continues from another owner's evidence.

use super::*;
use crate::state::overlay::Liveness;

impl Site {
    fn shared(&self) -> SharedEvidence {
        self.0.c.shared_evidence(self.now()).unwrap()
    }

    fn receive(&mut self, evidence: &SharedEvidence) {
        self.0
            .feed(Event::SharedEvidence(Arc::new(evidence.clone())));
    }

    fn follow(&mut self) {
        self.0
            .feed(Event::Raft(Node::news(RaftRole::Follower, 6, 6)));
        assert_eq!(self.0.c.shared_evidence(self.now()), None);
    }

    fn take_over(&mut self) {
        let lease = sent(&self.0.lead(7)).unwrap();
        self.0.answer_all(&[1, 2], lease);
        assert!(self.0.c.holding().is_some());
    }

    /// A standby that has just heard the owner, and whose clock is ahead of a new site's.
    fn standby() -> Site {
        let mut site = Site::new(Source::default());
        site.run(60_000);
        site.follow();
        site.0.wait(30_000);
        site.0.feed(Event::LeaseGranted { to: n(3) });
        site.0.wait(0);
        site
    }

    fn outage_age(&self) -> Option<Duration> {
        Some(self.now() - self.outage()?.since()?)
    }
}

/// An owner whose servers have both refused their checked port for 7 s.
fn failing_owner() -> Site {
    let mut owner = Site::new(Source::Auto);
    owner.connect(&SERVERS, CHECKED, false);
    owner.run(7000);
    owner
}

#[test]
fn the_next_owner_keeps_the_age_of_an_outage_until_a_server_refutes_it() {
    let mut next = Site::standby();
    next.receive(&failing_owner().shared());
    assert_eq!(next.outage(), None, "a standby blames no server");
    next.0.wait(2000);
    next.take_over();
    assert_eq!(next.outage_age(), Some(Duration::from_secs(9)));
    assert!(next.run(1100) >= SERVERS.len(), "it tests both ports");
    next.connect(&SERVERS[..1], CHECKED, true);
    assert_eq!(next.outage(), None);
}

#[test]
fn an_owner_continues_from_its_own_evidence_after_a_lapse() {
    let mut owner = failing_owner();
    owner.follow();
    owner.0.wait(2000);
    owner.take_over();
    assert_eq!(owner.outage_age(), Some(Duration::from_secs(9)));
}

#[test]
fn late_evidence_condemns_no_server_that_the_owner_has_reached() {
    let mut next = Site::standby();
    next.take_over();
    next.check(&CheckResult::connected());
    next.receive(&failing_owner().shared());
    assert_eq!(next.outage(), None);
    assert_eq!(next.shared().servers, BTreeMap::new());
}

#[test]
fn evidence_that_is_overtaken_or_old_is_not_inherited() {
    let failing = failing_owner().shared();
    let recovered = SharedEvidence {
        sequence: failing.sequence + 1,
        servers: BTreeMap::new(),
        ..failing
    };
    let mut next = Site::standby();
    next.receive(&recovered);
    next.receive(&failing);
    next.take_over();
    assert_eq!(next.outage(), None);

    let mut next = Site::standby();
    next.receive(&failing);
    next.0.wait(60_000);
    next.take_over();
    assert_eq!(next.outage(), None);
}

#[test]
fn a_standby_passes_the_evidence_to_an_owner_that_has_restarted() {
    let failing = failing_owner().shared();
    let mut standby = Site::standby();
    standby.receive(&failing);
    standby.0.wait(3000);
    let earlier = |tenure| standby.0.c.earlier_evidence(standby.now(), tenure);
    assert_eq!(earlier(failing.tenure), None);
    let mut restarted = Site::standby();
    restarted.take_over();
    restarted.receive(&earlier(restarted.shared().tenure).unwrap());
    assert_eq!(restarted.outage_age(), Some(Duration::from_secs(10)));
}

#[test]
fn the_next_owner_avoids_a_hung_server_until_it_replies() {
    let mut owner = Site::with_hang();
    owner.marks();
    let mut next = Site::standby();
    next.receive(&owner.shared());
    next.take_over();
    assert_eq!(next.marks(), [Some(true), None]);
    next.answer(0, &[1]);
    next.receive(&owner.shared());
    assert_eq!(next.marks(), [None, None]);
}

#[test]
fn a_silence_counts_for_a_former_owner_but_not_against_a_machine_that_answers() {
    let overdue = SharedServer {
        liveness: Liveness::Overdue,
        ..SharedServer::default()
    };
    let evidence = SharedEvidence {
        epoch: 6,
        tenure: 1,
        sequence: 1,
        servers: SERVERS.map(|id| (id, overdue.clone())).into(),
    };
    let liveness = |site: &Site| SERVERS.map(|id| site.0.c.overlay().findings.liveness_of(id));
    let mut site = Site::standby();
    site.receive(&evidence);
    assert_eq!(liveness(&site), [Liveness::Overdue; 2]);
    // Only the node of the first server grants the lease.
    site.take_over();
    assert_eq!(liveness(&site), [Liveness::Heard, Liveness::Overdue]);
}
