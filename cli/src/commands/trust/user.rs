//! `user`: manages users and their credentials files.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ha_core::base::units::ago;
use ha_proto::control::{AddUserRequest, RenewReply, SetUserRequest};
use ha_trust::authority::{request, request_for};
use serde_json::json;

use super::new_file::NewFile;
use super::password::{self, set_user};
use super::{print_message, with_hint};
use crate::args::UserCommand;
use crate::clock;
use crate::commands::stale::warn_if_stale;
use crate::commands::{Context, confirm};
use crate::context::Context as ContextFile;
use crate::exit::{Exit, Failure};
use crate::output::note;
use crate::table::Table;

/// The cluster stores a read-only password with a fast hash, which only a long one withstands.
const READER_PASSWORD_MIN: usize = 32;

pub(in crate::commands) async fn run(
    ctx: &mut Context,
    command: UserCommand,
) -> Result<Exit, Failure> {
    match command {
        UserCommand::Add {
            name,
            role,
            history,
            web: true,
            replace,
            source,
            ..
        } => {
            let request = SetUserRequest {
                name,
                role,
                journal: Some(history),
                create: true,
                replace,
                ..Default::default()
            };
            set_user(ctx, request, Some(source)).await?;
        }
        UserCommand::Add {
            name,
            role,
            password: true,
            replace,
            source,
            ..
        } => {
            let user = AddUserRequest {
                name,
                role,
                replace,
                ..Default::default()
            };
            add_reader(ctx, user, source.password_file.as_deref()).await?;
        }
        UserCommand::Add {
            name,
            role,
            history,
            file,
            replace,
            ..
        } => {
            let path = file.unwrap_or_else(|| PathBuf::from(format!("{name}.json")));
            let user = AddUserRequest {
                name,
                role,
                journal: history,
                replace,
                ..Default::default()
            };
            add(ctx, user, &path).await?;
        }
        UserCommand::Passwd { name, source } => {
            set_user(
                ctx,
                SetUserRequest {
                    name,
                    ..Default::default()
                },
                Some(source),
            )
            .await?
        }
        UserCommand::Set {
            name,
            role,
            history,
            no_history,
            force,
        } => {
            let request = SetUserRequest {
                name,
                role: role.unwrap_or_default(),
                journal: (history || no_history).then_some(history),
                force,
                ..Default::default()
            };
            set_user(ctx, request, None).await?;
        }
        UserCommand::List => return list(ctx).await,
        UserCommand::Remove { name, force, yes } => {
            let question = format!("Remove user {name}? Their credentials will stop working.");
            confirm::require(ctx, yes.yes, &question).await?;
            let removed = ctx.cluster.remove_user(name, force).await;
            let message =
                removed.map_err(|f| with_hint(f, "run `ha-cli user list` to list the names"))?;
            print_message(ctx, message)?;
        }
    }
    Ok(Exit::Done)
}

async fn add(ctx: &mut Context, user: AddUserRequest, path: &Path) -> Result<(), Failure> {
    let AddUserRequest {
        name,
        role,
        journal,
        ..
    } = &user;
    // Create the file first: replacing a user invalidates the earlier credentials.
    let file = NewFile::create(path).map_err(|mut failure| {
        if path.exists() && !user.replace {
            failure.remedy += "; if the user exists, also add --replace";
        }
        failure
    })?;
    let (key, request) = request().map_err(Failure::unexpected)?;
    let body = AddUserRequest {
        request,
        ..user.clone()
    };
    let issued = ctx.cluster.add_user(body).await?;
    context_file(issued, key.serialize_der()).save(path)?;
    file.keep();
    if ctx.out.is_json() {
        return ctx
            .out
            .json(&json!({ "name": name, "role": role, "file": path }));
    }
    let also = if *journal {
        " and access to the connection history"
    } else {
        ""
    };
    ctx.out.line(&format!(
        "added user {name} with role {role}{also}; connect with `ha-cli --context {}`, \
         and keep that file private",
        path.display()
    ))
}

/// Only the digest of the password leaves this machine.
async fn add_reader(
    ctx: &mut Context,
    user: AddUserRequest,
    file: Option<&Path>,
) -> Result<(), Failure> {
    let AddUserRequest { name, role, .. } = &user;
    let password = match file {
        Some(file) => password::read(name, Some(file))?,
        None => URL_SAFE_NO_PAD.encode(ha_trust::random::<24>().map_err(Failure::unexpected)?),
    };
    if password.chars().count() < READER_PASSWORD_MIN {
        return Err(Failure::usage(format!(
            "the password is too short: a read-only password needs {READER_PASSWORD_MIN} random characters"
        )));
    }
    let body = AddUserRequest {
        password: ha_trust::password_key(&password).0.to_vec(),
        ..user.clone()
    };
    ctx.cluster.add_user(body).await?;
    if file.is_some() {
        return print_message(
            ctx,
            format!("{name} can read statistics over HTTP with this password"),
        );
    }
    if ctx.out.is_json() {
        let made = json!({ "name": name, "role": role, "password": password });
        return ctx.out.json(&made);
    }
    ctx.out.line(&password)?;
    note(&format!(
        "{name} can read statistics over HTTP with this password, which will not be \
         shown again; revoke it with `ha-cli user remove {name}`"
    ));
    Ok(())
}

async fn list(ctx: &mut Context) -> Result<Exit, Failure> {
    let reply = ctx.cluster.users().await?;
    let exit = warn_if_stale(ctx, reply.may_be_old.as_ref())?;
    if ctx.out.is_json() {
        return ctx.out.json(&reply).map(|()| exit);
    }
    let now = clock::unix_ms();
    let mut table = Table::new(&["NAME", "ROLE", "HISTORY", "CHANGED", "BY", "WEB"]);
    for u in reply.users {
        let web = if u.directory {
            "domain"
        } else if u.sign_in {
            "yes"
        } else {
            ""
        };
        table.row([
            u.name.into(),
            u.role.into(),
            if u.journal { "yes" } else { "" }.into(),
            ago(u.since_ms, now).into(),
            u.by.into(),
            web.into(),
        ]);
    }
    ctx.out.table(
        &table,
        "no users: access is possible only through a node's local socket",
    )?;
    Ok(exit)
}

/// Renews the certificate in `path`, keeping its key. The old certificate stays valid, so copies of
/// the file keep working.
pub(in crate::commands) async fn renew(
    ctx: &mut Context,
    path: &Path,
    file: ContextFile,
) -> Result<(), Failure> {
    let asked = request_for(&file.key).map_err(Failure::unexpected)?;
    let issued = ctx.cluster.renew(asked).await?;
    context_file(issued, file.key).save(path)
}

fn context_file(issued: RenewReply, key: Vec<u8>) -> ContextFile {
    ContextFile {
        cluster: issued.cluster,
        endpoints: issued.endpoints,
        authorities: issued.authorities,
        certificate: issued.certificate,
        key,
    }
}
