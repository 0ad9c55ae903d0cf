//! Probes the virtual IPs from a standby node. `ha_core::control::vip_probe` has the protocol and
//! makes the decisions.

use futures_util::future::join_all;
use ha_address::VirtualIps;
use ha_api::context::Context;
use ha_config::{AgentConfig, VipMode};
use ha_core::control::vip_probe::{
    ClientPath, DIRECT_TTL, FULL_REQUEST, GREETING, PADDING, PortKind, ProbeContext, ProbeFault,
    ProbeOutcome, ProbeTarget, SMALL_REQUEST, SOURCE_PORTS, STEP_TIMEOUT, Schedule, VipObservation,
};
use ha_core::model::LocalPorts;
use ha_core::state::Facts;
use ha_os::boot_now;
use ha_proxy::Proxy;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::watch;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A step that ends this much after its timeout was held up on this machine.
const LATE: Duration = Duration::from_millis(250);

/// Runs the probes and publishes this node's observation.
pub async fn run(
    config: AgentConfig,
    cx: Arc<Context>,
    proxy: Arc<Proxy>,
    addresses: Arc<dyn VirtualIps>,
    seen: watch::Sender<VipObservation>,
) {
    let is_fenced = matches!(
        config.vip_mode(),
        VipMode::Kernel | VipMode::Packet | VipMode::Native
    );
    let is_native = config.vip_mode() == VipMode::Native;
    let mut schedule = Schedule::new(cx.member.id, config.probe_vip, is_fenced);
    let mut ports = SOURCE_PORTS.cycle();
    loop {
        let facts = cx.consensus.facts();
        if !schedule.is_due(boot_now(), &facts) {
            cx.env.clock.rest(POLL_INTERVAL).await;
            continue;
        }
        let mut known = context(&cx).await;
        let targets = schedule.begin(boot_now(), &facts, &known);
        // Packet mode replies to the sender's MAC address, so it needs no route.
        let can_reply = |path| config.vip_mode() == VipMode::Packet || has_route(path);
        let mut served = proxy.recent_clients();
        served.extend(local_port_clients(&facts, &addresses).await);
        schedule.check_routes(&facts, served, &known, can_reply);
        if is_native && schedule.owns_vip() {
            let read = tokio::task::spawn_blocking(crate::platform::tcp_listeners).await;
            match read.unwrap_or_else(|error| Err(error.into())) {
                Ok(listeners) => schedule.check_listeners(&facts, &cx.member, &listeners),
                Err(error) => tracing::debug!(%error, "cannot list the listening ports"),
            }
        }
        let probes = targets.into_iter().map(|target| {
            // Without the fence, a VIP on this machine would lead to its own application.
            let is_remote = is_fenced || UdpSocket::bind((target.at.ip(), 0)).is_err();
            let is_probed = is_remote && probes_kind(config.vip_mode(), target.kind);
            let socket = is_probed.then(|| open(target, &mut ports)).flatten();
            async move {
                let Some(socket) = socket else {
                    return (target, ProbeOutcome::Inconclusive);
                };
                let failed = probe(socket, target).await.err();
                (target, failed.unwrap_or(ProbeOutcome::Reached))
            }
        });
        let outcomes = join_all(probes).await;
        if outcomes.iter().any(|(_, o)| *o != ProbeOutcome::Reached) {
            tracing::debug!(?outcomes, "virtual IP probes");
            known = context(&cx).await;
        }
        schedule.finish(boot_now(), known.hears_owner, &outcomes);
        seen.send_replace(schedule.observation());
    }
}

/// Windows completes every handshake, so the application sees its probes. Only native mode accepts
/// that, because such a cluster may have no Linux node.
pub(super) fn probes_kind(mode: VipMode, kind: PortKind) -> bool {
    match kind {
        PortKind::Proxied => true,
        PortKind::Direct => !ha_os::WINDOWS,
        PortKind::Local | PortKind::LocalRange => !ha_os::WINDOWS || mode == VipMode::Native,
    }
}

async fn context(cx: &Context) -> ProbeContext {
    let known = cx.driver.ask(|c| c.probe_context(boot_now()));
    known.await.unwrap_or_default()
}

async fn local_port_clients(facts: &Facts, addresses: &Arc<dyn VirtualIps>) -> Vec<ClientPath> {
    let mut vips = facts.config.virtual_ips.iter();
    if vips.all(|vip| vip.floating.local_ports == LocalPorts::None) {
        return Vec::new();
    }
    let addresses = addresses.clone();
    let read = tokio::task::spawn_blocking(move || addresses.local_port_clients()).await;
    read.unwrap_or_else(|error| Err(error.into()))
        .unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot read the clients of the local ports");
            Vec::new()
        })
}

