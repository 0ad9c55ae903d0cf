//! The names and severities by which notification channels and triggers select events.

use super::{EventKind, TrustChange};
use crate::model::{Destination, EventFilter, NotifyChannel, Severity};

/// The kind of the event that reports two simultaneous VIP owners.
pub const SPLIT_BRAIN: &str = "split-brain";
/// The kind of the event that reports unfinished jobs.
pub const JOBS_CUT: &str = "jobs-cut";
/// The kind of the event that reports the result of a repair.
pub const REPAIR: &str = "repair";

/// The kind of the event that reports clients that `allow` or `deny` has rejected.
pub const CLIENTS_REJECTED: &str = "clients-rejected";

/// The names that a channel's `events` accepts, with descriptions. Event kinds are accepted too.
pub const EVENT_NAMES: &[(&str, &str)] = &[
    ("audit", "all audit log events"),
    ("holder-changed", "a node acquired the virtual IPs"),
    (
        "holder-unsteady",
        "the virtual IPs moved twice within a minute",
    ),
    ("server-down", "a server failed its health checks"),
    ("server-up", "a server recovered"),
    ("backend-down", "the last server of a backend went down"),
    ("node-joined", "a node joined the cluster"),
    ("node-left", "a node was removed"),
    ("config-applied", "a configuration was applied"),
    ("holder", "all VIP owner events"),
    ("health", "all server health events"),
    (
        "admin",
        "administrative changes to nodes, servers and clients",
    ),
    ("config", "configurations"),
    ("member", "membership and agent version changes"),
    (
        "trust",
        "tokens, users, certificate authorities, secrets and backups",
    ),
    ("claim", "IP address conflict on a virtual IP"),
    (
        "certificate",
        "problems with server certificates or frontend DNS names",
    ),
    ("dns", "a server's DNS name changed or stopped resolving"),
    ("mesh", "a connectivity check failed or recovered"),
    ("same", "a consistency check failed or recovered"),
    ("label", "a node label added or removed servers"),
    ("stall", "a machine was paused"),
    ("action", "an action ran on behalf of the cluster"),
    (
        "action-failed",
        "an action failed or its outcome is unknown, and a user must decide",
    ),
    (
        REPAIR,
        "a node has repaired its service, has failed to, or has given up",
    ),
    (
        CLIENTS_REJECTED,
        "`allow` or `deny` has rejected clients; a VIP owner reports each frontend once a day",
    ),
    ("sessions-ended", "a user ended sessions"),
    ("outage", "the beginning and the end of most conditions"),
    ("quorum-lost", "a node has no quorum"),
    ("quorum-restored", "that node has quorum again"),
    ("vip-down", "no node can serve the virtual IPs"),
    ("vip-up", "the virtual IPs have a working owner again"),
    (
        "vip-unreachable",
        "the standby nodes cannot reach the virtual IPs",
    ),
    ("vip-reachable", "they reach them again"),
    ("backend-up", "a backend has a usable server again"),
    ("node-down", "a node is unreachable"),
    ("node-up", "a node is reachable again"),
    ("node-ineligible", "a node cannot own the virtual IPs"),
    ("node-eligible", "a node can own them again"),
    ("redundancy-lost", "one more failure would cause an outage"),
    ("redundancy-restored", "any one node can fail again"),
    ("active-server", "a backend has another active server"),
    ("hook-failed", "a hook failed"),
    ("hook-recovered", "a hook works again"),
    ("direct-failed", "direct mode cannot use a server"),
    ("direct-recovered", "that problem has ended"),
    ("notify-dropped", "a notification was undeliverable"),
    ("node-stale", "a node's data was reverted or lost"),
    ("node-repaired", "that node has current data again"),
    (
        "disk-fault",
        "a node's disk is nearly full or failing, or its files are damaged",
    ),
    ("disk-recovered", "that problem has ended"),
    ("backup-failed", "a scheduled backup failed"),
    ("backup-recovered", "backups work again"),
    ("notify-failed", "a notification channel cannot deliver"),
    ("notify-recovered", "that channel delivers again"),
    ("survivor", "a node has served without quorum"),
    (
        "segment-fault",
        "a node cannot rely on the network segment of the virtual IPs",
    ),
    ("segment-recovered", "that problem has ended"),
    ("adapter-fault", "a node has a network adapter fault"),
    ("adapter-recovered", "that fault has ended"),
    (
        "stop-pending",
        "a change of on_quorum_loss to stop waits for a member",
    ),
    ("stop-settled", "that change no longer waits"),
    ("port-down", "a port fails on every server"),
    ("port-up", "that port works again"),
    ("extra-active", "more servers are active than expected"),
    ("extra-active-ended", "that problem has ended"),
    (
        "probe-missing",
        "no load balancer polls the owner probe of a node",
    ),
    ("probe-resumed", "that problem has ended"),
    ("restart", "a machine shuts down, or returns from that"),
    (
        "node-overdue",
        "a machine is not back 30 minutes after its shutdown",
    ),
    ("node-returned", "that problem has ended"),
    ("left-out", "a node has been out of service for a day"),
    ("server-hung", "a server leaves requests unanswered"),
    ("server-answers", "that server no longer counts as hung"),
    ("packet-loss", "a node loses many packets"),
    ("packet-loss-ended", "that problem has ended"),
    ("vip-flapping", "the virtual IPs keep moving"),
    ("vip-steady", "that problem has ended"),
    (SPLIT_BRAIN, "two nodes owned the virtual IPs at once"),
    (JOBS_CUT, "jobs ended unfinished, and must be sent again"),
    (
        "jobs-waiting",
        "jobs have long waited for a server, or fill a port",
    ),
    ("jobs-moving", "that problem has ended"),
];

