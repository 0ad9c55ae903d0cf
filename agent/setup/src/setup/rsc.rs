//! Offers to disable receive segment coalescing (RSC) on Windows. Packet mode drops small coalesced
//! segments, because their checksums are stale.

use super::grants::words;
use super::options::Options;
use super::plan::{Action, Step};
use ha_config_profiles::Platform;

const COST: &str = "restarts the adapter and interrupts its traffic for a few seconds";

/// An adapter that has RSC enabled.
pub(super) struct Adapter {
    pub name: String,
    /// The PowerShell line that disables it.
    pub remedy: String,
}

/// `--yes` is no consent, because a script may run on a server that is in use.
pub(super) fn is_wanted(adapter: &str, options: &Options, ask: impl Fn(&str) -> bool) -> bool {
    let question = format!(
        "Receive segment coalescing (RSC) on {adapter} can slow print jobs. Disable it? This {COST} [y/N]"
    );
    options.disable_rsc || (!options.yes && ask(&question))
}

/// The note for an adapter that keeps RSC.
pub(super) fn note(adapter: &str) -> String {
    format!(
        "RSC stays enabled on {adapter} and can slow print jobs: add --disable-rsc, which {COST}"
    )
}

pub(super) fn steps(platform: &Platform, adapters: &[Adapter]) -> Vec<Step> {
    let Platform::Windows { system_dir } = platform else {
        return Vec::new();
    };
    let powershell = format!(r"{system_dir}\WindowsPowerShell\v1.0\powershell.exe");
    let step = |Adapter { name, remedy }: &Adapter| {
        let script = format!("$ErrorActionPreference = 'Stop'; {remedy}");
        let command = words(&[
            &powershell,
            "-NoProfile",
            "-NonInteractive",
            "-Command",
            &script,
        ]);
        Step::new(
            format!("disable RSC on {name}, which {COST}"),
            Action::DisableRsc(command),
        )
    };
    adapters.iter().map(step).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_flag_or_an_answer_restarts_the_adapter() {
        let wanted = |yes, disable_rsc, answer| {
            let options = Options {
                yes,
                disable_rsc,
                ..Options::default()
            };
            is_wanted("Ethernet0", &options, |question| {
                assert!(!yes && question.contains("restarts the adapter"));
                answer
            })
        };
        assert!(!wanted(true, false, true) && !wanted(false, false, false));
        assert!(wanted(true, true, false) && wanted(false, false, true));
    }
}
