//! Tests the edits by example, and at random on the profiles and the manual's configurations.

#![allow(clippy::unwrap_used)]

mod backup;
mod comments;
mod directory;
mod examples;
mod random;

use ha_config_edit::{EditError, Edited, Job, Members};
use ha_core::model::ClusterConfig;

const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];

#[track_caller]
fn config(text: &str) -> ClusterConfig {
    ha_config::parse_cluster("c", text).expect(text).config
}

/// Three nodes that have every label.
fn members(text: &str) -> Members {
    let mut servers = Vec::new();
    for backend in config(text).backends {
        for server in backend.servers.iter().filter(|s| s.label.is_some()) {
            servers.extend(NODES.map(|n| {
                [
                    backend.name.clone(),
                    format!("{}-{n}", server.name),
                    n.into(),
                ]
            }));
        }
    }
    Members::new(
        NODES.into_iter().map(|n| (n.into(), "server".into())),
        servers.into_iter(),
    )
}

fn edit(text: &str, job: &Job, values: &[(&str, &str)]) -> Result<Edited, Vec<EditError>> {
    let values = values
        .iter()
        .map(|(name, value)| (name.to_string(), value.to_string()));
    job.edit(text, &members(text), &values.collect(), 7)
}

fn add_server(backend: &str) -> Job {
    Job::AddServer {
        backend: backend.into(),
    }
}

fn change_server(backend: &str, name: &str) -> Job {
    Job::ChangeServer {
        backend: backend.into(),
        name: name.into(),
    }
}

fn remove_server(backend: &str, name: &str) -> Job {
    Job::RemoveServer {
        backend: backend.into(),
        name: name.into(),
    }
}

fn check(backend: &str) -> Job {
    Job::ChangeCheck {
        backend: backend.into(),
        server: None,
    }
}

fn add_service(profile: &str) -> Job {
    Job::AddService {
        profile: profile.into(),
    }
}
