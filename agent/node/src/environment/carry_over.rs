//! The I/O with which a node carries connections over a move of the VIP.

use ha_core::base::time::Instant;
use ha_core::control::carry_over::{Connections, PassedConnections, Remainder, SessionOrder};
use ha_core::control::tickle::ClientConnection;
use ha_core::routing::view::Routes;
use std::collections::BTreeMap;

/// The proxy and the network of a node that can carry connections over. Methods do not block
/// unless documented.
pub trait CarryOverHost: Send + Sync + 'static {
    /// Whether this node answers for the VIPs.
    fn owns_vip(&self) -> bool;
    /// The TCP connections of this node's proxy. Blocks.
    fn connections(&self) -> Connections;

    /// Lists the TCP stack after a release that finishes or pauses the connections. `None`: they were
    /// reset after all. Blocks.
    fn remainder(&self) -> Option<Remainder>;
    /// Lets those connections continue until `until`. They then pause without a further call.
    fn prolong(&self, until: Instant);
    /// See [`ha_core::control::carry_over::MisdirectedClients::since`].
    fn misdirected_since(&self) -> Option<Instant>;
    /// Applies the VIP owner's orders. Blocks.
    fn obey(&self, orders: &BTreeMap<ClientConnection, SessionOrder>, routes: &Routes);
    /// Resets the connections that remain, unless this node has regained the VIPs.
    fn reset_remainder(&self);

    /// Drops unknown segments without a reset until `until`, or ends that.
    fn withhold_resets(&self, until: Option<Instant>);
    /// Sets the connections that this node passes on while it owns the VIPs, and counts their
    /// sessions. Returns those whose client has moved to another server. Blocks.
    fn pass_on(&self, passed: &PassedConnections, routes: &Routes) -> Vec<ClientConnection>;
}
