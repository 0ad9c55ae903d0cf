//! Answers the queries of `on_quorum_loss = "serve"`: whether the segment is live, and whether
//! another machine answers for a VIP. A query also sends the round's beacon through the gateway.
//!
//! A switch with ARP inspection shuts a port that sends more than 15 ARP frames a second. A node has
//! up to four rounds a second, each with a beacon, a request to one host and a frame about the VIP.
//! That leaves three frames a second to search for another host, or to test the paths to the owner.

mod beacon_test;
mod path_test;
mod segment;
#[cfg(test)]
mod tests;

pub use beacon_test::{BeaconPaths, RELAY_REPLY, RELAY_REQUEST};
pub use path_test::PathResponder;
pub use segment::Tables;

use crate::frames::{self, AddressClaim, Mac};
use crate::io::{FrameIo, Nic, next};
use crate::types::Vip;
use ha_core::control::survivor::{
    BeaconKind, QueryTopic, SegmentAnswer, SegmentQuery, SegmentRole,
};
use segment::Segment;
use std::io;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

const SEARCHES_PER_SECOND: usize = 3;
/// These take more than 2 s with the shortest round.
const STEADY_ANSWERS: u32 = 10;
/// How long the system's tables are kept while a host answers, and while none does.
const TABLES_LIVE: Duration = Duration::from_secs(10);
const TABLES_SILENT: Duration = Duration::from_secs(1);

/// Why a node cannot query the segment.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    #[error("the virtual IPs are not all on one Ethernet interface")]
    NotOnOneInterface,
    #[error("cannot probe the network: {0}")]
    Io(#[from] io::Error),
}

/// The interface of the VIPs, as a `vip` mode provides it.
pub struct Attachment<'a> {
    pub io: &'a dyn FrameIo,
    pub nic: Nic,
    pub vips: &'a [Vip],
    pub read_tables: &'a dyn Fn() -> io::Result<Tables>,
}

/// A host that has answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LiveHost {
    pub address: IpAddr,
    pub is_gateway: bool,
    /// Only a query about the VIP tests them.
    pub beacons: Option<BeaconPaths>,
    /// A switch answers for the VIP from its cache. The test needs beacons that pass.
    pub has_arp_cache: bool,
}

/// What a query needs from the holder of the cluster's key.
#[derive(Clone, Debug, Default)]
pub struct QueryBeacons {
    /// The sources of the other members' beacons.
    pub member_macs: Vec<Mac>,
    /// The sealed form of [`SegmentQuery::relayed`].
    pub relayed: Option<Vec<u8>>,
}

/// The state for two queries at a time. A new leader must not wait for its last query as a standby.
#[derive(Debug, Default)]
pub struct Slots<T>([Mutex<T>; 2]);

impl<T> Slots<T> {
    /// Never blocks.
    pub fn take(&self) -> io::Result<MutexGuard<'_, T>> {
        let free = self.0.iter().find_map(|slot| slot.try_lock().ok());
        free.ok_or_else(|| io::Error::other("earlier queries have not ended"))
    }
}

/// What a node remembers from one query to the next.
#[derive(Debug, Default)]
pub struct Querier {
    tables: Tables,
    /// For which interface the tables were read, and when.
    read: Option<(Nic, Duration)>,
    search: Search,
    /// How often a gateway has answered since another host did.
    gateway_answers: u32,
}

#[derive(Debug, Default)]
struct Search {
    /// The host that answered last.
    host: Option<AddressClaim>,
    /// The queries without an answer since then, and the candidates that they have asked.
    silent: usize,
    asked: usize,
    /// When each additional request may be sent again.
    budget: [Duration; SEARCHES_PER_SECOND],
    /// Counts the probes for a VIP.
    vip_turn: usize,
    gateway: Option<Mac>,
    /// Counts the requests for a gateway beside another host.
    gateway_turn: usize,
    /// The last host that sent a frame unasked, such as a client that is looking for the VIP.
    overheard: Option<IpAddr>,
}

