//! Draws a site from the seed: its profile, timing, quorum policy and events.

use super::calendar::{
    EVENTS, FIRST_ABSENCE, FIRST_COINCIDENCE, FIRST_HANG, FIRST_LASTING, FIRST_NIGHT,
    FIRST_OF_SOFTWARE, FIRST_PAUSE, SiteEvent,
};
use super::scenario::Kind;
use crate::cluster::Run;
use ha_core::base::hash::mix;
use ha_core::base::units::millis;
use ha_core::model::{Check, ClusterConfig, OnQuorumLoss, Protocol, Timing};
use std::fmt;

/// The node counts that a sweep cycles through. No node is a witness.
pub const SIZES: [(usize, bool); 5] = [(3, false), (2, false), (3, false), (2, false), (3, false)];

/// One in this many runs with three nodes has an absence, which takes long to simulate.
const ABSENCE_EVERY: u64 = 16;

/// The profiles whose first backend spreads its devices over all servers.
const BALANCING: [&str; 5] = [
    "paragon",
    "dispatcher-suite",
    "windows-print",
    "blueprint-tracker",
    "imagenow",
];

/// Repetition raises the weight. `paragon-management` is missing because its servers need labels.
const PROFILES: [&str; 12] = [
    "paragon",
    "paragon",
    "paragon",
    "dispatcher-suite",
    "windows-print",
    "windows-print",
    "phoenix",
    "blueprint-tracker",
    "blueprint-release",
    "imagenow",
    "papercut",
    "custom",
];

/// The choices of a run that must be known before the cluster is created.
pub struct Setup {
    pub(super) seed: u64,
    profile: &'static str,
    pub timing: Timing,
    pub config: ClusterConfig,
    pub text: String,
    /// A closed port sends no reset, as with Windows Firewall.
    pub(super) has_firewall: bool,
    pub(super) event: SiteEvent,
    pub(super) second_event: Option<SiteEvent>,
}

pub fn timing_of(seed: u64) -> Timing {
    choose(seed, 1, &[Timing::Lan, Timing::Wan])
}

pub(super) fn choose<T: Copy>(seed: u64, question: u64, answers: &[T]) -> T {
    answers[(mix(mix(seed) ^ question) % answers.len() as u64) as usize]
}

impl Setup {
    pub fn of(run: &Run) -> Setup {
        let seed = run.seed;
        let routine = &EVENTS[..FIRST_OF_SOFTWARE];
        let software = &EVENTS[FIRST_OF_SOFTWARE..FIRST_ABSENCE];
        let absences = &EVENTS[FIRST_ABSENCE..FIRST_NIGHT];
        let nights = &EVENTS[FIRST_NIGHT..FIRST_PAUSE];
        let pauses = &EVENTS[FIRST_PAUSE..FIRST_HANG];
        let hangs = &EVENTS[FIRST_HANG..FIRST_LASTING];
        let lasting = &EVENTS[FIRST_LASTING..FIRST_COINCIDENCE];
        // With this question, the seeds in seeds.txt draw the routine events for which they are there.
        let (event, other) = if choose(seed, 61, &[true, false, false]) {
            (
                choose(seed, 8, software),
                choose(seed, 3, &EVENTS[..FIRST_ABSENCE]),
            )
        } else {
            // The number of events shares no factor with that of the sizes.
            (
                routine[(seed % routine.len() as u64) as usize],
                choose(seed, 3, routine),
            )
        };
        let second_event =
            choose(seed, 2, &[None, Some(other)]).filter(|other| event.may_overlap(*other));
        let planted = super::tamper::scenario(run.planted);
        let profile = choose(seed, 4, &PROFILES);
        let (profile, event, second_event) = match (planted, run.scenario.kind_of(seed)) {
            (Some((profile, event)), _) => (profile, event, None),
            // A coincidence needs a profile with a warm-up.
            (None, Kind::Coincidence(event)) => ("paragon", event, None),
            (None, Kind::LastingFaults) => {
                let event = choose(seed, 7, lasting);
                let second_event = second_event.filter(|other| event.may_overlap(*other));
                (profile, event, second_event)
            }
            (None, Kind::Hangs) => (choose(seed, 4, &BALANCING), choose(seed, 7, hangs), None),
            (None, Kind::Pauses) => (profile, choose(seed, 7, pauses), None),
            (None, Kind::PatchNight) => (profile, choose(seed, 7, nights), None),
            (None, _) if run.nodes == 3 && mix(seed).is_multiple_of(ABSENCE_EVERY) => {
                (profile, choose(seed, 7, absences), None)
            }
            (None, Kind::Routine | Kind::Mixed) => (profile, event, second_event),
        };
        let (timing, policy) = (timing_of(seed), choose(seed, 5, &["stop", "serve"]));
        let mut text = profile_text(profile, run.nodes).replacen(
            "timing = \"wan\"",
            &format!("on_quorum_loss = {policy:?}\ntiming = {:?}", timing.word()),
            1,
        );
        // The log entries of a channel would change the recorded runs of the other scenarios.
        if run.scenario.0 == Kind::Mixed || lasting.contains(&event) {
            text += super::mailer::CHANNEL;
        }
        let text = super::tamper::profile(run.planted, text);
        let file = ha_config::parse_cluster(profile, &text).expect("a profile is valid");
        assert_eq!(file.config.on_quorum_loss.word(), policy);
        Setup {
            seed,
            profile,
            timing,
            config: file.config,
            text,
            has_firewall: choose(seed, 6, &[false, true]),
            event,
            second_event,
        }
    }

