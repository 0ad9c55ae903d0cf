//! Refuses a configuration that the cluster cannot store until it has been upgraded.

use super::line_of;
use ha_config::{Problem, direct_line};
use ha_core::base::version::{CURRENT, RecordVersion};
use ha_core::model::check::{CheckKind, VerifyHost};
use ha_core::model::{ClusterConfig, DisplayNames, EventFilter};
use ha_core::state::Facts;
use ha_core::state::events::filter::first_version;
use ha_format::RecordError;
use std::sync::Arc;

/// Returns the first setting that needs a newer record version than `active`. Proposing a new key
/// would fail too, but a dry run proposes nothing.
pub(super) fn problem(
    file: &str,
    text: &str,
    config: &ClusterConfig,
    active: RecordVersion,
) -> Option<Problem> {
    if active >= CURRENT.max {
        return None;
    }
    let facts = Facts {
        config: Arc::new(config.clone()),
        ..Facts::default()
    };
    let check_key = new_check_key(config).filter(|_| active < RecordVersion(2));
    let new_value = |key: &'static str, value: &str, needs| {
        let has_value = |line: &str| line.contains(key) && line.contains(value);
        let line = text.lines().zip(1..).find(|(line, _)| has_value(line));
        let line = line.map_or(0, |(_, number)| number);
        (key, line, format!("{value:?}, a value"), needs)
    };
    let (key, line, what, needs) = match ha_format::encode(active, &facts) {
        Err(RecordError::NotYet {
            what: "display_names",
            needs,
            ..
        }) => {
            let [own, ports] = DisplayNames::KEYS;
            let key = if text.contains(own) { own } else { ports };
            (key, line_of(text, key), "a setting".to_owned(), needs)
        }
        Err(RecordError::NotYet { needs, .. })
            if needs == RecordVersion(2) && config.has_direct_frontend() =>
        {
            let what = "\"direct\", a value".to_owned();
            ("frontend.forward", direct_line(text), what, needs)
        }
        Err(RecordError::NotYet {
            what: "ActivePassive",
            needs,
            ..
        }) => new_value("balance", "active-passive", needs),
        Err(RecordError::NotYet {
            what: "Finish",
            needs,
            ..
        }) => new_value("on_down", "finish", needs),
        // A backend has a key of the same name, which every version stores.
        Err(RecordError::NotYet {
            what: key @ "connect_timeout",
            needs,
            ..
        }) => {
            let what = "a setting of a check".to_owned();
            (key, only_line_with(text, key), what, needs)
        }
        Err(RecordError::NotYet { what, needs, .. }) => {
            let line = match line_of(text, &format!("[{what}]")) {
                0 => line_of(text, what),
                header => header,
            };
            (what, line, "a setting".to_owned(), needs)
        }
        _ if check_key.is_some() => {
            let key = check_key?;
            let what = "a setting of a check".to_owned();
            (key, only_line_with(text, key), what, RecordVersion(2))
        }
        _ => {
            let name = new_event_name(config, active)?;
            let needs = first_version(name);
            let quoted = format!("{name:?}");
            let has_name = |line: &str| line.split('#').next().is_some_and(|l| l.contains(&quoted));
            let line = text.lines().zip(1..).find(|(line, _)| has_name(line));
            let line = line.map_or_else(|| line_of(text, "events"), |(_, number)| number);
            ("events", line, format!("{quoted}, an event name"), needs)
        }
    };
    Some(Problem {
        file: file.to_owned(),
        line,
        key: key.to_owned(),
        found: format!("{what} that needs version {needs}, but the cluster's active version is {active}"),
        remedy: "remove it, or upgrade ha-agent on every node and wait a minute; `ha-cli status` names the nodes that still need the upgrade".to_owned(),
    })
}

/// Any record version can store these checks, but 0.2.0 cannot run them, and it validates their
/// settings as one text, so it could reject the entry for another reason than this release does.
fn new_check_key(config: &ClusterConfig) -> Option<&'static str> {
    let key = |kind: &CheckKind| {
        if matches!(kind.plain(), CheckKind::TlsHello { .. }) {
            return Some("tls_hello");
        }
        let options = kind.options()?;
        let keys = [
            ("ssl", options.ssl),
            ("ca_file", options.ca_file.is_some()),
            ("verifyhost", options.verify_host != VerifyHost::Requested),
            ("send_proxy", options.send_proxy.is_some()),
            ("addr", options.addr.is_some()),
        ];
        let found = keys.into_iter().find(|(_, is_set)| *is_set);
        Some(found.map_or("verify", |(key, _)| key))
    };
    let checks = config.backends.iter().flat_map(|b| {
        let own = b.servers.iter().filter_map(|s| s.check.as_ref());
        b.check.iter().chain(own)
    });
    checks.flat_map(|check| check.kind.leaves()).find_map(key)
}

