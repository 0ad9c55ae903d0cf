//! The progress of emptying a machine and of returning it to service.

use super::states::{countdown, server_badge};
use super::{Frame, may_change, page, prose, time};
use crate::form::encoded;
use ha_admin_client::states::of_machine;
use ha_core::base::text::printable;
use ha_core::base::units::count;
use ha_proto::AdminMode;
use ha_proto::control::StatusReply;
use ha_proto::{Machine, MachinePhase};
use maud::{Markup, html};

/// Adds the remedy to the reason why a cut-off node cannot return a machine.
pub fn cut_off_note(why: &str) -> String {
    format!(
        "{why}. Repair the network, or run `ha-cli return` on the node that serves the clients."
    )
}

pub fn progress(frame: Frame<'_>, machine: &Machine<'_>, status: &StatusReply) -> Markup {
    let phase = machine.phase();
    let is_back = matches!(phase, MachinePhase::Returning | MachinePhase::InService)
        && status.cut_off.is_empty();
    let uneven = status
        .spreads
        .iter()
        .find(|s| is_back && s.deserves_offer());
    let draining = machine
        .servers
        .iter()
        .filter(|s| s.admin() == AdminMode::Drain);
    let node = status.nodes.iter().find(|n| n.name == machine.name);
    let deadline = draining
        .map(|s| s.deadline_ms)
        .chain(node.map(|n| n.deadline_ms))
        .chain(machine.application().map(|a| a.deadline_ms))
        .max()
        .filter(|at| *at > 0);
    let button = |action: &str, text: &str| {
        html! {
            a.button href={ "/change?do=" (action) "&target=" (encoded(&machine.name)) } { (text) }
        }
    };
    let main = html! {
        section #progress .ask {
            h1 { (of_machine(status, machine)) }
            @match (phase, deadline) {
                (MachinePhase::Draining, Some(at)) if machine.application().is_some() => p { "If another node can take over, the virtual IP moves by " (time(at)) ". You can leave this page." }
                (MachinePhase::Draining, Some(at)) => p { "The remaining sessions are closed at " (time(at)) ". You can leave this page." }
                (MachinePhase::Empty, _) => p { "Patch and restart the machine now. Return it to service when its application has started." }
                (MachinePhase::OwnsVip | MachinePhase::NeededForQuorum, _) => p.note { "If this lasts, check that the other " a href="/#machines" { "nodes" } " are running and in service." }
                (MachinePhase::Returning, _) => {
                    @if let Some(why) = status.return_obstacle() { p.note.bad { (prose(&cut_off_note(&why))) } }
                }
                _ => {}
            }
            @if phase != MachinePhase::Unknown {
                ul { @for server in &machine.servers {
                    li {
                        strong { (status.backend_name(&server.backend)) }
                        @if status.server_name(server) != machine.name { " " span.identifier { (server.server) } }
                        " " (server_badge(status, server)) " "
                        @if let Some(left) = countdown(server) { (left) ", " }
                        @if server.uncounted().is_some() { "connections unknown" } @else { (count(server.sessions, "open session")) }
                        @if !server.reason.is_empty() { span.quiet { " (" (printable(&server.reason)) ")" } }
                    }
                } }
            }
            @if let Some(spread) = uneven { p { "Devices do not move back by themselves, so those of " (Vec::from_iter(spread.backends.iter().map(|b| status.backend_name(b))).join(", ")) " are spread unevenly. Rebalance them after you have patched the last machine." } }
            p.buttons {
                @if phase != MachinePhase::Unknown && frame.visitor.is_some_and(|user| may_change(user, frame.token)) {
                    @if !machine.return_requests().is_empty() { (button("return", &format!("Return {} to service", machine.name))) }
                    @if uneven.is_some() { a.button href="/rebalance" { "Rebalance" } }
                    @if deadline.is_none() && !machine.patch_requests(0).is_empty() { (button("patch", "Patch")) }
                }
                a.button href="/" { "Close" }
            }
        }
    };
    page(frame, main)
}
