//! Answers the probes with which standby nodes test the virtual IP, without creating a session.
//!
//! Only a connection from a member's address and a probe's source port is inspected. Unless it
//! begins with a probe's request, it is admitted like any other, with its bytes unread.

use super::drill_transfer;
use super::stream::{Accepted, Stream};
use crate::worker::Worker;
use ha_core::control::drill::{
    HOLD_BYTES, HOLD_REQUEST, IDENTIFY_REQUEST, TRANSFER_REQUEST, TRANSFER_TIMEOUT, WATCH_MAX,
};
use ha_core::control::tickle::ClientConnection;
use ha_core::control::vip_probe::{
    FULL_REQUEST, GREETING, PADDING, SMALL_REQUEST, SOURCE_PORTS, STEP_TIMEOUT,
};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

/// Longer than a probe's own timeouts, so that a slow probe is not taken for a client.
const PATIENCE: Duration = STEP_TIMEOUT.saturating_mul(3);
/// How often a held connection checks the gate, which does not announce that a deadline has passed.
const GATE_POLL: Duration = Duration::from_millis(100);
/// The requests that are answered at once.
const REQUESTS: [&[u8; 16]; 4] = [
    SMALL_REQUEST,
    FULL_REQUEST,
    IDENTIFY_REQUEST,
    TRANSFER_REQUEST,
];

/// Whether a connection from `client` may be a probe.
pub(super) fn is_candidate(worker: &Worker, client: SocketAddr) -> bool {
    if !SOURCE_PORTS.contains(&client.port()) {
        return false;
    }
    let (ip, now) = (client.ip().to_canonical(), worker.now());
    let is_member = || worker.counted_view().view().routes.members.contains(&ip);
    worker.shared().probes().is_source(ip, is_member, now)
}

/// Answers a probe, or passes any other connection to `admit`.
pub(super) fn inspect(
    worker: Rc<Worker>,
    stream: impl Accepted,
    connection: ClientConnection,
    admit: impl FnOnce(&Rc<Worker>, Stream) + 'static,
) {
    let Some(counted) = worker.shared().probes().begin_inspection() else {
        return worker.prepare_abort(&stream);
    };
    let lease_ended = worker.shared().gate().next_close();
    let resets = worker.shared().gate().resets();
    tokio::task::spawn_local(async move {
        let _counted = counted;
        let Ok(mut stream) = stream.into_stream() else {
            return;
        };
        stream.acknowledge();
        let mut request = [0; SMALL_REQUEST.len()];
        // A probe sends its request in one segment.
        let peek = poll_fn(|cx| stream.poll_peek(cx, &mut request));
        let peeked = tokio::select! {
            biased;
            // The request or the reset of a probe may have gone to the next owner. If the VIP came
            // back in time, the silent connection would be taken for a client.
            () = lease_ended => return worker.prepare_abort(&stream),
            peeked = timeout(PATIENCE, peek) => peeked,
        };
        match peeked {
            Ok(Ok(_)) if request == *HOLD_REQUEST => {
                let _held = worker.shared().probes().hold(connection);
                tokio::select! {
                    biased;
                    () = sessions_reset(&worker, resets) => {}
                    _ = timeout(WATCH_MAX, answer(&worker, &mut stream)) => {}
                }
                worker.prepare_abort(&stream);
            }
            Ok(Ok(_)) if REQUESTS.contains(&&request) => {
                let within = match request == *TRANSFER_REQUEST {
                    true => PATIENCE + TRANSFER_TIMEOUT,
                    false => PATIENCE,
                };
                // The standby judges the result, so an error needs no handling here.
                let _ = timeout(within, answer(&worker, &mut stream)).await;
                worker.prepare_abort(&stream);
            }
            // A probe that has given up has reset the connection.
            Ok(Err(_)) => {}
            Ok(Ok(_)) | Err(_) => admit(&worker, stream),
        }
    });
}

/// Completes when the gate ends the sessions that began while it showed `resets`.
async fn sessions_reset(worker: &Worker, resets: u64) {
    let gate = worker.shared().gate();
    let mut changes = gate.subscribe();
    while gate.resets() == resets && gate.keeps_sessions(worker.now()) {
        let _ = timeout(GATE_POLL, changes.changed()).await;
    }
}

async fn answer(worker: &Worker, stream: &mut Stream) -> io::Result<()> {
    let may_serve = || match worker.may_serve() {
        true => Ok(()),
        false => Err(io::Error::from(io::ErrorKind::ConnectionAborted)),
    };
    let mut request = [0; SMALL_REQUEST.len()];
    stream.read_exact(&mut request).await?;
    may_serve()?;
    if [IDENTIFY_REQUEST, TRANSFER_REQUEST, HOLD_REQUEST].contains(&&request) {
        let node = worker.shared().probes().node();
        let greeting = [*GREETING, node.0.into_bytes()];
        stream.write_all(greeting.as_flattened()).await?;
    } else {
        stream.write_all(GREETING).await?;
    }
    if request == *TRANSFER_REQUEST {
        drill_transfer::exchange(stream, may_serve).await?;
    } else if request == *HOLD_REQUEST {
        let mut bytes = vec![0; HOLD_BYTES];
        stream.read_exact(&mut bytes).await?;
        // The connection stands for a session, so it outlasts a pause.
        while !worker.may_serve() {
            sleep(GATE_POLL).await;
        }
        stream.write_all(&bytes).await?;
    } else if request == *FULL_REQUEST {
        let mut padding = vec![0; PADDING.iter().sum()];
        stream.read_exact(&mut padding).await?;
        for size in PADDING {
            may_serve()?;
            stream.write_all(&padding[..size]).await?;
        }
    }
    // Closing first would reset the connection and discard the reply.
    stream.read(&mut request).await.map(drop)
}
