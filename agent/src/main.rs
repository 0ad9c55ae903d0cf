//! The `ha-agent` program: parses the command line, runs the command and sets the exit code.

#[cfg(target_os = "linux")]
mod allocator;
mod args;
mod commands;

use args::{AgentCommand, Args, Output};
use commands::{AlreadyReported, Incomplete, PreflightFailure, stop_on_signal};
use ha_agent::run::fenced::Fenced;
use ha_agent::run::membership_check::InterventionRequired;
use ha_agent::{BoxError, logging, service_manager};
use ha_core::base::text::printable_lines;
use ha_node_transport::threads;
use std::process::ExitCode;
use tokio_util::sync::CancellationToken;

/// The lease thread must never wait for another thread. With the C library's allocator it waited
/// up to 40 ms for a lock, with a million sticky sessions.
#[cfg(target_os = "linux")]
#[global_allocator]
static MEMORY: allocator::Allocator = allocator::Allocator;

fn main() -> ExitCode {
    ha_os::process::disable_huge_pages();
    #[cfg(target_os = "linux")]
    allocator::release_empty_pages();
    let Some(args) = args::parse() else {
        return ExitCode::from(2);
    };
    let output = args.output;
    if let AgentCommand::Run {
        config,
        service: true,
    } = &args.command
    {
        let ran = service_manager::run_as_service(config.clone(), || run(args), exit_code);
        return finish(ran.map_err(Into::into), output);
    }
    let log = match logging::init() {
        Ok(log) => log,
        Err(e) => {
            eprintln!("{e}");
            return ExitCode::FAILURE;
        }
    };
    let result = run(args);
    log.flush(std::time::Duration::from_secs(1));
    finish(result, output)
}

fn run(args: Args) -> Result<(), BoxError> {
    block_on(commands::run(args.command, args.output)).or_else(|error| {
        let fenced = error.downcast::<Fenced>()?;
        // A new runtime ensures that no task of the stale node is still running.
        block_on(async {
            let stop = CancellationToken::new();
            stop_on_signal(&stop)?;
            fenced.report(stop).await
        })
    })
}

/// Prints the error, if there is one.
fn finish(result: Result<(), BoxError>, output: Output) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            if e.is::<AlreadyReported>() || e.is::<Incomplete>() {
                // The command has printed its own result.
            } else if output == Output::Json {
                let findings = e.downcast_ref::<PreflightFailure>().map(|n| &n.findings);
                println!(
                    "{}",
                    serde_json::json!({ "error": e.to_string(), "findings": findings })
                );
            } else {
                let priority = if ha_os::service::stderr_is_journal() {
                    "<3>"
                } else {
                    ""
                };
                // The message can contain text from other machines.
                eprintln!("{priority}{}", printable_lines(&e.to_string()));
            }
            ExitCode::from(exit_code(&e))
        }
    }
}

fn exit_code(error: &BoxError) -> u8 {
    if error.is::<ha_config::Problems>() || error.is::<InterventionRequired>() {
        ha_os::service::EXIT_NEEDS_ADMIN
    } else if error.is::<Incomplete>() {
        3
    } else {
        1
    }
}

fn block_on(task: impl Future<Output = Result<(), BoxError>>) -> Result<(), BoxError> {
    let runtime = threads::control()?;
    let result = runtime.block_on(task);
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    result
}
