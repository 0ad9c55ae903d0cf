//! Loads the certificates that checks trust: the system CA trust store, or a `ca_file`.

use super::refresh::Refresher;
use ha_certificates::{Bundle, FileError};
use ha_os::text::{self, ReadError};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::sync::Mutex;

/// A bundle of all public CAs has about 250 KiB.
const FILE_MAX: usize = 4 << 20;
/// Beyond this many stores, those of earlier configurations are dropped with all others.
const STORES_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct TrustStore {
    pub(super) roots: RootCertStore,
    pub(super) certificates: Vec<CertificateDer<'static>>,
    /// Only the system store has one.
    pub(super) refresher: Option<Arc<Refresher>>,
}

impl TrustStore {
    pub(super) fn from_pem(pem: &[u8]) -> Result<TrustStore, FileError> {
        let certificates = Bundle::read(pem).require_any()?.certificates;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Ok(TrustStore {
            roots,
            certificates,
            refresher: None,
        })
    }
}

/// A file's size and modification time; `None` for the system store.
type Version = Option<(u64, Option<SystemTime>)>;
type Loaded = BTreeMap<Option<String>, (Version, Arc<TrustStore>)>;

/// The stores in use, by file name.
#[derive(Default)]
pub(crate) struct TrustStores(Arc<Mutex<Loaded>>);

impl TrustStores {
    /// Returns the store of `file`, or else the system's. A file that has changed is read again.
    pub(super) async fn get(&self, file: Option<&str>) -> Result<Arc<TrustStore>, String> {
        // The task keeps the lock, so a file system that hangs occupies only one thread.
        let (mut loaded, file) = (self.0.clone().lock_owned().await, file.map(str::to_owned));
        let loading = tokio::task::spawn_blocking(move || load(&mut loaded, file.as_deref()));
        loading.await.map_err(|e| e.to_string())?
    }
}

fn load(loaded: &mut Loaded, file: Option<&str>) -> Result<Arc<TrustStore>, String> {
    let name = file.unwrap_or_default();
    let unreadable = |e: ReadError| format!("cannot read `ca_file` {name}: {e}");
    let version = file.map(version).transpose().map_err(unreadable)?;
    let key = file.map(str::to_owned);
    let known = loaded.get(&key);
    let refresher = known.and_then(|(_, store)| store.refresher.clone());
    let is_stale = refresher.as_deref().is_some_and(Refresher::take_stale);
    if let Some((_, store)) = known.filter(|(known, _)| *known == version && !is_stale) {
        return Ok(store.clone());
    }
    let certificates = match file {
        Some(file) => read(file).map_err(unreadable)?,
        None => {
            // The library reads this file too, but skips certificates in joined files.
            let own = std::env::var("SSL_CERT_FILE").ok();
            let mut own = own.and_then(|file| read(&file).ok()).unwrap_or_default();
            let mut read = rustls_native_certs::load_native_certs();
            own.retain(|certificate| !read.certs.contains(certificate));
            read.certs.extend(own);
            // A store that is being updated must not fail the checks of healthy servers.
            if let Some((_, store)) = known
                && read.certs.len() < store.certificates.len()
                && (read.certs.is_empty() || !read.errors.is_empty())
            {
                return Ok(store.clone());
            }
            read.certs
        }
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates.iter().cloned());
    if roots.is_empty() {
        return Err(match file {
            Some(file) => format!("no usable CA certificate in `ca_file` {file}"),
            None => "the system CA trust store is empty".to_owned(),
        });
    }
    if loaded.len() >= STORES_MAX {
        loaded.clear();
    }
    let store = Arc::new(TrustStore {
        roots,
        certificates,
        refresher: file.is_none().then(|| refresher.unwrap_or_default()),
    });
    loaded.insert(key, (version, store.clone()));
    Ok(store)
}

fn version(file: &str) -> Result<(u64, Option<SystemTime>), ReadError> {
    let metadata = std::fs::metadata(file)?;
    // Opening a pipe would block.
    if !metadata.is_file() {
        return Err(std::io::Error::other("it is not a regular file").into());
    }
    Ok((metadata.len(), metadata.modified().ok()))
}

fn read(file: &str) -> Result<Vec<CertificateDer<'static>>, ReadError> {
    let saved = text::read_saved(File::open(file)?, FILE_MAX)?;
    let bundle = Bundle::read(&saved)
        .require_any()
        .map_err(std::io::Error::other)?;
    if let Some(error) = bundle.errors.first() {
        tracing::warn!(file, %error, "CA certificate skipped");
    }
    Ok(bundle.certificates)
}
