//! The thread `ha-adapters`, which makes the slow calls: it reads the adapters, announces the VIPs
//! and looks for the machine behind a duplicate address.

use super::shared::Shared;
use crate::neighbours;
use crate::plan::{self, Placed, Plan};
use crate::stack::Binding;
use ha_core::base::sync::lock;
use ha_os::boot_now;
use ha_vip::probe::VIP_PROBE;
use ha_vip::{Vip, VipEvent};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

pub fn run(shared: &Shared) {
    let mut announcer = neighbours::Announcer::default();
    loop {
        let (now, mut state) = (boot_now(), lock(&shared.state));
        if state.is_stopping {
            return;
        }
        let must_announce = std::mem::take(&mut state.must_announce);
        let (vips, plan) = (state.vips.clone(), state.plan.clone().unwrap_or_default());
        let (usable, duplicates) = (
            state.outcome.usable.clone(),
            state.outcome.duplicates.clone(),
        );
        drop(state);
        let usable = select(&plan, &usable);
        if must_announce {
            announcer.restart(&*shared.stack, &usable, now);
        }
        announcer.step(&shared.stack, &usable, now);
        if let Some(vips) = vips {
            replan(shared, &vips, &plan);
        }
        report_claims(shared, &select(&plan, &duplicates));
        // The wait for a claim can consume a wake-up.
        if !lock(&shared.state).must_announce {
            std::thread::park_timeout(INTERVAL);
        }
    }
}

fn select(plan: &Plan, bindings: &BTreeSet<Binding>) -> Vec<Placed> {
    plan.placed
        .iter()
        .filter(|vip| bindings.contains(&vip.binding))
        .cloned()
        .collect()
}

fn replan(shared: &Shared, vips: &[Vip], old: &Plan) {
    // After an error, the VIPs that are still configured keep their adapters.
    let new = read_plan(shared, vips).unwrap_or_else(|error| {
        let mut kept = old.clone();
        kept.placed
            .retain(|placed| vips.iter().any(|vip| vip.address == placed.binding.address));
        if kept.placed.len() < vips.len() {
            kept.obstacles = vec![error.to_string()];
        }
        kept
    });
    let new = Arc::new(new);
    lock(&shared.state).plan = Some(new.clone());
    if *new == *old {
        return;
    }
    shared.fence.ring();
    let carriers = |plan: &Plan| -> BTreeSet<(String, bool)> {
        plan.placed
            .iter()
            .map(|vip| (vip.adapter.name.clone(), vip.adapter.carrier))
            .collect()
    };
    let before = carriers(old);
    for (interface, up) in carriers(&new) {
        if before.contains(&(interface.clone(), !up)) {
            shared.report(VipEvent::Carrier { interface, up });
        }
    }
}

fn read_plan(shared: &Shared, vips: &[Vip]) -> io::Result<Plan> {
    let (adapters, mut table) = (shared.stack.adapters()?, shared.stack.addresses()?);
    // An address that the agent has added remains its own, whatever Windows reports about it.
    let assigned = lock(&shared.state).assigned.clone();
    table.retain(|entry| !assigned.contains(&entry.binding));
    Ok(plan::plan(&shared.settings, vips, adapters, &table))
}

fn report_claims(shared: &Shared, duplicates: &[Placed]) {
    let claims = neighbours::claims(&shared.stack, duplicates, VIP_PROBE).unwrap_or_default();
    for &(address, mac) in &claims {
        shared.report(VipEvent::AddressConflict { address, mac });
    }
    // Windows may not ask for an address while it is in the table.
    if duplicates.is_empty() || !claims.is_empty() {
        lock(&shared.state).claims = claims;
    }
}
