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
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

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
const LINE_MAX: usize = 64 * 1024;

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
pub fn run(mark: u8, input: impl AsFd) -> io::Result<()> {
    for signal in [libc::SIGTERM, libc::SIGINT, libc::SIGHUP] {
        // A service manager signals the whole group, but the agent needs its watchdog during
        // shutdown.
        // SAFETY: the arguments are plain values, and `SIG_IGN` installs no handler.
        unsafe { libc::signal(signal, libc::SIG_IGN) };
    }
    let mut netlink = Netlink::open(libc::NETLINK_ROUTE, Duration::from_millis(500))?;
    let mut heartbeats = Heartbeats::new(input);
    let (mut until, mut held) = (Duration::ZERO, BTreeSet::new());
    loop {
        let timeout = HEARTBEAT_TIMEOUT.max(until.saturating_sub(boot_now()));
        let received = heartbeats.next(timeout).or_else(|e| match e {
            NoHeartbeat::TimedOut => heartbeats.next(GRACE),
            NoHeartbeat::Closed => Err(e),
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
            Err(NoHeartbeat::TimedOut) => false,
            Err(NoHeartbeat::Closed) => true,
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

/// The watchdog's end of the pipe.
struct Heartbeats<F> {
    input: F,
    unread: Vec<u8>,
}

#[derive(Debug, PartialEq, Eq)]
enum NoHeartbeat {
    TimedOut,
    /// The input has ended, has failed or has an overlong line.
    Closed,
}

impl<F: AsFd> Heartbeats<F> {
    const fn new(input: F) -> Self {
        Heartbeats {
            input,
            unread: Vec::new(),
        }
    }

    /// Waits up to `timeout` for a complete line.
    fn next(&mut self, timeout: Duration) -> Result<String, NoHeartbeat> {
        let deadline = boot_now() + timeout;
        while self.unread.len() < LINE_MAX {
            if let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line = self.unread.drain(..=end).collect();
                return String::from_utf8(line).map_err(|_| NoHeartbeat::Closed);
            }
            let left = Timespec::try_from(deadline.saturating_sub(boot_now())).ok();
            let mut chunk = [0; 4096];
            let read = match poll(
                &mut [PollFd::new(&self.input, PollFlags::IN)],
                left.as_ref(),
            ) {
                Ok(0) => return Err(NoHeartbeat::TimedOut),
                ready => ready.and_then(|_| rustix::io::read(&self.input, &mut chunk)),
            };
            match read {
                Ok(length @ 1..) => self.unread.extend_from_slice(&chunk[..length]),
                Err(rustix::io::Errno::INTR) => {}
                Ok(_) | Err(_) => break,
            }
        }
        Err(NoHeartbeat::Closed)
    }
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
        let (mut agent, input) = UnixStream::pair().unwrap();
        let mut input = Heartbeats::new(input);
        agent.write_all(b"10.0.0.1 fd00::1\n\n10.0.0").unwrap();
        drop(agent);
        assert_eq!(input.next(GRACE).as_deref(), Ok("10.0.0.1 fd00::1\n"));
        assert_eq!(input.next(GRACE).as_deref(), Ok("\n"));
        assert_eq!(
            input.next(Duration::from_secs(10)),
            Err(NoHeartbeat::Closed)
        );
        let mut endless = Heartbeats::new(std::fs::File::open("/dev/zero").unwrap());
        assert_eq!(endless.next(GRACE), Err(NoHeartbeat::Closed));
    }

    #[test]
    fn a_partial_line_times_out_and_is_completed_later() {
        let (mut agent, input) = UnixStream::pair().unwrap();
        let mut input = Heartbeats::new(input);
        agent.write_all(b"7 10.0").unwrap();
        assert_eq!(input.next(GRACE), Err(NoHeartbeat::TimedOut));
        agent.write_all(b".0.1\n").unwrap();
        assert_eq!(input.next(Duration::ZERO).as_deref(), Ok("7 10.0.0.1\n"));
    }
}
