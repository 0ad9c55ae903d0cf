//! The measurements in which the peer observes or owns the address.

use super::local;
use super::peer::{Peer, Request};
use super::ping;
use super::spare::{Fault, Spare, WAIT_MAX, cannot};
use ha_vip_native::{AddressState, Binding, Detection};
use std::net::Ipv4Addr;
use std::time::Duration;

/// Linux ignores most changes to an ARP entry that is less than a second old.
const ENTRY_AGE: Duration = Duration::from_millis(1200);

/// Whether the peer gets an ARP reply during the lifetime, and after it.
pub(super) fn fence(spare: &mut Spare, peer: &mut Peer) -> Result<[bool; 2], Fault> {
    spare.add(Detection::Optimistic)?;
    let during = peer.ask(spare, Request::Resolve)?;
    local::abandon(spare)?;
    Ok([during, peer.ask(spare, Request::Resolve)?])
}

/// What the neighbour did when the address moved from the peer to this machine.
#[derive(Clone, Copy, Debug)]
pub(super) enum Move {
    NoNeighbour,
    /// It did not answer the peer, so it may not have had the peer's MAC address.
    Unprepared(Ipv4Addr),
    Followed(Ipv4Addr, Duration),
    Stayed(Ipv4Addr),
}

/// A move that only Windows announces.
pub(super) fn announce(
    spare: &mut Spare,
    peer: &mut Peer,
    neighbour: Option<Ipv4Addr>,
) -> Result<Move, Fault> {
    move_here(spare, peer, neighbour, |spare| {
        spare.add(Detection::Optimistic)
    })
}

/// A move that the agent announces too.
pub(super) fn moved(
    spare: &mut Spare,
    peer: &mut Peer,
    neighbour: Option<Ipv4Addr>,
) -> Result<Move, Fault> {
    move_here(spare, peer, neighbour, local::takeover)
}

fn move_here(
    spare: &mut Spare,
    peer: &mut Peer,
    neighbour: Option<Ipv4Addr>,
    take: fn(&mut Spare) -> Result<Duration, Fault>,
) -> Result<Move, Fault> {
    let Some(address) = neighbour else {
        return Ok(Move::NoNeighbour);
    };
    peer.ask(spare, Request::Hold)?;
    let is_prepared = peer.ask(spare, Request::Ping(address))?;
    // Otherwise the first ping would cause an ARP request, and so announce the address.
    let binding = Binding {
        address,
        ..spare.placed.binding
    };
    spare
        .stack
        .resolve(binding, Some(spare.target.own))
        .map_err(cannot("send an ARP request"))?;
    peer.ask(spare, Request::Release)?;
    if !is_prepared {
        return Ok(Move::Unprepared(address));
    }
    spare.sleep(ENTRY_AGE)?;
    let usable = take(spare)?;
    let replied = ping::until_reply(spare, address)?;
    Ok(replied.map_or(Move::Stayed(address), |after| {
        Move::Followed(address, usable + after)
    }))
}

/// How long Windows takes to notice that the peer has the address, and how long the agent takes to
/// get it after the peer has released it.
pub(super) fn duplicate(
    spare: &mut Spare,
    peer: &mut Peer,
) -> Result<[Option<Duration>; 2], Fault> {
    let is = |state| move |spare: &Spare| Ok(spare.state()? == Some(state));
    peer.ask(spare, Request::Hold)?;
    spare.hold(Detection::Optimistic)?;
    let noticed = spare.wait(WAIT_MAX, is(AddressState::Duplicate))?;
    peer.ask(spare, Request::Release)?;
    Ok([noticed, spare.wait(WAIT_MAX, is(AddressState::Usable))?])
}
