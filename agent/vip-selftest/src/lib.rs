//! `ha-agent selftest`: tests packet mode or native mode with a spare address and no cluster.
//!
//! To add a check, name it in `report::Check`, measure it in `steps` and judge it in `verdicts`.
//! Native mode has its steps and verdicts in `native`.

mod error;
mod native;
mod report;
mod server;
mod steps;
mod transfer;
mod verdicts;

pub use error::SelftestError;
pub use report::Outcome;

use ha_vip_packet::measure::Target;
use report::{Mode, Report};
use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;

/// The arguments of the command.
#[derive(Debug, clap::Args)]
#[group(id = "selftest")]
pub struct Options {
    /// The `vip` mode to test. On Windows, `packet` needs Npcap and `native` needs no driver.
    #[arg(
        long,
        alias = "vip-mode",
        value_name = "MODE",
        value_enum,
        default_value_t
    )]
    vip: Mode,
    /// An unused IPv4 address in this machine's subnet. This machine answers for it during the test.
    #[arg(long, value_name = "SPARE", required_unless_present = "connect")]
    address: Option<Ipv4Addr>,
    /// The name or IPv4 address of another machine, on which you run the command that the test prints.
    #[arg(long, value_name = "NODE")]
    peer: Option<String>,
    /// The adapter to test, if several are in the subnet.
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
    /// The report to create. The default is a new file in the current directory.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// At the end, wait for you to restart the adapter, and check that the address works again.
    #[arg(long)]
    adapter_restart: bool,
    /// How long to wait for the other machine, and for the restart.
    #[arg(long, value_name = "SECONDS", default_value_t = 180, value_parser = clap::value_parser!(u64).range(1..=3600))]
    wait: u64,
    /// Be the peer of the test that uses this address on another machine. Needs no privileges.
    #[arg(long, value_name = "SPARE", conflicts_with_all = ["address", "peer", "interface", "report", "adapter_restart"])]
    connect: Option<Ipv4Addr>,
    /// Native mode: a third machine in the subnet that answers pings. The test measures how soon it
    /// follows the address [default: the gateway].
    #[arg(long, value_name = "ADDRESS", requires = "peer")]
    neighbour: Option<Ipv4Addr>,
    /// Native mode: be the peer of the test at ADDRESS, which prints the whole command.
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["peer", "report", "neighbour"])]
    peer_of: Option<Ipv4Addr>,
}

impl Options {
    const fn wait(&self) -> Duration {
        Duration::from_secs(self.wait)
    }

    fn check_mode(&self) -> Result<(), SelftestError> {
        match self.vip {
            Mode::Packet if self.neighbour.or(self.peer_of).is_some() => {
                Err(SelftestError::NeedsNativeMode)
            }
            Mode::Native if !ha_os::WINDOWS => Err(SelftestError::NeedsWindows),
            Mode::Native if self.connect.is_some() || self.adapter_restart => {
                Err(SelftestError::NeedsPacketMode)
            }
            _ => Ok(()),
        }
    }
}

/// The result, ready to print.
pub struct Summary {
    pub outcome: Outcome,
    pub text: String,
    pub json: serde_json::Value,
}

impl Summary {
    fn of_peer(result: &str) -> Summary {
        Summary {
            outcome: Outcome::Passed,
            text: format!("{result}; the other machine shows the verdict"),
            json: serde_json::json!({ "ok": true }),
        }
    }
}

/// Runs the test until it ends or `stop` is cancelled. Progress goes to standard error. The report
/// names `version` as the agent's.
///
/// # Errors
/// The test cannot start, or this machine is the peer and its transfer has failed.
pub async fn run(
    options: &Options,
    version: &str,
    stop: &CancellationToken,
) -> Result<Summary, SelftestError> {
    options.check_mode()?;
    match (options.connect, options.address) {
        (Some(spare), _) => {
            let result = stop.run_until_cancelled(run_as_peer(spare, options.wait()));
            result.await.ok_or(SelftestError::Interrupted)?
        }
        (None, Some(spare)) => run_as_owner(spare, options, version, stop).await,
        (None, None) => Err(SelftestError::NoAddress),
    }
}

