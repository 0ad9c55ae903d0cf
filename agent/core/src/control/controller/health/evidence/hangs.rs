//! Marks a port whose server accepts requests and answers none.
//!
//! An unanswered request stays open until the port's next reply. Enough open ones mark the port. If
//! the reply comes first, the server was working, and they count against their clients and against
//! the port's record of prompt replies instead.

use super::{Evidence, ServerHealth};
use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::control::availability::port_of_subject;
use crate::control::controller::context::Context;
use crate::routing::replies::{Exchange, Outcome, PROMPT, UNANSWERED_AFTER};
use crate::routing::trials::TRIAL_EVERY;
use crate::state::Facts;
use crate::state::events::condition::ConditionKind;
use crate::state::placement::{self, Placement};
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;

/// A mark needs this many unanswered requests of more than one client.
const REQUESTS_MIN: usize = 3;
/// They must span this time. A restart or a garbage collection also fails several requests at once.
const SPAN_MIN: Duration = Duration::from_secs(8);
const LAPSES_AFTER: Duration = Duration::from_secs(300);
/// A failed trial must come in time to renew the mark of an avoided server.
const _: () = assert!(LAPSES_AFTER.as_secs() > TRIAL_EVERY.as_secs() + UNANSWERED_AFTER.as_secs());
/// The sessions that show whether a port replies promptly.
const SESSIONS_MIN: u32 = 5;
/// Limits the clients that are remembered for each port.
const CLIENTS_MAX: usize = 64;

/// How one port usually replies, on all servers of a backend.
#[derive(Debug, Default)]
pub(super) struct ReplyHistory {
    /// One bit for each recent session, which is set if it had no prompt reply.
    missed: u64,
    sessions: u32,
    /// The clients that a working server has left without a reply, until their next prompt one.
    /// These are scanners, long polls and broken devices, which must neither mark nor blind the port.
    ignored: VecDeque<IpAddr>,
    /// One client with slow requests must not blind the port either.
    last_slow: Option<IpAddr>,
}

impl ReplyHistory {
    fn count(&mut self, sessions: u32, is_missed: bool) {
        self.missed = self.missed.checked_shl(sessions).unwrap_or(0) | u64::from(is_missed);
        self.sessions = self.sessions.saturating_add(sessions).min(u64::BITS);
    }

    fn ignore(&mut self, client: IpAddr) {
        if !self.ignored.contains(&client) {
            self.count(1, true);
        }
        self.ignore_uncounted(client);
    }

    fn ignore_uncounted(&mut self, client: IpAddr) {
        if !self.ignored.contains(&client) {
            self.ignored.truncate(CLIENTS_MAX - 1);
            self.ignored.push_front(client);
        }
    }

    const fn is_prompt(&self) -> bool {
        self.sessions >= SESSIONS_MIN && self.missed.count_ones() * 10 <= self.sessions
    }
}

/// One server's unanswered requests.
#[derive(Debug, Default)]
pub(super) struct Unanswered {
    /// For each port, the open requests of each client, or those that have marked it.
    open: BTreeMap<u16, BTreeMap<IpAddr, Requests>>,
    /// For each marked port, the time from its first unanswered request to its last.
    pub marks: BTreeMap<u16, Range<Instant>>,
    /// Set only while a port is marked.
    pub avoided_since: Option<Instant>,
    /// An earlier request has met a restart, a warm-up or a silence.
    pub counts_from: Instant,
}

#[derive(Debug)]
struct Requests {
    count: usize,
    first_sent_at: Instant,
    /// The client came from a server that it had marked. It may be broken, and would mark each in turn.
    is_displaced: bool,
}

impl Unanswered {
    pub fn start_over(&mut self, now: Instant) {
        *self = Unanswered {
            counts_from: now,
            ..Unanswered::default()
        };
    }

    /// Takes over a mark of an earlier owner.
    pub fn continue_mark(&mut self, port: u16, mark: Range<Instant>) {
        let known = self.marks.entry(port).or_insert(mark.clone());
        // A mark from the event log has no requests, and so no times.
        if known.is_empty() {
            known.end = mark.end;
        }
        *known = known.start.min(mark.start)..known.end.max(mark.end);
    }

