//! `export`: prints the active configuration in HAProxy format.

use ha_import::{ActiveServer, Difference};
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
    /// The same, with the affected servers and what HAProxy does instead.
    differences: &'a [Difference],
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
    // HAProxy would send the mask in place of the real value.
    if ha_config::refuse_masked("", &config.text).is_err() {
        let message = "the configuration has values that only an admin can read";
        return Err(Failure::new(Exit::Refused, message).remedy("export it as an admin"));
    }
    let servers = ctx.cluster.status().await?.servers;
    let servers = servers.into_iter().map(|s| ActiveServer {
        address: s.host.parse().ok(),
        is_out_of_service: s.admin().is_out(),
        is_chosen: s.role == "active",
        backend: s.backend,
        name: s.server,
        node: s.node,
    });
    let exported = ha_import::export(&config.text, &Vec::from_iter(servers)).map_err(|why| {
        Failure::new(Exit::Unexpected, why.to_string())
            .remedy("use the ha-cli of the cluster's release")
    })?;
    if ctx.out.is_json() {
        ctx.out.json(&Document {
            version: config.version,
            haproxy: &exported.haproxy,
            nowhere: &exported.unresolved,
            annotated: &exported.annotated,
            differences: &exported.differences,
        })?;
        return Ok(exit);
    }
    ctx.out.document(&exported.haproxy)?;
    for difference in &exported.differences {
        note(&difference.to_string());
    }
    if !exported.unresolved.is_empty() {
        note(&format!(
            "no address is known for {}",
            exported.unresolved.join(", ")
        ));
    }
    Ok(exit)
}
