//! The watchdog process (`ha-agent warden`), which removes the VIPs when the agent dies or hangs.
//!
//! ```text
//!   ha-address thread --"UNTIL 10.0.0.100 fd00::100\n" every 200 ms--> watchdog
//!   The watchdog deletes the managed addresses at end of file, or once 700 ms have passed
//!   without a heartbeat and UNTIL (boot-time clock, ns) is in the past.
//! ```
//!
//! By then the fence has already stopped the kernel from answering. The watchdog only saves the
//! rest of the address's lifetime (1 s, plus up to 0.25 s of timer slack), so that the address is
//! not visible on a node that does not own it. Safety does not depend on it: if it fails to start
//! or is killed or stopped, the address still expires.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Write};
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use super::address::local_clients;
use super::address::service_ports::ServicePorts;
use super::clock::boot_now;
use super::netlink::{Netlink, addresses};
use super::shared::Shared;

/// The subcommand that runs the program as the watchdog.
pub const SUBCOMMAND: &str = "warden";
/// Time without a heartbeat after which the agent counts as hung: about three heartbeat intervals.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(700);
/// Lets a watchdog that was itself paused read pending heartbeats before it acts.
const GRACE: Duration = Duration::from_millis(50);
/// Minimum interval between attempts to start the watchdog.
const RESTART_INTERVAL: Duration = Duration::from_secs(10);
/// Longer than any heartbeat, which lists at most 256 addresses.
const LINE_MAX: u64 = 64 * 1024;

/// The agent's end of the pipe to the watchdog.
pub(crate) struct WatchdogHandle {
    program: Option<PathBuf>,
    mark: u8,
    running: Option<(Child, UnixStream)>,
    started: Option<Duration>,
}

impl WatchdogHandle {
    /// The process starts with the first heartbeat. Without `program` there is no watchdog.
    pub(crate) const fn new(program: Option<PathBuf>, mark: u8) -> Self {
        WatchdogHandle {
            program,
            mark,
            running: None,
            started: None,
        }
    }

    /// Sends a heartbeat with the end of the lease and the addresses to remove if the agent dies.
    /// Never blocks.
    pub(crate) fn heartbeat<'a>(
        &mut self,
        shared: &Shared,
        until: Duration,
        held: impl Iterator<Item = &'a IpAddr>,
    ) {
        let Some(program) = &self.program else { return };
        let now = boot_now();
        if self.running.is_none()
            && self
                .started
                .is_none_or(|at| now.saturating_sub(at) >= RESTART_INTERVAL)
        {
            self.started = Some(now);
            match start(program, self.mark) {
                Ok(running) => self.running = Some(running),
                Err(error) => shared.report_failure(format!("cannot start the watchdog that removes the virtual IPs if the agent is killed: {error}")),
            }
        }
        let Some((_, pipe)) = &mut self.running else {
            return;
        };
        let mut line = until.as_nanos().to_string();
        for address in held {
            line.push(' ');
            line.push_str(&address.to_string());
        }
        line.push('\n');
        match pipe.write_all(line.as_bytes()) {
            Ok(()) => {}
            // The watchdog is paused and reads the queued heartbeats when it resumes.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => {
                shared.report_failure(format!(
                    "the watchdog process exited ({error}); restarting it"
                ));
                self.end();
            }
        }
    }

    fn end(&mut self) {
        if let Some((mut child, pipe)) = self.running.take() {
            drop(pipe);
            // The child exits at the end of its input. Reap it on a thread that may block.
            let wait = std::thread::Builder::new().name("ha-warden-end".to_owned());
            if let Err(error) = wait.spawn(move || child.wait()) {
                tracing::debug!(%error, "cannot reap the watchdog process");
            }
        }
    }
}

impl Drop for WatchdogHandle {
    fn drop(&mut self) {
        self.end();
    }
}

fn start(program: &Path, mark: u8) -> io::Result<(Child, UnixStream)> {
    let (ours, theirs) = UnixStream::pair()?;
    ours.set_nonblocking(true)?;
    let mut command = Command::new(program);
    command
        .args([SUBCOMMAND, &mark.to_string()])
        .stdin(Stdio::from(OwnedFd::from(theirs)))
        .stdout(Stdio::null());
    // A separate process group keeps Ctrl-C from reaching the watchdog before the agent has exited.
    let child = command.process_group(0).spawn()?;
    Ok((child, ours))
}

