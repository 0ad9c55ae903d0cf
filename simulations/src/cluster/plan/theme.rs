//! Themes: the scenario that a run focuses on.

use super::Kind;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Theme {
    #[default]
    Anything,
    /// The voters restart and forget their lease grants while the leader is partitioned.
    RestartAll,
    /// The leader is unreachable for 0.1 to 0.5 s, so grants expire just as votes start.
    Blinks,
    /// The membership shrinks to one voter, sometimes with the leader partitioned.
    Shrinking,
    /// The leader moves while a server is known to be down.
    KnownDown,
    /// Nodes are drained, often with a deadline, and the leader sometimes moves.
    Draining,
    /// Random faults while nodes are upgraded and downgraded.
    Upgrading,
    /// Failed voters are demoted quickly, down to a sole voter, and return in any order.
    LastOfThree,
    /// Leader faults while a compromised member sends arbitrary messages.
    Evil,
    /// Only handovers and leader failures, which must meet the failover bounds.
    Quiet,
    /// Random faults while clients queue for few slots.
    Crowded,
    /// Random faults while a user overrides health checks.
    Overridden,
    /// Random faults with a group of two backends and pinned clients.
    Grouped,
    /// A new leader changes the membership twice during the partitioned old leader's lease.
    DoubleChange,
    /// Random faults while nodes change their IP addresses.
    MovingHouse,
    /// Members are removed while another machine is powered off.
    Removals,
    /// Disks fail to flush, are wiped or are reverted.
    Disks,
    /// The target of a handover fails during it.
    Targets,
    /// Single tasks of a node stall.
    Stalls,
    /// Wall clocks step back, and machines are frozen.
    Clocks,
    /// Lasting one-way packet loss, and slow snapshot transfers.
    OneWay,
    /// Random faults with servers that track other servers.
    Tracked,
    /// Cluster-wide actions run while servers and nodes fail.
    Once,
    /// All machines fail, one is recovered alone, and the others return.
    Alone,
    /// A node is reverted to a disk or memory snapshot.
    Reverts,
    /// A copy of a node starts at another address.
    Clones,
    /// Random faults and stale kernel tables while users change a direct frontend.
    Direct,
    /// A user changes the timing while nodes fail.
    Timing,
    /// Nodes and the VIP's segment fail with `on_quorum_loss = "serve"`.
    Survivors,
    /// Devices print through a shipped profile during a site's routine events.
    Site,
    /// A cluster that is too old for a rolling upgrade stops, and its nodes return upgraded.
    StoppedUpgrade,
}

impl Theme {
    pub const ALL: [(&'static str, Theme); 31] = [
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
        ("direct", Theme::Direct),
        ("timing", Theme::Timing),
        ("survivors", Theme::Survivors),
        ("site", Theme::Site),
        ("stopped-upgrade", Theme::StoppedUpgrade),
    ];

    /// Whether a run is one scenario with a copied machine instead of a plan of faults.
    pub const fn copies_machines(self) -> bool {
        matches!(self, Theme::Reverts | Theme::Clones)
    }

    pub fn named(word: &str) -> Option<Theme> {
        let found = Theme::ALL.iter().find(|(known, _)| *known == word);
        found.map(|(_, theme)| *theme)
    }

    /// The default theme of a seed.
    pub fn of(seed: u64) -> Theme {
        // `seed % 5` selects the size, so every theme meets every size.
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

    /// Whether the theme needs `--theme`. Adding it to the defaults would change the recorded
    /// seeds.
    pub fn is_opt_in(self) -> bool {
        // These seeds cover every default theme.
        (0..12).all(|turn| Theme::of(5 * turn) != self)
    }

    /// The faults of a theme that draws from a fixed list. Repetition raises the weight.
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
            Theme::Direct => &[
                Kind::PowerLoss,
                Kind::Kill,
                Kind::KillAndRestart,
                Kind::Move,
                Kind::Move,
                Kind::Cut,
                Kind::InboxFull,
                Kind::InstallsStall,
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
