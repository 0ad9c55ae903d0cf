//! `user`: operators and the context files that they enter with.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ha_proto::control::RenewReply;
use ha_trust::authority::{request, request_for};
use serde_json::json;

use super::super::age::told;
use super::new_file::NewFile;
use super::{print_message, with_hint};
use crate::args::UserCommand;
use crate::clock;
use crate::commands::{Context, confirm};
use crate::context::Context as ContextFile;
use crate::exit::{Exit, Failure};
use crate::human::ago;
use crate::output::note;
use crate::table::Table;

pub(in crate::commands) async fn run(
    ctx: &mut Context,
    command: UserCommand,
) -> Result<Exit, Failure> {
    match command {
        UserCommand::Add {
            name,
            role,
            password: true,
            ..
        } => add_reader(ctx, &name, &role).await?,
        UserCommand::Add {
            name,
            role,
            journal,
            file,
            ..
        } => {
            let path = file.unwrap_or_else(|| PathBuf::from(format!("{name}.json")));
            add(ctx, &name, (&role, journal), &path).await?;
        }
        UserCommand::List => return list(ctx).await,
        UserCommand::Remove { name, yes } => {
            let question = format!("Shut {name} out? The context file opens nothing any more.");
            confirm::if_interactive(ctx, yes.yes, &question).await?;
            let removed = ctx.cluster.remove_user(name).await;
            let message =
                removed.map_err(|f| with_hint(f, "`ha-cli user list` shows the names"))?;
            print_message(ctx, message)?;
        }
    }
    Ok(Exit::Done)
}

async fn add(
    ctx: &mut Context,
    name: &str,
    (role, journal): (&str, bool),
    path: &Path,
) -> Result<(), Failure> {
    // Before the cluster is asked: who was added without a file could not come in, nor with one of before.
    let file = NewFile::create(path)?;
    let (key, asked) = request().map_err(|e| Failure::new(Exit::Unexpected, e.to_string()))?;
    let (who, what) = (name.to_owned(), role.to_owned());
    let issued = ctx.cluster.add_user(who, what, journal, asked).await?;
    context_file(issued, key.serialize_der()).save(path)?;
    file.keep();
    if ctx.out.is_json() {
        return ctx
            .out
            .json(&json!({ "name": name, "role": role, "file": path }));
    }
    let also = if journal {
        " and read the journal of clients"
    } else {
        ""
    };
    ctx.out.line(&format!(
        "{name} may enter as {role}{also}, with `ha-cli --context {}`; who has that file is {name}",
        path.display()
    ))
}

/// Only the digest of the password leaves this machine.
async fn add_reader(ctx: &mut Context, name: &str, role: &str) -> Result<(), Failure> {
    let random = ha_trust::random::<24>();
    let random = random.map_err(|e| Failure::new(Exit::Unexpected, e.to_string()))?;
    let password = URL_SAFE_NO_PAD.encode(random);
    let key = ha_trust::password_key(&password).0.to_vec();
    let (who, what) = (name.to_owned(), role.to_owned());
    ctx.cluster.add_reader(who, what, key).await?;
    if ctx.out.is_json() {
        let made = json!({ "name": name, "role": role, "password": password });
        return ctx.out.json(&made);
    }
    ctx.out.line(&password)?;
    note(&format!(
        "{name} may read over HTTP with that password, which is shown this once; `ha-cli user remove {name}` ends it"
    ));
    Ok(())
}

async fn list(ctx: &mut Context) -> Result<Exit, Failure> {
    let known = ctx.cluster.users().await?;
    let exit = told(ctx, known.may_be_old.as_ref())?;
    if ctx.out.is_json() {
        ctx.out.json(&known)?;
        return Ok(exit);
    }
    let now = clock::unix_ms();
    let mut table = Table::new(&["NAME", "ROLE", "JOURNAL", "CERTIFICATE", "BY"]);
    for u in known.users {
        table.row([
            u.name.into(),
            u.role.into(),
            if u.journal { "reads" } else { "" }.into(),
            ago(u.since_ms, now).into(),
            u.by.into(),
        ]);
    }
    ctx.out.table(
        &table,
        "no operators: only who sits at a node may enter, by its socket",
    )?;
    Ok(exit)
}

/// Another certificate for the key of the context in `path`, which was just used. Until it is written, and wherever
/// else the file is, the one of before stays good.
pub(in crate::commands) async fn renew(
    ctx: &mut Context,
    path: &Path,
    file: ContextFile,
) -> Result<(), Failure> {
    let asked =
        request_for(&file.key).map_err(|e| Failure::new(Exit::Unexpected, e.to_string()))?;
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
