//! Reduces a health check to the parts that HAProxy can run.

use super::probe::{Connection, Method, sequence};
use super::servers::Instance;
use ha_core::model::check::{CheckClose, CheckKind};
use ha_core::model::{Check, SeenBy};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Combination {
    All,
    Any,
}

pub(super) enum Test {
    Always {
        up: bool,
    },
    One(Connection),
    /// At least two parts. None is fixed or has the same combination.
    Combined(Combination, Vec<Test>),
}

impl Test {
    /// Returns the test of a server, and how it differs from the server's check.
    pub(super) fn of(server: &Instance<'_>) -> (Test, Vec<String>) {
        let Some(check) = server.check() else {
            return (Test::Always { up: true }, Vec::new());
        };
        let mut reducer = Reducer {
            check,
            server,
            notes: Vec::new(),
            omitted: Vec::new(),
        };
        let (test, instead) = match reducer.reduce(&check.kind) {
            Some(test) => (test, "decides by the other parts of the check".to_owned()),
            None => reducer.substitute(),
        };
        let Reducer {
            mut notes, omitted, ..
        } = reducer;
        if !omitted.is_empty() {
            notes.push(format!(
                "HAProxy cannot run {}, so it {instead}",
                omitted.join(" or ")
            ));
        }
        if check.seen_by == SeenBy::Node {
            notes.push("HAProxy checks from its own host, not from the server's node".to_owned());
        }
        if check.spread > 0 {
            notes.push(
                "HAProxy does not vary the interval until you set `spread-checks`".to_owned(),
            );
        }
        (test, notes)
    }

    /// The single HAProxy check that performs the whole test, if there is one.
    pub(super) fn method(&self) -> Option<Method> {
        match self {
            Test::One(connection) => Some(connection.method()),
            Test::Combined(Combination::All, parts) => {
                let connections = parts.iter().map(|part| match part {
                    Test::One(connection) => Some(connection),
                    _ => None,
                });
                sequence(&connections.collect::<Option<Vec<_>>>()?)
            }
            _ => None,
        }
    }

    pub(super) fn connections(&self) -> Vec<&Connection> {
        match self {
            Test::Always { .. } => Vec::new(),
            Test::One(connection) => vec![connection],
            Test::Combined(_, parts) => parts.iter().flat_map(Test::connections).collect(),
        }
    }
}

struct Reducer<'a> {
    check: &'a Check,
    server: &'a Instance<'a>,
    notes: Vec<String>,
    /// The parts that HAProxy cannot run.
    omitted: Vec<String>,
}

impl Reducer<'_> {
    fn reduce(&mut self, kind: &CheckKind) -> Option<Test> {
        match kind {
            CheckKind::Always { up } => Some(Test::Always { up: *up }),
            CheckKind::All(parts) => self.combine(Combination::All, parts),
            CheckKind::Any(parts) => self.combine(Combination::Any, parts),
            _ => {
                let found = Connection::new(kind, self.check, self.server, &mut self.notes);
                if found.is_none() {
                    self.omitted.push(format!("`{kind}`"));
                }
                found.map(Test::One)
            }
        }
    }

    fn combine(&mut self, how: Combination, kinds: &[CheckKind]) -> Option<Test> {
        let (neutral, omitted) = (how == Combination::All, self.omitted.len());
        let mut parts = Vec::new();
        for part in kinds.iter().filter_map(|kind| self.reduce(kind)) {
            match part {
                Test::Always { up } if up == neutral => {}
                Test::Always { .. } => return Some(part),
                Test::Combined(inner, nested) if inner == how => parts.extend(nested),
                part => parts.push(part),
            }
        }
        match parts.len() {
            0 => (self.omitted.len() == omitted).then_some(Test::Always { up: neutral }),
            1 => parts.pop(),
            _ => Some(Test::Combined(how, parts)),
        }
    }

    /// Replaces a check of which HAProxy can run nothing, and describes the replacement.
    fn substitute(&mut self) -> (Test, String) {
        let connect = self.server.client_ports.first().and_then(|ports| {
            let port = ports.first;
            let kind = CheckKind::Tcp {
                port: Some(port),
                close: CheckClose::Rst,
            };
            let connection =
                Connection::new(&kind, &Check::default(), self.server, &mut self.notes)?;
            Some((
                Test::One(connection),
                format!("only connects to TCP port {port} of the server"),
            ))
        });
        connect.unwrap_or_else(|| {
            (
                Test::Always { up: true },
                "treats the server as always UP".to_owned(),
            )
        })
    }
}
