//! Changes a setting of the whole cluster, such as its timing or a virtual IP.

mod timing;

pub use timing::TimingStep;

use crate::channel::NewSecret;
use crate::directory::{self, GroupSids};
use crate::draft::Draft;
use crate::form::{EditForm, Field, Filled, Input, Place, Result};
use crate::{backup, owner_probe, tree};
use ha_core::base::time::format_duration;
use ha_core::model::{OnQuorumLoss, Timing, VirtualIp};
use std::net::IpAddr;
use toml_edit::Item;

/// What serving without quorum risks, and for how long.
pub const SPLIT_BRAIN_RISK: &str = "If a network fault separates running nodes, two of them can answer for a virtual IP (split brain) until 2 s after the fault ends. Connections can then be reset, and a device can reach a server that does not have its print jobs.";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Setting {
    Timing,
    TimingStep(TimingStep),
    QuorumPolicy,
    VirtualIp(String),
    OwnerProbe,
    Backups,
    Directory(GroupSids),
    NoDirectory,
}

/// The machines for which a timing is meant.
pub const fn timing_label(timing: Timing) -> &'static str {
    match timing {
        Timing::Lan => "Physical machines",
        Timing::Fast => "Physical machines on one switch",
        Timing::Wan => "Virtual machines, or several sites",
    }
}

pub const fn policy_label(policy: OnQuorumLoss) -> &'static str {
    match policy {
        OnQuorumLoss::Stop => "Stop serving",
        OnQuorumLoss::Serve => "Keep serving on one node",
    }
}

impl Setting {
    pub(crate) fn form(&self, draft: &Draft) -> Result<EditForm> {
        match self {
            Setting::Timing => Ok(timing::form(draft)),
            Setting::TimingStep(_) => Ok(EditForm::default()),
            Setting::QuorumPolicy => Ok(policy_form(draft)),
            Setting::VirtualIp(name) => virtual_ip_form(draft, name),
            Setting::OwnerProbe => Ok(owner_probe::form(draft)),
            Setting::Backups => Ok(backup::form(draft)),
            Setting::Directory(_) => Ok(directory::form(draft)),
            Setting::NoDirectory => Ok(EditForm::new(
                "Turn off the sign-in with Active Directory".to_owned(),
                Vec::new(),
            )),
        }
    }

    pub(crate) fn change(
        &self,
        draft: &mut Draft,
        input: &Filled,
        random: u32,
    ) -> Result<Vec<NewSecret>> {
        match self {
            Setting::NoDirectory => directory::remove(draft),
            Setting::TimingStep(step) => timing::take_step(draft, *step)?,
            _ if !input.has_changes() => {}
            Setting::Timing => timing::change(draft, input)?,
            Setting::QuorumPolicy => {
                tree::set(cluster(draft), "on_quorum_loss", input.toml("policy"));
                timing::remove_plan(draft);
                let note = match input.get("policy") == OnQuorumLoss::Serve.word() {
                    true => SPLIT_BRAIN_RISK,
                    false => {
                        "The change takes effect when every node has confirmed it. From then on, all services are down whenever the cluster has no quorum."
                    }
                };
                draft.notes.push(note.to_owned());
            }
            Setting::VirtualIp(name) => change_virtual_ip(draft, name, input)?,
            Setting::OwnerProbe => owner_probe::change(draft, input)?,
            Setting::Backups => return backup::change(draft, input, random),
            Setting::Directory(found) => directory::change(draft, input, found)?,
        }
        Ok(Vec::new())
    }
}

fn cluster<'a>(draft: &'a mut Draft<'_>) -> &'a mut Item {
    draft.document["cluster"].or_insert(toml_edit::table())
}

fn policy_form(draft: &Draft) -> EditForm {
    let choices = [OnQuorumLoss::Stop, OnQuorumLoss::Serve].map(|p| (p.word(), policy_label(p)));
    let field = Field::new("policy", "When the cluster has no quorum", Input::choice(choices))
        .value(draft.config.on_quorum_loss.word())
        .help(format!("Quorum is a majority of the voting nodes. If the cluster stops, all services are down until quorum returns. If it keeps serving, one running node takes over after about 3 s, or 6 s with the timing for virtual machines. That has a risk. {SPLIT_BRAIN_RISK}"))
        .keys(&["cluster.on_quorum_loss"])
        .required(true);
    EditForm::new("Change the quorum policy".to_owned(), vec![field])
}

