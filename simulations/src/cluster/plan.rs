//! The faults of a run, drawn from the seed in advance so that the list can be shrunk.

mod theme;

use super::direct::Variant;
use ha_core::base::hash::mix;

pub use super::fault_kinds::{KINDS, Kind, is_for_a_theme, word};
pub use theme::Theme;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Milliseconds after the cluster has formed.
    pub at: u64,
    pub kind: Kind,
    /// The duration in milliseconds.
    pub lasts: u64,
    /// `None` selects the leader at that time.
    pub node: Option<usize>,
    /// Milliseconds until the second part of a combined fault, or otherwise the fault's strength.
    pub into: u64,
}

/// A deterministic random number generator.
struct Rng(u64);

impl Rng {
    fn next(&mut self, bound: u64) -> u64 {
        self.0 = mix(self.0);
        self.0 % bound.max(1)
    }

    fn between(&mut self, from: u64, to: u64) -> u64 {
        from + self.next(to - from)
    }
}

/// Draws the faults for a run of `length` milliseconds.
pub fn draw(seed: u64, nodes: usize, length: u64, theme: Theme) -> Vec<Fault> {
    let mut rng = Rng(mix(seed ^ 0x706c_616e));
    let (mut faults, mut at) = (Vec::new(), 500);
    while let Some((together, pause)) = next_of(theme, &mut rng, nodes, at) {
        let end = together.iter().map(|f| f.at + f.lasts).max().unwrap_or(at);
        if end > length {
            break;
        }
        at = pause;
        faults.extend(together);
    }
    if theme == Theme::Direct && Variant::of(seed).is_undisturbed {
        faults.dedup_by_key(|fault| fault.at);
        faults.iter_mut().for_each(|fault| fault.kind = Kind::Move);
    }
    if theme == Theme::Evil {
        faults.extend(last_evil(&mut rng, nodes, length));
    }
    if theme == Theme::OneWay {
        // Lasts for the whole run, beside all other faults.
        let lasts = length.saturating_sub(1000);
        let lossy = fault_of(&mut rng, Kind::OneWayLoss, nodes, 500);
        faults.insert(0, Fault { lasts, ..lossy });
    }
    if theme == Theme::Anything {
        faults.extend(overflows(seed, nodes, length));
        faults.sort_by_key(|f| f.at);
    }
    faults
}

/// Inbox overflows for every third run. A separate generator keeps the seed's other faults stable.
fn overflows(seed: u64, nodes: usize, length: u64) -> Vec<Fault> {
    let mut rng = Rng(mix(seed ^ 0x0069_6e62_6f78));
    if rng.next(3) != 0 {
        return Vec::new();
    }
    let (mut faults, mut at) = (Vec::new(), 500);
    loop {
        at += rng.between(1000, 6000);
        let fault = Fault {
            at,
            kind: Kind::InboxFull,
            lasts: rng.between(50, 1500),
            node: (rng.next(2) == 0).then(|| 1 + rng.next(nodes as u64) as usize),
            into: 0,
        };
        if fault.at + fault.lasts > length {
            return faults;
        }
        faults.push(fault);
    }
}