impl Querier {
    /// Blocks for about `query.within` at most, and as long again for [`QueryTopic::Paths`].
    pub fn query(
        &mut self,
        at: &Attachment<'_>,
        query: &SegmentQuery,
        beacons: &QueryBeacons,
    ) -> Result<SegmentAnswer, QueryError> {
        let Attachment { io, nic, vips, .. } = *at;
        if vips.is_empty() {
            return Err(QueryError::NotOnOneInterface);
        }
        let keep = if self.search.silent == 0 {
            TABLES_LIVE
        } else {
            TABLES_SILENT
        };
        if self
            .read
            .is_none_or(|(of, then)| of != nic || then + keep <= io.now())
        {
            self.tables = (at.read_tables)()?;
            self.read = Some((nic, io.now()));
            // Only a gateway relays, so the search returns to it. The present host is asked next.
            if self.search.silent == 0 && !self.tables.gateways.is_empty() && !self.asks_gateway() {
                self.search.overheard = self.search.host.take().map(|host| host.address);
            }
        }
        let segment = Segment {
            nic,
            vips,
            tables: &self.tables,
            query,
            member_macs: &beacons.member_macs,
        };
        if let Some((gateway, payload)) = self.search.gateway.zip(beacons.relayed.as_ref()) {
            // The copy for the VIP comes back, and shows a survivor that the gateway relays.
            let is_survivor = query
                .relayed
                .is_some_and(|b| b.kind == BeaconKind::Role(SegmentRole::Survivor));
            let hosts = query
                .members
                .iter()
                .copied()
                .chain(is_survivor.then_some(vips[0].address));
            for frame in segment.relayed(gateway, hosts, payload) {
                // The lease depends on the query, and not on this datagram.
                io.send(nic, &frame).ok();
            }
        }
        let mut answer = self.search.run(io, &segment)?;
        if query.topic == QueryTopic::Paths
            && answer.is_live
            && (0..path_test::FRAMES_MAX).all(|_| self.search.may_search(io.now()))
        {
            // The host has answered, whatever becomes of the test.
            answer.paths =
                path_test::run(io, &segment, self.search.gateway, query.within).unwrap_or_default();
        }
        self.gateway_answers = match self.asks_gateway() {
            true => self.gateway_answers.saturating_add(answer.is_live.into()),
            false => 0,
        };
        Ok(answer)
    }

    fn asks_gateway(&self) -> bool {
        self.search
            .host
            .is_some_and(|host| self.tables.gateways.contains(&host.address))
    }

    /// Whether a gateway has been answering for long enough to have heard a periodic announcement.
    pub const fn has_steady_gateway(&self) -> bool {
        self.gateway_answers >= STEADY_ANSWERS
    }

    /// Repeats the query a few times until a host answers, for preflight.
    pub fn find_host(
        at: &Attachment<'_>,
        query: &SegmentQuery,
    ) -> Result<Option<LiveHost>, QueryError> {
        const QUERIES: usize = 5;
        let mut querier = Querier::default();
        for _ in 0..QUERIES {
            if querier.query(at, query, &QueryBeacons::default())?.is_live {
                break;
            }
        }
        let Some(host) = querier.search.host else {
            return Ok(None);
        };
        let segment = Segment {
            nic: at.nic,
            vips: at.vips,
            tables: &querier.tables,
            query,
            member_macs: &[],
        };
        let test = || beacon_test::run(at.io, &segment, querier.search.gateway);
        let beacons = (query.topic == QueryTopic::Vip).then(test).transpose()?;
        let beacons_pass = matches!(
            beacons,
            Some(BeaconPaths::DirectOnly | BeaconPaths::DirectAndRelayed)
        );
        Ok(Some(LiveHost {
            beacons,
            has_arp_cache: beacons_pass
                && path_test::finds_cache(at.io, &segment, querier.search.gateway)?,
            address: host.address,
            is_gateway: querier.tables.gateways.contains(&host.address),
        }))
    }
}

