//! Finds the lost member that a joining node replaces, and says so in the plan.

use super::error::{OptionError, ReplaceError, SetupError, StepError};
use super::mode::Site;
use super::node::{Layout, Request};
use super::options::Options;
use super::survey;
use ha_config::AgentConfig;
use ha_proto::control::{JoinPreview, Predecessor};
use ha_setup_bootstrap::JOIN_TIMEOUT;
use ha_setup_bootstrap::preview::{self, PreviewError};
use ha_trust::token::Token;
use std::time::Duration;

/// Allows for an election.
const PATIENCE: Duration = Duration::from_secs(3);

/// Returns [`Request::preview`]. A cluster that does not answer is no error yet, because the
/// preflight checks explain that better. [`recheck`] then asks again.
pub(super) async fn ask(
    options: &Options,
    layout: &Layout,
    name: &str,
) -> Result<Option<Result<JoinPreview, String>>, SetupError> {
    let (Some(address), Some(token)) = (&options.join, &options.token) else {
        return Ok(None);
    };
    if survey::has_node(layout)? {
        return Ok(None);
    }
    let preview = match preview::ask(
        address,
        &token.parse().map_err(OptionError::Token)?,
        name,
        PATIENCE,
    )
    .await
    {
        Ok(preview) => preview,
        Err(why @ PreviewError::Refused(_)) if !options.dry_run => return Err(why.into()),
        Err(why) => {
            return Ok(Some(Err(format!(
                "cannot ask {address} whether this node replaces a member ({why}), so it joins with the labels above: after a recovery, give its earlier ones with --labels"
            ))));
        }
    };
    let name = name.to_owned();
    match &preview.predecessor {
        Some(old) if old.is_running => Err(ReplaceError::StillRunning {
            name,
            listen: old.listen.clone(),
        }
        .into()),
        Some(old) if !old.role.is_empty() && old.role != preview.role => {
            Err(ReplaceError::OtherRole {
                name,
                role: old.role.clone(),
                token_role: preview.role,
            }
            .into())
        }
        // A member that is only restarting must not lose its place to a script on a namesake.
        Some(old) if !old.role.is_empty() && options.yes && !options.replace => {
            Err(ReplaceError::NotAllowed {
                name,
                listen: old.listen.clone(),
            }
            .into())
        }
        _ => Ok(Some(Ok(preview))),
    }
}

/// Stops a join that would take the place of a member although its plan did not say so, or that
/// may have the wrong VIP mode.
pub(super) async fn recheck(
    request: &Request,
    address: &str,
    token: &Token,
) -> Result<(), StepError> {
    let (Some(Err(_)), name) = (&request.preview, &request.name) else {
        return Ok(());
    };
    let preview = preview::ask(address, token, name, JOIN_TIMEOUT).await?;
    if preview.predecessor.is_some() {
        return Err(ReplaceError::Unplanned { name: name.clone() }.into());
    }
    Ok(request.mode.recheck(&Site::joined(&preview))?)
}

/// The text of the step that replaces `old`.
pub(super) fn step(old: &Predecessor, config: &AgentConfig, address: &str) -> String {
    let is_kept = |label: &str| label.is_empty() || config.node_labels.labels.contains(label);
    let servers =
        preview::servers(old, is_kept).map(|list| format!(", and keep its servers {list}"));
    format!(
        "replace the lost member {} ({}) through {address}{}",
        config.name,
        old.listen,
        servers.unwrap_or_default()
    )
}

pub(super) fn notes(request: &Request, config: &AgentConfig) -> Vec<String> {
    let Some(old) = request.predecessor() else {
        return Vec::from_iter(request.preview.clone().and_then(Result::err));
    };
    let (name, own) = (&request.name, &config.node_labels);
    let loss = preview::losses(old, &own.labels).map(|lost| format!("{name} LOSES {lost}"));
    if request.rejoins() {
        return Vec::from_iter(loss);
    }
    let mut notes = vec![format!(
        "the old {name} can return only by rejoining, so keep it powered off. Only labels and facts are restored: repeat your other agent.toml settings"
    )];
    notes.extend(loss);
    let kept = own
        .facts
        .iter()
        .filter(|(fact, value)| old.facts.get(*fact) == Some(value));
    notes.extend(kept.map(|(fact, value)| {
        format!(
            "{name} keeps the fact {fact} = {value}: if the new machine has another value, use --set or edit agent.toml"
        )
    }));
    notes
}
