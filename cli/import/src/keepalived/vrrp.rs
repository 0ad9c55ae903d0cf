//! Converts `vrrp_instance` and `vrrp_sync_group` blocks to virtual IPs.

use super::Importer;
use super::line::{Handled, Ignored, Line, Outcome, changed, refusal, replaced};
use super::notify::{self, Scripts};
use super::parser::Entry;
use super::track::Tracker;
use crate::findings::MAIL;
use crate::names::clean;
use crate::value::{Table, TableExt as _};
use crate::vips::{VirtualIp, invalid_vip_reason};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

pub(super) const ELECTION: &str = "the cluster manages its own membership and elects the VIP owner";
pub(super) const GRATUITOUS_ARP: &str =
    "gratuitous ARP is built in: sent at takeover, every second for 10 s, then every 2 s";
pub(super) const SYNC_DAEMON: (&str, &str) = (
    "open connections do not survive a failover; only sticky sessions are replicated",
    "check that the clients reconnect",
);
const FAILBACK_REMEDY: &str =
    "to fail back, set `failback = \"auto\"` and `prefer = \"NODE\"` in [cluster]";
const TRACKS: [&str; 5] = [
    "track_script",
    "track_process",
    "track_interface",
    "track_file",
    "track_bfd",
];
/// The priority of the address owner, which always accepts packets for the address.
const OWNER: &str = "255";

const IGNORED: &Ignored = &[
    (
        "advert_int authentication auth_hmac check_unicast_src debug down_timer_adverts \
         higher_prio_send_advert kernel_rx_buf_size linkbeat_use_polling lower_prio_no_advert \
         mcast_dst_ip mcast_src_ip native_ipv6 nopreempt old_unicast_checksum owner_ignore_adverts \
         preempt promote_secondaries skip_check_adv_addr thread_timer_expired timer_expired_backup \
         track_src_ip unicast_fault_no_peer unicast_peer unicast_src_ip unicast_ttl \
         v3_checksum_as_v2 version virtual_router_id vmac_xmit_base notify_priority_changes \
         global_tracking sync_group_tracking_weight",
        ELECTION,
    ),
    (
        "garp_master_delay garp_master_refresh garp_master_repeat garp_master_refresh_repeat \
         garp_lower_prio_delay garp_lower_prio_repeat garp_extra_if vmac_garp_intvl",
        GRATUITOUS_ARP,
    ),
    ("smtp_alert", MAIL),
];

/// What an instance or a group follows, and what it runs.
#[derive(Clone, Default)]
struct Automation {
    trackers: Vec<Tracker>,
    scripts: Scripts,
}

#[derive(Default)]
pub(super) struct State<'a> {
    /// The settings of each group, under the name of its first instance.
    of_groups: BTreeMap<&'a str, Automation>,
    /// The group of each instance that has one.
    groups: BTreeMap<&'a str, &'a str>,
    /// The group or the name of the first instance.
    first: Option<&'a str>,
    /// The settings that an instance gave to each address.
    settings: BTreeMap<IpAddr, String>,
    /// The checks that some virtual IP already follows.
    checks: BTreeSet<String>,
}

/// Returns the first argument of the last line with this keyword, or "" if it has none.
fn setting<'a>(block: &'a [Entry], keyword: &str) -> Option<&'a str> {
    let entry = block.iter().rfind(|entry| entry.word(0) == keyword);
    entry.map(|entry| entry.word(1))
}

/// Whether one of the addresses of an instance is on `interface`, which is their default.
fn has_address_on(block: &[Entry], interface: &str) -> bool {
    let is_list = |entry: &&Entry| entry.word(0).starts_with("virtual_ipaddress");
    let mut addresses = block.iter().filter(is_list).flat_map(Entry::children);
    addresses.any(|a| {
        a.words
            .windows(2)
            .all(|w| w[0] != "dev" || w[1] == interface)
    })
}

impl<'a> Importer<'a> {
    pub(super) fn sync_group(&mut self, line: &mut Line<'a>) -> Handled {
        let name = line.word()?;
        let (mut automation, mut members) = (Automation::default(), Vec::new());
        automation.scripts.of = ["GROUP", name, "0"].map(str::to_owned);
        self.each(line.block(), |this, line| match line.keyword {
            "group" => {
                this.each(line.block(), |this, line| {
                    let more = line.rest().iter().map(String::as_str);
                    for member in std::iter::once(line.keyword).chain(more) {
                        if !this.named.contains_key(&("vrrp_instance", member)) {
                            let message = format!("there is no `vrrp_instance` {member}");
                            return Err(refusal(message, "correct or remove the name"));
                        }
                        if this
                            .vrrp
                            .groups
                            .insert(member, name)
                            .is_some_and(|g| g != name)
                        {
                            let message = format!("{member} is already in another group");
                            return Err(refusal(message, "merge the groups"));
                        }
                        members.push(member);
                    }
                    Ok(Outcome::Converted)
                });
                Ok(Outcome::Converted)
            }
            name if this.named.contains_key(&("vrrp_instance", name)) => Err(refusal(
                "keepalived ignores an instance that is outside the `group` block",
                "put the name into `group { }`, or remove it",
            )),
            _ => this.automation(line, None, &mut automation),
        });
        let empty = || {
            refusal(
                "the group has no instances",
                "add them, or remove the block",
            )
            .for_lack_in(line.at)
        };
        let first = members.first().ok_or_else(empty)?;
        self.vrrp.of_groups.insert(first, automation);
        Ok(Outcome::Converted)
    }

