//! Both ends of the test traffic. Each end enforces the limits itself and compares every byte.
//!
//! ```text
//!   server: greeting, seed
//!   client: blocks, END      server: INTACT or DAMAGED
//!   server: blocks, END      client: INTACT or DAMAGED
//! ```

use futures_util::future::try_join_all;
use ha_os::boot_now;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

const GREETING: [u8; 16] = *b"ha-selftest 1\r\n\0";
const BLOCK: usize = 64 << 10;
const MORE: u8 = b'+';
const END: u8 = b'.';
const INTACT: u8 = b'y';
const DAMAGED: u8 = b'n';
/// On a slow path, a sender stops after this time.
const SENDING_MAX: Duration = Duration::from_secs(5);
/// The limit for one direction, including the bytes that were queued when the sender stopped.
const DIRECTION_MAX: Duration = Duration::from_secs(60);
/// The limit for receiving one block.
pub(crate) const STALL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
pub(crate) struct Plan {
    pub(crate) port: u16,
    pub(crate) connections: usize,
    /// In each direction, on all connections together.
    pub(crate) mebibytes: usize,
}

pub(crate) const PEER: Plan = Plan {
    port: 7410,
    connections: 4,
    mebibytes: 64,
};
pub(crate) const LOCAL: Plan = Plan {
    port: 7411,
    connections: 1,
    mebibytes: 16,
};

impl Plan {
    const fn blocks(self) -> usize {
        (self.mebibytes << 20) / BLOCK / self.connections
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("no connection was established")]
    NoConnection,
    #[error("the other side is not a selftest of this release")]
    Protocol,
    #[error("the {0} stalled")]
    Stalled(Direction),
    #[error("the {0} arrived damaged")]
    Damaged(Direction),
    #[error("the connection ended early ({0})")]
    Broken(io::ErrorKind),
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Fault {
        Fault::Broken(error.kind())
    }
}

/// As the client sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Upload,
    Download,
}

impl std::fmt::Display for Direction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Direction::Upload => "upload",
            Direction::Download => "download",
        })
    }
}

/// What arrived intact in one direction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flow {
    pub(crate) bytes: usize,
    pub(crate) took: Duration,
}

/// The upload and the download.
pub(crate) type Transfer = Result<[Flow; 2], Fault>;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// One connection, with the pseudo-random block that both ends derive from its seed.
struct Channel<S> {
    stream: S,
    block: Vec<u8>,
    blocks_max: usize,
}

impl<S: Stream> Channel<S> {
    fn new(stream: S, mut seed: u64, plan: Plan) -> Self {
        let next = |_| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 56) as u8
        };
        let mut block: Vec<u8> = (0..BLOCK).map(next).collect();
        block[0] = MORE;
        Channel {
            stream,
            block,
            blocks_max: plan.blocks(),
        }
    }

    /// Numbers every part of the block, so that a segment of another block does not match.
    fn stamp(&mut self, number: usize) {
        for part in self.block.chunks_mut(512) {
            part[1..3].copy_from_slice(&(number as u16).to_be_bytes());
        }
    }

    async fn send(&mut self, direction: Direction) -> Result<usize, Fault> {
        let end = Instant::now() + SENDING_MAX;
        let mut count = 0;
        while count < self.blocks_max && Instant::now() < end {
            self.stamp(count);
            self.stream.write_all(&self.block).await?;
            count += 1;
        }
        self.stream.write_u8(END).await?;
        match self.stream.read_u8().await? {
            INTACT => Ok(count * BLOCK),
            _ => Err(Fault::Damaged(direction)),
        }
    }

    async fn receive(&mut self, direction: Direction) -> Result<usize, Fault> {
        let stalled = |_| Fault::Stalled(direction);
        let (mut block, mut is_intact) = (vec![0; BLOCK], true);
        for count in 0..=self.blocks_max {
            block[0] = timeout(STALL, self.stream.read_u8())
                .await
                .map_err(stalled)??;
            if block[0] == END {
                self.stream
                    .write_u8(if is_intact { INTACT } else { DAMAGED })
                    .await?;
                return is_intact
                    .then_some(count * BLOCK)
                    .ok_or(Fault::Damaged(direction));
            }
            timeout(STALL, self.stream.read_exact(&mut block[1..]))
                .await
                .map_err(stalled)??;
            self.stamp(count);
            is_intact &= block == self.block;
        }
        Err(Fault::Protocol)
    }
}

