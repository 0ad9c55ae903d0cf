//! The daily test of the domain controllers' certificates.

use futures_util::future::join_all;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::certificates::{ServerCertificate, problems};
use ha_core::model::CertificateRule;
use ha_core::model::directory::Directory;
use ha_directory::{Problem, certificate};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const TEST_EVERY: Duration = Duration::from_secs(86_400);
/// By default, Windows renews a controller's certificate six weeks before it expires.
const RULE: CertificateRule = CertificateRule {
    port: None,
    days: 30,
    wildcard: true,
};

#[derive(Default)]
pub(super) struct DirectoryCheck {
    /// The last test that every controller passed. Any other test is repeated at the next call, so
    /// that a warning ends soon after a renewal.
    passed: Option<(Directory, Instant)>,
    controllers: BTreeMap<String, Findings>,
}

#[derive(Default)]
struct Findings {
    faults: Vec<String>,
    failing_since: Option<Instant>,
}

impl DirectoryCheck {
    /// Runs the test if it is due, and returns the warnings.
    pub(super) async fn run(
        &mut self,
        directory: &Directory,
        now: Instant,
        wall: Timestamp,
    ) -> Vec<String> {
        if !self.is_due(directory, now) {
            return Vec::new();
        }
        let tests = Vec::from_iter(
            directory
                .servers
                .iter()
                .map(|server| certificate(server, directory)),
        );
        let results = join_all(tests).await;
        self.record(directory, &results, now, wall)
    }

    fn is_due(&self, directory: &Directory, now: Instant) -> bool {
        let passed = self.passed.as_ref();
        passed.is_none_or(|(tested, at)| {
            tested != directory || now.saturating_since(*at) >= TEST_EVERY
        })
    }

    fn record(
        &mut self,
        directory: &Directory,
        results: &[Result<ServerCertificate, Problem>],
        now: Instant,
        wall: Timestamp,
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        let mut before = std::mem::take(&mut self.controllers);
        for (server, result) in directory.servers.iter().zip(results) {
            let server = server.to_string();
            let last = before.remove(&server).unwrap_or_default();
            let since = last.failing_since.unwrap_or(now);
            let faults = match result {
                Ok(shown) => problems(shown, &BTreeSet::new(), RULE, wall),
                Err(fault @ (Problem::Certificate(_) | Problem::UnusableCa(_))) => {
                    vec![fault.to_string()]
                }
                // A controller that restarts for its updates is no reason for an alert.
                Err(_) if now.saturating_since(since) < TEST_EVERY => last.faults,
                Err(fault) => vec![format!("unusable for more than a day: {fault}")],
            };
            warnings.extend(
                faults
                    .iter()
                    .map(|fault| format!("domain controller {server}: {fault}")),
            );
            let failing_since = result.is_err().then_some(since);
            self.controllers.insert(
                server,
                Findings {
                    faults,
                    failing_since,
                },
            );
        }
        let has_passed = warnings.is_empty() && results.iter().all(Result::is_ok);
        self.passed = has_passed.then(|| (directory.clone(), now));
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::model::directory::{DomainController, LDAPS_PORT};
    use ha_directory::CertificateFault::Untrusted;

    #[test]
    fn only_a_passed_test_lasts_for_a_day() {
        let mut directory = Directory {
            domain: "example.test".to_owned(),
            servers: vec![DomainController {
                host: "dc1".to_owned(),
                port: LDAPS_PORT,
            }],
            ca: Vec::new(),
            groups: Vec::new(),
        };
        let valid_for = |days: u32| ServerCertificate {
            until: Timestamp(0) + TEST_EVERY * days,
            ..ServerCertificate::default()
        };
        let mut check = DirectoryCheck::default();
        let now = Instant::ZERO;
        for (result, warnings, is_repeated) in [
            (Err(Problem::UnusableCa("damaged".to_owned())), 1, true),
            (Ok(valid_for(29)), 1, true),
            (Err(Problem::Certificate(Untrusted)), 1, true),
            (Err(Problem::TimedOut), 1, true),
            (Ok(valid_for(31)), 0, false),
        ] {
            let found = check.record(&directory, &[result], now, Timestamp(0));
            assert_eq!(found.len(), warnings, "{found:?}");
            assert_eq!(check.is_due(&directory, now), is_repeated);
        }
        assert!(check.is_due(&directory, now + TEST_EVERY));
        directory.servers[0].port = 3269;
        assert!(check.is_due(&directory, now));
        for (at, warnings) in [(now, 0), (now + TEST_EVERY, 1)] {
            let found = check.record(&directory, &[Err(Problem::TimedOut)], at, Timestamp(0));
            assert_eq!(found.len(), warnings, "{found:?}");
        }
    }
}
