//! `[backend.certificate]`: monitoring of the servers' TLS certificates.

use super::backend::RawBackend;
use crate::problems::Checker;
use ha_core::model::{CERTIFICATE_DAYS_MAX, CertificateRule};
use serde::Deserialize;
use toml::Spanned;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawCertificate {
    /// The server's TLS port. Default: the lowest client port.
    pub port: Option<Spanned<u16>>,
    /// Warn this many days before expiry. Default: `30`.
    pub days: Option<Spanned<u16>>,
    /// `"allow"` accepts a name that only a `*.` entry covers. Default: `"warn"`.
    pub wildcard: Option<Spanned<String>>,
}

pub(crate) fn parse(checker: &mut Checker<'_>, b: &RawBackend) -> Option<CertificateRule> {
    let (raw, default) = (b.certificate.as_ref()?, CertificateRule::default());
    if let Some(port) = raw.port.as_ref().filter(|p| *p.get_ref() == 0) {
        let at = port.span().start;
        checker.problem(at, "backend.certificate.port", 0, "use 1 to 65535");
    }
    let days = raw.days.as_ref();
    if let Some(days) = days.filter(|d| !(1..=CERTIFICATE_DAYS_MAX).contains(d.get_ref())) {
        let (at, key) = (days.span().start, "backend.certificate.days");
        checker.problem(at, key, days.get_ref(), "use 1 to 398");
    }
    let words = [("warn", false), ("allow", true)];
    let (key, wildcard) = ("backend.certificate.wildcard", raw.wildcard.as_ref());
    Some(CertificateRule {
        port: raw.port.as_ref().map(|p| *p.get_ref()),
        days: days.map_or(default.days, |d| *d.get_ref()),
        wildcard: checker.choice(key, wildcard, &words, default.wildcard),
    })
}

#[cfg(test)]
mod tests {
    use crate::tests::modes::parse;

    #[test]
    fn certificate_rules_and_names_are_validated() {
        let config = parse("names = \"print.example.org\"", "certificate = {}").unwrap();
        assert_eq!(config.frontends[0].names, ["print.example.org"]);
        let rule = config.backends[0].certificate.unwrap();
        assert_eq!((rule.port, rule.days, rule.wildcard), (None, 30, false));
        let rule = "certificate = { port = 5022, days = 14, wildcard = \"allow\" }";
        let rule = parse("", rule).unwrap().backends[0].certificate.unwrap();
        assert_eq!(
            (rule.port, rule.days, rule.wildcard),
            (Some(5022), 14, true)
        );
        for (frontend, backend, words) in [
            ("names = [\"*.example.org\"]", "", "frontend.names"),
            ("names = [\"10.0.0.100\"]", "", "frontend.names"),
            ("names = [\"a..b\"]", "", "frontend.names"),
            ("", "certificate = { days = 0 }", "certificate.days"),
            ("", "certificate = { days = 399 }", "certificate.days"),
            ("", "certificate = { port = 0 }", "certificate.port"),
            (
                "",
                "certificate = { wildcard = \"no\" }",
                "certificate.wildcard",
            ),
        ] {
            let why = parse(frontend, backend).unwrap_err();
            assert!(why.contains(words), "{frontend}{backend}: {why}");
        }
    }
}
