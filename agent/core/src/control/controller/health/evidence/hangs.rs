//! Marks a port whose server accepts requests and answers none.
//!
//! ```text
//!   requests keep failing, and no newer one is answered --> doubt: its clients try other servers
//!        +-- those answer them --------------------------> mark, and new connections avoid it
//!        `-- nobody is served anywhere ------------------> mark on each server, and no move
//! ```
//!
//! Silence alone proves nothing at a quiet time, because the only clients that ask may be broken.
//! docs/reference/hung-applications.md states the rules.

mod clients;

pub(super) use clients::Clients;

use super::{Evidence, ServerHealth};
use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::control::availability::port_of_subject;
use crate::control::controller::context::Context;
use crate::control::repair::CONFIRMED_FOR;
use crate::routing::replies::{Exchange, OVERDUE_AFTER, Outcome};
use crate::routing::trials::TRIAL_EVERY;
use crate::state::Facts;
use crate::state::events::condition::ConditionKind;
use crate::state::incidents::IncidentState;
use crate::state::overlay::{Findings, Hang};
use crate::state::placement::{self, Placement};
use crate::state::repairs::ServiceFault;
use clients::{Search, TRIES_MAX, Weight};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A restart or a garbage collection also fails several requests, but within a shorter time.
const SPAN_MIN: Duration = Duration::from_secs(8);
const LAPSES_AFTER: Duration = Duration::from_secs(300);
/// A failed trial must come in time to renew the mark of an avoided server.
const _: () = assert!(LAPSES_AFTER.as_secs() > TRIAL_EVERY.as_secs() + OVERDUE_AFTER.as_secs());
/// One client may be a scanner.
const WITNESSES_MIN: usize = 2;
/// Limits the work of the lease thread for all ports together.
const SEARCHING_MAX: usize = 4096;
/// Each hung server has this list, and a change of the routes compares them all.
const FAILING_MAX: usize = 32;

/// A port of a service. A server whose clients cannot try another is judged by itself.
pub(super) type Scope = (SocketAddr, Option<ServerId>);

/// One server's unanswered requests.
#[derive(Debug, Default)]
pub(super) struct Unanswered {
    doubts: BTreeMap<u16, Doubt>,
    /// For each marked port, the time from its first failed request to its last.
    pub marks: BTreeMap<u16, Range<Instant>>,
    /// Other servers have answered its clients, and one of them has taken clients ever since.
    pub may_avoid: bool,
    /// Set only while a port is marked.
    pub avoided_since: Option<Instant>,
    is_enforced: bool,
    /// An earlier request has met a restart, a warm-up or a silence.
    pub counts_from: Instant,
}

/// The failed requests since a port's last reply.
#[derive(Debug)]
struct Doubt {
    since: Instant,
    last_at: Instant,
    /// The end of the last request that no reply can take back.
    failed_until: Instant,
    requests: u32,
    /// The clients that another server has answered since.
    witnesses: BTreeSet<IpAddr>,
    /// Those of them that this VIP owner had seen answered before.
    known_witnesses: BTreeSet<IpAddr>,
    /// An unknown client has failed, on a server that has answered nobody through this owner.
    admits_unknown: bool,
    /// One of them was the server's only client, as a terminal server is.
    has_only_client: bool,
}

impl Doubt {
    fn is_lasting(&self) -> bool {
        self.requests > 1 && self.last_at >= self.since + SPAN_MIN
    }
}

impl Unanswered {
    pub fn start_over(&mut self, now: Instant) {
        *self = Unanswered {
            counts_from: now,
            ..Unanswered::default()
        };
    }

    /// The ports on which two clients have failed whom another server answers. Only a recent failure
    /// shows that the server has not recovered since.
    pub fn confirmed_ports(&self, now: Instant) -> BTreeSet<u16> {
        let confirmed = self.doubts.iter().filter(|(_, doubt)| {
            doubt.known_witnesses.len() >= WITNESSES_MIN && now < doubt.last_at + CONFIRMED_FOR
        });
        let ports = confirmed.map(|(port, _)| *port);
        ports.filter(|_| self.avoided_since.is_some()).collect()
    }

