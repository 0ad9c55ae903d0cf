//! `runtime_socket`: sockets that implement HAProxy's runtime API.

use super::platform::{is_absolute, path_remedy};
use crate::problems::Checker;
use ha_core::state::trust::Access;
use serde::Deserialize;
use std::path::PathBuf;
use toml::Spanned;

const SOCKETS_MAX: usize = 8;
/// HAProxy's names for the access levels.
const LEVELS: [(&str, Access); 3] = [
    ("user", Access::Viewer),
    ("operator", Access::Operator),
    ("admin", Access::Admin),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuntimeSocket {
    pub path: PathBuf,
    /// The highest access level of its clients.
    pub level: Access,
    /// The group that may connect, in addition to root and the agent's user.
    pub group: String,
}

#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "expected { path = \"/run/ha-agent/haproxy.sock\", level = \"admin\", group = \"ha-admin\" }, or a list of such tables"
)]
pub enum RawRuntimeSockets {
    One(RawRuntimeSocket),
    Several(Vec<RawRuntimeSocket>),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawRuntimeSocket {
    /// Socket, or on Windows a pipe such as `'\\.\pipe\haproxy'`.
    pub path: std::path::PathBuf,
    /// `"user"` reads statistics without server addresses, `"operator"` also lists sessions, and
    /// `"admin"` also changes servers. Default: `"operator"`.
    pub level: Option<String>,
    /// Group that may use the socket.
    pub group: Option<String>,
}

pub(crate) fn parse_all(
    checker: &mut Checker<'_>,
    found: Option<&Spanned<RawRuntimeSockets>>,
) -> Vec<RuntimeSocket> {
    let Some(found) = found else {
        return Vec::new();
    };
    let at = found.span().start;
    let all = match found.get_ref() {
        RawRuntimeSockets::One(one) => std::slice::from_ref(one),
        RawRuntimeSockets::Several(all) => all.as_slice(),
    };
    if all.len() > SOCKETS_MAX {
        let found = format!("{} sockets", all.len());
        checker.problem(
            at,
            "runtime_socket",
            found,
            format!("use at most {SOCKETS_MAX}"),
        );
    }
    let mut sockets = Vec::new();
    for raw in all.iter().take(SOCKETS_MAX) {
        if !is_absolute(&raw.path) {
            checker.problem(
                at,
                "runtime_socket.path",
                format!("{:?}", raw.path),
                path_remedy("/run/ha-agent/haproxy.sock", "haproxy.sock"),
            );
        }
        // HAProxy's own default.
        let word = raw.level.as_deref().unwrap_or("operator");
        let level = LEVELS.iter().find(|(known, _)| *known == word);
        if level.is_none() {
            checker.problem(
                at,
                "runtime_socket.level",
                format!("{word:?}"),
                "use one of \"user\", \"operator\", \"admin\"",
            );
        }
        sockets.extend(level.map(|(_, level)| RuntimeSocket {
            path: raw.path.clone(),
            level: *level,
            group: raw.group.clone().unwrap_or_else(|| "ha-admin".to_owned()),
        }));
    }
    sockets
}

#[cfg(test)]
mod tests {
    use super::super::AgentConfig;
    use super::*;

    fn read(line: &str) -> Result<Vec<RuntimeSocket>, String> {
        let text = format!("name = \"a\"\ndata_dir = \"/d\"\nlisten = \"10.0.0.1:1\"\n{line}\n");
        let config = AgentConfig::parse("agent.toml", &text);
        config.map(|c| c.runtime_sockets).map_err(|e| e.to_string())
    }

    #[test]
    fn one_socket_or_one_for_each_level() {
        assert_eq!(read(""), Ok(Vec::new()));
        let one = read("runtime_socket = { path = \"/run/a\" }").unwrap();
        assert_eq!(
            (one[0].level, one[0].group.as_str()),
            (Access::Operator, "ha-admin")
        );
        let two = read("runtime_socket = [{ path = \"/a\", level = \"user\", group = \"nagios\" }, { path = \"/b\", level = \"admin\" }]").unwrap();
        let levels: Vec<Access> = two.iter().map(|s| s.level).collect();
        assert_eq!(levels, [Access::Viewer, Access::Admin]);
        for (line, message) in [
            ("runtime_socket = { path = \"a\" }", "absolute path"),
            (
                "runtime_socket = { path = \"/a\", level = \"root\" }",
                "\"operator\"",
            ),
            (
                "runtime_socket = { path = \"/a\", mode = 600 }",
                "haproxy.sock",
            ),
        ] {
            let error = read(line).unwrap_err();
            assert!(error.contains(message), "{line}: {error}");
        }
    }
}
