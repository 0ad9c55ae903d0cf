//! Gives clients to warming servers while nothing else is usable.
//!
//! Every node follows this from the replicated health, so that a new VIP owner knows which warming
//! servers already have clients.

use crate::base::id::ServerId;
use crate::model::AdminState;
use crate::routing::spill_over::spills_over;
use crate::routing::view::Routes;
use crate::state::overlay::{EarlyService, Liveness, Overlay};
use crate::state::{Facts, server_status};
use std::collections::BTreeMap;

/// Returns the next value of `overlay.early`.
pub fn update(facts: &Facts, mut overlay: Overlay) -> BTreeMap<ServerId, EarlyService> {
    let before = std::mem::take(&mut overlay.early);
    let warming = Vec::from_iter(overlay.last_resorts(facts));
    if warming.is_empty() {
        return BTreeMap::new();
    }
    let mut after_warm_up = overlay.clone();
    after_warm_up
        .health
        .extend(warming.into_iter().map(|id| (id, true)));
    let is_usable = |overlay: &Overlay, id| {
        server_status::of_id(facts, overlay, id)
            .is_some_and(|s| s.up && s.admin != AdminState::Maintenance)
    };
    // This includes a server that tracks a warming one, and excludes one that is forced down.
    let only_warms = |id: &ServerId| !is_usable(&overlay, *id) && is_usable(&after_warm_up, *id);

    let kept = before.into_keys().filter(only_warms);
    let mut next = Overlay {
        early: kept.map(|id| (id, EarlyService::StickyClients)).collect(),
        ..overlay.clone()
    };
    // A server that is past its deadline serves nobody, although its checks have yet to fail.
    let mut overdue = overlay.findings.stopped.clone();
    for (id, liveness) in &overlay.findings.liveness {
        overdue.extend((*liveness == Liveness::Overdue).then_some(id));
    }
    next.health.extend(overdue.iter().map(|id| (*id, false)));
    let routes = Routes::from_facts(facts, &next);
    for (view, backend) in routes.backends.iter().zip(&facts.config.backends) {
        if view.places(|_| false).is_empty()
            && facts.routes_each_client(backend)
            && !spills_over(facts, &routes, &view.name)
        {
            let needed = view
                .servers
                .iter()
                .map(|s| s.id)
                .filter(|id| only_warms(id) && !overdue.contains(id));
            next.early
                .extend(needed.map(|id| (id, EarlyService::AllClients)));
        }
    }
    next.early
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::check::CheckKind;
    use crate::model::{Balance, ClusterConfig, Group, GroupMember};
    use crate::testing::*;

    /// The state of the first server after each step, in which every server is (u)p, (w)arming,
    /// (o)verdue or (d)own. The third server is in another backend.
    fn states(change: fn(&mut ClusterConfig), steps: &str) -> Vec<String> {
        let mut config = config(vec![
            backend("a", vec![server(1), server(2)]),
            backend("b", vec![server(3)]),
        ]);
        config
            .backends
            .iter_mut()
            .for_each(|b| b.check = Some(check(CheckKind::Icmp)));
        config.frontends = vec![frontend("f", "a", 515)];
        change(&mut config);
        let facts = apply(&mut three_members(), configure(config));
        let mut overlay = Overlay::default();
        let step = |step: &str| {
            let servers = || (1..).map(ServerId).zip(step.chars());
            overlay.health = servers()
                .map(|(id, state)| (id, matches!(state, 'u' | 'o')))
                .collect();
            overlay.findings.stopped = servers()
                .filter(|(_, state)| *state == 'o')
                .map(|(id, _)| id)
                .collect();
            overlay.warming = servers()
                .filter(|(_, state)| *state == 'w')
                .map(|(id, _)| id)
                .collect();
            overlay.early = update(&facts, overlay.clone());
            server_status::of_id(&facts, &overlay, ServerId(1))
                .unwrap()
                .status_text(None)
        };
        steps.split(' ').map(step).collect()
    }

    #[test]
    fn a_warming_server_takes_clients_if_it_must_and_then_keeps_them() {
        assert_eq!(
            states(|_| (), "wuu wwu wuu wdu duu wuu uuu"),
            [
                "DOWN",
                "UP (warmup)",
                "DRAIN (warmup)",
                "UP (warmup)",
                "DOWN",
                "DOWN",
                "UP"
            ]
        );
    }

    #[test]
    fn an_overdue_server_does_not_keep_a_warming_one_out() {
        assert_eq!(
            states(|_| (), "wuu wou wuu"),
            ["DOWN", "UP (warmup)", "DRAIN (warmup)"]
        );
    }

    #[test]
    fn backup_servers_and_group_members_come_first() {
        assert_eq!(
            states(|c| c.backends[0].servers[1].backup = true, "wud"),
            ["DOWN"]
        );
        let group = |c: &mut ClusterConfig| {
            let member = |name: &str| GroupMember {
                backend: name.into(),
                ..GroupMember::default()
            };
            c.groups = vec![Group {
                name: "g".into(),
                members: ["a", "b"].map(member).into(),
                ..Group::default()
            }];
            c.frontends[0].backend = "g".into();
        };
        assert_eq!(states(group, "wdu wdd"), ["DOWN", "UP (warmup)"]);
    }

    #[test]
    fn active_passive_backends_have_no_last_resort() {
        assert_eq!(
            states(|c| c.backends[0].balance = Balance::ActivePassive, "wdd"),
            ["DOWN"]
        );
    }
}
