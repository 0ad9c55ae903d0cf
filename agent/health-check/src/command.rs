//! The `command` check: runs an action defined in this node's `agent.toml`. The exit code gives the
//! result, and the first line of output the reason.

use crate::platform;
use ha_core::model::check::{CheckResult, CheckStatus, Probe};
use ha_os::process;
use ha_os::users::Account;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, Command};
use tokio::sync::Semaphore;

/// The output that is kept, in bytes. The rest is read and discarded.
pub const OUTPUT_MAX: usize = 64 * 1024;
/// Concurrent runs per action, including killed processes that have not exited.
const RUNS_MAX: usize = 16;

/// A program that this node's `agent.toml` allows to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Action {
    pub name: String,
    /// The program's path and arguments. No shell is involved.
    pub command: Vec<String>,
    /// The service that it restarts.
    pub service: Option<String>,
    /// The ports on which that service listens.
    pub ports: Vec<u16>,
    /// Whether users may run it manually.
    pub by_hand: bool,
    /// The account that runs it; `None` for the agent's.
    pub user: Option<Account>,
    /// The working directory; `None` for `/`.
    pub directory: Option<PathBuf>,
    /// After this time, or the check's `timeout` if shorter, it is killed with its child processes.
    pub timeout: Duration,
}

/// An action with its concurrency limit.
#[derive(Debug)]
pub(crate) struct ActionSlot {
    action: Action,
    runs: Arc<Semaphore>,
}

impl ActionSlot {
    pub(crate) const fn action(&self) -> &Action {
        &self.action
    }

    pub(crate) fn new(action: Action) -> ActionSlot {
        ActionSlot {
            action,
            runs: Arc::new(Semaphore::new(RUNS_MAX)),
        }
    }
}

/// The process group of a running action. Dropping it kills every process that is still in it.
struct ProcessGroup(process::Group);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill()
            && error.kind() == std::io::ErrorKind::PermissionDenied
        {
            tracing::warn!(
                process_group = self.0.id(),
                "cannot stop an action that runs as another user: grant the service CAP_KILL"
            );
        }
    }
}

pub(crate) async fn probe(slot: &ActionSlot, probe: &Probe) -> CheckResult {
    let variables = [
        ("HA_SERVER_ADDRESS", probe.address.to_string()),
        ("HA_SERVER_PORT", probe.port.to_string()),
    ];
    run(slot, &variables, probe.within).await.result
}

/// The result of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionOutput {
    /// The exit code and first line.
    pub result: CheckResult,
    /// The start of standard output, then of standard error; empty if the program did not start.
    pub output: String,
    /// The raw standard output, up to [`OUTPUT_MAX`] bytes.
    pub stdout: Vec<u8>,
}

impl From<CheckResult> for ActionOutput {
    fn from(result: CheckResult) -> ActionOutput {
        let output = String::new();
        ActionOutput {
            result,
            output,
            stdout: Vec::new(),
        }
    }
}

