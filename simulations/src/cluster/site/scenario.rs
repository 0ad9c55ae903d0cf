//! Scenarios: the kinds of event from which a site's run draws.

use super::calendar::SiteEvent;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scenario(pub(super) Kind);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Kind {
    /// The seed chooses one of the others, except a coincidence.
    #[default]
    Mixed,
    /// Maintenance, failures of machines and programs, and long absences.
    Routine,
    /// Each machine reboots unattended.
    PatchNight,
    /// Short pauses and slow disks.
    Pauses,
    /// Applications that hang and pass their checks.
    Hangs,
    /// Faults that last for more than a minute.
    LastingFaults,
    /// A scripted pair of faults, whose timing chance rarely produces.
    Coincidence(SiteEvent),
}

const NAMES: [(&str, Kind); 16] = {
    use Kind::*;
    use SiteEvent::*;
    [
        ("mixed", Mixed),
        ("routine", Routine),
        ("patch-night", Kind::PatchNight),
        ("pauses", Pauses),
        ("hangs", Hangs),
        ("lasting-faults", LastingFaults),
        ("restart-with-agent", Coincidence(RestartWithAgent)),
        ("restart-without-agent", Coincidence(RestartWithoutAgent)),
        ("reboot-beside-survivor", Coincidence(RebootBesideSurvivor)),
        ("failure-during-warm-up", Coincidence(FailureDuringWarmUp)),
        ("stop-of-all", Coincidence(StopOfAll)),
        ("hang-of-all", Coincidence(HangOfAll)),
        ("unchecked-port", Coincidence(UncheckedPort)),
        ("stop-beside-survivor", Coincidence(StopBesideSurvivor)),
        ("move-to-full-disk", Coincidence(MoveToFullDisk)),
        ("survivor-with-full-disk", Coincidence(SurvivorWithFullDisk)),
    ]
};

impl Scenario {
    pub const ROUTINE: Scenario = Scenario(Kind::Routine);

    pub fn words() -> impl Iterator<Item = &'static str> {
        NAMES.iter().map(|(word, _)| *word)
    }

    pub fn named(word: &str) -> Option<Scenario> {
        let found = NAMES.iter().find(|(known, _)| *known == word);
        found.map(|(_, kind)| Scenario(*kind))
    }

    pub fn word(self) -> &'static str {
        let found = NAMES.iter().find(|(_, kind)| *kind == self.0);
        found.map_or("", |(word, _)| word)
    }

    /// The fewest nodes with which the scenario can be played.
    pub const fn nodes_min(self) -> usize {
        match self.0 {
            Kind::Coincidence(_) => 3,
            _ => 2,
        }
    }

    /// The kind that a seed plays. It is never [`Kind::Mixed`].
    pub(super) const fn kind_of(self, seed: u64) -> Kind {
        match (self.0, seed % 16) {
            (Kind::Mixed, 0 | 4 | 8 | 12) => Kind::PatchNight,
            (Kind::Mixed, 1 | 9) => Kind::Pauses,
            (Kind::Mixed, 2) => Kind::Hangs,
            (Kind::Mixed, 3 | 11) => Kind::LastingFaults,
            (Kind::Mixed, _) => Kind::Routine,
            (kind, _) => kind,
        }
    }
}
