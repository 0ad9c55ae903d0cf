//! Converts a check kind to and from its form in records: a name and a settings text.

use super::kind::{CheckKind, ExchangeStep, HttpCheck, HttpsCheck, WITHIN_DEFAULT, WITHIN_MAX};
use super::settings::{SettingsText, Value};
use super::{CheckClose, ConnectOptions, KindName};
use crate::base::hex;

/// Allows `all` of `any`, or `any` of `all`.
const NESTED_MAX: usize = 2;

/// The settings are not valid in this version.
type Unsupported = ();

impl CheckKind {
    /// Returns the canonical settings text, such as `port = 5022, close = "rst"`. It is part of the
    /// records and must stay byte for byte.
    pub fn settings(&self) -> String {
        match self {
            CheckKind::Other { settings, .. } => settings.clone(),
            kind => table(kind).to_string(),
        }
    }

    /// Decodes a kind. An unknown kind, or one with unknown settings, becomes [`CheckKind::Other`],
    /// so that it is written back unchanged.
    pub fn from_record(name: &str, settings: &str) -> CheckKind {
        let known = SettingsText::parse(settings).and_then(|given| read(name, given, 0).ok());
        known.unwrap_or_else(|| CheckKind::Other {
            name: name.to_owned(),
            settings: settings.to_owned(),
        })
    }
}

pub(super) fn table(kind: &CheckKind) -> SettingsText {
    let settings =
        SettingsText::default().with("port", kind.port().map(|p| Value::Number(p.into())));
    match kind {
        CheckKind::Tcp { close, .. } => settings.with("close", some(close.word())),
        CheckKind::Exchange { steps, .. } => {
            let steps = steps.iter().map(|s| Value::Table(step(s))).collect();
            settings.with("steps", Some(Value::List(steps)))
        }
        CheckKind::Http(http) => http_table(settings, http),
        CheckKind::Tls { sni, days, .. } => settings
            .with("sni", sni.as_deref().and_then(some))
            .with("days", Some(Value::Number((*days).into()))),
        CheckKind::TlsHello { sni, .. } => settings.with("sni", sni.as_deref().and_then(some)),
        CheckKind::Connect(options, kind) => table(kind)
            .with("check", some(kind.name()))
            .with("connect", Some(Value::Table(options.settings()))),
        CheckKind::Udp { send, expect, .. } => {
            bytes(settings, send).with("expect", expect.as_deref().and_then(some))
        }
        CheckKind::Icmp | CheckKind::Agent { .. } | CheckKind::Other { .. } => settings,
        CheckKind::Service { name } => settings.with("service", some(name)),
        CheckKind::Command { action } => settings.with("command", some(action)),
        CheckKind::Always { up } => settings.with("always", some(up_word(*up))),
        CheckKind::All(parts) | CheckKind::Any(parts) => {
            let named = |part: &CheckKind| {
                let inner = match part {
                    CheckKind::Other { settings, .. } => {
                        SettingsText::parse(settings).unwrap_or_default()
                    }
                    part => table(part),
                };
                Value::Table(inner.with("kind", some(part.name())))
            };
            settings.with("of", Some(Value::List(parts.iter().map(named).collect())))
        }
    }
}

fn http_table(settings: SettingsText, http: &HttpCheck) -> SettingsText {
    let statuses = http.status.iter().map(|(from, to)| {
        let ends = [*from, *to].map(|n| Value::Number(n.into()));
        Value::List(ends.into())
    });
    let tls = http.tls.as_ref();
    settings
        .with("method", some(&http.method))
        .with("path", some(&http.path))
        .with("host", http.host.as_deref().and_then(some))
        .with("status", Some(Value::List(statuses.collect())))
        .with("expect", http.expect.as_deref().and_then(some))
        .with("secret", http.secret.as_deref().and_then(some))
        .with("verify", tls.map(|t| Value::Flag(t.verify)))
        .with("sni", tls.and_then(|t| t.sni.as_deref()).and_then(some))
}

fn step(step: &ExchangeStep) -> SettingsText {
    bytes(SettingsText::default(), &step.send)
        .with("expect", step.expect.as_deref().and_then(some))
        .with("within", Some(Value::Number(step.within.into())))
}

/// Writes valid UTF-8 as text, and anything else as hexadecimal.
fn bytes(settings: SettingsText, sent: &[u8]) -> SettingsText {
    match std::str::from_utf8(sent) {
        Ok("") => settings,
        Ok(text) => settings.with("send", some(text)),
        Err(_) => settings.with("send_hex", some(&hex::encode(sent))),
    }
}

#[allow(clippy::unnecessary_wraps)] // `SettingsText::with` takes an `Option`.
fn some(text: &str) -> Option<Value> {
    Some(Value::Text(text.to_owned()))
}

