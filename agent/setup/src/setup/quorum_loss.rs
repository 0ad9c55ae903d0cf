//! Chooses `on_quorum_loss` for a new cluster, whether it comes from a profile or from a file.

use super::node::Membership;
use super::terminal::Terminal;
use crate::preflight::{Finding, Verdict, survivor};
use ha_config::{AgentConfig, Problems, parse_cluster, states_quorum_policy, with_quorum_policy};
use ha_core::model::{ClusterConfig, OnQuorumLoss};
use ha_node_transport::segment_hosts::SegmentHosts;

const CHOICES: &str =
    "A server that cannot reach the others does not know whether they have failed.
  y: It keeps printing. If only the network between the servers has failed, two
     of them can answer for the virtual IP, and print jobs can be lost.
  n: It stops until the others are back. Two servers never answer at once.";
const QUESTION: &str = "Should the last server keep printing if all the others fail?";
/// Records the choice in the cluster's source.
const SERVE_CHOSEN: &str = ", on_quorum_loss=serve";

/// The `given` option decides first, and then the file. Otherwise `wants_serve` does, if the
/// configuration allows `"serve"`. It gets the configuration with that policy.
pub(super) fn choose(
    membership: Membership,
    given: Option<OnQuorumLoss>,
    wants_serve: impl FnOnce(&ClusterConfig) -> bool,
) -> Result<Membership, Problems> {
    let Membership::Create { source, text } = &membership else {
        return Ok(membership);
    };
    let is_stated = states_quorum_policy(text);
    let serving = with_quorum_policy(text, OnQuorumLoss::Serve);
    let parsed = parse_cluster(source, &serving);
    let serves = match given {
        Some(policy) => policy == OnQuorumLoss::Serve,
        None if is_stated => return Ok(membership),
        None => parsed.as_ref().is_ok_and(|file| wants_serve(&file.config)),
    };
    if serves {
        parsed?;
        return Ok(Membership::Create {
            source: format!("{source}{SERVE_CHOSEN}"),
            text: serving,
        });
    }
    if is_stated {
        return Ok(Membership::Create {
            source: source.clone(),
            text: with_quorum_policy(text, OnQuorumLoss::Stop),
        });
    }
    Ok(membership)
}

/// Whether the run that had this source chose `"serve"`.
pub(super) fn was_serve_chosen(source: &str) -> bool {
    source.contains(SERVE_CHOSEN)
}

/// Tests the network as preflight does, and asks the user. Without a user, the answer is no.
pub(super) fn ask(node: &AgentConfig, cluster: &ClusterConfig, terminal: Terminal) -> bool {
    if !terminal.is_interactive() {
        return false;
    }
    let hosts = SegmentHosts::of(cluster, None);
    let test = hosts.and_then(|hosts| survivor::before_create(node, &hosts));
    let proposal = Proposal::after(test);
    let keys = if proposal.serves { "[Y/n]" } else { "[y/N]" };
    let explanation = format!("{CHOICES}\n{}", proposal.reason);
    terminal.decide(&explanation, &format!("{QUESTION} {keys}"), proposal.serves) == Some(true)
}

/// The answer that the Enter key gives.
struct Proposal {
    serves: bool,
    reason: String,
}

impl Proposal {
    fn after(test: Option<Finding>) -> Proposal {
        match test {
            Some(finding) if finding.verdict == Verdict::Ok => Proposal {
                serves: true,
                reason: format!("The test of the network has passed: {}.", finding.found),
            },
            Some(finding) => Proposal {
                serves: false,
                reason: format!("The test of the network has not passed:\n{finding}"),
            },
            None => Proposal {
                serves: false,
                reason: "This node cannot test the network, because it cannot own the virtual IP."
                    .to_owned(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::preflight::{CheckOutcome, finding};
    use OnQuorumLoss::{Serve, Stop};

    const VIP: &str = "virtual_ip = [{ name = 'a', address = '10.0.0.9/24' }]";

    #[test]
    fn every_profile_allows_survivors_only_on_request() {
        for profile in ha_config_profiles::all() {
            let settings = profile.settings_by_label().into_iter();
            let values: Vec<_> = settings
                .map(|s| (s.name.to_owned(), s.example.to_owned()))
                .collect();
            let text = profile.write_by_label(&values).unwrap();
            for given in [None, Some(Stop), Some(Serve)] {
                let chosen = policy(&text, given, false).unwrap();
                assert_eq!(chosen, given.unwrap_or(Stop), "{}", profile.name);
            }
        }
    }

    #[test]
    fn the_option_decides_before_the_file_and_the_file_before_the_answer() {
        let stating = |word: &str| format!("cluster.on_quorum_loss = '{word}'\n{VIP}");
        for (text, given, answer, expected) in [
            (VIP.to_owned(), None, true, Serve),
            (VIP.to_owned(), None, false, Stop),
            (VIP.to_owned(), Some(Stop), true, Stop),
            (stating("stop"), None, true, Stop),
            (stating("serve"), None, false, Serve),
            (stating("stop"), Some(Serve), false, Serve),
            (stating("serve"), Some(Stop), true, Stop),
        ] {
            assert_eq!(
                policy(&text, given, answer).unwrap(),
                expected,
                "{text} {given:?}"
            );
        }
    }

    #[test]
    fn a_file_that_excludes_serve_is_not_offered_it() {
        let text = VIP.replace(" }", ", on_gain = 'mount' }");
        assert_eq!(policy(&text, None, true).unwrap(), Stop);
        assert!(policy(&text, Some(Serve), true).is_err());
    }

    #[test]
    fn yes_is_proposed_only_after_a_passed_test() {
        let serves = |outcome| Proposal::after(Some(finding("segment", outcome))).serves;
        assert!(serves(CheckOutcome::ok("the gateway answers")));
        assert!(!serves(CheckOutcome::warning("no gateway answers", "")));
        assert!(!serves(CheckOutcome::failed("no host answers", "")));
        assert!(!Proposal::after(None).serves);
    }

    fn policy(
        text: &str,
        given: Option<OnQuorumLoss>,
        answer: bool,
    ) -> Result<OnQuorumLoss, Problems> {
        let membership = Membership::Create {
            source: "test".to_owned(),
            text: text.to_owned(),
        };
        let cluster = choose(membership, given, |_| answer)?.cluster()?;
        Ok(cluster.expect("a new cluster").on_quorum_loss)
    }
}
