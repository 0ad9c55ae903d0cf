//! The connectivity matrix, with source nodes in rows and destination nodes in columns.

use crate::snapshot::Snapshot;
use ha_proto::control::{MeshStatus, MeshWay};
use maud::{Html, html};

/// Renders the folded section, which is hidden if no connectivity check has results.
pub(super) fn meshes(snapshot: &Snapshot) -> Html {
    let all = snapshot.status.meshes.iter();
    let meshes: Vec<_> = all.filter(|mesh| mesh.nodes.len() > 1).collect();
    let mut ways = meshes.iter().flat_map(|mesh| &mesh.ways);
    let has_fault = ways.any(|way| !way.broken.is_empty());
    html! {
        details #mesh .fold open[has_fault] hidden[meshes.is_empty() || snapshot.is_stale()] {
            summary { "Node connectivity" }
            @for mesh in meshes { (matrix(mesh)) }
        }
    }
}

fn matrix(mesh: &MeshStatus) -> Html {
    let ports: Vec<String> = mesh.ports.iter().map(u32::to_string).collect();
    let name = format!("{}, port {}", mesh.name, ports.join(", "));
    html! {
        section.scroll tabindex="0" aria-label={ "Connectivity check " (mesh.name) } {
            p.quiet { (name) }
            table.plain.stack {
                thead { tr {
                    th scope="col" { "From" }
                    @for to in &mesh.nodes { th scope="col" { "to " (to) } }
                } }
                tbody { @for from in &mesh.nodes { tr {
                    th scope="row" { (from) }
                    @for to in &mesh.nodes { td data-label={ "to " (to) } { (way(mesh.ways.iter().find(|w| w.from == *from && w.to == *to))) } }
                } } }
            }
        }
    }
}

fn way(way: Option<&MeshWay>) -> Html {
    html! {
        @match way {
            None => {}
            Some(way) if !way.broken.is_empty() => strong.bad { (way.broken.join("; ")) }
            Some(way) if way.heard => "OK"
            Some(_) => span.warning { "no data" }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_shows_ok_the_error_or_no_data() {
        let node = |name: &str| name.to_owned();
        let between = |heard, broken: &[&str]| MeshWay {
            from: node("a"),
            to: node("b"),
            heard,
            broken: broken.iter().map(|b| node(b)).collect(),
        };
        for (found, words) in [
            (between(true, &[]), ">OK</td>"),
            (
                between(true, &["7200: refused"]),
                "<strong class=\"bad\">7200: refused</strong>",
            ),
            (between(false, &[]), "no data"),
        ] {
            let mesh = MeshStatus {
                nodes: vec![node("a"), node("b")],
                ports: vec![7200],
                ways: vec![found],
                ..MeshStatus::default()
            };
            let shown = matrix(&mesh).into_string();
            assert!(shown.contains(words), "{shown}");
        }
    }
}
