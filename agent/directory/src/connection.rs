//! Opens a verified connection to the first domain controller that answers.

use crate::error::{Failure, Problem, Unavailable};
use crate::search;
use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ha_core::control::certificates::ServerCertificate;
use ha_core::model::directory::{Directory, DomainController};
use ha_health_check::{read_certificate, verifying_client};
use ha_os::{dns, source_ports};
use ldap3::{Ldap, LdapConnAsync, LdapConnSettings, StdStream};
use rustls::pki_types::ServerName;
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The timeout for one controller, from the end of the DNS lookup to its first response.
const CONNECT_WITHIN: Duration = Duration::from_secs(4);
/// How long a controller or an address is tried before the next one is tried as well.
pub(crate) const HEAD_START: Duration = Duration::from_secs(1);

/// A connection on which no password has been sent yet.
pub struct Connection {
    pub server: String,
    pub(crate) ldap: Ldap,
    /// The distinguished name of the controller's domain.
    pub(crate) base: String,
    /// Dropping this task closes the socket.
    _driver: JoinSet<ldap3::result::Result<()>>,
}

impl Connection {
    /// The DNS name of the controller's domain.
    pub(crate) fn domain(&self) -> String {
        self.base
            .to_lowercase()
            .replace("dc=", "")
            .replace(',', ".")
    }
}

/// Tries the controllers in the configured order.
pub async fn connect(directory: &Directory) -> Result<Connection, Unavailable> {
    let servers = &directory.servers;
    let attempts = Vec::from_iter(servers.iter().map(|server| open(server, directory).boxed()));
    let problems = match first_success(attempts).await {
        Ok(connection) => return Ok(connection),
        Err(problems) => problems,
    };
    let failures = servers
        .iter()
        .zip(problems)
        .map(|(server, problem)| Failure {
            server: server.to_string(),
            problem,
        });
    Err(Unavailable(failures.collect()))
}

/// Connects as for a sign-in, and returns the controller's verified certificate.
pub async fn certificate(
    server: &DomainController,
    directory: &Directory,
) -> Result<ServerCertificate, Problem> {
    let mut connection = open(server, directory).await?;
    let der = connection.ldap.get_peer_certificate().await?;
    read_certificate(&der.unwrap_or_default()).map_err(Problem::other)
}

type Attempt<'a, T> = BoxFuture<'a, Result<T, Problem>>;

/// Applies a timeout, and catches the panic with which `ldap3` rejects a malformed response.
pub(crate) async fn guarded<T>(within: Duration, work: Attempt<'_, T>) -> Result<T, Problem> {
    let outcome = timeout(within, AssertUnwindSafe(work).catch_unwind()).await;
    let outcome = outcome.map_err(|_| Problem::TimedOut)?;
    outcome.unwrap_or(Err(Problem::InvalidResponse))
}

/// Starts the next attempt after each failure or [`HEAD_START`]. Returns the first success, or the
/// problem of each attempt.
async fn first_success<T>(attempts: Vec<Attempt<'_, T>>) -> Result<T, Vec<Problem>> {
    let mut problems = vec![Problem::TimedOut; attempts.len()];
    let mut waiting = attempts.into_iter().enumerate();
    let mut running = FuturesUnordered::new();
    loop {
        if let Some((index, attempt)) = waiting.next() {
            running.push(async move { (index, attempt.await) });
        }
        match timeout(HEAD_START, running.next()).await {
            Ok(Some((_, Ok(success)))) => return Ok(success),
            Ok(Some((index, Err(problem)))) => problems[index] = problem,
            Ok(None) => return Err(problems),
            Err(_still_running) => {}
        }
    }
}

/// Tries each address of a controller.
async fn open(server: &DomainController, directory: &Directory) -> Result<Connection, Problem> {
    let unresolved = |error| Problem::other(format!("DNS lookup failed: {error}"));
    // The lookup has its own timeout, because a dead controller is often the first DNS server too.
    let (preferred, others) = match server.host.parse() {
        Ok(address) => (address, Vec::new()),
        Err(_) => dns::look_up(&server.host).await.map_err(unresolved)?,
    };
    let addresses = std::iter::once(preferred).chain(others);
    let attempts =
        Vec::from_iter(addresses.map(|ip| open_address(server, ip, &directory.ca).boxed()));
    let work = async move {
        first_success(attempts)
            .await
            .map_err(|mut problems| problems.remove(0))
    };
    let connection = guarded(CONNECT_WITHIN, work.boxed()).await?;
    // Another domain's controller must neither see the passwords nor vouch for the users.
    let domain = connection.domain();
    if domain != directory.domain {
        return Err(Problem::other(format!(
            "its domain is {domain}: correct the domain or the controller"
        )));
    }
    Ok(connection)
}

async fn open_address(
    server: &DomainController,
    address: IpAddr,
    ca: &[u8],
) -> Result<Connection, Problem> {
    let name = ServerName::try_from(server.host.clone()).map_err(Problem::other)?;
    // The URL only supplies the SNI. Addresses have none, and `ldap3` rejects those of IPv6.
    let url = match name {
        ServerName::DnsName(_) => format!("ldaps://{}", server.host),
        _ => "ldaps://0.0.0.0".to_owned(),
    };
    let tls = verifying_client(name, ca)
        .await
        .map_err(Problem::UnusableCa)?;
    let stream = source_ports::connect((address, server.port)).await;
    let stream = stream.and_then(|stream| stream.into_std());
    let stream = stream.map_err(Problem::other)?;
    let settings = LdapConnSettings::new()
        .set_config(tls.into())
        .set_std_stream(StdStream::Tcp(stream));
    let opened = LdapConnAsync::with_settings(settings, &url).await;
    let (socket, ldap) = opened.map_err(Problem::of_handshake)?;
    let mut driver = JoinSet::new();
    driver.spawn(socket.drive());
    // This read needs no bind, so it exposes a hanging controller while another can still be tried.
    let base = search::root_text(&ldap, "defaultNamingContext").await?;
    Ok(Connection {
        server: server.to_string(),
        base: base.ok_or(Problem::InvalidResponse)?,
        ldap,
        _driver: driver,
    })
}