async fn run_as_owner(
    spare: Ipv4Addr,
    options: &Options,
    version: &str,
    stop: &CancellationToken,
) -> Result<Summary, SelftestError> {
    let target = Target::find(spare, options.interface.as_deref())
        .map_err(|why| SelftestError::UnusableAddress { why })?;
    if let Some(tester) = options.peer_of {
        check_on_link(&target, "--peer-of", tester)?;
        block_in_place(|| native::run_as_peer(&target, tester, options.wait(), stop))?;
        return Ok(Summary::of_peer("the test has ended"));
    }
    let peer = match &options.peer {
        Some(name) => Some(resolve(name).await?),
        None => None,
    };
    if let Some(peer) =
        peer.filter(|p| *p == spare || p.is_loopback() || target.is_local((*p).into()))
    {
        return Err(SelftestError::PeerIsLocal { peer });
    }
    if let (Mode::Native, Some(peer)) = (options.vip, peer) {
        check_on_link(&target, "--peer", peer)?;
        match options.neighbour {
            Some(host) if host == peer => {
                return Err(SelftestError::NeighbourIsPeer { host });
            }
            Some(host) => check_on_link(&target, "--neighbour", host)?,
            None => {}
        }
    }
    let time = ha_core::base::units::utc(ha_os::wall_now().0);
    let name = format!(
        "ha-selftest-{}.txt",
        time.replace(['-', ':'], "").replace(' ', "T")
    );
    let path = std::path::absolute(options.report.clone().unwrap_or_else(|| name.into()))?;
    let shown = path.display().to_string();
    let mut file =
        ha_os::fs::create_personal(&path).map_err(|error| SelftestError::CreateReport {
            shown: shown.clone(),
            error,
        })?;

    let mut report = Report::new(options.vip);
    let system = format!(
        "{} {}",
        std::env::consts::OS,
        ha_os::machine::kernel_release().0
    );
    report.facts.extend([
        ("agent", Some(version.to_owned())),
        ("processors", Some(steps::processors().to_string())),
        ("spare_address", Some(spare.to_string())),
        ("system", Some(system)),
        ("time", Some(time)),
        ("vip", Some(options.vip.name().to_owned())),
    ]);
    measure(&target, peer, options, &mut report, stop).await;
    let why = match stop.is_cancelled() {
        false => "not run, because an earlier check failed",
        true => "not run, because the test was interrupted",
    };
    report.facts.extend(target.inventory());
    report.skip_the_rest(why, options.adapter_restart);

    let (text, mut json) = (report.to_string(), report.json());
    // Notepad on Server 2016 knows only CRLF.
    let newline = if ha_os::WINDOWS { "\r\n" } else { "\n" };
    file.write_all(text.replace('\n', newline).as_bytes())
        .map_err(|error| SelftestError::WriteReport {
            text: text.clone(),
            shown: shown.clone(),
            error,
        })?;
    json["report"] = shown.as_str().into();
    Ok(Summary {
        outcome: report.outcome(),
        text: format!("\n{text}report: {shown}"),
        json,
    })
}

async fn measure(
    target: &Target,
    peer: Option<Ipv4Addr>,
    options: &Options,
    report: &mut Report,
    stop: &CancellationToken,
) {
    progress(&format!(
        "Testing {} mode with {} on {}. The test changes no settings, and Ctrl+C stops it.",
        options.vip.name(),
        target.spare,
        target.interface()
    ));
    match options.vip {
        Mode::Packet => {
            progress(&format!(
                "It keeps all processors busy for 1 s and transfers at most {} MiB each way.",
                steps::mebibytes(options)
            ));
            stop.run_until_cancelled(steps::run(target, peer, options, report))
                .await;
        }
        Mode::Native => {
            progress("It adds and removes the address several times, and takes about a minute.");
            let gateway = target.gateway().filter(|gateway| Some(*gateway) != peer);
            let others = native::Others {
                peer,
                neighbour: options.neighbour.or(gateway),
                wait: options.wait(),
            };
            block_in_place(|| native::run(target, others, report, stop));
        }
    }
}

fn check_on_link(
    target: &Target,
    option: &'static str,
    host: Ipv4Addr,
) -> Result<(), SelftestError> {
    let (subnet, is_own) = (
        target.subnet,
        host == target.spare || target.is_local(host.into()),
    );
    match subnet.contains(host.into()) && !is_own {
        true => Ok(()),
        false => Err(SelftestError::NotOnLink {
            host,
            subnet,
            option,
        }),
    }
}

async fn run_as_peer(spare: Ipv4Addr, wait: Duration) -> Result<Summary, SelftestError> {
    let plan = transfer::PEER;
    progress(&format!(
        "Waiting up to {} s for the test at {spare}:{}, then transferring at most {} MiB each way.",
        wait.as_secs(),
        plan.port,
        plan.mebibytes
    ));
    transfer::connect(spare, plan, wait)
        .await
        .map_err(|fault| SelftestError::Transfer { spare, fault })?;
    Ok(Summary::of_peer("the transfer is complete"))
}

async fn resolve(name: &str) -> Result<Ipv4Addr, SelftestError> {
    let unknown = |why| SelftestError::UnresolvedPeer {
        name: name.to_owned(),
        why,
    };
    let mut found = tokio::net::lookup_host((name, 0)).await.map_err(unknown)?;
    let first = found.find_map(|address| match address.ip() {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    });
    first.ok_or_else(|| unknown(std::io::Error::other("it has only IPv6 addresses")))
}

/// A restart of the adapter can close the terminal, and the report must still be written.
fn progress(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}
