//! Maintains the rules with which the VIP owner steers client packets.
//!
//! They are part of the `netdev ha_fence` table, so they test the lease element itself and cannot
//! exist without the fence. A plan usually changes only set elements, in one transaction. If it
//! needs other chains, `nft` adds those beside the ones in use, and that transaction switches to them:
//!
//! ```text
//!  nft: add chains and sets --> fill the new sets --> one transaction --> delete what is unused
//! ```
//!
//! Lease renewals wait for each transaction, so sticky sessions and new sets are loaded in pieces.

mod batch;
mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ha_core::base::id::ServerId;
use ha_core::routing::direct::{BUCKETS, DirectPlan, SeenClient, StickyChange};

use super::site::Site;
use crate::linux::netlink::Netlink;
use crate::linux::netlink::addresses::ip;
use crate::linux::nftables::elements::NFPROTO_NETDEV;
use crate::linux::nftables::family::{FAMILIES, Family};
use crate::linux::nftables::nft::{self, Nft, NftObject};
use crate::linux::nftables::ruleset::{FENCE, STEERING};
use crate::types::VipError;
use batch::{Change, Elements, Value};
use rules::{Rules, address_key, mark_value, owner_of, seen_map, sticky_map};

/// The size of the largest transaction in bytes, with a wide margin.
pub(super) const SEND_BUFFER: usize = 16 << 20;
/// After the fence, so that these rules do not see what it drops.
const PRIORITY: i32 = -490;
/// Elements per transaction where atomicity is not needed.
const PIECE: usize = 1024;
/// The pause between transactions, in which a waiting lease renewal gets the kernel's lock.
const PAUSE: Duration = Duration::from_micros(200);
/// A plan that changes more elements is split between backends, which are independent.
const ATOMIC_MAX: usize = 2 * BUCKETS;
/// The time that `nft` gets for a script grows with its length.
const NFT_TIMEOUT_MIN: Duration = Duration::from_secs(2);
const NFT_TIME_PER_LINE: Duration = Duration::from_millis(1);
const NFT_TIMEOUT_MAX: Duration = Duration::from_secs(7);
/// Changes of sticky sessions that may pile up while installs fail. With more, the next
/// successful install writes everything.
const BACKLOG_MAX: usize = 65_536;

#[derive(Default)]
pub(super) struct Steering {
    /// The sticky sessions, by the name of their map.
    sticky: BTreeMap<String, Elements>,
    /// The sticky sessions that the kernel does not have yet, and whether it has their keys.
    pending: BTreeMap<(String, Vec<u8>), bool>,
    /// The clients whose sticky sessions were removed, by the name of the map with their records.
    forgotten: BTreeMap<String, BTreeSet<Vec<u8>>>,
    /// `None` if the kernel's state is unknown, so that everything must be written.
    installed: Option<Installed>,
    /// Counts the steps of all installs.
    pub(super) progress: Arc<AtomicU64>,
}

struct Installed {
    plan: Arc<DirectPlan>,
    site: Site,
    rules: Rules,
    objects: Vec<NftObject>,
}

impl Steering {
    /// Notes changes of sticky sessions for the next [`Self::apply`].
    pub(super) fn stick(&mut self, changes: Vec<StickyChange>) {
        let forgotten: usize = self.forgotten.values().map(BTreeSet::len).sum();
        if self.pending.len() + forgotten > BACKLOG_MAX {
            (self.installed, self.pending, self.forgotten) = Default::default();
        }
        for change in changes {
            let client = change.client.to_canonical();
            let (family, key) = (Family::of(client), address_key(client));
            let name = sticky_map(&change.backend, family);
            let sessions = self.sticky.entry(name.clone()).or_default();
            let before = match change.server {
                Some(server) => sessions.insert(key.clone(), mark_value(server.0)),
                None => {
                    let records = self.forgotten.entry(seen_map(&change.backend, family));
                    records.or_default().insert(key.clone());
                    sessions.remove(&key)
                }
            };
            if before.as_ref() != sessions.get(&key) {
                self.pending.entry((name, key)).or_insert(before.is_some());
            }
        }
        self.sticky.retain(|_, sessions| !sessions.is_empty());
    }

