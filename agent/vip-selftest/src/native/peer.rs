//! Both ends of the exchange with the peer, between the machines' own addresses.
//!
//! Each end repeats its last message over UDP from the same port. A stateful firewall therefore
//! treats the other end's messages as replies, and needs no rule.

use super::ping;
use super::spare::{Fault, Spare, WAIT_MAX};
use crate::progress;
use crate::transfer::PEER;
use ha_os::boot_now;
use ha_vip_native::Detection;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

const REPEAT_EVERY: Duration = Duration::from_millis(250);
/// Exceeds the time that either end works between two messages.
const SILENCE_MAX: Duration = WAIT_MAX.saturating_mul(4);

/// The reply is whether the peer has succeeded.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Start,
    /// Ask for the address by ARP.
    Resolve,
    Hold,
    /// Ping this neighbour from the address.
    Ping(Ipv4Addr),
    Release,
    Finish,
}

#[derive(Serialize, Deserialize)]
struct Message<T> {
    spare: Ipv4Addr,
    /// Counts the requests. A reply has the number of its request.
    number: u32,
    body: T,
}

struct Channel {
    socket: UdpSocket,
    other: Ipv4Addr,
    spare: Ipv4Addr,
    number: u32,
}

impl Channel {
    fn open(spare: &Spare, other: Ipv4Addr) -> Result<Channel, Fault> {
        let socket = UdpSocket::bind((spare.target.own, PEER.port)).and_then(|socket| {
            socket.connect((other, PEER.port))?;
            socket.set_nonblocking(true)?;
            Ok(socket)
        });
        let socket = socket.map_err(|error| Fault::Port(PEER.port, error))?;
        Ok(Channel {
            socket,
            other,
            spare: spare.target.spare,
            number: 0,
        })
    }

    /// Sending fails while the other end is not running.
    fn send(&self, body: impl Serialize) {
        let message = Message {
            spare: self.spare,
            number: self.number,
            body,
        };
        let _ = self
            .socket
            .send(&serde_json::to_vec(&message).unwrap_or_default());
    }

    /// Repeats `body` until a message with a wanted number arrives.
    fn exchange<T: DeserializeOwned>(
        &self,
        spare: &mut Spare,
        body: impl Serialize,
        is_wanted: impl Fn(u32) -> bool,
        within: Duration,
    ) -> Result<Message<T>, Fault> {
        let (mut buffer, mut due, mut received) = ([0; 256], boot_now(), None);
        spare.wait(within, |_| {
            if boot_now() >= due {
                due = boot_now() + REPEAT_EVERY;
                self.send(&body);
            }
            let waiting = std::iter::from_fn(|| {
                let length = self.socket.recv(&mut buffer).ok()?;
                Some(serde_json::from_slice::<Message<T>>(&buffer[..length]))
            });
            received = waiting
                .take(64)
                .flatten()
                .find(|m| m.spare == self.spare && is_wanted(m.number));
            Ok(received.is_some())
        })?;
        received.ok_or(Fault::NoAnswer(self.other))
    }
}

/// The tested machine's end. Dropping it ends the peer.
pub(super) struct Peer(Channel);

impl Peer {
    pub(super) fn meet(
        spare: &mut Spare,
        address: Ipv4Addr,
        wait: Duration,
    ) -> Result<Peer, Fault> {
        let mut peer = Peer(Channel::open(spare, address)?);
        peer.request(spare, Request::Start, wait)?;
        Ok(peer)
    }

    pub(super) fn ask(&mut self, spare: &mut Spare, request: Request) -> Result<bool, Fault> {
        self.request(spare, request, SILENCE_MAX)
    }

    fn request(
        &mut self,
        spare: &mut Spare,
        request: Request,
        within: Duration,
    ) -> Result<bool, Fault> {
        let channel = &mut self.0;
        channel.number += 1;
        let reply: Message<Option<bool>> = channel.exchange(
            spare,
            request,
            |number| number == channel.number || number == GAVE_UP,
            within,
        )?;
        reply.body.ok_or(Fault::PeerFailed(channel.other))
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.0.number += 1;
        // If this message is lost, the peer ends after `SILENCE_MAX`.
        self.0.send(Request::Finish);
    }
}

/// The number of the last message of a peer that has failed or was interrupted.
const GAVE_UP: u32 = u32::MAX;

/// The peer's end.
pub(super) fn serve(spare: &mut Spare, tester: Ipv4Addr, wait: Duration) -> Result<(), Fault> {
    let mut channel = Channel::open(spare, tester)?;
    answer(spare, &mut channel, wait).inspect_err(|_| {
        channel.number = GAVE_UP;
        channel.send(None::<bool>);
    })
}

fn answer(spare: &mut Spare, channel: &mut Channel, mut within: Duration) -> Result<(), Fault> {
    let mut reply = true;
    loop {
        let request =
            channel.exchange(spare, Some(reply), |number| number > channel.number, within)?;
        (channel.number, within, reply) = (request.number, SILENCE_MAX, true);
        if !spare.is_reserved() {
            spare.reserve()?;
        }
        match request.body {
            Request::Start => progress("The test is running..."),
            Request::Resolve => reply = spare.other_owner()?.is_some(),
            Request::Hold => {
                // Like a real owner, the peer must have completed its duplicate address detection.
                spare.hold(Detection::Ordinary)?;
                spare.until_usable()?;
            }
            Request::Ping(host) => {
                reply = spare.target.next_hop(host) == Some(host)
                    && ping::until_reply(spare, host)?.is_some()
            }
            Request::Release => spare.release()?,
            Request::Finish => return Ok(()),
        }
    }
}
