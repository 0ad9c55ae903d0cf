//! Writes the session log to a file, syslog or journald.
//!
//! Each line has a syslog prefix, so that tools for HAProxy's log can read it. If a receiver times
//! out, the rest of that batch is dropped and counted; nothing else is delayed.

mod file;
mod syslog;

use file::LogFile;
use ha_core::base::time::Timestamp;
use ha_core::routing::session_log::LogLine;
use std::io;
use std::time::Duration;
use syslog::Syslog;

pub use ha_core::model::{LogTarget, SyslogAddress};

/// The delay before a failed receiver is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The sender, as it appears before each line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyslogTag {
    /// The node's name, for targets that do not add it themselves.
    pub host: String,
    /// The program and its process ID: `haproxy[123]`.
    pub process: String,
}

/// Writes lines to the target set in `agent.toml`.
#[derive(Debug)]
pub struct SessionLog {
    target: LogTarget,
    tag: SyslogTag,
    /// The local UTC offset at a given time, in seconds.
    offset: fn(Timestamp) -> i32,
    open: Option<LogSink>,
    /// The time and cause of the last failure.
    failed: Option<(Timestamp, String)>,
}

#[derive(Debug)]
enum LogSink {
    File(LogFile),
    Syslog(Syslog),
}

impl SessionLog {
    /// The target is opened on the first write. `program` is the name and process ID for the
    /// prefix.
    pub fn new(
        target: LogTarget,
        host: &str,
        program: (&str, u32),
        offset: fn(Timestamp) -> i32,
    ) -> SessionLog {
        SessionLog {
            target,
            tag: SyslogTag {
                host: host.to_owned(),
                process: format!("{}[{}]", program.0, program.1),
            },
            offset,
            open: None,
            failed: None,
        }
    }

    /// Writes the lines and returns how many were lost.
    pub fn write(&mut self, lines: &[LogLine], now: Timestamp) -> u64 {
        let waits = |(at, _): &(Timestamp, String)| now.saturating_since(*at) < RETRY_DELAY;
        if self.open.is_none() && self.failed.as_ref().is_some_and(waits) {
            return lines.len() as u64;
        }
        match self.try_to_write(lines, now) {
            Ok(lost) => {
                self.failed = None;
                lost
            }
            Err(error) => {
                self.open = None;
                self.failed = Some((now, error.to_string()));
                lines.len() as u64
            }
        }
    }

    /// The error of the last write, if it failed.
    pub fn failure(&self) -> Option<String> {
        let (_, why) = self.failed.as_ref()?;
        Some(format!("{}: {why}", self.target))
    }

    fn try_to_write(&mut self, lines: &[LogLine], now: Timestamp) -> io::Result<u64> {
        let offset = (self.offset)(now);
        if self.open.is_none() {
            self.open = Some(match &self.target {
                LogTarget::File { path, size } => LogSink::File(LogFile::open(path, *size)?),
                LogTarget::Syslog { at, facility } => LogSink::Syslog(Syslog::open(at, *facility)?),
                LogTarget::Journal => LogSink::Syslog(Syslog::of_systemd()?),
            });
        }
        match &mut self.open {
            Some(LogSink::File(file)) => file.write(lines, &self.tag, (now, offset)).map(|()| 0),
            Some(LogSink::Syslog(syslog)) => syslog.write(lines, &self.tag, (now, offset)),
            None => Ok(lines.len() as u64),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::net::UdpSocket;
    use std::os::unix::net::UnixDatagram;
    use std::time::Duration;

    const NOON: Timestamp = Timestamp(1_797_595_200_123);

    fn line(bytes: u64) -> LogLine {
        LogLine {
            client: ([10, 0, 7, 21], 4711).into(),
            began: NOON,
            frontend: "f".into(),
            backend: "b".into(),
            server: Some("b/s1".into()),
            queue: Some(Duration::ZERO),
            connect: Some(Duration::ZERO),
            total: Duration::from_millis(12),
            bytes,
            state: *b"--",
            sessions: [1, 1, 0, 0],
            retries: 0,
            redispatched: false,
            ahead: [0, 0],
            http: None,
        }
    }

    const TEXT: &str =
        "haproxy[7]: 10.0.7.21:4711 [18/Dec/2026:12:00:00.123] f b/s1 0/0/12 5 -- 1/1/0/0/0 0/0";

    fn log(target: LogTarget) -> SessionLog {
        SessionLog::new(target, "node-1", ("haproxy", 7), |_| 0)
    }

    #[test]
    fn the_file_follows_rotation_and_is_size_limited() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sessions.log");
        let (target, second) = (path.clone(), Duration::from_secs(1));
        let mut log = log(LogTarget::File {
            path: target,
            size: 1000,
        });
        assert_eq!(log.write(&[line(5)], NOON), 0);
        let whole = format!("Dec 18 12:00:00 node-1 {TEXT}\n");
        assert_eq!(fs::read_to_string(&path).unwrap(), whole);
        let moved = dir.path().join("sessions.log-20261218");
        fs::rename(&path, &moved).unwrap();
        assert_eq!(log.write(&[line(6)], NOON + second), 0);
        assert_eq!(fs::read_to_string(&moved).unwrap(), whole);
        assert!(fs::read_to_string(&path).unwrap().contains("/12 6 --"));
        for n in 0..100 {
            assert_eq!(log.write(&[line(n)], NOON + second * 2), 0);
            assert!(fs::metadata(&path).unwrap().len() <= 1000);
        }
        let files = fs::read_dir(dir.path()).unwrap().count();
        assert_eq!(files, 3, "the log, its predecessor and the moved file");
    }

    #[test]
    fn an_open_failure_is_reported_and_retried() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("later/sessions.log");
        let mut log = log(LogTarget::File {
            path: path.clone(),
            size: 0,
        });
        assert_eq!(log.write(&[line(5), line(6)], NOON), 2);
        let why = log.failure().unwrap();
        assert!(why.contains("later/sessions.log"), "{why}");
        fs::create_dir(path.parent().unwrap()).unwrap();
        assert_eq!(log.write(&[line(5)], NOON), 1, "the retry is delayed");
        assert_eq!(log.write(&[line(5)], NOON + Duration::from_secs(1)), 0);
        assert_eq!(log.failure(), None);
    }

    #[test]
    fn syslog_gets_a_datagram_for_each_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let (local, udp) = (
            UnixDatagram::bind(&path).unwrap(),
            UdpSocket::bind("127.0.0.1:0").unwrap(),
        );
        let at = udp.local_addr().unwrap();
        let (mut first, mut second) = ([0; 2000], [0; 2000]);
        for at in [SyslogAddress::Path(path), SyslogAddress::Udp(at)] {
            let mut log = log(LogTarget::Syslog { at, facility: 16 });
            assert_eq!(log.write(&[line(5)], NOON), 0);
        }
        let wanted = format!("<134>Dec 18 12:00:00 {TEXT}");
        let length = local.recv(&mut first).unwrap();
        assert_eq!(String::from_utf8_lossy(&first[..length]), wanted);
        let length = udp.recv(&mut second).unwrap();
        assert_eq!(String::from_utf8_lossy(&second[..length]), wanted);
    }

    #[test]
    fn a_stalled_syslog_loses_the_batch() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let _silent = UnixDatagram::bind(&path).unwrap();
        let mut log = log(LogTarget::Syslog {
            at: SyslogAddress::Path(path),
            facility: 16,
        });
        let lines: Vec<_> = (0..100_000).map(line).collect();
        let lost = log.write(&lines, NOON);
        assert!(lost > 90_000 && lost < 100_000, "{lost}");
    }
}
