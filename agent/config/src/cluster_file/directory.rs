//! `[directory]`: sign-in to the web UI with Active Directory.

use crate::bounded_list::BoundedList;
use crate::document::Leaf;
use crate::problems::Checker;
use crate::values::RawNames;
use ha_certificates::{Bundle, FileError};
use ha_core::base::network::is_dns_name;
use ha_core::model::Access;
use ha_core::model::directory::{
    CONTROLLERS_MAX, Directory, DomainController, GROUPS_MAX, GroupMapping, LDAPS_PORT, Sid,
};
use serde::Deserialize;
use std::net::{IpAddr, SocketAddr};
use toml::Spanned;

/// The web form carries the old and the new text in one request.
const CA_MAX: usize = 16 << 10;
const UNUSABLE_CA: &str = "an unusable CA certificate";
/// The ports of LDAP and of the global catalog without TLS.
const PLAIN_PORTS: [u16; 2] = [389, 3268];

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawDirectory {
    /// DNS name of the domain.
    pub domain: Spanned<String>,
    /// Up to 4 domain controllers, tried in order. Write the name in each one's certificate, and
    /// add `:PORT` unless LDAPS uses port 636.
    pub servers: Spanned<RawNames>,
    /// Up to 16 KiB of CA certificates as PEM or Base64 PKCS #7 text. They replace the system's
    /// CAs, for these controllers only.
    pub ca: Option<Spanned<String>>,
    /// 1 to 64 groups whose members may sign in.
    pub group: BoundedList<RawDirectoryGroup, GROUPS_MAX>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawDirectoryGroup {
    /// SID of a security group, as `Get-ADGroup` shows it. Broad groups such as Domain Users are
    /// refused.
    pub sid: Spanned<String>,
    /// `"viewer"`, `"operator"` or `"admin"`. A user's highest role applies.
    pub role: Spanned<String>,
    /// Members may read the connection history. Default: `false`.
    pub history: Option<bool>,
    /// The group's name, for display only.
    pub name: Option<String>,
}

pub(crate) fn parse(checker: &mut Checker<'_>, raw: &RawDirectory) -> Directory {
    let domain = raw
        .domain
        .get_ref()
        .trim_end_matches('.')
        .to_ascii_lowercase();
    if !is_dns_name(&domain) {
        let remedy = "write the domain's DNS name, e.g. \"example.org\"";
        checker.invalid("directory.domain", &raw.domain, remedy);
    }
    let count = raw.group.found();
    if !(1..=GROUPS_MAX).contains(&count) {
        let remedy = format!("give a role to at least 1 and at most {GROUPS_MAX} groups");
        checker.problem(
            raw.domain.span().start,
            "directory.group",
            format!("{count} groups"),
            remedy,
        );
    }
    Directory {
        domain,
        servers: servers(checker, &raw.servers),
        ca: raw
            .ca
            .as_ref()
            .map_or_else(Vec::new, |raw| ca(checker, raw)),
        groups: groups(checker, &raw.group),
    }
}

fn servers(checker: &mut Checker<'_>, raw: &Spanned<RawNames>) -> Vec<DomainController> {
    const KEY: &str = "directory.servers";
    let at = raw.span().start;
    let names = raw.get_ref().all();
    if !(1..=CONTROLLERS_MAX).contains(&names.len()) {
        let remedy = format!("list 1 to {CONTROLLERS_MAX} domain controllers");
        checker.problem(at, KEY, format!("{} servers", names.len()), remedy);
    }
    let mut servers = Vec::new();
    for name in names.iter().take(CONTROLLERS_MAX) {
        let remedy = match controller(name).filter(|server| server.port != 0) {
            None => "write a host name, e.g. \"dc1.example.org\" or \"dc1.example.org:636\"",
            Some(server) if PLAIN_PORTS.contains(&server.port) => {
                "use the LDAPS port, 636: unencrypted LDAP and StartTLS are not supported"
            }
            Some(server) if servers.contains(&server) => "list each domain controller once",
            Some(server) => {
                servers.push(server);
                continue;
            }
        };
        checker.problem(at, KEY, format!("{name:?}"), remedy);
    }
    servers
}

fn controller(text: &str) -> Option<DomainController> {
    let text = text.to_ascii_lowercase();
    let text = match text.strip_prefix("ldaps://") {
        None => text.as_str(),
        Some(rest) => rest.strip_suffix('/').unwrap_or(rest),
    };
    let in_brackets = text.strip_prefix('[').and_then(|t| t.strip_suffix(']'));
    let without_port = in_brackets
        .unwrap_or(text)
        .parse::<IpAddr>()
        .map(|ip| SocketAddr::new(ip, LDAPS_PORT));
    if let Ok(address) = without_port.or_else(|_| text.parse::<SocketAddr>()) {
        return Some(DomainController {
            host: address.ip().to_string(),
            port: address.port(),
        });
    }
    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (text, LDAPS_PORT),
    };
    let host = host.to_owned();
    is_dns_name(&host).then_some(DomainController { host, port })
}