/// Runs the watchdog until `input` ends.
///
/// # Errors
/// rtnetlink cannot be opened.
pub fn run(mark: u8, input: impl io::Read + Send + 'static) -> io::Result<()> {
    for signal in [libc::SIGTERM, libc::SIGINT, libc::SIGHUP] {
        // A service manager signals the whole group, but the agent needs its watchdog during
        // shutdown.
        // SAFETY: the arguments are plain values, and `SIG_IGN` installs no handler.
        unsafe { libc::signal(signal, libc::SIG_IGN) };
    }
    let mut netlink = Netlink::open(libc::NETLINK_ROUTE as isize, Duration::from_millis(500))?;
    let (lines, inbox) = sync_channel(16);
    std::thread::Builder::new()
        .name("ha-warden-ear".to_owned())
        .spawn(move || {
            let mut input = io::BufReader::new(input);
            while let Some(line) = read_line(&mut input) {
                if lines.send(line).is_err() {
                    return;
                }
            }
        })?;
    let (mut until, mut held) = (Duration::ZERO, BTreeSet::new());
    loop {
        let timeout = HEARTBEAT_TIMEOUT.max(until.saturating_sub(boot_now()));
        let received = inbox.recv_timeout(timeout).or_else(|e| match e {
            RecvTimeoutError::Timeout => inbox.recv_timeout(GRACE),
            RecvTimeoutError::Disconnected => Err(e),
        });
        let ended = match received {
            Ok(line) => {
                let mut words = line.split_whitespace();
                until = words
                    .next()
                    .and_then(|word| word.parse().ok())
                    .map_or(Duration::ZERO, Duration::from_nanos);
                held = words.filter_map(|word| word.parse().ok()).collect();
                continue;
            }
            Err(RecvTimeoutError::Timeout) => false,
            Err(RecvTimeoutError::Disconnected) => true,
        };
        // A timeout needs no action while the agent owns no addresses.
        if !held.is_empty() {
            remove_addresses(
                &mut netlink,
                mark,
                &held,
                if ended {
                    "has exited"
                } else {
                    "is not responding"
                },
            );
        }
        if ended {
            return Ok(());
        }
    }
}

/// Reads the next line. Returns `None` at the end of the input or after an overlong line.
fn read_line(input: &mut impl BufRead) -> Option<String> {
    let mut line = String::new();
    let length = io::Read::take(&mut *input, LINE_MAX)
        .read_line(&mut line)
        .ok()?;
    (length > 0 && line.ends_with('\n')).then_some(line)
}

fn remove_addresses(netlink: &mut Netlink, mark: u8, held: &BTreeSet<IpAddr>, why: &str) {
    let managed = match addresses::managed(netlink, mark, held) {
        Ok(managed) => managed,
        Err(error) => {
            return log(&format!(
                "ha-agent warden: cannot list the kernel's addresses: {error}"
            ));
        }
    };
    for a in managed {
        match addresses::delete(netlink, a.index, a.address, a.prefix) {
            Ok(()) => log(&format!(
                "ha-agent warden: the agent {why}; removed the virtual IP {}",
                a.address
            )),
            Err(error) => log(&format!(
                "ha-agent warden: cannot remove the virtual IP {}: {error}",
                a.address
            )),
        }
    }
    if let Err(error) = local_clients::abort(held, &ServicePorts::installed()) {
        log(&format!("ha-agent warden: {error}"));
    }
}

/// Ignores write errors, because a closed log must not stop the watchdog.
fn log(words: &str) {
    writeln!(io::stderr(), "{words}").ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unterminated_lines_are_rejected() {
        let mut input = io::Cursor::new(b"10.0.0.1 fd00::1\n\n10.0.0".to_vec());
        assert_eq!(read_line(&mut input).as_deref(), Some("10.0.0.1 fd00::1\n"));
        assert_eq!(read_line(&mut input).as_deref(), Some("\n"));
        assert_eq!(read_line(&mut input), None);
        let mut endless = io::Cursor::new(vec![b'1'; 2 * LINE_MAX as usize]);
        assert_eq!(read_line(&mut endless), None);
    }
}