    /// Whether another program has changed the rules or flushed a set. The next [`Self::apply`]
    /// then writes everything. A failed read proves nothing.
    pub(super) fn detect_damage(&mut self, netfilter: &mut Netlink, site: &Site) -> bool {
        let Some(installed) = &self.installed else {
            return false;
        };
        let is_flushed = |(name, set): (&String, &rules::Set)| {
            let sticky = self.sticky.get(name).filter(|_| self.pending.is_empty());
            let sample = sticky.unwrap_or(&set.elements).keys().next();
            sample.is_some_and(|key| matches!(batch::contains(netfilter, name, key), Ok(false)))
        };
        // The kernel deletes the base chain of an interface that disappears.
        let is_gone = |object: &NftObject| {
            let interfaces = installed.rules.interfaces.iter();
            let mut gone = interfaces.filter(|(index, _)| !site.has_interface(**index));
            gone.any(|(index, name)| object.chain == base_chain(*index, name))
        };
        let differs = |found: Vec<NftObject>| {
            let [found, written] =
                [&found, &installed.objects].map(|all| all.iter().filter(|o| !is_gone(o)));
            !found.eq(written)
        };
        let is_damaged =
            installed.rules.sets.iter().any(is_flushed) || objects(netfilter).is_ok_and(differs);
        if is_damaged {
            self.installed = None;
        }
        is_damaged
    }

    /// Makes the kernel follow the plan and the sticky sessions.
    pub(super) fn apply(
        &mut self,
        nft: &Nft,
        netfilter: &mut Netlink,
        plan: &Arc<DirectPlan>,
        site: &Site,
    ) -> Result<(), VipError> {
        let before = self.installed.take();
        let pending = std::mem::take(&mut self.pending);
        let forgotten = std::mem::take(&mut self.forgotten);
        match &before {
            Some(before) if !site.segments.is_empty() => {
                self.update_sticky(netfilter, &before.rules, &pending)?;
                forget(netfilter, &forgotten);
            }
            _ => remove_except(netfilter, &Rules::default())?,
        }
        self.installed = match before {
            _ if site.segments.is_empty() => None,
            Some(same) if Arc::ptr_eq(&same.plan, plan) && same.site.segments == site.segments => {
                Some(same)
            }
            before => {
                let rules = self.add_rules(nft, before.as_ref(), plan, site);
                let Ok(rules) = rules else {
                    // The earlier rules keep working. A script that timed out may have added its chains.
                    let is_rejected = !matches!(rules, Err(VipError::TimedOut(_)));
                    self.installed = before.filter(|before| {
                        is_rejected || remove_except(netfilter, &before.rules).is_ok()
                    });
                    return rules.map(drop);
                };
                Some(self.switch(netfilter, before, rules, plan, site)?)
            }
        };
        Ok(())
    }

    fn update_sticky(
        &self,
        netfilter: &mut Netlink,
        rules: &Rules,
        pending: &BTreeMap<(String, Vec<u8>), bool>,
    ) -> Result<(), VipError> {
        let changes = pending.iter().map(|((set, key), &existed)| Change {
            set,
            key,
            existed,
            value: self.sticky.get(set).and_then(|sessions| sessions.get(key)),
        });
        let changes =
            changes.filter(|c| rules.sets.contains_key(c.set) && (c.existed || c.value.is_some()));
        commit_each(netfilter, changes.collect::<Vec<_>>().chunks(PIECE))
    }

    /// Returns the rules of `plan`, and adds the chains that the kernel lacks. They are not in use yet.
    fn add_rules(
        &self,
        nft: &Nft,
        before: Option<&Installed>,
        plan: &DirectPlan,
        site: &Site,
    ) -> Result<Rules, VipError> {
        let none = Rules::default();
        let old = before.map_or(&none, |before| &before.rules);
        let new = Rules::of(plan, site, old);
        let script = additions(old, &new);
        if !script.is_empty() {
            let more = NFT_TIME_PER_LINE * script.lines().count() as u32;
            nft.run_within(&script, NFT_TIMEOUT_MAX.min(NFT_TIMEOUT_MIN + more))?;
            self.progress.fetch_add(1, Ordering::Relaxed);
        }
        Ok(new)
    }

    /// Puts the `new` rules to use, and removes the others.
    fn switch(
        &self,
        netfilter: &mut Netlink,
        before: Option<Installed>,
        new: Rules,
        plan: &Arc<DirectPlan>,
        site: &Site,
    ) -> Result<Installed, VipError> {
        let (old, mut written) = before.map_or_else(Default::default, |b| (b.rules, b.objects));
        let is_rebuilt = new.chains != old.chains || new.interfaces != old.interfaces;
        let none = Elements::new();
        let (mut unused, mut used) = (Vec::new(), Vec::new());
        for (name, set) in &new.sets {
            let is_entry = matches!(set.elements.values().next(), Some(Value::Goto(_)));
            match old.sets.get(name).map(|set| &set.elements) {
                Some(have) if Arc::ptr_eq(have, &set.elements) => {}
                None if !is_entry => {
                    let elements = self.sticky.get(name).unwrap_or(&set.elements);
                    unused.extend(batch::difference(name, &none, elements));
                }
                have => used.extend(batch::difference(
                    name,
                    have.map_or(&none, |have| have),
                    &set.elements,
                )),
            }
        }
        let counted = |_: &&[Change<'_>]| {
            self.progress.fetch_add(1, Ordering::Relaxed);
        };
        commit_each(netfilter, unused.chunks(PIECE).inspect(counted))?;
        commit_each(
            netfilter,
            transactions(&mut used).into_iter().inspect(counted),
        )?;
        if is_rebuilt {
            remove_except(netfilter, &new)?;
            written = objects(netfilter).map_err(VipError::kernel("read the nftables tables"))?;
        }
        Ok(Installed {
            plan: plan.clone(),
            site: site.clone(),
            rules: new,
            objects: written,
        })
    }
}

