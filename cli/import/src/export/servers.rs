//! Expands labels into servers, and gives each server its address.

use super::writer::bracketed;
use ha_core::model::{
    Backend, Check, ClusterConfig, Frontend, FrontendIndex, PortRange, Protocol, Server,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// A server of the running cluster, as in `ha-cli status`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActiveServer {
    pub backend: String,
    pub name: String,
    /// Empty if it does not run on a node.
    pub node: String,
    pub address: Option<IpAddr>,
    /// It is drained or in maintenance.
    pub is_out_of_service: bool,
    /// An active/passive backend sends its clients here.
    pub is_chosen: bool,
}

/// One `server` line.
pub(super) struct Instance<'a> {
    pub backend: &'a Backend,
    pub server: &'a Server,
    pub name: String,
    pub active: Option<&'a ActiveServer>,
    /// Another line already stands for its entry in `cluster.toml`.
    pub is_derived: bool,
    /// The TCP ports on which it gets clients.
    pub client_ports: Vec<PortRange>,
}

impl<'a> Instance<'a> {
    pub(super) fn ip(&self) -> Option<IpAddr> {
        let of_node = self.active.filter(|_| self.server.dns_name.is_none());
        self.server.address.or_else(|| of_node?.address)
    }

    pub(super) fn is_unresolved(&self) -> bool {
        self.ip().is_none() && self.server.dns_name.is_none()
    }

    /// An `.invalid` name never resolves, so HAProxy treats the server as not yet available.
    pub(super) fn host(&self) -> String {
        let known = self
            .ip()
            .map(bracketed)
            .or_else(|| self.server.dns_name.clone());
        known.unwrap_or_else(|| format!("{}.invalid", self.name))
    }

    /// The address part of its `server` line.
    pub(super) fn target(&self) -> String {
        let port = self
            .server
            .port
            .map_or_else(String::new, |port| format!(":{port}"));
        let lookup = self.ip().map_or(" init-addr last,libc,none", |_| "");
        format!("{}{port}{lookup}", self.host())
    }

    pub(super) fn check(&self) -> Option<&'a Check> {
        let check = self.server.check.as_ref().or(self.backend.check.as_ref());
        check.filter(|_| self.server.track.is_none())
    }
}

/// The servers of each backend.
pub(super) struct Servers<'a>(BTreeMap<&'a str, Vec<Instance<'a>>>);

impl<'a> Servers<'a> {
    pub(super) fn new(
        config: &'a ClusterConfig,
        frontends: &FrontendIndex,
        active: &'a [ActiveServer],
    ) -> Servers<'a> {
        let mut by_backend: BTreeMap<&str, BTreeMap<&str, &ActiveServer>> = BTreeMap::new();
        for server in active {
            let of_backend = by_backend.entry(&server.backend).or_default();
            of_backend.insert(&server.name, server);
        }
        let each = config.backends.iter().map(|backend| {
            let active = by_backend.remove(backend.name.as_str()).unwrap_or_default();
            (
                backend.name.as_str(),
                instances(&frontends.of(config, &backend.name), backend, &active),
            )
        });
        Servers(each.collect())
    }

    pub(super) fn of(&self, backend: &str) -> &[Instance<'a>] {
        self.0.get(backend).map_or(&[], Vec::as_slice)
    }

    pub(super) fn unresolved(&self) -> Vec<String> {
        let all = self.0.values().flatten().filter(|s| s.is_unresolved());
        all.map(|s| format!("{}/{}", s.backend.name, s.name))
            .collect()
    }
}

fn instances<'a>(
    frontends: &[&Frontend],
    backend: &'a Backend,
    active: &BTreeMap<&'a str, &'a ActiveServer>,
) -> Vec<Instance<'a>> {
    let listeners = frontends.iter().flat_map(|f| &f.listeners);
    let (tcp, udp): (Vec<PortRange>, Vec<PortRange>) =
        listeners.partition(|l| l.protocol == Protocol::Tcp);
    let is_udp_only = tcp.is_empty() && !udp.is_empty();
    let single = backend.servers.iter().filter(|s| s.label.is_none());
    let mut taken: BTreeSet<&str> = single.map(|s| s.name.as_str()).collect();
    let mut found = Vec::new();
    for server in &backend.servers {
        let mut names: Vec<&str> = Vec::new();
        if server.label.is_some() {
            let expanded = active
                .values()
                .filter(|s| s.name == format!("{}-{}", server.name, s.node));
            names.extend(
                expanded
                    .map(|s| s.name.as_str())
                    .filter(|name| taken.insert(name)),
            );
        }
        if names.is_empty() {
            names.push(&server.name);
        }
        let own = server.port.filter(|_| !is_udp_only).map(|port| PortRange {
            protocol: Protocol::Tcp,
            first: port,
            last: port,
        });
        found.extend(
            names
                .into_iter()
                .enumerate()
                .map(|(number, name)| Instance {
                    backend,
                    server,
                    name: name.to_owned(),
                    active: active.get(name).copied(),
                    is_derived: number > 0 || server.instead_of.is_some(),
                    client_ports: own.map_or_else(|| tcp.clone(), |own| vec![own]),
                }),
        );
    }
    found
}
