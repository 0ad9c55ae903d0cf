//! Finds the sections that each proxy depends on, and removes the proxies that are left out.

use super::omitted::tracked_backend;
use crate::findings::{Ledger, LineId};
use crate::haproxy::proxy::Proxy;
use std::collections::BTreeMap;

pub(super) fn retain_selected(proxies: &mut Vec<Proxy<'_>>, ledger: &mut Ledger) {
    let by_name = |has: fn(&Proxy<'_>) -> bool| -> BTreeMap<&str, LineId> {
        proxies
            .iter()
            .filter(|p| has(p))
            .map(|p| (p.name, p.at))
            .collect()
    };
    let (backends, tables) = (by_name(|p| p.is_backend), by_name(|p| p.table.is_some()));
    for p in proxies.iter().filter(|p| !p.is_disabled) {
        let targets = p.targets().map(|(name, _)| backends.get(name));
        let tracked = p.servers.iter().filter_map(tracked_backend);
        let tracked = tracked.map(|name| backends.get(name.as_str()));
        let named_tables = p
            .tracks
            .iter()
            .map(|track| track.table)
            .chain(p.stick.iter().map(|s| s.table));
        let named_tables = named_tables.map(|name| tables.get(name?));
        for used in targets.chain(tracked).chain(named_tables).flatten() {
            ledger.outline.link(p.at, *used);
        }
    }
    ledger.select();
    proxies.retain(|p| !ledger.outline.is_left_out(p.at));
}
