//! Generates the configuration files of keepalived and HAProxy.

use std::fmt;

use super::{CONTROLLER_PORT, HTTP_PORT};
use crate::netns::{Topology, VIP4};

/// The VRRP advertisement interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Adverts {
    /// Every second: keepalived's default.
    Default,
    /// Every 0.1 s with VRRP version 3, about the fastest setting in practical use.
    Fast,
}

impl fmt::Display for Adverts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Adverts::Default => "advert_int 1",
            Adverts::Fast => "advert_int 0.1",
        })
    }
}

pub(super) fn keepalived(topology: &Topology, number: u8, adverts: Adverts) -> String {
    let me = topology.node(number);
    let (version, interval) = match adverts {
        Adverts::Default => (2, "1"),
        Adverts::Fast => (3, "0.1"),
    };
    let others: String = topology
        .nodes()
        .iter()
        .filter(|node| node.number != number)
        .map(|node| format!("    {}\n", node.ip4()))
        .collect();
    // All BACKUP with nopreempt: no failback, like the product's default.
    format!(
        "global_defs {{\n  router_id {name}\n  vrrp_version {version}\n  vrrp_garp_master_refresh 10\n}}\n\
         vrrp_instance print {{\n  state BACKUP\n  nopreempt\n  interface eth0\n  virtual_router_id 51\n\
           priority {priority}\n  advert_int {interval}\n  unicast_src_ip {ip}\n  unicast_peer {{\n{others}  }}\n\
           virtual_ipaddress {{\n    {VIP4}/24 dev eth0\n  }}\n}}\n",
        name = me.name,
        priority = 160 - u32::from(number) * 10,
        ip = me.ip4(),
    )
}

/// HAProxy's checks and retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tuning {
    /// For the shortest failover.
    Fast,
    /// As in the `paragon` profile: the vendor's checks, and the default timeout and retries.
    Vendor,
    /// Like `Vendor`, but also forwards [`HTTP_PORT`] and checks [`CONTROLLER_PORT`].
    Site,
}

pub(super) fn haproxy(topology: &Topology, number: u8, port: u16, tuning: Tuning) -> String {
    let (inter, connect, redispatch) = match tuning {
        Tuning::Fast => ("1s", "1s", "redispatch 1"),
        Tuning::Vendor | Tuning::Site => ("5s", "5s", "redispatch"),
    };
    // A server without a port gets each connection on the port that the client chose.
    let (server_port, second_bind, checks) = match tuning {
        Tuning::Fast | Tuning::Vendor => (format!(":{port}"), String::new(), String::new()),
        Tuning::Site => (
            String::new(),
            format!("  bind {VIP4}:{HTTP_PORT}\n"),
            format!(
                "  option tcp-check\n  tcp-check connect port {CONTROLLER_PORT}\n  tcp-check connect port {port}\n"
            ),
        ),
    };
    let me = topology.node(number);
    let peers: String = topology
        .nodes()
        .iter()
        .map(|node| format!("  peer {} {}:10000\n", node.name, node.ip4()))
        .collect();
    let servers: String = topology
        .nodes()
        .iter()
        .map(|node| format!("  server server-{} {}{server_port} check inter {inter} fall 3 rise 2 on-marked-down shutdown-sessions\n", node.number, node.ip4()))
        .collect();
    format!(
        "global\n  maxconn 8000\n  nbthread 2\n  localpeer {name}\n  stats socket {dir}/haproxy.sock mode 600 level admin\n\
         defaults\n  mode tcp\n  timeout connect {connect}\n  timeout client 30m\n  timeout server 30m\n  retries 3\n  option {redispatch}\n\
         peers nodes\n{peers}\
         frontend paragon\n  bind {VIP4}:{port}\n{second_bind}  default_backend terminal-servers\n\
         backend terminal-servers\n  balance roundrobin\n  stick-table type ip size 200k expire 30m peers nodes\n  stick on src\n{checks}{servers}",
        name = me.name,
        dir = me.dir().display(),
    )
}
