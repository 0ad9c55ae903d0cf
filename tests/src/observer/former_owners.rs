//! Excuses the segments with which a former owner finishes its connections.
//!
//! On the wire they look like a leak in the fence of a failed owner. They are therefore excused only
//! from a planned handover in the node's log until the node next acquires the VIP, and only briefly
//! unless it logs that it has sessions to finish. After an accidental loss, they are excused only from
//! the line which says that an owner has answered.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use super::Reign;

/// The agent's log in a machine's directory, for Linux and for Windows.
const LOGS: [&str; 2] = [
    "agent.log",
    "wine/drive_c/ProgramData/ha-agent/logs/ha-agent.log",
];
/// Parts of the reasons for a planned handover. An unknown reason excuses nothing.
const PLANNED: [&str; 11] = [
    "requested by",
    "the agent is stopping",
    "to maint",
    "is drained",
    "is draining",
    "warming up",
    "the preferred node",
    "disk",
    "Raft log",
    "no source port",
    "no file descriptors",
];

/// Covers the last segments of connections that were closing at the handover.
const CLOSING: Duration = Duration::from_secs(5);

/// The wall-clock times during which a machine was a former owner.
pub(super) type Periods = Vec<Range<Duration>>;

pub(super) fn read_periods(name: &str, dir: &Path) -> Periods {
    LOGS.iter()
        .filter_map(|log| std::fs::read(dir.join(log)).ok())
        .flat_map(|log| periods(name, &String::from_utf8_lossy(&log)))
        .collect()
}

/// Removes the reigns in which a former owner only continued connections, and joins those that they
/// had divided.
pub(super) fn excuse(reigns: &[Reign], periods: &BTreeMap<[u8; 6], Periods>) -> Vec<Reign> {
    let is_excused = |reign: &Reign| {
        let mut own = periods.get(&reign.mac).into_iter().flatten();
        reign.only_continues && own.any(|p| p.contains(&reign.first) && p.contains(&reign.last))
    };
    let mut kept = Vec::<Reign>::new();
    for reign in reigns {
        match kept.iter_mut().rfind(|r| r.address == reign.address) {
            Some(present) if present.mac == reign.mac && present.phase == reign.phase => {
                present.extend(reign);
            }
            _ if is_excused(reign) => {}
            _ => kept.push(reign.clone()),
        }
    }
    kept
}

fn periods(name: &str, log: &str) -> Periods {
    let handover = format!("{name} hands over to ");
    let mut periods = Periods::new();
    let mut open: Option<Range<Duration>> = None;
    let mut survived_until = None;
    for (at, message) in log.lines().filter_map(entry) {
        if message.starts_with("acquired the virtual IP") {
            periods.extend(open.take().map(|period| period.start..period.end.min(at)));
        } else if message.contains(&handover) && PLANNED.iter().any(|why| message.contains(why)) {
            let period = open.get_or_insert(at..at);
            period.end = period.end.max(at + CLOSING);
        } else if message.starts_with("stopped serving without quorum") {
            survived_until = Some(at);
        } else if message.starts_with("finishing the paused connections") {
            periods.extend(open.replace(at..Duration::MAX));
        } else if message.starts_with("finishing the connections") {
            // A survivor yields to a leader without a handover.
            let yielded_at = survived_until.filter(|until| at < *until + CLOSING);
            let start = open.as_ref().map(|period| period.start).or(yielded_at);
            open = start.map(|start| start..Duration::MAX);
        }
    }
    periods.extend(open);
    periods
}

/// Reads a line such as `2026-11-22T08:15:30.120000Z  INFO message`.
fn entry(line: &str) -> Option<(Duration, &str)> {
    let (time, rest) = line.split_once("Z ")?;
    let (_level, message) = rest.trim_start().split_once(' ')?;
    let mut numbers = time.split(['-', 'T', ':', '.']);
    let mut next = || numbers.next()?.parse::<i32>().ok();
    // SAFETY: zero is valid for every field.
    let mut date: libc::tm = unsafe { std::mem::zeroed() };
    date.tm_year = next()? - 1900;
    date.tm_mon = next()? - 1;
    date.tm_mday = next()?;
    date.tm_hour = next()?;
    date.tm_min = next()?;
    date.tm_sec = next()?;
    let fraction = Duration::from_micros(u64::try_from(next()?).ok()?);
    // SAFETY: the date outlives the call.
    let seconds = u64::try_from(unsafe { libc::timegm(&raw mut date) }).ok()?;
    Some((Duration::from_secs(seconds) + fraction, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &str = "\
1970-01-01T00:00:10.000000Z  INFO node-1 hands over to node-2: requested by alice
1970-01-01T00:00:10.100000Z  INFO finishing the connections from before the move sessions=1
1970-01-01T00:00:11.000000Z  INFO node-2 acquired the virtual IP, epoch 2: handover
1970-01-01T00:00:20.000000Z  INFO acquired the virtual IP epoch=3
1970-01-01T00:00:30.000000Z  INFO node-1 hands over to node-2: no quorum grants the lease
1970-01-01T00:00:40.000000Z  INFO node-2 hands over to node-3: requested by alice
1970-01-01T00:00:50.000000Z  INFO node-1 hands over to node-2: requested by alice
";

    #[test]
    fn only_open_connections_after_a_planned_handover_are_excused() {
        let known = BTreeMap::from([([1; 6], periods("node-1", LOG))]);
        let reign = |node: u8, second: u64, only_continues: bool| Reign {
            address: [10, 77, 0, 100].into(),
            mac: [node; 6],
            phase: 0,
            first: Duration::from_secs(second),
            first_traffic: None,
            last: Duration::from_secs(second),
            signs: 1,
            claims: 0,
            first_kind: "ip packet",
            only_continues,
        };
        for (between, expected) in [
            (reign(1, 15, true), 1),
            (reign(1, 15, false), 3),
            (reign(3, 15, true), 3),
            (reign(1, 5, true), 3),
            (reign(1, 25, true), 3),
            (reign(1, 35, true), 3),
            (reign(1, 45, true), 3),
            (reign(1, 51, true), 1),
            (reign(1, 56, true), 3),
        ] {
            let seen = [reign(2, 0, false), between, reign(2, 60, true)];
            assert_eq!(excuse(&seen, &known).len(), expected, "{seen:?}");
        }
    }
}
