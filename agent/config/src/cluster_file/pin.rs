//! `[[backend.pin]]`: clients that always use one server.

use super::backend::RawBackend;
use crate::problems::{Checker, listed};
use crate::values::RawNetworks;
use ha_core::base::network::Network;
use ha_core::model::{Pin, Server};
use serde::Deserialize;
use std::collections::BTreeMap;
use toml::Spanned;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawPin {
    /// Networks, each pinned to one server. The longest matching prefix wins.
    pub clients: Spanned<RawNetworks>,
    /// A server of this backend.
    pub server: Spanned<String>,
}

pub(crate) fn parse_all(checker: &mut Checker<'_>, b: &RawBackend, servers: &[Server]) -> Vec<Pin> {
    let mut pinned: BTreeMap<Network, &str> = BTreeMap::new();
    let mut pins = Vec::new();
    for raw in b.pin.iter() {
        let server = raw.server.get_ref();
        // Servers with a `label` come and go with their nodes.
        let single = || servers.iter().filter(|s| s.label.is_none());
        if !single().any(|s| s.name == *server) {
            let names: Vec<&str> = single().map(|s| s.name.as_str()).collect();
            let remedy = match names.as_slice() {
                [] => "pin to a server with `node` or `address`: servers with a `label` come and go with their nodes"
                    .to_owned(),
                names => format!("use one of: {}", listed(names.iter().copied())),
            };
            checker.problem(
                raw.server.span().start,
                "backend.pin.server",
                format!("{server:?}, which is not a server of this backend"),
                remedy,
            );
        }
        let clients = checker.networks("backend.pin.clients", &raw.clients);
        for network in &clients {
            let before = pinned.insert(*network, server);
            if let Some(before) = before.filter(|before| *before != server) {
                checker.problem(
                    raw.clients.span().start,
                    "backend.pin.clients",
                    format!("{network}, which is already pinned to {before}"),
                    "pin each network to one server; where networks overlap, the longest prefix wins",
                );
            }
        }
        pins.push(Pin {
            clients,
            server: server.clone(),
        });
    }
    pins
}
