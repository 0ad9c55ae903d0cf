//! Tests from the VIP owner whether a server accepts forwarded packets.
//!
//! ```text
//!   1. ARP or ND for the server's own address --> its MAC address (receive-only servers)
//!   2. SYN or echo request for the VIP, to that MAC address --> any answer from the VIP passes
//!      ARP or ND for the VIP, to that MAC address only      --> any answer fails
//! ```
//!
//! No frame has a virtual IP as its sender. The probe uses a packet socket, because the owner's
//! kernel delivers packets to a virtual IP locally, and discards those that come from it.

mod problem;
mod segment;
mod wire;

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use ha_core::control::direct::{DirectProbe, DirectProbeError, DirectProbeResult};
use ha_core::control::vip_probe::SOURCE_PORTS;
use socket2::{Domain, Socket, Type};

use crate::linux::address::plan::VipPlan;
use crate::linux::packet::PacketSocket;
use crate::linux::packet::frames::{AddressClaim, Mac, read_advertisement, read_arp};
pub(super) use problem::ProbeProblem;
pub(super) use segment::Host;
use segment::{Segment, receive_for};
use wire::{Answer, Attempt};

/// A probe that passes still takes this many rounds, so that one lost frame cannot hide an ARP answer.
const ROUNDS_MIN: usize = 2;

/// Probes a server. Blocks for about 50 ms if it passes, and for less than a second otherwise.
pub(crate) fn probe(plan: &VipPlan, probe: &DirectProbe) -> DirectProbeResult {
    run(plan, probe).map_err(|problem| DirectProbeError {
        text: problem.to_string(),
        is_local: problem.is_local(),
    })
}

/// The state of the test of one virtual IP.
struct Target {
    index: u32,
    attempt: Attempt,
    /// The ARP request or neighbour solicitation for the virtual IP.
    query: Vec<u8>,
    answer: Option<Answer>,
    /// The server has used the virtual IP in ARP or neighbour discovery.
    is_claimed: bool,
}

fn run(plan: &VipPlan, probe: &DirectProbe) -> Result<Mac, ProbeProblem> {
    let (mut host, is_node) = (Host::read()?, !probe.links.is_empty());
    if !is_node && host.has(probe.address) {
        return Err(ProbeProblem::OwnAddress(probe.address));
    }
    let (_reserved, own_port) = reserve_port()?;
    let socket = PacketSocket::for_probe(own_port)?;
    let mut targets: Vec<Target> = Vec::new();
    for &(vip, port) in &probe.targets {
        let segment = host.segment(plan, vip)?;
        let server_mac = if is_node {
            let link = probe.links.iter().find(|link| link.vip == vip);
            link.ok_or(ProbeProblem::NodeRefuses(vip))?.mac
        } else if let Some(known) = targets.iter().find(|t| t.index == segment.index) {
            known.attempt.server_mac
        } else {
            host.resolve(&socket, &segment, probe.address)?
        };
        if let Some(first) = targets.first()
            && !is_node
            && first.attempt.server_mac != server_mac
        {
            return Err(ProbeProblem::SeveralAdapters(first.attempt.vip, vip));
        }
        targets.push(Target::new(&segment, server_mac, own_port, port)?);
    }
    let first = targets.first().ok_or(ProbeProblem::NoTargets)?;
    let mac = first.attempt.server_mac;
    exchange(&socket, &mut targets)?;
    // A conflict harms all clients, so it is reported first.
    targets.sort_by_key(|target| !target.is_claimed);
    targets
        .iter()
        .find_map(|t| t.problem(is_node))
        .map_or(Ok(mac), Err)
}

fn exchange(socket: &PacketSocket, targets: &mut [Target]) -> io::Result<()> {
    let is_answered = |targets: &[Target]| targets.iter().all(|t| t.answer.is_some());
    for (round, wait) in DirectProbe::ROUNDS_MS.into_iter().enumerate() {
        let may_end = round >= ROUNDS_MIN;
        if may_end && is_answered(targets) {
            break;
        }
        for target in &*targets {
            socket.send(target.index, &target.query)?;
            if target.answer.is_none() {
                socket.send(target.index, &target.attempt.request())?;
            }
        }
        receive_for(socket, Duration::from_millis(wait), |index, frame| {
            for target in &mut *targets {
                target.receive(socket, index, frame);
            }
            may_end && is_answered(targets)
        })?;
    }
    Ok(())
}