fn virtual_ip_form(draft: &Draft, name: &str) -> Result<EditForm> {
    let vip = &draft.config.virtual_ips[draft.find("virtual_ip", "virtual IP", name)?];
    let address = Field::new("address", "Address", Input::Text)
        .value(format!("{}/{}", vip.address, vip.prefix))
        .help("An unused address in the nodes' subnet, with its prefix length. A routed address can be outside that subnet. Never use a machine's own address.")
        .keys(&["virtual_ip.address"])
        .required(true);
    let routed = Field::new("routed", "Routed", Input::Flag)
        .value(if vip.is_routed() { "1" } else { "" })
        .help("For nodes in several subnets, or in a cloud. A router or an outer load balancer must bring the address to the node that owns it.")
        .keys(&["virtual_ip.routed", "routed"]);
    let follow_within = Field::new("follow_within", "Grace period (optional)", Input::Duration { max_days: 1 })
        .value(vip.routing.follow_within.map(format_duration).unwrap_or_default())
        .help("How long the network may take to bring a routed address to a new owner before the status is critical. The default is 45s.")
        .keys(&["virtual_ip.follow_within"]);
    let fields = vec![address, routed, follow_within];
    Ok(EditForm::new(format!("Change virtual IP {name}"), fields))
}

fn change_virtual_ip(draft: &mut Draft, name: &str, input: &Filled) -> Result<()> {
    let at = draft.find("virtual_ip", "virtual IP", name)?;
    let vip = &draft.config.virtual_ips[at];
    let table = &mut draft.document["virtual_ip"][at];
    if input.is_changed("address") {
        let address = with_prefix(input.get("address"), vip)?;
        tree::set(table, "address", Some(address.into()));
        draft.notes.push(format!("A new address breaks all connections to {} at once, including those of a web UI at that address. Devices cannot connect until you have updated them or DNS.", vip.address));
    }
    if input.is_changed("routed") {
        if input.get("routed").is_empty() {
            tree::set(table, "routed", None);
            tree::set(table, "follow_within", None);
        } else {
            tree::set(table, "routed", Some(true.into()));
        }
    }
    if input.is_changed("follow_within") {
        tree::set(table, "follow_within", input.toml("follow_within"));
    }
    Ok(())
}