    pub(super) fn has_mail(&self) -> bool {
        !self.config.notifies.is_empty()
    }

    pub(super) fn has_survivors(&self) -> bool {
        self.config.on_quorum_loss == OnQuorumLoss::Serve
    }

    /// Whether the vendor demands that a failed check ends every session. The judge does not read
    /// `on_down`, so that it notices a profile that purges without need.
    pub(super) fn demands_purge(&self) -> bool {
        self.profile == "imagenow"
    }

    pub(super) fn checks(&self) -> impl Iterator<Item = &Check> {
        self.config.backends.iter().flat_map(|b| &b.check)
    }

    /// The forwarded TCP ports, each with the index of its backend.
    pub(super) fn ports(&self) -> Vec<(u16, usize)> {
        let mut ports = Vec::new();
        for (index, backend) in self.config.backends.iter().enumerate() {
            let ranges = self
                .config
                .frontends_of(&backend.name)
                .flat_map(|f| &f.listeners);
            let ranges = ranges.filter(|range| range.protocol == Protocol::Tcp);
            ports.extend(
                ranges
                    .flat_map(|r| r.first..=r.last)
                    .map(|port| (port, index)),
            );
        }
        ports
    }

    pub(super) fn checked_ports(&self) -> impl Iterator<Item = u16> {
        let leaves = self.checks().flat_map(|check| check.kind.leaves());
        leaves.filter_map(|kind| kind.port())
    }

    pub(super) fn warmup(&self, backend: usize) -> u64 {
        millis(self.config.backends[backend].servers[0].warmup)
    }

    pub(super) fn expire(&self, backend: usize) -> u64 {
        let persistence = self.config.backends[backend].persistence.as_ref();
        millis(persistence.expect("a profile has sticky sessions").expire)
    }
}

/// The profile with its defaults, and with its own examples for the required settings.
fn profile_text(name: &str, nodes: usize) -> String {
    let profile = ha_config_profiles::find(name).expect("the profile exists");
    let names = Vec::from_iter((1..=nodes).map(|node| format!("node-{node}"))).join(",");
    let required = profile
        .settings()
        .into_iter()
        .filter(|s| s.default.is_none());
    let given = required.map(|setting| {
        let value = match setting.kind {
            ha_config_profiles::SettingKind::Names => &names,
            _ => setting.example,
        };
        (setting.name.to_owned(), value.to_owned())
    });
    profile
        .write(&Vec::from_iter(given))
        .expect("the examples are valid")
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (timing, policy) = (self.timing.word(), self.config.on_quorum_loss.word());
        write!(f, "{}, {timing}, {policy}, {:?}", self.profile, self.event)?;
        self.second_event
            .map_or(Ok(()), |second| write!(f, " and {second:?}"))
    }
}
