//! Finds a server in the configuration by its id, and the frontends of a backend, without
//! a linear search.

use super::Facts;
use crate::base::id::ServerId;
use crate::base::sync::lock;
use crate::model::{ClusterConfig, Frontend, FrontendIndex};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// A cache that is no part of the state: it is neither stored nor compared.
#[derive(Debug, Default)]
pub struct ServerIndex(Mutex<Option<Arc<Index>>>);

#[derive(Debug)]
struct Index {
    /// What the index was built from. Neither can change while it is shared.
    config: Arc<ClusterConfig>,
    ids: Arc<BTreeMap<(String, String), ServerId>>,
    positions: BTreeMap<ServerId, (usize, usize)>,
    frontends: FrontendIndex,
}

impl ServerIndex {
    fn get(&self) -> Option<Arc<Index>> {
        lock(&self.0).clone()
    }
}

impl Clone for ServerIndex {
    fn clone(&self) -> Self {
        ServerIndex(Mutex::new(self.get()))
    }
}

impl PartialEq for ServerIndex {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for ServerIndex {}

impl Facts {
    /// The index of the server's backend in the configuration, and its own in that backend.
    pub(super) fn position(&self, id: ServerId) -> Option<(usize, usize)> {
        self.index().positions.get(&id).copied()
    }

    /// [`ClusterConfig::frontends_of`] for callers that visit every backend.
    pub fn frontends_of(&self, backend: &str) -> Vec<&Frontend> {
        self.index().frontends.of(&self.config, backend)
    }

    /// Builds the index now, so that the first reader does not have to.
    pub fn prepare_index(&self) {
        self.index();
    }

    fn index(&self) -> Arc<Index> {
        let is_current = |index: &Arc<Index>| {
            Arc::ptr_eq(&index.config, &self.config) && Arc::ptr_eq(&index.ids, &self.server_ids)
        };
        let index = self.server_index.get().filter(is_current);
        index.unwrap_or_else(|| self.build_index())
    }

    fn build_index(&self) -> Arc<Index> {
        let mut positions = BTreeMap::new();
        for (b, backend) in self.config.backends.iter().enumerate() {
            for (s, server) in backend.servers.iter().enumerate() {
                positions.extend(
                    self.server_id(&backend.name, &server.name)
                        .map(|id| (id, (b, s))),
                );
            }
        }
        let index = Arc::new(Index {
            config: self.config.clone(),
            ids: self.server_ids.clone(),
            positions,
            frontends: FrontendIndex::new(&self.config),
        });
        let cache = self.server_index.0.lock();
        *cache.unwrap_or_else(PoisonError::into_inner) = Some(index.clone());
        index
    }
}
