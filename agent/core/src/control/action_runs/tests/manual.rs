//! Tests of manual runs.

use super::*;
use crate::model::AdminState;
use crate::state::command::AdminTarget;
use crate::state::incidents::ManualRun;
use crate::testing::set_admin;

fn wanted(site: &mut Site, action: &str) -> u64 {
    let node = node(2);
    let action = action.to_owned();
    let order = IncidentCommand::Run {
        manual: ManualRun { node, action },
        interrupts: None,
    };
    match site.order(order) {
        Ok(crate::state::command::Outcome::Incident(number)) => number,
        other => panic!("{other:?}"),
    }
}

#[test]
fn manual_run_runs_once_and_its_result_is_retained() {
    for (how, stands) in [
        (RunOutcome::Done, IncidentState::Done),
        (RunOutcome::Failed, IncidentState::Failed),
        (RunOutcome::NotBegun, IncidentState::Failed),
    ] {
        let mut site = site(triggers());
        site.idempotent = true;
        let number = wanted(&mut site, "purge");
        let run = site.one(how);
        assert_eq!((run.number, run.action.as_str()), (number, "purge"));
        assert_eq!(site.begun[0].0, node(2));
        let seen = ["HA_EVENT", "HA_NODE", "HA_STEP"].map(|name| variable(&run, name));
        assert_eq!(seen, ["ordered", "node-2", "do"]);
        assert_eq!(
            (site.incident().stands, site.incident().result.as_str()),
            (stands, "exit 0")
        );
        site.later(500);
        assert!(site.is_quiet(), "once");
        let retry = site.order(IncidentCommand::Retry { number });
        assert_eq!(retry, Err(Rejection::IncidentMoved(number)));
        site.later(100);
        site.lead();
        assert!(site.state.facts.incidents.open.is_empty());
        let mut events = site.state.facts.events.kept();
        assert!(events.all(|e| e.what.kind() != "action-failed"));
    }
}

#[test]
fn manual_run_is_never_deferred_or_moved() {
    let mut site = site(triggers());
    site.silent.insert(node(2));
    wanted(&mut site, "purge");
    assert!(site.is_quiet());
    let unknown = wanted(&mut site, "no-such-action");
    site.later(10);
    site.silent.clear();
    site.lead();
    site.lead();
    assert!(site.run().is_empty() && site.incident().stands == IncidentState::Dropped);
    assert!(site.incident().result.contains("node-2 does not offer it"));
    // The agent is killed during the run, so the user must check the outcome.
    wanted(&mut site, "purge");
    site.lead();
    assert_eq!(site.run().len(), 1);
    site.start(2);
    site.lead();
    assert_eq!(site.incident().stands, IncidentState::Unknown);
    site.later(500);
    assert!(site.is_quiet());
    let (other, ticket) = (node(1), RunTicket { life: 1, age: 0 });
    let offer = ActionOffer {
        is_service: false,
        idempotent: true,
        timeout: Duration::ZERO,
    };
    wanted(&mut site, "purge");
    let begin = IncidentCommand::Begin {
        number: unknown + 2,
        node: other,
        ticket,
        offer,
    };
    assert!(site.order(begin).is_err(), "it is wanted on another node");
}

#[test]
fn interrupting_run_is_rejected_like_a_drain() {
    let mut site = site(triggers());
    let restart = |lock: &str| IncidentCommand::Run {
        manual: ManualRun {
            node: node(2),
            action: "restart".into(),
        },
        interrupts: Some(lock.into()),
    };
    let out = set_admin(AdminTarget::Node(node(3)), AdminState::Drain, false);
    site.order(restart("")).unwrap();
    site.apply(out).unwrap();
    let refused = site.order(restart(""));
    assert!(
        matches!(refused, Err(Rejection::OtherNodeOut { .. })),
        "{refused:?}"
    );
    wanted(&mut site, "look");
}

#[test]
fn manual_runs_are_independent_and_cancellable() {
    let mut site = site(triggers());
    wanted(&mut site, "purge");
    wanted(&mut site, "route");
    site.lead();
    assert_eq!(site.run().len(), 2);
    let number = wanted(&mut site, "purge");
    site.order(IncidentCommand::Forget { number }).unwrap();
    assert_eq!(site.incident().stands, IncidentState::Dropped);
    assert!(site.incident().result.contains("not to be run"));
}

#[test]
fn finished_manual_runs_are_evicted_first() {
    let mut site = site(triggers());
    wanted(&mut site, "purge");
    site.one(RunOutcome::Done);
    (2..300).for_each(|epoch| site.holds(1, epoch));
    let open = &site.state.facts.incidents.open;
    assert_eq!(open.len(), INCIDENTS_MAX);
    assert!(open.values().all(|i| i.manual.is_none()));
}
