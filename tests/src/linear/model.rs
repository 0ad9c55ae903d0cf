//! Sequential models of the cluster state that users can observe.

use std::collections::BTreeMap;

use super::{Call, Model};

pub struct OrderOfNode;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Word {
    Ready,
    Drain,
    Maint,
}

/// The state, and the number of the command that set it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Order {
    pub word: Word,
    /// `None` if not observed yet. It is then greater than `above`, unless `may_equal` is set.
    pub number: Option<u64>,
    pub above: u64,
    /// No call since the last observation has needed a command.
    pub may_equal: bool,
}

impl Order {
    /// The lowest number that a read can show.
    fn least(&self) -> u64 {
        self.number
            .unwrap_or(self.above + u64::from(!self.may_equal))
    }
}

#[derive(Clone, Debug)]
pub enum OrderOp {
    Set(Word),
    Read(Word, u64),
}

impl Model for OrderOfNode {
    type State = Order;
    type Op = OrderOp;
    const OVERWRITES: bool = true;

    fn first(&self) -> Order {
        Order {
            word: Word::Ready,
            number: Some(0),
            above: 0,
            may_equal: false,
        }
    }

    fn step(&self, state: &Order, op: &OrderOp) -> Option<Order> {
        match *op {
            OrderOp::Set(word) => {
                // `ready` needs no command for a node that is ready.
                let may_do_nothing = word == Word::Ready && state.word == Word::Ready;
                Some(Order {
                    word,
                    number: None,
                    above: state.number.unwrap_or(state.above),
                    may_equal: may_do_nothing && (state.number.is_some() || state.may_equal),
                })
            }
            OrderOp::Read(word, number) => {
                let fits = match state.number {
                    Some(known) => known == number,
                    None => number >= state.least(),
                };
                (fits && word == state.word).then_some(Order {
                    word,
                    number: Some(number),
                    above: 0,
                    may_equal: false,
                })
            }
        }
    }

    fn is_past(&self, state: &Order, op: &OrderOp) -> bool {
        match op {
            OrderOp::Read(_, number) => *number < state.least(),
            OrderOp::Set(_) => false,
        }
    }

    fn observes(&self, op: &OrderOp) -> bool {
        matches!(op, OrderOp::Read(..))
    }

    fn class(&self, op: &OrderOp) -> u64 {
        match op {
            OrderOp::Set(word) => *word as u64,
            OrderOp::Read(..) => 9,
        }
    }
}

/// The configuration: a version number that grows by one, and each version's content.
pub struct Versions {
    first: u32,
    seen: BTreeMap<u64, u32>,
}

impl Versions {
    /// Version 1 has content `first`. Versions are immutable, so `seen` and replies prune the
    /// search.
    pub fn of(first: u32, history: &[Call<ConfigOp>], seen: &BTreeMap<u64, u32>) -> Versions {
        let mut seen = seen.clone();
        for call in history.iter().filter(|c| c.to.is_some()) {
            if let ConfigOp::Apply(says, Some(v)) | ConfigOp::Says(v, says) = call.op {
                // If two replies conflict, the search finds no valid order.
                seen.entry(v).or_insert(says);
            }
        }
        Versions { first, seen }
    }

    /// Adds a version with this content, unless another content was observed for it.
    fn more(&self, state: &Configured, says: u32) -> Option<Configured> {
        let version = state.version + 1;
        let seen = self.seen.get(&version);
        seen.is_none_or(|s| *s == says).then_some(Configured {
            version,
            says,
            before: Some(state.says),
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Configured {
    pub version: u64,
    pub says: u32,
    /// `None`: there is none before.
    pub before: Option<u32>,
}

#[derive(Clone, Debug)]
pub enum ConfigOp {
    /// The content, and the version in the reply.
    Apply(u32, Option<u64>),
    RollBack(Option<u64>),
    Version(u64),
    Says(u64, u32),
}

impl Model for Versions {
    type State = Configured;
    type Op = ConfigOp;
    const OVERWRITES: bool = false;

    fn first(&self) -> Configured {
        Configured {
            version: 1,
            says: self.first,
            before: None,
        }
    }

    fn step(&self, state: &Configured, op: &ConfigOp) -> Option<Configured> {
        match *op {
            ConfigOp::Apply(says, version) => {
                // Applying the same content creates no version.
                let next = if state.says == says {
                    state.clone()
                } else {
                    self.more(state, says)?
                };
                version.is_none_or(|v| v == next.version).then_some(next)
            }
            ConfigOp::RollBack(version) => {
                let next = self.more(state, state.before?)?;
                version.is_none_or(|v| v == next.version).then_some(next)
            }
            ConfigOp::Version(version) => (version == state.version).then(|| state.clone()),
            ConfigOp::Says(version, says) => {
                ((version, says) == (state.version, state.says)).then(|| state.clone())
            }
        }
    }

    fn is_past(&self, state: &Configured, op: &ConfigOp) -> bool {
        match *op {
            ConfigOp::Apply(_, Some(v)) | ConfigOp::Version(v) | ConfigOp::Says(v, _) => {
                v < state.version
            }
            ConfigOp::RollBack(Some(v)) => v <= state.version,
            ConfigOp::Apply(_, None) | ConfigOp::RollBack(None) => false,
        }
    }

    fn observes(&self, _: &ConfigOp) -> bool {
        true
    }

    fn class(&self, op: &ConfigOp) -> u64 {
        match op {
            ConfigOp::Apply(says, _) => u64::from(*says),
            ConfigOp::RollBack(_) => u64::MAX,
            ConfigOp::Version(_) | ConfigOp::Says(..) => u64::MAX - 1,
        }
    }
}