    /// Reads the lines that instances and groups have in common.
    fn automation(
        &mut self,
        line: &mut Line<'a>,
        interface: Option<&str>,
        to: &mut Automation,
    ) -> Handled {
        match line.keyword {
            word if TRACKS.contains(&word) => self.track(line, interface, &mut to.trackers),
            word if notify::KEYWORDS.contains(&word) => self.notify(line, &mut to.scripts),
            "notify_deleted" | "notify_master_rx_lower_pri" => Err(refusal(
                "the cluster has no such event",
                "remove the line; `on_gain` and `on_loss` run on every change of owner",
            )),
            _ => line.otherwise(IGNORED),
        }
    }

    pub(super) fn instance(&mut self, line: &mut Line<'a>) -> Handled {
        let (name, block) = (line.word()?, line.block());
        let priority = setting(block, "priority").unwrap_or("100");
        let interface = setting(block, "interface").filter(|name| has_address_on(block, name));
        let preempts =
            setting(block, "nopreempt").is_none() || setting(block, "state") == Some("MASTER");
        let group = self.vrrp.of_groups.get(name).cloned().unwrap_or_default();
        let (mut addresses, mut own) = (Vec::new(), Automation::default());
        own.trackers = group.trackers;
        own.scripts.of = ["INSTANCE", name, priority].map(str::to_owned);
        self.each(block, |this, line| {
            let (message, remedy) = match line.keyword {
                "virtual_ipaddress" | "virtual_ipaddress_excluded" => {
                    this.each(line.block(), |this, line| this.address(line, name, &mut addresses));
                    return Ok(Outcome::Converted);
                }
                "interface" if interface.is_none() => (
                    "no virtual IP is on this interface, so the loss of its carrier moves them only if `track_interface` lists it",
                    "to keep keepalived's behaviour, list it there and import again",
                ),
                "interface" => {
                    let remedy = format!(
                        "if that is not {0}, set `interface = \"{0}\"` in agent.toml",
                        line.word()?
                    );
                    return replaced("each node selects the interface by subnet", remedy);
                }
                // `drops_packets` reads these.
                "accept" | "no_accept" => {
                    this.bare_flag(line);
                    return Ok(Outcome::Converted);
                }
                "strict_mode" => return line.switch().map(|_| Outcome::Converted),
                "virtual_routes" | "virtual_rules" => {
                    if line.block().is_empty() {
                        return line.no_effect("the block is empty");
                    }
                    return Err(refusal(
                        "routes and rules that move with the virtual IP are not imported",
                        "add them with `ip` in a `notify_master` script, delete them in `notify_backup`, and import again",
                    ));
                }
                "vrf" | "no_virtual_ipaddress" => {
                    let message = "the agent has no equivalent for this setting";
                    return Err(refusal(message, "keep keepalived for this instance"));
                }
                "state" | "priority" if preempts => (
                    "keepalived moves the address back to the host with the highest priority, but the cluster does not fail back by default",
                    FAILBACK_REMEDY,
                ),
                "preempt_delay" if preempts => (
                    "the cluster does not fail back by default",
                    "with `failback = \"auto\"`, set this delay as `failback_after`",
                ),
                "state" | "priority" | "preempt_delay" => return line.no_effect(ELECTION),
                "use_vmac" | "use_vmac_addr" | "use_ipvlan" => (
                    "the address has no interface of its own: its MAC address changes at a failover, which gratuitous ARP announces",
                    "check static ARP entries, and firewall rules that name the virtual interface",
                ),
                "dont_track_primary" => (
                    "a node without a carrier on the interface of a virtual IP is never eligible",
                    "",
                ),
                "lvs_sync_daemon_interface" => SYNC_DAEMON,
                _ => return this.automation(line, interface, &mut own),
            };
            line.rest();
            replaced(message, remedy)
        });
        let Some(first) = addresses.first().copied() else {
            let remedy = "add `virtual_ipaddress`, or remove the instance";
            return Err(refusal("the instance has no usable address", remedy).for_lack_in(line.at));
        };
        let unit = self.vrrp.groups.get(name).copied().unwrap_or(name);
        if *self.vrrp.first.get_or_insert(unit) != unit {
            self.ledger.advise(
                line.at,
                "all virtual IPs are on one node and move together, so a check of one instance moves or releases the others too",
                "addresses that must be on different machines need separate clusters",
            );
        }
        let is_closed = priority != OWNER && self.drops_packets(block, first);
        let mut shared = Table::default();
        if !is_closed {
            shared.set("local_ports", "all");
        }
        let check = self.check_keys(&own.trackers);
        let actions = self.action_keys(name, &[&own.scripts, &group.scripts])?;
        let settings = [&shared, &check, &actions].map(Table::pairs).join(";");
        for address in &addresses {
            let known = self.vrrp.settings.entry(*address);
            if *known.or_insert_with(|| settings.clone()) != settings {
                let message =
                    format!("another instance has {address} with other checks or scripts");
                return Err(refusal(message, "import the file of only one host"));
            }
            self.vips.keys(*address).merge(&shared);
        }
        // All addresses move together, so one of them is enough to follow a check.
        if self.vrrp.checks.insert(check.pairs()) {
            self.vips.keys(first).merge(&check);
        }
        self.vips.keys(first).merge(&actions);
        if is_closed {
            return changed(
                "with `vrrp_strict` or `no_accept`, keepalived drops packets to the address, so all ports without a frontend are refused",
                "to serve programs on the VIP owner, set `local_ports = \"all\"` in the virtual IP",
            );
        }
        changed(
            "as with keepalived, all other ports of the address, those without a frontend, reach the VIP owner's own programs; this needs Linux nodes with `vip = \"kernel\"`",
            "to refuse them, list only the needed ones in `local_ports`, or remove the key",
        )
    }

