//! The buttons and notes about membership, for the table of machines and a node's page.

use super::prose;
use super::scene::Scene;
use crate::form::encoded;
use ha_core::state::trust::Access;
use ha_proto::control::NodeStatus;
use maud::{Html, html};

/// Renders the nodes that a recovery left out, and the state of an upgrade.
pub(super) fn notes(scene: &Scene<'_>) -> Html {
    let status = &scene.snapshot.status;
    html! {
        @for name in &status.awaited_nodes {
            p.buttons { (name) " has not rejoined since the recovery." (replace_button(scene, name, "small")) (remove_button(scene, name, "small")) }
        }
        @if !status.upgrade.is_empty() { p { (prose(&status.upgrade)) } }
    }
}

pub(super) fn role(node: &NodeStatus) -> String {
    let vote = if node.voter { "voter" } else { "learner" };
    format!("{}, {vote}", node.role)
}

/// Only a node that is out of order can be replaced.
pub(super) fn replace_button(scene: &Scene<'_>, name: &str, class: &str) -> Html {
    let verb = super::join::verb(&scene.snapshot.status, name);
    html! {
        @if scene.allows(Access::Admin) && scene.snapshot.status.lost_nodes().contains(&name) {
            a class={ "button " (class) } href={ "/join?replace=" (encoded(name)) } aria-label={ (verb) " " (name) } { (verb) }
        }
    }
}

pub(super) fn remove_button(scene: &Scene<'_>, name: &str, class: &str) -> Html {
    html! {
        @if scene.allows(Access::Admin) {
            a class={ "button danger " (class) } href={ "/nodes/" (encoded(name)) "/remove" } aria-label={ "Remove node " (name) } { "Remove node" }
        }
    }
}
