//! `export`: prints the active configuration in HAProxy format.

use std::collections::BTreeMap;

use serde::Serialize;

use super::Context;
use super::stale::note_if_stale;
use crate::exit::{Exit, Failure};
use crate::output::note;

#[derive(Serialize)]
struct Document<'a> {
    version: u64,
    haproxy: &'a str,
    /// Servers whose address is not known yet.
    nowhere: &'a [String],
    /// Settings that HAProxy will not apply exactly.
    annotated: &'a [String],
}

/// Exports the active configuration with the servers' current addresses.
pub(super) async fn run(ctx: &mut Context) -> Result<Exit, Failure> {
    let all = ctx.cluster.config_history(0).await?;
    let exit = note_if_stale(all.may_be_old.as_ref());
    let newest = all.versions.iter().map(|v| v.version).max().unwrap_or(0);
    let kept = ctx.cluster.config_history(newest).await?.versions;
    let config = kept
        .into_iter()
        .find(|v| v.version == newest && !v.text.is_empty());
    let config = config.ok_or_else(|| {
        Failure::new(Exit::NotFound, "the cluster has no configuration")
            .remedy("apply one with `ha-cli apply cluster.toml`")
    })?;
    let servers = ctx.cluster.status().await?.servers;
    let servers = servers
        .into_iter()
        .map(|s| ((s.backend, s.server), s.address));
    let servers: BTreeMap<(String, String), String> = servers.collect();
    let address = |backend: &str, server: &str| {
        let key = (backend.to_owned(), server.to_owned());
        servers.get(&key).cloned()
    };
    let exported = ha_import::export(&config.text, &address);
    let exported = exported.map_err(|why| Failure::new(Exit::Unexpected, why))?;
    if ctx.out.is_json() {
        ctx.out.json(&Document {
            version: config.version,
            haproxy: &exported.haproxy,
            nowhere: &exported.unresolved,
            annotated: &exported.annotated,
        })?;
        return Ok(exit);
    }
    ctx.out.text(&exported.haproxy)?;
    for settings in &exported.annotated {
        note(&format!(
            "HAProxy will not apply these settings exactly, in {settings}"
        ));
    }
    if !exported.unresolved.is_empty() {
        note(&format!(
            "no address is known for {}: their nodes have not joined yet",
            exported.unresolved.join(", ")
        ));
    }
    Ok(exit)
}