/// Splits the changes into as few transactions as [`ATOMIC_MAX`] allows. The switch to new chains
/// comes last.
fn transactions<'a, 'b>(changes: &'a mut [Change<'b>]) -> Vec<&'a [Change<'b>]> {
    changes.sort_by_key(|change| matches!(change.value, Some(Value::Goto(_))));
    let changes = &*changes;
    let (mut all, mut start, mut end) = (Vec::new(), 0, 0);
    for group in changes.chunk_by(|a, b| owner_of(a.set) == owner_of(b.set)) {
        if end > start && end - start + group.len() > ATOMIC_MAX {
            all.push(&changes[start..end]);
            start = end;
        }
        end += group.len();
    }
    all.push(&changes[start..]);
    all
}

fn commit_each<'a, 'b: 'a>(
    netfilter: &mut Netlink,
    transactions: impl Iterator<Item = &'a [Change<'b>]>,
) -> Result<(), VipError> {
    for (number, changes) in transactions.enumerate() {
        if number > 0 {
            std::thread::sleep(PAUSE);
        }
        batch::commit(netfilter, changes).map_err(VipError::kernel("update the nftables sets"))?;
    }
    Ok(())
}

/// Deletes records, so that a client that keeps connecting can be moved. Records expire anyway, so
/// a failure is harmless.
fn forget(netfilter: &mut Netlink, clients: &BTreeMap<String, BTreeSet<Vec<u8>>>) {
    for (set, clients) in clients {
        let records = batch::list_map(netfilter, set).unwrap_or_default();
        let recorded: BTreeSet<_> = records.into_iter().map(|(key, _)| key).collect();
        let changes = clients.intersection(&recorded).map(|key| Change {
            set,
            key,
            existed: true,
            value: None,
        });
        if let Err(error) = commit_each(netfilter, changes.collect::<Vec<_>>().chunks(PIECE)) {
            tracing::debug!(%error, "cannot delete the records of clients in direct mode");
        }
    }
}

/// The clients that the kernel has recorded for the plan's backends.
pub(super) fn seen_clients(
    netfilter: &mut Netlink,
    plan: &DirectPlan,
) -> io::Result<Vec<SeenClient>> {
    let mut seen = BTreeMap::new();
    for backend in plan.backends.iter().filter(|b| b.sticky.is_some()) {
        let name: Arc<str> = backend.name.as_str().into();
        for family in &FAMILIES {
            for (key, mark) in batch::list_map(netfilter, &seen_map(&name, family))? {
                if let (Some(client), Some(mark)) = (ip(&key), mark.first_chunk()) {
                    seen.insert((name.clone(), client), ServerId(u32::from_ne_bytes(*mark)));
                }
            }
        }
    }
    let client = |((backend, client), server)| SeenClient {
        backend,
        client,
        server,
    };
    Ok(seen.into_iter().map(client).collect())
}

/// The script that creates all steering rules for a plan. The fence's sets must exist.
pub(super) fn script(plan: &DirectPlan, site: &Site) -> String {
    let none = Rules::default();
    additions(&none, &Rules::of(plan, site, &none))
}

/// The script that adds the chains and sets of `new` that `old` lacks. It fails without the fence's
/// table.
fn additions(old: &Rules, new: &Rules) -> String {
    let table = format!("netdev {FENCE}");
    let mut text = String::new();
    // Writing to a String cannot fail.
    for (name, set) in new.sets.iter().filter(|s| !old.sets.contains_key(s.0)) {
        let (kind, declaration) = (set.kind, &set.declaration);
        let _ = writeln!(text, "add {kind} {table} {name} {{ {declaration} }}");
    }
    let mut chains = new.chains.clone();
    chains.retain(|name, _| !old.chains.contains_key(name));
    for name in chains.keys() {
        let _ = writeln!(text, "add chain {table} {name}");
    }
    for (index, device) in &new.interfaces {
        if old.interfaces.get(index) != Some(device) {
            let name = base_chain(*index, device);
            let base = format!("type filter hook ingress device \"{device}\" priority {PRIORITY}");
            let _ = writeln!(text, "add chain {table} {name} {{ {base}; }}");
            chains.insert(name, rules::entry_rules());
        }
    }
    for (name, rules) in &chains {
        for rule in rules.lines().map(str::trim).filter(|rule| !rule.is_empty()) {
            let _ = writeln!(text, "add rule {table} {name} {rule}");
        }
    }
    text
}

