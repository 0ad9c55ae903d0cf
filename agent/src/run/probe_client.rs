//! The client of the VIP probe. [`probe`] makes the routine test, and a drill uses [`identify`] and
//! [`greet`] to learn which node answers.

use ha_api::context::Context;
use ha_config::VipMode;
use ha_core::base::id::NodeId;
use ha_core::control::drill::IDENTIFY_REQUEST;
use ha_core::control::vip_probe::{
    DIRECT_TTL, FULL_REQUEST, GREETING, PADDING, PortKind, ProbeFault, ProbeOutcome, ProbeTarget,
    SMALL_REQUEST, SOURCE_PORTS, STEP_TIMEOUT,
};
use ha_os::boot_now;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

/// A step that ends this much after its timeout was held up on this machine.
const LATE: Duration = Duration::from_millis(250);

/// The positions of the routine probes and of a drill in the range of source ports.
static ROUTINE_PORT: AtomicUsize = AtomicUsize::new(0);
static DRILL_PORT: AtomicUsize = AtomicUsize::new(0);

/// Why a connection of a drill has identified no node.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProbeError {
    #[error("the probing node has no free source port")]
    NoSourcePort,
    #[error("no answer within {within:?}")]
    NoAnswer { within: Duration },
    #[error("{}", .0.kind())]
    Io(#[from] io::Error),
    #[error("a machine answers, but no node owns the VIP")]
    NoOwner,
    #[error("another program answers")]
    Foreign,
}

/// Windows completes every handshake, so the application sees its probes. Only native mode accepts
/// that, because such a cluster may have no Linux node.
pub(super) fn probes_kind(mode: VipMode, kind: PortKind) -> bool {
    match kind {
        PortKind::Proxied => true,
        PortKind::Direct => !ha_os::WINDOWS,
        PortKind::Local | PortKind::LocalRange => !ha_os::WINDOWS || mode == VipMode::Native,
    }
}

/// Tests one port. An error is the outcome of the step that ended the probe.
pub(super) async fn probe(target: ProbeTarget) -> Result<(), ProbeOutcome> {
    let socket = open(target, &ROUTINE_PORT).ok_or(ProbeOutcome::Inconclusive)?;
    let mut stream = step(ProbeFault::NoAnswer, connect(socket, target)).await?;
    if target.kind != PortKind::Proxied {
        return Ok(());
    }
    let request = match target.full_size {
        true => FULL_REQUEST,
        false => SMALL_REQUEST,
    };
    let greeting: [u8; GREETING.len()] =
        step(ProbeFault::Silent, ask(&mut stream, request)).await?;
    if greeting != *GREETING {
        return Err(ProbeOutcome::Failed(ProbeFault::Foreign));
    }
    if target.full_size {
        let exchange = async {
            let mut padding = vec![0; PADDING.iter().sum()];
            for size in PADDING {
                stream.write_all(&padding[..size]).await?;
            }
            stream.read_exact(&mut padding).await
        };
        step(ProbeFault::LargePackets, exchange).await?;
    }
    Ok(())
}

/// Runs one step of a probe. A late step ends the probe even if it succeeded, because the proxy may
/// have stopped waiting for the request and would forward it to the application.
async fn step<T>(
    on_timeout: ProbeFault,
    work: impl Future<Output = io::Result<T>>,
) -> Result<T, ProbeOutcome> {
    let began = boot_now();
    let result = tokio::time::timeout(STEP_TIMEOUT, work).await;
    if boot_now().saturating_since(began) > STEP_TIMEOUT + LATE {
        return Err(ProbeOutcome::Inconclusive);
    }
    let fault = match result.map(|done| done.map_err(|error| error.kind())) {
        Ok(Ok(value)) => return Ok(value),
        Err(_) | Ok(Err(ErrorKind::TimedOut)) => on_timeout,
        Ok(Err(ErrorKind::ConnectionRefused)) => ProbeFault::Refused,
        Ok(Err(ErrorKind::UnexpectedEof)) => ProbeFault::Foreign,
        Ok(Err(
            ErrorKind::HostUnreachable
            | ErrorKind::NetworkUnreachable
            | ErrorKind::PermissionDenied,
        )) => ProbeFault::NoRoute,
        Ok(Err(_)) => return Err(ProbeOutcome::Inconclusive),
    };
    Err(ProbeOutcome::Failed(fault))
}

