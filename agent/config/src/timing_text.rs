//! Writes the timing or the quorum policy into the text of a `cluster.toml`, and keeps its comments
//! and layout.

use crate::old_keys::with_current_keys;
use crate::units::ConfigDuration;
use ha_core::base::time::format_duration;
use ha_core::model::{OnQuorumLoss, TimingSettings};
use serde::Deserialize;
use toml::de::DeTable;

#[derive(Deserialize)]
struct File {
    #[serde(default)]
    cluster: Keys,
}

#[derive(Default, Deserialize)]
struct Keys {
    timing: Option<String>,
    failover_timeout: Option<ConfigDuration>,
    on_quorum_loss: Option<String>,
}

/// Returns a text from which `init` would derive `settings`. It always names the timing, and
/// the timeout only if that differs. A file that needs no change, or is invalid, is returned as it is.
pub fn with_timing(text: &str, settings: TimingSettings) -> String {
    changed(with_current_keys(text), settings).unwrap_or_else(|| text.to_owned())
}

/// Whether the file chooses `on_quorum_loss`, and does not merely have its default.
pub fn states_quorum_policy(text: &str) -> bool {
    toml::from_str::<File>(text).is_ok_and(|file| file.cluster.on_quorum_loss.is_some())
}

/// Sets `on_quorum_loss`. An invalid file is returned as it is.
pub fn with_quorum_policy(text: &str, policy: OnQuorumLoss) -> String {
    with_cluster_key(text, "on_quorum_loss", policy.word()).unwrap_or_else(|| text.to_owned())
}

fn changed(mut text: String, settings: TimingSettings) -> Option<String> {
    let File { cluster } = toml::from_str(&text).ok()?;
    let timeout = cluster
        .failover_timeout
        .map_or(settings.timing.failover_timeout(), |t| t.0);
    let has_other_timeout = timeout != settings.failover_timeout;
    let has_other_timing = cluster.timing.as_deref() != Some(settings.timing.word());
    if has_other_timeout {
        let timeout = format_duration(settings.failover_timeout);
        text = with_cluster_key(&text, "failover_timeout", &timeout)?;
    }
    if has_other_timing {
        text = with_cluster_key(&text, "timing", settings.timing.word())?;
    }
    (has_other_timeout || has_other_timing).then_some(text)
}

/// Sets a key of `[cluster]` to a string.
fn with_cluster_key(text: &str, key: &str, value: &str) -> Option<String> {
    let splice = |from, to, new: &str| Some([text.get(..from)?, new, text.get(to..)?].concat());
    let (pair, eol) = (
        format!("{key} = {value:?}"),
        if text.contains("\r\n") { "\r\n" } else { "\n" },
    );
    let root = DeTable::parse(text).ok()?.into_inner();
    // Each way to write a table needs another insertion. The parser tells which one fits.
    let mut insertions = vec![(text.len(), format!("{eol}[cluster]{eol}{pair}{eol}"))];
    if let Some(cluster) = root.get("cluster") {
        if let Some(old) = cluster.get_ref().get(key) {
            return splice(old.span().start, old.span().end, &format!("{value:?}"));
        }
        let span = cluster.span();
        insertions.extend([
            (span.end, format!("{eol}{pair}")),
            (span.start + 1, format!(" {pair},")),
            (span.start, format!("cluster.{pair}{eol}")),
        ]);
    }
    let has_key = |text: &String| {
        let root = DeTable::parse(text).ok()?.into_inner();
        root.get("cluster")?.get_ref().get(key).map(drop)
    };
    let mut texts = insertions
        .iter()
        .filter_map(|(at, new)| splice(*at, *at, new));
    texts.find(|text| has_key(text).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_cluster;
    use ha_core::model::Timing;
    use std::time::Duration;

    const REST: &str = "[[virtual_ip]]\nname = 'a'\naddress = '10.0.0.9/24' # kept";

    #[test]
    fn the_timing_is_written_into_every_form_of_the_table() {
        let timeout = Some(Duration::from_millis(2500));
        let wanted = TimingSettings::from(Timing::Wan).with(None, timeout);
        for head in [
            "",
            "[cluster]\n",
            "[cluster] # ours\r\nname = 'x'\r\n",
            "[cluster]\ntiming = 'lan'\npromise = '300ms'\n",
            "[cluster.history]\nsize = '1M'\n",
            "[cluster.history]\nsize = '1M'\n[cluster]\nname = 'x'\n",
            "cluster = {}\n",
            "cluster = { name = 'x' }\n",
            "cluster.name = 'x'\n",
        ] {
            let before = format!("{head}{REST}");
            let lan = parse_cluster("f", &with_timing(&before, Timing::Lan.into())).unwrap();
            assert_eq!(lan.initial_timing(), Timing::Lan.into(), "{before}");
            let after = with_timing(&before, wanted);
            let [old, new] = [&before, &after].map(|text| parse_cluster("f", text).unwrap());
            assert_eq!(
                (new.timing, new.failover_timeout),
                (Some(Timing::Wan), timeout),
                "{after}"
            );
            assert!(old.config == new.config && after.contains(REST), "{after}");
        }
    }
}
