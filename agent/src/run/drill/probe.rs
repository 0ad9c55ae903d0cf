//! Connects to the VIP and learns which node's agent answers.

use crate::run::vip_probe::open;
use ha_core::base::id::NodeId;
use ha_core::control::vip_probe::{GREETING, ProbeTarget, SOURCE_PORTS};
use ha_os::boot_now;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Rotates the source ports of all of a drill's connections.
static NEXT_PORT: AtomicUsize = AtomicUsize::new(0);

/// Sends `request` and reads the greeting. `within` must be shorter than the time for which the
/// proxy waits for a request, or the proxy would forward a late one to the application.
pub(super) async fn greet(
    target: ProbeTarget,
    request: &[u8; 16],
    within: Duration,
) -> Result<(TcpStream, NodeId), String> {
    let next =
        || SOURCE_PORTS.start + (NEXT_PORT.fetch_add(1, Relaxed) % SOURCE_PORTS.len()) as u16;
    let socket = open(target, &mut std::iter::repeat_with(next));
    let socket = socket.ok_or("the probing node has no free source port")?;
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