/// The node that answers on a port. The answer on a direct or local port names no node, so it
/// counts for the recorded VIP owner, and only ARP reveals a second machine.
pub(super) async fn identify(
    cx: &Context,
    target: ProbeTarget,
    within: Duration,
) -> Result<NodeId, ProbeError> {
    if target.kind == PortKind::Proxied {
        return Ok(greet(target, IDENTIFY_REQUEST, within).await?.1);
    }
    let socket = open(target, &DRILL_PORT).ok_or(ProbeError::NoSourcePort)?;
    match tokio::time::timeout(within, connect(socket, target)).await {
        Err(_) => return Err(ProbeError::NoAnswer { within }),
        Ok(Err(e)) if e.kind() != io::ErrorKind::ConnectionRefused || !target.kind.may_refuse() => {
            return Err(e.into());
        }
        Ok(answered) => drop(answered),
    }
    let owner = cx
        .consensus
        .facts()
        .owner
        .as_ref()
        .map(|vip_owner| vip_owner.node);
    owner.ok_or(ProbeError::NoOwner)
}

/// Sends `request` and reads the greeting. `within` must be shorter than the time for which the
/// proxy waits for a request, or the proxy would forward a late one to the application.
pub(super) async fn greet(
    target: ProbeTarget,
    request: &[u8; 16],
    within: Duration,
) -> Result<(TcpStream, NodeId), ProbeError> {
    let socket = open(target, &DRILL_PORT).ok_or(ProbeError::NoSourcePort)?;
    let began = boot_now();
    let exchange = async {
        let mut stream = connect(socket, target).await?;
        if boot_now().saturating_since(began) > within {
            return Err(io::Error::from(io::ErrorKind::TimedOut));
        }
        let reply: [u8; 32] = ask(&mut stream, request).await?;
        Ok((stream, reply))
    };
    let done = tokio::time::timeout(within, exchange).await;
    let (stream, reply) = done.map_err(|_| ProbeError::NoAnswer { within })??;
    let node = reply.strip_prefix(GREETING).and_then(NodeId::from_slice);
    Ok((stream, node.ok_or(ProbeError::Foreign)?))
}

/// Binds the next free source port. Rotating them keeps a probe from meeting the remains of an
/// earlier one in a firewall or on the owner.
fn open(target: ProbeTarget, position: &AtomicUsize) -> Option<TcpSocket> {
    let socket = match target.at {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    };
    let socket = socket.ok()?;
    socket.set_nodelay(true).ok()?;
    // Closing with a reset frees the port at once.
    socket.set_zero_linger().ok()?;
    if target.kind != PortKind::Proxied {
        let ttl = (target.kind == PortKind::Direct).then_some(DIRECT_TTL);
        ha_node_host::platform::prepare_handshake_probe(&socket, target.at, ttl).ok()?;
    }
    let next = || SOURCE_PORTS.start + (position.fetch_add(1, Relaxed) % SOURCE_PORTS.len()) as u16;
    let mut ports = std::iter::repeat_with(next).take(SOURCE_PORTS.len());
    let is_bound = ports.any(|port| socket.bind(SocketAddr::new(target.from, port)).is_ok());
    is_bound.then_some(socket)
}

/// Where a reset passes, a firewall's rejection must not.
async fn connect(socket: TcpSocket, target: ProbeTarget) -> io::Result<TcpStream> {
    match target.kind.may_refuse() {
        true => ha_node_host::platform::connect_noting_icmp(socket, target.at).await,
        false => socket.connect(target.at).await,
    }
}

/// Sends `request` to the proxy and reads a reply of `N` bytes.
async fn ask<const N: usize>(stream: &mut TcpStream, request: &[u8]) -> io::Result<[u8; N]> {
    let mut reply = [0; N];
    stream.write_all(request).await?;
    stream.read_exact(&mut reply).await?;
    Ok(reply)
}
