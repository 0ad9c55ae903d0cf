//! Remembers how the clients of one port of a service have fared, on all its servers.

use super::{LAPSES_AFTER, SPAN_MIN, WITNESSES_MIN};
use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::routing::replies::{Exchange, OVERDUE_AFTER, Outcome};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// A sample suffices at a larger site.
const KNOWN_MAX: usize = 4096;
const SEARCHES_MAX: usize = 256;
/// A client that has failed on this many servers has failed everywhere.
pub(super) const TRIES_MAX: usize = 8;
/// The replies in a row after which a client's earlier failures are forgotten.
const REPLIES_TO_RECOVER: u8 = 10;
/// This many failures or replies in a row are no accident.
const STREAK: u8 = 3;
/// A workstation may connect only once a day.
const RETURNS_WITHIN: Duration = Duration::from_hours(24);

#[derive(Debug, Default)]
pub(in super::super) struct Clients {
    /// Those that have been answered before.
    known: BTreeMap<IpAddr, Client>,
    /// Those that have failed since their last reply.
    pub(super) searches: BTreeMap<IpAddr, Search>,
    /// When the newest connection with a reply was opened.
    answered_at: Instant,
    outage: Option<Outage>,
}

#[derive(Debug)]
struct Client {
    /// `None` for a broken client, which has kept failing while others were served.
    answered_at: Option<Instant>,
    server: ServerId,
    /// When its last request was sent, if that has failed.
    failed_at: Option<Instant>,
    /// Its failures since its last reply.
    failures: u8,
    /// The most failures in a row after which the same server has answered it again. That happens
    /// with a scanner, a long poll, a one-way message and an overloaded server.
    usual_failures: u8,
    /// Its replies since then.
    replies: u8,
}

impl Client {
    /// Whether its failures can say anything about a server.
    const fn is_reliable(&self) -> bool {
        self.answered_at.is_some() && self.usual_failures <= STREAK
    }

    /// Whether it fares clearly worse than it usually does.
    const fn is_failing(&self) -> bool {
        self.is_reliable() && self.failures > self.usual_failures * 2
    }

    fn was_answered_within(&self, time: Duration, of: Instant) -> bool {
        self.answered_at.is_some_and(|last| of < last + time)
    }
}

/// What a client's failure says about its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Weight {
    Nothing,
    /// This VIP owner has never seen the client answered.
    Unknown,
    Evidence,
}

#[derive(Debug)]
pub(super) struct Search {
    since: Instant,
    last_at: Instant,
    /// Each server that has failed the client, with its port and the start of the last request.
    pub servers: BTreeMap<ServerId, (u16, Instant)>,
}

/// The failures of reliable clients since the last reply of any server.
#[derive(Debug)]
pub(super) struct Outage {
    pub since: Instant,
    last_at: Instant,
    /// Each failing server with its port.
    pub servers: BTreeMap<ServerId, u16>,
    pub is_certain: bool,
}

/// What a reply has shown.
pub(super) struct Reply {
    /// The client's failures before it, and what they say.
    pub search: Option<Search>,
    pub weight: Weight,
    /// The server whose only client it has been.
    pub only_client_of: Option<ServerId>,
    pub ended: Option<Outage>,
}

impl Clients {
    /// A failure before `counts_from` was a fault of the server that now replies.
    pub(super) fn on_reply(
        &mut self,
        now: Instant,
        seen: &Exchange,
        counts_from: Instant,
    ) -> Reply {
        let search = self.searches.remove(&seen.client);
        let weight = self.weight(seen.client);
        let only_client_of = search
            .as_ref()
            .and_then(|_| self.only_client_of(now, seen.client));
        if self.known.len() >= KNOWN_MAX && !self.known.contains_key(&seen.client) {
            self.forget_neighbour(seen.client);
        }
        let client = self.known.entry(seen.client).or_insert(Client {
            answered_at: None,
            server: seen.server,
            failed_at: None,
            failures: if search.is_some() { STREAK } else { 0 },
            usual_failures: 0,
            replies: 0,
        });
        let failed_here = match &search {
            Some(search) => search.servers.get(&seen.server).map(|(_, at)| *at),
            None => client.failed_at.filter(|_| client.server == seen.server),
        };
        if seen.outcome == Outcome::AnsweredLate || failed_here >= Some(counts_from) {
            client.usual_failures = client.usual_failures.max(client.failures).max(1);
            client.replies = 0;
        } else {
            client.replies = client.replies.saturating_add(1);
        }
        if client.replies >= REPLIES_TO_RECOVER {
            client.usual_failures = 0;
        }
        (client.answered_at, client.server) = (Some(now), seen.server);
        (client.failed_at, client.failures) = (None, 0);
        self.answered_at = self.answered_at.max(seen.began);
        Reply {
            search,
            weight,
            only_client_of,
            ended: self.outage.take_if(|outage| outage.since <= seen.began),
        }
    }

    fn weight(&self, address: IpAddr) -> Weight {
        match self.known.get(&address) {
            Some(client) if client.is_failing() => Weight::Evidence,
            Some(_) => Weight::Nothing,
            None => Weight::Unknown,
        }
    }