/// The next faults of a theme from `at`, and the earliest start of the following ones.
fn next_of(theme: Theme, rng: &mut Rng, nodes: usize, at: u64) -> Option<(Vec<Fault>, u64)> {
    let leader = |kind, at, lasts, into| Fault {
        at,
        kind,
        lasts,
        node: None,
        into,
    };
    match theme {
        Theme::Anything | Theme::Crowded | Theme::Overridden | Theme::Grouped | Theme::Tracked => {
            let fault = anything(rng, nodes, at);
            // One fault in four overlaps the previous one.
            let pause = if rng.next(4) == 0 {
                rng.next(300)
            } else {
                fault.lasts + 200 + rng.next(1200)
            };
            Some((vec![fault], at + pause))
        }
        Theme::RestartAll => {
            let fault = leader(
                Kind::CutAndRestartOthers,
                at,
                rng.between(250, 900),
                rng.next(200),
            );
            Some((vec![fault], at + fault.lasts + rng.between(1500, 3000)))
        }
        Theme::Blinks => {
            let lasts = rng.between(100, 500);
            let faults = match rng.next(6) {
                0 => vec![leader(Kind::Pause, at, lasts, 0)],
                1 => vec![leader(Kind::Deaf, at, lasts, 0)],
                2 => vec![leader(Kind::Mute, at, lasts, 0)],
                3 => vec![leader(Kind::Cut, at, lasts, 0)],
                _ => vec![
                    leader(Kind::SlowLink, at, 1500, rng.between(14, 28)),
                    leader(Kind::Cut, at + rng.between(400, 1200), 700, 0),
                ],
            };
            Some((faults, at + rng.between(1500, 3000)))
        }
        Theme::Shrinking => {
            let kind = if rng.next(3) == 0 {
                Kind::Shrink
            } else {
                Kind::ShrinkAndCut
            };
            let keep = 1 + rng.next(nodes as u64) as usize;
            let fault = Fault {
                at,
                kind,
                lasts: rng.between(300, 1500),
                node: (rng.next(2) == 0).then_some(keep),
                into: rng.next(60),
            };
            Some((vec![fault], at + fault.lasts + rng.between(3000, 5000)))
        }
        Theme::KnownDown => {
            let kind = if rng.next(2) == 0 {
                Kind::ServerRefuses
            } else {
                Kind::ServerHangs
            };
            let node = Some(1 + rng.next(nodes as u64) as usize);
            let down = Fault {
                at,
                kind,
                lasts: 16_000,
                node,
                into: 0,
            };
            let moves = [10_000, 12_500].map(|later| leader(Kind::Move, at + later, 300, 0));
            Some((std::iter::once(down).chain(moves).collect(), at + 19_000))
        }
        Theme::Draining => Some((
            vec![leader(Kind::Move, at, 300, 0)],
            at + rng.between(8000, 14_000),
        )),
        Theme::Upgrading => {
            let kind = match rng.next(8) {
                0 | 1 => Kind::Upgrade,
                2 => Kind::UpgradeAll,
                3 => Kind::Downgrade,
                4 => Kind::ShrinkAndCut,
                _ => {
                    let fault = anything(rng, nodes, at);
                    return Some((vec![fault], at + fault.lasts + rng.between(200, 1500)));
                }
            };
            let fault = fault_of(rng, kind, nodes, at);
            Some((vec![fault], at + fault.lasts + rng.between(500, 3000)))
        }
        Theme::LastOfThree => Some(one_after_the_other(rng, nodes, at)),
        Theme::DoubleChange => {
            let fault = fault_of(rng, Kind::DoubleChange, nodes, at);
            Some((
                vec![Fault {
                    node: None,
                    ..fault
                }],
                at + 2000 + fault.lasts + rng.between(3000, 5000),
            ))
        }
        Theme::MovingHouse => {
            let kind = match rng.next(2) {
                0 => Kind::AddressChange,
                _ => {
                    let fault = anything(rng, nodes, at);
                    return Some((vec![fault], at + fault.lasts + rng.between(200, 1500)));
                }
            };
            let fault = fault_of(rng, kind, nodes, at);
            Some((vec![fault], at + fault.lasts + rng.between(200, 2500)))
        }
        Theme::Reverts
        | Theme::Clones
        | Theme::Timing
        | Theme::Survivors
        | Theme::Site
        | Theme::StoppedUpgrade => None,
        Theme::Evil => Some(next_evil(rng, at)),
        Theme::Direct => Some(next_direct(rng, nodes, at)),
        Theme::Alone => {
            let (mut faults, at) = one_of(theme.kinds(), rng, nodes, at);
            let alone = fault_of(rng, Kind::GoesOnAlone, nodes, at);
            // By then, all nodes have usually joined again.
            let next = at + alone.lasts + 8000;
            faults.push(alone);
            Some((faults, next))
        }
        Theme::Removals
        | Theme::Disks
        | Theme::Targets
        | Theme::Stalls
        | Theme::Clocks
        | Theme::OneWay
        | Theme::Once => Some(one_of(theme.kinds(), rng, nodes, at)),
        Theme::Quiet => {
            let kind = if rng.next(2) == 0 {
                Kind::Move
            } else {
                Kind::PowerLoss
            };
            Some((
                vec![leader(kind, at, rng.between(1000, 1500), 0)],
                at + 5000 + rng.next(500),
            ))
        }
    }
}

