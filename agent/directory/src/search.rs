//! Searches for a single entry.

use crate::error::Problem;
use ha_core::model::directory::Sid;
use ldap3::{Ldap, Scope, SearchEntry};

/// A search of a domain also returns one referral for each partition below it.
const RESPONSES_MAX: usize = 256;

pub(crate) struct Entry(SearchEntry);

impl Entry {
    /// `ldap3` files an attribute under text if it is valid UTF-8, which some SIDs are.
    pub(crate) fn values(&self, attribute: &str) -> Vec<&[u8]> {
        let texts = self.0.attrs.get(attribute).into_iter().flatten();
        let binary = self.0.bin_attrs.get(attribute).into_iter().flatten();
        let texts = texts.map(String::as_bytes);
        texts.chain(binary.map(Vec::as_slice)).collect()
    }

    pub(crate) fn text(&self, attribute: &str) -> Option<String> {
        self.0.attrs.get(attribute)?.first().cloned()
    }

    /// Whether an entry below `base` belongs to that domain itself.
    pub(crate) fn is_in_domain(&self, base: &str) -> bool {
        let depth = |name: &str| {
            name.rsplit(',')
                .take_while(|p| p.starts_with("DC="))
                .count()
        };
        depth(&self.0.dn) == depth(base)
    }

    pub(crate) fn sid(&self) -> Option<Sid> {
        decode_sid(self.values("objectSid").first()?)
    }
}

/// Decodes the binary form: revision 1, a count, a big-endian authority and little-endian parts.
pub(crate) fn decode_sid(bytes: &[u8]) -> Option<Sid> {
    // Every authority that Windows defines fits into the last of its six bytes.
    let [1, count, 0, 0, 0, 0, 0, authority, rest @ ..] = bytes else {
        return None;
    };
    let (parts, _) = rest.as_chunks();
    let parts = parts.iter().map(|part| u32::from_le_bytes(*part));
    let parts: String = parts.map(|part| format!("-{part}")).collect();
    (rest.len() == usize::from(*count) * 4).then(|| Sid(format!("S-1-{authority}{parts}")))
}

/// Reads an attribute of the root entry, which describes the controller and the connection.
pub(crate) async fn root(ldap: &Ldap, attribute: &str) -> Result<Entry, Problem> {
    let found = one(ldap, "", Scope::Base, "(objectClass=*)", &[attribute]).await?;
    found.ok_or(Problem::InvalidResponse)
}

pub(crate) async fn root_text(ldap: &Ldap, attribute: &str) -> Result<Option<String>, Problem> {
    Ok(root(ldap, attribute).await?.text(attribute))
}

/// Returns `None` unless exactly one entry matches. Referrals are not followed.
pub(crate) async fn one(
    ldap: &Ldap,
    base: &str,
    scope: Scope,
    filter: &str,
    attributes: &[&str],
) -> Result<Option<Entry>, Problem> {
    let mut ldap = ldap.clone();
    let attributes: Vec<String> = attributes.iter().map(ToString::to_string).collect();
    let mut responses = ldap
        .streaming_search(base, scope, filter, attributes)
        .await?;
    let mut found = None;
    for _ in 0..RESPONSES_MAX {
        match responses.next().await? {
            Some(response) if response.is_ref() || response.is_intermediate() => {}
            Some(_) if found.is_some() => return Ok(None),
            Some(response) => found = Some(Entry(SearchEntry::construct(response))),
            None => {
                responses.finish().await.success()?;
                return Ok(found);
            }
        }
    }
    Err(Problem::InvalidResponse)
}
