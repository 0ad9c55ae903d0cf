//! Truncates the variable text of an event.
//!
//! The limit applies to the stored fields, not to the displayed line. Truncation is part of the
//! replicated state, and agents of different versions may word the line differently.

use super::{EventKind, EventTarget, TrustChange};

impl EventKind {
    /// Truncates the variable text to `max` bytes and marks each cut with ` ...`.
    pub(super) fn bounded(mut self, max: usize) -> EventKind {
        let mut bytes = 0;
        self.each_part(&mut |part| bytes += part.len());
        let mut over = bytes.saturating_sub(max);
        if over > 0 {
            self.each_part(&mut |part| match part {
                BoundedField::Text(text) => cut(text, &mut over),
                BoundedField::List(list) => cut_list(list, &mut over),
            });
        }
        self
    }

    /// Visits the variable texts in the order in which they are truncated.
    fn each_part(&mut self, f: &mut dyn FnMut(BoundedField<'_>)) {
        match self {
            EventKind::AdminSet { target, reason, .. } => {
                f(BoundedField::Text(reason));
                f(target.part());
            }
            EventKind::DrainEnded { target, .. } => f(target.part()),
            EventKind::MaintenancePlanned { target, reason, .. }
            | EventKind::MaintenanceOver {
                target,
                why: reason,
            } => {
                f(BoundedField::Text(reason));
                f(target.part());
            }
            EventKind::LockTaken { purpose } => f(BoundedField::Text(purpose)),
            EventKind::ServerWentUp { server, why } | EventKind::ServerWentDown { server, why } => {
                for text in why.texts() {
                    f(BoundedField::Text(text));
                }
                f(BoundedField::Text(server));
            }
            EventKind::BackendWentDown { backend } => f(BoundedField::Text(backend)),
            EventKind::AgentReported { server, state } => {
                f(BoundedField::Text(state));
                f(BoundedField::Text(server));
            }
            EventKind::Overridden {
                servers, reason, ..
            } => {
                f(BoundedField::Text(reason));
                f(BoundedField::List(servers));
            }
            EventKind::OverrideEnded { servers }
            | EventKind::WeightSet { servers, .. }
            | EventKind::Unbound { servers, .. } => {
                f(BoundedField::List(servers));
            }
            EventKind::Pinned { clients, server } | EventKind::Unpinned { clients, server } => {
                f(BoundedField::Text(server));
                f(BoundedField::Text(clients));
            }
            EventKind::OwnerChanged { node, reason, .. } => {
                f(BoundedField::Text(reason));
                f(BoundedField::Text(node));
            }
            EventKind::MemberAdded { node, .. }
            | EventKind::MemberAdmitted { node, .. }
            | EventKind::MemberMoved { node, .. }
            | EventKind::Recovered { node, .. }
            | EventKind::OwnerFlapping { node }
            | EventKind::MemberRemoved { node } => f(BoundedField::Text(node)),
            EventKind::MemberDescribed {
                node,
                agent_version,
                before,
                ..
            } => {
                f(BoundedField::Text(before));
                f(BoundedField::Text(agent_version));
                f(BoundedField::Text(node));
            }
            EventKind::Trust(change) => f(BoundedField::Text(change.name())),
            EventKind::Note { kind, text } => {
                f(BoundedField::Text(text));
                f(BoundedField::Text(kind));
            }
            EventKind::Typed(event) => {
                for text in event.texts() {
                    f(BoundedField::Text(text));
                }
            }
            EventKind::ConfigApplied { .. }
            | EventKind::LockReturned
            | EventKind::Restored
            | EventKind::VersionActivated { .. } => {}
        }
    }
}

impl EventTarget {
    fn part(&mut self) -> BoundedField<'_> {
        match self {
            EventTarget::Node(name) => BoundedField::Text(name),
            EventTarget::Servers(names) => BoundedField::List(names),
        }
    }
}

impl TrustChange {
    fn name(&mut self) -> &mut String {
        match self {
            TrustChange::AuthorityFounded(name)
            | TrustChange::AuthorityIntroduced(name)
            | TrustChange::AuthoritySigns(name)
            | TrustChange::AuthorityRetired(name)
            | TrustChange::TokenMade { id: name, .. }
            | TrustChange::TokenRevoked(name)
            | TrustChange::UserAdded { name, .. }
            | TrustChange::UserRemoved(name)
            | TrustChange::UserChanged { name, .. }
            | TrustChange::SignedIn { name, .. }
            | TrustChange::SignedOut { name, .. }
            | TrustChange::SecretSet(name)
            | TrustChange::WebUi(name)
            | TrustChange::SecretRemoved(name) => name,
        }
    }
}

enum BoundedField<'a> {
    Text(&'a mut String),
    List(&'a mut Vec<String>),
}

impl BoundedField<'_> {
    /// The length in bytes, with a two-byte separator for each list item.
    fn len(&self) -> usize {
        match self {
            BoundedField::Text(text) => text.len(),
            BoundedField::List(list) => list.iter().map(|item| item.len() + 2).sum(),
        }
    }
}

/// Removes up to `over` bytes from the end, and reduces `over` by that amount.
fn cut(text: &mut String, over: &mut usize) {
    if *over == 0 || text.is_empty() {
        return;
    }
    let end = text.floor_char_boundary(text.len().saturating_sub(*over));
    *over = over.saturating_sub(text.len() - end);
    text.truncate(end);
    text.push_str(" ...");
}

/// Like [`cut`], for a list with two-byte separators.
fn cut_list(list: &mut Vec<String>, over: &mut usize) {
    while list.len() > 1
        && let Some(item) = list.pop_if(|last| last.len() + 2 <= *over)
    {
        *over -= item.len() + 2;
        if *over == 0 {
            list.push("...".to_owned());
            return;
        }
    }
    if let Some(last) = list.last_mut() {
        cut(last, over);
    }
}
