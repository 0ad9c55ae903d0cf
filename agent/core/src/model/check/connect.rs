//! The options with which a check opens its connection, as in HAProxy's `tcp-check connect`.

use super::settings::{SettingsText, Value};
use crate::model::SendProxy;
use serde::Serialize;
use std::net::IpAddr;

/// The options of [`super::CheckKind::Connect`]. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ConnectOptions {
    /// The address of one part of an `all` or `any`.
    pub addr: Option<IpAddr>,
    /// `None`: the backend's header, if the check connects to a port that clients use.
    pub send_proxy: Option<SendProxy>,
    /// Whether an exchange runs inside TLS.
    pub ssl: bool,
    /// The SNI of an exchange. The other kinds have their own.
    pub sni: Option<String>,
    /// Whether the certificate must be trusted and valid.
    pub verify: bool,
    /// The file with the trusted certificates on each node; `None`: the system CA trust store.
    pub ca_file: Option<String>,
    pub verify_host: VerifyHost,
}

/// The name that a verified certificate must have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub enum VerifyHost {
    /// The SNI, or else the IP address.
    #[default]
    Requested,
    Named(String),
    Any,
}

impl ConnectOptions {
    pub(super) fn settings(&self) -> SettingsText {
        let text = |text: &str| Value::Text(text.to_owned());
        let flag = |set: bool| set.then_some(Value::Flag(true));
        let host = match &self.verify_host {
            VerifyHost::Requested => None,
            VerifyHost::Named(name) => Some(text(name)),
            VerifyHost::Any => Some(Value::Flag(false)),
        };
        SettingsText::default()
            .with("addr", self.addr.map(|a| Value::Text(a.to_string())))
            .with("send_proxy", self.send_proxy.map(|v| text(v.word())))
            .with("ssl", flag(self.ssl))
            .with("sni", self.sni.as_deref().map(text))
            .with("verify", flag(self.verify))
            .with("ca_file", self.ca_file.as_deref().map(text))
            .with("verifyhost", host)
    }

    /// Fails if a setting is not valid in this version.
    pub(super) fn read(mut given: SettingsText) -> Result<ConnectOptions, ()> {
        let version = |word: String| {
            let mut all = SendProxy::ALL.into_iter();
            all.find(|v| v.word() == word).ok_or(())
        };
        let address = |text: String| text.parse::<IpAddr>().map_err(drop);
        let options = ConnectOptions {
            addr: given.text("addr")?.map(address).transpose()?,
            send_proxy: given.text("send_proxy")?.map(version).transpose()?,
            ssl: given.flag("ssl")?.unwrap_or_default(),
            sni: given.text("sni")?,
            verify: given.flag("verify")?.unwrap_or_default(),
            ca_file: given.text("ca_file")?,
            verify_host: match given.take("verifyhost") {
                None => VerifyHost::Requested,
                Some(Value::Text(name)) => VerifyHost::Named(name),
                Some(Value::Flag(false)) => VerifyHost::Any,
                Some(_) => return Err(()),
            },
        };
        given.is_empty().then_some(options).ok_or(())
    }
}
