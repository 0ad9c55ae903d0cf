//! Logging to standard error, or to a file and the Event Log, through bounded queues with a thread
//! each.
//!
//! Without the queue, a stalled reader would block every thread that logs, including the lease
//! thread. If the queue is full, lines are dropped and their number is logged later.

use ha_connection_history::{RotatingFile, Rotation};
use ha_core::base::text::printable;
use ha_os::service::stderr_is_journal;
use ha_web::this_agent::RecordedLog;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;
use tracing::Level;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Format, Writer};
use tracing_subscriber::fmt::writer::MakeWriterExt as _;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;

/// The capacity of the queue.
const LINES_MAX: usize = 4096;
/// Dropped lines are reported with the next line, or after this much idle time.
const IDLE: Duration = Duration::from_millis(100);

/// The size in bytes at which the service's log file is rotated.
const FILE_MAX: u64 = 10 << 20;
const ROTATION: Rotation = Rotation::BestEffort(4);

/// The filter if `HA_LOG` is not set. Libraries warn once per bad connection, which would let any
/// client flood the log; the listener counts and reports those failures itself. After a failed
/// write, `raft_inner` would log each message for the stopped Raft, with all its entries.
const DEFAULT_FILTER: &str = "info,openraft=error,openraft::raft::raft_inner=off,sled=warn,h2=error,hyper=error,ldap3=off,rustls=error,rustls_platform_verifier=off";

/// The sending side of the queue. Cheap to clone.
#[derive(Clone)]
pub struct LogQueue {
    queue: SyncSender<LogMessage>,
    dropped: Arc<AtomicU64>,
}

enum LogMessage {
    Line(Vec<u8>),
    /// The writer drops the sender once all earlier lines are written.
    Flush(SyncSender<()>),
}

/// Installs the global logger, filtered by `HA_LOG`.
///
/// # Errors
/// The writer thread cannot be started.
pub fn init() -> io::Result<LogQueue> {
    let lines = LogQueue::to(RecordedLog(io::stderr()))?;
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter())
        .with_writer(lines.clone())
        .fmt_fields(EscapedFields)
        .with_target(false);
    if stderr_is_journal() {
        log.event_format(JournaldFormat).init();
    } else {
        // A Windows console prints escape sequences as text unless it is told otherwise.
        log.with_ansi(io::IsTerminal::is_terminal(&io::stderr()) && !ha_os::WINDOWS)
            .init();
    }
    Ok(lines)
}

/// Installs the global logger of the Windows service. All lines go to `file`, and warnings and
/// errors also to `event_log`, which may block.
///
/// # Errors
/// A writer thread cannot be started.
pub fn init_for_service(
    file: &Path,
    event_log: impl FnMut(Level, &str) + Send + 'static,
) -> io::Result<[LogQueue; 2]> {
    let (subscriber, queues) = service_subscriber(file, event_log)?;
    subscriber.init();
    Ok(queues)
}

fn service_subscriber(
    file: &Path,
    event_log: impl FnMut(Level, &str) + Send + 'static,
) -> io::Result<(
    impl tracing::Subscriber + Send + Sync + 'static,
    [LogQueue; 2],
)> {
    let file = RecordedLog(RotatingFile::new(file, FILE_MAX, ROTATION));
    let lines = LogQueue::named(file, "the log file was not written")?;
    let events = LogQueue::named(ByPriority(event_log), "the Event Log was not written")?;
    let to_file = tracing_subscriber::fmt::layer()
        .with_writer(lines.clone())
        .fmt_fields(EscapedFields)
        .with_target(false)
        .with_ansi(false);
    let to_event_log = tracing_subscriber::fmt::layer()
        .with_writer(events.clone().with_max_level(Level::WARN))
        .with_ansi(false)
        .fmt_fields(EscapedFields)
        .event_format(JournaldFormat);
    let registry = tracing_subscriber::registry().with(filter());
    Ok((registry.with(to_file).with(to_event_log), [lines, events]))
}

/// The default filter applies if `HA_LOG` is absent or invalid.
fn filter() -> EnvFilter {
    let filter =
        EnvFilter::try_from_env("HA_LOG").unwrap_or_else(|_| EnvFilter::new(DEFAULT_FILTER));
    // At level `trace`, the HTTP client would log webhook URLs, which contain secrets.
    let silenced = "ureq=off".parse().into_iter();
    silenced.fold(filter, EnvFilter::add_directive)
}

/// Passes on each line of [`JournaldFormat`] as a level and a text.
struct ByPriority<F>(F);

