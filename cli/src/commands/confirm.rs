//! Confirmation prompts for irreversible or disruptive commands.

use std::io::{self, IsTerminal, Write};

use super::Context;
use crate::exit::{Exit, Failure};
use ha_os::process::StopSignal;

/// Whether a prompt is possible: standard input is a terminal and the output is not JSON.
pub(super) fn is_interactive(ctx: &Context) -> bool {
    io::stdin().is_terminal() && !ctx.out.is_json()
}

/// Whether `--yes` was given or `HA_ASSUME_YES=1` is set.
pub(super) fn given(yes: bool) -> bool {
    yes || std::env::var_os("HA_ASSUME_YES").is_some_and(|value| value == "1")
}

/// Requires confirmation, by `--yes` or at a prompt.
///
/// # Errors
/// The answer is no, or there is no terminal.
pub(in crate::commands) async fn require(
    ctx: &Context,
    yes: bool,
    question: &str,
) -> Result<(), Failure> {
    if given(yes) {
        return Ok(());
    }
    if !is_interactive(ctx) {
        return Err(
            Failure::new(Exit::Usage, format!("confirmation required: {question}"))
                .remedy("use --yes to confirm"),
        );
    }
    if prompt(question).await? {
        Ok(())
    } else {
        Err(Failure::new(Exit::Cancelled, "nothing was changed"))
    }
}

/// Prompts on the terminal. Ctrl-C counts as no.
async fn prompt(question: &str) -> Result<bool, Failure> {
    let mut stop = StopSignal::listen()?;
    let mut err = io::stderr();
    write!(err, "{question} [y/N] ")?;
    err.flush()?;
    // A terminal read cannot be cancelled, so it runs on a detached thread.
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let mut line = String::new();
        let read = io::stdin().read_line(&mut line);
        let _ = sender.send(read.map(|_| matches!(line.trim(), "y" | "Y" | "yes")));
    });
    let answer = tokio::select! {
        biased;
        () = stop.received() => false,
        answer = receiver => answer.unwrap_or(Ok(false))?,
    };
    if !answer {
        let _ = writeln!(err);
    }
    Ok(answer)
}