    fn on_reply(&mut self, port: u16, at: Instant, history: &mut ReplyHistory) {
        if self.marks.get(&port).is_some_and(|mark| mark.start < at) {
            // The other ports have probably recovered too, and no client would try them.
            return self.start_over(at);
        }
        if let Some(open) = self.open.get_mut(&port) {
            let before = open.len();
            open.retain(|client, requests| {
                let is_refuted = requests.first_sent_at < at;
                if is_refuted {
                    history.ignore_uncounted(*client);
                }
                !is_refuted
            });
            // One short stall counts once, however many clients have met it.
            if open.len() < before {
                history.count(1, true);
            }
        }
    }

    /// Records a request from its sending to its failure. Returns whether the port is marked.
    fn on_request(
        &mut self,
        seen: &Exchange,
        wait: Range<Instant>,
        is_displaced: bool,
        history: &ReplyHistory,
    ) -> bool {
        if let Some(mark) = self.marks.get_mut(&seen.port) {
            mark.end = wait.end;
            return true;
        }
        let open = self.open.entry(seen.port).or_default();
        open.retain(|_, requests| wait.end < requests.first_sent_at + LAPSES_AFTER);
        if open.len() < CLIENTS_MAX {
            let first = Requests {
                count: 0,
                first_sent_at: wait.start,
                is_displaced,
            };
            open.entry(seen.client).or_insert(first).count += 1;
        }
        // A server without clients of its own can be marked only by displaced ones.
        let are_many = open.len() >= REQUESTS_MIN;
        let counted = open
            .values()
            .filter(|requests| are_many || !requests.is_displaced);
        let count: usize = counted.clone().map(|requests| requests.count).sum();
        let since = open
            .values()
            .map(|r| r.first_sent_at)
            .fold(wait.start, Instant::min);
        let is_hung = counted.count() > 1
            && count >= REQUESTS_MIN
            && wait.end >= since + SPAN_MIN
            && history.is_prompt();
        if is_hung {
            self.marks.insert(seen.port, since..wait.end);
        }
        is_hung
    }
}

impl Evidence {
    pub(super) fn on_exchange(&mut self, cx: &Context<'_>, health: &ServerHealth, seen: &Exchange) {
        let place = placement::of(&cx.facts, seen.server);
        let (Some(place), Some(owner_since)) = (place, self.owner_since) else {
            return;
        };
        if !is_ready(&cx.facts, health, &place) {
            return;
        }
        let displaced_at = self.displaced_at(seen);
        let histories = self
            .reply_histories
            .entry(place.backend.name.clone())
            .or_default();
        let history = histories.entry(seen.port).or_default();
        let server = self.servers.entry(place.id).or_default();
        let replied_at = server.replied_at.entry(seen.port).or_default();
        *replied_at = seen.replied_at.max(*replied_at);
        let unanswered = &mut server.unanswered;
        history.count(seen.prompt, false);
        unanswered.on_reply(seen.port, seen.replied_at, history);
        let counts_from = unanswered.counts_from.max(owner_since).max(self.runs_since);
        let mut is_marked = false;
        match seen.outcome {
            Outcome::Bytes => {}
            Outcome::Prompt => history.ignored.retain(|client| *client != seen.client),
            // The replies that a pause or a hang has held up arrive together at its end.
            Outcome::Slow if self.now < counts_from + PROMPT => {}
            Outcome::LongPoll if self.now < counts_from + PROMPT => {
                history.ignore_uncounted(seen.client)
            }
            Outcome::Slow => {
                if history.last_slow.replace(seen.client) != Some(seen.client) {
                    history.count(1, true);
                }
            }
            Outcome::LongPoll | Outcome::OneWay => history.ignore(seen.client),
            Outcome::Unanswered(waited) => {
                let sent_at = self.now.saturating_sub(waited);
                let is_displaced = displaced_at.is_some_and(|at| at <= sent_at);
                let counts = sent_at >= counts_from && !history.ignored.contains(&seen.client);
                if counts && sent_at >= seen.replied_at {
                    is_marked =
                        unanswered.on_request(seen, sent_at..self.now, is_displaced, history);
                } else if counts && sent_at + PROMPT < seen.replied_at {
                    // A reply just after the request may have been the last one before a hang.
                    history.ignore(seen.client);
                }
            }
        }
        // Only a failure begins the avoidance. After a hang of all servers, the first one to reply
        // would otherwise get every client.
        if is_marked && self.may_avoid(&cx.facts, &place) {
            let now = self.now;
            self.server(place.id)
                .unanswered
                .avoided_since
                .get_or_insert(now);
        }
        self.publish(&cx.facts, &place, self.gets_clients(place.id));
    }

