//! The rows of HAProxy's statistics table: the frontends, then each backend after its servers.

use super::value::Value;
use ha_proto::control as pb;
use ha_proto::{AdminMode, ServerDetail, ServerMode, ServerState};
use std::ops::Deref;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Frontend,
    Backend,
    Server,
}

impl Kind {
    /// Returns the value of the `type` column.
    pub(super) fn number(self) -> u32 {
        match self {
            Kind::Frontend => 0,
            Kind::Backend => 1,
            Kind::Server => 2,
        }
    }

    /// Returns the letter used in typed output and in the column table.
    pub(super) fn letter(self) -> char {
        match self {
            Kind::Frontend => 'F',
            Kind::Backend => 'B',
            Kind::Server => 'S',
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Row<'a> {
    pub(super) kind: Kind,
    /// The frontend's or backend's name.
    pub(super) proxy: &'a str,
    /// The frontend's or backend's id.
    pub(super) iid: u32,
    pub(super) stats: &'a pb::Stats,
    /// The status in HAProxy's terms.
    pub(super) status: String,
    /// The session limit if none is configured. HAProxy's frontends and backends always have one.
    pub(super) default_limit: u32,
    /// Whether addresses and the algorithm are shown, as with HAProxy's `stats show-legends`.
    pub(super) legends: bool,
}

impl Deref for Row<'_> {
    type Target = pb::Stats;

    fn deref(&self) -> &pb::Stats {
        self.stats
    }
}

impl<'a> Row<'a> {
    /// Returns the value of the `svname` column.
    pub(super) fn name(&self) -> &'a str {
        match self.kind {
            Kind::Frontend => "FRONTEND",
            Kind::Backend => "BACKEND",
            Kind::Server => &self.stats.name,
        }
    }

    /// The state in HAProxy's terms.
    pub(super) fn state(&self) -> ServerState<'_> {
        ServerState::parse(&self.status)
    }

    /// Returns the server id, or 0 for other rows.
    pub(super) fn sid(&self) -> u32 {
        match self.kind {
            Kind::Server => self.stats.id,
            _ => 0,
        }
    }

    /// Returns a string field as a value.
    pub(super) fn word(&self, of: fn(&pb::Stats) -> &String) -> Value<'a> {
        Value::text(of(self.stats).as_str())
    }

    /// Returns whether this is a server without a health check.
    pub(super) fn is_unchecked(&self) -> bool {
        let says_nothing = self.check_fall == 0 && self.check_status.is_empty();
        self.kind == Kind::Server && says_nothing && !self.state().is_in_maintenance()
    }

    /// Returns whether health checks are running. They are suspended during maintenance.
    pub(super) fn is_checking(&self) -> bool {
        !self.is_unchecked()
            && self.admin() != AdminMode::Maintenance
            && !self.state().is_in_maintenance()
    }

    pub(super) fn is_http(&self) -> bool {
        self.mode == "http"
    }
}

/// A row filter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Selection {
    /// A frontend or backend, by id or name.
    pub(super) proxy: Option<String>,
    /// HAProxy's mask: 1 frontends, 2 backends, 4 servers; `None`: all.
    pub(super) kinds: Option<u32>,
    pub(super) sid: Option<u32>,
    /// Hides servers that are down.
    pub(super) up: bool,
    /// Hides servers in maintenance.
    pub(super) no_maint: bool,
    /// Only proxies whose name contains this.
    pub(super) scope: String,
    /// Hides addresses and the algorithm.
    pub(super) no_legends: bool,
}

impl Selection {
    fn includes_proxy(&self, name: &str, iid: u32) -> bool {
        let selected = self
            .proxy
            .as_ref()
            .is_none_or(|p| p == name || *p == iid.to_string());
        let (name, scope) = (name.to_lowercase(), self.scope.to_lowercase());
        selected && name.contains(&scope)
    }

    fn includes(&self, row: &Row<'_>) -> bool {
        let of_kind = self
            .kinds
            .is_none_or(|mask| mask & 1 << row.kind.number() != 0);
        let is_server = row.kind == Kind::Server;
        let selected = self.sid.is_none_or(|sid| !is_server || sid == row.sid());
        let maint = row.state().is_in_maintenance();
        let down = maint || (row.state().is_down() && !row.state().is_changing());
        let hidden = is_server && (self.no_maint && maint || self.up && down);
        of_kind && selected && !hidden
    }

