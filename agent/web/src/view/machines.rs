//! The table of machines against services, under the virtual IPs that they share.

use super::failover::OWNER_HISTORY;
use super::scene::{Scene, button, node_link};
use super::servers::entry;
use super::states::{backends, of_node, of_virtual_ips};
use super::{age, application, nodes, schedule};
use crate::form::encoded;
use ha_admin_client::maintenance::can_patch;
use ha_admin_client::schedule::windows_of;
use ha_admin_client::states::usability;
use ha_core::state::trust::Access;
use ha_proto::Machine;
use ha_proto::control::{NodeStatus, ServerStatus, StatusReply, VirtualIpStatus};
use maud::{Html, html};
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// The number of virtual IPs in the heading. The services' cards name all of them.
const ADDRESSES_MAX: usize = 4;
/// More backends than this share one column.
const COLUMNS_MAX: usize = 4;
/// The number of rows for machines that are not nodes.
const OTHER_MACHINES_MAX: usize = 20;
/// The number of servers in a cell.
const SERVERS_MAX: usize = 12;

struct Column<'a> {
    title: String,
    /// `None` stands for all backends.
    backend: Option<&'a str>,
}

struct Row<'a> {
    title: String,
    machine: Machine<'a>,
    node: Option<&'a NodeStatus>,
}

pub(super) fn address(vip: &VirtualIpStatus) -> &str {
    vip.address.split('/').next().unwrap_or_default()
}

pub(super) fn machines(scene: &Scene<'_>) -> Html {
    let status = &scene.snapshot.status;
    let columns = columns(status);
    let rows = rows(status);
    let cells = rows.iter().flat_map(|row| {
        columns
            .iter()
            .map(move |column| row.servers_in(column).len())
    });
    let is_complete = cells.sum::<usize>() >= status.servers.len();
    let table = html! {
        section #machines.card {
            (heading(scene))
            table {
                thead { tr {
                    th scope="col" { "Machine" }
                    @if status.failover_only { th scope="col" { "Application" } }
                    @for column in &columns { th scope="col" { (column.title) } }
                    th.actions scope="col" { span.sr { "Actions" } }
                } }
                tbody { @for row in &rows { (row.render(scene, &columns)) } }
            }
            @if !is_complete { p { a href="/statistics" { "All " (status.servers.len()) " servers" } } }
            (nodes::notes(scene))
        }
    };
    scene.part("machines", table)
}

fn heading(scene: &Scene<'_>) -> Html {
    let snapshot = scene.snapshot;
    let status = &snapshot.status;
    let vips = &status.virtual_ips;
    let shown: Vec<&str> = vips.iter().take(ADDRESSES_MAX).map(address).collect();
    html! {
        div.head {
            @if vips.is_empty() { h2 { "Machines" } } @else {
                h2 {
                    span.quiet { "Virtual IP" @if vips.len() > 1 { "s" } } " " (shown.join(", "))
                    @if vips.len() > shown.len() { " and " (vips.len() - shown.len()) " more" }
                }
                (of_virtual_ips(status))
                @if !status.knows_owner() && !snapshot.last_owner.is_empty() {
                    span.quiet { "last known owner: " (snapshot.last_owner) }
                }
            }
            @if scene.allows(Access::Admin) { a.button.small href="/join" { "Add node" } }
        }
    }
}

/// A column for each backend. It has its service's name, unless several services share it.
fn columns(status: &StatusReply) -> Vec<Column<'_>> {
    let mut seen = BTreeSet::new();
    let names = status.servers.iter().map(|s| s.backend.as_str());
    let names: Vec<&str> = names.filter(|name| seen.insert(*name)).collect();
    if names.len() > COLUMNS_MAX {
        return vec![Column {
            title: "Servers".to_owned(),
            backend: None,
        }];
    }
    let mut columns = Vec::new();
    for name in names {
        let services: Vec<_> = status
            .frontends
            .iter()
            .filter(|f| backends(status, f).contains(&name))
            .collect();
        let program = status.backend_name(name);
        let service = match services[..] {
            [only] if only.backend == name => status.service_name(&only.name),
            _ => program,
        };
        // Problem cards and dialogs use the backend's name.
        let title = if service == program {
            program.to_owned()
        } else {
            format!("{service} ({program})")
        };
        columns.push(Column {
            title,
            backend: Some(name),
        });
    }
    columns
}

/// The nodes, and then the other machines.
fn rows(status: &StatusReply) -> Vec<Row<'_>> {
    let of_nodes = status.nodes.iter().filter_map(|node| {
        Some(Row {
            title: node.name.clone(),
            machine: Machine::find(status, &node.name)?,
            node: Some(node),
        })
    });
    let mut rows = Vec::from_iter(of_nodes);
    let mut listed: BTreeSet<String> = rows
        .iter()
        .flat_map(|row| &row.machine.servers)
        .map(|s| s.path())
        .collect();
    let mut others: Vec<_> = status
        .servers
        .iter()
        .filter(|s| !listed.contains(&s.path()))
        .collect();
    put_faults_first(&mut others, OTHER_MACHINES_MAX);
    for server in others {
        if rows.len() == status.nodes.len() + OTHER_MACHINES_MAX {
            break;
        }
        if !listed.contains(&server.path())
            && let Some(row) = Row::without_agent(status, server)
        {
            listed.extend(row.machine.servers.iter().map(|s| s.path()));
            rows.push(row);
        }
    }
    rows
}

