//! Converts `cluster.toml` to haproxy.cfg.
//!
//! The output is imported again and compared with the original. Each key that does not survive the
//! round trip is added as a `#@` annotation, so nothing is lost, including keys of later versions.
//! What HAProxy does differently is reported as a [`Difference`].

mod annotations;
mod backend;
mod check;
mod compare;
mod difference;
mod frontend;
mod health;
mod probe;
mod routing;
mod servers;
mod stick;
mod writer;

pub(crate) use annotations::apply_unset;
pub use difference::Difference;
pub use servers::ActiveServer;

use crate::draft::ClusterDraft;
use crate::value::{Table, TableExt as _};
use annotations::Annotations;
use difference::Differences;
use ha_core::model::{ClusterConfig, FrontendIndex};
use health::Tracking;
use servers::Servers;
use std::collections::BTreeMap;
use stick::StickTables;
use writer::Lines;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportResult {
    pub haproxy: String,
    /// Servers whose address is unknown, as `backend/server`.
    pub unresolved: Vec<String>,
    /// The settings in `differences` by object, such as `frontend print: log, names`.
    pub annotated: Vec<String>,
    pub differences: Vec<Difference>,
}

#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error("the configuration is not valid TOML: {0}")]
    Syntax(String),
    #[error("this release cannot read the configuration: {0}")]
    Invalid(ha_config::Problems),
}

/// What the sections of the exported file are written from.
struct ExportContext<'a> {
    /// The configuration as it is spelt.
    draft: &'a ClusterDraft,
    /// The configuration as the agent understands it.
    config: &'a ClusterConfig,
    frontends: &'a FrontendIndex,
    /// Each server's table in `draft`, by backend name and server name.
    written: BTreeMap<(&'a str, &'a str), &'a Table>,
    servers: &'a Servers<'a>,
    sticky: StickTables<'a>,
    tracking: Tracking,
    annotations: Annotations,
}

/// Exports a cluster configuration. `active` supplies the servers that run on nodes.
///
/// # Errors
/// `cluster` is not a valid configuration.
pub fn export(cluster: &str, active: &[ActiveServer]) -> Result<ExportResult, ExportError> {
    let draft =
        ClusterDraft::read(&ha_config::with_current_keys(cluster)).map_err(ExportError::Syntax)?;
    let config = ha_config::parse_cluster("cluster.toml", cluster)
        .map_err(ExportError::Invalid)?
        .config;
    let frontends = FrontendIndex::new(&config);
    let servers = Servers::new(&config, &frontends, active);
    let written = draft.backends.iter().flat_map(|backend| {
        let servers = backend.servers.iter();
        servers.filter_map(|s| Some(((backend.keys.text("name")?, s.text("name")?), s)))
    });
    let mut context = ExportContext {
        draft: &draft,
        config: &config,
        frontends: &frontends,
        written: written.collect(),
        servers: &servers,
        sticky: StickTables::new(&config, &servers),
        tracking: Tracking::default(),
        annotations: Annotations::of_names(&draft),
    };
    context.tracking = Tracking::of(&context);
    let plain = context.sections(&mut Differences::default());
    context.annotations.add_lost_keys(&draft, &plain.text());
    let mut differences = Differences::of_settings(&draft);
    let unmarked = context.sections(&mut differences).text();
    let (mut sections, restored) = annotations::mark_refused_lines(unmarked.clone());
    if !annotations::is_complete(&draft, &restored) {
        // Without the marks, import refuses what it would lose.
        sections = unmarked;
        let effect = "`ha-cli import` cannot restore this file, so also keep the output of `ha-cli config show`";
        differences.add(Differences::CLUSTER, "cluster", effect);
    }
    let annotated = differences.by_object();
    let differences = differences.into_list();

    let mut lines = Lines::default();
    lines.comment(&format!(
        "Cluster {:?}, exported by `ha-cli export --haproxy`.",
        config.name
    ));
    lines.comment(
        "HAProxy does not add or move the virtual IPs. Add them to its host, or use keepalived.",
    );
    lines.comment(
        "`ha-cli import` restores cluster.toml with the comments that start with #@ and #=.",
    );
    for difference in &differences {
        lines.comment(&format!("Differs: {difference}"));
    }
    Ok(ExportResult {
        haproxy: lines.text() + &sections,
        unresolved: servers.unresolved(),
        annotated,
        differences,
    })
}

impl ExportContext<'_> {
    fn sections(&self, differences: &mut Differences) -> Lines {
        let (draft, mut lines) = (self.draft, Lines::default());
        lines.head("global");
        lines.annotation(&draft.top);
        for (key, tables) in [("virtual_ip", &draft.virtual_ips), ("group", &draft.groups)] {
            if !tables.is_empty() {
                lines.annotation(&Table::of(key, tables.clone()));
            }
        }
        self.limit_tables(&mut lines);
        self.sticky.sections(&mut lines);
        for frontend in &draft.frontends {
            self.frontend(frontend, &mut lines, differences);
        }
        self.idle_listener(&mut lines, differences);
        for backend in &self.config.backends {
            self.backend(backend, &mut lines, differences);
        }
        lines
    }

    /// An abstract socket, which needs no port or file. Its name is limited to 107 bytes.
    fn local_socket(&self, purpose: &str) -> String {
        let sum = crate::marks::checksum(&format!("{}/{purpose}", self.config.name));
        format!("abns@ha-export-{sum:016x}")
    }
}
