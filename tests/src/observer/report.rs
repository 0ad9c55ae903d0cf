//! Derives changes of owner and split brains from the observed frames.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::Log;

/// Consecutive signs of one machine for one address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reign {
    pub address: IpAddr,
    pub mac: [u8; 6],
    pub phase: usize,
    /// Wall-clock time of the first sign.
    pub first: Duration,
    /// Wall-clock time of the first sign that was neither ARP nor a neighbour advertisement.
    pub first_traffic: Option<Duration>,
    /// Wall-clock time of the last sign.
    pub last: Duration,
    pub signs: u64,
    /// How many of them were ARP or neighbour advertisements.
    pub claims: u64,
    pub first_kind: &'static str,
    /// Every sign continued a TCP connection that no other machine had accepted.
    pub(super) only_continues: bool,
}

impl Reign {
    pub(super) fn extend(&mut self, later: &Reign) {
        self.first_traffic = self.first_traffic.or(later.first_traffic);
        self.last = later.last;
        self.signs += later.signs;
        self.claims += later.claims;
        self.only_continues &= later.only_continues;
    }
}

/// A split brain: two machines answered for one address in one phase.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub address: IpAddr,
    /// The machine that answered again after the other had started.
    pub old: String,
    pub new: String,
    /// Last sign of the old machine minus first sign of the new one.
    pub overlap: Duration,
}

#[derive(Clone, Debug)]
pub struct Report {
    /// All reigns, by address and in order.
    pub reigns: BTreeMap<IpAddr, Vec<Reign>>,
    pub lost: u64,
    names: BTreeMap<[u8; 6], String>,
}

impl Report {
    pub(super) fn new(log: &Log, names: &[([u8; 6], String)]) -> Report {
        let mut reigns = BTreeMap::<IpAddr, Vec<Reign>>::new();
        for reign in &log.reigns {
            reigns.entry(reign.address).or_default().push(reign.clone());
        }
        Report {
            reigns,
            lost: log.lost,
            names: names.iter().cloned().collect(),
        }
    }

    pub fn changes_of_hand(&self, address: IpAddr) -> usize {
        self.of(address)
            .windows(2)
            .filter(|pair| pair[0].mac != pair[1].mac)
            .count()
    }

    pub fn last_owner(&self, address: IpAddr) -> Option<String> {
        self.of(address).last().map(|reign| self.name(reign.mac))
    }

    /// The downtime of each owner change, from the old owner's last sign to the new owner's first.
    pub fn silences(&self, address: IpAddr) -> Vec<Duration> {
        let changes = self
            .of(address)
            .windows(2)
            .filter(|pair| pair[0].mac != pair[1].mac);
        changes
            .map(|pair| pair[1].first.saturating_sub(pair[0].last))
            .collect()
    }

    /// The time from the previous owner's last sign to the current owner's first IP packet. Clients
    /// wait for that packet, which can come well after the announcement.
    pub fn last_downtime(&self, address: IpAddr) -> Option<Duration> {
        let mut pairs = self.of(address).windows(2);
        let change = pairs.rfind(|pair| pair[0].mac != pair[1].mac)?;
        Some(change[1].first_traffic?.saturating_sub(change[0].last))
    }

    /// The split brains: pairs in which one machine answered again after the other, in one phase.
    pub fn violations(&self) -> Vec<Violation> {
        self.reigns
            .iter()
            .flat_map(|(&address, reigns)| self.violations_in(address, reigns))
            .collect()
    }

    /// The reigns that interrupt another machine's answers, whatever the phases. This needs
    /// `Topology::keep_asking`, with which an owner is never silent for long.
    fn interruptions(&self, address: IpAddr) -> Vec<&Reign> {
        /// Several requests, and less than a failover timeout.
        const SILENCE: Duration = Duration::from_millis(200);
        let (reigns, mut latest, mut found) = (self.of(address), BTreeMap::new(), Vec::new());
        for (at, reign) in reigns.iter().enumerate() {
            if let Some(before) = latest.insert(reign.mac, at)
                && reign.first < reigns[before].last + SILENCE
            {
                found.extend(&reigns[before + 1..at]);
            }
        }
        found
    }

    /// For how long two machines answered the requests of `Topology::keep_asking` in one phase.
    pub fn overlap(&self, address: IpAddr, phase: usize) -> Duration {
        let mut reigns = self.interruptions(address);
        reigns.retain(|reign| reign.phase == phase);
        let ends = reigns.first().zip(reigns.last());
        ends.map_or(Duration::ZERO, |(a, b)| b.last.saturating_sub(a.first))
    }

    /// Like [`Report::assert_single_owner`], where the VIP may return to an owner that has stopped
    /// answering `Topology::keep_asking`. For example, a survivor hands over and is then elected.
    #[track_caller]
    pub fn assert_no_overlap(&self, address: IpAddr) {
        assert_eq!(self.lost, 0, "the observer lost packets: no verdict");
        assert!(
            self.interruptions(address).is_empty(),
            "two machines answered for {address} at once\n{self}"
        );
    }

    /// Panics on a split brain, or if the observer lost packets.
    #[track_caller]
    pub fn assert_single_owner(&self) {
        assert_eq!(self.lost, 0, "the observer lost packets: no verdict");
        let violations = self.violations();
        assert!(
            violations.is_empty(),
            "two machines answered for one address: {violations:#?}\n{self}"
        );
    }