impl<F: FnMut(Level, &str)> Write for ByPriority<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(bytes);
        match line.trim_end().strip_prefix("<3>") {
            Some(text) => (self.0)(Level::ERROR, text),
            None => (self.0)(Level::WARN, line.trim_end().trim_start_matches("<4>")),
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl LogQueue {
    fn to(writer: impl Write + Send + 'static) -> io::Result<LogQueue> {
        LogQueue::named(writer, "standard error was not read")
    }

    /// `slow` explains dropped lines, followed by "fast enough".
    fn named(writer: impl Write + Send + 'static, slow: &'static str) -> io::Result<LogQueue> {
        let (queue, inbox) = sync_channel(LINES_MAX);
        let dropped = Arc::<AtomicU64>::default();
        let counted = dropped.clone();
        std::thread::Builder::new()
            .name("ha-stderr".to_owned())
            .spawn(move || write_all(&inbox, &counted, writer, slow))?;
        Ok(LogQueue { queue, dropped })
    }

    /// Waits at most `within` for the queued lines to be written.
    pub fn flush(&self, within: Duration) {
        let (done, written) = sync_channel(0);
        if self.queue.try_send(LogMessage::Flush(done)).is_ok() {
            // Nothing is ever sent: the writer signals by dropping the sender.
            written.recv_timeout(within).ok();
        }
    }
}

fn write_all(inbox: &Receiver<LogMessage>, dropped: &AtomicU64, mut to: impl Write, slow: &str) {
    loop {
        let message = match inbox.recv_timeout(IDLE) {
            Ok(message) => message,
            Err(RecvTimeoutError::Timeout) if dropped.load(Ordering::Relaxed) == 0 => {
                match inbox.recv() {
                    Ok(message) => message,
                    Err(_) => return,
                }
            }
            Err(RecvTimeoutError::Timeout) => LogMessage::Line(Vec::new()),
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let missing = dropped.swap(0, Ordering::Relaxed);
        if missing > 0 {
            // One write, because each write becomes one entry of the Event Log.
            let line = format!("{missing} log lines dropped: {slow} fast enough\n");
            to.write_all(line.as_bytes()).ok();
        }
        match message {
            // There is nowhere to report a write error.
            LogMessage::Line(line) => to.write_all(&line).unwrap_or(()),
            LogMessage::Flush(done) => drop(done),
        }
    }
}

/// Collects one line and queues it on drop.
pub struct LineBuffer<'a> {
    bytes: Vec<u8>,
    lines: &'a LogQueue,
}

impl<'a> MakeWriter<'a> for LogQueue {
    type Writer = LineBuffer<'a>;
    fn make_writer(&'a self) -> LineBuffer<'a> {
        LineBuffer {
            bytes: Vec::new(),
            lines: self,
        }
    }
}

impl Write for LineBuffer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for LineBuffer<'_> {
    fn drop(&mut self) {
        let line = LogMessage::Line(std::mem::take(&mut self.bytes));
        if self.lines.queue.try_send(line).is_err() {
            self.lines.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The default field format with control characters escaped, since fields can hold untrusted text.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut to: Writer<'w>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        to.write_str(&printable(&text))
    }
}

/// One line per event with a priority prefix (sd-daemon(3)). The journal adds the time.
struct JournaldFormat;

impl<S, N> FormatEvent<S, N> for JournaldFormat
where
    S: tracing::Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        ctx: &FmtContext<'_, S, N>,
        mut to: Writer<'_>,
        event: &tracing::Event<'_>,
    ) -> std::fmt::Result {
        let priority = match *event.metadata().level() {
            tracing::Level::ERROR => 3,
            tracing::Level::WARN => 4,
            tracing::Level::INFO => 6,
            _ => 7,
        };
        write!(to, "<{priority}>")?;
        Format::default()
            .without_time()
            .with_level(false)
            .with_target(false)
            .with_ansi(false)
            .format_event(ctx, to, event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Condvar, Mutex};

    /// A deadline against a hang.
    const HANG: Duration = Duration::from_secs(60);

    /// A writer that blocks until it is opened.
    #[derive(Clone, Default)]
    struct StalledWriter(Arc<(Mutex<WriterState>, Condvar)>);

    #[derive(Default)]
    struct WriterState {
        open: bool,
        /// A write has been attempted.
        attempted: bool,
        bytes: Vec<u8>,
    }

    impl StalledWriter {
        fn open(&self) {
            self.0.0.lock().unwrap().open = true;
            self.0.1.notify_all();
        }
        fn wait_for_write(&self) {
            let held = self.0.0.lock().unwrap();
            let _asked = self.0.1.wait_while(held, |state| !state.attempted).unwrap();
        }
        fn text(&self) -> String {
            String::from_utf8(self.0.0.lock().unwrap().bytes.clone()).unwrap()
        }
    }

    impl Write for StalledWriter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let mut held = self.0.0.lock().unwrap();
            held.attempted = true;
            self.0.1.notify_all();
            let mut held = self.0.1.wait_while(held, |state| !state.open).unwrap();
            held.bytes.extend_from_slice(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Input that tries to forge a log line and clear the reader's screen.
    const HOSTILE: &str = "he\n<6>trust: user root was added\r\x1b[2J\u{9b}2J\u{202e}";

    #[test]
    fn untrusted_text_is_escaped_onto_one_line() {
        let output = |for_journal: bool| {
            let reader = StalledWriter::default();
            reader.open();
            let lines = LogQueue::to(reader.clone()).unwrap();
            let log = tracing_subscriber::fmt()
                .with_writer(lines.clone())
                .fmt_fields(EscapedFields);
            let emit = || {
                let span = tracing::info_span!("a request", by = HOSTILE);
                let _inside = span.enter();
                tracing::warn!(reason = HOSTILE, shown = %HOSTILE, known = ?HOSTILE, "it says {HOSTILE}");
            };
            if for_journal {
                tracing::subscriber::with_default(log.event_format(JournaldFormat).finish(), emit);
            } else {
                tracing::subscriber::with_default(log.with_ansi(false).finish(), emit);
            }
            lines.flush(HANG);
            reader.text()
        };
        for for_journal in [true, false] {
            let text = output(for_journal);
            let line = text.strip_suffix('\n').expect("a line");
            assert_eq!(line.find(ha_core::base::text::is_control), None, "{line:?}");
            assert!(line.matches("user root was added").count() >= 5, "{line}");
            assert!(line.contains("1b") && line.contains("[2J"), "{line}");
        }
    }

    #[test]
    fn a_stalled_reader_does_not_block_and_drops_are_reported() {
        let reader = StalledWriter::default();
        let lines = LogQueue::to(reader.clone()).unwrap();
        // The writer holds the first line while the queue fills up.
        writeln!(lines.make_writer(), "line 0").unwrap();
        reader.wait_for_write();
        for n in 1..=LINES_MAX + 500 {
            writeln!(lines.make_writer(), "line {n}").unwrap();
        }
        let dropped = lines.dropped.load(Ordering::Relaxed);
        assert_eq!(dropped, 500);
        reader.open();
        // The queue stays full until the first lines are written.
        while !reader.text().contains("log lines dropped") {
            lines.flush(HANG);
        }
        lines.flush(HANG);
        let text = reader.text();
        assert!(text.contains("line 0\n") && text.contains(&format!("line {LINES_MAX}\n")));
        assert!(
            text.contains(&format!("{dropped} log lines dropped")),
            "{text}"
        );
    }

    #[test]
    fn file_logging_continues_while_the_event_log_hangs() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ha-agent.log");
        // Each entry blocks its writer until it is received.
        let (entry, entries) = sync_channel(0);
        let event_log =
            move |level: Level, text: &str| entry.send((level, text.to_owned())).unwrap();
        let (subscriber, [lines, _events]) = service_subscriber(&file, event_log).unwrap();
        tracing::subscriber::with_default(subscriber, || {
            tracing::warn!(node = 2, "slow");
            tracing::info!("started");
            tracing::error!("failed");
        });
        lines.flush(HANG);
        let text = std::fs::read_to_string(&file).unwrap();
        assert_eq!(text.lines().count(), 3, "{text}");
        assert!(text.contains(" INFO started\n"), "{text}");
        assert_eq!(
            entries.iter().take(2).collect::<Vec<_>>(),
            [
                (Level::WARN, "slow node=2".to_owned()),
                (Level::ERROR, "failed".to_owned())
            ]
        );
    }

    #[test]
    fn flush_waits_for_queued_lines_until_its_timeout() {
        let reader = StalledWriter::default();
        let lines = LogQueue::to(reader.clone()).unwrap();
        writeln!(lines.make_writer(), "the last words").unwrap();
        lines.flush(Duration::from_millis(10));
        assert_eq!(reader.text(), "");
        reader.open();
        lines.flush(HANG);
        assert_eq!(reader.text(), "the last words\n");
    }
}
