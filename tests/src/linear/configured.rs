//! Checks the configuration history for linearizability without a search.
//!
//! Version numbers fix the order, so only the time and the author of each version are unknown. A
//! reply about version v shows that v existed before the reply, and that v+1 did not exist before
//! the request. Each version is placed as late as its replies allow; a reply that then comes too
//! late is a stale read. Each version without an acknowledged author must match a distinct,
//! earlier, unanswered call. An hour of history takes about a second.

use std::collections::{BTreeMap, BTreeSet};

use super::model::ConfigOp;
use super::{Call, Verdict};

#[derive(Clone, Debug, Default)]
struct Reported {
    /// Start and end of each call that saw it active.
    seen: Vec<(u64, u64)>,
    /// Rollbacks that were answered with this version.
    back: Vec<(u64, u64)>,
    /// Applies that were answered with this version. One of them may have created it.
    wanted: Vec<(u64, u64)>,
}

/// `first` is the content of version 1, and `seen` the contents observed elsewhere. A version that
/// nobody saw may have any content.
pub fn check(first: u32, history: &[Call<ConfigOp>], seen: &BTreeMap<u64, u32>) -> Verdict {
    match decide(first, history, seen) {
        Ok(()) => Verdict::Linearizable,
        Err(why) => Verdict::Not(why),
    }
}

fn decide(first: u32, history: &[Call<ConfigOp>], seen: &BTreeMap<u64, u32>) -> Result<(), String> {
    let mut says = seen.clone();
    says.insert(1, first);
    let mut reported: BTreeMap<u64, Reported> = BTreeMap::new();
    // Start times of unanswered calls, by content. `None` is a rollback.
    let mut open: BTreeMap<Option<u32>, Vec<u64>> = BTreeMap::new();
    for call in history {
        let Some(to) = call.to else {
            match call.op {
                ConfigOp::Apply(text, _) => open.entry(Some(text)).or_default().push(call.from),
                ConfigOp::RollBack(_) => open.entry(None).or_default().push(call.from),
                ConfigOp::Version(_) | ConfigOp::Says(..) => {}
            }
            continue;
        };
        let when = (call.from, to);
        let (version, text) = match call.op {
            ConfigOp::Apply(text, Some(v)) | ConfigOp::Says(v, text) => (v, Some(text)),
            ConfigOp::RollBack(Some(v)) | ConfigOp::Version(v) => (v, None),
            ConfigOp::Apply(_, None) | ConfigOp::RollBack(None) => {
                return Err(format!("{call:?} was answered without a version"));
            }
        };
        if let Some(text) = text
            && *says.entry(version).or_insert(text) != text
        {
            return Err(format!(
                "version {version} says {}, not as {call:?}",
                says[&version]
            ));
        }
        let reported = reported.entry(version).or_default();
        match call.op {
            ConfigOp::RollBack(_) => reported.back.push(when),
            ConfigOp::Apply(..) => reported.wanted.push(when),
            _ => reported.seen.push(when),
        }
    }
    let Some(newest) = reported.keys().next_back().copied().filter(|v| *v > 0) else {
        return reported
            .is_empty()
            .then_some(())
            .ok_or_else(|| "there is no version 0".to_owned());
    };
    who_goes_back_says_what_was(&mut says, &reported)?;
    let made = instants(newest, &reported)?;
    let by_nobody = makers(newest, &reported, &made)?;
    match_makers(&by_nobody, &made, &says, open)
}

/// A rollback copies the version before the current one, which reveals contents that nobody saw.
fn who_goes_back_says_what_was(
    says: &mut BTreeMap<u64, u32>,
    reported: &BTreeMap<u64, Reported>,
) -> Result<(), String> {
    let back: Vec<u64> = reported
        .iter()
        .filter(|(_, t)| !t.back.is_empty())
        .map(|(v, _)| *v)
        .collect();
    for v in back.iter().chain(back.iter().rev()) {
        let Some(before) = v.checked_sub(2).filter(|b| *b > 0) else {
            return Err(format!(
                "version {v} goes back, and there is nothing before"
            ));
        };
        match (says.get(v).copied(), says.get(&before).copied()) {
            (Some(now), Some(was)) if now != was => {
                return Err(format!(
                    "version {v} goes back to {before} and says {now}, not {was}"
                ));
            }
            (None, Some(was)) => drop(says.insert(*v, was)),
            (Some(now), None) => drop(says.insert(before, now)),
            _ => {}
        }
    }
    for (v, text) in &*says {
        if says.get(&(v + 1)) == Some(text) {
            return Err(format!("versions {v} and {} say the same", v + 1));
        }
    }
    Ok(())
}

/// The latest creation time of each version that the replies allow.
fn instants(newest: u64, reported: &BTreeMap<u64, Reported>) -> Result<BTreeMap<u64, u64>, String> {
    let mut made = BTreeMap::new();
    let mut latest = u64::MAX;
    for v in (1..=newest).rev() {
        if let Some(t) = reported.get(&v) {
            // A rollback always creates a new version.
            let ends = t.seen.iter().chain(&t.wanted).chain(&t.back);
            latest = ends.map(|(_, to)| *to).min().unwrap_or(latest).min(latest);
        }
        made.insert(v, latest);
    }
    for (v, t) in reported {
        let Some(over) = made.get(&(v + 1)) else {
            continue;
        };
        let late = t
            .seen
            .iter()
            .chain(&t.wanted)
            .chain(&t.back)
            .find(|(from, _)| from > over);
        if let Some((from, to)) = late {
            return Err(format!(
                "between {from} and {to} somebody was told of version {v}; a later one was known at {over}"
            ));
        }
    }
    Ok(made)
}

