//! `[[mesh]]`: connectivity checks between the nodes that have a label.

use crate::problems::Checker;
use crate::units::ConfigDuration;
use ha_core::base::time::format_duration;
use ha_core::model::Mesh;
use serde::Deserialize;
use std::time::Duration;
use toml::Spanned;

pub const MESHES_MAX: usize = 32;
/// Each node repeatedly probes every port on every other node.
const PORTS_MAX: usize = 16;
/// The total in all meshes: each lease response lists the ports that a node cannot reach.
pub(crate) const MESH_PORTS_MAX: usize = 64;
/// The upper limit of [`Mesh::within`], because every connection is probed every 10 s.
const WITHIN_LIMIT: Duration = Duration::from_secs(2);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawMesh {
    /// Unique name.
    pub name: Spanned<String>,
    /// Label of the nodes to check.
    label: Spanned<String>,
    /// Up to 16 TCP ports at each node's `address`, and 64 in all checks together.
    ports: Spanned<RawMeshPorts>,
    /// Connection timeout, 1ms to 2s. Use the longest round trip that the application tolerates.
    /// Default: `"2s"`.
    within: Option<Spanned<ConfigDuration>>,
}

impl RawMesh {
    /// The number of ports in the file.
    pub(crate) fn ports(&self) -> usize {
        match self.ports.get_ref() {
            RawMeshPorts::One(_) => 1,
            RawMeshPorts::Several(ports) => ports.len(),
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a port or a list of ports such as [7200, 6000]"
)]
enum RawMeshPorts {
    One(u16),
    Several(Vec<u16>),
}

pub(crate) fn parse(checker: &mut Checker<'_>, raw: &RawMesh) -> Mesh {
    let mut ports = match raw.ports.get_ref() {
        RawMeshPorts::One(port) => vec![*port],
        RawMeshPorts::Several(ports) => ports.clone(),
    };
    ports.sort_unstable();
    ports.dedup();
    let at = raw.ports.span().start;
    if ports.first().is_none_or(|first| *first == 0) || ports.len() > PORTS_MAX {
        let remedy = format!("write 1 to {PORTS_MAX} ports between 1 and 65535");
        checker.problem(at, "mesh.ports", format!("{ports:?}"), remedy);
    }
    let within = raw
        .within
        .as_ref()
        .map_or(Mesh::default().within, |w| w.get_ref().0);
    if let Some(found) = &raw.within
        && (within < Duration::from_millis(1) || within > WITHIN_LIMIT)
    {
        let at = found.span().start;
        let remedy = "use \"1ms\" to \"2s\"";
        checker.problem(at, "mesh.within", format_duration(within), remedy);
    }
    Mesh {
        name: raw.name.get_ref().clone(),
        label: checker.name("mesh.label", &raw.label),
        ports,
        within,
    }
}
