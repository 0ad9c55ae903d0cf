//! Leaves out the sections that carry no service, and records the lines of the others.

use crate::findings::Ledger;
use crate::haproxy::keywords::MONITOR_REMEDY;
use crate::haproxy::page::WEB_UI;
use crate::haproxy::proxy::Proxy;
use crate::haproxy::routing::UNDEFINED_REMEDY;
use crate::haproxy::server::{Server, ServerHost};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the sections to convert. An exported file keeps its unused backends in any case.
pub(super) fn keep_services<'a>(
    mut proxies: Vec<Proxy<'a>>,
    is_export: bool,
    ledger: &mut Ledger,
) -> Vec<Proxy<'a>> {
    refuse_unknown_targets(&proxies, ledger);
    let pages = proxies
        .iter()
        .filter(|p| p.is_backend && is_page(p, &BTreeSet::new()));
    let pages: BTreeSet<&str> = pages.map(|p| p.name).collect();
    let mut used: BTreeSet<String> = BTreeSet::new();
    for p in proxies.iter().filter(|p| !p.is_disabled) {
        used.extend(p.targets().map(|(name, _)| name.to_owned()));
        used.extend(p.servers.iter().filter_map(tracked_backend));
    }
    proxies.retain(|p| {
        let listens = p.listens || p.annotation.get("listeners").is_some();
        let is_unused = !listens && p.table.is_none() && !(p.is_backend && used.contains(p.name));
        let why = if p.is_disabled {
            ledger.omit(p.at, "the section is `disabled`");
            None
        } else if is_page(p, &pages) {
            let port = p.binds.iter().flat_map(|b| &b.addresses).next();
            p.page.suggest(port.map(|(_, (port, _))| *port), ledger);
            if p.page.has_monitor {
                let message = "the section is omitted, so its port no longer answers `monitor-uri`";
                ledger.advise(p.at, message, MONITOR_REMEDY);
            }
            Some(WEB_UI)
        } else if is_unused && !is_export && (!p.is_backend || is_unsupported(p)) {
            ledger.note(p.at, "the section is omitted, because no client reaches it");
            None
        } else {
            ledger.enter(Some(p.at));
            record(p, ledger);
            ledger.enter(None);
            return true;
        };
        for (at, verdict) in &p.verdicts {
            verdict.record_errors(ledger);
            match why {
                Some(why) if *at > p.at => ledger.inert(*at, why),
                None if *at > p.at => ledger.part_of(*at, p.at),
                _ => {}
            }
        }
        false
    });
    proxies
}

fn record(p: &Proxy<'_>, ledger: &mut Ledger) {
    p.verdicts
        .iter()
        .for_each(|(_, verdict)| verdict.record(ledger));
    p.replaced
        .iter()
        .for_each(|(old, new)| ledger.replaced(*old, *new));
    p.page.suggest(None, ledger);
    if p.page.has_stats && p.http {
        ledger.note(
            p.at,
            "requests for the stats page or the metrics go to the servers",
        );
    }
}

/// Whether HAProxy answers all requests itself, in this section or in one of `pages`.
fn is_page(p: &Proxy<'_>, pages: &BTreeSet<&str>) -> bool {
    let answers = p.page.has_stats || p.page.has_monitor || p.targets().next().is_some();
    let has_servers = !p.servers.is_empty() || p.lost_servers;
    answers
        && !has_servers
        && !p.page.has_other_answers
        && p.table.is_none()
        && p.targets().all(|(name, _)| pages.contains(name))
}

fn is_unsupported(p: &Proxy<'_>) -> bool {
    let is_local = |s: &Server| matches!(s.address, ServerHost::Ip(ip) if ip.is_loopback());
    p.verdicts.iter().any(|(_, verdict)| verdict.is_refused()) || p.servers.iter().any(is_local)
}

pub(super) fn tracked_backend(server: &Server) -> Option<String> {
    let (backend, _) = server.options.text("track")?.split_once('/')?;
    Some(backend.to_owned())
}

/// HAProxy checks these names even in rules that no client reaches.
fn refuse_unknown_targets(proxies: &[Proxy<'_>], ledger: &mut Ledger) {
    let backends = proxies.iter().filter(|p| p.is_backend);
    let backends: BTreeMap<&str, &Proxy<'_>> = backends.map(|p| (p.name, p)).collect();
    for p in proxies.iter().filter(|p| !p.is_disabled) {
        for (name, at) in p.targets().filter(|(name, _)| !name.contains('%')) {
            let (message, remedy) = match backends.get(name) {
                None => ("is not defined", UNDEFINED_REMEDY),
                Some(back) if back.at == p.at => ("is this section itself", "remove the line"),
                Some(back) if p.http && !back.http => (
                    "is in mode tcp, which HAProxy rejects behind mode http",
                    "use the same mode in both sections",
                ),
                Some(_) => continue,
            };
            ledger.refuse(at, format!("backend {name} {message}"), remedy);
        }
    }
}
