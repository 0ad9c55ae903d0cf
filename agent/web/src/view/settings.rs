//! The Settings page.

use super::edit::{allows, sentence};
use super::{Frame, certificate, directory, page, prose};
use crate::form::encoded;
use ha_config_edit::{SPLIT_BRAIN_RISK, policy_label, timing_label};
use ha_core::base::time::format_duration;
use ha_core::model::directory::Directory;
use ha_core::model::{BackupSchedule, OnQuorumLoss, OwnerProbe, TimingSettings};
use ha_core::state::trust::Access;
use ha_proto::control::{StatusReply, WebUiStatusReply};
use maud::{Html, html};

pub struct Policies {
    pub timing: TimingSettings,
    pub planned_timing: Option<TimingSettings>,
    pub on_quorum_loss: OnQuorumLoss,
    pub owner_probe: Option<Box<OwnerProbe>>,
    pub backup: Option<Box<BackupSchedule>>,
    pub directory: Option<Box<Directory>>,
}

/// An `Err` says why that part is not shown.
pub fn settings(
    frame: Frame<'_>,
    status: &StatusReply,
    policies: &Result<Policies, String>,
    web: &Result<WebUiStatusReply, String>,
) -> Html {
    let may_change = allows(frame, Access::Admin) && status.cut_off.is_empty();
    let change = |url: &str, what: &str| {
        html! {
            @if may_change { a.button.small href=(url) aria-label={ "Change " (what) } { "Change" } }
        }
    };
    let main = html! {
        h1 { (frame.title) }
        @if !status.cut_off.is_empty() {
            p.note.bad { "This node cannot reach a leader, so the settings may be outdated and cannot be changed. " a href="/" { "Services" } " shows what to do." }
        }
        div.two.settings {
            @match policies {
                Err(why) => { p.note { (prose(&sentence(why))) } }
                Ok(policies) => {
                    section.card #timing {
                        div.head { h2 { "Timing" } (change("/edit/timing", "the timing")) }
                        (timing(policies.timing))
                        @if status.timing_change.is_some() || policies.planned_timing.is_some() {
                            p.note { "The timing change is incomplete. " a href="/settings/timing" { "Show the remaining steps" } }
                        }
                    }
                    section.card #policy {
                        div.head { h2 { "Quorum policy" } (change("/edit/quorum", "the quorum policy")) }
                        (policy(policies.on_quorum_loss))
                        @if policies.planned_timing.is_some() {
                            p.note { "This policy applies only until the " a href="/settings/timing" { "timing change" } " is complete." }
                        }
                        @for pending in status.conditions.iter().filter(|c| c.kind == "stop-pending") {
                            p.note { (prose(&sentence(&pending.text))) }
                        }
                    }
                }
            }
            section.card #virtual-ips {
                h2 { "Virtual IPs" }
                @for vip in &status.virtual_ips {
                    @let users = status.frontends.iter().filter(|f| f.virtual_ip.split(',').any(|name| name == vip.name));
                    @let services = Vec::from_iter(users.map(|f| status.service_name(&f.name)));
                    div.head {
                        p {
                            strong { (vip.address) } " " span.quiet { "(" (vip.name) @if vip.routed { ", routed" } ")" }
                            @if !services.is_empty() { span.line { "Used by " (services.join(", ")) } }
                        }
                        (change(&format!("/edit/vip?name={}", encoded(&vip.name)), &vip.address))
                    }
                }
                p.quiet { "Devices connect to these addresses. One node owns all of them, and they move together in a failover." }
            }
            @if let Ok(policies) = policies {
                @if status.virtual_ips.iter().any(|vip| vip.routed) {
                    section.card #owner-probe {
                        div.head { h2 { "Owner probe" } (change("/edit/probe", "the owner probe")) }
                        (owner_probe(policies.owner_probe.as_deref()))
                    }
                }
                section.card #directory {
                    h2 { "Active Directory" }
                    (directory::summary(policies.directory.as_deref(), may_change))
                }
            }
            section.card #certificate {
                h2 { "Web certificate" }
                @match web {
                    Ok(web) => { (certificate::summary(web, may_change)) }
                    Err(why) => { p.quiet { (prose(&sentence(why))) } }
                }
            }
        }
    };
    page(frame, main)
}

fn owner_probe(probe: Option<&OwnerProbe>) -> Html {
    html! {
        @if let Some(probe) = probe {
            @let allowed = Vec::from_iter(probe.allow.iter().map(ToString::to_string));
            p {
                strong { (probe.protocol.word().to_uppercase()) " on port " (probe.port) }
                span.line { "Open to " (allowed.join(", ")) }
            }
        } @else {
            p { strong { "Off" } }
        }
        p.quiet { "An outer load balancer polls the probe on every node to find the VIP owner. You do not need it if a route follows the owner." }
    }
}

fn timing(settings: TimingSettings) -> Html {
    html! {
        p { strong { (timing_label(settings.timing)) } }
        p.quiet {
            "If the VIP owner loses power, another node takes over after about " (format_duration(settings.failover_timeout))
            ". A pause of half that time, such as for a snapshot of a virtual machine, can also cause a failover."
        }
    }
}

fn policy(policy: OnQuorumLoss) -> Html {
    html! {
        p { strong { (policy_label(policy)) " without quorum" } }
        p.quiet { @match policy {
            OnQuorumLoss::Stop => { "All services are down unless a majority of the voting nodes reach each other, even if a server is still running. In return, a network fault cannot give a virtual IP two owners." }
            OnQuorumLoss::Serve => { "Without a majority of the voting nodes, one running node takes over within seconds. " (SPLIT_BRAIN_RISK) }
        } }
    }
}
