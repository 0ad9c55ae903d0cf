//! Keeps one connection from occupying the lease thread.
//!
//! The HTTP/2 server handles frames until a read is pending, and Tokio's own budget allows dozens of
//! reads. A backlog of small frames would therefore delay the leases of the other nodes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, ReadBuf};

/// After the read that reaches this many bytes, the runtime polls its sockets and timers, and runs the
/// other tasks. One read returns at most a TLS record.
const BYTES_PER_TURN: usize = 2 << 10;

#[derive(Default)]
pub(super) struct ReadBudget {
    used: usize,
    pause: Option<BoxFuture<'static, ()>>,
}

impl ReadBudget {
    pub(super) fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        // A pending read ends the turn too, and leaves the count at zero.
        let earlier = std::mem::take(&mut self.used);
        let filled = buf.filled().len();
        ready!(Pin::new(stream).poll_read(cx, buf))?;
        let used = earlier + buf.filled().len() - filled;
        if used < BYTES_PER_TURN {
            self.used = used;
        } else {
            self.pause = Some(Box::pin(tokio::task::yield_now()));
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "the task stands for the lease")]
    async fn another_task_runs_while_a_connection_has_a_backlog() {
        let other = tokio::spawn(async {});
        let mut backlog = &[0; 8 * BYTES_PER_TURN][..];
        let mut budget = ReadBudget::default();
        while !other.is_finished() && !backlog.is_empty() {
            let mut bytes = [0; 64];
            let mut buf = ReadBuf::new(&mut bytes);
            let read = std::future::poll_fn(|cx| budget.poll_read(&mut backlog, cx, &mut buf));
            read.await.unwrap();
        }
        assert_eq!(backlog.len(), 7 * BYTES_PER_TURN - 64);
    }
}
