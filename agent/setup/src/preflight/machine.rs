//! The local checks for every system: disk and ports.

use super::{CheckOutcome, PreflightContext, PreflightStage};
use ha_config::exposed_port_warnings;
use ha_os::service::COMMANDS;
use ha_os::{boot_now, machine};
use ha_setup_bootstrap::identity::agent_runs_on;
use std::fs;
use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

/// The number of disk flushes to measure.
const FLUSHES: usize = 20;
/// No further flush starts after this time.
const MEASURE_TIME: Duration = Duration::from_millis(500);
const BLOCK: [u8; 4096] = [0x5a; 4096];
/// A commit waits for two flushes. Above this, clients notice the delay.
const FLUSH_RECOMMENDED: Duration = Duration::from_millis(50);

pub(super) fn disk(context: &PreflightContext) -> CheckOutcome {
    // Startup must not wait for a slow disk.
    if context.stage == PreflightStage::Starting {
        return CheckOutcome::skipped("not measured at startup");
    }
    // Before `init` the directory may not exist, so measure its nearest ancestor.
    let Some(directory) = context.config.data_dir.ancestors().find(|p| p.is_dir()) else {
        return CheckOutcome::failed(
            format!("cannot create {}", context.config.data_dir.display()),
            "set data_dir to a directory on a local disk",
        );
    };
    match flush_times(directory) {
        Err(error) => CheckOutcome::failed(
            format!("{}: {error}", directory.display()),
            "the Raft log is stored there: use a writable local disk with free space",
        ),
        Ok(mut times) => {
            times.sort();
            let (median, worst) = (times[times.len() / 2], times[times.len() - 1]);
            let found = format!(
                "{}: a flush takes {:.1} ms, at most {:.1} ms",
                directory.display(),
                median.as_secs_f64() * 1e3,
                worst.as_secs_f64() * 1e3
            );
            if median <= FLUSH_RECOMMENDED {
                CheckOutcome::ok(found)
            } else {
                CheckOutcome::warning(
                    found,
                    format!(
                        "flushes slower than {FLUSH_RECOMMENDED:?} delay every new sticky session: put data_dir on a faster disk, or use `mode = \"async\"` for persistence"
                    ),
                )
            }
        }
    }
}

/// The duration of each flush. The result is never empty.
fn flush_times(directory: &Path) -> io::Result<Vec<Duration>> {
    let path = directory.join(format!(".preflight-{}", std::process::id()));
    // Others may be able to write here, so never open or remove an existing file.
    let file = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .open(&path);
    if file.is_err() {
        return file.map(|_| Vec::new());
    }
    let times = file.and_then(|mut file| {
        let (first, mut times) = (boot_now(), Vec::new());
        while times.len() < FLUSHES && (times.is_empty() || boot_now() - first < MEASURE_TIME) {
            let began = boot_now();
            file.write_all(&BLOCK)?;
            file.sync_data()?;
            times.push(boot_now() - began);
        }
        Ok(times)
    });
    fs::remove_file(&path).ok();
    times
}

pub(super) fn listen(context: &PreflightContext) -> CheckOutcome {
    let at = context.config.listen;
    port(context, at, |e| {
        if e.kind() == io::ErrorKind::AddrInUse {
            CheckOutcome::failed(
                in_use(at),
                format!(
                    "stop that process (`{}` if it is an agent), or change `listen` in agent.toml",
                    COMMANDS.stop
                ),
            )
        } else {
            CheckOutcome::failed(
                format!("{at}: {e}"),
                "set `listen` in agent.toml to an address of this machine",
            )
        }
    })
}

/// Describes a port conflict, with the process if it is visible.
pub(super) fn in_use(at: SocketAddr) -> String {
    match machine::port_owner(at) {
        Some(who) => format!("{at} is in use by {who}"),
        None => format!(
            "{at} is in use (run `{}` {} to see the process)",
            COMMANDS.listeners, COMMANDS.admin
        ),
    }
}

