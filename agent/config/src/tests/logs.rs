//! The connection history, and the format and destination of the session log.

use crate::{LogConfig, parse_cluster};
use ha_core::model::{Journal, LogTarget, SessionLog, SyslogAddress};
use std::time::Duration;

fn cluster(global: &str, frontend: &str) -> Result<(Journal, SessionLog, u8), String> {
    let text = format!(
        "[cluster]\n{global}\n[[virtual_ip]]\nname = \"v\"\naddress = \"10.0.0.100/24\"\n\
             [[frontend]]\nname = \"f\"\nvirtual_ip = \"v\"\nlisteners = [80]\nbackend = \"b\"\n{frontend}\n\
             [[backend]]\nname = \"b\"\n[[backend.server]]\nname = \"s\"\naddress = \"10.0.0.1\"\n"
    );
    let config = parse_cluster("c", &text).map_err(|e| e.to_string())?.config;
    let f = &config.frontends[0];
    Ok((config.journal, f.log, f.log_sample))
}

fn target(line: &str) -> Result<LogConfig, String> {
    super::agent(line).map(|c| c.log).map_err(|e| e.to_string())
}

#[test]
fn connection_history_settings_are_validated() {
    let default = cluster("", "").unwrap();
    assert_eq!(default, (Journal::default(), SessionLog::Off, 100));
    let line = "journal = { keep = \"90d\", size = \"1G\", mask = 24, mask6 = 56 }";
    let journal = Journal {
        keep: Duration::from_secs(90 * 86_400),
        size: 1 << 30,
        mask_v4: 24,
        mask_v6: 56,
    };
    assert_eq!(cluster(line, "").unwrap().0, journal);
    let (disabled, ..) = cluster("journal = { keep = 0 }", "").unwrap();
    assert!(!disabled.is_enabled());
    for (line, message) in [
        ("journal = { keep = \"5s\" }", "1m to 825d"),
        ("journal = { keep = \"900d\" }", "825 days"),
        ("journal = { size = \"64k\" }", "\"1M\" or more"),
        (
            "journal = { size = \"64 MB\" }",
            "write for example \"256M\"",
        ),
        ("journal = { mask = 33 }", "cluster.history.mask"),
        ("journal = \"30d\"", "write a table"),
    ] {
        let refused = cluster(line, "").unwrap_err();
        assert!(refused.contains(message), "{line}: {refused}");
    }
}

#[test]
fn log_formats_have_haproxys_names() {
    let log = |lines: &str| cluster("", lines).map(|(_, log, sample)| (log, sample));
    assert_eq!(
        log("log = \"tcplog\"\nlog_sample = \"10%\""),
        Ok((SessionLog::Tcp, 10))
    );
    let http = "mode = \"http\"\nlog = \"httplog\"";
    assert_eq!(log(http), Ok((SessionLog::Http, 100)));
    for (lines, message) in [
        ("log = \"httplog\"", "use \"tcplog\""),
        ("log = \"clf\"", "\"off\""),
        (
            "log = \"tcplog\"\nlog_sample = \"0%\"",
            "\"1%\" to \"100%\"",
        ),
        (
            "log = \"tcplog\"\nlog_sample = \"10\"",
            "\"1%\" to \"100%\"",
        ),
    ] {
        let refused = log(lines).unwrap_err();
        assert!(refused.contains(message), "{lines}: {refused}");
    }
}

#[test]
fn log_destinations_are_validated() {
    assert_eq!(target(""), Ok(LogConfig::default()));
    let to = |line: &str| target(line).map(|log| log.target);
    let file = to("log = { file = \"/var/log/a\", size = \"64M\" }");
    let path = "/var/log/a".into();
    let size = 64 << 20;
    assert_eq!(file, Ok(LogTarget::File { path, size }));
    assert_eq!(to("log = { journal = true }"), Ok(LogTarget::Journal));
    let remote = to("log = { syslog = \"udp/10.0.0.5:514\", facility = \"local7\" }");
    let at = SyslogAddress::Udp(([10, 0, 0, 5], 514).into());
    assert_eq!(remote, Ok(LogTarget::Syslog { at, facility: 23 }));
    for (line, message) in [
        ("log = { file = \"a\" }", "absolute"),
        (
            "log = { file = \"/a\", syslog = \"/dev/log\" }",
            "more than one",
        ),
        ("log = { syslog = \"10.0.0.5\" }", "udp/10.0.0.5:514"),
        (
            "log = { facility = \"x\", syslog = \"/dev/log\" }",
            "local7",
        ),
        ("log = { tag = \"a b\" }", "log.tag"),
        ("log = \"/var/log/a\"", "write a table"),
    ] {
        let refused = target(line).unwrap_err();
        assert!(refused.contains(message), "{line}: {refused}");
    }
}
