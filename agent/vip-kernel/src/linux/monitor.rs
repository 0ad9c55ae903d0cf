//! The `ha-watch` thread, which detects carrier changes, deleted VIPs and address conflicts.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ha_vip::beacons::{BEACON_AGE_MAX, BeaconLimit};
use netlink_sys::{Socket, SocketAddr};
use socket2::SockRef;

use super::clock::boot_now;
use super::netlink::Netlink;
use super::netlink::addresses::{self, RTM_DELADDR};
use super::netlink::links::{self, Link, RTM_DELLINK};
use super::netlink::message::messages;
use super::packet::frames::{
    AddressClaim, Mac, is_private_answer, read_beacon, read_claim, source,
};
use super::packet::{EQUAL, PacketSocket, op, wait_readable};
use super::shared::Shared;
use crate::types::VipEvent;

const RTMGRP_LINK: u32 = 1;
const RTMGRP_IPV4_IFADDR: u32 = 0x10;
const RTMGRP_IPV6_IFADDR: u32 = 0x100;
/// Poll timeout, in case a notification was missed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Frames read in a row before the other sockets get their turn.
const BURST: usize = 64;

/// The sockets that the thread polls.
pub(crate) struct MonitorSockets {
    pub(crate) route: Netlink,
    pub(crate) notifications: Socket,
    pub(crate) arp: PacketSocket,
    pub(crate) relayed: PacketSocket,
    /// Absent where the kernel has no IPv6.
    pub(crate) advertisements: Option<PacketSocket>,
    /// Its other end is closed when it is time to stop.
    pub(crate) stop: UnixStream,
}

impl MonitorSockets {
    fn for_frames(&self) -> impl Iterator<Item = &PacketSocket> {
        [&self.arp, &self.relayed]
            .into_iter()
            .chain(&self.advertisements)
    }
}

/// Opens a non-blocking socket for link changes and address deletions. Additions are filtered out,
/// because the owner refreshes its addresses several times a second.
pub(crate) fn notification_socket() -> io::Result<Socket> {
    let socket = Socket::new(libc::NETLINK_ROUTE)?;
    // Each notification is one datagram with its type at byte 4. BPF loads it in network byte
    // order.
    let added = u32::from(libc::RTM_NEWADDR.to_be());
    let program = [
        op(libc::BPF_LD | libc::BPF_H | libc::BPF_ABS, 0, 0, 4),
        op(EQUAL, 0, 1, added),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, 0),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, u32::MAX),
    ];
    SockRef::from(&socket).attach_filter(&program)?;
    let groups = RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR;
    socket.bind(&SocketAddr::new(0, groups))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Updates the carrier flag, which is set only if every interface with a VIP has carrier.
pub(crate) fn update_carrier(shared: &Shared, interfaces: &BTreeMap<u32, String>) {
    let Ok(mut route) = Netlink::open(libc::NETLINK_ROUTE, Duration::from_millis(200)) else {
        return;
    };
    if let Ok(links) = links::list(&mut route) {
        set_carrier(shared, interfaces, &links);
    }
}

fn set_carrier(shared: &Shared, interfaces: &BTreeMap<u32, String>, links: &[Link]) {
    let has = |index: &u32| links.iter().any(|l| l.index == *index && l.carrier);
    let up = !interfaces.is_empty() && interfaces.keys().all(has);
    let is_unplugged = !interfaces.is_empty() && !interfaces.keys().any(has);
    shared.is_unplugged.store(is_unplugged, Ordering::Relaxed);
    shared.carrier.store(up, Ordering::Relaxed);
}

/// Runs until shutdown.
pub(crate) fn run(shared: &Arc<Shared>, sockets: MonitorSockets) {
    let mut monitor = MonitorThread {
        shared: shared.clone(),
        links: Vec::new(),
        buffer: vec![0; 64 * 1024],
        sockets,
    };
    let mut limit = BeaconLimit::default();
    monitor.check_links();
    while !shared.is_stopping() {
        let sockets = &monitor.sockets;
        let mut fds = vec![sockets.stop.as_fd(), sockets.notifications.as_fd()];
        fds.extend(sockets.for_frames().map(PacketSocket::fd));
        wait_readable(&fds, POLL_INTERVAL);
        monitor.read_notifications();
        monitor.read_frames(&mut limit);
    }
}

struct MonitorThread {
    shared: Arc<Shared>,
    links: Vec<Link>,
    buffer: Vec<u8>,
    sockets: MonitorSockets,
}