/// Whether replies from the VIP can be routed to the client. Connecting a UDP socket looks up the
/// route and sends nothing. The answer is yes if the lookup is not possible.
fn has_route(path: ClientPath) -> bool {
    if matches!(path.client, IpAddr::V6(client) if client.is_unicast_link_local()) {
        return true;
    }
    let Ok(socket) = UdpSocket::bind((path.vip, 0)) else {
        return true;
    };
    // `prohibit` and `blackhole` routes, which give EACCES and EINVAL, are deliberate.
    let missing = [ErrorKind::NetworkUnreachable, ErrorKind::HostUnreachable];
    let error = socket.connect((path.client, SOURCE_PORTS.start)).err();
    error.is_none_or(|error| !missing.contains(&error.kind()))
}

/// Binds the next free source port. Rotating them keeps a probe from meeting the remains of an
/// earlier one in a firewall or on the owner.
pub(super) fn open(
    target: ProbeTarget,
    ports: &mut impl Iterator<Item = u16>,
) -> Option<TcpSocket> {
    let socket = match target.at {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    };
    let socket = socket.ok()?;
    socket.set_nodelay(true).ok()?;
    // Closing with a reset frees the port at once.
    socket.set_zero_linger().ok()?;
    if target.kind != PortKind::Proxied {
        let ttl = (target.kind == PortKind::Direct).then_some(DIRECT_TTL);
        crate::platform::prepare_handshake_probe(&socket, target.at, ttl).ok()?;
    }
    let mut ports = ports.take(SOURCE_PORTS.len());
    let is_bound = ports.any(|port| socket.bind(SocketAddr::new(target.from, port)).is_ok());
    is_bound.then_some(socket)
}

/// Where a reset passes, a firewall's rejection must not.
pub(super) async fn connect(socket: TcpSocket, target: ProbeTarget) -> io::Result<TcpStream> {
    match target.kind.may_refuse() {
        true => crate::platform::connect_noting_icmp(socket, target.at).await,
        false => socket.connect(target.at).await,
    }
}

async fn probe(socket: TcpSocket, target: ProbeTarget) -> Result<(), ProbeOutcome> {
    let mut stream = step(ProbeFault::NoAnswer, connect(socket, target)).await?;
    if target.kind != PortKind::Proxied {
        return Ok(());
    }
    let mut greeting = [0; GREETING.len()];
    let greet = async {
        let request = match target.full_size {
            true => FULL_REQUEST,
            false => SMALL_REQUEST,
        };
        stream.write_all(request).await?;
        stream.read_exact(&mut greeting).await
    };
    step(ProbeFault::Silent, greet).await?;
    if greeting != *GREETING {
        return Err(ProbeOutcome::Failed(ProbeFault::Foreign));
    }
    if target.full_size {
        let exchange = async {
            let mut padding = vec![0; PADDING.iter().sum()];
            for size in PADDING {
                stream.write_all(&padding[..size]).await?;
            }
            stream.read_exact(&mut padding).await
        };
        step(ProbeFault::LargePackets, exchange).await?;
    }
    Ok(())
}

/// Runs one step of a probe. A late step ends the probe even if it succeeded, because the proxy may
/// have stopped waiting for the request and would forward it to the application.
async fn step<T>(
    on_timeout: ProbeFault,
    work: impl Future<Output = io::Result<T>>,
) -> Result<T, ProbeOutcome> {
    let began = boot_now();
    let result = tokio::time::timeout(STEP_TIMEOUT, work).await;
    if boot_now().saturating_since(began) > STEP_TIMEOUT + LATE {
        return Err(ProbeOutcome::Inconclusive);
    }
    let fault = match result.map(|done| done.map_err(|error| error.kind())) {
        Ok(Ok(value)) => return Ok(value),
        Err(_) | Ok(Err(ErrorKind::TimedOut)) => on_timeout,
        Ok(Err(ErrorKind::ConnectionRefused)) => ProbeFault::Refused,
        Ok(Err(ErrorKind::UnexpectedEof)) => ProbeFault::Foreign,
        Ok(Err(
            ErrorKind::HostUnreachable
            | ErrorKind::NetworkUnreachable
            | ErrorKind::PermissionDenied,
        )) => ProbeFault::NoRoute,
        Ok(Err(_)) => return Err(ProbeOutcome::Inconclusive),
    };
    Err(ProbeOutcome::Failed(fault))
}