impl Search {
    fn run(&mut self, io: &dyn FrameIo, segment: &Segment<'_>) -> io::Result<SegmentAnswer> {
        let (nic, topic, within) = (segment.nic, &segment.query.topic, segment.query.within);
        let (end, mut search_at) = (io.now() + within, io.now() + within / 3);
        let is_about_vip = matches!(topic, QueryTopic::Vip);
        if is_about_vip {
            self.vip_turn = (self.vip_turn + 1) % segment.vips.len();
            let vip = segment.vips[self.vip_turn].address;
            // The request is like that for a host, so no filter can pass only one of the two.
            let request = segment.request(vip, None);
            io.send(nic, &request.unwrap_or_else(|| frames::probe(vip, nic.mac)))?;
        }
        let awaits_gateway = segment.query.asks_gateway && segment.gateways().next().is_some();
        self.ask_first(io, segment)?;
        // The test of the paths needs the whole budget, and the search returns to the gateway anyway.
        if awaits_gateway && *topic != QueryTopic::Paths {
            self.ask_gateway(io, segment)?;
        }
        self.silent += 1;
        let mut answer = SegmentAnswer::default();
        loop {
            let Some((index, frame)) = next(io, search_at.min(end))? else {
                if io.now() >= end {
                    // A thread that was suspended may have missed the VIP owner's answer.
                    answer.is_live &= !is_about_vip || io.now() < end + within / 2;
                    return Ok(answer);
                }
                if !answer.is_live && self.may_search(io.now()) {
                    match self.overheard.take() {
                        Some(host) => ask(io, segment, host, None)?,
                        None => self.ask_next(io, segment)?,
                    }
                }
                search_at = if answer.is_live {
                    end
                } else {
                    io.now() + within / 4
                };
                continue;
            };
            let claim = frames::read_claim(&frame);
            let Some(claim) = claim.filter(|c| index == nic.index && !io.is_own(c.mac)) else {
                continue;
            };
            let is_reply = frames::is_reply_to(&frame, nic.mac);
            // A router with local proxy ARP replies for every address, even a free one.
            let is_by_proxy = is_reply && Some(claim.mac) == self.gateway;
            if is_about_vip && segment.is_vip(claim.address) && !is_by_proxy {
                let has_other_mac = answer.vip_answered && !answer.has_member_mac;
                answer.has_member_mac = !has_other_mac && segment.member_macs.contains(&claim.mac);
                answer.vip_answered = true;
            }
            if segment.gateways().any(|gateway| gateway == claim.address)
                && !segment.is_member(claim.address, Some(claim.mac))
            {
                self.gateway = Some(claim.mac);
                answer.gateway_answered |= is_reply;
            }
            if !answer.is_live && segment.counts(claim.address, Some(claim.mac)) {
                if is_reply {
                    (self.host, self.silent, self.asked) = (Some(claim), 0, 0);
                    answer.is_live = true;
                } else if segment.is_on_link(claim.address) {
                    self.overheard = Some(claim.address);
                }
            }
            // A cached reply must not hide the slower one of a machine that is no member.
            let knows_vip = answer.vip_answered == is_about_vip && !answer.has_member_mac;
            if answer.is_live && knows_vip && (answer.gateway_answered || !awaits_gateway) {
                return Ok(answer);
            }
        }
    }

    /// A silent host keeps every second turn, because the fault may be in this node's own port.
    fn ask_first(&mut self, io: &dyn FrameIo, segment: &Segment<'_>) -> io::Result<()> {
        let known = self
            .host
            .filter(|host| segment.counts(host.address, Some(host.mac)));
        let Some(host) = known.filter(|_| self.silent.is_multiple_of(2)) else {
            return self.ask_next(io, segment);
        };
        ask(
            io,
            segment,
            host.address,
            (self.silent == 0).then_some(host.mac),
        )
    }

    /// Asks a gateway while another host answers. The search for a host includes the gateways anyway.
    fn ask_gateway(&mut self, io: &dyn FrameIo, segment: &Segment<'_>) -> io::Result<()> {
        let gateways = Vec::from_iter(segment.gateways());
        let has_other_host = self.host.is_some_and(|h| !gateways.contains(&h.address));
        if !has_other_host || self.silent > 0 || !self.may_search(io.now()) {
            return Ok(());
        }
        self.gateway_turn = (self.gateway_turn + 1) % gateways.len();
        ask(io, segment, gateways[self.gateway_turn], None)
    }

    fn ask_next(&mut self, io: &dyn FrameIo, segment: &Segment<'_>) -> io::Result<()> {
        let candidates = segment.candidates();
        let Some(turn) = self.asked.checked_rem(candidates.len()) else {
            return Ok(());
        };
        self.asked = turn + 1;
        ask(io, segment, candidates[turn], None)
    }

    fn may_search(&mut self, now: Duration) -> bool {
        let free = self.budget.iter_mut().find(|at| **at <= now);
        free.map(|at| *at = now + Duration::from_secs(1)).is_some()
    }
}

fn ask(io: &dyn FrameIo, segment: &Segment<'_>, host: IpAddr, mac: Option<Mac>) -> io::Result<()> {
    let request = segment.request(host, mac);
    request.map_or(Ok(()), |frame| io.send(segment.nic, &frame))
}