/// Keeps the servers that need attention in a list that is cut after `shown_max`. A shorter list
/// stays in its order, so that no button moves when a server fails.
fn put_faults_first(servers: &mut [&ServerStatus], shown_max: usize) {
    if servers.len() > shown_max {
        servers.sort_by_key(|s| usability(s).works());
    }
}

impl<'a> Row<'a> {
    fn without_agent(status: &'a StatusReply, server: &ServerStatus) -> Option<Row<'a>> {
        let mut machine = Machine::find(status, &server.path())?;
        let title = if !server.node.is_empty() {
            // The node has not joined, so its servers have no address to be grouped by.
            machine.servers = status
                .servers
                .iter()
                .filter(|s| s.node == server.node)
                .collect();
            server.node.clone()
        } else if machine.servers.iter().all(|s| s.server == server.server) {
            server.server.clone()
        } else {
            machine.name.clone()
        };
        Some(Row {
            title,
            machine,
            node: None,
        })
    }

    fn servers_in(&self, column: &Column<'_>) -> Vec<&'a ServerStatus> {
        let mut servers = self.machine.servers.clone();
        servers.retain(|s| column.backend.is_none_or(|name| name == s.backend));
        put_faults_first(&mut servers, SERVERS_MAX);
        servers.truncate(SERVERS_MAX);
        servers
    }

    fn render(&self, scene: &Scene<'_>, columns: &[Column<'_>]) -> Html {
        let status = &scene.snapshot.status;
        let is_owner = self.machine.name == status.holder && !status.virtual_ips.is_empty();
        html! {
            tr.owner[is_owner] id={ "machine-" (self.machine.name) } {
                th scope="row" {
                    p {
                        @if let Some(node) = self.node { (node_link(&node.name)) (of_node(status, node)) } @else { (self.title) }
                        @if is_owner { span.tag { "VIP owner" } }
                    }
                    span.line.quiet {
                        (self.remarks().join(" · "))
                        @if is_owner && status.holder_since_ms > 0 {
                            " · " a href=(OWNER_HISTORY) title="Show the failovers" { "owner for " (age(status.holder_since_ms, scene.snapshot.now_ms)) }
                        }
                    }
                    (schedule::summary(status, &self.machine.name))
                }
                @if status.failover_only { td data-label="Application" data-node=(self.machine.name) {
                    @if let Some(own) = self.machine.application() { (application::entry(own, self.node.is_some_and(|node| node.restarting))) }
                } }
                @for column in columns { td.shared[column.backend.is_none()] data-label=(column.title) {
                    @for server in self.servers_in(column) { (entry(scene, server, &self.caption(status, column, server))) }
                } }
                td.actions { (self.actions(scene)) }
            }
        }
    }

    fn awaits_its_node(&self) -> bool {
        self.node.is_none() && self.machine.servers.iter().any(|s| !s.node.is_empty())
    }

    fn remarks(&self) -> Vec<String> {
        let mut remarks = Vec::new();
        if let Some(node) = self.node {
            let socket = node.address.parse::<SocketAddr>();
            remarks.push(socket.map_or_else(|_| node.address.clone(), |at| at.ip().to_string()));
            remarks.extend((!node.version.is_empty()).then(|| format!("agent {}", node.version)));
            remarks.extend((!node.voter).then(|| "learner".to_owned()));
            remarks.extend((node.role == "witness").then(|| node.role.clone()));
        } else if self.awaits_its_node() {
            remarks.push("has not joined".to_owned());
        } else {
            remarks.extend(self.machine.servers.first().map(|s| s.host.clone()));
            remarks.push("not a node".to_owned());
        }
        remarks.retain(|remark| !remark.is_empty() && *remark != self.title);
        remarks
    }

    /// Names a server as far as its row and its column do not.
    fn caption(&self, status: &StatusReply, column: &Column<'_>, server: &ServerStatus) -> String {
        let backend = column
            .backend
            .is_none()
            .then(|| status.backend_name(&server.backend));
        let own = Some(status.server_name(server)).filter(|name| *name != self.title);
        Vec::from_iter(backend.into_iter().chain(own)).join(": ")
    }

    fn actions(&self, scene: &Scene<'_>) -> Html {
        let machine = &self.machine;
        let is_out = machine.is_out();
        let status = &scene.snapshot.status;
        let is_emptying = is_out && machine.is_draining();
        let is_patching = is_emptying && windows_of(status, &machine.name).is_empty();
        let can_patch = !self.awaits_its_node() && !is_patching && can_patch(status, machine);
        let may_change = scene.allows(Access::Operator);
        // A machine that is being patched or is rebooting is expected back.
        let replaceable = self.node.filter(|node| !is_out && !node.restarting);
        html! {
            p.buttons {
                @if is_emptying { a href={ "/patch/" (encoded(&machine.name)) } { "Progress" } }
                @if may_change && can_patch { (button("Patch", "patch", &machine.name, "small")) }
                @if may_change && is_out { (button("Return", "return", &machine.name, "small go")) }
                @if let Some(node) = replaceable { (nodes::replace_button(scene, &node.name, "small")) }
            }
        }
    }
}