    /// Adds a mark, or extends one.
    pub fn mark(&mut self, port: u16, time: Range<Instant>) {
        let known = self.marks.entry(port).or_insert(time.clone());
        // A mark from the event log has no requests, and so no times.
        if known.is_empty() {
            known.end = time.end;
        }
        *known = known.start.min(time.start)..known.end.max(time.end);
    }

    /// Handles a reply on a connection that was opened `at` that time.
    fn on_reply(&mut self, now: Instant, port: u16, at: Instant) {
        if self.marks.get(&port).is_some_and(|mark| mark.start < at) {
            // The other ports have probably recovered too, and no client would try them.
            self.start_over(now);
        } else if self.doubts.get(&port).is_some_and(|d| d.since < at) {
            self.doubts.remove(&port);
        }
    }

    fn on_failure(&mut self, now: Instant, seen: &Exchange, weight: Weight) {
        let doubt = self.doubts.entry(seen.port).or_insert(Doubt {
            since: seen.began,
            last_at: now,
            failed_until: seen.began,
            requests: 0,
            witnesses: BTreeSet::new(),
            known_witnesses: BTreeSet::new(),
            admits_unknown: false,
            has_only_client: false,
        });
        doubt.admits_unknown |= weight == Weight::Unknown;
        doubt.since = doubt.since.min(seen.began);
        doubt.last_at = now;
        doubt.requests = doubt.requests.saturating_add(1);
        if seen.outcome == Outcome::Failed {
            doubt.failed_until = now;
        }
        self.judge(seen.port);
    }

    /// Handles a client that another server has answered, after its request here that `began` then.
    fn on_witness(
        &mut self,
        (port, began): (u16, Instant),
        (client, weight): (IpAddr, Weight),
        is_only_client: bool,
    ) {
        let Some(doubt) = self.doubts.get_mut(&port).filter(|d| d.since <= began) else {
            return;
        };
        let is_known = weight == Weight::Evidence;
        let counts = is_known || (weight == Weight::Unknown && doubt.admits_unknown);
        for (witnesses, counts) in [
            (&mut doubt.witnesses, counts),
            (&mut doubt.known_witnesses, is_known),
        ] {
            if counts && witnesses.len() < WITNESSES_MIN {
                witnesses.insert(client);
            }
        }
        doubt.has_only_client |= is_only_client;
        self.judge(port);
    }

    fn judge(&mut self, port: u16) {
        let Some(doubt) = self.doubts.get(&port) else {
            return;
        };
        let is_hung =
            doubt.is_lasting() && (doubt.witnesses.len() >= WITNESSES_MIN || doubt.has_only_client);
        self.may_avoid |= is_hung;
        if is_hung || self.marks.contains_key(&port) {
            self.mark(port, doubt.since..doubt.failed_until);
        }
    }

    fn expire(&mut self, now: Instant) {
        self.doubts
            .retain(|_, doubt| now < doubt.last_at + LAPSES_AFTER);
        self.marks
            .retain(|port, mark| self.doubts.contains_key(port) || now < mark.end + LAPSES_AFTER);
    }
}

/// The servers without a mark among which a backend's clients can choose.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Choices {
    /// Those that get clients now.
    ready: usize,
    /// Those of them that every client of the backend can reach.
    shared: usize,
    /// One is up, although it may be in reserve.
    has_any: bool,
}