/// Runs an action with only `PATH` and `variables` in its environment.
pub(crate) async fn run(
    slot: &ActionSlot,
    variables: &[(&str, String)],
    within: Duration,
) -> ActionOutput {
    let action = &slot.action;
    let failed = |text: &str| CheckResult::of(CheckStatus::ProcErr).with_text(text);
    let Some((program, arguments)) = action.command.split_first() else {
        return failed("the action has an empty command").into();
    };
    let Ok(run) = slot.runs.clone().try_acquire_owned() else {
        return CheckResult::of(CheckStatus::ProcTout)
            .with_text(&format!(
                "{RUNS_MAX} instances of {program} are still running"
            ))
            .into();
    };
    if let Some(done) = platform::run_built_in(&action.command, action.timeout.min(within)).await {
        return done;
    }
    if let Err(error) = check_trusted(program).await {
        return failed(&format!("{program}: {error}")).into();
    }
    let mut command = Command::from(platform::command(program));
    process::reset_environment(command.as_std_mut());
    if let Some(directory) = &action.directory {
        command.current_dir(directory);
    }
    command
        .args(arguments)
        .envs(variables.iter().map(|(name, value)| (name, value)))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    if let Some(account) = action.user {
        process::run_as(command.as_std_mut(), account);
    }
    let (mut child, group) = match process::spawn_group(&mut command) {
        Ok((child, group)) => (child, ProcessGroup(group)),
        Err(e) => {
            let result = crate::shortage::failure(CheckStatus::ProcErr, &e);
            return result.with_text(&format!("{program}: {e}")).into();
        }
    };
    let within = action.timeout.min(within);
    let ended = tokio::time::timeout(within, output(&mut child)).await;
    // Leftover child processes would hold the pipes open and accumulate with every check.
    drop(group);
    if ended.is_err() {
        // A process that is stuck in the kernel survives the kill, and keeps its slot until it
        // exits.
        #[allow(
            clippy::disallowed_methods,
            reason = "it ends with the child, of which there are few"
        )]
        tokio::spawn(async move {
            let _ = child.wait().await;
            drop(run);
        });
    }
    let Ok((stdout, written, status)) = ended else {
        let text = format!("{program} timed out after {within:?}");
        return CheckResult::of(CheckStatus::ProcTout)
            .with_text(&text)
            .into();
    };
    let line = written.lines().find(|l| !l.trim().is_empty());
    let line = line.unwrap_or_default();
    let result = match status.map(|s| s.code()) {
        Ok(Some(0)) => CheckResult::of(CheckStatus::ProcOk)
            .with_code(0)
            .with_text(line),
        Ok(Some(code)) => match u16::try_from(code) {
            Ok(code) => failed(line).with_code(code),
            // Windows has 32-bit exit codes, such as 0xc0000135 for a missing DLL.
            Err(_) => failed(format!("exit code {code:#x} {line}").trim_end()),
        },
        Ok(None) => failed(&format!("{program} was killed")),
        Err(e) => failed(&format!("{program}: {e}")),
    };
    ActionOutput {
        result,
        output: written,
        stdout,
    }
}

/// On Windows the agent is LocalSystem, so whoever can change the program controls the machine.
async fn check_trusted(program: &str) -> std::io::Result<()> {
    if !ha_os::WINDOWS {
        return Ok(());
    }
    let path = PathBuf::from(program);
    tokio::task::spawn_blocking(move || ha_os::fs::check_trusted_program(&path)).await?
}

/// Collects the output and exit status, without waiting for output from child processes.
async fn output(child: &mut Child) -> (Vec<u8>, String, std::io::Result<std::process::ExitStatus>) {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let reading = async {
        let read_out = async {
            if let Some(pipe) = stdout {
                read(pipe, &mut out).await;
            }
        };
        let read_err = async {
            if let Some(pipe) = stderr {
                read(pipe, &mut err).await;
            }
        };
        tokio::join!(read_out, read_err);
    };
    let status = {
        let reading = std::pin::pin!(reading);
        let waiting = std::pin::pin!(child.wait());
        match futures_util::future::select(waiting, reading).await {
            futures_util::future::Either::Left((status, reading)) => {
                // Drain what it wrote before it exited.
                let _ = tokio::time::timeout(Duration::from_millis(50), reading).await;
                status
            }
            futures_util::future::Either::Right(((), waiting)) => waiting.await,
        }
    };
    let mut text = platform::decode(&out);
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    text.push_str(&platform::decode(&err));
    (out, text, status)
}

/// Keeps the start of the output and discards the rest, so that the program does not block.
async fn read(mut pipe: impl AsyncRead + Unpin, kept: &mut Vec<u8>) {
    // Treat a read error as the end of the output.
    let _ = (&mut pipe).take(OUTPUT_MAX as u64).read_to_end(kept).await;
    let _ = tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await;
}