/// Event kinds that are irrelevant to an audit and can be numerous.
const NOT_AUDITED: &[&str] = &["certificate", "health", "dns", "mesh", "same", "stall"];

/// An event's specific name, or empty if it has only a kind, and its usual severity. See
/// [`rating`](super::rating) for the severity in context.
pub fn classify(what: &EventKind) -> (&str, Severity) {
    use Severity::{Critical, Info, Notice, Warning};
    match what {
        EventKind::OwnerChanged { .. } => ("holder-changed", Warning),
        EventKind::OwnerFlapping { .. } => ("holder-unsteady", Critical),
        EventKind::ServerWentDown { .. } => ("server-down", Warning),
        EventKind::ServerWentUp { .. } => ("server-up", Notice),
        EventKind::BackendWentDown { .. } => ("backend-down", Critical),
        EventKind::MemberAdded { .. } | EventKind::MemberAdmitted { .. } => ("node-joined", Notice),
        EventKind::MemberRemoved { .. } => ("node-left", Notice),
        EventKind::ConfigApplied { .. } => ("config-applied", Notice),
        EventKind::Recovered { .. } | EventKind::Restored => ("", Critical),
        EventKind::LockTaken { .. }
        | EventKind::LockReturned
        | EventKind::Trust(TrustChange::SignedIn { .. } | TrustChange::SignedOut { .. })
        | EventKind::MemberDescribed { .. } => ("", Info),
        EventKind::Note { .. } | EventKind::Typed(_) => match what.kind() {
            "claim" => ("", Critical),
            "active-server" | SPLIT_BRAIN | JOBS_CUT | REPAIR | CLIENTS_REJECTED => ("", Warning),
            "action-failed" | "certificate" | "dns" | "mesh" | "notify-dropped" | "same"
            | "stall" => ("", Warning),
            _ => ("", Notice),
        },
        _ => ("", Notice),
    }
}

/// Whether the event belongs in the audit log, which records user actions and cluster changes.
pub fn is_audited(what: &EventKind) -> bool {
    !NOT_AUDITED.contains(&what.kind())
}

impl NotifyChannel {
    /// Whether the channel's filter selects the event by itself.
    pub fn wants(&self, what: &EventKind) -> bool {
        let (word, severity) = classify(what);
        match &self.wants {
            EventFilter::From(least) => severity >= *least,
            EventFilter::Events(words) => words.iter().any(|w| match w.as_str() {
                "audit" => is_audited(what),
                w => w == word || w == what.kind(),
            }),
        }
    }

    /// Whether the channel receives the hash-chained audit log itself.
    pub fn receives_audit_log(&self) -> bool {
        let audit = matches!(&self.wants, EventFilter::Events(words) if *words == ["audit"]);
        audit && self.is_line_stream()
    }

    /// Whether the channel receives each event as one line, immediately and in order.
    pub const fn is_line_stream(&self) -> bool {
        matches!(self.to, Destination::Syslog { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Transport;

    fn notify(words: &[&str]) -> NotifyChannel {
        NotifyChannel {
            name: "n".into(),
            to: Destination::Syslog {
                over: Transport::Tls,
                at: "log:6514".into(),
            },
            wants: EventFilter::Events(words.iter().map(|w| (*w).to_owned()).collect()),
            at_most: None,
            hours: None,
            secret: None,
            options: Default::default(),
        }
    }

    #[test]
    fn filter_selects_by_name_kind_or_severity() {
        let down = EventKind::ServerWentDown {
            server: "b/s".into(),
            why: "L4CON".into(),
        };
        let claim = EventKind::Note {
            kind: "claim".into(),
            text: String::new(),
        };
        for (words, gets_down, gets_claim) in [
            (&["server-down"][..], true, false),
            (&["server-up", "holder-changed"], false, false),
            (&["health"], true, false),
            (&["claim"], false, true),
            (&["audit"], false, true),
            (&["audit", "health"], true, true),
        ] {
            let n = notify(words);
            assert_eq!((n.wants(&down), n.wants(&claim)), (gets_down, gets_claim));
        }
        let from = |severity| NotifyChannel {
            wants: EventFilter::From(severity),
            ..notify(&[])
        };
        assert!(from(Severity::Warning).wants(&down));
        assert!(!from(Severity::Critical).wants(&down));
        assert!(from(Severity::Critical).wants(&claim));
        assert!(
            notify(&["audit"]).receives_audit_log()
                && !notify(&["audit", "dns"]).receives_audit_log()
        );
    }
}
