//! Formats the `show` commands other than `show stat` and `show info`.

use super::super::checks;
use ha_proto::control as pb;
use ha_proto::{AdminMode, ServerMode};
use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, UNIX_EPOCH};

/// HAProxy's error for an unknown backend.
pub(super) const NO_SUCH_BACKEND: &str = "Can't find backend.";

const STATE: &str = "# be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state srv_uweight srv_iweight srv_time_since_last_change srv_check_status srv_check_result srv_check_health srv_check_state srv_agent_state bk_f_forced_id srv_f_forced_id srv_fqdn srv_port srvrecord srv_use_ssl srv_check_port srv_check_addr srv_agent_addr srv_agent_port\n";
const CONNECTIONS: &str = "# bkname/svname bkid/svid addr port - purge_delay used_cur used_max need_est unsafe_nb safe_nb idle_lim idle_cur idle_per_thr[1]\n";

/// Returns each server with its backend, or `None` for an unknown backend.
fn servers<'a>(
    stats: &'a pb::StatsReply,
    backend: Option<&str>,
) -> Option<Vec<(&'a pb::Stats, &'a pb::Stats)>> {
    let all = stats.backends.iter();
    let all = all.filter_map(|b| Some((b.backend.as_ref()?, &b.servers)));
    let selected: Vec<_> = all
        .filter(|(b, _)| backend.is_none_or(|name| b.name == name))
        .collect();
    if backend.is_some() && selected.is_empty() {
        return None;
    }
    let each = selected.into_iter();
    Some(
        each.flat_map(|(b, s)| s.iter().map(move |s| (b, s)))
            .collect(),
    )
}

/// Splits an address into host and port. The port is 0 if the client's destination port is used.
fn host(address: &str) -> (String, u16) {
    if let Ok(both) = address.parse::<SocketAddr>() {
        return (both.ip().to_string(), both.port());
    }
    if address.parse::<IpAddr>().is_ok() {
        return (address.to_owned(), 0);
    }
    let split = address.rsplit_once(':');
    let split = split.and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?)));
    split.unwrap_or_else(|| ("-".to_owned(), 0))
}

/// Formats `show servers state`. Returns `None` for an unknown backend.
pub(super) fn servers_state(stats: &pb::StatsReply, backend: Option<&str>) -> Option<String> {
    let mut text = format!("1\n{STATE}");
    for (b, s) in servers(stats, backend)? {
        let (address, port) = host(&s.address);
        let mode = s.state().mode;
        let (running, admin) = match mode {
            ServerMode::Maintenance => (0, 1),
            ServerMode::Down => (0, 0),
            ServerMode::Drain if s.admin() != AdminMode::Ready => (2, 8),
            _ => (2, 0),
        };
        let (found, result) = checks::numbers(&s.check_status);
        // Configured and enabled.
        let check = if s.check_status.is_empty() { 0 } else { 6 };
        // HAProxy reports an unchecked server as if a check had just passed.
        let unchecked = check == 0 && mode != ServerMode::Maintenance;
        let health = if unchecked { 2 } else { s.check_health };
        // Writing to a string cannot fail.
        let _ = writeln!(
            text,
            "{} {} {} {} {address} {running} {admin} {} {} {} {found} {result} {} {check} 0 0 0 - {port} - 0 0 - - 0",
            b.id, b.name, s.id, s.name, s.weight, s.weight_configured, s.changed_s, health,
        );
    }
    Some(text)
}

/// Formats `show servers conn`. Returns `None` for an unknown backend.
pub(super) fn connections(stats: &pb::StatsReply, backend: Option<&str>) -> Option<String> {
    let mut text = CONNECTIONS.to_owned();
    for (b, s) in servers(stats, backend)? {
        let (address, port) = host(&s.address);
        let _ = writeln!(
            text,
            "{}/{} {}/{} {address} {port} - 5000 {} {} {} 0 0 -1 0 0",
            b.name, s.name, b.id, s.id, s.sessions, s.sessions_max, s.sessions,
        );
    }
    Some(text)
}

pub(super) fn backends(stats: &pb::StatsReply) -> String {
    let names = stats.backends.iter().filter_map(|b| b.backend.as_ref());
    names.fold("# name\n".to_owned(), |text, b| text + &b.name + "\n")
}

/// Formats `show sess`.
pub(super) fn sessions(all: &[pb::SessionInfo]) -> String {
    let mut text = String::new();
    for s in all {
        let client = s.client.parse::<SocketAddr>();
        let family = if client.is_ok_and(|c| c.is_ipv6()) {
            6
        } else {
            4
        };
        let protocol = if s.protocol.is_empty() {
            "tcp"
        } else {
            &s.protocol
        };
        let or_none = |name: &str| match name {
            "" => "<none>".to_owned(),
            name => name.to_owned(),
        };
        let _ = writeln!(
            text,
            "0x{:x}: proto={protocol}v{family} src={} fe={} be={} srv={} ts=00 epoch=0 age={}s calls=1",
            s.id,
            s.client,
            s.frontend,
            or_none(&s.backend),
            or_none(&s.server),
            s.age_ms / 1000,
        );
    }
    text
}

