//! The VIP owner's side of a drill's transfer. `ha_core::control::drill` has the protocol.

use ha_core::control::drill::{TRANSFER_BYTES, TRANSFER_CHUNK, fill};
use ring::digest::{Context, SHA256};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::yield_now;

/// Receives and sends the data. It yields after each chunk, so that sessions are not held up.
pub(super) async fn exchange(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    may_serve: impl Fn() -> io::Result<()>,
) -> io::Result<()> {
    let (mut chunk, mut hash) = (vec![0; TRANSFER_CHUNK], Context::new(&SHA256));
    for _ in 0..TRANSFER_BYTES / TRANSFER_CHUNK {
        stream.read_exact(&mut chunk).await?;
        hash.update(&chunk);
        yield_now().await;
    }
    let received = hash.finish();
    may_serve()?;
    stream.write_all(received.as_ref()).await?;

    let seed = received.as_ref().first_chunk().copied().unwrap_or_default();
    let (mut state, mut hash) = (u64::from_le_bytes(seed), Context::new(&SHA256));
    for _ in 0..TRANSFER_BYTES / TRANSFER_CHUNK {
        fill(&mut state, &mut chunk);
        hash.update(&chunk);
        may_serve()?;
        stream.write_all(&chunk).await?;
        yield_now().await;
    }
    may_serve()?;
    stream.write_all(hash.finish().as_ref()).await
}
