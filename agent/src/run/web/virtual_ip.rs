//! Serves the web UI on the virtual IPs while this node owns them, on the port of `web.listen`.
//! Closing a listener also closes its connections.

use ha_api::grpc::web_ui::WebUi;
use ha_config::WebConfig;
use ha_core::model::{ClusterConfig, Protocol};
use ha_os::boot_now;
use ha_proxy::{Proxy, VipListener};
use ha_web::{ByteStream, Listener, ListenerOptions, serve};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Poll interval while this node does not own the VIP.
const IDLE_POLL: Duration = Duration::from_secs(1);
/// Shortest poll interval, however little of the lease is left.
const PAUSE_MIN: Duration = Duration::from_millis(5);

struct OnVip(VipListener);

impl Listener for OnVip {
    async fn next_client(&mut self) -> io::Result<(Box<dyn ByteStream>, SocketAddr)> {
        let (stream, from) = self.0.accept().await?;
        Ok((Box::new(stream), from))
    }
}

/// Opens and closes the listeners as the lease and the configuration change.
pub(super) async fn follow(
    web: &WebConfig,
    proxy: &Proxy,
    door: &ListenerOptions,
    page: &WebUi,
    on: &Handle,
) {
    if web.virtual_ips.is_empty() {
        return;
    }
    let consensus = &page.cx.consensus;
    let mut gate = proxy.gate().subscribe();
    let mut open: BTreeMap<SocketAddr, JoinSet<()>> = BTreeMap::new();
    let mut warned = BTreeSet::new();
    loop {
        let left = proxy.gate().left(boot_now());
        let wanted = if left.is_zero() {
            BTreeSet::new()
        } else {
            addresses(&consensus.facts().config, web)
        };
        open.retain(|at, _| wanted.contains(at));
        let missing = wanted.iter().filter(|at| !open.contains_key(at));
        for at in missing.copied().collect::<Vec<_>>() {
            match proxy.listen_on_vip(at).map(OnVip) {
                Ok(listener) => {
                    let mut serving = JoinSet::new();
                    let site = page.site.clone();
                    serving.spawn_on(serve(listener, door.clone(), site, on.clone()), on);
                    open.insert(at, serving);
                    warned.remove(&at);
                }
                Err(error) => {
                    if warned.insert(at) {
                        tracing::warn!(%at, %error, "web UI not yet listening on the virtual IP");
                    }
                }
            }
        }
        let pause = if left.is_zero() { IDLE_POLL } else { left };
        // The gate does not signal renewal or expiry, so wake up when the lease would end.
        let _ = timeout(pause.max(PAUSE_MIN), gate.changed()).await;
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
