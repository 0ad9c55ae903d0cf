//! Chooses `on_quorum_loss` for a cluster that is created from a profile.

use super::node::Membership;
use super::options::Options;
use super::terminal::Terminal;
use ha_config::{Problems, parse_cluster};

const CHOICES: &str =
    "A server that cannot reach the others does not know whether they have failed.
  y: It keeps printing. If only the network between the servers has failed, two
     of them can answer for the virtual IP, and print jobs can be lost.
  n: It stops until the others are back. Two servers never answer at once.";
const QUESTION: &str = "Should the last server keep printing if all the others fail? [y/N]";
const TABLE: &str = "\n[cluster]\n";
const SERVE: &str = "on_quorum_loss = \"serve\"             # with \"serve\", the last running server keeps serving\n";

/// `--yes` suppresses the question, because a script may run on a terminal.
pub(super) fn choose(
    membership: Membership,
    options: &Options,
    terminal: Terminal,
) -> Result<Membership, Problems> {
    let (Membership::Create { source, text }, None) = (&membership, &options.cluster) else {
        return Ok(membership);
    };
    let text = text.replacen(TABLE, &format!("{TABLE}{SERVE}"), 1);
    let parsed = parse_cluster(source, &text);
    let serves = match &options.on_quorum_loss {
        Some(word) => word == "serve",
        None => {
            !options.yes
                && parsed.is_ok()
                && terminal.decide(CHOICES, QUESTION, false) == Some(true)
        }
    };
    if !serves {
        return Ok(membership);
    }
    let source = format!("{source}, on_quorum_loss=serve");
    parsed.map(|_| Membership::Create { source, text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_profile_allows_survivors_only_on_request() {
        for profile in ha_config_profiles::all() {
            let settings = profile.settings_by_label().into_iter();
            let values: Vec<_> = settings
                .map(|s| (s.name.to_owned(), s.example.to_owned()))
                .collect();
            for flag in [None, Some("stop"), Some("serve")] {
                let options = Options {
                    on_quorum_loss: flag.map(str::to_owned),
                    ..Options::default()
                };
                let plain = Membership::Create {
                    source: profile.name.to_owned(),
                    text: profile.write_by_label(&values).unwrap(),
                };
                let Ok(Membership::Create { source, text }) =
                    choose(plain, &options, Terminal::new(true))
                else {
                    panic!("{} refuses {flag:?}", profile.name);
                };
                let config = parse_cluster(&source, &text).unwrap().config;
                assert_eq!(config.on_quorum_loss.word(), flag.unwrap_or("stop"));
                assert_eq!(source == profile.name, flag != Some("serve"));
            }
        }
    }
}