impl Target {
    fn new(
        segment: &Segment,
        server_mac: Mac,
        own_port: u16,
        port: Option<u16>,
    ) -> Result<Target, ProbeProblem> {
        let vip = segment.vip;
        Ok(Target {
            index: segment.index,
            attempt: Attempt {
                own_mac: segment.mac,
                own: SocketAddr::new(segment.source(vip)?, own_port),
                server_mac,
                vip,
                port,
                sequence: RandomState::new().hash_one(vip) as u32,
            },
            query: segment.query_for_vip(server_mac)?,
            answer: None,
            is_claimed: false,
        })
    }

    fn receive(&mut self, socket: &PacketSocket, index: u32, frame: &[u8]) {
        let Attempt {
            vip: address,
            server_mac: mac,
            ..
        } = self.attempt;
        let claim = read_arp(frame).or_else(|| read_advertisement(frame));
        self.is_claimed |= index == self.index && claim == Some(AddressClaim { address, mac });
        let answer = self.attempt.read(frame);
        if answer == Some(Answer::HalfOpen)
            && let Some(reset) = self.attempt.reset()
        {
            // Without the reset, the server gives up after its own timeout.
            socket.send(self.index, &reset).ok();
        }
        // The first answer counts: the owner forwards a returned request to a server that answers.
        self.answer = self.answer.or(answer);
    }

    fn problem(&self, is_node: bool) -> Option<ProbeProblem> {
        let Attempt {
            vip,
            server_mac: mac,
            port,
            ..
        } = self.attempt;
        Some(match (self.answer, port) {
            _ if self.is_claimed && is_node => ProbeProblem::NodeClaimsVip { vip, mac },
            _ if self.is_claimed => ProbeProblem::ClaimsVip { vip, mac },
            (Some(Answer::HalfOpen | Answer::Accepted), _) => return None,
            (_, Some(port)) if is_node => ProbeProblem::NodeBlocks(SocketAddr::new(vip, port)),
            _ if is_node => ProbeProblem::NodeRefuses(vip),
            (Some(Answer::Returned), _) => ProbeProblem::Routes(vip),
            (None, Some(port)) => ProbeProblem::NoAnswer(SocketAddr::new(vip, port)),
            (None, None) => ProbeProblem::NoEcho(vip),
        })
    }
}

/// Binds a TCP port on all addresses, so that no connection and no other probe uses it meanwhile.
/// Nodes recognise a probe by its source port, one of the [`SOURCE_PORTS`].
fn reserve_port() -> io::Result<(Socket, u16)> {
    static TURN: AtomicUsize = AtomicUsize::new(0);
    let bind_on = |any: IpAddr, port| -> io::Result<Socket> {
        let at = SocketAddr::new(any, port);
        let socket = Socket::new(Domain::for_address(at), Type::STREAM, None)?;
        if any.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        socket.bind(&at.into()).map(|()| socket)
    };
    let bind = |port| match bind_on(Ipv6Addr::UNSPECIFIED.into(), port) {
        Err(e) if e.kind() != io::ErrorKind::AddrInUse => {
            bind_on(Ipv4Addr::UNSPECIFIED.into(), port)
        }
        bound => bound,
    };
    let first = TURN.fetch_add(1, Relaxed) % SOURCE_PORTS.len();
    let mut ports = SOURCE_PORTS.cycle().skip(first).take(SOURCE_PORTS.len());
    let preferred = ports.find_map(|port| bind(port).ok());
    let socket = preferred.map_or_else(|| bind(0), Ok)?;
    let at = socket.local_addr()?.as_socket();
    Ok((socket, at.ok_or(io::ErrorKind::AddrNotAvailable)?.port()))
}
