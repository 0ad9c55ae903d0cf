//! Validation of server certificates and of the DNS names that clients use.
//!
//! The proxy does not terminate TLS, so clients see the servers' own certificates. A client that
//! rejects one reports neither the server nor the remedy.

use crate::base::text::listed;
use crate::base::time::Timestamp;
use crate::model::{CertificateRule, ClusterConfig, Frontend};
use crate::state::placement::Placement;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::IpAddr;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(86_400);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerCertificate {
    /// Subject alternative names. Current clients ignore the subject.
    pub names: Vec<String>,
    pub from: Timestamp,
    pub until: Timestamp,
}

/// The names under which clients reach a server: those of its frontends and its own DNS name.
pub fn names_of<'a>(place: &Placement<'a>) -> BTreeSet<&'a str> {
    let frontends = place.config.frontends_of(&place.backend.name);
    let of_clients = frontends.flat_map(|f| f.names.iter().map(String::as_str));
    of_clients.chain(place.server.dns_name.as_deref()).collect()
}

/// The problems of a certificate, each with its remedy. The text stays the same while a problem
/// persists, because callers deduplicate by it.
pub fn problems(
    shown: &ServerCertificate,
    wanted: &BTreeSet<&str>,
    rule: CertificateRule,
    now: Timestamp,
) -> Vec<String> {
    let mut found = Vec::new();
    if shown.until <= now {
        found.push(format!("certificate expired at {}: renew it", shown.until));
    } else if shown.until.saturating_since(now) < DAY * u32::from(rule.days) {
        found.push(format!(
            "certificate expires at {}: renew it before then",
            shown.until
        ));
    }
    if shown.from > now {
        found.push(format!("certificate is not valid before {}", shown.from));
    }
    for name in wanted {
        let covers = |own: &&String| covers(own, name);
        match shown.names.iter().find(covers) {
            None => found.push(format!(
                "certificate does not cover {name} (its names: {}): reissue it with {name} as a subject alternative name",
                name_list(&shown.names)
            )),
            Some(own) if own.starts_with("*.") && !rule.wildcard => found.push(format!(
                "{name} is covered only by the wildcard {own}, which many devices reject: add the name to the certificate, or set wildcard = \"allow\""
            )),
            Some(_) => {}
        }
    }
    found
}

/// Matches as in RFC 6125, section 6.4.3: `*` stands for the first label only.
fn covers(own: &str, name: &str) -> bool {
    if let Some(rest) = own.strip_prefix("*.") {
        let parts = name.split_once('.');
        return parts.is_some_and(|(_, of_name)| of_name.eq_ignore_ascii_case(rest));
    }
    own.eq_ignore_ascii_case(name)
}

fn name_list(names: &[String]) -> String {
    const SHOWN: usize = 5;
    match names {
        [] => "none".to_owned(),
        _ => listed(names, SHOWN),
    }
}

/// A warning if a frontend's name does not resolve to exactly its virtual IPs. `found` is the
/// result of the lookup.
pub fn name_problem(
    config: &ClusterConfig,
    frontend: &Frontend,
    name: &str,
    found: &Result<Vec<IpAddr>, impl Display>,
) -> Option<String> {
    let ours = config.virtual_ips.iter();
    let ours = ours.filter(|v| frontend.virtual_ips.contains(&v.name));
    let ours: Vec<IpAddr> = ours.map(|v| v.address).collect();
    let text = |all: &[IpAddr]| {
        let words: Vec<String> = all.iter().map(ToString::to_string).collect();
        name_list(&words)
    };
    let (name, right) = (format!("{name} (frontend {})", frontend.name), text(&ours));
    let addresses = match found {
        Ok(addresses) => addresses,
        Err(why) => {
            return Some(format!(
                "{name} does not resolve ({why}): point it to {right}"
            ));
        }
    };
    let (matching, astray): (Vec<IpAddr>, Vec<IpAddr>) =
        addresses.iter().partition(|a| ours.contains(a));
    match (matching.is_empty(), astray.is_empty()) {
        (_, true) if !matching.is_empty() => None,
        (false, _) => Some(format!(
            "{name} also resolves to {}: some clients will not reach {right}",
            text(&astray)
        )),
        _ => Some(format!(
            "{name} resolves to {} instead of {right}",
            text(&astray)
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::VirtualIp;
    use crate::testing::config;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);
    const RULE: CertificateRule = CertificateRule {
        port: None,
        days: 30,
        wildcard: false,
    };

    fn in_days(days: i64) -> Timestamp {
        Timestamp(NOW.0.saturating_add_signed(days * 86_400_000))
    }

    fn found(names: &[&str], days: i64, rule: CertificateRule) -> Vec<String> {
        let shown = ServerCertificate {
            names: names.iter().map(|n| (*n).to_owned()).collect(),
            from: in_days(-1),
            until: in_days(days),
        };
        problems(&shown, &["print.example.org"].into(), rule, NOW)
    }

    #[test]
    fn reports_uncovered_names_and_expiry() {
        for (names, days, words) in [
            (&["a.example.org", "Print.Example.org"][..], 31, ""),
            (&["print.example.org"], 29, "expires at"),
            (&["print.example.org"], 0, "expired at"),
            (&["a.example.org"], 90, "(its names: a.example.org)"),
            (&[], 90, "(its names: none)"),
            (&["*.example.org"], 90, "many devices reject"),
            (&["*.org"], 90, "does not cover"),
            (&["*.print.example.org"], 90, "does not cover"),
        ] {
            let found = found(names, days, RULE);
            let wanted = usize::from(!words.is_empty());
            assert_eq!(found.len(), wanted, "{names:?} {days}: {found:?}");
            assert!(found.iter().all(|f| f.contains(words)), "{found:?}");
        }
        let lax = CertificateRule {
            wildcard: true,
            ..RULE
        };
        assert_eq!(found(&["*.example.org"], 90, lax), Vec::<String>::new());
        let many: Vec<String> = (0..9).map(|n| format!("n{n}")).collect();
        assert!(name_list(&many).ends_with("n4 and 4 more"));
    }

    #[test]
    fn frontend_name_must_resolve_only_to_its_vip() {
        let mut config = config(Vec::new());
        let ours = IpAddr::from([10, 0, 0, 100]);
        config.virtual_ips = vec![VirtualIp {
            name: "v".into(),
            address: ours,
            prefix: 24,
            routing: Default::default(),
            floating: Default::default(),
        }];
        let mut frontend = crate::testing::frontend("f", "b", 5022);
        frontend.virtual_ips = vec!["v".into()];
        let other = IpAddr::from([10, 0, 0, 1]);
        for (found, words) in [
            (Ok(vec![ours]), None),
            (Ok(vec![ours, other]), Some("also resolves to 10.0.0.1")),
            (Ok(vec![other]), Some("10.0.0.1 instead of 10.0.0.100")),
            (Err("no such name".to_owned()), Some("(no such name)")),
            (Ok(vec![other; 9]), Some("10.0.0.1 and 4 more instead of")),
        ] {
            let text = name_problem(&config, &frontend, "print", &found);
            assert_eq!(text.is_some(), words.is_some(), "{found:?}: {text:?}");
            let has = text
                .zip(words)
                .is_none_or(|(text, words)| text.contains(words));
            assert!(has, "{found:?}");
        }
    }
}
