//! Answers the queries of `on_quorum_loss = "serve"`: whether the segment is live, whether another
//! machine answers for a VIP, and whether the gateway's replies reach this node.
//!
//! A switch with ARP inspection shuts a port that sends more than 15 ARP frames a second. A node has
//! up to four rounds a second, each with a beacon, a request to one host and a frame about the VIP.
//! That leaves three frames a second to search for another host.

mod return_path;
mod segment;
#[cfg(test)]
mod tests;

pub use segment::Tables;

use crate::frames::{self, AddressClaim, Mac};
use crate::io::{FrameIo, Nic, next};
use crate::types::Vip;
use ha_core::control::survivor::{QueryTopic, SegmentAnswer, SegmentQuery};
use segment::Segment;
use std::io;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

const SEARCHES_PER_SECOND: usize = 3;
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
    /// Counts the probes for a VIP and the tests of the return path.
    vip_turn: usize,
    sequence: u16,
}

impl Querier {
    /// Blocks for about `query.within` at most. `member_macs` belong to other members.
    pub fn query(
        &mut self,
        at: &Attachment<'_>,
        query: &SegmentQuery,
        member_macs: &[Mac],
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
        }
        let segment = Segment {
            nic,
            vips,
            tables: &self.tables,
            query,
            member_macs,
        };
        Ok(self.search.run(io, &segment)?)
    }

    /// Repeats the query a few times until a host answers, for preflight.
    pub fn find_host(
        at: &Attachment<'_>,
        query: &SegmentQuery,
    ) -> Result<Option<LiveHost>, QueryError> {
        const QUERIES: usize = 5;
        let mut querier = Querier::default();
        for _ in 0..QUERIES {
            if querier.query(at, query, &[])?.is_live {
                break;
            }
        }
        Ok(querier.search.host.map(|host| LiveHost {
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
            io.send(
                nic,
                &frames::probe(segment.vips[self.vip_turn].address, nic.mac),
            )?;
        }
        let path = segment
            .return_path()
            .filter(|_| matches!(topic, QueryTopic::ReturnPath));
        let gateway = path.map(|(gateway, _)| gateway);
        let first = self.ask_first(io, segment)?;
        if let Some(gateway) = gateway.filter(|gateway| Some(*gateway) != first) {
            ask(io, segment, gateway, None)?;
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
                    self.ask_next(io, segment)?;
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
            answer.vip_answered |= is_about_vip && segment.is_vip(claim.address);
            if frames::is_reply_to(&frame, nic.mac)
                && segment.counts(claim.address, Some(claim.mac))
            {
                if !answer.is_live || Some(claim.address) == gateway {
                    (self.host, self.silent, self.asked) = (Some(claim), 0, 0);
                }
                answer.is_live = true;
                if let Some((_, vip)) = path.filter(|(gateway, _)| *gateway == claim.address) {
                    self.sequence = self.sequence.wrapping_add(2);
                    answer.is_contested =
                        return_path::is_contested(io, nic, (vip, claim), self.sequence, end)?;
                    return Ok(answer);
                }
            }
            if answer.is_live && path.is_none() && answer.vip_answered == is_about_vip {
                return Ok(answer);
            }
        }
    }

    /// A silent host keeps every second turn, because the fault may be in this node's own port.
    fn ask_first(&mut self, io: &dyn FrameIo, segment: &Segment<'_>) -> io::Result<Option<IpAddr>> {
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
        )?;
        Ok(Some(host.address))
    }

    fn ask_next(&mut self, io: &dyn FrameIo, segment: &Segment<'_>) -> io::Result<Option<IpAddr>> {
        let candidates = segment.candidates();
        let Some(turn) = self.asked.checked_rem(candidates.len()) else {
            return Ok(None);
        };
        self.asked = turn + 1;
        ask(io, segment, candidates[turn], None)?;
        Ok(Some(candidates[turn]))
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
