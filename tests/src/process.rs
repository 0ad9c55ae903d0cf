//! Child processes that are killed on drop, and short commands with a timeout.

use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use crate::{sys, wait};

/// How long a command's output may stay open after its end. Its children inherit the pipes.
const OUTPUT_ENDS_WITHIN: Duration = Duration::from_secs(20);

/// One long-running process; killed and reaped when dropped. The test fails if it panicked.
#[derive(Debug)]
pub struct Process {
    pub name: String,
    pub log: PathBuf,
    child: Child,
}

impl Process {
    /// Appends the output to `log`, so that it survives restarts.
    pub fn start(name: &str, mut command: Command, log: &Path) -> Process {
        let out = File::options()
            .create(true)
            .append(true)
            .open(log)
            .expect("log file opens");
        let err = out.try_clone().expect("log file can be cloned");
        let child = command
            .stdin(Stdio::null())
            .stdout(out)
            .stderr(err)
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {name} ({command:?}): {error}"));
        Process {
            name: name.into(),
            log: log.into(),
            child,
        }
    }

    /// The program's own process ID, because `ip netns exec` replaces itself.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("own child can be waited for")
    }

    pub fn signal(&self, signal: i32) {
        sys::signal(self.pid(), signal)
            .unwrap_or_else(|e| panic!("signal {signal} to {}: {e}", self.name));
    }

    pub fn kill(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends SIGTERM and waits. Kills the process and reports it if it does not exit.
    pub fn terminate(&mut self, bound: Duration) {
        let _ = sys::signal(self.pid(), libc::SIGTERM);
        let name = self.name.clone();
        wait::until(&format!("{name} to end after SIGTERM"), bound, || {
            self.ended().map(|_| ()).ok_or("still running".into())
        });
    }

    pub fn tail(&self) -> String {
        tail(&self.log, 20)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if !std::thread::panicking()
            && let Some(message) = logged_panic(&self.log)
        {
            panic!("{} panicked:\n{message}", self.name);
        }
    }
}

/// The first Rust panic in a log. A process can survive the panic of a task, or be restarted by the
/// test, so only its log shows every panic.
pub(crate) fn logged_panic(log: &Path) -> Option<String> {
    // Reading a FIFO would block.
    if !log.is_file() {
        return None;
    }
    let bytes = std::fs::read(log).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let from_panic = text
        .lines()
        .skip_while(|line| !line.contains(" panicked at "));
    let lines: Vec<_> = from_panic.take(10).collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}

pub fn tail(file: &Path, lines: usize) -> String {
    let text = std::fs::read(file)
        .map(|b| String::from_utf8_lossy(&b).into_owned())
        .unwrap_or_default();
    let all: Vec<_> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

#[derive(Clone, Debug)]
pub struct Finished {
    /// Exit code; `None` when a signal or the time limit ended it.
    pub code: Option<i32>,
    pub stdout: Vec<u8>,
    pub stderr: String,
    pub took: Duration,
}

impl Finished {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    pub fn ok(self) -> Result<String, String> {
        match self.code {
            Some(0) => Ok(self.text()),
            code => Err(format!(
                "exit {code:?} after {:?}: {}{}",
                self.took,
                self.stderr,
                self.text()
            )),
        }
    }
}

/// Runs a command with `input` on its standard input and a timeout of `bound`.
pub fn run(mut command: Command, input: &[u8], bound: Duration) -> Finished {
    let began = Instant::now();
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
    let mut stdin = child.stdin.take().expect("piped");
    let input = input.to_vec();
    std::thread::spawn(move || stdin.write_all(&input));
    let stdout = read_in_background(child.stdout.take().expect("piped"));
    let stderr = read_in_background(child.stderr.take().expect("piped"));
    let status = wait::try_until(bound, || match child.try_wait() {
        Ok(Some(status)) => Ok(status),
        _ => Err("running".into()),
    });
    if status.is_err() {
        let _ = child.kill();
        let _ = child.wait();
    }
    let deadline = Instant::now() + bound.clamp(Duration::from_secs(1), OUTPUT_ENDS_WITHIN);
    let [stdout, stderr] = [stdout, stderr].map(|chunks| {
        let mut bytes = Vec::new();
        loop {
            match chunks.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(_) if Instant::now() > deadline + OUTPUT_ENDS_WITHIN => break,
                Ok(chunk) => bytes.extend(chunk),
                Err(RecvTimeoutError::Disconnected) => return bytes,
                Err(RecvTimeoutError::Timeout) => break,
            }
        }
        crate::guard::say(&format!(
            "{command:?} has left a process that keeps its output open"
        ));
        bytes
    });
    Finished {
        code: status.ok().and_then(|status| status.code()),
        stdout,
        stderr: String::from_utf8_lossy(&stderr).into_owned(),
        took: began.elapsed(),
    }
}

fn read_in_background(mut pipe: impl Read + Send + 'static) -> Receiver<Vec<u8>> {
    let (sender, chunks) = mpsc::channel();
    std::thread::spawn(move || {
        let mut buffer = vec![0; 65_536];
        while let Ok(length @ 1..) = pipe.read(&mut buffer)
            && sender.send(buffer[..length].to_vec()).is_ok()
        {}
    });
    chunks
}

/// Panics with the command's output if it fails.
#[track_caller]
pub fn must(words: &[&str], input: &str) -> String {
    let mut command = Command::new(words[0]);
    command.args(&words[1..]);
    run(command, input.as_bytes(), Duration::from_secs(20))
        .ok()
        .unwrap_or_else(|why| panic!("`{}` failed: {why}", words.join(" ")))
}

/// Finds a binary of this crate in the profile of the running executable.
pub fn own_program(name: &str) -> PathBuf {
    let path = ha_test_support::cargo::profile_dir().join(name);
    assert!(
        path.is_file(),
        "{} is missing: build it with `cargo build -p ha-tests`",
        path.display()
    );
    path
}

pub fn write_executable(path: &Path, text: &str) {
    std::fs::write(path, text).expect("a script");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(path, mode).expect("an executable script");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leftover_child_does_not_delay_the_result() {
        let mut command = Command::new("sh");
        command.args(["-c", "sleep 120 & echo $!"]);
        let done = run(command, b"", Duration::from_secs(30));
        assert!(done.took < Duration::from_secs(100));
        let child = done.ok().unwrap().trim().parse().unwrap();
        sys::signal(child, libc::SIGKILL).unwrap();
    }
}