fn read(name: &str, mut given: SettingsText, depth: usize) -> Result<CheckKind, Unsupported> {
    let kind = match KindName::from_word(name).ok_or(())? {
        KindName::Tcp => CheckKind::Tcp {
            port: port(&mut given)?,
            close: match given.text("close")? {
                None => CheckClose::default(),
                Some(word) => CheckClose::from_word(&word).ok_or(())?,
            },
        },
        KindName::Exchange => {
            let steps = given.list("steps")?.into_iter().map(read_step);
            CheckKind::Exchange {
                port: port(&mut given)?,
                steps: steps.collect::<Result<_, _>>()?,
            }
        }
        KindName::Http => CheckKind::Http(read_http(&mut given, false)?),
        KindName::Https => CheckKind::Http(read_http(&mut given, true)?),
        KindName::Tls => CheckKind::Tls {
            port: port(&mut given)?,
            sni: given.text("sni")?,
            days: given.number("days", 0)?.unwrap_or_default(),
        },
        KindName::TlsHello => CheckKind::TlsHello {
            port: port(&mut given)?,
            sni: given.text("sni")?,
        },
        KindName::Connect => {
            let Some(Value::Table(options)) = given.take("connect") else {
                return Err(());
            };
            let name = given.text("check")?.ok_or(())?;
            // At this depth, `all` and `any` are refused.
            let kind = read(&name, given, NESTED_MAX)?;
            let options = ConnectOptions::read(options)?;
            return Ok(CheckKind::Connect(Box::new(options), Box::new(kind)));
        }
        KindName::Udp => CheckKind::Udp {
            port: port(&mut given)?,
            send: read_bytes(&mut given)?,
            expect: given.text("expect")?,
        },
        KindName::Icmp => CheckKind::Icmp,
        KindName::Service => CheckKind::Service {
            name: given.text("service")?.ok_or(())?,
        },
        KindName::Command => CheckKind::Command {
            action: given.text("command")?.ok_or(())?,
        },
        KindName::Agent => CheckKind::Agent {
            port: port(&mut given)?.ok_or(())?,
        },
        KindName::Always => CheckKind::Always {
            up: match given.text("always")? {
                None => true,
                Some(word) if word == up_word(true) => true,
                Some(word) if word == up_word(false) => false,
                Some(_) => return Err(()),
            },
        },
        KindName::All => CheckKind::All(read_parts(&mut given, depth)?),
        KindName::Any => CheckKind::Any(read_parts(&mut given, depth)?),
    };
    given.is_empty().then_some(kind).ok_or(())
}

/// An unknown part becomes [`CheckKind::Other`] without affecting the other parts.
fn read_parts(given: &mut SettingsText, depth: usize) -> Result<Vec<CheckKind>, Unsupported> {
    if depth >= NESTED_MAX {
        return Err(());
    }
    let part = |value| {
        let Value::Table(mut inner) = value else {
            return Err(());
        };
        let name = inner.text("kind")?.ok_or(())?;
        let settings = inner.to_string();
        Ok(read(&name, inner, depth + 1).unwrap_or(CheckKind::Other { name, settings }))
    };
    given.list("of")?.into_iter().map(part).collect()
}

fn read_http(given: &mut SettingsText, tls: bool) -> Result<HttpCheck, Unsupported> {
    let default = HttpCheck::default();
    let range = |value| {
        let Value::List(ends) = value else {
            return Err(());
        };
        let [Value::Number(from), Value::Number(to)] = ends.as_slice() else {
            return Err(());
        };
        let number = |n: &u64| u16::try_from(*n).map_err(drop);
        Ok((number(from)?, number(to)?))
    };
    let status: Vec<(u16, u16)> = given
        .list("status")?
        .into_iter()
        .map(range)
        .collect::<Result<_, _>>()?;
    let https = HttpsCheck {
        verify: given.flag("verify")?.unwrap_or_default(),
        sni: given.text("sni")?,
    };
    if !tls && https != HttpsCheck::default() {
        return Err(());
    }
    Ok(HttpCheck {
        port: port(given)?,
        tls: tls.then_some(https),
        method: given.text("method")?.unwrap_or(default.method),
        path: given.text("path")?.unwrap_or(default.path),
        host: given.text("host")?,
        status: if status.is_empty() {
            default.status
        } else {
            status
        },
        expect: given.text("expect")?,
        secret: given.text("secret")?,
    })
}

fn read_step(value: Value) -> Result<ExchangeStep, Unsupported> {
    let Value::Table(mut given) = value else {
        return Err(());
    };
    let step = ExchangeStep {
        send: read_bytes(&mut given)?,
        expect: given.text("expect")?,
        within: given.number("within", 1)?.unwrap_or(WITHIN_DEFAULT),
    };
    (given.is_empty() && step.within <= WITHIN_MAX)
        .then_some(step)
        .ok_or(())
}

fn read_bytes(given: &mut SettingsText) -> Result<Vec<u8>, Unsupported> {
    match (given.text("send")?, given.text("send_hex")?) {
        (None, None) => Ok(Vec::new()),
        (Some(text), None) => Ok(text.into_bytes()),
        (None, Some(digits)) => hex::read(&digits).ok_or(()),
        (Some(_), Some(_)) => Err(()),
    }
}

fn port(given: &mut SettingsText) -> Result<Option<u16>, Unsupported> {
    given.number("port", 1)
}

