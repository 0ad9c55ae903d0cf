//! Credentials files (`--context`): cluster addresses, trusted CAs and the user's certificate.
//! `user add` creates them, and they are renewed on use.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ha_trust::identity::{CertificateClaims, Subject, key_id};
use ha_trust::keyring::write_personal;
use ha_trust::tls::{self, ClientConfig, KeyedCertificate};
use serde::{Deserialize, Serialize};

use crate::exit::{Exit, Failure};
use crate::local_time;

/// The context used when none is given and no local agent is running.
const DEFAULT: &str = "default";

/// The contents of a credentials file. Certificates and keys are DER.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Context {
    pub cluster: String,
    /// `host:port` of every member.
    pub endpoints: Vec<String>,
    /// The trusted CA certificates.
    pub authorities: Vec<Vec<u8>>,
    pub certificate: Vec<u8>,
    /// The private key of `certificate`, PKCS #8.
    pub key: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct OnDisk {
    format: u32,
    cluster: String,
    endpoints: Vec<String>,
    authorities: Vec<String>,
    certificate: String,
    key: String,
}

const FORMAT: u32 = 1;

/// A credentials file has a few kilobytes.
const FILE_MAX: usize = 1 << 20;

impl Context {
    /// Reads a credentials file.
    ///
    /// # Errors
    /// The file is missing or invalid.
    pub fn load(path: &Path) -> Result<Context, Failure> {
        let wrong = |found: String| {
            Failure::new(
                Exit::Usage,
                format!("cannot load credentials file {}: {found}", path.display()),
            )
        };
        let text = ha_os::text::read(path, FILE_MAX).map_err(|e| {
            wrong(e.to_string())
                .remedy("ask an admin to create one with `ha-cli user add NAME --role ROLE`")
        })?;
        let again = "the file is corrupt or not a credentials file: ask an admin to create a new \
         one with `ha-cli user add`";
        let disk: OnDisk =
            serde_json::from_str(&text).map_err(|e| wrong(e.to_string()).remedy(again))?;
        if disk.format != FORMAT {
            return Err(wrong(format!(
                "unsupported format {} (this version supports {FORMAT})",
                disk.format
            )));
        }
        let bytes = |text: &str| {
            STANDARD
                .decode(text)
                .map_err(|e| wrong(e.to_string()).remedy(again))
        };
        let authorities = disk
            .authorities
            .iter()
            .map(|a| bytes(a))
            .collect::<Result<_, _>>()?;
        Ok(Context {
            cluster: disk.cluster,
            endpoints: disk.endpoints,
            authorities,
            certificate: bytes(&disk.certificate)?,
            key: bytes(&disk.key)?,
        })
    }

    /// Writes the file, readable only by its owner.
    pub fn save(&self, path: &Path) -> Result<(), Failure> {
        let disk = OnDisk {
            format: FORMAT,
            cluster: self.cluster.clone(),
            endpoints: self.endpoints.clone(),
            authorities: self
                .authorities
                .iter()
                .map(|a| STANDARD.encode(a))
                .collect(),
            certificate: STANDARD.encode(&self.certificate),
            key: STANDARD.encode(&self.key),
        };
        let text = serde_json::to_string_pretty(&disk).map_err(std::io::Error::from)?;
        write_personal(path, text.as_bytes())
            .map_err(|e| Failure::new(Exit::Unexpected, format!("{}: {e}", path.display())))
    }

    /// Builds the TLS client configuration.
    ///
    /// # Errors
    /// The certificates or the key are invalid or do not match.
    pub fn credentials(&self) -> Result<Arc<ClientConfig>, Failure> {
        let shown = KeyedCertificate {
            certificate: &self.certificate,
            key: &self.key,
        };
        let config = tls::client(&self.authorities, Some(&shown)).map_err(|e| {
            Failure::new(
                Exit::Usage,
                format!("invalid certificate or key in the credentials file: {e}"),
            )
        })?;
        Ok(Arc::new(config))
    }

    /// The user that the certificate identifies.
    ///
    /// # Errors
    /// The certificate is invalid or not a user certificate.
    pub fn identity(&self) -> Result<CertificateClaims, Failure> {
        let wrong = |e: String| {
            Failure::new(
                Exit::Usage,
                format!("invalid certificate in the credentials file: {e}"),
            )
        };
        let identity =
            CertificateClaims::of(&self.certificate).map_err(|e| wrong(e.to_string()))?;
        if matches!(identity.subject, Subject::User { .. }) {
            Ok(identity)
        } else {
            Err(wrong("not a user certificate".into()))
        }
    }

    /// Fails if the certificate has expired. An agent would only close the connection, which looks
    /// like an outage.
    pub fn check_expiry(&self, path: &Path, now_ms: u64) -> Result<(), Failure> {
        let Ok(CertificateClaims {
            subject: Subject::User { name, access },
            until,
            ..
        }) = self.identity()
        else {
            return Ok(());
        };
        if now_ms <= until.0 {
            return Ok(());
        }
        let message = format!(
            "credentials file {} expired on {}, so ha-cli did not contact the cluster",
            path.display(),
            local_time::seconds(until.0)
        );
        Err(Failure::usage(message).remedy(format!(
            "create a new file on a node with `ha-cli user add {name} --role {} --replace`; if that date has not passed, correct this machine's clock",
            access.word()
        )))
    }

