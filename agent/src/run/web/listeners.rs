//! A changing set of web listeners. Closing a listener also closes its connections.

use ha_proxy::{Proxy, VipListener};
use ha_web::{ByteStream, Listener, ListenerOptions, Site, serve};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// Shortest poll interval, however little of the lease is left.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// Whose address a listener has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Node,
    VirtualIp,
}

struct OnVip(VipListener);

impl Listener for OnVip {
    async fn next_client(&mut self) -> io::Result<(Box<dyn ByteStream>, SocketAddr)> {
        let (stream, from) = self.0.accept().await?;
        Ok((Box::new(stream), from))
    }
}

pub(super) struct Listeners<'a> {
    proxy: &'a Proxy,
    options: ListenerOptions,
    site: Arc<Site>,
    open: BTreeMap<SocketAddr, JoinSet<()>>,
    /// The gate's count at the last update.
    rebinds: u64,
    /// Why each of the missing listeners cannot be opened.
    pub(super) failed: BTreeMap<SocketAddr, (io::ErrorKind, String)>,
}

impl<'a> Listeners<'a> {
    pub(super) fn new(proxy: &'a Proxy, options: ListenerOptions, site: Arc<Site>) -> Self {
        Listeners {
            proxy,
            options,
            site,
            open: BTreeMap::new(),
            rebinds: 0,
            failed: BTreeMap::new(),
        }
    }

    /// Opens and closes listeners to match `wanted`, on a VIP only while this node owns it. Returns
    /// the longest time until the next call, because the gate does not signal the lease's expiry.
    pub(super) async fn update(
        &mut self,
        mut wanted: BTreeMap<SocketAddr, Place>,
        on: &Handle,
    ) -> Duration {
        let left = self.proxy.gate().left(ha_os::boot_now());
        wanted.retain(|_, place| *place == Place::Node || !left.is_zero());
        self.open.retain(|at, _| wanted.contains_key(at));
        self.failed.retain(|at, _| wanted.contains_key(at));
        let rebinds = self.proxy.gate().rebinds();
        let must_rebind = std::mem::replace(&mut self.rebinds, rebinds) != rebinds;
        for (&at, &place) in &wanted {
            // On Windows, a socket may accept nothing after its address was removed and added again.
            if must_rebind
                && place == Place::VirtualIp
                && let Some(mut old) = self.open.remove(&at)
            {
                old.shutdown().await;
            }
            if self.open.contains_key(&at) {
                continue;
            }
            match self.listen(at, place, on).await {
                Ok(serving) => {
                    self.open.insert(at, serving);
                    self.failed.remove(&at);
                }
                Err(error)
                    if self
                        .failed
                        .get(&at)
                        .is_some_and(|old| old.0 == error.kind()) => {}
                Err(error) => {
                    let (kind, error) = (error.kind(), explain(at, &error).await);
                    tracing::warn!(%at, error, "web UI not listening; retrying");
                    self.failed.insert(at, (kind, error));
                }
            }
        }
        match wanted.values().any(|place| *place == Place::VirtualIp) {
            true => left.max(PAUSE_MIN),
            false => Duration::MAX,
        }
    }

    async fn listen(&self, at: SocketAddr, place: Place, on: &Handle) -> io::Result<JoinSet<()>> {
        if place == Place::Node || !self.proxy.is_in_packet_mode() {
            check_no_wildcard(at).await?;
        }
        Ok(match place {
            Place::Node => self.serve(ha_node_host::platform::listen(at).await?, on),
            Place::VirtualIp => self.serve(OnVip(self.proxy.listen_on_vip(at)?), on),
        })
    }

    fn serve(&self, listener: impl Listener + 'static, on: &Handle) -> JoinSet<()> {
        let mut serving = JoinSet::new();
        serving.spawn_on(
            serve(
                listener,
                self.options.clone(),
                self.site.clone(),
                on.clone(),
            ),
            on,
        );
        serving
    }
}

/// Windows would let this listener take the connections of another program's wildcard listener.
async fn check_no_wildcard(at: SocketAddr) -> io::Result<()> {
    if ha_os::WINDOWS {
        let others = tokio::task::spawn_blocking(ha_node_host::platform::tcp_listeners).await?;
        let covers = |other: &SocketAddr| other.port() == at.port() && other.ip().is_unspecified();
        if others.is_ok_and(|others| others.iter().any(covers)) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
    }
    Ok(())
}

async fn explain(at: SocketAddr, error: &io::Error) -> String {
    let owner = tokio::task::spawn_blocking(move || ha_os::machine::port_owner(at)).await;
    owner
        .ok()
        .flatten()
        .map_or_else(|| error.to_string(), |who| format!("{who} uses it"))
}