/// Accounts for the versions without an acknowledged author.
fn makers(
    newest: u64,
    reported: &BTreeMap<u64, Reported>,
    made: &BTreeMap<u64, u64>,
) -> Result<Vec<u64>, String> {
    let mut by_nobody = Vec::new();
    for v in 2..=newest {
        let t = reported.get(&v).cloned().unwrap_or_default();
        match t.back.as_slice() {
            [] => {}
            [(from, _)] if *from <= made[&v] => continue,
            other => return Err(format!("version {v} cannot have been made by {other:?}")),
        }
        if !t.wanted.iter().any(|(from, _)| *from <= made[&v]) {
            by_nobody.push(v);
        }
    }
    Ok(by_nobody)
}

/// Matches each of these versions with a distinct unanswered call.
fn match_makers(
    versions: &[u64],
    made: &BTreeMap<u64, u64>,
    says: &BTreeMap<u64, u32>,
    mut open: BTreeMap<Option<u32>, Vec<u64>>,
) -> Result<(), String> {
    open.values_mut().for_each(|all| all.sort_unstable());
    let may_be = |v: u64| {
        let (text, before, was) = (says.get(&v), says.get(&(v - 1)), says.get(&(v.max(3) - 2)));
        let wants = move |want: &Option<u32>| match (want, text) {
            (Some(want), Some(text)) => want == text,
            (Some(want), None) => Some(want) != before,
            (None, Some(text)) => v > 2 && was.is_none_or(|was| was == text),
            (None, None) => v > 2,
        };
        let kinds = open.iter().filter(move |(want, _)| wants(want));
        let at = made[&v];
        kinds.flat_map(move |(want, all)| {
            let asked = all.iter().take_while(move |from| **from <= at);
            asked.enumerate().map(move |(n, _)| (*want, n))
        })
    };
    let mut taken: BTreeMap<(Option<u32>, usize), u64> = BTreeMap::new();
    let mut maker: BTreeMap<u64, (Option<u32>, usize)> = BTreeMap::new();
    for first in versions {
        // Search for the shortest augmenting path.
        let mut came: BTreeMap<(Option<u32>, usize), u64> = BTreeMap::new();
        let mut tried = BTreeSet::from([*first]);
        let mut next = std::collections::VecDeque::from([*first]);
        let free = 'search: loop {
            let Some(v) = next.pop_front() else {
                return Err(format!("nobody can have made version {first}"));
            };
            for call in may_be(v) {
                if came.contains_key(&call) {
                    continue;
                }
                came.insert(call, v);
                match taken.get(&call) {
                    None => break 'search call,
                    Some(other) if tried.insert(*other) => next.push_back(*other),
                    Some(_) => {}
                }
            }
        };
        // Reassign the calls along the path.
        let mut next = Some(free);
        while let Some(call) = next {
            let v = came[&call];
            taken.insert(call, v);
            next = maker.insert(v, call);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::model::Versions;
    use super::super::tests::dice;
    use super::*;
    use ConfigOp::{Apply, RollBack, Says, Version};

    /// A random history of a correct system, and the contents of its versions.
    fn lived(seed: u64) -> (Vec<Call<ConfigOp>>, BTreeMap<u64, u32>) {
        let mut below = dice(seed);
        let mut says = vec![0, 1];
        let mut history = Vec::new();
        for turn in 1..14u64 {
            let (from, to) = (turn * 10 - below(25).min(turn * 10), turn * 10 + below(25));
            let answered = below(4) > 0;
            let is_done = answered || below(2) == 0;
            let current = says.len() as u64 - 1;
            let op = match below(4) {
                0 | 1 => {
                    let text = 1 + below(3) as u32;
                    if is_done && says[says.len() - 1] != text {
                        says.push(text);
                    }
                    Apply(text, answered.then_some(says.len() as u64 - 1))
                }
                2 if current > 1 => {
                    if is_done {
                        says.push(says[says.len() - 2]);
                    }
                    RollBack(answered.then_some(says.len() as u64 - 1))
                }
                _ if !answered => continue,
                _ if below(2) == 0 => Version(current),
                _ => Says(current, says[says.len() - 1]),
            };
            history.push(Call {
                op,
                from,
                to: answered.then_some(to),
            });
        }
        (history, (0..).zip(says).skip(1).collect())
    }

    /// The exhaustive search is the reference for short histories.
    #[test]
    fn the_result_matches_the_full_search() {
        let (mut passed, mut refused) = (0, 0);
        for seed in 0..4000 {
            let (mut history, seen) = lived(seed);
            // Corrupt one reply in most histories.
            let at = seed as usize % history.len().max(1);
            if seed % 4 > 0
                && let Some(call) = history.get_mut(at)
            {
                match &mut call.op {
                    Apply(_, Some(v)) | RollBack(Some(v)) | Version(v) | Says(v, _) => {
                        *v = (*v + seed % 3).max(2) - 1;
                    }
                    _ => {}
                }
            }
            let searched = super::super::check(&Versions::of(1, &history, &seen), &history);
            let decided = check(1, &history, &seen);
            let is_right = searched == Verdict::Linearizable;
            assert_eq!(
                decided == Verdict::Linearizable,
                is_right,
                "seed {seed}: {searched:?}, {decided:?}\n{history:#?}"
            );
            passed += u32::from(is_right);
            refused += u32::from(!is_right);
        }
        assert!(passed > 500 && refused > 500, "{passed} {refused}");
    }
}
