//! Handles the segments of connections that were [carried over](ha_core::control::carry_over) a move.

use super::Plane;
use crate::engine::Mode;
use crate::engine::passing::{self, PassedTable};
use ha_core::base::time::Instant;
use ha_core::control::carry_over::Remainder;
use ha_core::control::tickle::ClientConnection;
use ha_vip::frames::Mac;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

impl Plane {
    pub(crate) fn remainder(&self) -> Remainder {
        let mut remainder = Remainder::default();
        for link in self.egress.links().iter() {
            remainder
                .macs
                .extend(link.vips.iter().map(|vip| ((*vip).into(), link.own.mac)));
        }
        for (vip, client) in self.stack.unfinished() {
            remainder
                .connections
                .push(ClientConnection::new(vip.into(), client.into()));
        }
        remainder
    }

    pub(crate) fn pass_on(&self, connections: BTreeMap<ClientConnection, Mac>) {
        let (mut feed, now) = self.feed();
        feed.passed.macs = connections;
        if !self.withholds_resets(now) {
            feed.passed.tickled.clear();
        }
    }

    /// Never blocks.
    pub(crate) fn withhold_resets(&self, until: Option<Instant>) {
        self.withhold_until
            .store(until.map_or(0, |at| at.0), SeqCst);
    }

    pub(super) fn withholds_resets(&self, now: Instant) -> bool {
        now.0 < self.withhold_until.load(SeqCst)
    }

    /// Returns whether the TCP packet needs no further handling.
    pub(super) fn carry(
        &self,
        passed: &PassedTable,
        adapter: u16,
        packet: &[u8],
        is_syn: bool,
        mode: Mode,
        now: Duration,
    ) -> bool {
        if mode == Mode::Finishing {
            // The frame comes from the VIP owner, but the reply must go the client's own way.
            if let Some((vip, client, _)) = passing::read(packet)
                && let Some(hop) = self.stack.hop_of(vip, client)
            {
                self.stack.receive(hop, packet, true);
            }
            return true;
        }
        // A client may have repeated its SYN to this node, or used its port again.
        if let Some(mac) = passed.former_owner(packet)
            && !self.stack.recognises(packet)
        {
            self.egress.with_link(adapter, |link| {
                for packet in passing::packets(packet, link.own.mtu).unwrap_or_default() {
                    link.queue_packet(mac, &packet, &self.egress.totals);
                }
            });
            return true;
        }
        self.withholds_resets(now.into())
            && !is_syn
            && !self.stack.recognises(packet)
            && !passed.is_tickled(packet)
    }
}
