//! Keeps the announcement of a [shutdown](crate::shutdown), and counts the jobs that it waits for.

use super::Consensus;
use super::carry_over::blocking;
use super::types::Runtime;
use crate::environment::{Call, CallTarget, SelfCheck};
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::base::version::CURRENT;
use ha_core::control::tickle::ClientConnection;
use ha_core::routing::jobs::{JobCount, JobQuery};
use ha_core::state::placement;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

/// A machine takes clients again if no shutdown follows its announcement within this time.
const EXPIRES_AFTER: Duration = Duration::from_secs(600);
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Shutdown {
    machine: OnceLock<Arc<dyn SelfCheck>>,
    pub announced: Mutex<Option<Announcement>>,
    pub at_stop: OnceLock<OpenJobs>,
}

#[derive(Clone)]
pub(crate) struct Announcement {
    pub at: Instant,
    pub deadline: Instant,
    pub open: Option<OpenJobs>,
}

/// Identifies the sessions that were open at one time.
#[derive(Clone)]
pub(crate) struct OpenJobs {
    pub at: Instant,
    local: Arc<BTreeSet<ClientConnection>>,
}

impl<R: Runtime> Consensus<R> {
    pub(crate) fn attach_machine(&self, machine: Arc<dyn SelfCheck>) {
        self.shutdown.machine.get_or_init(|| machine);
    }

    /// The flag for this node's report.
    pub(crate) fn is_shutting_down(&self) -> bool {
        let announced = lock(&self.shutdown.announced);
        announced
            .as_ref()
            .is_some_and(|a| self.env.clock.now() < a.at + EXPIRES_AFTER)
    }

    pub fn cancel_shutdown(&self) {
        *lock(&self.shutdown.announced) = None;
    }

    async fn read_machine<T: Default + Send + 'static>(
        &self,
        read: impl FnOnce(&dyn SelfCheck) -> T + Send + 'static,
    ) -> T {
        let Some(machine) = self.shutdown.machine.get().cloned() else {
            return T::default();
        };
        blocking(&self.env, move || read(&*machine))
            .await
            .unwrap_or_default()
    }

    async fn local_connections(&self) -> BTreeMap<ClientConnection, bool> {
        let facts = self.facts();
        self.read_machine(move |machine| machine.local_connections(&facts))
            .await
    }

    pub(crate) async fn open_jobs(&self) -> OpenJobs {
        OpenJobs {
            at: self.env.clock.now(),
            local: Arc::new(self.local_connections().await.into_keys().collect()),
        }
    }

    pub(crate) async fn has_local_jobs(&self, open: &OpenJobs) -> bool {
        if open.local.is_empty() {
            return false;
        }
        let mut connections = self.local_connections().await.into_iter();
        connections.any(|(connection, is_job)| is_job && open.local.contains(&connection))
    }

    pub(crate) async fn has_proxied_jobs(&self, open: &OpenJobs) -> bool {
        let min_age = self.env.clock.now() - open.at;
        self.read_machine(move |machine| !machine.jobs(min_age).is_empty())
            .await
    }

    /// `None` if the node does not answer.
    pub(crate) async fn ask_for_jobs(&self, node: NodeId, open: &OpenJobs) -> Option<u64> {
        let min_age = self.env.clock.now() - open.at;
        let body = ha_format::encode(CURRENT.min, &JobQuery { min_age }).ok()?;
        let at = self.address_of(node)?;
        let call = self
            .env
            .peers
            .call(CallTarget { node, at }, Call::Jobs, body, QUERY_TIMEOUT);
        let count: JobCount = ha_format::decode(CURRENT, &call.await.ok()?).ok()?;
        Some(count.jobs)
    }

    /// Handles [`Call::Jobs`].
    pub(super) async fn answer_job_query(&self, from: NodeId, body: &[u8]) -> io::Result<Vec<u8>> {
        let query: JobQuery = ha_format::decode(CURRENT, body)?;
        let facts = self.facts();
        let count = move |machine: &dyn SelfCheck| {
            let servers = machine.jobs(query.min_age).into_iter().flatten();
            let places = servers.filter_map(|id| placement::of(&facts, id));
            places.filter(|place| facts.hosts(from, place)).count() as u64
        };
        let jobs = self.read_machine(count).await;
        Ok(ha_format::encode(CURRENT.min, &JobCount { jobs })?)
    }
}
