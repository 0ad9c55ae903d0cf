//! Builds a frontend's `accept_proxy`, `allow`, `deny` and `limit`.

use super::Assembler;
use crate::haproxy::access::{Limit, RuleList, Stage, access_rules};
use crate::haproxy::acl::{Counter, Predicate};
use crate::haproxy::proxy::Proxy;
use crate::haproxy::routing::{BackendRoute, Target};
use crate::haproxy::rules::Track;
use crate::haproxy::stick::set_masks;
use crate::value::{Table, TableExt as _};
use ha_core::base::network::Network;
use ha_core::base::time::format_duration;
use std::time::Duration;

/// The limit of `cluster.toml` on the networks in `accept_proxy`.
const PROXIES_MAX: usize = 256;
const PERIODS: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(86_400);
/// The stages that a backend runs. The earlier ones belong to the listener.
const BACKEND_STAGES: [Stage; 2] = [Stage::Content, Stage::Http];

fn names(networks: &[Network]) -> Vec<String> {
    networks.iter().map(ToString::to_string).collect()
}

fn lists<'a>(p: &'a Proxy<'a>, stages: &[Stage]) -> Vec<RuleList<'a>> {
    let list = |stage: &Stage| RuleList {
        owner: p.name,
        acls: &p.acls,
        rules: p.rules.iter().filter(|rule| rule.stage == *stage).collect(),
    };
    stages.iter().map(list).collect()
}

