//! A child process that logs to a file and is killed on drop.

use std::fs::OpenOptions;
use std::io;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use ha_os::process::{reset_environment, shell, spawn_dependent};

#[derive(Debug)]
pub(super) struct Process {
    child: Child,
}

impl Process {
    /// Starts the process and appends its output to `log`.
    ///
    /// Must be called on the main thread: on Linux the child dies with the thread that started it.
    pub(super) fn start(
        program: &Path,
        args: &[&std::ffi::OsStr],
        log: &Path,
    ) -> io::Result<Process> {
        let log = OpenOptions::new().create(true).append(true).open(log)?;
        let mut command = Command::new(program);
        command
            .args(args)
            // The user's credentials belong to another cluster.
            .env_remove("HA_CONTEXT")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        // A separate process group keeps Ctrl-C from reaching the agents; the demo stops them
        // itself.
        Ok(Process {
            child: spawn_dependent(&mut command)?,
        })
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Asks the process to exit with SIGTERM. Windows has no such request, so it is killed there.
    pub(super) fn terminate(&mut self) {
        // The process ID of a child that has exited may belong to another process by now.
        if !matches!(self.ended(), Ok(None)) {
            return;
        }
        if ha_os::WINDOWS || !send_sigterm(self.pid()) {
            let _ = self.child.kill();
        }
    }

    /// The exit status, if the process has exited.
    pub(super) fn ended(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }
}

impl Drop for Process {
    /// The process ID cannot be reused before the wait, so the kill is safe.
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns whether the signal was sent. The standard library can send only SIGKILL.
fn send_sigterm(pid: u32) -> bool {
    let mut kill = shell(&format!("kill -TERM {pid}"));
    reset_environment(&mut kill);
    kill.output().is_ok_and(|output| output.status.success())
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn process_is_logged_and_killed_on_drop() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let process = Process::start(
            Path::new("/bin/sh"),
            &["-c".as_ref(), "echo hello; exec sleep 60".as_ref()],
            &log,
        );
        let process = process.unwrap();
        let pid = process.pid();
        while std::fs::read_to_string(&log).unwrap() != "hello\n" {
            std::thread::yield_now();
        }
        drop(process);
        assert!(!ha_os::process::is_running(pid));
    }
}