    /// Returns the selected rows in HAProxy's order.
    pub(super) fn of<'a>(&self, stats: &'a pb::StatsReply) -> Vec<Row<'a>> {
        let default_limit = stats.process.as_ref().map_or(0, |p| p.sessions_max);
        let row = |kind, proxy: &'a pb::Stats, stats: &'a pb::Stats, default_limit| Row {
            kind,
            proxy: &proxy.name,
            iid: proxy.id,
            stats,
            status: haproxy_status(stats),
            default_limit,
            legends: !self.no_legends,
        };
        let mut rows: Vec<Row<'a>> = Vec::new();
        for f in &stats.frontends {
            if self.includes_proxy(&f.name, f.id) {
                rows.push(row(Kind::Frontend, f, f, default_limit));
            }
        }
        for b in &stats.backends {
            let Some(proxy) = &b.backend else { continue };
            if !self.includes_proxy(&proxy.name, proxy.id) {
                continue;
            }
            let servers = b.servers.iter().map(|s| row(Kind::Server, proxy, s, 0));
            rows.extend(servers);
            // HAProxy's default `fullconn` is a tenth of the frontend limit.
            let mut all = row(Kind::Backend, proxy, proxy, default_limit.div_ceil(10));
            if self.up || self.no_maint {
                let up = |s: &&pb::Stats| !s.state().is_down() && !s.state().is_in_maintenance();
                let up = b.servers.iter().filter(up).count();
                all.status += &format!(" ({up}/{})", b.servers.len());
            }
            rows.push(all);
        }
        rows.retain(|row| self.includes(row));
        rows
    }
}

/// Maps a status to HAProxy's. The reason in brackets stays only if HAProxy has it too, and weight
/// 0 is not reported as DRAIN.
fn haproxy_status(stats: &pb::Stats) -> String {
    use ServerDetail::{Agent, Changing, Via};
    use ServerMode::*;
    let ServerState { mode, detail, .. } = stats.state();
    let (mode, detail) = match (mode, detail) {
        // A frontend.
        (Unknown, _) => return stats.status.trim_end_matches(ha_proto::STALE).to_owned(),
        (Drain, ServerDetail::None | Changing(..)) if stats.admin() == AdminMode::Ready => {
            match stats.check_fall {
                0 => (Unchecked, ServerDetail::None),
                _ => (Up, detail),
            }
        }
        (Drain, ServerDetail::Warmup) if stats.admin() == AdminMode::Ready => {
            (Up, ServerDetail::None)
        }
        (_, Changing(..)) | (Maintenance, Via(_)) | (Down | Drain, Agent) => (mode, detail),
        _ => (mode, ServerDetail::None),
    };
    ServerState::new(mode, detail).to_string()
}

#[cfg(test)]
mod tests {
    use super::super::testing::{reply, words};
    use super::*;

    fn names(selection: &Selection) -> String {
        let reply = reply();
        let rows = selection.of(&reply);
        let names = rows.iter().map(|r| format!("{}/{}", r.proxy, r.name()));
        words(names)
    }

    #[test]
    fn an_unknown_number_of_sessions_does_not_read_as_zero() {
        for (sessions, is_unknown, expected) in [(0, false, "0"), (0, true, ""), (2, true, "2")] {
            let mut reply = reply();
            let row = &mut reply.frontends[0];
            (row.sessions, row.sessions_unknown) = (sessions, is_unknown);
            let rows = Selection::default().of(&reply);
            let value = super::super::columns::column("scur").of(&rows[0]);
            assert_eq!(value.to_string(), expected);
        }
    }

    #[test]
    fn rows_are_chosen_as_show_stat_chooses_them() {
        let all = Selection::default();
        assert_eq!(
            names(&all),
            "auth/FRONTEND best/primary-1 best/primary-2 best/dead best/plain best/BACKEND"
        );
        let of = |proxy: &str, kinds, sid| Selection {
            proxy: Some(proxy.to_owned()),
            kinds,
            sid,
            ..Selection::default()
        };
        assert_eq!(names(&of("3", Some(4), Some(2))), "best/primary-2");
        assert_eq!(names(&of("best", Some(2), None)), "best/BACKEND");
        assert_eq!(names(&of("77", None, None)), "");
        let up = Selection {
            up: true,
            scope: "BES".to_owned(),
            ..Selection::default()
        };
        assert_eq!(
            names(&up),
            "best/primary-1 best/primary-2 best/plain best/BACKEND"
        );
        let reply = reply();
        let rows = up.of(&reply);
        assert_eq!(rows.last().unwrap().status, "UP (3/4)");
    }

    fn stats(status: &str, admin: &str, check_fall: u32) -> pb::Stats {
        pb::Stats {
            status: status.to_owned(),
            admin: admin.to_owned(),
            check_fall,
            ..pb::Stats::default()
        }
    }

    #[test]
    fn statuses_match_haproxy() {
        for (ours, theirs) in [
            ("UP (forced)", "UP"),
            ("DOWN (forced)", "DOWN"),
            ("DOWN (via a/b)", "DOWN"),
            ("MAINT (via a/b)", "MAINT (via a/b)"),
            ("MAINT (agent)", "MAINT"),
            ("DRAIN (agent)", "DRAIN (agent)"),
            ("DOWN 1/2", "DOWN 1/2"),
            ("no check", "no check"),
        ] {
            assert_eq!(haproxy_status(&stats(ours, "ready", 0)), theirs);
        }
        for (admin, fall, theirs) in [
            ("ready", 0, "no check"),
            ("ready", 3, "UP"),
            ("drain", 3, "DRAIN"),
        ] {
            assert_eq!(haproxy_status(&stats("DRAIN", admin, fall)), theirs);
        }
    }

    #[test]
    fn the_status_is_right_for_every_state() {
        ha_test_support::states::check("servers", "haproxy", |row| {
            Selection::default().of(&crate::haproxy::testing::reply_of(row))[0]
                .status
                .clone()
        });
    }
}
