//! The commands that edit one service, port, server, check or notification channel.

use ha_config_edit::{ChannelKind, EditError, Edited, FILE, Job, Members, Place, Values};
use serde::Serialize;
use serde_json::{Value, json};
use std::io::{self, IsTerminal as _};

use super::config::{print_lines, report, report_result, stored};
use super::trust::secret::read_value;
use super::{Context, confirm};
use crate::args::edit::{
    ChannelEdit, CheckCommand, EditFlags, PortCommand, ServerCommand, ServiceEdit,
};
use crate::client::Applied;
use crate::exit::{Exit, Failure};
use crate::output::note;

pub(super) async fn service(ctx: &mut Context, command: ServiceEdit) -> Result<Exit, Failure> {
    let (job, values, flags) = match command {
        ServiceEdit::Add {
            service,
            profile,
            set,
            flags,
        } => (
            Job::AddService { profile },
            set.into_iter().chain(values(service)).collect(),
            flags,
        ),
        ServiceEdit::Set {
            name,
            options,
            flags,
        } => (Job::ChangeService(name), values(options), flags),
        ServiceEdit::Remove(args) => (Job::RemoveService(args.name), Values::new(), args.flags),
    };
    run(ctx, job, values, flags).await
}

pub(super) async fn port(ctx: &mut Context, command: PortCommand) -> Result<Exit, Failure> {
    let (job, args) = match command {
        PortCommand::Add(args) => (Job::AddPorts(args.service.clone()), args),
        PortCommand::Remove(args) => (Job::RemovePorts(args.service.clone()), args),
    };
    run(
        ctx,
        job,
        values(json!({ "ports": args.ports.join(" ") })),
        args.flags,
    )
    .await
}

pub(super) async fn server(ctx: &mut Context, command: ServerCommand) -> Result<Exit, Failure> {
    let (job, values, flags) = match command {
        ServerCommand::Add(args) => {
            let (backend, name) = split_server(&args.server)?;
            let mut values = values(args.options);
            values.insert("name".to_owned(), name);
            (Job::AddServer { backend }, values, args.flags)
        }
        ServerCommand::Set(args) => {
            let (backend, name) = split_server(&args.server)?;
            (
                Job::ChangeServer { backend, name },
                values(args.options),
                args.flags,
            )
        }
        ServerCommand::Remove { server, flags } => {
            let (backend, name) = split_server(&server)?;
            (Job::RemoveServer { backend, name }, Values::new(), flags)
        }
    };
    run(ctx, job, values, flags).await
}

fn split_server(path: &str) -> Result<(String, String), Failure> {
    let (backend, server) = path
        .split_once('/')
        .ok_or_else(|| Failure::usage(format!("{path} is a backend: use BACKEND/SERVER")))?;
    Ok((backend.to_owned(), server.to_owned()))
}

pub(super) async fn check(ctx: &mut Context, command: CheckCommand) -> Result<Exit, Failure> {
    let (target, values, flags) = match command {
        CheckCommand::Set {
            target,
            options,
            flags,
        } => (target, values(options), flags),
        CheckCommand::Remove { target, flags } => {
            (target, values(json!({ "kind": "none" })), flags)
        }
    };
    let (backend, server) = match target.split_once('/') {
        Some((backend, server)) => (backend.to_owned(), Some(server.to_owned())),
        None => (target, None),
    };
    run(ctx, Job::ChangeCheck { backend, server }, values, flags).await
}

pub(super) async fn channel(ctx: &mut Context, command: ChannelEdit) -> Result<Exit, Failure> {
    let (job, args) = match command {
        ChannelEdit::Remove(args) => {
            return run(
                ctx,
                Job::RemoveChannel(args.name),
                Values::new(),
                args.flags,
            )
            .await;
        }
        ChannelEdit::Set(args) => (Job::ChangeChannel(args.name.clone()), args),
        ChannelEdit::Add(args) if args.url => (Job::AddChannel(ChannelKind::Webhook), args),
        ChannelEdit::Add(args) if args.key => (Job::AddChannel(ChannelKind::PagerDuty), args),
        ChannelEdit::Add(args)
            if args.options.tenant.is_some() || args.options.client_id.is_some() =>
        {
            (Job::AddChannel(ChannelKind::Microsoft365), args)
        }
        ChannelEdit::Add(args) => (Job::AddChannel(ChannelKind::Email), args),
    };
    let mut values = values(&args.options);
    if matches!(job, Job::AddChannel(_)) {
        values.insert("name".to_owned(), args.name.clone());
    }
    let secrets = [
        ("password", args.password),
        ("url", args.url),
        ("key", args.key),
        (ha_config_edit::PROXY_PASSWORD, args.proxy_password),
    ];
    let wanted = secrets.into_iter().filter(|(_, is_wanted)| *is_wanted);
    values.extend(read_secrets(&Vec::from_iter(
        wanted.map(|(field, _)| field),
    ))?);
    let exit = run(ctx, job, values, args.flags).await?;
    if !args.flags.dry_run && !ctx.out.is_json() {
        note(&format!("next: ha-cli notify test {}", args.name));
    }
    Ok(exit)
}

