//! Serves the web UI on the virtual IPs while this node owns them, on the port of `web.listen`.

use super::listeners::{Listeners, Place};
use ha_api::grpc::web_ui::WebUi;
use ha_config::WebConfig;
use ha_core::model::{ClusterConfig, Protocol};
use ha_proxy::Proxy;
use ha_web::ListenerOptions;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::timeout;

/// Poll interval while this node does not own the VIP.
const IDLE_POLL: Duration = Duration::from_secs(1);

/// Opens and closes the listeners as the lease and the configuration change.
pub(super) async fn follow(
    web: &WebConfig,
    proxy: &Proxy,
    door: &ListenerOptions,
    page: &WebUi,
    on: &Handle,
) {
    // Windows gives the clients of its own addresses to the wildcard listener, which is exclusive.
    let is_covered =
        ha_os::WINDOWS && web.listen.ip() == Ipv4Addr::UNSPECIFIED && !proxy.is_in_packet_mode();
    if web.virtual_ips.is_empty() || is_covered {
        return;
    }
    let consensus = &page.cx.consensus;
    let mut gate = proxy.gate().subscribe();
    let mut listeners = Listeners::new(proxy, door.clone(), page.site.clone());
    loop {
        let wanted = addresses(&consensus.facts().config, web).into_iter();
        let wanted = wanted.map(|at| (at, Place::VirtualIp)).collect();
        let pause = listeners.update(wanted, on).await;
        let _ = timeout(pause.min(IDLE_POLL), gate.changed()).await;
    }
}

/// The addresses to listen on. A frontend on the same port takes precedence.
fn addresses(config: &ClusterConfig, web: &WebConfig) -> BTreeSet<SocketAddr> {
    let port = web.listen.port();
    let is_taken = |name: &String| {
        let mut there = config.frontends.iter();
        let has = |l: &ha_core::model::PortRange| l.contains(Protocol::Tcp, port);
        there.any(|f| f.virtual_ips.contains(name) && f.listeners.iter().any(has))
    };
    let virtual_ips = config.virtual_ips.iter();
    virtual_ips
        .filter(|v| web.virtual_ips.contains(&v.name) && !is_taken(&v.name))
        .map(|v| SocketAddr::new(v.address, port))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_config::parse_cluster;

    #[test]
    fn a_frontend_keeps_its_ports() {
        let virtual_ip =
            |n: u8| format!("[[virtual_ip]]\nname = \"v{n}\"\naddress = \"10.0.0.{n}/24\"\n");
        let text: String = (7..=9).map(virtual_ip).collect();
        let text = text
            + "[[frontend]]\nname = \"f\"\nvirtual_ip = \"v8\"\nlisteners = [\"8000-9000\"]\nbackend = \"b\"\n\
               [[backend]]\nname = \"b\"\n[[backend.server]]\nname = \"s\"\naddress = \"10.0.0.1\"\nport = 80\n";
        let config = parse_cluster("cluster.toml", &text).expect(&text).config;
        let web = WebConfig {
            listen: "10.0.0.1:8404".parse().unwrap(),
            virtual_ips: ["v7", "v8", "gone"].map(str::to_owned).into(),
            tls_files: None,
            plain: Vec::new(),
        };
        let found = addresses(&config, &web);
        assert_eq!(found, BTreeSet::from(["10.0.0.7:8404".parse().unwrap()]));
    }
}