    /// Whether to renew the certificate: at most a third of its lifetime remains, or the agent
    /// presented a different CA (`shown`, DER) from the one that signed it.
    pub fn is_due(&self, now_ms: u64, shown: Option<&[u8]>) -> bool {
        let Ok(identity) = self.identity() else {
            return false;
        };
        let whole = identity.until.0.saturating_sub(identity.from.0);
        let other = shown
            .and_then(|authority| key_id(authority).ok())
            .is_some_and(|id| id != identity.signed_by);
        other || identity.until.0.saturating_sub(now_ms) <= whole / 3
    }
}

/// Resolves `--context`: a path is used as is, a bare name is looked up in the user's configuration
/// directory.
pub fn path_of(named: &str) -> PathBuf {
    if named.contains(|c| c == '.' || std::path::is_separator(c)) {
        return named.into();
    }
    directory().join(format!("{named}.json"))
}

/// The default credentials file, if it exists.
pub fn default_path() -> Option<PathBuf> {
    Some(path_of(DEFAULT)).filter(|p| p.exists())
}

fn directory() -> PathBuf {
    ha_os::desktop::config_dir()
        .unwrap_or_default()
        .join("ha-cli")
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::base::id::NodeId;
    use ha_core::base::time::Timestamp;
    use ha_core::state::trust::Access;
    use ha_os::text::Encoding;
    use ha_trust::authority::{Authority, request};
    use std::time::Duration;

    const DAY: u64 = 86_400_000;
    const NOW: u64 = 1_800_000_000_000;

    fn context(authority: &Authority) -> Context {
        let (key, asked) = request().unwrap();
        let subject = Subject::User {
            name: "alice".into(),
            access: Access::Viewer,
        };
        let certificate = authority
            .sign(
                &asked,
                &subject,
                NodeId::from_random(9),
                Timestamp(NOW),
                Duration::from_millis(90 * DAY),
            )
            .unwrap();
        Context {
            cluster: "print".into(),
            endpoints: vec!["10.0.0.1:7400".into()],
            authorities: vec![authority.certificate().to_vec()],
            certificate,
            key: key.serialize_der(),
        }
    }

    #[test]
    fn a_context_is_private_and_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("alice.json");
        let context =
            context(&Authority::generate(NodeId::from_random(9), Timestamp(NOW)).unwrap());
        context.save(&path).unwrap();
        assert_eq!(Context::load(&path).unwrap(), context);
        context.credentials().unwrap();
        assert!(ha_os::fs::is_private(&path));
        let text = std::fs::read_to_string(&path).unwrap();
        for encoding in [Encoding::Bytes, Encoding::Utf16Le] {
            let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
            std::fs::write(&path, encoding.encode(marked.as_bytes())).unwrap();
            assert_eq!(Context::load(&path).unwrap(), context);
        }
        for cut in [0, 1, text.len() / 2, text.len() - 1] {
            std::fs::write(&path, &text[..cut]).unwrap();
            assert_eq!(Context::load(&path).unwrap_err().exit, Exit::Usage);
        }
        std::fs::write(&path, text.replace("\"format\": 1", "\"format\": 2")).unwrap();
        assert!(
            Context::load(&path)
                .unwrap_err()
                .message
                .contains("format 2")
        );
    }

    #[test]
    fn renewal_is_due_near_expiry_and_after_ca_rotation() {
        let (own, other) = (
            Authority::generate(NodeId::from_random(9), Timestamp(NOW)).unwrap(),
            Authority::generate(NodeId::from_random(9), Timestamp(NOW)).unwrap(),
        );
        let context = context(&own);
        assert!(
            !context.is_due(NOW, None) && !context.is_due(NOW + 50 * DAY, Some(own.certificate()))
        );
        assert!(context.is_due(NOW + 62 * DAY, None));
        assert!(context.is_due(NOW, Some(other.certificate())));
    }

    #[test]
    fn an_expired_context_names_the_command_that_replaces_it() {
        let authority = Authority::generate(NodeId::from_random(9), Timestamp(NOW)).unwrap();
        let (context, path) = (context(&authority), Path::new("alice.json"));
        assert_eq!(context.check_expiry(path, NOW + 89 * DAY), Ok(()));
        let failure = context.check_expiry(path, NOW + 91 * DAY).unwrap_err();
        assert_eq!(failure.exit, Exit::Usage);
        assert!(
            failure.message.contains("alice.json expired on 2027-04-"),
            "{failure}"
        );
        assert!(failure.remedy.contains("user add alice --role viewer"));
    }

    #[test]
    fn a_name_is_resolved_and_a_path_is_not() {
        assert!(path_of("alice").ends_with("ha-cli/alice.json"));
        assert_eq!(path_of("./alice.json"), PathBuf::from("./alice.json"));
    }
}