impl<'a> Assembler<'a, '_> {
    /// Combines the access rules of a frontend and its backends.
    pub(super) fn access_rules(
        &mut self,
        p: &'a Proxy<'a>,
        route: &BackendRoute,
        backends: &[&'a Proxy<'a>],
        keys: &mut Table,
    ) {
        let mut all = lists(p, &[Stage::Connection]);
        if route.endpoints.iter().any(|endpoint| endpoint.accept_proxy) {
            self.accept_proxy(&std::mem::take(&mut all), route, keys);
        }
        all.extend(lists(p, &[Stage::Session, Stage::Content, Stage::Http]));
        let mut tracks: Vec<_> = p.tracks.iter().map(|track| (p.name, track)).collect();
        for back in backends.iter().filter(|b| b.at != p.at) {
            let own = back
                .tracks
                .iter()
                .filter(|t| BACKEND_STAGES.contains(&t.stage));
            tracks.extend(own.map(|track| (back.name, track)));
            let lists = lists(back, &BACKEND_STAGES);
            if matches!(route.to, Target::One(_)) {
                all.extend(lists);
                continue;
            }
            let own = access_rules(&lists, self.ledger);
            let restricts = own.allow.is_some() || !own.deny.is_empty() || !own.limits.is_empty();
            if let Some(rule) = lists
                .iter()
                .find_map(|l| l.rules.first())
                .filter(|_| restricts)
            {
                let message =
                    "access rules are not supported on one of several backends of a frontend";
                let remedy = "move the rules to the frontend if they may apply to all its clients";
                self.ledger.refuse(rule.at, message, remedy);
            }
        }
        let found = access_rules(&all, self.ledger);
        match &found.allow {
            Some(allow) if allow.is_empty() => {
                let message = "the access rules reject every client";
                self.ledger
                    .refuse(p.at, message, "fix the rules, or remove the section");
            }
            Some(allow) => keys.set("allow", names(allow)),
            None => {}
        }
        if !found.deny.is_empty() {
            keys.set("deny", names(&found.deny));
        }
        self.limits(&found.limits, &tracks, keys);
    }

    /// Converts the `connection` rules, which test the proxy instead of the client behind it.
    fn accept_proxy(&mut self, lists: &[RuleList<'a>], route: &BackendRoute, keys: &mut Table) {
        if let Some(endpoint) = route.endpoints.iter().find(|e| !e.accept_proxy) {
            let message =
                "this `bind` lacks `accept-proxy`, but another one in the frontend has it";
            self.ledger
                .refuse(endpoint.at, message, "split the frontend in two");
        }
        let peers = access_rules(lists, self.ledger);
        for limit in &peers.limits {
            let message =
                "this rule limits the proxy, and the agent can limit only the clients behind it";
            let remedy = "use `maxconn`, or `tcp-request session` rules to limit each client";
            self.ledger.refuse(limit.rule.at, message, remedy);
        }
        let (networks, at) = (peers.admitted(), route.endpoints[0].at);
        if !(1..=PROXIES_MAX).contains(&networks.len()) {
            let message =
                format!("the `connection` rules must admit 1 to {PROXIES_MAX} networks of proxies");
            return self.ledger.refuse(
                at,
                message,
                "list the trusted proxies with `reject unless { src .. }`",
            );
        }
        if peers.allow.is_none() {
            let message = "any client can forge its address with a PROXY header";
            let remedy = "list the trusted proxies: `accept_proxy = [\"10.0.0.5\"]`";
            self.ledger.advise(at, message, remedy);
        }
        keys.set("accept_proxy", names(&networks));
    }

    /// Accounts for the rules of a section, or of its listener, that no client passes through.
    pub(super) fn unreached_rules(&mut self, p: &Proxy<'a>, is_reached: bool) {
        let rules = p.rules.iter().map(|rule| (rule.at, rule.stage));
        for (at, stage) in rules.chain(p.tracks.iter().map(|track| (track.at, track.stage))) {
            if !is_reached || !BACKEND_STAGES.contains(&stage) {
                self.ledger.inert(at, "no client reaches this rule");
            }
        }
    }

    /// Converts the per-client limits on sessions and connection rate.
    fn limits(&mut self, limits: &[Limit<'a>], tracks: &[(&str, &Track<'a>)], keys: &mut Table) {
        for (_, track) in tracks {
            self.ledger.inert(track.at, "no rule uses these counters");
        }
        let mut found = Table::default();
        for limit in limits {
            match self.limit(limit, tracks, &mut found) {
                Ok(()) => self.ledger.note(
                    limit.rule.at,
                    "each frontend counts its own clients, and rejected connections do not count",
                ),
                Err((message, remedy)) => self.ledger.refuse(limit.rule.at, message, remedy),
            }
        }
        if !found.is_empty() {
            keys.set("limit", found);
        }
    }

    fn limit(
        &mut self,
        limit: &Limit<'a>,
        tracks: &[(&str, &Track<'a>)],
        found: &mut Table,
    ) -> Result<(), (&'static str, &'static str)> {
        const TRACK: &str =
            "put one unconditional `track-sc0 src` for the same table before the rule";
        let (
            key,
            Counter {
                max,
                table,
                is_looked_up,
            },
        ) = match &limit.predicate {
            Predicate::Rate(counter) => ("rate", counter),
            Predicate::Sessions(counter) => ("sessions", counter),
            _ => return Err(("the condition is not a limit", TRACK)),
        };
        let [(owner, track)] = tracks else {
            return Err((
                "a limit needs exactly one `track-sc` rule, which counts the clients",
                TRACK,
            ));
        };
        let name = track.table.unwrap_or(owner);
        let read = table
            .as_deref()
            .unwrap_or(if *is_looked_up { limit.owner } else { name });
        let is_counted = (track.stage, track.at) < (limit.rule.stage, limit.rule.at);
        let Some(masks) = track
            .masks
            .filter(|_| read == name && (is_counted || *is_looked_up))
        else {
            return Err((
                "the `track-sc` rule does not count every client's address for this rule",
                TRACK,
            ));
        };
        self.ledger.taken(track.at);
        // Before tracking, HAProxy's count does not include the new connection.
        let max = max.saturating_add(u32::from(!is_counted));
        if max == 0 || found.contains_key(key) {
            return Err((
                "a frontend can have one limit of each kind, above zero",
                "keep the limit that clients reach first",
            ));
        }
        let table = self.stick_tables.get(name);
        match table
            .and_then(|table| table.rate)
            .filter(|period| PERIODS.contains(period))
        {
            Some(period) if key == "rate" => {
                found.set(key, format!("{max}/{}", format_duration(period)))
            }
            _ if key == "sessions" && table.is_some_and(|t| t.counts_sessions) => {
                found.set(key, max)
            }
            _ => {
                let remedy = "add `store conn_cur,conn_rate(10s)` to the stick-table, with a period from 1s to 1d";
                return Err((
                    "the stick table does not store this counter, or has no valid period",
                    remedy,
                ));
            }
        }
        set_masks(found, masks);
        Ok(())
    }
}
