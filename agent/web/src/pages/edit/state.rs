//! The state that an edit form carries from page to page: its object, the configuration version,
//! the input, and the value that each field had in that version.

use crate::form::Form;
use crate::view::fields::{FieldError, LIST_SEPARATOR, TICKED};
use ha_config_edit::{BLANK_PROFILE, ChannelKind, EditForm, Field, GroupSids, Input, Job, Setting};
use std::collections::BTreeMap;
use tonic::Status;

/// The job of `/edit/OBJECT?QUERY`.
pub fn job(object: &str, query: &Form) -> Result<Job, Status> {
    let [name, backend, profile] =
        ["name", "backend", "profile"].map(|key| query.get(key).to_owned());
    let (is_new, is_removal) = (name.is_empty(), !query.get("remove").is_empty());
    Ok(match object {
        "service" if is_new && profile.is_empty() => Job::AddService {
            profile: BLANK_PROFILE.to_owned(),
        },
        "service" if is_new => Job::AddService { profile },
        "service" if is_removal => Job::RemoveService(name),
        "service" => Job::ChangeService(name),
        "server" if is_new => Job::AddServer { backend },
        "server" if is_removal => Job::RemoveServer { backend, name },
        "server" => Job::ChangeServer { backend, name },
        "check" => Job::ChangeCheck {
            backend,
            server: (!is_new).then_some(name),
        },
        "timing" => Job::ChangeSetting(Setting::Timing),
        "quorum" => Job::ChangeSetting(Setting::QuorumPolicy),
        "vip" => Job::ChangeSetting(Setting::VirtualIp(name)),
        "backups" => Job::ChangeSetting(Setting::Backups),
        "probe" => Job::ChangeSetting(Setting::OwnerProbe),
        "directory" if is_removal => Job::ChangeSetting(Setting::NoDirectory),
        "directory" => Job::ChangeSetting(Setting::Directory(GroupSids::new())),
        "email" => Job::AddChannel(ChannelKind::Email),
        "microsoft365" => Job::AddChannel(ChannelKind::Microsoft365),
        "webhook" => Job::AddChannel(ChannelKind::Webhook),
        "pagerduty" => Job::AddChannel(ChannelKind::PagerDuty),
        "channel" if is_removal => Job::RemoveChannel(name),
        "channel" => Job::ChangeChannel(name),
        _ => return Err(Status::not_found("This page does not exist.")),
    })
}

/// Moves the ticked boxes of each list into the list's own field, before the typed elements.
pub fn with_ticked(submitted: &Form) -> Form {
    let mut state = submitted.clone();
    state.retain(|name| ticked_element(name).is_none());
    let mut lists: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, _) in submitted.iter() {
        if let Some((list, element)) = ticked_element(name) {
            lists.entry(list).or_default().push(element);
        }
    }
    for (list, mut elements) in lists {
        let typed = submitted.get(list);
        if !typed.is_empty() {
            elements.push(typed);
        }
        state.set(list, elements.join(LIST_SEPARATOR));
    }
    state
}

/// The list and the element that the name of a box stands for.
fn ticked_element(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(TICKED)?.split_once('.')
}

fn initial_key(field: &Field) -> String {
    format!("was.{}", field.name)
}

/// Bases `state` on `version`. The fields that the user changed keep their input, and the others
/// take the version's values. Returns an error for each field that both changed.
pub fn rebase(state: &mut Form, form: &EditForm, version: u64) -> Vec<FieldError> {
    let mut clashes = Vec::new();
    for field in form.fields.iter().filter(|f| f.input != Input::Secret) {
        // A browser sends each line break as CR LF.
        let input = state.get(field.name).replace('\r', "");
        let initial = state.get(&initial_key(field)).replace('\r', "");
        if input == initial {
            state.set(field.name, &field.value);
        } else if field.value != initial && field.value != input {
            let message = format!(
                "This was changed to {:?} in the meantime. Your input would replace that.",
                field.value
            );
            clashes.push(FieldError::new(field.name, message));
        }
        state.set(&initial_key(field), &field.value);
    }
    state.set("version", version.to_string());
    clashes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticked_and_typed_elements_become_one_list() {
        let sent = Form::read("tick.servers.a.b=1&tick.servers.label:x=1&servers=10.0.0.9");
        let state = with_ticked(&sent);
        assert_eq!(state, Form::read("servers=a.b, label:x, 10.0.0.9"));
        assert_eq!(with_ticked(&state), state);
    }
}
