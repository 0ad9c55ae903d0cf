//! The steps that remain to set up a cluster. The browser remembers a dismissal.

use super::scene::Scene;
use crate::snapshot::Snapshot;
use ha_core::state::trust::Access;
use maud::{Html, html};

/// The page, the name and the purpose of each step.
const STEPS: [(&str, &str, &str); 4] = [
    (
        "/join",
        "Add nodes",
        "Three nodes keep quorum if one fails.",
    ),
    (
        "/alerts",
        "Set up alerts",
        "An alert reports an outage at once.",
    ),
    (
        "/tools#backup",
        "Download a backup",
        "A backup rebuilds a lost cluster.",
    ),
    (
        "/tools#drill",
        "Pass a failover drill",
        "A drill measures the downtime.",
    ),
];

/// Which of the steps are done. `None` if the setup is finished, or its state is unknown.
fn progress(snapshot: &Snapshot) -> Option<[bool; 4]> {
    let first = snapshot.status.first_steps.as_ref()?;
    let has_channel = !snapshot.channels.as_ref()?.is_empty();
    // A site may have chosen fewer nodes, so that step alone does not keep the list.
    let is_finished = has_channel && first.has_backup && first.has_drill;
    (!is_finished).then_some([
        snapshot.status.nodes.len() >= 3,
        has_channel,
        first.has_backup,
        first.has_drill,
    ])
}

/// Unlike the checklist, this note stays until the cluster has a second node.
pub(super) fn single_node(scene: &Scene<'_>) -> Html {
    let status = &scene.snapshot.status;
    // After a recovery, a problem card asks for the other nodes to rejoin.
    let is_shown =
        status.nodes.len() == 1 && status.awaited_nodes.is_empty() && scene.allows(Access::Admin);
    let element = html! {
        p.note.planned #single-node hidden[!is_shown] { @if is_shown {
            "The cluster has only one node. If it fails, all services are down. "
            a.button.small href="/join" { "Add node" }
        } }
    };
    scene.part("single-node", element)
}

pub(super) fn checklist(scene: &Scene<'_>) -> Html {
    let shown = progress(scene.snapshot).filter(|_| scene.allows(Access::Admin));
    let element = html! {
        section.card #checklist hidden[shown.is_none()] { @if let Some(done) = shown {
            div.head {
                h2 { "Finish the setup" }
                button.small #dismiss type="button" { "Dismiss" }
            }
            ol.steps { @for ((url, name, purpose), is_done) in STEPS.into_iter().zip(done) {
                li.done[is_done] {
                    @if is_done { (name) span.line.quiet { "Done" } }
                    @else { a href=(url) { (name) } span.line.quiet { (purpose) } }
                }
            } }
        } }
    };
    scene.part("checklist", element)
}