    /// Since when the client of a failed request has avoided a server that it had helped to mark.
    fn displaced_at(&self, seen: &Exchange) -> Option<Instant> {
        let Outcome::Unanswered(_) = seen.outcome else {
            return None;
        };
        self.servers.values().find_map(|server| {
            let open = server.unanswered.open.get(&seen.port)?;
            server
                .unanswered
                .avoided_since
                .filter(|_| open.contains_key(&seen.client))
        })
    }

    /// The servers without a mark that could replace a hung one, in its backend or its groups.
    /// There are none without `avoid_hung`.
    pub(super) fn replacements(&self, facts: &Facts, hung: &Placement<'_>) -> Vec<ServerId> {
        let own = hung.backend;
        if !own.avoid_hung || !facts.routes_each_client(own) {
            return Vec::new();
        }
        let groups = Vec::from_iter(facts.config.groups.iter().filter(|g| g.has(&own.name)));
        let mut found = Vec::new();
        for backend in &facts.config.backends {
            if backend.name != own.name && !groups.iter().any(|g| g.has(&backend.name)) {
                continue;
            }
            for other in placement::in_backend(facts, backend) {
                let known = self.servers.get(&other.id);
                let is_marked = known.is_some_and(|s| !s.unanswered.marks.is_empty());
                let is_in_service = facts.is_up(other.id) && !facts.in_maintenance(other.id);
                // A survivor's verdicts are not in `facts`.
                if !is_marked && (is_in_service || self.gets_clients(other.id)) {
                    found.push(other.id);
                }
            }
        }
        found
    }

    /// Whether a replacement takes clients now.
    fn may_avoid(&self, facts: &Facts, hung: &Placement<'_>) -> bool {
        let replacements = self.replacements(facts, hung);
        replacements.into_iter().any(|id| self.gets_clients(id))
    }

    /// Ends the marks that have lapsed, or that a verdict or a warm-up has replaced.
    pub(super) fn review_hangs(&mut self, facts: &Facts, health: &ServerHealth) {
        let now = self.now;
        let doubted = self.servers.iter().filter(|(_, server)| {
            !server.unanswered.marks.is_empty() || !server.unanswered.open.is_empty()
        });
        for place in Vec::from_iter(doubted.filter_map(|(id, _)| placement::of(facts, *id))) {
            let is_avoided = self.server(place.id).unanswered.avoided_since.is_some();
            let stays_avoided = is_avoided && self.may_avoid(facts, &place);
            let unanswered = &mut self.server(place.id).unanswered;
            if !is_ready(facts, health, &place) {
                unanswered.start_over(now);
            }
            unanswered.open.retain(|_, open| !open.is_empty());
            unanswered.marks.retain(|port, mark| {
                let has_lapsed = now >= mark.end + LAPSES_AFTER;
                if has_lapsed {
                    unanswered.open.remove(port);
                }
                !has_lapsed
            });
            if unanswered.marks.is_empty() || !stays_avoided {
                unanswered.avoided_since = None;
            }
            self.publish(facts, &place, self.gets_clients(place.id));
        }
    }

    /// Continues the announced marks, because a new owner cannot learn from hung servers that their
    /// port usually replies. Unless it inherits more, it avoids a server only after a failure of its own.
    pub(super) fn adopt_hangs(&mut self, facts: &Facts) {
        let now = self.now;
        // After a short lapse of its lease, this node knows more than the event log.
        if self.vip_lost_at.is_some_and(|at| now < at + SPAN_MIN) {
            self.next_review = now;
            return;
        }
        for server in self.servers.values_mut() {
            server.unanswered.start_over(now);
        }
        let open = facts.open_notes(ConditionKind::ServerHung).into_keys();
        for (name, port) in open.filter_map(port_of_subject) {
            if let Some(place) = placement::all(facts).find(|place| place.name() == name) {
                self.server(place.id)
                    .unanswered
                    .marks
                    .insert(port, now..now);
                self.publish(facts, &place, self.gets_clients(place.id));
            }
        }
    }
}

/// Whether the server should answer. The checks count a warming server as down.
fn is_ready(facts: &Facts, health: &ServerHealth, place: &Placement<'_>) -> bool {
    let is_up = match place.check() {
        Some(_) => health.checks().is_up(place.id),
        None => facts.is_up(place.id),
    };
    facts.forced_health(place.id).unwrap_or(is_up) && !facts.in_maintenance(place.id)
}