/// Runs one direction on all connections.
async fn flow(
    direction: Direction,
    parts: impl Iterator<Item = impl Future<Output = Result<usize, Fault>>>,
) -> Result<Flow, Fault> {
    let start = boot_now();
    let sizes = timeout(DIRECTION_MAX, try_join_all(parts))
        .await
        .map_err(|_| Fault::Stalled(direction))??;
    Ok(Flow {
        bytes: sizes.iter().sum(),
        took: boot_now().saturating_since(start),
    })
}

/// The end behind the spare address.
pub(crate) async fn serve(streams: &mut [impl Stream], plan: Plan) -> Transfer {
    use Direction::{Download, Upload};
    let mut channels = Vec::new();
    for stream in streams {
        let seed: u64 = rand::random();
        stream
            .write_all(&[&GREETING[..], &seed.to_be_bytes()].concat())
            .await?;
        channels.push(Channel::new(stream, seed, plan));
    }
    let upload = flow(Upload, channels.iter_mut().map(|c| c.receive(Upload))).await?;
    let download = flow(Download, channels.iter_mut().map(|c| c.send(Download))).await?;
    Ok([upload, download])
}

/// The client. It sends nothing before the greeting, so a mistyped address gets no data.
pub(crate) async fn connect(spare: Ipv4Addr, plan: Plan, wait: Duration) -> Result<(), Fault> {
    use Direction::{Download, Upload};
    let open = |_| async move {
        let mut stream = loop {
            match timeout(STALL / 2, TcpStream::connect((spare, plan.port))).await {
                Ok(Ok(stream)) => break stream,
                _ => sleep(Duration::from_millis(500)).await,
            }
        };
        stream.set_nodelay(true)?;
        let mut greeting = [0; GREETING.len()];
        stream.read_exact(&mut greeting).await?;
        if greeting != GREETING {
            return Err(Fault::Protocol);
        }
        let seed = stream.read_u64().await?;
        Ok(Channel::new(stream, seed, plan))
    };
    let all = try_join_all((0..plan.connections).map(open));
    let mut channels = timeout(wait, all)
        .await
        .map_err(|_| Fault::NoConnection)??;
    flow(Upload, channels.iter_mut().map(|c| c.send(Upload))).await?;
    flow(Download, channels.iter_mut().map(|c| c.receive(Download)))
        .await
        .map(drop)
}

#[cfg(test)]
mod tests {
    use super::Direction::Upload;
    use super::*;

    async fn exchange(
        change: fn(&mut Channel<tokio::io::DuplexStream>),
    ) -> [Result<usize, Fault>; 2] {
        let (plan, (near, far)) = (
            Plan {
                mebibytes: 1,
                ..LOCAL
            },
            tokio::io::duplex(BLOCK),
        );
        let mut sender = Channel::new(near, 7, plan);
        change(&mut sender);
        let receive = async { Channel::new(far, 7, plan).receive(Upload).await };
        tokio::join!(sender.send(Upload), receive).into()
    }

    #[tokio::test(start_paused = true)]
    async fn both_ends_learn_of_one_wrong_bit() {
        assert_eq!(exchange(|_| {}).await, [Ok(1 << 20), Ok(1 << 20)]);
        let results = exchange(|sender| sender.block[999] ^= 1).await;
        assert_eq!(results, [const { Err(Fault::Damaged(Upload)) }; 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_receiver_limits_the_bytes() {
        let [_, received] = exchange(|sender| sender.blocks_max = usize::MAX).await;
        assert_eq!(received, Err(Fault::Protocol));
    }
}