const fn up_word(up: bool) -> &'static str {
    if up { "up" } else { "down" }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tcp(port: Option<u16>, close: CheckClose) -> CheckKind {
        CheckKind::Tcp { port, close }
    }

    #[test]
    fn a_kind_round_trips_through_its_record() {
        let image_now = ExchangeStep {
            send: b"000000011SERVER_PING".to_vec(),
            expect: Some("SUCCESS".to_owned()),
            within: 4096,
        };
        let raw = ExchangeStep {
            send: vec![0xff, 0],
            expect: None,
            within: 1,
        };
        let https = HttpCheck {
            port: Some(443),
            tls: Some(HttpsCheck {
                verify: true,
                sni: Some("a".to_owned()),
            }),
            status: vec![(200, 299), (401, 401)],
            expect: Some("\"ok\"".to_owned()),
            ..HttpCheck::default()
        };
        let service = || CheckKind::Service {
            name: "ts".to_owned(),
        };
        for (kind, settings) in [
            (
                tcp(Some(5022), CheckClose::Rst),
                r#"port = 5022, close = "rst""#,
            ),
            (tcp(None, CheckClose::Fin), r#"close = "fin""#),
            (CheckKind::Always { up: true }, r#"always = "up""#),
            (CheckKind::Always { up: false }, r#"always = "down""#),
            (
                CheckKind::Exchange {
                    port: Some(6000),
                    steps: vec![image_now, raw],
                },
                r#"port = 6000, steps = [{ send = "000000011SERVER_PING", expect = "SUCCESS", within = 4096 }, { send_hex = "ff00", within = 1 }]"#,
            ),
            (
                CheckKind::Http(HttpCheck::default()),
                r#"method = "GET", path = "/", status = [[200, 399]]"#,
            ),
            (
                CheckKind::Http(https),
                r#"port = 443, method = "GET", path = "/", status = [[200, 299], [401, 401]], expect = "\"ok\"", verify = true, sni = "a""#,
            ),
            (
                CheckKind::Tls {
                    port: None,
                    sni: None,
                    days: 14,
                },
                "days = 14",
            ),
            (
                CheckKind::Udp {
                    port: Some(161),
                    send: b"x".to_vec(),
                    expect: None,
                },
                r#"port = 161, send = "x""#,
            ),
            (
                CheckKind::Http(HttpCheck {
                    secret: Some("key".to_owned()),
                    ..HttpCheck::default()
                }),
                r#"method = "GET", path = "/", status = [[200, 399]], secret = "key""#,
            ),
            (CheckKind::Icmp, ""),
            (service(), r#"service = "ts""#),
            (
                CheckKind::Command {
                    action: "look".to_owned(),
                },
                r#"command = "look""#,
            ),
            (
                CheckKind::All(vec![
                    tcp(Some(1), CheckClose::Rst),
                    CheckKind::Any(vec![CheckKind::Icmp, service()]),
                ]),
                r#"of = [{ port = 1, close = "rst", kind = "tcp" }, { of = [{ kind = "icmp" }, { service = "ts", kind = "service" }], kind = "any" }]"#,
            ),
        ] {
            assert_eq!(kind.settings(), settings);
            assert_eq!(CheckKind::from_record(kind.name(), settings), kind);
        }
        assert_eq!(
            CheckKind::from_record("tcp", ""),
            tcp(None, CheckClose::Rst),
            "missing settings have defaults"
        );
    }

    #[test]
    fn unknown_kinds_are_preserved() {
        for (name, settings) in [
            ("later", "port = 80, path = \"/\""),
            ("http", "verify = true"),
            ("http", "status = [200]"),
            ("exchange", "steps = [{ within = 0 }]"),
            ("exchange", "steps = [{ within = 70000 }]"),
            ("udp", "send_hex = \"abc\""),
            ("tcp", "port = 0"),
            ("tcp", "port = 70000"),
            ("tcp", "port = \"5022\""),
            ("tcp", "close = \"bye\""),
            ("tcp", "port = 5022, tls = \"yes\""),
            ("tcp", "port = 1, port = 2"),
            ("tcp", "port ="),
            ("service", ""),
            ("always", "always = \"perhaps\""),
            ("always", "port = 1"),
            ("all", "of = [1]"),
            ("", "\u{0}"),
        ] {
            let kind = CheckKind::from_record(name, settings);
            assert!(matches!(kind, CheckKind::Other { .. }), "{name} {settings}");
            assert_eq!((kind.name(), kind.settings().as_str()), (name, settings));
        }
    }

    /// The name is needed to report members that do not support the kind.
    #[test]
    fn unknown_parts_are_preserved() {
        let settings = r#"of = [{ kind = "icmp" }, { colour = "red", kind = "later" }]"#;
        let kind = CheckKind::from_record("all", settings);
        assert!(kind.names().contains("later"));
        assert_eq!(kind.settings(), settings);
        let too_deep = r#"of = [{ kind = "any", of = [{ kind = "any", of = [] }] }]"#;
        let kind = CheckKind::from_record("all", too_deep);
        assert!(
            kind.leaves()
                .iter()
                .all(|k| matches!(k, CheckKind::Other { .. }))
        );
    }
}
