//! `user add --web`, `user passwd` and `user set`: users who sign in to the web UI.

use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::path::Path;

use ha_os::text;
use ha_proto::control::SetUserRequest;
use ha_trust::passphrase::prompt_hidden;
use ha_trust::password;
use serde_json::json;
use zeroize::Zeroizing;

use crate::args::PasswordSource;
use crate::commands::Context;
use crate::exit::Failure;
use crate::output::note;

const READ_MAX: usize = 64 << 10;

/// Sends the request, with a new password if there is a `source`.
pub(super) async fn set_user(
    ctx: &mut Context,
    mut request: SetUserRequest,
    source: Option<PasswordSource>,
) -> Result<(), Failure> {
    let mut generated = None;
    if let Some(source) = source {
        if source.generate {
            request.password = password::generate().map_err(Failure::unexpected)?;
            generated = Some(request.password.clone());
        } else {
            request.password = read(&request.name, source.password_file.as_deref())?;
        }
    }
    let mut result = json!({ "name": request.name });
    if !request.role.is_empty() {
        result["role"] = json!(request.role);
    }
    let message = ctx.cluster.set_user(request).await?;
    if ctx.out.is_json() {
        result["message"] = json!(message);
        if let Some(password) = generated {
            result["password"] = json!(password);
        }
        return ctx.out.json(&result);
    }
    ctx.out.line(generated.as_ref().unwrap_or(&message))?;
    if generated.is_some() {
        note(&format!("{message}; this password will not be shown again"));
    }
    Ok(())
}

/// Reads and checks the first line of the file or of standard input, or prompts on a terminal.
pub(super) fn read(name: &str, file: Option<&Path>) -> Result<String, Failure> {
    let text = match file.filter(|path| *path != Path::new("-")) {
        Some(path) => {
            let read = File::open(path)
                .map_err(Into::into)
                .and_then(|file| text::read_bytes(file, READ_MAX));
            Zeroizing::new(
                read.and_then(text::utf8).map_err(|why| {
                    Failure::usage(format!("cannot read {}: {why}", path.display()))
                })?,
            )
        }
        None if io::stdin().is_terminal() => {
            let typed =
                prompt_hidden(&format!("new password for {name}: ")).map_err(Failure::usage)?;
            password::check(name, &typed).map_err(Failure::usage)?;
            if prompt_hidden("repeat the password: ").map_err(Failure::usage)? != typed {
                return Err(Failure::usage("the passwords do not match"));
            }
            typed
        }
        None => {
            let read = text::read_bytes(io::stdin(), READ_MAX).and_then(text::utf8);
            Zeroizing::new(
                read.map_err(|why| Failure::usage(format!("cannot read standard input: {why}")))?,
            )
        }
    };
    let line = text.lines().next().ok_or_else(|| Failure::usage("the password is missing: run the command in a terminal, or use --generate or --password-file"))?;
    password::check(name, line).map_err(Failure::usage)?;
    Ok(line.to_owned())
}
