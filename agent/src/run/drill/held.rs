//! A probe connection that stays open during a handover, to test that the network carries it over.

use super::check::twice;
use crate::run::probe_client::{ProbeError, greet};
use ha_core::base::id::NodeId;
use ha_core::control::drill::{HOLD_BYTES, HOLD_REQUEST, fill};
use ha_core::control::vip_probe::{ProbeTarget, STEP_TIMEOUT};
use ha_proto::control as pb;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Allows for three retransmissions, and ends before the leader gives up on this node's reply.
const ECHO_WITHIN: Duration = Duration::from_millis(2500);

/// Returns the connection and the node that has accepted it.
pub(super) async fn open(target: ProbeTarget) -> Result<(TcpStream, NodeId), ProbeError> {
    twice(|| greet(target, HOLD_REQUEST, STEP_TIMEOUT)).await
}

/// Exchanges bytes with the former owner, and closes the connection.
pub(super) async fn test(stream: TcpStream) -> pb::DrillHeldConnection {
    let error = match tokio::time::timeout(ECHO_WITHIN, echo(stream)).await {
        Ok(Ok(())) => None,
        Ok(Err(error)) => Some(error.kind().to_string()),
        Err(_) => Some(format!("no answer within {ECHO_WITHIN:?}")),
    };
    pb::DrillHeldConnection {
        survived: error.is_none(),
        error: error.unwrap_or_default(),
    }
}

async fn echo(mut stream: TcpStream) -> io::Result<()> {
    let mut sent = vec![0; HOLD_BYTES];
    fill(&mut 0, &mut sent);
    stream.write_all(&sent).await?;
    let mut received = vec![0; HOLD_BYTES];
    stream.read_exact(&mut received).await?;
    if received != sent {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(())
}