/// Formats `show table`. Returns `None` for an unknown table.
pub(super) fn tables(found: &pb::TablesReply, name: &str, of_one: bool) -> Option<String> {
    let selected = |t: &&pb::TableInfo| name.is_empty() || t.name == name;
    let tables: Vec<&pb::TableInfo> = found.tables.iter().filter(selected).collect();
    if !name.is_empty() && tables.is_empty() {
        return None;
    }
    // HAProxy prints nothing for an unknown key.
    if of_one && found.bindings.is_empty() {
        return Some(String::new());
    }
    let mut text = String::new();
    for t in tables {
        let _ = writeln!(
            text,
            "# table: {}, type: ip, size:{}, used:{}",
            t.name, t.size, t.used
        );
    }
    for (n, b) in (1..).zip(&found.bindings) {
        let server = b.server.rsplit('/').next().unwrap_or("");
        let _ = writeln!(
            text,
            "0x{n:x}: key={} use=0 exp={} server_id={} server_key={server}",
            b.client, b.expires_in_ms, b.server_id,
        );
    }
    Some(text)
}

/// Formats one line of `show events`.
pub(super) fn event(e: &pb::EventRecord) -> String {
    let at = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(e.at_ms));
    let by = if e.by.is_empty() {
        String::new()
    } else {
        format!(" (by {})", e.by)
    };
    format!("{at} {}: {}{by}\n", e.kind, e.text)
}

/// Formats the fields of `show activity` that apply here.
pub(super) fn activity(stats: &pb::StatsReply) -> String {
    let process = stats.process.clone().unwrap_or_default();
    format!(
        "thread_id: 1 (1..{})\ndate_now: {}.{:03}000\naccepted: {}\n",
        process.threads,
        stats.at_ms / 1000,
        stats.at_ms % 1000,
        process.sessions_total + process.shed + process.refused,
    )
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::reply;
    use super::*;

    #[test]
    fn servers_are_shown_as_haproxy_shows_them() {
        let text = servers_state(&reply(), Some("best")).unwrap();
        for line in [
            "3 best 1 primary-1 127.0.0.1 2 0 1 1 2 6 3 4 6 0 0 0 - 25101 - 0 0 - - 0",
            "3 best 3 dead 127.0.0.1 0 0 1 1 2 8 2 0 6 0 0 0 - 25103 - 0 0 - - 0",
        ] {
            assert!(text.lines().any(|l| l == line), "{line}\n{text}");
        }
        assert!(text.starts_with("1\n# be_id be_name "));
        let widths: Vec<usize> = text.lines().skip(2).map(|l| l.split(' ').count()).collect();
        assert_eq!(widths, [25; 4]);
        let text = connections(&reply(), None).unwrap();
        let line = "best/primary-1 3/1 127.0.0.1 25101 - 5000 0 0 0 0 0 -1 0 0";
        assert!(text.lines().any(|l| l == line), "{text}");
        assert_eq!(servers_state(&reply(), Some("no")), None);
        assert_eq!(backends(&reply()), "# name\nbest\n");
    }

    #[test]
    fn a_table_is_shown_with_its_bindings() {
        let table = |name: &str| pb::TableInfo {
            name: name.into(),
            used: 1,
            size: 10_240,
        };
        let mut found = pb::TablesReply {
            tables: vec![table("best"), table("other")],
            ..pb::TablesReply::default()
        };
        let head = "# table: best, type: ip, size:10240, used:1\n";
        let all = tables(&found, "", false).unwrap();
        assert!(all.starts_with(head) && all.lines().count() == 2);
        assert_eq!(tables(&found, "no", false), None);
        assert_eq!(tables(&found, "best", true).as_deref(), Some(""));
        found.bindings.push(pb::BindingInfo {
            client: "127.0.0.1".into(),
            server: "best/primary-2".into(),
            server_id: 2,
            expires_in_ms: 1_799_086,
            ..pb::BindingInfo::default()
        });
        let line = "0x1: key=127.0.0.1 use=0 exp=1799086 server_id=2 server_key=primary-2\n";
        assert_eq!(
            tables(&found, "best", false).unwrap(),
            format!("{head}{line}")
        );
    }

    #[test]
    fn the_port_of_an_address_is_optional() {
        for (text, address, port) in [
            ("127.0.0.1:80", "127.0.0.1", 80),
            ("[::1]:80", "::1", 80),
            ("::1", "::1", 0),
            ("10.0.0.1", "10.0.0.1", 0),
            ("?", "-", 0),
        ] {
            assert_eq!(host(text), (address.to_owned(), port));
        }
    }

    #[test]
    fn the_numbers_are_right_for_every_state() {
        ha_test_support::states::check("servers", "socket", |row| {
            let text = servers_state(&crate::haproxy::testing::reply_of(row), None).unwrap();
            text.split_once("10.0.0.1 ").unwrap().1[..3].to_owned()
        });
    }
}
