//! Hides the settings that can hold a credential: the URLs and header values of a notification
//! channel, the data that a check sends, and the query of its path.

use super::check::CheckKind;
use super::{Check, ClusterConfig, Destination, NotifyChannel};
use std::collections::{BTreeMap, BTreeSet};

/// Stands for the value of a secret in the path of a check.
pub const PLACEHOLDER: &str = "{secret}";

impl ClusterConfig {
    /// The names of the secrets that health checks send, each with the object that has the check.
    pub fn check_secrets(&self) -> BTreeSet<(&str, String)> {
        let mut checks = Vec::new();
        for vip in &self.virtual_ips {
            checks.push(("virtual_ip", &vip.name, &vip.floating.check));
        }
        for backend in &self.backends {
            checks.push(("backend", &backend.name, &backend.check));
            for server in &backend.servers {
                checks.push(("backend", &backend.name, &server.check));
            }
        }
        let mut found = BTreeSet::new();
        for (table, name, check) in checks {
            for kind in check.iter().flat_map(|check| check.kind.leaves()) {
                if let CheckKind::Http(http) = kind.plain()
                    && let Some(secret) = &http.secret
                {
                    found.insert((secret.as_str(), format!("{table} {name}")));
                }
            }
        }
        found
    }
}

/// Replaces what follows the host of a URL, and drops its user and password.
pub fn without_credentials(url: &str, mask: impl FnOnce() -> String) -> String {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + 3));
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let host = authority.rsplit('@').next().unwrap_or_default();
    match rest.trim_end_matches('/') == host {
        true => url.to_owned(),
        false => format!("{scheme}{host}/{}", mask()),
    }
}

/// Replaces the query of an HTTP path.
pub fn without_query(path: &str, mask: impl FnOnce() -> String) -> String {
    match path.split_once('?') {
        Some((path, _)) => format!("{path}?{}", mask()),
        None => path.to_owned(),
    }
}

/// Names a secret that an edit creates for `channel`. Each value gets a name of its own, so it
/// takes effect together with the configuration that refers to it.
pub fn generated_name(channel: &str, random: u32) -> String {
    format!("auto.{channel:.40}.{random:08x}")
}

/// Whether a name has the form of [`generated_name`].
pub fn is_generated(name: &str) -> bool {
    let parts = name.strip_prefix("auto.").and_then(|n| n.rsplit_once('.'));
    parts.is_some_and(|(_, end)| end.len() == 8 && end.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// Numbers the values that it hides, so that configurations can still be compared.
#[derive(Default)]
pub struct Redactor(BTreeMap<Vec<u8>, usize>);

impl Redactor {
    pub fn config(&mut self, config: &ClusterConfig) -> ClusterConfig {
        let mut config = config.clone();
        for vip in &mut config.virtual_ips {
            self.check(&mut vip.floating.check);
        }
        for backend in &mut config.backends {
            self.check(&mut backend.check);
            backend
                .servers
                .iter_mut()
                .for_each(|s| self.check(&mut s.check));
        }
        config.notifies.iter_mut().for_each(|n| self.channel(n));
        config
    }

    fn mask(&mut self, value: &[u8]) -> String {
        let next = self.0.len() + 1;
        format!("[hidden-{}]", self.0.entry(value.to_vec()).or_insert(next))
    }

    fn url(&mut self, url: &mut String) {
        *url = without_credentials(url, || self.mask(url.as_bytes()));
    }

    fn bytes(&mut self, bytes: &mut Vec<u8>) {
        if !bytes.is_empty() {
            *bytes = self.mask(bytes).into_bytes();
        }
    }

    fn channel(&mut self, channel: &mut NotifyChannel) {
        match &mut channel.to {
            Destination::Webhook { url } => self.url(url),
            Destination::Mail { .. } | Destination::Syslog { .. } | Destination::Action { .. } => {}
        }
        let options = &mut channel.options;
        options.proxy.iter_mut().for_each(|url| self.url(url));
        options
            .oauth
            .iter_mut()
            .for_each(|o| self.url(&mut o.token_url));
        options
            .headers
            .values_mut()
            .for_each(|value| *value = self.mask(value.as_bytes()));
    }

    fn check(&mut self, check: &mut Option<Check>) {
        check
            .iter_mut()
            .for_each(|check| self.kind(&mut check.kind));
    }

    fn kind(&mut self, kind: &mut CheckKind) {
        match kind {
            CheckKind::Exchange { steps, .. } => {
                steps.iter_mut().for_each(|s| self.bytes(&mut s.send))
            }
            CheckKind::Udp { send, .. } => self.bytes(send),
            CheckKind::Http(http) => {
                http.path = without_query(&http.path, || self.mask(http.path.as_bytes()));
            }
            CheckKind::Connect(_, kind) => self.kind(kind),
            CheckKind::All(parts) | CheckKind::Any(parts) => {
                parts.iter_mut().for_each(|k| self.kind(k))
            }
            CheckKind::Other { settings, .. } => *settings = self.mask(settings.as_bytes()),
            CheckKind::Tcp { .. }
            | CheckKind::Tls { .. }
            | CheckKind::TlsHello { .. }
            | CheckKind::Icmp
            | CheckKind::Service { .. }
            | CheckKind::Command { .. }
            | CheckKind::Agent { .. }
            | CheckKind::Always { .. } => {}
        }
    }
}

impl Destination {
    /// The destination for people, without the credential in a webhook's URL.
    pub fn redacted(&self) -> String {
        match self {
            Destination::Webhook { url } => {
                format!("webhook {}", without_credentials(url, || "...".to_owned()))
            }
            other => other.to_string(),
        }
    }
}
