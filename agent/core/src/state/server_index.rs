//! Finds a server in the configuration by its id, without a linear search.

use super::Facts;
use crate::base::id::ServerId;
use crate::model::ClusterConfig;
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
}

impl ServerIndex {
    fn get(&self) -> Option<Arc<Index>> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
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
        let is_current = |index: &Arc<Index>| {
            Arc::ptr_eq(&index.config, &self.config) && Arc::ptr_eq(&index.ids, &self.server_ids)
        };
        let index = self.server_index.get().filter(is_current);
        index
            .unwrap_or_else(|| self.build_index())
            .positions
            .get(&id)
            .copied()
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
        });
        let cache = self.server_index.0.lock();
        *cache.unwrap_or_else(PoisonError::into_inner) = Some(index.clone());
        index
    }
}
