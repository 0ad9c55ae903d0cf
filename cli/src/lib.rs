//! `ha-cli`, the command-line client for a cluster of `ha-agent` nodes.
//!
//! ```text
//!  args --> commands --> client --gRPC--> any agent (a follower forwards)
//!               |
//!               +--> output <-- table, paint
//!  demo: three agents, three servers and a client on this machine
//! ```
//!
//! Commands call methods of `client::Cluster`. `--output json` prints the protobuf replies
//! unchanged, so their field names are the JSON keys. Results go to standard output and everything
//! else to standard error. `exit` lists the exit codes.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::FromArgMatches;

use args::{Cli, Command, TokenCommand, UserCommand, missing_equals_sign};
use exit::{Exit, Failure};

use output::{Format, Output};
use output_file::{Content, OutputFile};

mod args;
mod browser;
mod client;
pub mod clock;
mod commands;
mod context;
mod demo;
mod exit;
mod fold;
mod local_time;
mod output;
mod output_file;
mod paint;
mod stopped_agent;
mod table;
mod tunnel;

/// Parses the command line, runs the command and reports any failure on standard error.
pub async fn run(version: &'static str) -> ExitCode {
    let width = output::terminal_width();
    let command = || args::command(width).version(version);
    let rejoined = || ha_core::base::list::rejoin(std::env::args_os());
    let matches = command()
        .try_get_matches()
        .or_else(|_| command().try_get_matches_from(rejoined()));
    let cli = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(_) if wants_full_help(std::env::args_os()) => {
            // A pager may close the pipe early.
            args::with_full_help(width).print_help().ok();
            return Exit::Done.into();
        }
        Err(wrong) if wrong.use_stderr() && wants_check(std::env::args_os()) => {
            let format = if wants_json(std::env::args_os()) {
                Format::Json
            } else {
                Format::Table
            };
            return check_failed(&Output::new(format), usage(&wrong));
        }
        Err(wrong) if wrong.use_stderr() && wants_json(std::env::args_os()) => {
            Output::new(Format::Json).failure(&usage(&wrong));
            return Exit::Usage.into();
        }
        Err(wrong) if wrong.use_stderr() && missing_equals_sign(std::env::args_os()).is_some() => {
            Output::new(Format::Table).failure(&usage(&wrong));
            return Exit::Usage.into();
        }
        // Help, version, and usage errors in text format.
        Err(other) => other.exit(),
    };
    let out = Output::new(cli.output);
    let is_check = matches!(cli.command, Command::Status { check: true, .. });
    match run_command(cli, out, version).await {
        Ok(exit) => exit.into(),
        Err(failure) if is_check && !failure.quiet => check_failed(&out, failure),
        Err(mut failure) => {
            if failure.exit == Exit::NotFound
                && let Some(remedy) = missing_equals_sign(std::env::args_os())
            {
                failure = failure.remedy(remedy);
            }
            out.failure(&failure);
            failure.exit.into()
        }
    }
}

async fn run_command(mut cli: Cli, out: Output, version: &'static str) -> Result<Exit, Failure> {
    let content = match cli.command {
        Command::User(
            UserCommand::Add { ref source, .. } | UserCommand::Passwd { ref source, .. },
        ) if source.generate => Content::Secret,
        Command::Backup { .. }
        | Command::SupportBundle { .. }
        | Command::User(UserCommand::Add { .. })
            if !out.is_json() =>
        {
            Content::Confirmation
        }
        Command::Token(TokenCommand::Create { .. })
        | Command::Ui(args::UiArgs { command: None, .. }) => Content::Secret,
        _ => Content::Result,
    };
    // `Output` is copied freely, and the file is needed until the process ends.
    let file = cli
        .output_file
        .take()
        .map(|path| OutputFile::open(path, content))
        .transpose()?;
    let file = file.map(|file| &*Box::leak(Box::new(file)));
    let out = file.map_or(out, |file| Output::to_file(out.format, file));
    let result = commands::run(cli, out, version).await;
    match file {
        Some(file) => file.finish(result),
        None => result,
    }
}

/// Ends `status --check` with UNKNOWN, because monitors read the code of a usage error as CRITICAL.
fn check_failed(out: &Output, failure: Failure) -> ExitCode {
    commands::report_unknown(out, failure)
        .unwrap_or(Exit::Unknown)
        .into()
}

/// Whether a command line asks for `help --all`. clap's `help` command cannot have options.
fn wants_full_help(words: impl Iterator<Item = OsString>) -> bool {
    let words: Vec<OsString> = words.collect();
    ["help", "--help", "-h"]
        .iter()
        .any(|help| words.ends_with(&[(*help).into(), "--all".into()]))
}

/// Whether a command line that failed to parse asks for `status --check`.
fn wants_check(words: impl Iterator<Item = OsString>) -> bool {
    let words: Vec<OsString> = words.collect();
    words.contains(&"status".into()) && words.contains(&"--check".into())
}

/// Whether a command line that failed to parse asks for JSON.
fn wants_json(words: impl Iterator<Item = OsString>) -> bool {
    let words: Vec<OsString> = words.collect();
    let apart = words
        .windows(2)
        .any(|two| two[0] == "--output" && two[1] == "json");
    apart || words.iter().any(|word| word == "--output=json")
}

/// Converts a clap error to a failure with a one-line message.
fn usage(wrong: &clap::Error) -> Failure {
    let text = wrong.to_string();
    let lines = text.lines().map(str::trim).take_while(|l| !l.is_empty());
    let first = lines.collect::<Vec<_>>().join(" ");
    let message = first.strip_prefix("error: ").unwrap_or(&first);
    let remedy = missing_equals_sign(std::env::args_os())
        .unwrap_or_else(|| "run `ha-cli help --all` for commands and options".to_owned());
    Failure::new(Exit::Usage, message).remedy(remedy)
}
