//! Writes `--timing`, or the default for virtual machines, into the configuration of a new cluster.

use super::error::{OptionError, SetupError};
use super::node::Membership;
use super::options::Options;
use super::terminal::{self, Terminal};
use ha_config::{Problems, parse_cluster, with_timing};
use ha_core::base::time::format_duration;
use ha_core::model::{Timing, TimingSettings};

const WAN_REASON: &str =
    "This server is a virtual machine, which pauses during snapshots and migrations.
The timing `wan` tolerates short pauses. A failover then takes about 2 s instead of 0.3 s.";
const WAN_ADVICE: &str = "note: this server is a virtual machine, whose pauses can cause needless failovers with the timing lan: add `--timing wan`";
const WAN_COST: &str = "the timing is wan, which tolerates pauses of a virtual machine of almost 1 s. A failover takes about 2 s, and with on_quorum_loss = \"serve\" the last server takes over after about 6 s. With `--timing lan`, these take 0.3 s and 3 s";

pub(super) fn choose(
    membership: Membership,
    timing: Option<Timing>,
) -> Result<Membership, SetupError> {
    let (Membership::Create { source, text }, Some(timing)) = (&membership, timing) else {
        return Ok(membership);
    };
    let settings =
        TimingSettings::from(timing).with(None, parse_cluster(source, text)?.failover_timeout);
    let word = timing.word();
    if settings.failover_timeout < timing.failover_timeout() {
        let [least, found] =
            [timing.failover_timeout(), settings.failover_timeout].map(format_duration);
        return Err(OptionError::TimeoutTooShort { word, least, found }.into());
    }
    Ok(Membership::Create {
        source: format!("{source}, timing={word}"),
        text: with_timing(text, settings),
    })
}

/// Asks whether a virtual machine should get `wan`. A script keeps `lan`, and gets advice.
pub(super) fn propose_wan(options: &Options, terminal: Terminal) -> bool {
    let ask = || {
        terminal.decide(
            WAN_REASON,
            "Use the timing for virtual machines? [Y/n]",
            true,
        )
    };
    let answer = if options.yes { None } else { ask() };
    if answer.is_none() {
        terminal::note(WAN_ADVICE);
    }
    answer == Some(true)
}

/// The pauses of a virtual machine outlast the lease of `lan`. A file that sets a timer keeps it.
/// `source` does not change, so that setup recognises a node that an earlier release set up with
/// the same options.
pub(super) fn default_to_wan(
    membership: Membership,
    is_own_file: bool,
    is_wanted: impl FnOnce() -> bool,
) -> Result<Membership, Problems> {
    let Membership::Create { source, mut text } = membership else {
        return Ok(membership);
    };
    let parsed = parse_cluster(&source, &text)?;
    let has_own_timer = is_own_file && parsed.failover_timeout().is_some();
    if !has_own_timer && is_wanted() {
        text = with_timing(&text, Timing::Wan.into());
    }
    Ok(Membership::Create { source, text })
}

/// Sets the failover timeout that native mode needs, unless the user's file has its own.
pub(super) fn for_native(membership: Membership) -> Result<Membership, Problems> {
    let Membership::Create { source, text } = membership else {
        return Ok(membership);
    };
    let parsed = parse_cluster(&source, &text)?;
    let settings = TimingSettings {
        timing: parsed.timing.unwrap_or_default(),
        failover_timeout: parsed
            .failover_timeout
            .unwrap_or(ha_vip_native::FAILOVER_TIMEOUT_MIN),
    };
    Ok(Membership::Create {
        source,
        text: with_timing(&text, settings),
    })
}

/// Says what `wan` or native mode's failover timeout costs, if the new cluster has it.
pub(super) fn note(membership: &Membership) -> Option<String> {
    let Membership::Create { source, text } = membership else {
        return None;
    };
    let parsed = parse_cluster(source, text).ok()?;
    if parsed.failover_timeout == Some(ha_vip_native::FAILOVER_TIMEOUT_MIN) {
        let timeout = format_duration(ha_vip_native::FAILOVER_TIMEOUT_MIN);
        return Some(format!(
            "the failover timeout is {timeout}, so clients wait about that long, or longer, if the VIP owner loses power"
        ));
    }
    (parsed.timing == Some(Timing::Wan) && parsed.failover_timeout.is_none())
        .then(|| WAN_COST.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wan_applies_if_wanted_unless_the_users_file_sets_a_timer() {
        for (keys, is_own_file, is_wanted, expected) in [
            ("timing = 'lan'", false, true, Some(Timing::Wan)),
            ("timing = 'lan'", false, false, Some(Timing::Lan)),
            ("", true, true, Some(Timing::Wan)),
            ("timing = 'lan'", true, true, Some(Timing::Lan)),
            ("failover_timeout = '1s'", true, true, None),
        ] {
            let vip = "virtual_ip = [{ name = 'a', address = '10.0.0.9/24' }]";
            let (source, text) = ("test".to_owned(), format!("{vip}\n[cluster]\n{keys}\n"));
            let chosen = default_to_wan(Membership::Create { source, text }, is_own_file, || {
                is_wanted
            })
            .unwrap();
            assert_eq!(note(&chosen).is_some(), expected == Some(Timing::Wan));
            let Membership::Create { source, text } = chosen else {
                panic!("setup must still create a cluster");
            };
            assert_eq!(parse_cluster(&source, &text).unwrap().timing, expected);
            assert_eq!(source, "test");
        }
    }

    #[test]
    fn a_virtual_machine_keeps_lan_without_an_answer() {
        assert!(!propose_wan(&Options::default(), Terminal::new(true)));
    }

    fn with_wan(text: String) -> Result<(Option<Timing>, Option<u64>), SetupError> {
        let source = "test".to_owned();
        let chosen = choose(Membership::Create { source, text }, Some(Timing::Wan))?;
        let Membership::Create { source, text } = chosen else {
            panic!("setup must still create a cluster");
        };
        let parsed = parse_cluster(&source, &text)?;
        Ok((parsed.timing, parsed.failover_timeout.map(|p| p.as_secs())))
    }

    #[test]
    fn every_profile_takes_the_timing() {
        for profile in ha_config_profiles::all() {
            let settings = profile.settings_by_label().into_iter();
            let values: Vec<_> = settings
                .map(|s| (s.name.to_owned(), s.example.to_owned()))
                .collect();
            let text = profile.write_by_label(&values).unwrap();
            assert_eq!(with_wan(text).unwrap(), (Some(Timing::Wan), None));
        }
    }

    #[test]
    fn a_file_keeps_a_failover_timeout_that_is_long_enough() {
        let vip = "virtual_ip = [{ name = 'a', address = '10.0.0.9/24' }]";
        let file = |timeout| format!("{vip}\n[cluster]\nfailover_timeout = '{timeout}'");
        assert_eq!(with_wan(file("3s")).unwrap(), (Some(Timing::Wan), Some(3)));
        let error = with_wan(file("1s")).unwrap_err().to_string();
        assert!(error.contains("at least 2s"), "{error}");
    }
}
