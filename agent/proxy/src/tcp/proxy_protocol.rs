//! Reads the PROXY header of a connection without consuming any later byte. `accept` ensures that
//! the peer is in `accept_proxy`.
//!
//! The header is limited by [`PROXY_HEADER_TIMEOUT`] and by the protocol's maximum length.

use super::stream::Stream;
use ha_core::model::proxy_header::{self as header, HeaderParse, ProxiedAddresses, V2_MAX};
use std::future::poll_fn;
use std::io;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

/// The timeout for the whole PROXY header, counted from the accept.
pub const PROXY_HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the header's addresses, or `None` if the peer connects on its own behalf.
///
/// # Errors
/// The header is invalid or late, or the connection ends.
pub(super) async fn take(client: &mut Stream) -> io::Result<Option<ProxiedAddresses>> {
    let late = |_| {
        io::Error::new(
            io::ErrorKind::TimedOut,
            "timed out waiting for the PROXY header",
        )
    };
    timeout(PROXY_HEADER_TIMEOUT, take_all(client))
        .await
        .map_err(late)?
}

async fn take_all(client: &mut Stream) -> io::Result<Option<ProxiedAddresses>> {
    let mut bytes = vec![0; V2_MAX];
    let mut taken = 0;
    loop {
        let seen = poll_fn(|cx| client.poll_peek(cx, &mut bytes[taken..])).await?;
        if seen == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        // Consume only header bytes. While the header is incomplete, all bytes belong to it.
        let (until, complete) = match header::read(&bytes[..taken + seen]) {
            HeaderParse::Invalid(why) => return Err(io::Error::other(why)),
            HeaderParse::Incomplete => (taken + seen, None),
            HeaderParse::Complete { length, ends } => (length, Some(ends)),
        };
        // Tokio takes a read that fills its buffer as a sign that more is waiting.
        taken += client.read_exact(&mut bytes[taken..until]).await?;
        if let Some(ends) = complete {
            return Ok(ends);
        }
    }
}
