//! The Active Directory domain whose users may sign in to the web UI.

use super::Access;
use serde::Serialize;
use std::fmt;

pub const LDAPS_PORT: u16 = 636;
/// A sign-in tries the controllers in turn while the user waits.
pub const CONTROLLERS_MAX: usize = 4;
pub const GROUPS_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Directory {
    /// The DNS name, in lower case.
    pub domain: String,
    pub servers: Vec<DomainController>,
    /// The only CAs that may sign a controller's certificate, as PEM. Empty: the system's CAs.
    pub ca: Vec<u8>,
    pub groups: Vec<GroupMapping>,
}

impl Directory {
    pub fn mapping(&self, group: &Sid) -> Option<&GroupMapping> {
        self.groups.iter().find(|mapping| mapping.sid == *group)
    }

    /// The highest role of a member of these groups, and whether any of them may read the
    /// connection history. `None` if no group is mapped.
    pub fn role_of(&self, groups: &[Sid]) -> Option<(Access, bool)> {
        let mut mappings = groups.iter().filter_map(|group| self.mapping(group));
        let access = mappings.clone().map(|mapping| mapping.access).max()?;
        Some((access, mappings.any(|mapping| mapping.journal)))
    }

    /// The groups whose permissions differ in `new`.
    pub fn remapped_groups(&self, new: Option<&Directory>) -> Vec<&Sid> {
        let new = new.filter(|new| new.domain == self.domain);
        let changed = self.groups.iter().filter(|before| {
            let now = new.and_then(|new| new.mapping(&before.sid));
            now.is_none_or(|now| now.access != before.access || now.journal != before.journal)
        });
        changed.map(|mapping| &mapping.sid).collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DomainController {
    /// A DNS name, or an IP address without brackets.
    pub host: String,
    pub port: u16,
}

impl fmt::Display for DomainController {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DomainController { host, port } = self;
        if host.contains(':') {
            write!(f, "[{host}]:{port}")
        } else if *port == LDAPS_PORT {
            f.write_str(host)
        } else {
            write!(f, "{host}:{port}")
        }
    }
}

/// The permissions of a group's members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GroupMapping {
    pub sid: Sid,
    /// For display only. It may be empty.
    pub name: String,
    pub access: Access,
    /// Permission to read the connection history.
    pub journal: bool,
}

/// A Windows security identifier in its canonical form, such as `S-1-5-21-1-2-3-1103`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Sid(pub String);

impl Sid {
    pub fn parse(text: &str) -> Option<Sid> {
        let numbers = Vec::from_iter(sid_numbers(text)?.iter().map(u32::to_string));
        Some(Sid(format!("S-1-{}", numbers.join("-"))))
    }

    /// Whether accounts have this SID without an administrator having chosen them.
    pub fn is_too_broad(&self) -> bool {
        match sid_numbers(&self.0).as_deref() {
            // Claims Valid and Compounded Authentication belong to no domain.
            Some([5, 21, 0, 0, 0, _]) => true,
            // Domain Users, Domain Guests and Domain Computers.
            Some([5, 21, _, _, _, group]) => matches!(group, 513..=515),
            // Users, Guests, Pre-Windows 2000 Compatible Access, Certificate Service DCOM Access.
            Some([5, 32, group]) => matches!(group, 545 | 546 | 554 | 574),
            // Everyone, Authenticated Users and the others that describe a logon.
            _ => true,
        }
    }
}

impl fmt::Display for Sid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The authority, followed by 1 to 15 subauthorities.
fn sid_numbers(text: &str) -> Option<Vec<u32>> {
    let parts = text
        .strip_prefix(['S', 's'])?
        .strip_prefix("-1-")?
        .split('-');
    let numbers: Vec<u32> = parts.map(|part| part.parse().ok()).collect::<Option<_>>()?;
    (2..=16).contains(&numbers.len()).then_some(numbers)
}
