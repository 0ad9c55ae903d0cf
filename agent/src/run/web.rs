//! The web UI's listeners: those of `web` in `agent.toml`, and those of the cluster's settings. A
//! failure here affects only the web UI.

mod cluster;
mod listeners;
mod virtual_ip;

use super::serve::cannot_listen;
use crate::BoxError;
use ha_api::grpc::web_ui::WebUi;
use ha_api::web_access::WebAccess;
use ha_config::{AgentConfig, WebConfig};
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_os::boot_now;
use ha_os::text::{self, ReadError};
use ha_proxy::Proxy;
use ha_trust::tls::{self, ServerConfig, TlsAcceptor};
use ha_web::{ByteStream, ConnectionCounts, ListenerOptions, Manual, TlsHandshake, serve};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime::Handle;

/// A renewed certificate takes effect within this time, without a restart.
const READ_AGAIN: Duration = Duration::from_secs(60);
const PEM_MAX: usize = 4 << 20;

/// The base URL of the web UI: the name in its certificate, or else its address.
pub fn base_url(web: &WebConfig, own: IpAddr) -> String {
    let host = if web.listen.ip().is_unspecified() {
        own
    } else {
        web.listen.ip()
    };
    let at = SocketAddr::new(host, web.listen.port());
    let Some((certificate, _)) = &web.tls_files else {
        return format!("http://{at}");
    };
    let name = read_pem(certificate).ok();
    match name.and_then(|pem| tls::first_dns_name(&pem)) {
        Some(name) => format!("https://{name}:{}", at.port()),
        None => format!("https://{at}"),
    }
}

/// Serves the web UI on all of its ports, or without `host` only through `ha-cli ui`.
pub async fn run(
    host: Option<(AgentConfig, Arc<Proxy>)>,
    access: Arc<WebAccess>,
    page: Arc<WebUi>,
    on: Handle,
) {
    page.site.set_manual(Manual {
        pages: ha_manual::PAGES,
        pictures: ha_manual::PICTURES,
    });
    let Some((config, proxy)) = host else {
        return page.site.sample_history().await;
    };
    let of_cluster = cluster::ClusterWeb::new(&config, page.cx.consensus.clone());
    access.attach(of_cluster.clone());
    let port = async {
        let Some(web) = config.web else {
            return std::future::pending().await;
        };
        match opened(&web).await {
            Ok((listener, door)) => {
                let there = virtual_ip::follow(&web, &proxy, &door, &page, &on);
                let here = serve(listener, door.clone(), page.site.clone(), on.clone());
                tokio::join!(here, there);
            }
            Err(error) => {
                tracing::error!(%error, "web UI not started; the agent continues without it");
                std::future::pending().await
            }
        }
    };
    tokio::join!(
        port,
        of_cluster.follow(&proxy, &page, &on),
        page.site.sample_history()
    );
}

async fn opened(web: &WebConfig) -> Result<(TcpListener, ListenerOptions), BoxError> {
    let secure = match &web.tls_files {
        Some((certificate, key)) => Some(secure(TlsFiles::read(certificate, key)?)),
        None => None,
    };
    ha_node_host::local_address::wait_as_service("web.listen", web.listen).await;
    let listener = match ha_node_host::platform::listen(web.listen).await {
        Ok(listener) => listener,
        Err(e) => return Err(cannot_listen("web.listen", web.listen, &e).await.into()),
    };
    let door = ListenerOptions {
        allow: None,
        secure,
        plain: web.plain.clone(),
        connections: ConnectionCounts::default(),
    };
    Ok((listener, door))
}

fn secure(tls_files: TlsFiles) -> TlsHandshake {
    let tls_files = Arc::new(tls_files);
    Arc::new(move |stream| {
        let config = tls_files.current(boot_now());
        Box::pin(async move {
            let stream = TlsAcceptor::from(config).accept(stream).await?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    })
}

/// The certificate and key as last loaded.
struct TlsFiles {
    certificate: PathBuf,
    key: PathBuf,
    read: Mutex<(Instant, Arc<ServerConfig>)>,
}

impl TlsFiles {
    fn read(certificate: &Path, key: &Path) -> Result<TlsFiles, BoxError> {
        let config = read(certificate, key)?;
        Ok(TlsFiles {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            read: Mutex::new((boot_now(), config)),
        })
    }

    fn current(&self, now: Instant) -> Arc<ServerConfig> {
        let mut read_last = lock(&self.read);
        if now.saturating_since(read_last.0) >= READ_AGAIN {
            read_last.0 = now;
            match read(&self.certificate, &self.key) {
                Ok(config) => read_last.1 = config,
                Err(error) => {
                    tracing::warn!(%error, "web UI certificate not reloaded; keeping the previous one")
                }
            }
        }
        read_last.1.clone()
    }
}

/// Leaves decoding to the PEM reader, because the parts of a joined file can differ in encoding.
fn read_pem(path: &Path) -> Result<Vec<u8>, ReadError> {
    text::read_saved(std::fs::File::open(path)?, PEM_MAX)
}

fn read(certificate: &Path, key: &Path) -> Result<Arc<ServerConfig>, BoxError> {
    let read = |name: &str, path: &Path| {
        read_pem(path).map_err(|e| {
            let remedy = match e {
                ReadError::Io(_) => "; check that the agent's user can read the file",
                ReadError::Content { .. } => "",
            };
            format!("cannot read web.{name} = {}: {e}{remedy}", path.display())
        })
    };
    let (chain, secret) = (read("certificate", certificate)?, read("key", key)?);
    if let Some(error) = ha_certificates::Bundle::read(&chain).errors.first() {
        tracing::warn!(file = %certificate.display(), %error, "web certificate skipped");
    }
    let config = tls::web_server(&chain, &secret);
    Ok(Arc::new(config.map_err(|e| {
        format!(
            "web.certificate = {}, web.key = {}: {e}",
            certificate.display(),
            key.display()
        )
    })?))
}
