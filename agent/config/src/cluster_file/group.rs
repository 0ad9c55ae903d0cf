//! `[[group]]`: backends that share clients and one sticky session table.

use super::KnownNames;
use super::backend::{BACKENDS_MAX, RawBackend};
use super::frontend::RawFrontend;
use crate::bounded_list::BoundedList;
use crate::problems::Checker;
use crate::units::ConfigDuration;
use crate::values::RawNetworks;
use ha_core::base::network::Network;
use ha_core::model::{Backend, Group, GroupBalance, GroupMember, Persistence};
use serde::Deserialize;
use std::collections::BTreeMap;
use toml::Spanned;

pub(crate) const GROUPS_MAX: usize = 256;
const WEIGHT_MAX: u16 = 256;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawGroup {
    /// Unique among groups and backends.
    pub name: Spanned<String>,
    /// A new client gets a member in turn (`"roundrobin"`), the first usable one (`"priority"`), or
    /// one by its network (`"geo"`). Default: `"roundrobin"`.
    pub balance: Option<Spanned<String>>,
    /// How long a recovered member must be usable before it gets new clients. Default: `"1m"`.
    pub hold_down: Option<Spanned<ConfigDuration>>,
    /// One or more members, in order of priority.
    #[serde(default)]
    pub member: BoundedList<RawMember, BACKENDS_MAX>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawMember {
    /// Name of a backend. Each can appear once.
    pub backend: Spanned<String>,
    /// With `"geo"`, the networks that this member serves. The longest matching prefix wins.
    /// Default: all others.
    pub clients: Option<Spanned<RawNetworks>>,
    /// Weight for `"roundrobin"`, 1 to 256. Default: `1`.
    pub weight: Option<Spanned<u16>>,
}

pub(crate) fn parse(checker: &mut Checker<'_>, g: &RawGroup, known: &KnownNames<'_>) -> Group {
    let default = Group::default();
    let name = g.name.get_ref();
    let at = g.name.span().start;
    if known.is_backend(name) {
        let remedy = "rename the group: backends and groups share one namespace";
        let found = format!("{name:?}, which is a backend");
        checker.problem(at, "group.name", found, remedy);
    }
    if g.member.is_empty() {
        let remedy = "add a [[group.member]] table with `backend = \"..\"`";
        checker.problem(
            at,
            "group.member",
            format!("no members in group {name}"),
            remedy,
        );
    }
    let words = GroupBalance::ALL.map(|b| (b.word(), b));
    let found = g.balance.as_ref();
    let balance = checker.choice("group.balance", found, &words, default.balance);
    let mut homes = BTreeMap::new();
    let mut seen = BTreeMap::new();
    let members = g.member.iter().map(|m| {
        let backend = m.backend.get_ref();
        if seen.insert(backend.as_str(), ()).is_some() {
            let found = format!("{backend:?} twice in group {name}");
            let remedy = "list each backend of a group once";
            checker.problem(
                m.backend.span().start,
                "group.member.backend",
                found,
                remedy,
            );
        }
        parse_member(checker, m, balance, known, &mut homes)
    });
    let members = members.collect();
    Group {
        name: name.clone(),
        balance,
        hold_down: g
            .hold_down
            .as_ref()
            .map_or(default.hold_down, |h| h.get_ref().0),
        members,
    }
}

fn parse_member(
    checker: &mut Checker<'_>,
    m: &RawMember,
    balance: GroupBalance,
    known: &KnownNames<'_>,
    homes: &mut BTreeMap<Network, String>,
) -> GroupMember {
    let backend = m.backend.get_ref();
    known.require_backend(checker, "group.member.backend", &m.backend);
    let clients = checker.optional_networks("group.member.clients", m.clients.as_ref());
    if let Some(at) = m.clients.as_ref().map(|c| c.span().start) {
        if balance != GroupBalance::Geo {
            let found = format!("networks in a group with balance {:?}", balance.word());
            let remedy = "set `balance = \"geo\"` in the group, or remove `clients`";
            checker.problem(at, "group.member.clients", found, remedy);
        }
        for network in &clients {
            if let Some(other) = homes.insert(*network, backend.clone())
                && other != *backend
            {
                let found = format!("{network}, which is already assigned to {other}");
                let remedy = "assign each network to one member; where networks overlap, the longest prefix wins";
                checker.problem(at, "group.member.clients", found, remedy);
            }
        }
    }
    let weight = m
        .weight
        .as_ref()
        .map_or(GroupMember::default().weight, |w| {
            let (at, weight) = (w.span().start, *w.get_ref());
            if !(1..=WEIGHT_MAX).contains(&weight) {
                let remedy = format!("use 1 to {WEIGHT_MAX}");
                checker.problem(at, "group.member.weight", weight, remedy);
            } else if balance != GroupBalance::RoundRobin {
                let found = format!("a weight in a group with balance {:?}", balance.word());
                let remedy = "set `balance = \"roundrobin\"` in the group, or remove `weight`";
                checker.problem(at, "group.member.weight", found, remedy);
            }
            weight
        });
    GroupMember {
        backend: backend.clone(),
        clients,
        weight,
    }
}

/// A frontend that uses a member directly could not follow a client's sticky session to a
/// server of another member.
pub(crate) fn check_direct_member_use(
    checker: &mut Checker<'_>,
    raw: &[RawFrontend],
    groups: &[Group],
    backends: &[Backend],
) {
    let binds = |name: &str| {
        let backend = backends.iter().find(|b| b.name == name);
        backend.is_some_and(|b| b.persistence.is_some())
    };
    for f in raw {
        let name = f.backend.get_ref();
        let is_member = |g: &&Group| g.members.iter().any(|m| m.backend == *name);
        if let Some(group) = groups.iter().find(is_member).filter(|_| binds(name)) {
            let found = format!("{name:?}, which is a member of group {}", group.name);
            let remedy = format!(
                "use the group, \"{}\", or a separate backend with the same servers: sticky sessions span the whole group",
                group.name
            );
            checker.problem(f.backend.span().start, "frontend.backend", found, remedy);
        }
    }
}

/// Members of a group must share one sticky session table, which by default has the group's
/// name.
pub(crate) fn share_tables(
    checker: &mut Checker<'_>,
    (raw_groups, groups): (&[RawGroup], &[Group]),
    (raw_backends, backends): (&[RawBackend], &mut [Backend]),
) {
    let names_one = |raw: &RawBackend| {
        let persistence = raw.persistence.as_ref();
        persistence.is_some_and(|p| p.get_ref().table.is_some())
    };
    for (raw, backend) in raw_backends.iter().zip(backends.iter_mut()) {
        let is_in = |g: &&Group| g.members.iter().any(|m| m.backend == backend.name);
        let group = groups.iter().find(is_in);
        if let (Some(group), Some(persistence)) = (group, &mut backend.persistence)
            && !names_one(raw)
        {
            persistence.table.clone_from(&group.name);
        }
    }
    for (raw, group) in raw_groups.iter().zip(groups) {
        let of = |m: &GroupMember| backends.iter().find(|b| b.name == m.backend);
        let members: Vec<&Backend> = group.members.iter().filter_map(of).collect();
        let Some((first, others)) = members.split_first() else {
            continue;
        };
        let other = others
            .iter()
            .find(|b| !share_table(&first.persistence, &b.persistence));
        if let Some(other) = other {
            checker.problem(
                raw.name.span().start,
                "group.member",
                format!(
                    "{} and {}, which do not share a sticky session table",
                    first.name, other.name
                ),
                "give all members of a group `persistence` with the same `table`, `mask` and `mask6`, or remove it from all",
            );
        }
    }
}

fn share_table(one: &Option<Persistence>, other: &Option<Persistence>) -> bool {
    let key = |p: &Persistence| (p.table.clone(), p.mask_v4, p.mask_v6);
    one.as_ref().map(key) == other.as_ref().map(key)
}

#[cfg(test)]
mod tests {
    use crate::parse_cluster;
    use ha_core::model::{ClusterConfig, GroupBalance};
    use std::time::Duration;

    fn backend(name: &str, persistence: &str) -> String {
        format!(
            "[[backend]]\nname = \"{name}\"\n{persistence}\n[[backend.server]]\nname = \"s\"\naddress = \"10.0.0.1\"\n"
        )
    }

    fn parsed(backends: &str, group: &str) -> Result<ClusterConfig, String> {
        let text = format!(
            "[[virtual_ip]]\nname = \"print\"\naddress = \"10.0.0.100/24\"\n\
             [[frontend]]\nname = \"f\"\nvirtual_ip = \"print\"\nlisteners = [443]\nbackend = \"centres\"\n\
             {backends}[[group]]\nname = \"centres\"\n{group}\n"
        );
        let parsed = parse_cluster("c", &text).map(|file| file.config);
        parsed.map_err(|problems| problems.to_string())
    }

    fn two(group: &str) -> Result<ClusterConfig, String> {
        let persistence = "persistence = {}";
        let backends = backend("europe", persistence) + &backend("america", persistence);
        parsed(&backends, group)
    }

    #[test]
    fn members_are_ordered_and_share_sticky_sessions() {
        let group = "balance = \"geo\"\nhold_down = \"2m\"\nmember = [{ backend = \"europe\", clients = [\"10.1.0.0/16\", \"10.2.3.4\"] }, { backend = \"america\" }]";
        let config = two(group).unwrap();
        let found = &config.groups[0];
        assert_eq!(
            (found.balance, found.hold_down),
            (GroupBalance::Geo, Duration::from_secs(120))
        );
        assert_eq!(found.members[0].clients.len(), 2);
        assert!(found.members[1].clients.is_empty());
        let tables = config.backends.iter();
        let tables: Vec<_> = tables
            .map(|b| b.persistence.clone().unwrap().table)
            .collect();
        assert_eq!(tables, ["centres", "centres"]);
        let default =
            two("member = [{ backend = \"europe\", weight = 3 }, { backend = \"america\" }]")
                .unwrap();
        assert_eq!(default.groups[0].balance, GroupBalance::RoundRobin);
        assert_eq!(default.groups[0].members[0].weight, 3);
        // `policy` is the older name of `balance`.
        two("policy = \"priority\"\nmember = [{ backend = \"europe\" }]").unwrap();
    }

    #[test]
    fn explicit_tables_are_kept_and_must_match() {
        let (mfp, other) = (
            "persistence = { table = \"mfp\" }",
            "persistence = { group = \"other\" }",
        );
        let member = "member = [{ backend = \"europe\" }, { backend = \"america\" }]";
        let both =
            |a: &str, b: &str| parsed(&(backend("europe", a) + &backend("america", b)), member);
        let config = both(mfp, mfp).unwrap();
        assert_eq!(
            config.backends[0].persistence.as_ref().unwrap().table,
            "mfp"
        );
        both("", "").unwrap();
        for (a, b) in [
            (mfp, other),
            (mfp, ""),
            ("persistence = {}", "persistence = { mask = 24 }"),
        ] {
            let found = both(a, b).unwrap_err();
            assert!(found.contains("europe and america"), "{a} {b}: {found}");
        }
    }

    #[test]
    fn invalid_groups_are_reported() {
        for (group, words) in [
            ("", ["group.member", "[[group.member]]"]),
            (
                "member = [{ backend = \"asia\" }]",
                ["\"asia\", which is not a backend", "europe"],
            ),
            (
                "member = [{ backend = \"centres\" }]",
                ["\"centres\", which is not a backend", "europe"],
            ),
            (
                "member = [{ backend = \"europe\" }, { backend = \"europe\" }]",
                ["twice", "once"],
            ),
            (
                "balance = \"random\"\nmember = [{ backend = \"europe\" }]",
                ["group.balance", "geo"],
            ),
            (
                "member = [{ backend = \"europe\", clients = \"10.0.0.0/8\" }]",
                ["roundrobin", "geo"],
            ),
            (
                "balance = \"geo\"\nmember = [{ backend = \"europe\", weight = 2 }]",
                ["geo", "roundrobin"],
            ),
            (
                "member = [{ backend = \"europe\", weight = 0 }]",
                ["group.member.weight", "1 to 256"],
            ),
            (
                "balance = \"geo\"\nmember = [{ backend = \"europe\", clients = \"10.0.0.0/8\" }, { backend = \"america\", clients = \"10.0.0.0/8\" }]",
                [
                    "10.0.0.0/8, which is already assigned to europe",
                    "one member",
                ],
            ),
            (
                "balance = \"geo\"\nmember = [{ backend = \"europe\", clients = \"10.0.0.1/8\" }]",
                ["10.0.0.1/8", "10.0.0.0/8"],
            ),
            ("members = []", ["members", "member"]),
        ] {
            let found = two(group).unwrap_err();
            for word in words {
                assert!(found.contains(word), "{group}: {found}");
            }
        }
        let (direct, member) = (
            "[[frontend]]\nname = \"d\"\nvirtual_ip = \"print\"\nlisteners = [80]\nbackend = \"europe\"\n",
            "member = [{ backend = \"europe\" }]",
        );
        let found = parsed(&(backend("europe", "persistence = {}") + direct), member);
        let found = found.unwrap_err();
        assert!(found.contains("a member of group centres"), "{found}");
        parsed(&(backend("europe", "") + direct), member).unwrap();
        let existing = backend("centres", "");
        let found = parsed(&existing, "member = [{ backend = \"centres\" }]").unwrap_err();
        assert!(found.contains("which is a backend"), "{found}");
    }
}
