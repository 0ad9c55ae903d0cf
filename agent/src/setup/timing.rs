//! Writes `--timing` into the configuration of a new cluster.

use super::node::Membership;
use crate::BoxError;
use ha_config::{parse_cluster, with_timing};
use ha_core::base::time::format_duration;
use ha_core::model::{Timing, TimingSettings};

pub(super) fn choose(
    membership: Membership,
    timing: Option<Timing>,
) -> Result<Membership, BoxError> {
    let (Membership::Create { source, text }, Some(timing)) = (&membership, timing) else {
        return Ok(membership);
    };
    let settings = TimingSettings::from(timing).with(None, parse_cluster(source, text)?.promise);
    let word = timing.word();
    if settings.failover_timeout < timing.promise() {
        let [least, found] = [timing.promise(), settings.failover_timeout].map(format_duration);
        return Err(format!("--timing {word} needs a `failover_timeout` of at least {least}, but the --cluster file sets {found}: raise or remove that key").into());
    }
    Ok(Membership::Create {
        source: format!("{source}, timing={word}"),
        text: with_timing(text, settings),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_wan(text: String) -> Result<(Option<Timing>, Option<u64>), BoxError> {
        let source = "test".to_owned();
        let chosen = choose(Membership::Create { source, text }, Some(Timing::Wan))?;
        let Membership::Create { source, text } = chosen else {
            panic!("setup must still create a cluster");
        };
        let parsed = parse_cluster(&source, &text)?;
        Ok((parsed.timing, parsed.promise.map(|p| p.as_secs())))
    }

    #[test]
    fn every_profile_takes_the_timing() {
        for profile in ha_profile::all() {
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
