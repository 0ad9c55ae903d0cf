//! Tests of lease grants, releases and the vote guard.

use super::*;
use crate::testing::{at_ms as at, node as n};
use VoteDecision::{Pass, Refuse};

const P: Duration = Duration::from_millis(300);
/// A `Lease` from a leader whose log entries have already arrived.
fn heard(p: &mut VoterGrant, now: Instant, from: NodeId, lease: Lease) -> Result<(), LeaseRefusal> {
    p.note_term(lease.term);
    p.on_lease(now, from, lease)
}
fn lease(term: u64, ms: u64) -> Lease {
    Lease { term, sent: at(ms) }
}

#[test]
fn voter_never_grants_to_two_leaders() {
    let mut p = VoterGrant::fresh(P);
    assert_eq!(heard(&mut p, at(0), n(1), lease(5, 0)), Ok(()));
    assert_eq!(
        heard(&mut p, at(299), n(2), lease(6, 0)),
        Err(LeaseRefusal::GrantedTo(n(1)))
    );
    assert_eq!(heard(&mut p, at(300), n(2), lease(6, 0)), Ok(()));
    assert_eq!(
        heard(&mut p, at(301), n(1), lease(5, 200)),
        Err(LeaseRefusal::LaterTerm(6))
    );
}

#[test]
fn restarted_voter_refuses_everything_for_one_timeout() {
    let mut p = VoterGrant::starting(at(1000), P, 7);
    assert_eq!(
        heard(&mut p, at(1299), n(1), lease(7, 0)),
        Err(LeaseRefusal::JustStarted)
    );
    assert_eq!(p.vote_in(at(1299), n(1), 8, Ballot::Vote), Refuse);
    assert_eq!(p.vote_out(at(1299), n(9), 8, Ballot::PreVote), Refuse);
    assert_eq!(
        heard(&mut p, at(1300), n(1), lease(6, 0)),
        Err(LeaseRefusal::LaterTerm(7))
    );
    assert_eq!(heard(&mut p, at(1300), n(1), lease(7, 0)), Ok(()));
}

#[test]
fn pending_vote_blocks_older_leases() {
    let mut p = VoterGrant::fresh(P);
    assert_eq!(p.vote_in(at(0), n(2), 9, Ballot::Vote), Pass);
    assert_eq!(
        heard(&mut p, at(1), n(1), lease(8, 0)),
        Err(LeaseRefusal::LaterTerm(9))
    );
    p.vote_answered(8); // refused by the library: its own term stayed 8
    assert_eq!(heard(&mut p, at(2), n(1), lease(8, 1)), Ok(()));
}

#[test]
fn pre_vote_is_never_recorded() {
    let mut p = VoterGrant::fresh(P);
    assert_eq!(p.vote_in(at(0), n(2), 9, Ballot::PreVote), Pass);
    assert_eq!(p.vote_out(at(0), n(3), 9, Ballot::PreVote), Pass);
    assert_eq!(heard(&mut p, at(1), n(1), lease(8, 0)), Ok(()));
}

#[test]
fn votes_are_refused_both_ways_during_a_grant_to_another() {
    let mut p = VoterGrant::fresh(P);
    heard(&mut p, at(0), n(1), lease(1, 0)).unwrap();
    assert_eq!(p.vote_in(at(10), n(2), 2, Ballot::Vote), Refuse);
    assert_eq!(p.vote_out(at(10), n(3), 2, Ballot::Vote), Refuse);
    assert_eq!(p.vote_in(at(10), n(1), 2, Ballot::Vote), Pass);
    p.vote_answered(2);
    assert_eq!(p.vote_in(at(300), n(2), 3, Ballot::PreVote), Pass);
}

#[test]
fn release_frees_the_voter_and_voids_earlier_leases() {
    let mut p = VoterGrant::fresh(P);
    heard(&mut p, at(0), n(1), lease(4, 100)).unwrap();
    p.on_release(n(1), lease(4, 120));
    assert_eq!(p.granted_to(at(1)), None);
    assert_eq!(
        heard(&mut p, at(2), n(1), lease(4, 110)),
        Err(LeaseRefusal::Released)
    );
    assert_eq!(heard(&mut p, at(2), n(1), lease(4, 121)), Ok(()));
}

/// Forged releases with the highest possible numbers must not block later leases.
#[test]
fn release_needs_the_grantee_and_its_term() {
    let (leader, evil) = (n(1), n(2));
    let highest = Lease {
        term: u64::MAX,
        sent: Instant(u64::MAX),
    };
    let mut p = VoterGrant::fresh(P);
    p.note_term(5);
    p.on_lease(at(0), leader, lease(5, 100)).unwrap();
    for (from, release) in [
        (evil, highest),
        (evil, lease(5, 200)),
        (leader, highest),
        (leader, lease(6, 200)),
        (leader, lease(4, 200)),
    ] {
        assert_eq!(p.on_release(from, release), ReleaseOutcome::Refused);
        assert_eq!(p.granted_to(at(1)), Some(leader), "{release:?}");
    }
    // The refused releases have no effect.
    assert_eq!(p.on_lease(at(2), leader, lease(5, 101)), Ok(()));
    assert_eq!(p.on_release(leader, lease(5, 102)), ReleaseOutcome::Ended);
    assert_eq!(p.on_release(evil, highest), ReleaseOutcome::Refused);
    p.note_term(6);
    assert_eq!(p.on_lease(at(3), n(3), lease(6, 1)), Ok(()));
}

