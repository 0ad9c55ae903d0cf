//! `ha-agent selftest`: tests packet mode on this machine with a spare address and no cluster.
//!
//! To add a check, name it in `report::Check`, measure it in `steps` and judge it in `verdicts`.

mod report;
mod server;
mod steps;
mod transfer;
mod verdicts;

pub use report::Outcome;

use crate::BoxError;
use report::Report;
use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The arguments of the command.
#[derive(Debug, clap::Args)]
#[group(id = "selftest")]
pub struct Options {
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
}

impl Options {
    const fn wait(&self) -> Duration {
        Duration::from_secs(self.wait)
    }
}

/// The result, ready to print.
pub struct Summary {
    pub outcome: Outcome,
    pub text: String,
    pub json: serde_json::Value,
}

/// Runs the test until it ends or `stop` is cancelled. Progress goes to standard error.
///
/// # Errors
/// The test cannot start, or this machine is the peer and its transfer has failed.
pub async fn run(options: &Options, stop: &CancellationToken) -> Result<Summary, BoxError> {
    match (options.connect, options.address) {
        (Some(spare), _) => {
            let result = stop.run_until_cancelled(run_as_peer(spare, options.wait()));
            result.await.ok_or("the test was interrupted")?
        }
        (None, Some(spare)) => run_as_owner(spare, options, stop).await,
        (None, None) => Err("pass a spare address with --address".into()),
    }
}

async fn run_as_owner(
    spare: Ipv4Addr,
    options: &Options,
    stop: &CancellationToken,
) -> Result<Summary, BoxError> {
    let target = ha_packet::measure::Target::find(spare, options.interface.as_deref())
        .map_err(|why| format!("{why}: {}", verdicts::CHOOSE_ANOTHER))?;
    let peer = match &options.peer {
        Some(name) => Some(resolve(name).await?),
        None => None,
    };
    if let Some(peer) =
        peer.filter(|p| *p == spare || p.is_loopback() || target.is_local((*p).into()))
    {
        return Err(format!(
            "the peer {peer} is this machine or the spare address: pass another machine to --peer"
        )
        .into());
    }
    let time = ha_core::base::units::utc(ha_os::wall_now().0);
    let name = format!(
        "ha-selftest-{}.txt",
        time.replace(['-', ':'], "").replace(' ', "T")
    );
    let path = std::path::absolute(options.report.clone().unwrap_or_else(|| name.into()))?;
    let shown = path.display().to_string();
    let mut file = ha_os::fs::create_personal(&path).map_err(|error| {
        format!("cannot create the report {shown}: {error}; name a new file with --report")
    })?;

    let mut report = Report::default();
    let system = format!(
        "{} {}",
        std::env::consts::OS,
        ha_os::machine::kernel_release().0
    );
    report.facts.extend([
        ("agent", Some(ha_version::version!().to_owned())),
        ("processors", Some(steps::processors().to_string())),
        ("spare_address", Some(spare.to_string())),
        ("system", Some(system)),
        ("time", Some(time)),
    ]);
    progress(&format!(
        "Testing packet mode with {spare} on {}. The test changes no settings, and Ctrl+C stops it.\nIt keeps all processors busy for 1 s and transfers at most {} MiB each way.",
        target.interface(),
        steps::mebibytes(options)
    ));
    let steps = steps::run(&target, peer, options, &mut report);
    let why = match stop.run_until_cancelled(steps).await {
        Some(_) => "not run, because an earlier check failed",
        None => "not run, because the test was interrupted",
    };
    report.facts.extend(target.inventory());
    report.skip_the_rest(why, options.adapter_restart);

    let (text, mut json) = (report.to_string(), report.json());
    // Notepad on Server 2016 knows only CRLF.
    let newline = if ha_os::WINDOWS { "\r\n" } else { "\n" };
    file.write_all(text.replace('\n', newline).as_bytes())
        .map_err(|error| format!("{text}cannot write the report {shown}: {error}"))?;
    json["report"] = shown.as_str().into();
    Ok(Summary {
        outcome: report.outcome(),
        text: format!("\n{text}report: {shown}"),
        json,
    })
}

async fn run_as_peer(spare: Ipv4Addr, wait: Duration) -> Result<Summary, BoxError> {
    let plan = transfer::PEER;
    progress(&format!(
        "Waiting up to {} s for the test at {spare}:{}, then transferring at most {} MiB each way.",
        wait.as_secs(),
        plan.port,
        plan.mebibytes
    ));
    transfer::connect(spare, plan, wait).await.map_err(|fault| {
        format!("the transfer with {spare} failed: {fault}. Check that `ha-agent selftest --address {spare}` runs with this machine as its --peer, and read its report")
    })?;
    Ok(Summary {
        outcome: Outcome::Passed,
        text: "the transfer is complete; the other machine shows the verdict".to_owned(),
        json: serde_json::json!({ "ok": true }),
    })
}

async fn resolve(name: &str) -> Result<Ipv4Addr, String> {
    let unknown = |why: String| {
        format!("cannot resolve the peer {name:?}: {why}; pass its IPv4 address to --peer")
    };
    let mut found = tokio::net::lookup_host((name, 0))
        .await
        .map_err(|error| unknown(error.to_string()))?;
    let first = found.find_map(|address| match address.ip() {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    });
    first.ok_or_else(|| unknown("it has only IPv6 addresses".to_owned()))
}

/// A restart of the adapter can close the terminal, and the report must still be written.
fn progress(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}