    /// Whether keepalived's firewall rules drop packets to the addresses of an instance.
    fn drops_packets(&self, block: &[Entry], first: IpAddr) -> bool {
        let is_strict = setting(block, "strict_mode").map_or(self.global.is_strict, |on| {
            !["off", "false", "no"].contains(&on)
        });
        let is_version_3 = setting(block, "version").map_or(self.global.is_version_3, |v| v == "3");
        // Strict mode permits `accept` only in version 3, which IPv6 implies.
        let accepts = setting(block, "accept").is_some() && (is_version_3 || first.is_ipv6());
        setting(block, "no_accept").is_some()
            || (is_strict && !accepts && !self.global.has_no_firewall)
    }

    fn address(&mut self, line: &mut Line<'a>, instance: &str, to: &mut Vec<IpAddr>) -> Handled {
        let invalid = || refusal("the address is invalid", "write ADDRESS/LENGTH");
        let (address, prefix) = match line.keyword.split_once('/') {
            Some((address, prefix)) => (address, Some(prefix.parse().map_err(|_| invalid())?)),
            None => (line.keyword, None::<u8>),
        };
        let address: IpAddr = address.parse().map_err(|_| invalid())?;
        if prefix.is_some_and(|prefix| prefix > if address.is_ipv4() { 32 } else { 128 }) {
            return Err(invalid());
        }
        if let Some(why) = invalid_vip_reason(address) {
            return Err(refusal(why, "remove the line"));
        }
        let (mut device, mut is_plain) = (None, true);
        while let Some(option) = line.optional() {
            match option {
                "dev" => device = Some(line.word()?),
                "scope" if line.flag("global") => {}
                "noprefixroute" | "no_track" | "-nodad" | "nodad" => {}
                "label" | "brd" | "broadcast" | "preferred_lft" => {
                    is_plain = line.word().map(|_| false)?
                }
                "use_vmac" => is_plain = false,
                other => {
                    let message = format!("the address option {other:?} is not supported");
                    return Err(refusal(
                        message,
                        "write one address on each line, without it",
                    ));
                }
            }
        }
        let ip = VirtualIp {
            name: clean(instance),
            address,
            prefix,
        };
        if !self.vips.declare(ip) {
            let message = "the limit of 256 virtual IPs is exceeded";
            return Err(refusal(message, "remove some addresses"));
        }
        to.push(address);
        if !is_plain {
            let message =
                "the address is added without a label, a broadcast address or other options";
            let remedy = "scripts that look for it must use `ip address`";
            self.ledger.advise(line.at, message, remedy);
        }
        let Some(device) = device else {
            return Ok(Outcome::Converted);
        };
        let name = self.vips.name_of(address);
        changed(
            format!(
                "interface {device} is not imported: each node selects the interface by subnet"
            ),
            format!(
                "if that selects the wrong one, set `interface = {{ \"{name}\" = \"{device}\" }}` in agent.toml"
            ),
        )
    }
}
