//! `ui enable`, `disable`, `status` and `ca`: the web UI that the nodes serve.

use std::path::Path;

use ha_certificates::{FileError, Identity, Pfx};
use ha_core::base::list::words;
use ha_core::base::time::Timestamp;
use ha_proto::control::{EnableWebUiRequest, WebUiStatusReply};
use serde_json::json;
use zeroize::Zeroizing;

use super::stale::{note_if_stale, warn_if_stale};
use super::{Context, input};
use crate::args::{EnableUiArgs, UiCommand};
use crate::exit::{Exit, Failure};
use crate::output::note;

pub(super) async fn run(ctx: &mut Context, command: UiCommand) -> Result<Exit, Failure> {
    match command {
        UiCommand::Enable(args) => enable(ctx, args).await,
        UiCommand::Disable => disable(ctx).await,
        UiCommand::Status => {
            let reply = ctx.cluster.web_ui_status(true).await?;
            show(ctx, &reply)
        }
        UiCommand::Ca => export_ca(ctx).await,
    }
}

async fn enable(ctx: &mut Context, args: EnableUiArgs) -> Result<Exit, Failure> {
    let identity = read_identity(&args)?;
    let request = EnableWebUiRequest {
        allow: args
            .allow
            .iter()
            .flatten()
            .map(ToString::to_string)
            .collect(),
        port: args.port.unwrap_or(0).into(),
        names: words(&args.name.join(",")).map(str::to_owned).collect(),
        new_ca: args.new_ca,
        certificate: identity.chain.into_bytes(),
        key: identity.key.into_bytes(),
        ..EnableWebUiRequest::default()
    };
    // The agent would keep the current list.
    if request.allow.is_empty() != args.allow.is_empty()
        || request.names.is_empty() != args.name.is_empty()
    {
        return Err(Failure::usage("--allow and --name need at least one value"));
    }
    ctx.cluster.enable_web_ui(request).await?;
    let reply = ctx.cluster.web_ui_status(true).await?;
    let exit = show(ctx, &reply)?;
    let any = |state: &str| reply.nodes.iter().any(|node| node.state == state);
    if any("failed") && !any("listening") && !any("blocked") {
        note("the settings are saved, but the web UI has failed on every node that answered");
        return Ok(Exit::Unexpected);
    }
    Ok(exit)
}

async fn disable(ctx: &mut Context) -> Result<Exit, Failure> {
    let message = ctx.cluster.disable_web_ui().await?;
    let warnings = match ctx.cluster.web_ui_status(true).await {
        Ok(reply) => reply.warnings,
        Err(_) => vec!["the nodes have not confirmed it: run `ha-cli ui status`".to_owned()],
    };
    if ctx.out.is_json() {
        ctx.out
            .json(&json!({ "message": message, "warnings": warnings }))?;
    } else {
        ctx.out.line(&message)?;
        for warning in warnings {
            ctx.out.line(&format!("warning: {warning}"))?;
        }
    }
    Ok(Exit::Done)
}

/// Converts the certificate and its key to PEM.
fn read_identity(args: &EnableUiArgs) -> Result<Identity, Failure> {
    let Some(path) = &args.certificate else {
        return Ok(Identity::default());
    };
    let file = input::read_saved(path)?;
    if let Some(pfx) = Pfx::find(&file) {
        if args.key.is_some() {
            return Err(Failure::usage("a PFX file contains its key: omit --key"));
        }
        // A file without a password needs no prompt.
        let mut identity = pfx.decrypt("");
        if args.password_file.is_some() || matches!(identity, Err(FileError::PfxPassword)) {
            let password = read_password(args.password_file.as_deref())?;
            // `echo secret > FILE` in cmd.exe appends a space.
            identity = match pfx.decrypt(&password) {
                Err(FileError::PfxPassword) => pfx.decrypt(password.trim_end()),
                result => result,
            };
        }
        return identity.map_err(|why| unusable(path, why));
    }
    let chain = ha_certificates::chain(&file).map_err(|why| unusable(path, why))?;
    let Some(path) = &args.key else {
        return Err(Failure::usage(
            "--certificate needs --key, unless it is a PFX file",
        ));
    };
    let key = ha_certificates::key(&input::read_saved(path)?).map_err(|why| unusable(path, why))?;
    Ok(Identity { chain, key })
}

fn read_password(file: Option<&Path>) -> Result<Zeroizing<String>, Failure> {
    let Some(path) = file else {
        return ha_trust::passphrase::prompt_hidden("password of the PFX file: ").map_err(|why| {
            Failure::new(Exit::Usage, why.to_string()).remedy("use --password-file")
        });
    };
    let text = ha_os::text::utf8(input::read(path)?).map_err(|why| input::unreadable(path, why))?;
    let text = Zeroizing::new(text);
    Ok(text.lines().next().unwrap_or_default().to_owned().into())
}

fn unusable(path: &Path, why: FileError) -> Failure {
    Failure::new(
        Exit::Usage,
        format!("cannot use {}: {why}", input::name(path)),
    )
}

fn show(ctx: &mut Context, reply: &WebUiStatusReply) -> Result<Exit, Failure> {
    let exit = warn_if_stale(ctx, reply.may_be_old.as_ref())?;
    if ctx.out.is_json() {
        return ctx.out.json(reply).map(|()| exit);
    }
    reply
        .lines(Timestamp)
        .iter()
        .try_for_each(|line| ctx.out.line(line))?;
    Ok(exit)
}

async fn export_ca(ctx: &mut Context) -> Result<Exit, Failure> {
    let reply = ctx.cluster.web_ui_status(false).await?;
    if reply.ca_certificate.is_empty() {
        return Err(
            Failure::new(Exit::Usage, "the cluster has no web CA").remedy(
                match reply.certificate_fingerprint.is_empty() {
                    true => "`ha-cli ui enable --allow NETWORK` creates it",
                    false => "the web UI uses your own certificate: trust the CA that issued it",
                },
            ),
        );
    }
    match ctx.out.is_json() {
        true => ctx.out.json(&reply)?,
        false => ctx.out.text(&reply.ca_certificate)?,
    }
    Ok(note_if_stale(reply.may_be_old.as_ref()))
}
