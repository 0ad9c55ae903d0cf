//! The ways in which a cluster serves a port.

use super::{Config, Plan, Timing};

const NODES: [u8; 3] = [1, 2, 3];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Proxy,
    /// The proxy with `vip = "packet"`.
    Packet,
    /// The proxy with `source = "clientip"`.
    ClientIp,
    Direct,
    /// A local port.
    Floating,
}

impl Mode {
    /// Three nodes that serve `port` with the privileges of the shipped service.
    pub fn plan(self, port: u16) -> Plan {
        let mut config = match self {
            Mode::Direct => Config::direct(port, &NODES),
            _ => Config::simple(port, &NODES),
        };
        if self == Mode::ClientIp {
            config.backends[0].settings += "source = \"clientip\"\n";
        }
        if self == Mode::Floating {
            (config.frontends, config.backends) = Default::default();
            // Without frontends and backends, this continues the table of the VIP.
            config.further =
                format!("local_ports = [{port}]\ncheck = {{ tcp = {port}, inter = \"1s\" }}\n");
        }
        Plan {
            vip: if self == Mode::Packet {
                "packet"
            } else {
                "kernel"
            },
            ports: vec![port],
            as_service: true,
            config,
            ..Plan::beside_others()
        }
    }

    /// A local port on three Windows nodes, with the shortest timing that native mode allows.
    pub fn native_plan(port: u16) -> Plan {
        let mut plan = Mode::Floating.plan(port);
        (plan.config.timing, plan.config.failover_timeout) = (Timing::Wan, Some("4s"));
        plan
    }

    /// The servers that get clients while `owner` has the VIP and all are up.
    pub fn servers(self, owner: u8) -> Vec<u8> {
        match self {
            Mode::Floating => vec![owner],
            _ => NODES.to_vec(),
        }
    }
}