/// Prompts for each field, or reads one line for each from standard input.
fn read_secrets(fields: &[&str]) -> Result<Values, Failure> {
    let flags = Vec::from_iter(
        fields
            .iter()
            .map(|field| format!("--{}", field.replace('_', "-"))),
    );
    let mut secrets = Vec::new();
    if flags.len() < 2 || io::stdin().is_terminal() {
        for flag in &flags {
            secrets.push(read_value(flag)?.to_string());
        }
    } else {
        secrets.extend(read_value(&flags[0])?.lines().map(str::to_owned));
        if secrets.len() != flags.len() {
            let order = flags.join(", and then one for ");
            return Err(Failure::usage(format!(
                "standard input must have one line for {order}"
            )));
        }
    }
    Ok(fields
        .iter()
        .map(|field| (*field).to_owned())
        .zip(secrets)
        .collect())
}

/// The options that were given.
fn values(options: impl Serialize) -> Values {
    let given = |(name, value): (&String, &Value)| {
        let flag = value.as_bool().map(|is_set| if is_set { "1" } else { "" });
        Some((name.clone(), value.as_str().or(flag)?.to_owned()))
    };
    json!(options)
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(given)
        .collect()
}

async fn run(
    ctx: &mut Context,
    job: Job,
    values: Values,
    flags: EditFlags,
) -> Result<Exit, Failure> {
    let status = ctx.cluster.status().await?;
    let active = stored(ctx, status.config_version).await?;
    if ha_config::refuse_masked("", &active.text).is_err() {
        let why = "only an admin can preview an edit, because the configuration has credentials";
        return Err(Failure::new(Exit::Refused, why));
    }
    let members = Members::new(
        status.nodes.into_iter().map(|n| (n.name, n.role)),
        status
            .servers
            .into_iter()
            .map(|s| [s.backend, s.server, s.node]),
    );
    let random = u32::from_be_bytes(ha_trust::random().map_err(Failure::unexpected)?);
    let edited = job
        .edit(&active.text, &members, &values, random)
        .map_err(refusal)?;
    let mut planned = ctx
        .cluster
        .diff(edited.text.clone(), FILE.to_owned(), active.version)
        .await?;
    planned.reply.notes = edited.notes_with(&planned.reply.notes);
    if planned.reply.changes.is_empty() {
        return report(ctx, &planned);
    }
    print_lines(ctx, &edited.lines)?;
    if flags.dry_run || !ctx.out.is_json() {
        report(ctx, &planned)?;
    }
    if flags.dry_run {
        return Ok(Exit::Done);
    }
    confirm::require(ctx, flags.yes.yes, "Apply?").await?;
    let mut applied = apply(ctx, &edited, active.version).await?;
    applied.reply.notes = edited.notes_with(&applied.reply.notes);
    report_result(ctx, &applied)
}

async fn apply(ctx: &mut Context, edited: &Edited, version: u64) -> Result<Applied, Failure> {
    for secret in &edited.secrets {
        ctx.cluster
            .set_secret(secret.name.clone(), secret.value.clone().into_bytes())
            .await?;
    }
    let applied = ctx
        .cluster
        .apply(edited.text.clone(), FILE.to_owned(), version)
        .await;
    // After any other failure, the change may still take effect and need its secret.
    let is_refused = match &applied {
        Ok(applied) => !applied.reply.problems.is_empty(),
        Err(failure) => failure.exit == Exit::Refused,
    };
    for secret in edited.secrets.iter().filter(|_| is_refused) {
        // If this fails, the leader removes the secret later.
        ctx.cluster.remove_secret(secret.name.clone()).await.ok();
    }
    if is_refused
        && ctx
            .cluster
            .status()
            .await
            .is_ok_and(|now| now.config_version != version)
    {
        return Err(Failure::new(
            Exit::Refused,
            "another change was applied in the meantime, so yours was not",
        )
        .remedy("check `ha-cli config history`, then run the command again"));
    }
    applied
}

fn refusal(errors: Vec<EditError>) -> Failure {
    let is_unknown = errors.iter().any(|error| error.place == Place::Target);
    let lines = errors.into_iter().map(|error| match error.place {
        Place::Field(name) => format!("{name}: {}", error.message),
        Place::Target | Place::Form => error.message,
    });
    let exit = if is_unknown {
        Exit::NotFound
    } else {
        Exit::Invalid
    };
    Failure::new(exit, Vec::from_iter(lines).join("\n"))
}
