//! Makes sure that every node can read the secrets of the health checks before it runs them. A
//! check without its secret would mark all its servers down.

use crate::context::Context;
use crate::error::RequestError;
use crate::node_checks::line_of;
use crate::trust::secrets::set_secret;
use ha_config::Problem;
use ha_core::base::version::RecordVersion;
use ha_core::model::ClusterConfig;
use ha_core::state::Facts;
use ha_proto::control as pb;
use std::collections::BTreeMap;

/// Agents that lack this version cannot run a check with a secret.
const SINCE: RecordVersion = RecordVersion(7);

/// The secrets that a file has given as `secret_value`, by name.
pub(super) type Delivered = BTreeMap<String, String>;

/// Names a secret that `config` introduces and the nodes could not read.
pub(super) fn problem(
    (file, text): (&str, &str),
    facts: &Facts,
    config: &ClusterConfig,
    delivered: &Delivered,
) -> Option<Problem> {
    let active = facts.written().check_secrets();
    for (name, user) in config.check_secrets().difference(&active) {
        let remedy = if facts.active_version < SINCE {
            "finish the upgrade of all nodes first".to_owned()
        } else if delivered.contains_key(*name) || facts.trust.secrets.contains_key(*name) {
            continue;
        } else {
            format!("run `ha-cli secret set {name}` first, or write `secret_value` instead")
        };
        return Some(Problem {
            file: file.to_owned(),
            line: line_of(text, &format!("secret = \"{name}\"")),
            key: "check.secret".to_owned(),
            found: format!("that the check of {user} could not read its secret"),
            remedy,
        });
    }
    None
}

/// Stores the delivered secrets. A name follows from its value, so one that is in use is current.
pub(super) async fn store(
    cx: &Context,
    by: &str,
    delivered: Delivered,
) -> Result<(), RequestError> {
    let facts = cx.consensus.facts();
    let active = facts.written().check_secrets();
    for (name, value) in delivered {
        // An unused secret is stored again, which keeps it from being removed as obsolete.
        let is_used = active.iter().any(|(used, _)| *used == name);
        if is_used && facts.trust.secrets.contains_key(&name) {
            continue;
        }
        let request = pb::SetSecretRequest {
            name,
            value: value.into_bytes(),
            by: by.to_owned(),
            asked: None,
        };
        set_secret(cx, request).await?;
    }
    Ok(())
}
