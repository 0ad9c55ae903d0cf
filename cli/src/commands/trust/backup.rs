//! `backup`.

use std::path::Path;

use ha_trust::keyring::write_personal;
use ha_trust::passphrase;
use serde_json::json;

use super::new_file::NewFile;
use crate::commands::Context;
use crate::exit::{Exit, Failure};

/// Encrypts locally, so the passphrase never leaves this process.
pub(in crate::commands) async fn run(
    ctx: &mut Context,
    file: &Path,
    passphrase_file: Option<&Path>,
) -> Result<Exit, Failure> {
    let new_file = NewFile::create(file)?;
    let passphrase = passphrase::ask(passphrase_file, true).map_err(Failure::usage)?;
    // The agent records the backup as created as soon as it is requested.
    passphrase::check_length(&passphrase).map_err(Failure::usage)?;
    let taken = ctx.cluster.backup().await?;
    let cluster = taken.cluster;
    let locked = passphrase::encrypt(&passphrase, &taken.content).map_err(Failure::usage)?;
    write_personal(file, &locked)
        .map_err(|e| Failure::new(Exit::Unexpected, format!("{}: {e}", file.display())))?;
    new_file.keep();
    if ctx.out.is_json() {
        ctx.out
            .json(&json!({ "cluster": cluster, "file": file, "bytes": locked.len() }))?;
    } else {
        ctx.out.line(&format!(
            "cluster {cluster} backed up to {}; the backup contains the CA private key, so \
         store it and its passphrase securely",
            file.display()
        ))?;
    }
    Ok(Exit::Done)
}
