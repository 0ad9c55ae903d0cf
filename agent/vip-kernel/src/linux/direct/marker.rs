//! The values by which nodes and chains tell each other what to do with a client's packet.
//!
//! Between nodes, the TTL or hop limit is the marker. Systems start at 64, 128 or 255, so no packet
//! arrives with one of these values by accident. A marker counts only in a frame from a member's
//! MAC address. Markers are even, so a packet that a machine has routed back to the VIP owner is
//! recognised and cannot loop.
//!
//! Within a node, the packet mark is used.

/// From the VIP owner to the client's first choice. Probes carry it too.
pub(crate) const FIRST: u8 = 200;
/// From the VIP owner to a server that may have the connection.
pub(crate) const ASKED: u8 = 202;
/// From the VIP owner to the first choice, whose kernel must answer.
pub(crate) const FINAL: u8 = 204;
/// From the first choice, which has no socket for the packet.
pub(crate) const FIRST_RETURNED: u8 = 206;
/// From a server that was asked and has no socket for the packet.
pub(crate) const ASKED_RETURNED: u8 = 208;
/// From a standby that probes a direct port. The VIP owner answers it without forwarding.
pub(crate) const PROBE: u8 = ha_core::control::vip_probe::DIRECT_TTL;

/// The mark of a server's packets in both directions. They pass the fence without a lease.
pub(crate) const SERVED: u32 = 0x4870_0000;
/// The VIP owner offers the packet to its own sockets. Differs from [`SERVED`] in the lowest bit.
pub(crate) const OWN: u32 = SERVED | 1;
/// The VIP owner has no socket for the packet, which continues its search through loopback.
pub(crate) const SEARCHING: u32 = SERVED | 2;
/// The VIP owner has no server for the client.
pub(crate) const REFUSED: u32 = SERVED | 3;
/// The packet came from an interface that is not steered, and goes through loopback to the proxy.
pub(crate) const PROXIED: u32 = SERVED | 4;