impl Evidence {
    pub(super) fn on_exchange(&mut self, cx: &Context<'_>, health: &ServerHealth, seen: &Exchange) {
        let facts = &*cx.facts;
        let place = placement::of(facts, seen.server);
        let (Some(place), Some(owner_since)) = (place, self.owner_since) else {
            return;
        };
        if !is_ready(facts, health, &place) {
            return;
        }
        let scope = (seen.local, (!may_move(facts, &place)).then_some(place.id));
        let choices = self.choices(facts, &place).shared.max(1);
        let counts_from = self.server(place.id).unanswered.counts_from;
        let mut changed = BTreeSet::from([place.id]);
        if matches!(seen.outcome, Outcome::Answered | Outcome::AnsweredLate) {
            changed.extend(self.on_reply(scope, seen, choices));
        } else if seen.began >= counts_from.max(owner_since).max(self.runs_since) {
            changed.extend(self.on_failure(scope, seen, choices));
        }
        for place in changed
            .into_iter()
            .filter_map(|id| placement::of(facts, id))
        {
            self.publish(facts, &place, self.gets_clients(place.id));
        }
    }

    /// Returns the other servers whose marks may have changed.
    fn on_reply(&mut self, scope: Scope, seen: &Exchange, choices: usize) -> Vec<ServerId> {
        let now = self.now;
        // A late reply takes back the requests that still wait beside it.
        let began = if seen.outcome == Outcome::AnsweredLate {
            now
        } else {
            seen.began
        };
        let server = self.servers.entry(seen.server).or_default();
        let replied_at = server.replied_at.entry(seen.port).or_default();
        *replied_at = began.max(*replied_at);
        server.unanswered.on_reply(now, seen.port, began);
        if !self.serving.judged.contains(&seen.local) {
            Arc::make_mut(&mut self.serving.judged).insert(seen.local);
        }
        let clients = self.clients.entry(scope).or_default();
        let reply = clients.on_reply(
            now,
            &Exchange { began, ..*seen },
            server.unanswered.counts_from,
        );
        let is_unmarked = |id: &&ServerId| {
            self.servers
                .get(id)
                .is_none_or(|s| s.unanswered.marks.is_empty())
        };
        let has_all_failed = |outage: &clients::Outage| {
            outage.servers.len() >= choices.clamp(2, TRIES_MAX) || outage.is_certain
        };
        let total = reply.ended.filter(has_all_failed);
        if total.as_ref().is_some_and(|outage| outage.is_certain) {
            // Its clients are needed to show which servers still hang.
            clients.searches.clear();
        }
        clients.note_broken(seen.server, |search| {
            let tried = search.servers.keys().filter(is_unmarked).count();
            total.is_some() || tried >= choices || search.servers.len() >= TRIES_MAX
        });
        // The others may have recovered too, and the first to reply must not get all their clients.
        if let Some(outage) = total {
            for (id, port) in outage.servers {
                self.server(id).unanswered.doubts.remove(&port);
            }
            return Vec::new();
        }
        let failed = reply
            .search
            .map(|search| search.servers)
            .unwrap_or_default();
        for (&id, &request) in failed.iter().filter(|(id, _)| **id != seen.server) {
            let is_only_client = reply.only_client_of == Some(id);
            let unanswered = &mut self.server(id).unanswered;
            unanswered.on_witness(request, (seen.client, reply.weight), is_only_client);
        }
        Vec::from_iter(failed.into_keys())
    }

    /// Returns the other servers whose marks may have changed.
    fn on_failure(&mut self, scope: Scope, seen: &Exchange, choices: usize) -> Vec<ServerId> {
        let now = self.now;
        let server = self.servers.entry(seen.server).or_default();
        let is_open = server.replied_at.get(&seen.port) <= Some(&seen.began);
        let is_marked = server.unanswered.marks.contains_key(&seen.port);
        // The protocol of a port that has never replied may have no replies.
        if !is_marked && !self.serving.judged.contains(&seen.local) {
            return Vec::new();
        }
        let clients = self.clients.entry(scope).or_default();
        let weight = clients.on_failure(now, seen);
        // A new owner knows no client of a server that hangs already, and a trial may be a new client's.
        let needs_unknown =
            !server.replied_at.contains_key(&seen.port) || server.unanswered.may_avoid;
        if is_open && (weight == Weight::Evidence || (weight == Weight::Unknown && needs_unknown)) {
            server.unanswered.on_failure(now, seen, weight);
        }
        let Some(outage) = clients.certain_outage(now, choices) else {
            return Vec::new();
        };
        // The others have their marks after the first time.
        let was_certain = std::mem::replace(&mut outage.is_certain, true);
        let failing = outage.servers.iter();
        let failing = failing.filter(|(id, _)| !was_certain || **id == seen.server);
        let mut marked = Vec::new();
        for (&id, &port) in failing {
            let unanswered = &mut self.servers.entry(id).or_default().unanswered;
            if let Some(until) = unanswered.doubts.get(&port).map(|doubt| doubt.failed_until) {
                unanswered.mark(port, outage.since..until);
                marked.push(id);
            }
        }
        marked
    }