/// A leader can at most void its own `Lease` messages of that term.
#[test]
fn future_release_affects_only_its_sender() {
    let mut p = VoterGrant::fresh(P);
    p.note_term(5);
    p.on_lease(at(0), n(1), lease(5, 100)).unwrap();
    let far = Lease {
        term: 5,
        sent: Instant(u64::MAX),
    };
    assert_eq!(p.on_release(n(1), far), ReleaseOutcome::Ended);
    assert_eq!(
        p.on_lease(at(1), n(1), lease(5, 120)),
        Err(LeaseRefusal::Released)
    );
    p.note_term(6);
    assert_eq!(p.on_lease(at(2), n(2), lease(6, 1)), Ok(()));
}

/// A delayed `Release` arrives after its leader resumed. The grant for the later `Lease` stands.
#[test]
fn release_overtaken_by_a_later_lease_has_no_effect() {
    let mut p = VoterGrant::fresh(P);
    p.note_term(4);
    p.on_lease(at(0), n(1), lease(4, 100)).unwrap();
    p.on_lease(at(10), n(1), lease(4, 130)).unwrap();
    // A reordered `Lease` does not replace the newer one.
    p.on_lease(at(11), n(1), lease(4, 110)).unwrap();
    assert_eq!(p.on_release(n(1), lease(4, 120)), ReleaseOutcome::Late);
    assert_eq!(p.granted_to(at(12)), Some(n(1)));
    assert_eq!(p.vote_in(at(12), n(2), 5, Ballot::Vote), Refuse);
    assert_eq!(p.on_release(n(1), lease(4, 140)), ReleaseOutcome::Ended);
    assert_eq!(
        p.on_release(n(1), lease(4, 140)),
        ReleaseOutcome::Late,
        "said twice"
    );
}

/// A voter learns a leader's term from the election or its entries, so an unknown term has no
/// leader.
#[test]
fn lease_of_an_unknown_term_is_refused() {
    let mut p = VoterGrant::fresh(P);
    p.note_term(5);
    for term in [6, u64::MAX] {
        assert_eq!(
            p.on_lease(at(0), n(2), lease(term, 0)),
            Err(LeaseRefusal::UnknownTerm(5))
        );
    }
    assert_eq!(p.granted_to(at(1)), None);
    assert_eq!(p.on_lease(at(1), n(1), lease(5, 0)), Ok(()));
}

#[test]
fn release_of_an_older_term_has_no_effect() {
    let mut p = VoterGrant::fresh(P);
    heard(&mut p, at(0), n(1), lease(5, 0)).unwrap();
    p.on_release(n(1), lease(4, 50));
    assert_eq!(p.granted_to(at(1)), Some(n(1)));
}

#[test]
fn lease_counts_from_send_time_and_needs_every_majority() {
    let (a, b, c) = (n(1), n(2), n(3));
    let set = |ids: &[NodeId]| ids.iter().copied().collect::<BTreeSet<_>>();
    let joint = vec![set(&[a, b, c]), set(&[c])];
    let mut h = LeaseGrants::new(3);
    h.on_acknowledged(a, lease(3, 100), P);
    assert_eq!(h.until(&vec![set(&[a, b, c])]), None);
    h.on_acknowledged(b, lease(3, 80), P);
    h.on_acknowledged(b, lease(3, 60), P); // a late reply does not replace the newer one
    assert_eq!(h.until(&vec![set(&[a, b, c])]), Some(at(380)));
    assert_eq!(h.until(&joint), None, "joint: both majorities");
    h.on_acknowledged(c, lease(2, 500), P);
    assert_eq!(h.until(&joint), None, "another term does not count");
    h.on_acknowledged(c, lease(3, 90), P);
    assert_eq!(h.until(&joint), Some(at(390)));
    h.release();
    h.on_acknowledged(a, lease(3, 900), P);
    assert_eq!(h.until(&vec![set(&[a])]), None);
}

#[test]
fn resumed_lease_ignores_released_grants() {
    let (a, b) = (n(1), n(2));
    let both = vec![[a, b].into()];
    let mut h = LeaseGrants::resumed(3, at(100));
    for voter in [a, b] {
        h.on_acknowledged(voter, lease(3, 100), P); // late: the voter has since received the release
    }
    assert_eq!(h.until(&both), None);
    for voter in [a, b] {
        h.on_acknowledged(voter, lease(3, 101), P);
    }
    assert_eq!(h.until(&both), Some(at(401)));
}

#[test]
fn voter_in_a_later_term_refuses_the_old_leader() {
    let mut p = VoterGrant::fresh(P);
    heard(&mut p, at(0), n(1), lease(4, 0)).unwrap();
    p.note_term(5); // elected itself
    assert_eq!(
        heard(&mut p, at(1), n(1), lease(4, 1)),
        Err(LeaseRefusal::LaterTerm(5))
    );
    assert_eq!(p.granted_to(at(1)), Some(n(1)), "the grant stands");
}

#[test]
fn half_of_an_even_membership_is_no_quorum() {
    let mut h = LeaseGrants::new(1);
    h.on_acknowledged(n(1), lease(1, 5), P);
    assert_eq!(h.until(&vec![[n(1), n(2)].into()]), None);
    assert_eq!(h.until(&vec![]), None);
    assert_eq!(h.until(&vec![BTreeSet::new()]), None);
}