    /// Like [`Report::assert_single_owner`], and asserts the number of owner changes.
    #[track_caller]
    pub fn assert_changes_of_hand(&self, address: IpAddr, expected: usize) {
        self.assert_single_owner();
        self.assert_owner_changes(address, expected..=expected);
    }

    /// Too few changes of the VIP owner fail the test. Too many are a timing failure, because a
    /// stalled machine loses its lease.
    #[track_caller]
    pub fn assert_owner_changes(&self, address: IpAddr, allowed: RangeInclusive<usize>) {
        let seen = self.changes_of_hand(address);
        let message = format!("{address} changed owner {seen} times, expected {allowed:?}\n{self}");
        assert!(seen >= *allowed.start(), "{message}");
        crate::assert_timing!(Stability, seen <= *allowed.end(), "{message}");
    }

    fn violations_in(&self, address: IpAddr, reigns: &[Reign]) -> Vec<Violation> {
        let mut found = vec![];
        for (at, again) in reigns.iter().enumerate() {
            let before = &reigns[..at];
            let earlier = before
                .iter()
                .position(|reign| reign.mac == again.mac && reign.phase == again.phase);
            let Some(earlier) = earlier else { continue };
            // Every machine that answered between the two reigns overlapped with this one.
            for other in before[earlier..]
                .iter()
                .filter(|reign| reign.mac != again.mac)
            {
                let overlap = again.last.saturating_sub(other.first);
                found.push(Violation {
                    address,
                    old: self.name(again.mac),
                    new: self.name(other.mac),
                    overlap,
                });
            }
        }
        found
    }

    fn of(&self, address: IpAddr) -> &[Reign] {
        self.reigns.get(&address).map_or(&[], Vec::as_slice)
    }

    fn name(&self, mac: [u8; 6]) -> String {
        self.names
            .get(&mac)
            .cloned()
            .unwrap_or_else(|| mac.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (address, reigns) in &self.reigns {
            let origin = reigns[0].first;
            writeln!(
                f,
                "{address}: who answered, in seconds since the first sign"
            )?;
            for reign in reigns {
                let (from, to) = (
                    (reign.first - origin).as_secs_f64(),
                    reign.last.saturating_sub(origin).as_secs_f64(),
                );
                let (name, signs, claims) = (self.name(reign.mac), reign.signs, reign.claims);
                let (phase, kind) = (reign.phase, reign.first_kind);
                writeln!(
                    f,
                    "  {from:11.6} .. {to:11.6}  {name:9} {signs:6} signs, {claims} claims, first {kind} (phase {phase})"
                )?;
            }
        }
        write!(f, "  packets lost to the observer: {}", self.lost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_owner_change_is_no_violation() {
        let report = report(&[(1, 0, 0, 10), (2, 0, 500, 900)]);
        assert_eq!(report.violations(), []);
        assert_eq!(report.changes_of_hand(vip()), 1);
        assert_eq!(report.silences(vip()), [Duration::from_millis(490)]);
    }

    #[test]
    fn a_late_packet_of_the_old_owner_is_a_violation() {
        let report = report(&[
            (1, 0, 0, 10),
            (2, 0, 500, 600),
            (1, 0, 700, 700),
            (2, 0, 701, 900),
        ]);
        let overlaps: Vec<_> = report
            .violations()
            .into_iter()
            .map(|found| (found.old, found.overlap.as_millis()))
            .collect();
        assert_eq!(overlaps, [("node-1".into(), 200), ("node-2".into(), 200)]);
    }

    #[test]
    fn a_stray_packet_interrupts_ownership_but_silence_does_not() {
        let count = |rows| report(rows).interruptions(vip()).len();
        assert_eq!(
            count(&[(2, 0, 0, 695), (1, 1, 700, 700), (2, 1, 705, 900)]),
            1
        );
        assert_eq!(count(&[(2, 0, 0, 10), (1, 0, 20, 90), (2, 0, 390, 900)]), 0);
    }

    #[test]
    fn coming_back_in_a_later_phase_is_allowed() {
        let report = report(&[
            (1, 0, 0, 10),
            (2, 0, 20, 30),
            (2, 1, 40, 50),
            (1, 1, 60, 70),
        ]);
        assert_eq!(report.violations(), []);
        assert_eq!(report.changes_of_hand(vip()), 2);
    }

    #[test]
    #[should_panic(expected = "no verdict")]
    fn lost_packets_forbid_a_verdict() {
        Report {
            lost: 1,
            ..report(&[])
        }
        .assert_single_owner();
    }

    fn vip() -> IpAddr {
        IpAddr::from([10, 77, 0, 100])
    }

    fn report(rows: &[(u8, usize, u64, u64)]) -> Report {
        let reign = |&(number, phase, first, last)| Reign {
            address: vip(),
            mac: [2, 0x77, 0, 0, 1, number],
            phase,
            first: Duration::from_millis(first),
            first_traffic: None,
            last: Duration::from_millis(last),
            signs: 1,
            claims: 1,
            first_kind: "arp reply",
            only_continues: false,
        };
        let log = Log {
            reigns: rows.iter().map(reign).collect(),
            ..Log::default()
        };
        Report::new(
            &log,
            &[
                ([2, 0x77, 0, 0, 1, 1], "node-1".into()),
                ([2, 0x77, 0, 0, 1, 2], "node-2".into()),
            ],
        )
    }
}
