//! Takes the measurements in order, and records the verdict on each.

use crate::report::{Check, Report};
use crate::server::{self, Server};
use crate::transfer::{Fault, LOCAL, PEER};
use crate::{Options, progress, verdicts};
use ha_core::model::check::{CheckKind, Probe};
use ha_setup::preflight::{self, CheckOutcome};
use ha_vip::frames::Mac;
use ha_vip::{VipEvent, VirtualIps as _};
use ha_vip_packet::measure::{Meter, Neighbour, Target};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Exceeds the time limits of all steps together, apart from `--wait`.
const STEPS_MAX: Duration = Duration::from_secs(600);
const RECOVERY_MAX: Duration = Duration::from_secs(60);

pub(crate) fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The most that the test transfers in each direction.
pub(crate) fn mebibytes(options: &Options) -> usize {
    LOCAL.mebibytes * (1 + usize::from(options.adapter_restart))
        + PEER.mebibytes * usize::from(options.peer.is_some())
}

/// Returns `None` if a failed check has ended the test early.
pub(crate) async fn run(
    target: &Target,
    peer: Option<Ipv4Addr>,
    options: &Options,
    report: &mut Report,
) -> Option<()> {
    let facts = ha_vip_packet::preflight(&target.settings(), &[]);
    report.set(Check::Offloads, preflight::offloads(&facts));
    report.require(
        Check::Adapter,
        verdicts::adapter(&facts, target.interface()),
    )?;
    let meter = Meter::open(target, peer)
        .map_err(|why| report.set(Check::Adapter, verdicts::unusable(&why)));
    let meter = Arc::new(meter.ok()?);
    let mut test = Test {
        target,
        meter,
        report,
        wait: options.wait(),
        remedy: verdicts::path_remedy(&facts),
    };

    progress(&format!("Checking that {} is unused...", target.spare));
    let user = test.measure(Meter::find_user).await;
    test.report
        .require(Check::Address, verdicts::address(target.spare, user))?;
    let via = match peer {
        Some(peer) => test.find_peer(peer).await,
        None => None,
    };
    test.segment(via).await?;

    let (events, received) = mpsc::channel(256);
    let server = Server::start(target, STEPS_MAX + 2 * test.wait, events).await;
    let server = server
        .map_err(|why| {
            test.report
                .set(Check::Adapter, verdicts::unusable(&why.to_string()))
        })
        .ok()?;
    let serve = async {
        let is_served_locally = test.local(&server).await;
        test.peer(&server, peer, via.map(|(_, hop)| hop.mac)).await;
        if options.adapter_restart {
            let outcome = match is_served_locally {
                true => test.restart(&server).await,
                false => CheckOutcome::skipped("not run, because it needs the transfer of `local`"),
            };
            test.report.set(Check::Restart, outcome);
        }
    };
    let user = tokio::select! {
        () = serve => None,
        Some(user) = conflict(received) => Some(user),
    };
    server.stop().await;
    let Some(user) = user else { return Some(()) };
    test.meter.yield_to(user);
    test.report.require(
        Check::Address,
        verdicts::address(target.spare, Ok(Some(user))),
    )
}

/// Waits for another machine to claim the address.
async fn conflict(mut events: mpsc::Receiver<VipEvent>) -> Option<Mac> {
    loop {
        if let VipEvent::AddressConflict { mac, .. } = events.recv().await? {
            return Some(mac);
        }
    }
}

struct Test<'a> {
    target: &'a Target,
    meter: Arc<Meter>,
    report: &'a mut Report,
    wait: Duration,
    /// What to do about lost or damaged frames.
    remedy: String,
}

