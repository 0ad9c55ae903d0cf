//! The first page: whether clients are served, the machines, and a card for each service.

use super::grouped;
use super::machines::{address, machines};
use super::scene::Scene;
use super::servers::share_up;
use super::states::{backends, of_service, of_virtual_ips};
use super::verdict::verdict;
use crate::form::encoded;
use crate::snapshot::Snapshot;
use ha_admin_client::states::servers_by_backend;
use ha_core::base::units::count;
use ha_core::state::trust::Access;
use ha_proto::control::{Endurance, FrontendStatus, ServerStatus, StatusReply, VirtualIpStatus};
use ha_proto::open_sessions;
use maud::{Html, html};
use std::collections::{BTreeMap, BTreeSet};

/// What the cards show of each backend. It is collected once, so that the cost of a card does not
/// grow with the number of services.
struct BackendIndex<'a> {
    servers: BTreeMap<&'a str, Vec<&'a ServerStatus>>,
    /// The backends that get a Rebalance link.
    rebalanceable: BTreeSet<&'a str>,
}

impl<'a> BackendIndex<'a> {
    fn of(status: &'a StatusReply) -> Self {
        let spreads = status
            .spreads
            .iter()
            .filter(|s| s.can_improve() || s.is_running());
        BackendIndex {
            servers: servers_by_backend(status),
            rebalanceable: spreads
                .flat_map(|s| &s.backends)
                .map(String::as_str)
                .collect(),
        }
    }
}

pub fn services(scene: &Scene<'_>) -> Html {
    let status = &scene.snapshot.status;
    let index = BackendIndex::of(status);
    let heading = html! {
        div #services-head.head {
            h2 { "Services" }
            p.buttons {
                a href="/statistics" { "Statistics" }
                @if scene.allows(Access::Admin) { a.button href="/edit/service" { "Add service" } }
            }
        }
    };
    html! {
        (scene.part("verdict", verdict(status, &scene.snapshot.offers, scene.snapshot.now_ms, scene.allows(Access::Admin))))
        (super::checklist::single_node(scene))
        (machines(scene))
        (scene.part("facts", facts(scene.snapshot)))
        section #services {
            (scene.part("services-head", heading))
            div.packed {
                @for frontend in &status.frontends { (service(scene, &index, frontend)) }
                @for vip in status.virtual_ips.iter().filter(|vip| needs_card(status, vip)) { (floating_ip(scene, vip)) }
                @for name in other_backends(status) { (other_backend(scene, &index, name)) }
                @if status.frontends.is_empty() && !status.failover_only { article.card.empty {
                    h3 { "No load-balanced service yet" }
                    p.quiet { "A service accepts clients on ports of a virtual IP and sends them to healthy servers. A user with the admin role can add one." }
                } }
            }
        }
        // These come last, so that they never push a problem down the page.
        (super::checklist::checklist(scene))
        (scene.part("tokens", super::tokens::unused(&scene.snapshot.tokens)))
        (scene.part("mesh", super::mesh::meshes(scene.snapshot)))
        (scene.part("hooks", super::hooks::hooks(scene.snapshot)))
    }
}

fn uses(frontend: &FrontendStatus, vip: &VirtualIpStatus) -> bool {
    frontend.virtual_ip.split(',').any(|name| name == vip.name)
}

/// Whether a virtual IP has clients that no frontend's card covers.
fn needs_card(status: &StatusReply, vip: &VirtualIpStatus) -> bool {
    !vip.local_ports.is_empty() || !status.frontends.iter().any(|f| uses(f, vip))
}

/// The backends that are on no service's card.
fn other_backends(status: &StatusReply) -> BTreeSet<&str> {
    let shown: BTreeSet<&str> = status
        .frontends
        .iter()
        .flat_map(|f| backends(status, f))
        .collect();
    let all = status.servers.iter().map(|s| s.backend.as_str());
    all.filter(|name| !shown.contains(name)).collect()
}

fn card(scene: &Scene<'_>, id: &str, content: Html) -> Html {
    scene.part(id, html! { article.service id=(id) { (content) } })
}

fn service(scene: &Scene<'_>, index: &BackendIndex<'_>, frontend: &FrontendStatus) -> Html {
    let (status, name) = (&scene.snapshot.status, &frontend.name);
    let vips = status.virtual_ips.iter().filter(|vip| uses(frontend, vip));
    let content = html! {
        header {
            h3 title=(name) { (status.service_name(name)) } (of_service(status, frontend))
            @if frontend.is_direct() { span.tag { "direct mode" } }
            @if scene.allows(Access::Admin) {
                a.button.small href={ "/edit/service?name=" (encoded(name)) } aria-label={ "Edit service " (status.service_name(name)) } { "Edit service" }
            }
        }
        dl.endpoint {
            div { dt { "Address" } dd { (vips.map(address).collect::<Vec<_>>().join(", ")) } }
            div { dt { "Ports" } dd { (frontend.listeners.replace(',', ", ")) } }
            @if !frontend.unwatched_ports.is_empty() {
                div title="No device has had a reply on these ports through this VIP owner, or their protocol has none." {
                    dt { "Not watched for hangs" } dd { (frontend.unwatched_ports.replace(',', ", ")) }
                }
            }
        }
        (super::strip::of_service(scene.snapshot, &frontend.name))
        @for name in backends(status, frontend) { (backend(scene, index, name)) }
    };
    card(scene, &format!("service-{name}"), content)
}

