//! What a run dwells on.

use super::Kind;

/// What a run dwells on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Theme {
    #[default]
    Anything,
    /// All voters but a cut off leader restart and have forgotten whom they promised.
    RestartAll,
    /// The leader goes unseen for a tenth to half a second, or its packets are late and then cut off:
    /// promises end and votes begin in the same instant.
    Blinks,
    /// The membership shrinks to one voter, now and then with the leader cut off.
    Shrinking,
    /// A server is down for long and known to be, and the leader moves.
    KnownDown,
    /// Nodes are drained, most with a deadline, and now and then the leader moves.
    Draining,
    /// Nodes go from one version to the next and back, among everything else: programs of both are there.
    Upgrading,
    /// Voters lose their vote soon after they fall silent: one machine is lost after the other, down to one that votes
    /// alone, and all come back in any order; the vote moves, and is cut off in the middle.
    LastOfThree,
    /// One member says whatever can be said (`evil`), while the leader moves, is lost and goes unseen; at the end that
    /// member is replaced, or falls silent.
    Evil,
    /// Nothing but moves and lost leaders, in a network without trouble: the address is elsewhere within bounds.
    Quiet,
    /// Servers have few slots, sessions last and clients wait in line, among everything else.
    Crowded,
    /// An operator says how servers are, in place of their checks, among everything else.
    Overridden,
    /// Clients come to a group of two backends, and some are pinned, among everything else.
    Grouped,
    /// Who has just been elected changes the membership twice within a lease of the leader before,
    /// which is cut off and holds: no quorum of the one has a voter of the other.
    DoubleChange,
    /// Machines come to other addresses, one after the other, among everything else.
    MovingHouse,
    /// Members are taken out while another machine is without power.
    Removals,
    /// Disks fail to write, are lost and are set back.
    Disks,
    /// The address is handed over, and who is to have it is lost on the way.
    Targets,
    /// Parts of a node stand still while the others go on.
    Stalls,
    /// Clocks are set back, and machines stand still without knowing it.
    Clocks,
    /// In one direction much is lost for minutes, and snapshots take their time.
    OneWay,
    /// Clients come to servers whose state is that of others, among everything else.
    Tracked,
    /// One node runs actions for all, while servers and nodes come and go.
    Once,
    /// All machines are lost, one goes on alone, and the others come back.
    Alone,
    /// A node is reverted to a disk or memory snapshot.
    Reverts,
    /// A copy of a node starts at another address.
    Clones,
}

impl Theme {
    /// All, with their words.
    pub const ALL: [(&'static str, Theme); 26] = [
        ("anything", Theme::Anything),
        ("restart-all", Theme::RestartAll),
        ("blinks", Theme::Blinks),
        ("shrinking", Theme::Shrinking),
        ("known-down", Theme::KnownDown),
        ("draining", Theme::Draining),
        ("quiet", Theme::Quiet),
        ("upgrading", Theme::Upgrading),
        ("last-of-three", Theme::LastOfThree),
        ("evil", Theme::Evil),
        ("crowded", Theme::Crowded),
        ("overridden", Theme::Overridden),
        ("grouped", Theme::Grouped),
        ("double-change", Theme::DoubleChange),
        ("moving-house", Theme::MovingHouse),
        ("removals", Theme::Removals),
        ("disks", Theme::Disks),
        ("targets", Theme::Targets),
        ("stalls", Theme::Stalls),
        ("clocks", Theme::Clocks),
        ("one-way", Theme::OneWay),
        ("tracked", Theme::Tracked),
        ("once", Theme::Once),
        ("alone", Theme::Alone),
        ("reverts", Theme::Reverts),
        ("clones", Theme::Clones),
    ];

    /// Whether a run is one scenario with a copied machine instead of a plan of faults.
    pub const fn copies_machines(self) -> bool {
        matches!(self, Theme::Reverts | Theme::Clones)
    }

    /// The one with that word.
    pub fn named(word: &str) -> Option<Theme> {
        let found = Theme::ALL.iter().find(|(known, _)| *known == word);
        found.map(|(_, theme)| *theme)
    }

    /// What a sweep gives a seed: a third of them anything.
    pub fn of(seed: u64) -> Theme {
        // The size goes with the seed itself, so that every theme meets every size.
        let turn = (seed / 5) % 12;
        if turn == 3 {
            Theme::Upgrading
        } else if turn == 4 {
            Theme::Crowded
        } else if turn == 5 {
            Theme::LastOfThree
        } else if turn < 6 {
            Theme::Anything
        } else {
            Theme::ALL[turn as usize - 5].1
        }
    }

    /// Whether no seed has it by itself: those that came after the seeds that are kept.
    pub fn is_asked_for(self) -> bool {
        // Every turn meets each of them.
        (0..12).all(|turn| Theme::of(5 * turn) != self)
    }

    /// What a theme draws from that is nothing but some kinds, each as likely as it stands here often.
    pub(super) const fn kinds(self) -> &'static [Kind] {
        match self {
            Theme::Removals => &[
                Kind::RemoveWhileDown,
                Kind::RemoveWhileDown,
                Kind::Move,
                Kind::PowerLoss,
            ],
            Theme::Disks => &[
                Kind::FlushesFail,
                Kind::FlushesFail,
                Kind::DiskForgotten,
                Kind::DiskSetBack,
                Kind::PowerLoss,
                Kind::PowerLoss,
                Kind::SlowDisk,
            ],
            Theme::Targets => &[
                Kind::MoveAndKillTarget,
                Kind::MoveAndCutTarget,
                Kind::MoveAndRemoveTarget,
                Kind::MoveWithLateRelease,
                Kind::PowerLoss,
            ],
            Theme::Stalls => &[Kind::TaskStalls, Kind::TaskStalls, Kind::LongEntry],
            Theme::Clocks => &[
                Kind::Frozen,
                Kind::Frozen,
                Kind::WallClockBack,
                Kind::Move,
                Kind::Kill,
            ],
            Theme::OneWay => &[Kind::ThinLine, Kind::Kill, Kind::Move, Kind::PowerLoss],
            Theme::Alone => &[
                Kind::PowerLoss,
                Kind::Kill,
                Kind::Move,
                Kind::Cut,
                Kind::SlowDisk,
            ],
            Theme::Once => &[
                Kind::ServerRefuses,
                Kind::ServerRefuses,
                Kind::ServerHangs,
                Kind::PowerLoss,
                Kind::Kill,
                Kind::KillAndRestart,
                Kind::Pause,
                Kind::Cut,
                Kind::Move,
            ],
            _ => &[],
        }
    }

    pub fn word(self) -> &'static str {
        Theme::ALL
            .iter()
            .find(|(_, theme)| *theme == self)
            .map_or("", |(word, _)| word)
    }
}
