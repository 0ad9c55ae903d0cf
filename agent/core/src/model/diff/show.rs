//! Formats configuration values for a diff.

use crate::base::network::Network;
use crate::base::time::format_duration;
use crate::model::check::CheckKind;
use crate::model::*;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// Formats a value in the style of the configuration file.
pub(super) trait ConfigDisplay {
    fn show(&self) -> String;
}

macro_rules! show {
    ($($type:ty: |$value:ident| $text:expr;)*) => {$(
        impl ConfigDisplay for $type {
            fn show(&self) -> String {
                let $value = self;
                $text
            }
        }
    )*};
}

show! {
    String: |s| format!("{s:?}");
    bool: |b| b.to_string();
    OnQuorumLoss: |policy| policy.word().to_owned();
    Box<TimingSettings>: |s| format!("{} (failover timeout {})", s.timing.word(), s.failover_timeout.show());
    OnMove: |policy| policy.word().to_owned();
    Box<OwnerProbe>: |p| format!("{} on port {} for {}", p.protocol.word(), p.port, p.allow.show());
    Box<BackupSchedule>: |b| format!("every {}, keep {}, secret {}", b.every.show(), b.keep, b.secret);
    u8: |n| n.to_string();
    u16: |n| n.to_string();
    u32: |n| n.to_string();
    u64: |n| n.to_string();
    BTreeMap<u16, String>: |names| {
        let each = names.iter().map(|(port, name)| format!("{port} = {name:?}"));
        format!("{{{}}}", Vec::from_iter(each).join(", "))
    };
    IpAddr: |a| a.to_string();
    Duration: |d| format_duration(*d);
    PortRange: |r| r.to_string();
    Balance: |b| match b {
        Balance::Hash(HashKey::Src) => "hash [src]",
        Balance::Hash(HashKey::Dst) => "hash [dst]",
        Balance::Hash(HashKey::Both) => "hash [src, dst]",
        other => other.word(),
    }.to_owned();
    LocalPorts: |p| match p {
        LocalPorts::None => "none".to_owned(),
        LocalPorts::Listed(ranges) => ranges.show(),
        LocalPorts::All => "all".to_owned(),
    };
    OnAllDown: |o| o.word().to_owned();
    OnUp: |o| o.word().to_owned();
    OnDown: |o| o.word().to_owned();
    Mode: |m| m.word().to_owned();
    ForwardFor: |f| f.word().to_owned();
    ForwardMode: |f| f.word().to_owned();
    SessionLog: |l| l.word().to_owned();
    SendProxy: |s| s.word().to_owned();
    Source: |s| s.word().to_owned();
    Rate: |r| r.to_string();
    Network: |n| n.to_string();
    BindingMode: |m| match m {
        BindingMode::Commit => "commit",
        BindingMode::Async => "async",
    }.to_owned();
    Failback: |f| match f {
        Failback::Never => "never".to_owned(),
        Failback::Manual => "manual".to_owned(),
        Failback::Auto { prefer, hold_down } => format!("auto to {prefer} after {}", format_duration(*hold_down)),
    };
    Destination: |d| match d {
        Destination::Mail { to, mailer, .. } => format!("mail to {} by {mailer}", to.join(", ")),
        other => other.to_string(),
    };
    SyslogFraming: |f| f.word().to_owned();
    WebhookFormat: |f| f.word().to_owned();
    OAuthClient: |o| format!("client {:?} of {} for {:?}", o.client_id, o.token_url, o.scope);
    TimeWindow: |h| h.to_string();
    EventFilter: |w| match w {
        EventFilter::Events(words) => words.show(),
        EventFilter::From(severity) => format!("all from {} on", severity.word()),
    };
    TriggerCondition: |o| o.to_string();
    GroupBalance: |b| b.word().to_owned();
    GroupMember: |m| {
        let weight = if m.weight == 1 { String::new() } else { format!(" weight {}", m.weight) };
        let clients = if m.clients.is_empty() { String::new() } else { format!(" for {}", m.clients.show()) };
        format!("{}{weight}{clients}", m.backend)
    };
    Pin: |p| format!("{} to {}", p.clients.show(), p.server);
    CheckKind: |k| format!("{} ({})", k.name(), k.settings());
    Check: |c| format!("{} every {}", c.kind.show(), format_duration(c.inter));
    SeenBy: |s| s.word().to_owned();
    InitState: |s| s.word().to_owned();
    ServerName: |s| s.to_string();
    AgentCheck: |a| format!("port {} every {}", a.port, format_duration(a.inter));
    CertificateRule: |c| {
        let at = c.port.map_or_else(String::new, |port| format!(" at port {port}"));
        let wildcard = if c.wildcard { "allow" } else { "warn" };
        format!("{} days{at}, wildcard {wildcard}", c.days)
    };
    Persistence: |p| format!("table {:?} for {}", p.table, format_duration(p.expire));
}

impl<T: ConfigDisplay> ConfigDisplay for Option<T> {
    fn show(&self) -> String {
        self.as_ref()
            .map_or_else(|| "none".to_owned(), ConfigDisplay::show)
    }
}

impl<T: ConfigDisplay> ConfigDisplay for Vec<T> {
    fn show(&self) -> String {
        let each: Vec<String> = self.iter().map(ConfigDisplay::show).collect();
        format!("[{}]", each.join(", "))
    }
}
