//! Writes `--timing` into the configuration of a new cluster.

use super::error::{OptionError, SetupError};
use super::node::Membership;
use ha_config::{Problems, parse_cluster, with_timing};
use ha_core::base::time::format_duration;
use ha_core::model::{Timing, TimingSettings};

const WAN_COST: &str = "the timing is wan, which suits virtual machines. A failover takes about 2 s, and with on_quorum_loss = \"serve\" the last server takes over after about 6 s. With `--timing lan`, these take 0.3 s and 3 s";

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

/// Sets the failover timeout that native mode needs, unless the user's file has its own.
pub(super) fn for_native(membership: Membership) -> Result<Membership, Problems> {
    let Membership::Create { source, text } = membership else {
        return Ok(membership);
    };
    let parsed = parse_cluster(&source, &text)?;
    let settings = TimingSettings {
        timing: parsed.initial_timing().timing,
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
    (parsed.initial_timing() == Timing::Wan.into()).then(|| WAN_COST.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(timing: Option<Timing>, text: String) -> Result<(Timing, u128), SetupError> {
        let source = "test".to_owned();
        let chosen = choose(Membership::Create { source, text }, timing)?;
        let Membership::Create { source, text } = chosen else {
            panic!("setup must still create a cluster");
        };
        let settings = parse_cluster(&source, &text)?.initial_timing();
        Ok((settings.timing, settings.failover_timeout.as_millis()))
    }

    #[test]
    fn every_profile_has_wan_unless_lan_is_asked_for() {
        for profile in ha_config_profiles::all() {
            let settings = profile.settings_by_label().into_iter();
            let values: Vec<_> = settings
                .map(|s| (s.name.to_owned(), s.example.to_owned()))
                .collect();
            let text = profile.write_by_label(&values).unwrap();
            assert_eq!(with(None, text.clone()).unwrap(), (Timing::Wan, 2000));
            assert_eq!(with(Some(Timing::Lan), text).unwrap(), (Timing::Lan, 300));
        }
    }

    #[test]
    fn a_file_keeps_a_failover_timeout_that_is_long_enough() {
        let vip = "virtual_ip = [{ name = 'a', address = '10.0.0.9/24' }]";
        let file = |timeout| format!("{vip}\n[cluster]\nfailover_timeout = '{timeout}'");
        assert_eq!(with(None, vip.to_owned()).unwrap(), (Timing::Wan, 2000));
        assert_eq!(with(None, file("3s")).unwrap(), (Timing::Wan, 3000));
        assert_eq!(with(None, file("1s")).unwrap(), (Timing::Lan, 1000));
        assert_eq!(
            with(Some(Timing::Lan), file("3s")).unwrap(),
            (Timing::Lan, 3000)
        );
        let error = with(Some(Timing::Wan), file("1s")).unwrap_err().to_string();
        assert!(error.contains("at least 2s"), "{error}");
    }
}
