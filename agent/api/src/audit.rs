//! Writes committed events to this node's audit log, and streams the log to clients.

pub(crate) mod log;

use crate::audit::log::{AuditLog, AuditWriter};
use crate::context::Context;
use crate::error::RequestError;
use crate::events::describe_event;
use ha_core::base::id::NodeId;
use ha_core::state::Facts;
use ha_core::state::events::Wording;
use ha_core::state::events::filter::is_audited;
use ha_proto::control as pb;
use ha_trust::audit::AuditEntry;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;

/// Bytes per streamed message.
const CHUNK: usize = 64 << 10;
/// Poll interval for new events.
pub(crate) const EVERY: Duration = Duration::from_millis(500);
/// Delay after a disk error.
const AGAIN: Duration = Duration::from_secs(30);

/// The audit log, in chunks that may end in the middle of a line.
pub(crate) type AuditLogStream =
    Pin<Box<dyn Stream<Item = Result<pb::AuditPiece, RequestError>> + Send>>;

/// Serves this node's audit log.
pub(crate) struct AuditService {
    cx: Arc<Context>,
    pub(crate) log: Arc<AuditLog>,
}

impl AuditService {
    pub(crate) fn new(cx: Arc<Context>, log: Arc<AuditLog>) -> Self {
        AuditService { cx, log }
    }

    /// Streams the head of the log, then all its lines, oldest first.
    pub fn stream(&self) -> AuditLogStream {
        let log = self.log.clone();
        let (send, receive) = mpsc::channel(4);
        let name = self.cx.member.name.clone();
        let reading = async move {
            let Ok(_place) = log.readers.acquire().await else {
                return;
            };
            let end = log.end();
            let head = pb::AuditPiece {
                node: name,
                lines: end.lines,
                hash: end.last.to_string(),
                text: Vec::new(),
            };
            if send.send(Ok(head)).await.is_ok()
                && let Err(error) = pieces(&log, &send).await
            {
                let refused = RequestError::internal(format!("cannot read the audit log: {error}"));
                send.send(Err(refused)).await.ok();
            }
        };
        self.cx.env.tasks.spawn("audit", Box::pin(reading));
        Box::pin(ReceiverStream::new(receive))
    }
}

async fn pieces(
    log: &Arc<AuditLog>,
    send: &mpsc::Sender<Result<pb::AuditPiece, RequestError>>,
) -> io::Result<()> {
    let (found, of) = (log.clone(), log.clone());
    let files: Vec<PathBuf> = tokio::task::spawn_blocking(move || found.files()).await??;
    for file in files {
        let log = of.clone();
        let text = tokio::task::spawn_blocking(move || log.read(&file)).await??;
        for piece in text.chunks(CHUNK) {
            let piece = pb::AuditPiece {
                text: piece.to_vec(),
                ..pb::AuditPiece::default()
            };
            if send.send(Ok(piece)).await.is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Appends committed events to this node's audit log.
pub(crate) async fn append_events(cx: Arc<Context>, log: Arc<AuditLog>) {
    let clock = &cx.env.clock;
    loop {
        let facts = cx.consensus.facts();
        // The Raft log may still be replaying.
        if facts.cluster_id != NodeId::default() {
            if let Err(error) = follow_events(&cx, log.clone(), facts).await {
                tracing::error!(%error, "audit log not written; will retry");
            }
            clock.rest(AGAIN).await;
        }
        clock.rest(EVERY).await;
    }
}

async fn follow_events(cx: &Context, log: Arc<AuditLog>, mut facts: Arc<Facts>) -> io::Result<()> {
    let mut processed = None;
    loop {
        if processed != Some(facts.events.last_seq()) {
            let (log, facts) = (log.clone(), facts.clone());
            // Reopen each time, so that the files on disk are authoritative and none stays open.
            let writing = tokio::task::spawn_blocking(move || catch_up(&log, &facts));
            processed = Some(writing.await??);
        }
        cx.env.clock.rest(EVERY).await;
        facts = cx.consensus.facts();
    }
}

/// Appends new events, and returns the number of the last one processed.
fn catch_up(log: &AuditLog, facts: &Facts) -> io::Result<u64> {
    let mut writer = AuditWriter::open(log, facts)?;
    let (before, last) = (writer.processed(), facts.events.last_seq());
    if last <= before {
        return Ok(last);
    }
    let first = facts.events.kept().next().map_or(last, |e| e.seq);
    let missing = (before > 0 && first > before + 1).then(|| {
        format!(
            "events {} to {} are missing: they expired while this node was offline",
            before + 1,
            first - 1
        )
    });
    let new: Vec<_> = facts.events.after(before).collect();
    let wanted = new.iter().filter(|e| is_audited(&e.what));
    let texts: Vec<_> = wanted
        .map(|e| (e, describe_event(facts, &e.what, Wording::Audit)))
        .collect();
    let gap = missing.as_ref().map(|text| AuditEntry {
        event: first - 1,
        at: new.first().map_or_else(Default::default, |e| e.at),
        kind: "trail",
        by: "",
        text,
    });
    let lines = texts.iter().map(|(e, text)| AuditEntry {
        event: e.seq,
        at: e.at,
        kind: e.what.kind(),
        by: &e.by,
        text,
    });
    let lines: Vec<AuditEntry<'_>> = gap.into_iter().chain(lines).collect();
    writer.write(&lines, last)?;
    Ok(last)
}
