//! `secret`: manages the write-only passwords and keys that the configuration refers to.

use std::io::{self, IsTerminal as _};

use ha_core::base::units::ago;
use ha_os::text;
use ha_trust::passphrase::prompt_hidden;
use zeroize::Zeroizing;

use super::{print_message, with_hint};
use crate::args::SecretCommand;
use crate::clock;
use crate::commands::stale::warn_if_stale;
use crate::commands::{Context, confirm};
use crate::exit::{Exit, Failure};
use crate::output::note;
use crate::table::Table;

/// Maximum bytes to read; larger than any valid secret.
const READ_MAX: usize = 64 << 10;

pub(in crate::commands) async fn run(
    ctx: &mut Context,
    command: SecretCommand,
) -> Result<Exit, Failure> {
    match command {
        SecretCommand::Set { name } => {
            let value = read_input(&name)?;
            let message = ctx
                .cluster
                .set_secret(name.clone(), value.as_bytes().to_vec())
                .await?;
            warn_of_final_space(&name, &value);
            print_message(ctx, message)?;
        }
        SecretCommand::List => return list(ctx).await,
        SecretCommand::Remove { name, yes } => {
            let question = format!("Remove secret {name}? Its value cannot be recovered.");
            confirm::require(ctx, yes.yes, &question).await?;
            let removed = ctx.cluster.remove_secret(name).await;
            let message =
                removed.map_err(|f| with_hint(f, "run `ha-cli secret list` to list the names"))?;
            print_message(ctx, message)?;
        }
    }
    Ok(Exit::Done)
}

/// Reads the value from a hidden prompt or standard input, without the line ending. An argument
/// would be visible in the process list and the shell history.
pub(in crate::commands) fn read_value(name: &str) -> Result<Zeroizing<String>, Failure> {
    let value = read_input(name)?;
    warn_of_final_space(name, &value);
    Ok(value)
}

fn read_input(name: &str) -> Result<Zeroizing<String>, Failure> {
    if io::stdin().is_terminal() {
        let value = prompt_hidden(&format!("value of {name}: ")).map_err(Failure::usage)?;
        if prompt_hidden("repeat the value: ").map_err(Failure::usage)? != value {
            return Err(Failure::usage("the values do not match"));
        }
        return Ok(value);
    }
    let read = text::read_bytes(io::stdin(), READ_MAX).and_then(text::utf8);
    let read = read.map_err(|why| Failure::usage(format!("cannot read standard input: {why}")))?;
    let mut text = Zeroizing::new(read);
    // The value ends with its last line that is not blank.
    let visible = text.trim_end().len();
    if let Some(blanks) = text[visible..].find(['\r', '\n']) {
        text.truncate(visible + blanks);
    }
    if text.is_empty() {
        return Err(Failure::usage("standard input is empty")
            .remedy("run it in a terminal, or pipe the value into it"));
    }
    Ok(text)
}

/// Another server checks the value, so the space may be intended.
fn warn_of_final_space(name: &str, value: &str) {
    if value.ends_with(' ') && !io::stdin().is_terminal() {
        note(&format!(
            "warning: the value of {name} ends with a space, which is kept; if `echo` in cmd.exe added it, set the value again without a space before `|` or `>`"
        ));
    }
}

async fn list(ctx: &mut Context) -> Result<Exit, Failure> {
    let reply = ctx.cluster.secrets().await?;
    let exit = warn_if_stale(ctx, reply.may_be_old.as_ref())?;
    if ctx.out.is_json() {
        return ctx.out.json(&reply).map(|()| exit);
    }
    let now = clock::unix_ms();
    let mut table = Table::new(&["NAME", "SET", "BY", "USED BY"]);
    for s in reply.secrets {
        table.row([
            s.name.into(),
            ago(s.since_ms, now).into(),
            s.by.into(),
            s.used_by.join(", ").into(),
        ]);
    }
    ctx.out
        .table(&table, "no secrets: add one with `ha-cli secret set NAME`")?;
    Ok(exit)
}
