//! Reads the rules of other programs, and traces a packet through them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::iptables;
use super::packet::{MatchResult, Packet};
use crate::linux::nftables::nft::{Nft, output_of};
use crate::types::VipError;

/// Maximum number of rules evaluated per packet. Beyond it, the packet counts as accepted.
const STEPS: usize = 100_000;
/// Maximum nesting of chains. The kernel allows 16.
const DEPTH: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PacketVerdict {
    Accepted,
    /// In a NAT chain: the packet gets another destination.
    Dropped,
    /// The chain reached no verdict.
    Continue,
    /// The chain ends here for some clients.
    MayReturn,
}

/// What to assume about a rule that cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Assume {
    Best,
    Worst,
}

/// A chain that is attached to a netfilter hook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BaseChain {
    pub(super) family: String,
    pub(super) table: String,
    pub(super) chain: String,
    pub(super) is_nat: bool,
    hook: String,
    drops: bool,
}

/// All chains and rules except the agent's own.
#[derive(Debug, Default)]
pub(crate) struct ForeignRules {
    bases: Vec<BaseChain>,
    /// By family, table and chain.
    chains: BTreeMap<[String; 3], Vec<Vec<Value>>>,
    /// The families and names of the tables that iptables manages.
    of_iptables: BTreeSet<[String; 2]>,
}

impl ForeignRules {
    /// Reads the rules of this machine. Blocks for up to 6 s.
    pub(crate) fn load(nft: &Nft) -> Result<ForeignRules, VipError> {
        Ok(ForeignRules::read(&nft.rules()?).with_iptables())
    }

    /// `nft` shows only the names of iptables' extensions, and nothing of its legacy tables.
    pub(super) fn with_iptables(mut self) -> ForeignRules {
        for (family, program, legacy) in [
            (
                "ip",
                "iptables-save",
                "/proc/thread-self/net/ip_tables_names",
            ),
            (
                "ip6",
                "ip6tables-save",
                "/proc/thread-self/net/ip6_tables_names",
            ),
        ] {
            let has_legacy = std::fs::read(legacy).is_ok_and(|names| !names.is_empty());
            if (has_legacy || self.has_extensions(family))
                && let Some(saved) = output_of(program)
            {
                self.replace(ForeignRules::read(&iptables::translate(family, &saved)));
            }
        }
        self
    }

    /// Parses the output of `nft -j list ruleset`, skipping anything unrecognised.
    pub(super) fn read(listed: &Value) -> ForeignRules {
        let mut rules = ForeignRules::default();
        let word = |of: &Value, key: &str| of[key].as_str().unwrap_or_default().to_owned();
        for item in listed["nftables"].as_array().into_iter().flatten() {
            let is_base = |c: &&Value| c["type"] == "filter" || c["type"] == "nat";
            if let Some(chain) = item.get("chain").filter(is_base) {
                rules.bases.push(BaseChain {
                    family: word(chain, "family"),
                    table: word(chain, "table"),
                    chain: word(chain, "name"),
                    is_nat: chain["type"] == "nat",
                    hook: word(chain, "hook"),
                    drops: chain["policy"] == "drop",
                });
            }
            if let Some(rule) = item.get("rule") {
                let key = ["family", "table", "chain"].map(|k| word(rule, k));
                let expressions = rule["expr"].as_array().cloned().unwrap_or_default();
                rules.chains.entry(key).or_default().push(expressions);
            }
        }
        rules.bases.retain(|b| !b.table.starts_with("ha_"));
        rules
            .chains
            .retain(|[_, table, _], _| !table.starts_with("ha_"));
        rules
    }

    pub(super) fn expressions(&self) -> impl Iterator<Item = &Value> {
        self.chains.values().flatten().flatten()
    }

    fn has_extensions(&self, family: &str) -> bool {
        let chains = self.chains.iter().filter(|([of, ..], _)| of == family);
        let mut expressions = chains.flat_map(|(_, rules)| rules).flatten();
        expressions.any(|expression| expression.get("xt").is_some())
    }

    /// Takes the tables that `iptables-save` has listed in place of those with the same names.
    fn replace(&mut self, saved: ForeignRules) {
        let tables = saved
            .bases
            .iter()
            .map(|b| [b.family.clone(), b.table.clone()]);
        let tables: BTreeSet<[String; 2]> = tables.collect();
        let stays =
            |family: &String, table: &String| !tables.contains(&[family.clone(), table.clone()]);
        self.bases.retain(|b| stays(&b.family, &b.table));
        self.chains
            .retain(|[family, table, _], _| stays(family, table));
        self.bases.extend(saved.bases);
        self.chains.extend(saved.chains);
        self.of_iptables.extend(tables);
    }

    pub(super) fn is_of_iptables(&self, base: &BaseChain) -> bool {
        self.of_iptables
            .contains(&[base.family.clone(), base.table.clone()])
    }

    /// Whether the table of `base` has a chain whose name starts with `prefix`.
    pub(super) fn has_chain(&self, base: &BaseChain, prefix: &str) -> bool {
        let of_table =
            |[family, table, _]: &[String; 3]| (family, table) == (&base.family, &base.table);
        let mut keys = self.chains.keys().filter(|k| of_table(k));
        keys.any(|[_, _, chain]| chain.starts_with(prefix))
    }

