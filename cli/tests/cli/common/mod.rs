//! A mock for commands to talk to, and a way to run the real binary.

use std::process::{Child, Command, Output, Stdio};

mod cluster;
mod mock;
mod service;

pub use cluster::{sample_status, with_alpha};
pub use mock::{Mock, MockState, hint};

/// The exit code and output of one run.
#[derive(Debug)]
pub struct CliOutput {
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl CliOutput {
    #[track_caller]
    pub fn assert_code(&self, code: i32) {
        assert_eq!(self.code, code, "{self:?}");
    }

    /// Asserts that standard output contains each of `parts`.
    #[track_caller]
    pub fn assert_out(&self, parts: &[&str]) {
        for part in parts {
            assert!(self.out.contains(part), "{part}: {self:?}");
        }
    }

    /// Asserts that standard error contains each of `parts`.
    #[track_caller]
    pub fn assert_err(&self, parts: &[&str]) {
        for part in parts {
            assert!(self.err.contains(part), "{part}: {self:?}");
        }
    }

    #[track_caller]
    pub fn assert_success(&self, in_out: &[&str]) {
        self.assert_code(0);
        self.assert_out(in_out);
    }

    #[track_caller]
    pub fn assert_failure(&self, code: i32, in_err: &[&str]) {
        self.assert_code(code);
        self.assert_err(in_err);
    }

    #[track_caller]
    pub fn assert_exactly(&self, code: i32, out: &str) {
        assert_eq!((self.code, self.out.as_str()), (code, out), "{self:?}");
    }
}

/// A command for the binary, with a fixed address, time zone and colour setting.
pub fn command(address: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ha-cli"));
    command
        .env("HA_ADDRESS", address)
        .env("TZ", "UTC")
        .env_remove("NO_COLOR")
        .stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs the binary to completion.
pub fn run(address: &str, args: &[&str]) -> CliOutput {
    read(command(address).args(args).output().unwrap())
}

/// For a command whose time limit must expire, but not before the mock has replied. A busy machine
/// needs a longer limit, so it rises until `is_expected` accepts the result.
#[track_caller]
pub fn assert_with_some_limit(
    run: impl Fn(&str) -> CliOutput,
    is_expected: impl Fn(&CliOutput) -> bool,
) {
    let mut results = Vec::new();
    for limit in ["300ms", "3s", "30s"] {
        let ran = run(limit);
        if is_expected(&ran) {
            return;
        }
        results.push(ran);
    }
    panic!("{results:#?}");
}

/// Sends a signal to a child that has not been waited for.
pub fn signal(child: &Child, signal: libc::c_int) {
    // SAFETY: `kill` takes plain numbers; the process is our child, not yet waited for.
    let rc = unsafe { libc::kill(child.id() as libc::pid_t, signal) };
    assert_eq!(rc, 0);
}

pub fn read(output: Output) -> CliOutput {
    CliOutput {
        code: output.status.code().unwrap_or(-1),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}
