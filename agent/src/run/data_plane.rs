//! Connects the proxy to the Raft log, the driver and the control API.

use ha_api::closed_ports::ClosedPorts;
use ha_api::data_plane::DataPlane;
use ha_core::base::id::ServerId;
use ha_core::base::time::Instant;
use ha_core::control::controller::Event;
use ha_core::routing::dispatch::{PendingBindings, RecentBinding};
use ha_core::routing::listeners::Listening;
use ha_core::state::stick::{StickEntry, StickKey};
use ha_node::driver::DriverHandle;
use ha_node::sticky_writer::LogBinder;
use ha_node_host::vip::VipManager;
use ha_proxy::{Binder, Binding, Proxy, ProxyCounters, ProxyEvent, SessionFilter, SessionInfo};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Lets the proxy commit sticky sessions to the Raft log.
pub struct ProxyBinder(pub Arc<LogBinder>);

impl PendingBindings for ProxyBinder {
    fn note_arrival(&self, client: IpAddr) {
        self.0.note_arrival(client);
    }

    fn is_survivor(&self) -> bool {
        self.0.is_survivor()
    }

    fn is_under_way(&self, key: &StickKey) -> bool {
        self.0.is_under_way(key)
    }
}

impl Binder for ProxyBinder {
    fn bind(&self, key: StickKey, proposal: StickEntry, remembered: RecentBinding) -> Binding {
        convert(self.0.bind(key, proposal, remembered))
    }

    fn refresh(&self, key: StickKey, entry: StickEntry) -> Binding {
        convert(self.0.refresh(key, entry))
    }
}

fn convert(binding: ha_node::sticky_writer::Binding) -> Binding {
    Binding {
        entry: binding.entry,
        committed: binding.committed,
    }
}

/// Lets the proxy ask a server's agent whether its application is listening.
pub fn ask_agents(proxy: &Proxy, closed_ports: &Arc<ClosedPorts>) {
    // The API owns the proxy, so a strong reference would form a cycle.
    let closed_ports = Arc::downgrade(closed_ports);
    proxy.set_listener_query(Box::new(move |server, at| match closed_ports.upgrade() {
        Some(closed_ports) => Box::pin(closed_ports.listening(server, at)),
        None => Box::pin(std::future::ready(Listening::Possibly)),
    }));
}

/// Passes the proxy's events to the driver or to the log.
pub async fn handle_proxy_events(mut news: mpsc::Receiver<ProxyEvent>, driver: DriverHandle) {
    while let Some(event) = news.recv().await {
        match event {
            ProxyEvent::ConnectFailed { server } => driver.send(Event::ConnectFailed(server)),
            ProxyEvent::ConnectWorked { server } => driver.send(Event::ConnectWorked(server)),
            ProxyEvent::ClientConnect(connect) => driver.send(Event::ClientConnect(connect)),
            ProxyEvent::Exchange(seen) => driver.send(Event::Exchange(seen)),
            ProxyEvent::ServerHeard { server, at } => {
                driver.send(Event::ServerHeard { server, at })
            }
            other => tracing::warn!(event = ?other, "proxy event"),
        }
    }
}

/// Gives the control API access to the proxy.
pub struct ProxyDataPlane(pub Arc<Proxy>, pub Option<VipManager>);

impl DataPlane for ProxyDataPlane {
    fn counters(&self) -> ProxyCounters {
        let mut counters = self.0.counters();
        if let Some(vips) = &self.1 {
            counters.refused += vips.addresses().refused_connections();
        }
        counters
    }
    fn has_kept_sessions_since(&self, at: Instant) -> bool {
        self.0.gate().has_kept_sessions_since(at)
    }
    fn packet_events(&self) -> Vec<(&'static str, u64)> {
        let Some(vips) = self.1.as_ref().and_then(VipManager::packet_mode) else {
            return Vec::new();
        };
        let (frames, tcp) = (vips.counters(), vips.tcp_counters());
        vec![
            ("received", frames.received),
            ("sent", frames.sent),
            ("bad_checksum", frames.bad_checksums),
            ("other_vlan", frames.other_vlan),
            ("malformed", frames.malformed),
            ("stale", frames.stale),
            ("rate_limited", frames.rate_limited),
            ("overflow", frames.overflows),
            ("fenced", frames.fenced),
            ("send_error", frames.send_errors),
            ("adapter_reopened", frames.reopened),
            ("tcp_retransmission", tcp.retransmissions),
            ("tcp_syn_cookie", tcp.syn_cookies),
            ("tcp_refused", tcp.refused),
            ("tcp_invalid", tcp.invalid),
            ("tcp_internal_error", tcp.panics),
        ]
    }
    fn open_clients(&self) -> Vec<IpAddr> {
        self.0.open_clients()
    }
    fn reset_peaks(&self) {
        self.0.reset_peaks();
    }
    fn heaviest(&self) -> BTreeMap<String, (IpAddr, u64)> {
        self.0.top_clients()
    }
    fn sessions(&self, filter: SessionFilter, limit: usize) -> (Vec<SessionInfo>, usize) {
        self.0.sessions(filter, limit)
    }
    fn count_sessions(&self, id: Option<u64>, server: Option<ServerId>) -> usize {
        self.0.count_sessions(id, server)
    }
    fn end_sessions(&self, id: Option<u64>, server: Option<ServerId>) -> usize {
        self.0.end_sessions(id, server)
    }
}