pub(super) fn floating_ip(scene: &Scene<'_>, vip: &VirtualIpStatus) -> Html {
    let content = html! {
        header {
            h3 { (scene.snapshot.status.virtual_ip_name(&vip.name)) } (of_virtual_ips(&scene.snapshot.status)) span.tag { "floating IP" }
            @if scene.allows(Access::Admin) { a.button.small href={ (super::editor::URL) "?" (super::edit::ORIGIN) "=/" } { "Edit in cluster.toml" } }
        }
        dl.endpoint {
            div { dt { "Address" } dd { (address(vip)) } }
            @if !vip.local_ports.is_empty() { div { dt { "Ports" } dd { (vip.local_ports.replace(',', ", ")) } } }
        }
        (super::strip::of_floating_ip(scene.snapshot, &vip.name))
    };
    card(scene, &format!("vip-{}", vip.name), content)
}

fn other_backend(scene: &Scene<'_>, index: &BackendIndex<'_>, name: &str) -> Html {
    let content = html! {
        header { h3 { (scene.snapshot.status.backend_name(name)) } span.tag { "backend without a service" } }
        (backend(scene, index, name))
    };
    card(scene, &format!("backend-{name}"), content)
}

fn backend(scene: &Scene<'_>, index: &BackendIndex<'_>, name: &str) -> Html {
    let status = &scene.snapshot.status;
    let servers = index.servers.get(name);
    html! {
        div.backend {
            h4 title=(name) { a href={ "/statistics?scope=" (encoded(name)) } { (status.backend_name(name)) } @if !status.is_stale() { span.quiet { " · " @if let Some(servers) = servers { (share_up(servers.iter().copied())) } @else { "no servers yet" } } } }
            @if scene.allows(Access::Operator) { p {
                @if index.rebalanceable.contains(name) {
                    a href=(super::rebalance::url(name)) { "Rebalance" }
                }
                @if scene.allows(Access::Admin) {
                    a href={ "/edit/check?backend=" (encoded(name)) } { "Health check" }
                    a href={ "/edit/server?backend=" (encoded(name)) } { "Add server" }
                }
            } }
        }
    }
}

/// How many nodes can fail before the virtual IP or a service's last server is lost.
fn fault_tolerance(tolerance: &Endurance) -> Html {
    html! {
        @if tolerance.deaths > 0 {
            strong { (count(tolerance.deaths.into(), "node")) } span.line { "can fail without an outage" }
        } @else {
            strong.warning { "None" }
            @if !tolerance.critical.is_empty() { span.line { "losing " (tolerance.critical.join(" or ")) " causes an outage" } }
        }
        @for weakness in &tolerance.weaknesses { span.line { (weakness) } }
        @if tolerance.one_disk { span.line { "changes are stored on one disk only" } }
    }
}

fn facts(snapshot: &Snapshot) -> Html {
    let s = &snapshot.status;
    let unknown = html! { strong.quiet { "Unknown" } };
    html! {
        dl #facts.facts {
            div { dt { "Fault tolerance" } dd { @match &s.endures {
                Some(e) => (fault_tolerance(e)),
                None => (unknown)
            } } }
            @if !s.failover_only { div { dt { "Sessions" } dd { @if snapshot.is_stale() { (unknown) } @else {
                strong { (open_sessions(grouped(s.sessions), s.sessions_unknown)) " open" }
                @if s.direct_sessions > 0 { " (" (grouped(s.direct_sessions)) " direct)" }
                span.line { (grouped(s.sessions_total)) " total, " (count(s.bindings, "sticky session")) }
            } } } }
            div { dt { "Alerts" } dd { @match snapshot.channels.as_deref() {
                None => (unknown),
                Some([]) => { strong { a href="/alerts" { "Not set up" } } span.line { "an outage sends no alert" } }
                Some(all) => {
                    strong { a href="/alerts" { (count(all.len() as u64, "channel")) } }
                    @let failing = all.iter().filter(|c| !c.failed.is_empty()).count();
                    @if failing > 0 { span.line.bad { (failing) " failing" } }
                }
            } } }
        }
    }
}