    /// Each review counts them again, so that no event has to look at every server.
    fn choices(&mut self, facts: &Facts, place: &Placement<'_>) -> Choices {
        let own = &place.backend.name;
        if let Some(known) = self.choices.get(own) {
            return *known;
        }
        let groups = Vec::from_iter(facts.config.groups.iter().filter(|g| g.has(own)));
        let mut backends = Vec::new();
        if may_move(facts, place) {
            backends.push(place.backend);
        }
        if !backends.is_empty() && !groups.is_empty() {
            let others = facts.config.backends.iter().filter(|b| b.name != *own);
            backends.extend(others.filter(|b| groups.iter().any(|g| g.has(&b.name))));
        }
        let has_own_frontend = facts.config.frontends.iter().any(|f| f.backend == *own);
        let mut choices = Choices::default();
        for other in backends
            .into_iter()
            .flat_map(|b| placement::in_backend(facts, b))
        {
            let known = self.servers.get(&other.id);
            if known.is_none_or(|server| server.unanswered.marks.is_empty()) {
                // A survivor's verdicts are not in `facts`.
                let gets_clients = self.gets_clients(other.id);
                choices.ready += usize::from(gets_clients);
                let is_shared = !has_own_frontend || other.backend.name == *own;
                choices.shared += usize::from(gets_clients && is_shared);
                choices.has_any |=
                    gets_clients || (facts.is_up(other.id) && !facts.in_maintenance(other.id));
            }
        }
        self.choices.insert(own.clone(), choices);
        choices
    }

    /// Decides which marked servers are avoided, and ends the marks that have lapsed, or that a
    /// verdict or a warm-up has replaced.
    pub(super) fn review_hangs(&mut self, facts: &Facts, health: &ServerHealth) {
        let now = self.now;
        self.choices.clear();
        for clients in self.clients.values_mut() {
            clients.expire(now);
        }
        let doubted = self.servers.iter().filter(|(_, server)| {
            !server.unanswered.marks.is_empty() || !server.unanswered.doubts.is_empty()
        });
        for place in Vec::from_iter(doubted.filter_map(|(id, _)| placement::of(facts, *id))) {
            let choices = self.choices(facts, &place);
            let unanswered = &mut self.server(place.id).unanswered;
            let marks = unanswered.marks.len();
            if !is_ready(facts, health, &place) {
                unanswered.start_over(now);
            }
            unanswered.expire(now);
            unanswered.is_enforced = choices.has_any;
            unanswered.may_avoid &= choices.ready > 0 && !unanswered.marks.is_empty();
            let since = unanswered.avoided_since.unwrap_or(now);
            unanswered.avoided_since = unanswered.may_avoid.then_some(since);
            if unanswered.marks.len() != marks {
                self.publish(facts, &place, self.gets_clients(place.id));
            }
        }
    }