/// A chain cannot move to another device name, so a renamed interface gets a new chain.
fn base_chain(index: u32, device: &str) -> String {
    let device: Vec<String> = device.bytes().map(|byte| format!("{byte:02x}")).collect();
    format!("{STEERING}in_{index}_{}", device.concat())
}

/// Deletes the steering chains and sets that are not part of `kept`.
fn remove_except(netfilter: &mut Netlink, kept: &Rules) -> Result<(), VipError> {
    let mut remove = || {
        let base = |(index, device): (&u32, &String)| base_chain(*index, device);
        let bases: BTreeSet<String> = kept.interfaces.iter().map(base).collect();
        let chains = objects(netfilter)?.into_iter().filter(|o| !o.is_rule);
        let mut chains: Vec<String> = chains.map(|object| object.chain).collect();
        chains.retain(|name| !kept.chains.contains_key(name) && !bases.contains(name));
        let mut sets = batch::list_sets(netfilter)?;
        sets.retain(|name| !kept.sets.contains_key(name));
        batch::delete(netfilter, &chains, &sets)
    };
    remove().map_err(VipError::kernel("delete unused nftables chains"))
}

fn objects(netfilter: &mut Netlink) -> io::Result<Vec<NftObject>> {
    let mut objects = nft::objects_of(netfilter, &[(NFPROTO_NETDEV, FENCE)])?;
    objects.retain(|object| object.chain.starts_with(STEERING));
    Ok(objects)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::linux::direct::site::Segment;
    use ha_core::model::PortRange;
    use ha_core::routing::direct::{BackendPlan, DirectListener, Target};

    const VIP: [u8; 4] = [10, 0, 0, 100];

    fn rules_of(backends: std::ops::Range<u16>, before: &Rules) -> Rules {
        let backend = |n: u16| BackendPlan {
            name: format!("b{n}"),
            listeners: vec![DirectListener {
                frontend: format!("f{n}"),
                vip: VIP.into(),
                ports: vec![PortRange::tcp(5000 + n)],
                allow: Vec::new(),
                deny: Vec::new(),
            }],
            targets: [(ServerId(n.into()), Target::Local)].into(),
            buckets: vec![ServerId(n.into()); BUCKETS].into(),
            mask_v4: 32,
            mask_v6: 128,
            ..BackendPlan::default()
        };
        let plan = DirectPlan {
            backends: backends.map(backend).collect(),
            ..DirectPlan::default()
        };
        let segment = Segment {
            index: 2,
            name: "eth0".to_owned(),
            mac: [2; 6],
            carrier: true,
            address: None,
            unrouted: None,
            others: Vec::new(),
        };
        let site = Site {
            segments: [(VIP.into(), segment)].into(),
            ..Site::default()
        };
        Rules::of(&plan, &site, before)
    }

    #[test]
    fn a_new_backend_leaves_the_chains_and_buckets_of_the_others_alone() {
        let old = rules_of(2..5, &Rules::default());
        // The new backend comes first, so the others change their positions.
        let new = rules_of(1..5, &old);
        let script = additions(&old, &new);
        for role in ["_choose", "_send", "_search"] {
            let chains = Vec::from_iter(old.chains.keys().filter(|name| name.ends_with(role)));
            assert_eq!(chains.len(), 3, "{role}");
            for name in chains {
                assert_eq!(new.chains.get(name), old.chains.get(name));
                assert!(!script.contains(&format!("{FENCE} {name}")), "{script}");
            }
            let added = script.lines().filter(|line| line.starts_with("add chain"));
            assert_eq!(added.filter(|line| line.ends_with(role)).count(), 1);
        }
        let buckets = Vec::from_iter(old.sets.iter().filter(|s| s.0.ends_with("_buckets")));
        assert_eq!(buckets.len(), 3);
        for (name, set) in buckets {
            assert!(Arc::ptr_eq(&set.elements, &new.sets[name].elements));
            assert!(!script.contains(name.as_str()), "{script}");
        }
    }

    #[test]
    fn changes_that_are_never_installed_use_limited_memory() {
        let mut steering = Steering::default();
        for number in 0..BACKLOG_MAX as u32 {
            let change = |server| StickyChange {
                backend: "spool".into(),
                client: number.to_be_bytes().into(),
                server,
            };
            steering.stick(vec![change(Some(ServerId(1))), change(None)]);
        }
        let forgotten: usize = steering.forgotten.values().map(BTreeSet::len).sum();
        assert!(steering.pending.len() + forgotten <= BACKLOG_MAX + 2);
    }
}
