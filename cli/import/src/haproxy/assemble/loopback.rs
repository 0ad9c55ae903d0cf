//! Converts servers on HAProxy's own host, which the VIP owner reaches on its loopback interface.

use super::Assembler;
use crate::haproxy::address::Host;
use crate::haproxy::proxy::Proxy;
use crate::haproxy::server::Server;
use crate::value::{Table, TableExt as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The ports on which HAProxy itself answers local clients.
#[derive(Default)]
pub(super) struct OwnPorts {
    /// Each range, after whether it is for IPv4.
    ranges: Vec<(bool, (u16, u16))>,
}

impl OwnPorts {
    pub(super) fn of(proxies: &[Proxy<'_>]) -> OwnPorts {
        let mut own = OwnPorts::default();
        let enabled = proxies.iter().filter(|p| !p.is_disabled);
        for bind in enabled.flat_map(|p| &p.binds) {
            for (host, ports) in &bind.addresses {
                let families: &[bool] = match host {
                    Host::Any6 if bind.is_dual_stack() => &[true, false],
                    Host::Name(_) => &[true, false],
                    Host::Any4 => &[true],
                    Host::Any6 => &[false],
                    Host::Ip(IpAddr::V4(ip)) if ip.is_loopback() => &[true],
                    Host::Ip(IpAddr::V6(ip)) if ip.is_loopback() => &[false],
                    Host::Ip(_) | Host::Other => &[],
                };
                own.ranges.extend(families.iter().map(|v4| (*v4, *ports)));
            }
        }
        own
    }

    /// Whether traffic or checks for this server can arrive at HAProxy itself.
    fn answer_for(&self, server: &Server, ip: IpAddr) -> bool {
        let mut own = self.ranges.iter().filter(|(v4, _)| *v4 == ip.is_ipv4());
        // A server without a port gets the one that the client connected to, which can be any.
        let ports = [server.port, server.options.number("port")];
        own.any(|(_, (first, last))| {
            server.port.is_none() || ports.iter().flatten().any(|p| (first..=last).contains(&p))
        })
    }
}

impl Assembler<'_, '_> {
    /// Sets the address of a server on a loopback address. `None` stands for `localhost`.
    pub(super) fn set_loopback(&mut self, server: &Server, ip: Option<IpAddr>, keys: &mut Table) {
        let address = ip.unwrap_or(Ipv4Addr::LOCALHOST.into());
        keys.set("address", address.to_string());
        let meant = [address, ip.unwrap_or(Ipv6Addr::LOCALHOST.into())];
        if meant.iter().any(|ip| self.own.answer_for(server, *ip)) {
            let message = "the server or its check can lead back to a listener of HAProxy, and the agent does not listen on loopback addresses";
            let remedy = "list the final servers in this backend, each with its port";
            return self.ledger.refuse(server.at, message, remedy);
        }
        let message = "the VIP owner connects to its own loopback address, so every node must run this service, and a failover moves the clients to another node's copy";
        let remedy = "if only some hosts run it, make it listen on their own addresses and use those; to keep the address off a node whose copy is down, give the virtual IP a `check`";
        self.ledger.advise(server.at, message, remedy);
        if ip.is_none() {
            let remedy = "write ::1 if the service listens only on IPv6";
            self.ledger
                .advise(server.at, "localhost becomes 127.0.0.1", remedy);
        }
    }
}