    /// Ends the marks of a node that has just restarted its hung service. A quick restart fails no
    /// check, and the old evidence would justify another one.
    pub(super) fn note_repairs(&mut self, before: &Facts, after: &Facts) {
        if Arc::ptr_eq(&before.incidents, &after.incidents) {
            return;
        }
        for (number, incident) in &after.incidents.open {
            let earlier = before.incidents.open.get(number);
            let is_restart = incident
                .repair
                .as_ref()
                .is_some_and(|r| r.fault == ServiceFault::Hung);
            let has_ended = incident.stands == IncidentState::Done
                && earlier.is_some_and(|earlier| earlier.stands != incident.stands);
            let Some(run) = incident.manual.as_ref().filter(|_| has_ended) else {
                continue;
            };
            let now = self.now;
            for place in placement::all(after).filter(|place| after.hosts(run.node, place)) {
                let unanswered = &mut self.server(place.id).unanswered;
                // Any other action may have restarted it too, so the proof for a restart begins again.
                for doubt in unanswered.doubts.values_mut() {
                    doubt.known_witnesses.clear();
                }
                if is_restart {
                    unanswered.start_over(now);
                }
                self.publish(after, &place, self.gets_clients(place.id));
            }
        }
    }

    /// Adds the marks, and the servers that each failing client should pass over.
    pub(super) fn add_hangs(&self, found: &mut Findings) {
        let searching = self
            .clients
            .values()
            .flat_map(|clients| clients.searches.keys());
        let failing_clients = Arc::new(BTreeSet::from_iter(searching.copied().take(FAILING_MAX)));
        for (&id, server) in &self.servers {
            let unanswered = &server.unanswered;
            if unanswered.marks.is_empty() {
                continue;
            }
            let hang = Hang {
                ports: unanswered.marks.keys().copied().collect(),
                failing_clients: Arc::clone(&failing_clients),
                is_enforced: unanswered.is_enforced,
                avoided_since: unanswered.avoided_since,
            };
            found.hangs.insert(id, hang);
        }
        let movable = self.clients.iter().filter(|((_, own), _)| own.is_none());
        for (client, search) in movable
            .flat_map(|(_, clients)| &clients.searches)
            .take(SEARCHING_MAX)
        {
            if self.should_search(search) {
                for (id, (port, _)) in &search.servers {
                    let shunned_by = found.shunned_by.entry(*id).or_default();
                    shunned_by.insert((*port, *client));
                }
            }
        }
    }

    fn should_search(&self, search: &Search) -> bool {
        let is_doubted = |(id, (port, began)): (&ServerId, &(u16, Instant))| {
            let doubt = self
                .servers
                .get(id)
                .and_then(|s| s.unanswered.doubts.get(port));
            doubt.is_some_and(|doubt| doubt.is_lasting() && doubt.since <= *began)
        };
        search.servers.len() < TRIES_MAX && search.servers.iter().any(is_doubted)
    }

    /// Continues the announced marks, because a new owner cannot learn from hung servers that their
    /// port usually replies. Unless it inherits more, it avoids a server only after its own comparison.
    pub(super) fn adopt_hangs(&mut self, facts: &Facts) {
        let now = self.now;
        self.next_review = now;
        // After a short lapse of its lease, this node knows more than the event log.
        if self.vip_lost_at.is_some_and(|at| now < at + SPAN_MIN) {
            return;
        }
        for server in self.servers.values_mut() {
            server.unanswered.start_over(now);
        }
        let open = facts.open_of(ConditionKind::ServerHung).into_keys();
        for (name, port) in open.filter_map(port_of_subject) {
            if let Some(place) = placement::named(facts, name) {
                self.server(place.id).unanswered.mark(port, now..now);
                self.publish(facts, &place, self.gets_clients(place.id));
            }
        }
    }
}

/// Whether a client of this server can be sent to another.
fn may_move(facts: &Facts, place: &Placement<'_>) -> bool {
    place.backend.avoid_hung && facts.routes_each_client(place.backend)
}

/// Whether the server should answer. The checks count a warming server as down.
fn is_ready(facts: &Facts, health: &ServerHealth, place: &Placement<'_>) -> bool {
    let is_up = match place.check() {
        Some(_) => health.checks().is_up(place.id),
        None => facts.is_up(place.id),
    };
    facts.forced_health(place.id).unwrap_or(is_up) && !facts.in_maintenance(place.id)
}