    /// The chains that the packet traverses.
    pub(super) fn bases(&self, packet: &Packet) -> impl Iterator<Item = &BaseChain> + use<'_> {
        let (family, hooks) = (
            if packet.address.is_ipv4() {
                "ip"
            } else {
                "ip6"
            },
            packet.hooks(),
        );
        let bases = self.bases.iter();
        let bases = bases.filter(move |b| b.family == family || b.family == "inet");
        bases.filter(move |b| hooks.contains(&b.hook.as_str()))
    }

    /// Whether the chain drops the packet, or redirects it, whoever the client is.
    pub(super) fn stops(&self, base: &BaseChain, packet: &Packet, assume: Assume) -> bool {
        let key = [&base.family, &base.table, &base.chain].map(Clone::clone);
        let mut walk = RuleWalker {
            rules: self,
            packet,
            assume,
            steps: STEPS,
        };
        match walk.follow(&key, DEPTH) {
            PacketVerdict::Accepted => false,
            PacketVerdict::Dropped => true,
            PacketVerdict::Continue | PacketVerdict::MayReturn => base.drops,
        }
    }
}

struct RuleWalker<'a> {
    rules: &'a ForeignRules,
    packet: &'a Packet,
    assume: Assume,
    steps: usize,
}

/// What is known about the conditions of a rule so far. None of them has failed.
#[derive(Clone, Copy, Default)]
struct Doubts {
    depends_on_client: bool,
    is_unreadable: bool,
}

impl Doubts {
    /// `None` if the condition fails.
    fn after(mut self, result: MatchResult) -> Option<Doubts> {
        self.depends_on_client |= result == MatchResult::Unknown;
        self.is_unreadable |= result == MatchResult::Unreadable;
        (result != MatchResult::No).then_some(self)
    }
}

impl RuleWalker<'_> {
    fn follow(&mut self, key: &[String; 3], depth: usize) -> PacketVerdict {
        let Some(chain) = self.rules.chains.get(key) else {
            return PacketVerdict::Continue;
        };
        if depth == 0 {
            return PacketVerdict::Accepted;
        }
        let mut may_have_returned = false;
        for rule in chain {
            if self.steps == 0 {
                return PacketVerdict::Accepted;
            }
            self.steps -= 1;
            match self.evaluate_rule(key, rule, depth) {
                Some(PacketVerdict::MayReturn) => may_have_returned = true,
                Some(PacketVerdict::Dropped) if may_have_returned => break,
                Some(outcome) => return outcome,
                None => {}
            }
        }
        PacketVerdict::Continue
    }

    /// Evaluates one rule. `None` means that evaluation continues with the next rule.
    fn evaluate_rule(
        &mut self,
        key: &[String; 3],
        rule: &[Value],
        depth: usize,
    ) -> Option<PacketVerdict> {
        let mut doubts = Doubts::default();
        for expression in rule {
            let (name, value) = expression.as_object()?.iter().next()?;
            match name.as_str() {
                "counter" | "log" | "mangle" | "notrack" => {}
                "match" => doubts = doubts.after(self.packet.matches(value))?,
                "xt" => doubts = doubts.after(MatchResult::Unreadable)?,
                // The listing omits the contents of a named map.
                "vmap" if value["data"].is_string() => {
                    let is_stopped = self.assume == Assume::Worst && !doubts.depends_on_client;
                    return Some(if is_stopped {
                        PacketVerdict::Dropped
                    } else {
                        PacketVerdict::Accepted
                    });
                }
                "vmap" => {
                    for entry in value["data"]["set"].as_array().into_iter().flatten() {
                        let doubts = doubts.after(self.packet.equals(&value["key"], &entry[0]));
                        let outcome = doubts.and_then(|d| self.verdict(key, &entry[1], d, depth));
                        if outcome.is_some() {
                            return outcome;
                        }
                    }
                }
                // A map selects the packets too.
                "dnat" | "redirect"
                    if ["addr", "port"]
                        .iter()
                        .any(|part| value[part].get("map").is_some()) =>
                {
                    return self.verdict(
                        key,
                        expression,
                        doubts.after(MatchResult::Unreadable)?,
                        depth,
                    );
                }
                "accept" | "drop" | "reject" | "dnat" | "redirect" | "return" | "jump" | "goto" => {
                    return self.verdict(key, expression, doubts, depth);
                }
                _ => doubts = doubts.after(MatchResult::Unknown)?,
            }
        }
        None
    }

    fn verdict(
        &mut self,
        [family, table, _]: &[String; 3],
        verdict: &Value,
        mut doubts: Doubts,
        depth: usize,
    ) -> Option<PacketVerdict> {
        let (name, value) = verdict.as_object()?.iter().next()?;
        let outcome = match name.as_str() {
            "accept" => PacketVerdict::Accepted,
            "drop" | "reject" | "dnat" | "redirect" => PacketVerdict::Dropped,
            "return" => PacketVerdict::Continue,
            "jump" | "goto" => {
                let target = value["target"].as_str()?.to_owned();
                let outcome = self.follow(&[family.clone(), table.clone(), target], depth - 1);
                if outcome == PacketVerdict::Continue && name == "jump" {
                    return None;
                }
                outcome
            }
            _ => return None,
        };
        // If the client is known, a condition that is still open is one that is not understood.
        if self.packet.client.is_some() {
            doubts.is_unreadable |= std::mem::take(&mut doubts.depends_on_client);
        }
        let assumes_worst = doubts.is_unreadable && self.assume == Assume::Worst;
        let may_not_apply = doubts.depends_on_client || (doubts.is_unreadable && !assumes_worst);
        match outcome {
            PacketVerdict::Dropped => (!may_not_apply).then_some(outcome),
            _ if assumes_worst => None,
            PacketVerdict::Continue if may_not_apply => Some(PacketVerdict::MayReturn),
            _ => Some(outcome),
        }
    }
}