/// Gives an address alone the old prefix length, because the parser would take it as a subnet of
/// one. Any other text stays as it is, so that a refusal quotes what the user typed.
fn with_prefix(text: &str, old: &VirtualIp) -> Result<String> {
    let Ok(address) = text.parse::<IpAddr>() else {
        return Ok(text.to_owned());
    };
    if address.is_ipv4() == old.address.is_ipv4() {
        return Ok(format!("{text}/{}", old.prefix));
    }
    let usual = if address.is_ipv4() { 24 } else { 64 };
    Err(Place::Field("address").error(format!(
        "add the prefix length of the subnet, as in {text}/{usual}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FILE, Job, Members, Values};
    use ha_config::{ClusterFile, parse_cluster};
    use ha_core::model::TimingSettings;

    const VIP: &str = "[[virtual_ip]]\nname = 'a'\naddress = '10.0.0.9/24'\n";

    fn edit(
        head: &str,
        setting: Setting,
        field: &str,
        value: &str,
    ) -> std::result::Result<ClusterFile, Place> {
        let values = Values::from([(field.to_owned(), value.to_owned())]);
        Job::ChangeSetting(setting)
            .edit(&format!("{head}\n{VIP}"), &Members::default(), &values, 0)
            .map(|edited| parse_cluster(FILE, &edited.text).unwrap())
            .map_err(|errors| errors[0].place)
    }

    #[test]
    fn the_failover_timeout_follows_the_timing_unless_it_was_raised() {
        for (head, field, value, timeout_ms) in [
            ("", "timing", "wan", 2000),
            ("[cluster]\npromise = '300ms'", "timing", "wan", 2000),
            (
                "cluster = { timing = 'wan', failover_timeout = '2s' }",
                "timing",
                "lan",
                300,
            ),
            ("cluster.failover_timeout = '5s'", "timing", "wan", 5000),
            (
                "cluster.failover_timeout = '5s'",
                "failover_timeout",
                "",
                300,
            ),
        ] {
            let old = parse_cluster(FILE, &format!("{head}\n{VIP}")).unwrap();
            let new = edit(head, Setting::Timing, field, value).unwrap();
            let running = TimingSettings::from(Timing::Lan)
                .with(old.timing, old.failover_timeout)
                .with(new.timing, new.failover_timeout);
            assert_eq!(running.failover_timeout.as_millis(), timeout_ms, "{head}");
        }
    }

    #[test]
    fn an_impossible_timing_is_refused() {
        for value in ["soon", "11s", "100ms"] {
            let refused = edit("", Setting::Timing, "failover_timeout", value).err();
            assert_eq!(refused, Some(Place::Field("failover_timeout")), "{value}");
        }
        let serves = "cluster.on_quorum_loss = 'serve'";
        let refused = edit(serves, Setting::Timing, "failover_timeout", "11s").err();
        assert_eq!(refused, Some(Place::Field("failover_timeout")));
    }

    #[test]
    fn under_serve_the_timing_changes_in_three_edits() {
        use OnQuorumLoss::{Serve, Stop};
        let mut text = format!("[cluster]\non_quorum_loss = 'serve'\npromise = '5s'\n{VIP}");
        let chosen = [("timing", "wan"), ("failover_timeout", "")];
        let mut values = Values::from(chosen.map(|(k, v)| (k.to_owned(), v.to_owned())));
        for (setting, policy, timing, timeout_secs) in [
            (Setting::Timing, Stop, None, 5),
            (
                Setting::TimingStep(TimingStep::Apply),
                Stop,
                Some(Timing::Wan),
                2,
            ),
            (
                Setting::TimingStep(TimingStep::End(Serve)),
                Serve,
                Some(Timing::Wan),
                2,
            ),
        ] {
            let edited = Job::ChangeSetting(setting).edit(&text, &Members::default(), &values, 0);
            text = edited.unwrap().text;
            values.clear();
            let file = parse_cluster(FILE, &text).unwrap();
            assert_eq!((file.config.on_quorum_loss, file.timing), (policy, timing));
            assert_eq!(file.failover_timeout.unwrap().as_secs(), timeout_secs);
            assert_eq!(file.config.planned_timing.is_some(), policy == Stop);
        }
    }

    #[test]
    fn a_new_timeout_keeps_the_planned_timing() {
        let head = "cluster.planned_timing = 'wan'";
        let new = edit(head, Setting::Timing, "failover_timeout", "5s").unwrap();
        assert_eq!(new.config.planned_timing.unwrap().timing, Timing::Wan);
    }

    #[test]
    fn the_quorum_policy_is_written() {
        let new = edit("", Setting::QuorumPolicy, "policy", "serve").unwrap();
        assert_eq!(new.config.on_quorum_loss, OnQuorumLoss::Serve);
    }

    #[test]
    fn routing_and_the_owner_probe_are_turned_on_and_off() {
        let change = |text: &str, setting: Setting, pairs: &[(&str, &str)]| {
            let values =
                Values::from_iter(pairs.iter().map(|&(k, v)| (k.to_owned(), v.to_owned())));
            Job::ChangeSetting(setting)
                .edit(text, &Members::default(), &values, 0)
                .map(|edited| edited.text)
                .map_err(|errors| errors[0].place)
        };
        let vip = || Setting::VirtualIp("a".into());
        let on = [("protocol", "tcp"), ("allow", "10.0.9.0/24, 10.0.8.1")];
        let routed = change(VIP, vip(), &[("routed", "1"), ("follow_within", "30s")]).unwrap();
        for (text, pairs, field) in [
            (VIP, &on[..], "protocol"),
            (routed.as_str(), &on[..1], "allow"),
            (routed.as_str(), &on[1..], "protocol"),
        ] {
            let refused = change(text, Setting::OwnerProbe, pairs);
            assert_eq!(refused, Err(Place::Field(field)));
        }
        let probed = change(&routed, Setting::OwnerProbe, &on).unwrap();
        let config = parse_cluster(FILE, &probed).unwrap().config;
        assert_eq!(config.virtual_ips[0].follow_within().as_secs(), 30);
        assert!(config.owner_probe.unwrap().admits([10, 0, 8, 1].into()));
        assert_eq!(change(&probed, vip(), &[("routed", "")]), Err(Place::Form));
        let off = change(&probed, Setting::OwnerProbe, &[("protocol", "off")]).unwrap();
        assert_eq!(change(&off, vip(), &[("routed", "")]).unwrap(), VIP);
    }

    #[test]
    fn an_address_alone_keeps_the_prefix_length() {
        let new = edit("", Setting::VirtualIp("a".into()), "address", "10.0.0.8").unwrap();
        let vip = &new.config.virtual_ips[0];
        assert_eq!(format!("{}/{}", vip.address, vip.prefix), "10.0.0.8/24");
    }

    #[test]
    fn a_refusal_quotes_the_input_or_says_what_to_write() {
        let vip = || Setting::VirtualIp("a".into());
        for (setting, field, value, words) in [
            (Setting::Timing, "failover_timeout", "2.5s", "write 2500ms"),
            (Setting::Timing, "failover_timeout", "0", "found 0s;"),
            (vip(), "follow_within", "1.5m", "write 90s"),
            (vip(), "address", "fd00::100", "as in fd00::100/64"),
            (vip(), "address", "10.0.0.8 255.0.0.0", "255.0.0.0\";"),
        ] {
            let values = Values::from([(field.to_owned(), value.to_owned())]);
            let edited = Job::ChangeSetting(setting).edit(VIP, &Members::default(), &values, 0);
            let errors = edited.map(drop).unwrap_err();
            assert!(errors[0].message.contains(words), "{errors:?}");
        }
    }
}