/// Checks that this node's agent can listen on `at`, or already does. `cannot` describes a failure.
pub(super) fn port(
    context: &PreflightContext,
    at: SocketAddr,
    cannot: impl FnOnce(io::Error) -> CheckOutcome,
) -> CheckOutcome {
    match TcpListener::bind(at) {
        Ok(_) => CheckOutcome::ok(format!("{at} is free")),
        Err(e)
            if e.kind() == io::ErrorKind::AddrInUse && context.stage == PreflightStage::Manual =>
        {
            match agent_runs_on(&context.config.data_dir) {
                Some(true) => {
                    CheckOutcome::ok(format!("{at} is in use: this node's agent is running"))
                }
                Some(false) => cannot(e),
                None => CheckOutcome::skipped(&format!(
                    "{}: rerun {} to check whether that is this node's agent",
                    in_use(at),
                    COMMANDS.admin
                )),
            }
        }
        Err(e) => cannot(e),
    }
}

/// Looks for frontends that expose the nodes' own ports to clients.
pub(super) fn listeners(context: &PreflightContext) -> CheckOutcome {
    let Some(cluster) = context.cluster else {
        return CheckOutcome::skipped("the frontends are unknown without --cluster");
    };
    let found = exposed_port_warnings(cluster, Some(context.config));
    if found.is_empty() {
        return CheckOutcome::ok("no frontend exposes the nodes' own ports");
    }
    CheckOutcome::warning(found.join("\n"), "")
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;
    use ha_config::AgentConfig;

    fn run(check: fn(&PreflightContext) -> CheckOutcome, agent: &str) -> CheckOutcome {
        run_at(PreflightStage::Joining, check, agent)
    }

    fn run_at(
        moment: PreflightStage,
        check: fn(&PreflightContext) -> CheckOutcome,
        agent: &str,
    ) -> CheckOutcome {
        let config = AgentConfig::parse("agent.toml", agent).unwrap();
        check(&PreflightContext {
            config: &config,
            cluster: None,
            failover_timeout: None,
            member: None,
            authority: None,
            stage: moment,
        })
    }

    fn agent(listen: &str, data_dir: &Path) -> String {
        format!(
            "name = \"node-1\"\ndata_dir = \"{}\"\nlisten = \"{listen}\"\naddress = \"127.0.0.1\"\nvip = \"bind\"\n",
            data_dir.display()
        )
    }

    #[test]
    fn a_port_in_use_fails_the_check() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = taken.local_addr().unwrap().to_string();
        let dir = tempfile::tempdir().unwrap();
        let CheckOutcome(verdict, found, _) = run(listen, &agent(&at, dir.path()));
        assert_eq!(verdict, Verdict::Failed);
        let by = format!("{at} is in use by process {} (", std::process::id());
        assert!(found.starts_with(&by), "{found}");
        // A manual run fails too: no agent uses the data directory, so another program has the
        // port.
        let CheckOutcome(verdict, found, _) =
            run_at(PreflightStage::Manual, listen, &agent(&at, dir.path()));
        assert_eq!(verdict, Verdict::Failed, "{found}");
        // Closing `taken` would not free its port while another test's child process has a copy.
        let free = at.replace("127.0.0.1", "127.0.0.2");
        assert_eq!(run(listen, &agent(&free, dir.path())).0, Verdict::Ok);
        assert_eq!(
            run(listen, &agent("192.0.2.77:7400", dir.path())).0,
            Verdict::Failed,
            "not an address of this machine"
        );
    }

    #[test]
    fn the_data_disk_is_measured_and_no_file_is_left() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("not/there/yet");
        let CheckOutcome(verdict, found, _) = run(disk, &agent("127.0.0.1:1", &deep));
        assert!(
            verdict != Verdict::Failed && found.starts_with(&dir.path().display().to_string()),
            "{found}"
        );
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        assert_eq!(
            run(disk, &agent("127.0.0.1:1", Path::new("/proc/1"))).0,
            Verdict::Failed,
            "the directory is not writable"
        );
    }
}
