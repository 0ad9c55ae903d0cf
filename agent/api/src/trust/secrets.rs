//! The passwords and keys that the configuration refers to by name. The leader encrypts them, every
//! member can decrypt them, and no RPC returns them.

use crate::context::Context;
use crate::error::{RequestError, trust_error};
use crate::trust::{message_reply, propose_trust};
use crate::validate::check_name;
use ha_core::base::text::is_control;
use ha_core::base::time::Timestamp;
use ha_core::model::ClusterConfig;
use ha_core::model::check::{CheckResult, CheckStatus};
use ha_core::model::secrets::is_generated;
use ha_core::state::Facts;
use ha_core::state::trust::{SECRET_MAX, TrustCommand};
use ha_proto::control as pb;
use ha_trust::seal::secret_label;
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

/// How long a generated secret may wait for the configuration that refers to it.
const EDIT_WITHIN: Duration = Duration::from_secs(600);

pub(crate) async fn set_secret(
    cx: &Context,
    r: pb::SetSecretRequest,
) -> Result<pb::TrustReply, RequestError> {
    let value = Zeroizing::new(r.value);
    let wrong = |found: &str| {
        RequestError::invalid_argument(format!(
            "invalid secret value ({found}): use one line of text of 1 to {SECRET_MAX} bytes"
        ))
    };
    check_name(&r.name)?;
    let text = std::str::from_utf8(&value).map_err(|_| wrong("not UTF-8"))?;
    if text.is_empty() || text.len() > SECRET_MAX {
        return Err(wrong(&format!("{} bytes", text.len())));
    }
    if text.contains(is_control) {
        return Err(wrong("line breaks or control characters"));
    }
    // No other node could decrypt what a damaged key has encrypted.
    require_cluster_key(cx).map_err(RequestError::failed_precondition)?;
    let seal = &cx.trust.live().keyring.seal;
    let sealed = seal.encrypt(&secret_label(&r.name), &value);
    let order = TrustCommand::SetSecret {
        name: r.name.clone(),
        sealed: sealed.map_err(trust_error)?,
    };
    propose_trust(cx, &r.by, r.asked.as_ref(), order).await?;
    Ok(message_reply(format!("secret {} set on all nodes", r.name)))
}

pub(crate) async fn secrets(
    cx: &Context,
    _: pb::SecretsRequest,
) -> Result<pb::SecretsReply, RequestError> {
    let may_be_old = cx.staleness().await?;
    let facts = cx.consensus.facts();
    let secrets = facts.trust.secrets.iter().map(|(name, s)| pb::SecretInfo {
        name: name.clone(),
        since_ms: s.since.0,
        by: s.by.clone(),
        used_by: used_by(&facts.config, name),
    });
    Ok(pb::SecretsReply {
        may_be_old,
        secrets: secrets.collect(),
    })
}

pub(crate) async fn remove_secret(
    cx: &Context,
    r: pb::RemoveSecretRequest,
) -> Result<pb::TrustReply, RequestError> {
    let used_by = used_by(&cx.consensus.facts().config, &r.name);
    if !used_by.is_empty() {
        return Err(RequestError::failed_precondition(format!(
            "{} uses secret {}: remove it from the configuration first, or replace its value with `ha-cli secret set {}`",
            used_by.join(", "),
            r.name,
            r.name
        )));
    }
    let order = TrustCommand::RemoveSecret(r.name.clone());
    propose_trust(cx, &r.by, r.asked.as_ref(), order).await?;
    Ok(message_reply(format!("secret {} removed", r.name)))
}

/// Removes in the background the secrets that edits generated and no rollback can need.
pub(crate) fn remove_obsolete(cx: &Arc<Context>) {
    for name in obsolete(&cx.consensus.facts(), cx.env.clock.wall()) {
        let context = cx.clone();
        let task = async move {
            let command = TrustCommand::RemoveSecret(name);
            if let Err(error) = propose_trust(&context, "", None, command).await {
                tracing::debug!(?error, "unused secret not removed");
            }
        };
        cx.env.tasks.spawn("remove secret", Box::pin(task));
    }
}

