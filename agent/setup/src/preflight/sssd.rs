//! Warns if SSSD would register a virtual IP in DNS under this machine's name.
//!
//! The rules are those of sssd.conf(5), sssd-ad(5) and sssd-ipa(5).

use super::{CheckOutcome, Finding, PreflightContext, finding, network};
use ha_core::base::network::Network;
use ha_vip_kernel::platform::preflight;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::{fs, io};

/// The values by section and key.
type Settings<'a> = BTreeMap<&'a str, BTreeMap<&'a str, &'a str>>;

/// Reports nothing on a machine without SSSD.
pub(super) fn check(context: &PreflightContext) -> Option<Finding> {
    if !context.config.manages_kernel_addresses() {
        return None;
    }
    let outcome = match read(Path::new("/etc/sssd")) {
        Err(error) => CheckOutcome::skipped(&format!(
            "cannot read /etc/sssd: {error}; run `ha-agent preflight` as root"
        )),
        Ok(text) if text.is_empty() => return None,
        Ok(text) => {
            let vips = network::vips(context);
            let interfaces =
                preflight::interfaces(&network::settings(context), &vips).unwrap_or_default();
            let names = Vec::from_iter(interfaces.iter().map(|i| i.name.as_str()));
            let addresses = Vec::from_iter(vips.iter().map(|vip| vip.address));
            assess(&parse(&text), &names, &addresses)
        }
    };
    Some(finding("sssd", outcome))
}

/// Joins sssd.conf and its snippets, in rising order of priority.
fn read(directory: &Path) -> io::Result<String> {
    let mut files = Vec::new();
    let snippets = if_exists(fs::read_dir(directory.join("conf.d")))?;
    for entry in snippets.into_iter().flatten() {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(".conf") && !name.starts_with('.') {
            files.push(entry.path());
        }
    }
    files.sort();
    files.insert(0, directory.join("sssd.conf"));
    let mut texts: Vec<Vec<u8>> = Vec::new();
    for file in files {
        texts.extend(if_exists(fs::read(file))?);
    }
    Ok(String::from_utf8_lossy(&texts.join(&b'\n')).into_owned())
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// A key in a comment keeps its `#` or `;`, so no lookup finds it.
fn parse(text: &str) -> Settings<'_> {
    let (mut settings, mut section) = (Settings::new(), "");
    for line in text.lines().map(str::trim) {
        if let Some(name) = line.strip_prefix('[') {
            section = name.trim_end_matches(']').trim();
        } else if let Some((key, value)) = line.split_once('=') {
            settings
                .entry(section)
                .or_default()
                .insert(key.trim(), value.trim());
        }
    }
    settings
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim)
}

/// `interfaces` and `vips` are empty if they are unknown.
fn assess(settings: &Settings<'_>, interfaces: &[&str], vips: &[IpAddr]) -> CheckOutcome {
    let listed = settings.get("sssd").and_then(|keys| keys.get("domains"));
    for (section, keys) in settings {
        let Some(domain) = section.strip_prefix("domain/") else {
            continue;
        };
        let is = |key: &str, value: &str| keys.get(key).map(|v| v.eq_ignore_ascii_case(value));
        let is_listed = listed.is_some_and(|list| items(list).any(|name| name == domain));
        let update = is("dyndns_update", "true");
        let updates = if is("id_provider", "ad") == Some(true) {
            update.unwrap_or(true)
        } else {
            is("id_provider", "ipa") == Some(true)
                && update.or(is("ipa_dyndns_update", "true")) == Some(true)
        };
        // The default is the interface towards the directory server, which is usually the VIP's.
        let has_interface = keys.get("dyndns_iface").is_none_or(|list| {
            interfaces.is_empty()
                || interfaces
                    .iter()
                    .any(|name| may_select_interface(list, name))
        });
        let has_address = keys.get("dyndns_address").is_none_or(|list| {
            vips.is_empty() || vips.iter().any(|vip| selects_address(list, *vip))
        });
        if is("enabled", "true").unwrap_or(is_listed) && updates && has_interface && has_address {
            return CheckOutcome::warning(
                format!(
                    "SSSD can register the virtual IP under this machine's DNS name in {domain}; after a failover, that name would lead to another node"
                ),
                format!(
                    "set `dyndns_update = false` under [{section}] in /etc/sssd/sssd.conf, or in the file of /etc/sssd/conf.d that sets it; then restart sssd, and give this machine a static DNS record"
                ),
            );
        }
    }
    CheckOutcome::ok("SSSD does not register the virtual IP in DNS")
}

/// Compares a pattern only up to its first wildcard, which errs towards a warning.
fn may_select_interface(list: &str, name: &str) -> bool {
    items(list)
        .take_while(|item| item.strip_prefix('!') != Some(name))
        .any(|item| match item.split_once(['*', '?', '[']) {
            Some((start, _)) => name.starts_with(start),
            None => item == name,
        })
}

/// The longest matching prefix decides, and `!` excludes it.
fn selects_address(list: &str, vip: IpAddr) -> bool {
    let matching = items(list).filter_map(|item| {
        let network: Network = item.trim_start_matches('!').parse().ok()?;
        network
            .contains(vip)
            .then_some((network.prefix, !item.starts_with('!')))
    });
    matching.max().is_none_or(|(_, is_included)| is_included)
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;

    const JOINED: &str = "[sssd]\ndomains = other, corp\n[domain/corp]\nid_provider = ad";

    fn warns(text: &str) -> bool {
        assess(&parse(text), &["eth0"], &[[10, 0, 0, 100].into()]).0 == Verdict::Warning
    }

    #[test]
    fn the_warning_follows_the_defaults_and_filters_of_sssd() {
        for (lines, expected) in [
            ("", true),
            ("# dyndns_update = false", true),
            ("dyndns_update=False", false),
            ("id_provider = ipa", false),
            ("id_provider = ipa\ndyndns_update = True", true),
            ("id_provider = ldap\ndyndns_update = true", false),
            ("enabled = false", false),
            ("[sssd]\ndomains = other", false),
            ("enabled = true\n[sssd]\ndomains = other", true),
            ("dyndns_iface = eth1", false),
            ("dyndns_iface = em1, eth*", true),
            ("dyndns_iface = !eth0, *", false),
            ("dyndns_address = 10.0.0.0/24", true),
            ("dyndns_address = 10.0.0.0/24, !10.0.0.100", false),
        ] {
            assert_eq!(warns(&format!("{JOINED}\n{lines}")), expected, "{lines}");
        }
    }

    #[test]
    fn the_last_visible_snippet_wins() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        assert_eq!(read(path).unwrap(), "");
        fs::write(path.join("sssd.conf"), JOINED).unwrap();
        fs::create_dir(path.join("conf.d")).unwrap();
        for (name, value, expected) in [
            (".0.conf", false, true),
            ("9.conf.bak", false, true),
            ("2.conf", false, false),
            ("1.conf", true, false),
            ("3.conf", true, true),
        ] {
            let text = format!("[domain/corp]\ndyndns_update = {value}");
            fs::write(path.join("conf.d").join(name), text).unwrap();
            assert_eq!(warns(&read(path).unwrap()), expected, "{name}");
        }
    }
}
