//! The pages that show the cluster's state. A page and its live updates use the same rendering.

use crate::Client;
use crate::form::{Form, encoded};
use crate::host::Host;
use crate::snapshot::{self, events};
use crate::traffic_samples::{History, Range, Subject};
use crate::view::{self, Filter, Graphs, Scene, Summary};
use ha_admin_client::names::Names;
use ha_config::time_text::TimeZone;
use ha_core::base::sync::lock;
use ha_core::base::text::printable;
use ha_core::state::trust::Access;
use ha_proto::control::SessionsRequest;
use maud::Html;
use std::sync::{Arc, Mutex};
use tonic::Status;

/// The number of sessions on a server's page.
const SESSIONS: u32 = 100;
/// The number of events on a server's or node's page.
const EVENTS: u32 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScreenKind {
    Services,
    Statistics,
    Node,
    Server,
}

/// The values of the parameter `page` of `/live`, in the order of [`ScreenKind`].
const KINDS: [(ScreenKind, &str); 4] = [
    (ScreenKind::Services, "services"),
    (ScreenKind::Statistics, "statistics"),
    (ScreenKind::Node, "node"),
    (ScreenKind::Server, "server"),
];

/// One user's access to the data of the screens.
pub struct Source {
    pub client: Client,
    /// Decides which buttons are shown.
    pub role: Access,
    pub host: Arc<dyn Host>,
    pub history: Arc<Mutex<History>>,
}

pub struct Screen {
    kind: ScreenKind,
    /// The node, or `BACKEND/SERVER`.
    name: String,
    filter: Filter,
    /// `None` lets the range follow the data.
    range: Option<Range>,
    /// The browser's time zone, which the script adds to the URL of the live updates.
    zone: TimeZone,
}

pub struct Rendered {
    pub title: String,
    pub main: Html,
    pub summary: Summary,
    /// The fragments of `main` that can change, by element id.
    pub parts: Vec<(String, String)>,
}

impl Screen {
    pub fn new(kind: ScreenKind, name: String, query: &Form) -> Screen {
        let range = Range::ALL
            .into_iter()
            .find(|r| r.word() == query.get("range"));
        Screen {
            kind,
            name,
            filter: Filter::of(query),
            range,
            zone: ha_config::zone::named(query.get("zone")).unwrap_or(TimeZone::UTC),
        }
    }

    /// Reads the query of [`Screen::live_url`].
    pub fn from_live_query(query: &Form) -> Screen {
        let found = KINDS.iter().find(|(_, word)| *word == query.get("page"));
        let kind = found.map_or(ScreenKind::Services, |(kind, _)| *kind);
        Screen::new(kind, query.get("name").to_owned(), query)
    }

    pub fn live_url(&self) -> String {
        let (page, name) = (KINDS[self.kind as usize].1, encoded(&self.name));
        let (filter, range) = (self.filter.query(), self.range.map_or("", Range::word));
        format!("/live{filter}&page={page}&name={name}&range={range}")
    }

    pub async fn render(&self, source: &Source) -> Result<Rendered, Status> {
        let (mut client, name) = (source.client.clone(), self.name.as_str());
        let mut snapshot = snapshot::fetch(&client, source.host.wall().0).await?;
        if self.kind == ScreenKind::Services {
            snapshot.add_outages(&mut client, &self.zone).await;
            snapshot.add_actions(&client, source.role).await;
        }
        let (mut recent, mut sessions) = (Vec::new(), None);
        if matches!(self.kind, ScreenKind::Node | ScreenKind::Server) {
            recent = events(&client, 0, name, EVENTS).await?;
        }
        if self.kind == ScreenKind::Server && !snapshot.is_stale() {
            let request = SessionsRequest {
                server: name.to_owned(),
                limit: SESSIONS,
                ..SessionsRequest::default()
            };
            // The rest of the page is useful without the list.
            sessions = client
                .sessions(request)
                .await
                .ok()
                .map(tonic::Response::into_inner);
        }
        let graphs = |subject, has_direct| {
            let history = lock(&source.history);
            let (range, points) = Graphs::fit(&history, subject, self.range, source.host.now());
            Graphs {
                points,
                range,
                now_ms: snapshot.now_ms,
                has_direct,
            }
        };
        let unknown =
            |what| Status::not_found(format!("{what} {} does not exist.", printable(name)));
        let (status, scene) = (&snapshot.status, Scene::new(&snapshot, source.role));
        let names;
        let (title, main) = match self.kind {
            ScreenKind::Services => (status.cluster.as_str(), view::services(&scene)),
            ScreenKind::Statistics => {
                let graphs = graphs(Subject::Cluster, status.has_direct_frontend());
                (
                    "Statistics",
                    view::statistics(&scene, &self.filter, &graphs),
                )
            }
            ScreenKind::Node => {
                let node = status.nodes.iter().find(|n| n.name == name);
                let node = node.ok_or_else(|| unknown("Node"))?;
                (name, view::node(&scene, node, &recent))
            }
            ScreenKind::Server => {
                let server = status.servers.iter().find(|s| s.path() == name);
                let server = server.ok_or_else(|| unknown("Server"))?;
                let graphs = graphs(Subject::Server(server.id), server.direct.is_some());
                names = Names::of(status);
                (
                    names.server(name),
                    view::server(&scene, server, &graphs, sessions.as_ref(), &recent),
                )
            }
        };
        Ok(Rendered {
            title: title.to_owned(),
            summary: Summary::of(status, snapshot.now_ms),
            main,
            parts: scene.into_parts(),
        })
    }
}