    /// At night, a scanner is the only client that asks, but not the only one that its server has.
    fn only_client_of(&self, now: Instant, address: IpAddr) -> Option<ServerId> {
        let client = self.known.get(&address);
        let server = client
            .filter(|c| c.is_failing() && c.replies >= STREAK)?
            .server;
        let mut others = self.known.iter().filter(|(other, _)| **other != address);
        let has_company = others.any(|(_, other)| {
            other.server == server && other.was_answered_within(RETURNS_WITHIN, now)
        });
        (!has_company).then_some(server)
    }

    /// Finding the oldest client would cost a scan for each new one.
    fn forget_neighbour(&mut self, address: IpAddr) {
        let mut neighbours = self.known.range(address..).chain(&self.known);
        if let Some((&neighbour, _)) = neighbours.next() {
            self.known.remove(&neighbour);
        }
    }

    /// Now that `server` has answered another client, notes as broken those that have failed
    /// everywhere, or there for a minute.
    pub(super) fn note_broken(
        &mut self,
        server: ServerId,
        has_failed_everywhere: impl Fn(&Search) -> bool,
    ) {
        self.searches.retain(|address, search| {
            let is_alone = search.servers.contains_key(&server)
                && search.last_at >= search.since + OVERDUE_AFTER;
            let client = self.known.get_mut(address);
            let client = client
                .filter(|c| c.failures >= STREAK && (is_alone || has_failed_everywhere(search)));
            client
                .and_then(|client| client.answered_at.take())
                .is_none()
        });
    }

    pub(super) fn on_failure(&mut self, now: Instant, seen: &Exchange) -> Weight {
        if let Some(client) = self.known.get_mut(&seen.client) {
            // A client that has had a late reply may be waiting for another.
            if seen.outcome == Outcome::Overdue && client.usual_failures > 0 {
                return Weight::Nothing;
            }
            client.failed_at = client.failed_at.max(Some(seen.began));
            client.failures = client.failures.saturating_add(1);
        }
        let weight = self.weight(seen.client);
        if weight == Weight::Evidence && seen.began >= self.answered_at {
            let outage = self.outage.get_or_insert_with(|| Outage {
                since: seen.began,
                last_at: now,
                servers: BTreeMap::new(),
                is_certain: false,
            });
            (outage.since, outage.last_at) = (outage.since.min(seen.began), now);
            outage.servers.insert(seen.server, seen.port);
        }
        if self.has_room_for(seen.client, weight) {
            let search = self.searches.entry(seen.client).or_insert(Search {
                since: seen.began,
                last_at: now,
                servers: BTreeMap::new(),
            });
            search.last_at = now;
            if search.servers.len() < TRIES_MAX {
                search.servers.insert(seen.server, (seen.port, seen.began));
            }
        }
        weight
    }

    /// Many broken clients must not keep the others from their search.
    fn has_room_for(&mut self, address: IpAddr, weight: Weight) -> bool {
        if self.searches.len() < SEARCHES_MAX || self.searches.contains_key(&address) {
            return true;
        }
        let mut others = self
            .searches
            .keys()
            .copied()
            .filter(|_| weight == Weight::Evidence);
        let displaced = others.find(|other| self.weight(*other) != Weight::Evidence);
        displaced.is_some_and(|other| self.searches.remove(&other).is_some())
    }

    /// The outage, if no move to one of the `choices` can help any more. Call it after a failure.
    pub(super) fn certain_outage(&mut self, now: Instant, choices: usize) -> Option<&mut Outage> {
        let outage = self.outage.as_mut()?;
        if outage.is_certain {
            return Some(outage);
        }
        if now < outage.since + SPAN_MIN || outage.servers.len() < choices.min(TRIES_MAX) {
            return None;
        }
        let has_failed = |client: &&Client| client.failed_at >= Some(outage.since);
        let failing = self.known.values().filter(|client| client.is_failing());
        let are_several = failing.filter(has_failed).nth(WITNESSES_MIN - 1).is_some();
        // A client that has not asked since may yet be served.
        let mut recent = self.known.values().filter(|client| {
            client.is_reliable() && client.was_answered_within(LAPSES_AFTER, outage.since)
        });
        let is_proven =
            now >= outage.since + OVERDUE_AFTER || recent.all(|client| has_failed(&client));
        (are_several && is_proven).then_some(outage)
    }

    /// Lets a client that has tried several servers start again after a while. One that has failed on
    /// its own server keeps its search until it connects again.
    pub(super) fn expire(&mut self, now: Instant) {
        self.searches.retain(|address, search| {
            let is_waiting = search.servers.len() == 1
                && self.known.get(address).is_some_and(Client::is_failing);
            now < search.since
                + if is_waiting {
                    RETURNS_WITHIN
                } else {
                    LAPSES_AFTER
                }
        });
        self.outage
            .take_if(|outage| now >= outage.last_at + LAPSES_AFTER);
    }
}
