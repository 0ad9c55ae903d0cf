//! Shows the record of the cut jobs: to a reader of the connection history, and in an alert.

use ha_connection_history::JournalFilter;
use ha_core::base::time::Timestamp;
use ha_core::base::units::bytes;
use ha_core::state::Facts;
use ha_core::state::cut_jobs::CutJob;
use ha_proto::control as pb;

/// An alert names this many clients.
const NAMED_MAX: usize = 20;

/// The jobs that match a search, newest first.
pub(crate) fn search(facts: &Facts, wanted: &JournalFilter, now: Timestamp) -> Vec<pb::CutJob> {
    let mut found = Vec::new();
    for job in facts.cut_jobs.kept.iter().rev() {
        let has_client = job.client.is_some() && !facts.has_expired_client(job, now);
        let is_client = wanted
            .clients
            .is_none_or(|clients| has_client && job.is_of(clients));
        let is_server = wanted
            .server
            .as_ref()
            .is_none_or(|path| match path.strip_suffix('*') {
                Some(backend) => job.server.starts_with(backend),
                None => job.server == *path,
            });
        let is_in_time =
            job.at >= wanted.since && wanted.until.is_none_or(|until| job.id.started <= until);
        if is_client && is_server && is_in_time {
            found.push(pb::CutJob {
                client: job
                    .client
                    .filter(|_| has_client)
                    .map(|c| c.to_string())
                    .unwrap_or_default(),
                frontend: job.frontend.clone(),
                port: job.port.into(),
                server: job.server.clone(),
                node: job.node.clone(),
                began_ms: job.id.started.0,
                at_ms: job.at.0,
                bytes: job.bytes,
                cause: job.cause.word().to_owned(),
                why: job.cause.describe(job.place()),
            });
        }
    }
    found
}

/// The sentence that an alert adds to the event with this number. `None` if no address is recorded.
pub(crate) fn name_clients(facts: &Facts, event: u64) -> Option<String> {
    let named = Vec::from_iter(facts.cut_jobs.of_event(event).filter_map(describe));
    let first = named.get(..NAMED_MAX).unwrap_or(&named).join("; ");
    match named.len() {
        0 => None,
        1..=NAMED_MAX => Some(format!("These clients must send again: {first}")),
        all => Some(format!(
            "These clients must send again: {first}; `ha-cli history --cut` lists the other {}",
            all - NAMED_MAX
        )),
    }
}

fn describe(job: &CutJob) -> Option<String> {
    let (client, size) = (job.client?, bytes(job.bytes));
    Some(format!(
        "{client} ({size} to {}, port {})",
        job.frontend, job.port
    ))
}