impl MonitorThread {
    fn read_notifications(&mut self) {
        let mut links_changed = false;
        for _ in 0..BURST {
            let length = match self.sockets.notifications.recv(&mut self.buffer, 0) {
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                // Notifications were lost (ENOBUFS), so check everything.
                Err(_) => {
                    links_changed = true;
                    self.wake_address_thread(false);
                    break;
                }
            };
            for message in messages(&self.buffer[..length]) {
                links_changed |= links::read(message).is_some() || message.kind == RTM_DELLINK;
                let gone = (message.kind == RTM_DELADDR).then(|| addresses::read(message));
                let plan = self.shared.plan();
                if gone
                    .flatten()
                    .is_some_and(|a| plan.find(a.address).is_some())
                {
                    self.wake_address_thread(false);
                }
            }
        }
        if links_changed {
            self.check_links();
        }
    }

    /// Reports carrier changes, and announces the VIPs when a link comes up or its MAC changes.
    fn check_links(&mut self) {
        let links = match links::list(&mut self.sockets.route) {
            Ok(links) => links,
            Err(error) => {
                return self
                    .shared
                    .report_failure(format!("cannot list interfaces: {error}"));
            }
        };
        let interfaces = self.shared.plan().interfaces();
        for (index, name) in &interfaces {
            let carrier = |links: &[Link]| links.iter().any(|l| l.index == *index && l.carrier);
            let known = self.links.iter().any(|l| l.index == *index);
            let (was, up) = (carrier(&self.links), carrier(&links));
            if known && was != up {
                tracing::info!(interface = name, up, "carrier changed");
                self.shared.emit(VipEvent::Carrier {
                    interface: name.clone(),
                    up,
                });
                if up {
                    self.wake_address_thread(true);
                }
            }
            let mac = |links: &[Link]| links.iter().find(|l| l.index == *index)?.mac;
            if known && was && up && mac(&self.links) != mac(&links) {
                tracing::info!(interface = name, "MAC address changed");
                self.wake_address_thread(true);
            }
        }
        let indexes = |links: &[Link]| links.iter().map(|l| l.index).collect::<Vec<_>>();
        if indexes(&links) != indexes(&self.links) {
            self.shared.tables.change(|o| o.check = true);
        }
        set_carrier(&self.shared, &interfaces, &links);
        self.shared
            .links
            .change(|shared| *shared = links[..].into());
        self.links = links;
    }

    fn read_frames(&self, limit: &mut BeaconLimit) {
        let mut buffer = [0; 256];
        for socket in self.sockets.for_frames() {
            for _ in 0..BURST {
                let Ok((index, frame)) = socket.receive(&mut buffer) else {
                    break;
                };
                self.handle_claim(index, frame, read_claim(frame));
                if let Some((source, payload)) = source(frame).zip(read_beacon(frame)) {
                    self.forward_beacon(index, source, payload, socket.age_of_last(), limit);
                }
            }
        }
    }

    fn forward_beacon(
        &self,
        index: u32,
        source: Mac,
        payload: &[u8],
        age: Duration,
        limit: &mut BeaconLimit,
    ) {
        let placed = &self.shared.plan().placed;
        let is_on_segment = placed.is_empty() || placed.iter().any(|vip| vip.index == index);
        if !is_on_segment || self.links.iter().any(|link| link.mac == Some(source)) {
            return;
        }
        let now = boot_now();
        if age < BEACON_AGE_MAX && limit.admit(source, now) {
            let (payload, at) = (payload.to_vec(), now.saturating_sub(age));
            self.shared.emit(VipEvent::Beacon {
                payload,
                source,
                at,
            });
        }
    }

    fn handle_claim(&self, index: u32, frame: &[u8], claim: Option<AddressClaim>) {
        let Some(AddressClaim { address, mac }) = claim else {
            return;
        };
        let now = boot_now();
        let ours = self
            .shared
            .plan()
            .on_segment()
            .any(|p| p.address == address && p.index == index);
        let foreign = !self.links.iter().any(|l| l.mac == Some(mac));
        if !ours || !foreign {
            return;
        }
        // The probe that asked reports this answer. It misleads no client, so the owner stays.
        let mut own = self.links.iter().filter_map(|l| l.mac);
        if own.any(|own| is_private_answer(frame, own)) {
            return;
        }
        self.shared.parking.claimed(address, mac);
        if !self.is_held(now) {
            return;
        }
        let on_claim = self.shared.settings.on_conflict;
        let claim = AddressClaim { address, mac };
        if !self.shared.conflicts().record(claim, on_claim, now) {
            return;
        }
        self.shared.emit(VipEvent::AddressConflict { address, mac });
        self.wake_address_thread(true);
    }

    fn is_held(&self, now: Duration) -> bool {
        self.shared
            .address
            .change(|o| o.held.is_some_and(|until| until > now))
    }

    fn wake_address_thread(&self, announce: bool) {
        self.shared.address.change(|o| {
            o.announce |= announce;
            o.requested += 1;
        });
    }
}