fn obsolete(facts: &Facts, now: Timestamp) -> Vec<String> {
    let all = facts.trust.secrets.iter();
    all.filter(|(name, secret)| is_generated(name) && secret.since + EDIT_WITHIN < now)
        .filter(|(name, _)| {
            facts
                .history
                .iter()
                .all(|h| used_by(&h.config, name).is_empty())
        })
        .map(|(name, _)| name.clone())
        .collect()
}

/// Decrypts a secret for use on this node. The error is a message for the user.
pub(crate) fn open_secret(cx: &Context, name: &str) -> Result<Zeroizing<String>, String> {
    let facts = cx.consensus.facts();
    let known = facts.trust.secrets.get(name);
    let known =
        known.ok_or_else(|| format!("secret {name} is not set: run `ha-cli secret set {name}`"))?;
    require_cluster_key(cx)?;
    let seal = &cx.trust.live().keyring.seal;
    let opened = seal.decrypt(&secret_label(name), &known.sealed);
    let opened = opened.map_err(|_| {
        format!("secret {name} was encrypted for another cluster: run `ha-cli secret set {name}`")
    })?;
    let text = std::str::from_utf8(&opened).map_err(|e| e.to_string())?;
    Ok(Zeroizing::new(text.to_owned()))
}

/// Lets this node's health checks decrypt secrets.
pub(crate) fn share_with_checks(cx: &Arc<Context>) {
    // The context owns the reader, so a strong reference would keep both for ever.
    let weak = Arc::downgrade(cx);
    cx.actions.read_secrets_with(Box::new(move |name| {
        // A fault of this node says nothing about the servers.
        let own_fault = |why: &str| CheckResult::of(CheckStatus::NoSocket).with_text(why);
        let cx = weak
            .upgrade()
            .ok_or_else(|| own_fault("the agent is stopping"))?;
        require_cluster_key(&cx).map_err(|why| own_fault(&why))?;
        match open_secret(&cx, name) {
            Ok(value) => Ok(value.as_str().to_owned()),
            Err(why) => Err(CheckResult::of(CheckStatus::SockErr).with_text(&why)),
        }
    }));
}

fn require_cluster_key(cx: &Context) -> Result<(), String> {
    let fault = cx.trust.cluster_key_fault();
    fault.map_or(Ok(()), |fault| Err(format!("{}: {fault}", cx.member.name)))
}

/// Lists the configuration objects that use a secret.
fn used_by(config: &ClusterConfig, name: &str) -> Vec<String> {
    let notifies = config.notifies.iter();
    let using = notifies.filter(|n| n.secrets().any(|secret| secret == name));
    let mut users = Vec::from_iter(using.map(|n| format!("notify {}", n.name)));
    if config.backup.as_ref().is_some_and(|b| b.secret == name) {
        users.push("backup".to_owned());
    }
    for (secret, user) in config.check_secrets() {
        if secret == name {
            users.push(user);
        }
    }
    users
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::model::secrets::generated_name;
    use ha_core::state::ConfigVersion;
    use ha_core::state::trust::SecretRecord;

    #[test]
    fn only_an_old_generated_secret_without_a_retained_version_is_obsolete() {
        let [unused, retained, recent] = [1, 2, 3].map(|n| generated_name("chat", n));
        let (mut facts, now) = (Facts::default(), Timestamp(3_600_000));
        for (name, since) in [(&*unused, 0), (&retained, 0), (&recent, now.0), ("smtp", 0)] {
            let record = SecretRecord {
                sealed: Vec::new(),
                since: Timestamp(since),
                by: String::new(),
            };
            Arc::make_mut(&mut facts.trust)
                .secrets
                .insert(name.to_owned(), record);
        }
        let text = format!("[[notify]]\nname = 'c'\nwebhook = 'http://h'\nsecret = '{retained}'");
        Arc::make_mut(&mut facts.history).push_back(ConfigVersion {
            version: 1,
            at: now,
            by: String::new(),
            config: ha_config::parse_cluster("c", &text).unwrap().config.into(),
            text,
            retiming: None,
        });
        assert_eq!(obsolete(&facts, now), [unused]);
    }
}