/// No problem quotes the text, which may contain a key.
fn ca(checker: &mut Checker<'_>, raw: &Spanned<String>) -> Vec<u8> {
    let text = raw.get_ref();
    let bundle = Bundle::read(text.as_bytes());
    let remedy = match bundle.errors.iter().find(|error| is_refused(**error)) {
        _ if text.len() > CA_MAX => format!("use at most {CA_MAX} bytes"),
        _ if text.contains("PRIVATE KEY") => {
            "remove the private key, because every user can read the configuration".to_owned()
        }
        // An empty value would trust the system's CAs.
        None if bundle.certificates.is_empty() => return text.clone().into_bytes(),
        None => return bundle.to_pem().into_bytes(),
        Some(FileError::NoCertificate) => {
            "give the certificate's text, which begins with `-----BEGIN CERTIFICATE-----`"
                .to_owned()
        }
        Some(why) => why.to_string(),
    };
    checker.problem(raw.span().start, "directory.ca", UNUSABLE_CA, remedy);
    Vec::new()
}

/// A stored configuration can have any other error, which therefore causes only a warning.
fn is_refused(error: FileError) -> bool {
    matches!(
        error,
        FileError::NoCertificate
            | FileError::Truncated("CERTIFICATE")
            | FileError::DamagedText("CERTIFICATE")
    )
}

pub(crate) fn warn_of_damaged_ca(checker: &mut Checker<'_>, leaves: &[Leaf]) {
    for leaf in leaves.iter().filter(|leaf| leaf.key == "ca") {
        let errors = Bundle::read(leaf.value.as_bytes()).errors;
        // The parser reports the refused ones, and another table's `ca` need not be a certificate.
        if let Some(error) = errors.into_iter().find(|error| !is_refused(*error)) {
            checker.problem(leaf.span.start, "directory.ca", UNUSABLE_CA, error);
        }
    }
}

fn groups(checker: &mut Checker<'_>, raw: &[RawDirectoryGroup]) -> Vec<GroupMapping> {
    let roles = Access::ALL.map(|access| (access.word(), access));
    let mut groups: Vec<GroupMapping> = Vec::new();
    for group in raw {
        let access = checker.choice(
            "directory.group.role",
            Some(&group.role),
            &roles,
            Access::Viewer,
        );
        let remedy = match Sid::parse(group.sid.get_ref()) {
            None => {
                "write the group's SID, e.g. \"S-1-5-21-1-2-3-1103\"; `Get-ADGroup NAME` shows it"
            }
            Some(sid) if sid.is_too_broad() => {
                "use the whole SID of a group whose members you choose, not one such as Everyone or Domain Users"
            }
            Some(sid) if groups.iter().any(|known| known.sid == sid) => "list each group once",
            Some(sid) => {
                groups.push(GroupMapping {
                    sid,
                    name: group.name.clone().unwrap_or_default(),
                    access,
                    journal: group.history.unwrap_or(false),
                });
                continue;
            }
        };
        checker.invalid("directory.group.sid", &group.sid, remedy);
    }
    groups
}
