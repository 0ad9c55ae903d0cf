//! What a running agent remembers for its own support bundle. Its account may not read the journal.

use ha_core::base::sync::lock;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Mutex, OnceLock};

/// The size of the recent log, in bytes.
const LOG_MAX: usize = 128 << 10;

static LOG: Mutex<VecDeque<u8>> = Mutex::new(VecDeque::new());
/// The path of the `agent.toml` with which this process runs.
pub static CONFIG_PATH: OnceLock<PathBuf> = OnceLock::new();

/// A log destination whose latest lines are also kept in memory. Each write must be one line.
pub struct RecordedLog<W>(pub W);

impl<W: Write> Write for RecordedLog<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // A line for the journal begins with its priority, and has no time.
        if line.starts_with(b"<") {
            record(format!("{} ", ha_os::wall_now()).as_bytes());
        }
        record(line);
        self.0.write_all(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn record(bytes: &[u8]) {
    let bytes = &bytes[..bytes.len().min(LOG_MAX)];
    let mut log = lock(&LOG);
    let excess = (log.len() + bytes.len()).saturating_sub(LOG_MAX);
    log.drain(..excess);
    log.extend(bytes);
}

pub(super) fn recent_log() -> Option<String> {
    let mut log = lock(&LOG);
    (!log.is_empty()).then(|| String::from_utf8_lossy(log.make_contiguous()).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recent_log_is_limited_and_has_times() {
        let mut log = RecordedLog(Vec::new());
        log.write_all(&vec![b'x'; 2 * LOG_MAX]).unwrap();
        log.write_all(b"<6>last").unwrap();
        let kept = recent_log().unwrap();
        assert!(kept.len() == LOG_MAX && kept.ends_with("Z <6>last"));
        assert_eq!(log.0.len(), 2 * LOG_MAX + 7);
    }
}
