//! Lists the blocks of keepalived.conf that can be selected, and removes those that are left out.

use super::parser::Entry;
use crate::findings::{Ledger, LineId};
use crate::outline::Role;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn retain_selected(entries: &mut Vec<Entry>, ledger: &mut Ledger) {
    describe(entries, ledger);
    ledger.select();
    let is_left_out = |e: &Entry| e.at.is_some_and(|at| ledger.outline.is_left_out(at));
    let (left_out, kept): (Vec<Entry>, _) =
        std::mem::take(entries).into_iter().partition(is_left_out);
    *entries = kept;
    let instances = || left_out.iter().filter(|e| e.word(0) == "vrrp_instance");
    for instance in instances() {
        let lists = instance
            .children()
            .iter()
            .filter(|e| e.word(0).starts_with("virtual_ipaddress"));
        for entry in lists.flat_map(Entry::children) {
            let address = entry.word(0).split('/').next().and_then(|a| a.parse().ok());
            ledger.left_out_addresses.extend(entry.at.zip(address));
        }
    }
    let names: BTreeSet<&str> = instances().map(|e| e.word(1)).collect();
    let groups = entries
        .iter_mut()
        .filter(|e| e.word(0) == "vrrp_sync_group");
    let lists = groups.flat_map(|group| group.block.iter_mut().flatten());
    for members in lists
        .filter(|e| e.word(0) == "group")
        .filter_map(|e| e.block.as_mut())
    {
        members.retain_mut(|line| {
            let before = line.words.len();
            line.words.retain(|name| !names.contains(name.as_str()));
            let Some(at) = line.at.filter(|_| line.words.len() < before) else {
                return true;
            };
            ledger.note(
                at,
                "an instance that is left out no longer moves with its group",
            );
            !line.words.is_empty()
        });
    }
}

fn describe(entries: &[Entry], ledger: &mut Ledger) {
    let blocks = || entries.iter().filter_map(|entry| Some((entry, entry.at?)));
    // Repeated definitions form a chain, so that a reference to the latest one reaches them all.
    let mut named: BTreeMap<(&str, &str), LineId> = BTreeMap::new();
    for (entry, at) in blocks() {
        let (keyword, name) = (entry.word(0), entry.word(1));
        let lines = (at, last_line(entry).unwrap_or(at));
        let (role, referrer) = match keyword {
            "virtual_server" => {
                ledger
                    .outline
                    .add(keyword, &service_name(entry), Role::Service, lines);
                continue;
            }
            "vrrp_instance" => (Role::Instance, "group"),
            "vrrp_sync_group" => (Role::Part, keyword),
            "virtual_server_group" => (Role::Part, "virtual_server"),
            "vrrp_script" => (Role::Part, "track_script"),
            "vrrp_track_process" => (Role::Part, "track_process"),
            "track_file" | "vrrp_track_file" => (Role::Part, "track_file"),
            "bfd_instance" => (Role::Part, "track_bfd"),
            _ => continue,
        };
        ledger.outline.add(keyword, name, role, lines);
        if let Some(earlier) = named.insert((referrer, name), at) {
            ledger.outline.link(at, earlier);
        }
    }
    for (entry, at) in blocks() {
        if let Some(group) = named
            .get(&(entry.word(0), entry.word(2)))
            .filter(|_| entry.word(1) == "group")
        {
            ledger.outline.link(at, *group);
        }
        for list in entry.children() {
            let words = list.children().iter().flat_map(|line| &line.words);
            for other in words.filter_map(|name| named.get(&(list.word(0), name.as_str()))) {
                match list.word(0) {
                    // An instance follows the checks of its group.
                    "group" => ledger.outline.link(*other, at),
                    _ => ledger.outline.link(at, *other),
                }
            }
        }
    }
}

fn last_line(entry: &Entry) -> Option<LineId> {
    entry.children().last().and_then(last_line).max(entry.at)
}

/// `10.0.0.100:80`, `[fd00::1]:53/udp`, `group:NAME` or `fwmark:1`.
fn service_name(entry: &Entry) -> String {
    let protocol = entry.children().iter().rfind(|e| e.word(0) == "protocol");
    let is_udp = protocol.is_some_and(|e| e.word(1).eq_ignore_ascii_case("udp"));
    let suffix = if is_udp { "/udp" } else { "" };
    match (entry.word(1), entry.word(2)) {
        (address, port) if address.contains(':') => format!("[{address}]:{port}{suffix}"),
        (address, port) => format!("{address}:{port}{suffix}"),
    }
}