impl Test<'_> {
    /// Uses another thread, so that a conflict or Ctrl+C ends the test at once.
    async fn measure<T: Send + 'static>(
        &self,
        measure: impl FnOnce(&Meter) -> T + Send + 'static,
    ) -> T {
        let meter = self.meter.clone();
        let result = tokio::task::spawn_blocking(move || measure(&meter)).await;
        result.expect("a measurement does not panic")
    }

    /// Resolves the next hop to the peer, and starts to observe the frames to it.
    async fn find_peer(&self, peer: Ipv4Addr) -> Option<(Ipv4Addr, Neighbour)> {
        let host = self.target.next_hop(peer)?;
        let hop = self
            .measure(move |meter| meter.resolve(host))
            .await
            .ok()??;
        if let Err(error) = self.meter.watch_replies(peer, hop.mac) {
            progress(&format!(
                "warning: cannot observe the frames to {peer}: {error}"
            ));
        }
        Some((host, hop))
    }

    /// An adapter that receives no ARP finds every address unused, so a failure ends the test.
    async fn segment(&mut self, via: Option<(Ipv4Addr, Neighbour)>) -> Option<()> {
        progress("Measuring ARP and the send rate...");
        let gateway = match self.target.gateway() {
            Some(host) => Some((host, self.measure(move |meter| meter.resolve(host)).await)),
            None => None,
        };
        let (host, reply) = match (gateway, via) {
            (None | Some((_, Ok(None))), Some((host, hop))) => (host, Ok(Some(hop))),
            (Some(gateway), _) => gateway,
            (None, None) => {
                self.report.set(Check::Arp, verdicts::no_host());
                return None;
            }
        };
        self.report
            .require(Check::Arp, verdicts::arp(host, &reply))?;
        let to = reply.ok()??.mac;
        let [single, batched] = self
            .measure(move |meter| [1, 64].map(|batch| meter.send_rate(to, batch)))
            .await;
        self.report
            .require(Check::SendRate, verdicts::send_rate(single, batched))
    }

    /// Returns whether the transfer worked.
    async fn local(&mut self, server: &Server<'_>) -> bool {
        let spare = self.target.spare;
        progress(&format!("Connecting to {spare} from this machine..."));
        let transfer = server.serve_this_machine().await;
        self.report.set(Check::Local, verdicts::local(&transfer));
        let ping = Probe {
            kind: CheckKind::Icmp,
            ..Probe::connect((spare, 0).into(), Duration::from_secs(3))
        };
        self.report.set(
            Check::Ping,
            verdicts::ping(&ha_health_check::probe(ping, Arc::default()).await),
        );
        progress("Measuring the wake-up delay, also with all processors busy...");
        let delays = self
            .measure(|meter| Some([meter.wake_up_delay(0)?, meter.wake_up_delay(processors())?]))
            .await;
        self.report.set(Check::WakeUp, verdicts::wake_up(delays));
        transfer.is_ok()
    }

    async fn peer(&mut self, server: &Server<'_>, peer: Option<Ipv4Addr>, via: Option<Mac>) {
        let Some(peer) = peer else {
            return self.report.skip(
                &[
                    Check::Peer,
                    Check::Frames,
                    Check::SourceMac,
                    Check::HostStack,
                ],
                "not run: add --peer with another machine",
            );
        };
        progress(&format!(
            "Run this command on {peer} within {} s:\n\n    ha-agent selftest --connect {}\n",
            self.wait.as_secs(),
            self.target.spare
        ));
        let before = server.vips.tcp_counters().retransmissions;
        let earlier = server.vips.counters();
        // The connections stay open until the resets have been counted.
        let (transfer, accepted) = server.serve_peer(peer, self.wait).await;
        // The meter's readers can lag behind.
        tokio::time::sleep(Duration::from_millis(500)).await;
        let (inbound, outbound) = self.meter.traffic();
        let retransmissions = server.vips.tcp_counters().retransmissions - before;
        let mut counters = server.vips.counters();
        counters.bad_checksums -= earlier.bad_checksums;
        counters.malformed -= earlier.malformed;
        let (report, remedy) = (&mut *self.report, &self.remedy);
        report.set(
            Check::Peer,
            verdicts::peer(peer, &transfer, &inbound, accepted.refused, remedy),
        );
        report.set(
            Check::Frames,
            verdicts::frames(&inbound, counters, retransmissions, remedy),
        );
        report.set(Check::SourceMac, verdicts::source_mac(&inbound, via));
        report.set(Check::HostStack, verdicts::host_stack(outbound));
    }

    /// The administrator restarts the adapter, because that interrupts every client of the machine.
    async fn restart(&self, server: &Server<'_>) -> CheckOutcome {
        let (vips, before) = (&server.vips, server.vips.counters().reopened);
        progress(&format!(
            "Restart the adapter {} within {} s. That interrupts all its traffic.",
            self.target.interface(),
            self.wait.as_secs()
        ));
        if !server::until(self.wait, || {
            vips.obstacle().is_some() || vips.counters().reopened > before
        })
        .await
        {
            return CheckOutcome::skipped("not run, because no restart of the adapter was noticed");
        }
        progress("Waiting for the adapter to return...");
        if let Err(obstacle) = server.ready(RECOVERY_MAX).await {
            return verdicts::restart(Err(obstacle));
        }
        // DHCP and spanning tree can take much longer than the carrier.
        let deadline = ha_os::boot_now() + RECOVERY_MAX;
        loop {
            match server.serve_this_machine().await {
                Err(Fault::NoConnection) if ha_os::boot_now() < deadline => {}
                result => return verdicts::restart(result.map(drop)),
            }
        }
    }
}
