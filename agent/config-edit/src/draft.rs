//! A configuration while it is being edited.

use crate::form::{Field, Input, Place, Result, one_of};
use crate::tree;
use ha_core::model::{Backend, ClusterConfig, Role};
use std::collections::BTreeSet;
use toml_edit::{DocumentMut, Item};

/// What an edit needs to know about the running cluster.
#[derive(Clone, Debug, Default)]
pub struct Members {
    /// The nodes that can run servers.
    pub(crate) nodes: Vec<String>,
    pub(crate) servers: Vec<[String; 3]>,
    pub(crate) labels: BTreeSet<String>,
}

impl Members {
    /// Takes the name and role of each node, and the backend, name and node of each server,
    /// including the servers that labels create.
    pub fn new(
        nodes: impl Iterator<Item = (String, String)>,
        servers: impl Iterator<Item = [String; 3]>,
    ) -> Members {
        let nodes = nodes.filter(|(_, role)| Role::from_word(role) != Some(Role::Witness));
        let mut nodes: Vec<String> = nodes.map(|(name, _)| name).collect();
        nodes.sort();
        Members {
            nodes,
            servers: servers.collect(),
            ..Members::default()
        }
    }

    /// Adds the nodes' labels, which a form then offers.
    #[must_use]
    pub fn with_labels(mut self, labels: Vec<String>) -> Members {
        self.labels.extend(labels);
        self
    }
}

pub(crate) struct Draft<'a> {
    pub document: DocumentMut,
    /// The configuration before the edit.
    pub config: ClusterConfig,
    pub members: &'a Members,
    /// The consequences that the user did not ask for.
    pub notes: Vec<String>,
}

impl Draft<'_> {
    /// The index of the top-level `[[table]]` with this name. `noun` is the user's word for it.
    pub fn find(&self, table: &str, noun: &str, name: &str) -> Result<usize> {
        let names = names(self.document.as_item(), table);
        names.iter().position(|n| n == name).ok_or_else(|| {
            let known = one_of(names.iter().map(String::as_str));
            Place::Target.error(format!("unknown {noun} {name:?}: {known}"))
        })
    }

    pub fn users_of_table(&self, table: &str) -> impl Iterator<Item = &Backend> {
        let all = self.config.backends.iter();
        all.filter(move |b| b.persistence.as_ref().is_some_and(|p| p.table == table))
    }

    pub fn backend(&self, name: &str) -> Result<usize> {
        self.find("backend", "backend", name)
    }
}

pub(crate) fn names(parent: &Item, table: &str) -> Vec<String> {
    tree::list(parent, table)
        .map(|t| tree::text(t, "name"))
        .collect()
}

pub(crate) fn name_field(keys: &'static [&'static str]) -> Field {
    Field::new("name", "Name", Input::Name)
        .required(true)
        .keys(keys)
}

pub(crate) fn named_table(name: &str) -> Item {
    let mut table = toml_edit::table();
    tree::set(&mut table, "name", Some(name.into()));
    table
}