/// Returns 0 if several lines have the word, because some of these keys are valid elsewhere.
fn only_line_with(text: &str, key: &str) -> u32 {
    let has_key = |line: &str| {
        let code = line.split('#').next().unwrap_or_default();
        let mut words = code.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        words.any(|word| word == key)
    };
    let mut lines = text.lines().zip(1..).filter(|(line, _)| has_key(line));
    match (lines.next(), lines.next()) {
        (Some((_, number)), None) => number,
        _ => 0,
    }
}

/// Any record version can store these names, but an older leader would send nothing for them.
fn new_event_name(config: &ClusterConfig, active: RecordVersion) -> Option<&String> {
    config.notifies.iter().find_map(|n| match &n.wants {
        EventFilter::Events(names) => names.iter().find(|name| first_version(name) > active),
        EventFilter::From(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_names_are_refused_until_version_4_is_active() {
        for (key, value) in [("display_name", "'A'"), ("port_names", "{ 80 = 'A' }")] {
            let text =
                format!("[[virtual_ip]]\n{key} = {value}\nname = 'v'\naddress = '10.0.0.100/24'");
            let config = parsed(&text);
            let at = |version| problem("c", &text, &config, RecordVersion(version));
            let found = at(3).map(|problem| (problem.key, problem.line));
            assert_eq!((found, at(4)), (Some((key.to_owned(), 2)), None));
        }
    }

    #[test]
    fn active_passive_is_refused_until_version_2_is_active() {
        let text = "[[backend]]\nname = 'b'\nbalance = 'active-passive'\n\
                    [[backend.server]]\nname = 's'\naddress = '10.0.0.1'";
        let config = parsed(text);
        let at = |version| problem("c", text, &config, RecordVersion(version));
        let found = at(1).map(|problem| (problem.key, problem.line));
        assert_eq!((found, at(2)), (Some(("balance".to_owned(), 3)), None));
    }

    #[test]
    fn serve_is_refused_until_version_3_is_active() {
        let at = |policy: &str, version| {
            let text = format!(
                "[cluster]\non_quorum_loss = '{policy}'\n[[virtual_ip]]\nname = 'v'\naddress = '10.0.0.100/24'"
            );
            let config = parsed(&text);
            problem("c", &text, &config, RecordVersion(version)).map(|p| (p.key, p.line))
        };
        assert_eq!(at("serve", 2), Some(("on_quorum_loss".to_owned(), 2)));
        assert_eq!((at("serve", 3), at("stop", 2)), (None, None));
    }

    #[test]
    fn direct_mode_is_refused_until_version_2_is_active() {
        let at = |forward: &str, version| {
            let text = format!(
                "[[virtual_ip]]\nname = 'v'\naddress = '10.0.0.100/24'\n[[frontend]]\nforward = '{forward}'\n\
                 name = 'f'\nvirtual_ip = 'v'\nlisteners = [515]\nbackend = 'b'\n\
                 [[backend]]\nname = 'b'\n[[backend.server]]\nname = 's'\nnode = 'n'"
            );
            let config = parsed(&text);
            problem("c", &text, &config, RecordVersion(version)).map(|p| (p.key, p.line))
        };
        assert_eq!(at("direct", 1), Some(("frontend.forward".to_owned(), 5)));
        assert_eq!((at("direct", 2), at("proxy", 1)), (None, None));
    }

    #[test]
    fn direct_mode_is_not_blamed_for_a_proxy_login() {
        let text = "[[virtual_ip]]\nname = 'v'\naddress = '10.0.0.100/24'\n[[frontend]]\nforward = 'direct'\n\
                    name = 'f'\nvirtual_ip = 'v'\nlisteners = [515]\nbackend = 'b'\n\
                    [[backend]]\nname = 'b'\n[[backend.server]]\nname = 's'\nnode = 'n'\n\
                    [[notify]]\nname = 'n'\nwebhook = 'https://a.example.org/'\n\
                    proxy = 'http://p:3128'\nproxy_user = 'u'\nproxy_secret = 's'";
        let config = parsed(text);
        let found = problem("c", text, &config, RecordVersion(3)).unwrap();
        assert_eq!(found.key, "proxy_user");
    }

    #[test]
    fn new_check_settings_are_refused_until_version_2_is_active() {
        for (check, key) in [
            ("https = 443, verify = true", None),
            ("tls = 443, verify = true", Some("verify")),
            ("tls_hello = 443", Some("tls_hello")),
            (
                "all = [{ tcp = 1 }, { tcp = 2, addr = '10.0.0.2' }]",
                Some("addr"),
            ),
        ] {
            let text = format!(
                "[[backend]]\nname = 'b'\ncheck = {{ {check} }}\n[[backend.server]]\nname = 's'\naddress = '10.0.0.1'"
            );
            let config = parsed(&text);
            let at = |version| problem("c", &text, &config, RecordVersion(version));
            let found = at(1).map(|problem| (problem.key, problem.line));
            assert_eq!((found, at(2)), (key.map(|key| (key.to_owned(), 3)), None));
        }
    }

    #[test]
    fn new_keys_are_refused_until_version_2_is_active() {
        let webhook = "webhook = \"https://a.example.org/\"\n";
        let mail = "mail = \"a@b.c\"\nmailer = \"m:587\"\nfrom = \"a@b.c\"\nsecret = \"s\"\n";
        let oauth = "oauth = { token_url = \"https://a.example.org/\", client_id = \"a\" }";
        for (line, destination, key) in [
            ("", webhook, None),
            ("format = \"json\"", webhook, None),
            ("format = \"teams\"", webhook, Some("format")),
            ("headers = { A = \"b\" }", webhook, Some("headers")),
            ("proxy = \"http://p:3128\"", webhook, Some("proxy")),
            (oauth, mail, Some("oauth")),
            (
                "events = [\"backend-down\", \"sessions-ended\"]",
                webhook,
                None,
            ),
            ("events = [\"claim\", \"outage\"]", webhook, Some("events")),
            ("events = 'notify-dropped'", webhook, Some("events")),
        ] {
            let text = format!("[[notify]]\nname = \"n\"\n{line}\n{destination}");
            let config = parsed(&text);
            let at = |version| problem("c", &text, &config, RecordVersion(version));
            let found = at(1).map(|problem| (problem.key, problem.line));
            assert_eq!(found, key.map(|key| (key.to_owned(), 3)), "{line}");
            assert_eq!(at(2), None, "{line}");
        }
    }

    #[test]
    fn only_an_explicit_finish_needs_version_5() {
        let text = "[[backend]]\nname = 'b'\nserver = [{ name = 's', node = 'n' }]\n";
        assert!(problem("c", text, &parsed(text), RecordVersion(4)).is_none());
        let text = format!("{text}on_down = 'finish'");
        let found = problem("c", &text, &parsed(&text), RecordVersion(4)).unwrap();
        assert_eq!((found.key.as_str(), found.line), ("on_down", 4));
    }

    #[test]
    fn a_reset_on_move_is_refused_until_version_5_is_active() {
        let at = |policy: &str, version| {
            let text = format!("[cluster]\non_move = '{policy}'");
            problem("c", &text, &parsed(&text), RecordVersion(version)).map(|p| (p.key, p.line))
        };
        assert_eq!(at("reset", 4), Some(("on_move".to_owned(), 2)));
        assert_eq!((at("reset", 5), at("finish", 4)), (None, None));
    }

    #[test]
    fn a_routed_vip_is_refused_until_version_5_is_active() {
        let text = "[[virtual_ip]]\nrouted = true\nname = 'v'\naddress = '10.77.0.100'\n\
                    [owner_probe]\nallow = '10.0.9.1'";
        let at = |version| problem("c", text, &parsed(text), RecordVersion(version));
        let found = at(4).map(|problem| (problem.key, problem.line));
        assert_eq!((found, at(5)), (Some(("routed".to_owned(), 2)), None));
    }

    #[test]
    fn a_directory_is_refused_until_version_5_is_active() {
        let text = "[directory]\ndomain = 'example.org'\nservers = 'dc1'\n\
                    group = [{ sid = 'S-1-5-21-1-2-3-1103', role = 'admin' }]";
        let at = |version| problem("c", text, &parsed(text), RecordVersion(version));
        let found = at(4).map(|problem| (problem.key, problem.line));
        assert_eq!((found, at(5)), (Some(("directory".to_owned(), 1)), None));
    }

    #[test]
    fn a_backup_schedule_is_refused_until_version_5_is_active() {
        let text = "[backup]\nsecret = 'b'";
        let at = |version| problem("c", text, &parsed(text), RecordVersion(version));
        let found = at(4).map(|problem| (problem.key, problem.line));
        assert_eq!((found, at(5)), (Some(("backup".to_owned(), 1)), None));
    }

    #[test]
    fn avoid_hung_is_refused_until_version_6_is_active() {
        let text =
            "[[backend]]\navoid_hung = true\nname = 'b'\nserver = [{ name = 's', node = 'n' }]";
        let at = |version| problem("c", text, &parsed(text), RecordVersion(version));
        let found = at(5).map(|problem| (problem.key, problem.line));
        assert_eq!((found, at(6)), (Some(("avoid_hung".to_owned(), 2)), None));
    }

    /// The file with the defaults of the versions before 5.
    fn parsed(text: &str) -> ClusterConfig {
        let mut config = ha_config::parse_cluster("c", text).unwrap().config;
        ha_node::stored_defaults::adapt(&mut config, text, RecordVersion(4));
        config
    }
}
