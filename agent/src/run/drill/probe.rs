//! Connects to the VIP and learns which node's agent answers.

use crate::run::vip_probe::{connect, open};
use ha_api::context::Context;
use ha_core::base::id::NodeId;
use ha_core::control::drill::IDENTIFY_REQUEST;
use ha_core::control::vip_probe::{GREETING, PortKind, ProbeTarget, SOURCE_PORTS};
use ha_os::boot_now;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

/// Rotates the source ports of all of a drill's connections.
static NEXT_PORT: AtomicUsize = AtomicUsize::new(0);

fn socket(target: ProbeTarget) -> Result<TcpSocket, &'static str> {
    let next =
        || SOURCE_PORTS.start + (NEXT_PORT.fetch_add(1, Relaxed) % SOURCE_PORTS.len()) as u16;
    let socket = open(target, &mut std::iter::repeat_with(next));
    socket.ok_or("the probing node has no free source port")
}

/// The node that answers on a port. The answer on a direct or local port names no node, so it
/// counts for the recorded VIP owner, and only ARP reveals a second machine.
pub(super) async fn identify(
    cx: &Context,
    target: ProbeTarget,
    within: Duration,
) -> Result<NodeId, String> {
    if target.kind == PortKind::Proxied {
        return Ok(greet(target, IDENTIFY_REQUEST, within).await?.1);
    }
    match tokio::time::timeout(within, connect(socket(target)?, target)).await {
        Err(_) => return Err(format!("no answer within {within:?}")),
        Ok(Err(e)) if e.kind() != io::ErrorKind::ConnectionRefused || !target.kind.may_refuse() => {
            return Err(e.kind().to_string());
        }
        Ok(answered) => drop(answered),
    }
    let owner = cx
        .consensus
        .facts()
        .holder
        .as_ref()
        .map(|holder| holder.node);
    Ok(owner.ok_or("a machine answers, but no node owns the VIP")?)
}

/// Sends `request` and reads the greeting. `within` must be shorter than the time for which the
/// proxy waits for a request, or the proxy would forward a late one to the application.
pub(super) async fn greet(
    target: ProbeTarget,
    request: &[u8; 16],
    within: Duration,
) -> Result<(TcpStream, NodeId), String> {
    let socket = socket(target)?;
    let (began, mut reply) = (boot_now(), [0; 32]);
    let exchange = async {
        let mut stream = socket.connect(target.at).await?;
        if boot_now().saturating_since(began) > within {
            return Err(io::Error::from(io::ErrorKind::TimedOut));
        }
        stream.write_all(request).await?;
        stream.read_exact(&mut reply).await?;
        Ok(stream)
    };
    let stream = match tokio::time::timeout(within, exchange).await {
        Ok(done) => done.map_err(|error| error.kind().to_string())?,
        Err(_) => return Err(format!("no answer within {within:?}")),
    };
    let node = reply.strip_prefix(GREETING).and_then(NodeId::from_slice);
    Ok((stream, node.ok_or("another program answers")?))
}