/// One node fails for longer than the voter timeout, usually with a second fault during or after
/// it.
fn one_after_the_other(rng: &mut Rng, nodes: usize, at: u64) -> (Vec<Fault>, u64) {
    let first = 1 + rng.next(nodes as u64) as usize;
    let kinds = [
        Kind::PowerLoss,
        Kind::Kill,
        Kind::Cut,
        Kind::Mute,
        Kind::Pause,
    ];
    let lost = Fault {
        at,
        kind: kinds[rng.next(5) as usize],
        lasts: rng.between(1500, 6000),
        node: Some(first),
        into: 0,
    };
    let second = match rng.next(9) {
        0 => Kind::PowerLoss,
        1 => Kind::Kill,
        2 => Kind::Cut,
        3 => Kind::Move,
        4 => Kind::MoveAndCut,
        5 => Kind::MoveAndKill,
        6 => Kind::MoveAndPause,
        7 => Kind::CutPair,
        _ => return (vec![lost], at + lost.lasts + rng.between(200, 4000)),
    };
    let second = Fault {
        at: at + rng.between(200, lost.lasts + 1500),
        lasts: rng.between(300, 5000),
        ..fault_of(rng, second, nodes, at)
    };
    let over = (lost.at + lost.lasts).max(second.at + second.lasts);
    (vec![lost, second], over + rng.between(200, 4000))
}

/// One fault of `kinds`, and a time after its end for the next.
fn one_of(kinds: &[Kind], rng: &mut Rng, nodes: usize, at: u64) -> (Vec<Fault>, u64) {
    let kind = kinds[rng.next(kinds.len() as u64) as usize];
    let fault = fault_of(rng, kind, nodes, at);
    (vec![fault], at + fault.lasts + rng.between(500, 3000))
}

fn anything(rng: &mut Rng, nodes: usize, at: u64) -> Fault {
    let total: u64 = KINDS.iter().map(|(_, weight, ..)| weight).sum();
    let mut left = rng.next(total);
    let drawn = KINDS.iter().find(|(_, weight, ..)| {
        let here = left < *weight;
        left = left.saturating_sub(*weight);
        here
    });
    // The draw is below the total weight, so it always matches.
    fault_of(rng, drawn.unwrap_or(&KINDS[0]).0, nodes, at)
}

fn fault_of(rng: &mut Rng, kind: Kind, nodes: usize, at: u64) -> Fault {
    let (from, to) = KINDS
        .iter()
        .find(|(k, ..)| *k == kind)
        .map_or((0, 1), |(.., lasts)| *lasts);
    let lasts = rng.between(from, to);
    // Half of the faults hit the leader, and the rest a random node.
    let node = (rng.next(2) == 0).then(|| 1 + rng.next(nodes as u64) as usize);
    Fault {
        at,
        kind,
        lasts,
        node,
        into: rng.next(60),
    }
}

/// A fault for the theme `direct`, often while a node's kernel keeps an old table.
fn next_direct(rng: &mut Rng, nodes: usize, at: u64) -> (Vec<Fault>, u64) {
    let mut faults = Vec::new();
    let stale = [Kind::InstallsStall, Kind::InstallsStall, Kind::InstallsFail];
    if let Some(kind) = stale.get(rng.next(5) as usize) {
        faults.push(fault_of(rng, *kind, nodes, at));
    }
    let at = at + faults.first().map_or(0, |stale| rng.next(stale.lasts));
    let fault = match rng.next(2) {
        0 => anything(rng, nodes, at),
        _ => one_of(Theme::Direct.kinds(), rng, nodes, at).0[0],
    };
    // Long faults would leave a short run few others.
    let lasts = fault.lasts.min(3000);
    faults.push(Fault { lasts, ..fault });
    (faults, at + rng.between(200, lasts + 1000))
}

const EVIL_KINDS: [Kind; 7] = [
    Kind::Cut,
    Kind::Mute,
    Kind::Deaf,
    Kind::Pause,
    Kind::Move,
    Kind::PowerLoss,
    Kind::CutPair,
];

/// A leader fault for the theme `evil`, and the earliest start of the next.
fn next_evil(rng: &mut Rng, at: u64) -> (Vec<Fault>, u64) {
    let lasts = rng.between(100, 900);
    let kind = EVIL_KINDS[rng.next(EVIL_KINDS.len() as u64) as usize];
    let fault = Fault {
        at,
        kind,
        lasts,
        node: None,
        into: rng.next(60),
    };
    (vec![fault], at + lasts + rng.between(500, 2500))
}

/// In half of the `evil` runs, the compromised last node is replaced at the end.
fn last_evil(rng: &mut Rng, nodes: usize, length: u64) -> Option<Fault> {
    (rng.next(2) == 0).then_some(Fault {
        at: length,
        kind: Kind::Replaced,
        lasts: 500,
        node: Some(nodes),
        into: 0,
    })
}
