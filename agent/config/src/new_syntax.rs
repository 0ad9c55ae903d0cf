//! Finds values in a syntax that earlier releases reject.
//!
//! Any record version can store them, but older members parse the stored text to check and edit it.

use crate::cluster_file::controller_in_old_syntax;
use crate::document::{Leaf, leaves};
use crate::problems::{Checker, Problem};
use crate::time_text::daily_range;
use ha_core::base::network::address_and_prefix;
use ha_core::base::version::RecordVersion;

/// Returns a problem for each such value of a valid `cluster.toml`.
pub fn new_syntax_problems(file: &str, text: &str, active: RecordVersion) -> Vec<Problem> {
    let mut checker = Checker::new(file, text);
    for leaf in leaves(text) {
        if let Some(remedy) = remedy(&leaf, active) {
            let found = "a notation that the cluster accepts only after every node is upgraded";
            checker.problem(leaf.span.start, &leaf.key, found, remedy);
        }
    }
    checker.finish(Some(())).err().unwrap_or_default().0
}

/// Returns `None` if every release that supports `active` reads the value as it is.
fn remedy(leaf: &Leaf, active: RecordVersion) -> Option<String> {
    let checks_directory = active < RecordVersion(6) && leaf.is_in("directory");
    let old = match leaf.key.as_str() {
        "servers" if checks_directory => controller_in_old_syntax(&leaf.value)?,
        "ca" if checks_directory
            && !ha_certificates::has_certificate_block(leaf.value.as_bytes()) =>
        {
            return Some("choose the file in the web UI, or give text that begins with `-----BEGIN CERTIFICATE-----`".to_owned());
        }
        _ if active < RecordVersion(4) => in_old_syntax(leaf)?,
        _ => return None,
    };
    Some(format!("write {old:?}"))
}

/// Returns `None` if releases before 0.5.0 read the value as it is.
fn in_old_syntax(Leaf { key, value, .. }: &Leaf) -> Option<String> {
    match key.as_str() {
        "address" | "allow" | "deny" | "accept_proxy" | "forwardfor_except" | "clients" => {
            let (address, prefix) = address_and_prefix(value).ok()?;
            let has_netmask = value.split_once('/')?.1.contains('.');
            has_netmask.then_some(format!("{address}/{}", prefix?))
        }
        "hours" => {
            let (range, zone) = value.trim().rsplit_once(' ')?;
            let (from, to) = daily_range(range)?;
            let is_old = value.trim() == value.as_str()
                && range.split(['-', ':']).all(|n| n.parse::<u16>().is_ok());
            let clock = |minutes: u16| format!("{:02}:{:02}", minutes / 60, minutes % 60);
            (!is_old).then(|| format!("{}-{} {zone}", clock(from), clock(to)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_directory_syntax_needs_version_6() {
        let pem = ha_test_support::CA_CERTIFICATE;
        let pkcs7 = pem.replace("CERTIFICATE", "PKCS7");
        for (key, value, problems) in [
            ("directory.servers", "LDAPS://dc1/", 1),
            ("directory.servers", "[fd00::3]", 1),
            ("directory.servers", "[fd00::3]:636", 0),
            ("directory.servers", "fd00::3", 0),
            ("directory.servers", "DC1:636", 0),
            ("directory.ca", &pkcs7, 1),
            ("directory.ca", &format!("{pkcs7}{pem}"), 0),
            ("notify.headers.ca", "text", 0),
        ] {
            let text = format!("{key} = {value:?}");
            let at = |version| new_syntax_problems("c", &text, RecordVersion(version)).len();
            assert_eq!((at(5), at(6)), (problems, 0), "{text}");
        }
    }

    #[test]
    fn only_new_syntax_is_reported_with_its_replacement() {
        let hours = Some("07:00-18:00 UTC");
        for (text, old) in [
            ("allow = ['10.0.0.0/255.0.0.0']", Some("10.0.0.0/8")),
            ("allow = '10.0.0.0/8' # 10.0.0.0/255.0.0.0", None),
            ("hours = '7 AM-6 PM UTC'", hours),
            ("hours = '7:00 - 18:00 UTC'", hours),
            ("hours = '7:00–18:00 UTC'", hours),
            ("hours = '7:00-18:00  UTC'", hours),
            ("hours = '7:00-18:00 UTC '", hours),
            ("hours = '+7:5-24:00 Etc/GMT-1'", None),
        ] {
            let remedy = new_syntax_problems("c", text, RecordVersion(3))
                .pop()
                .map(|p| p.remedy);
            assert_eq!(remedy, old.map(|old| format!("write {old:?}")), "{text}");
        }
    }
}
