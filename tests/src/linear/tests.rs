//! Histories that the checker must accept or reject.

use std::collections::BTreeMap;

use super::model::*;
use super::*;

fn call<O>(from: u64, to: u64, op: O) -> Call<O> {
    let to = (to > 0).then_some(to);
    Call { op, from, to }
}

fn orders(history: &[Call<OrderOp>]) -> bool {
    match check(&OrderOfNode, history) {
        Verdict::Linearizable => true,
        Verdict::Not(_) => false,
        Verdict::Undecided(n) => panic!("not decided in {n}"),
    }
}

use OrderOp::{Read, Set};
use Word::{Drain, Maint, Ready};

#[test]
fn sequential_calls_pass_and_a_stale_read_fails() {
    let good = [
        call(1, 2, Read(Ready, 0)),
        call(3, 4, Set(Drain)),
        call(5, 6, Read(Drain, 1)),
        call(7, 8, Set(Ready)),
        call(9, 10, Read(Ready, 2)),
    ];
    assert!(orders(&good));
    let mut stale = good.to_vec();
    stale.push(call(11, 12, Read(Drain, 1)));
    assert!(!orders(&stale));
    // The state matches, but the number shows that the read is stale.
    let mut stale = good.to_vec();
    stale.push(call(11, 12, Read(Ready, 0)));
    assert!(!orders(&stale));
}

#[test]
fn only_a_repeated_ready_may_keep_the_number() {
    assert!(orders(&[
        call(1, 2, Set(Ready)),
        call(3, 4, Read(Ready, 0))
    ]));
    assert!(!orders(&[
        call(1, 2, Set(Ready)),
        call(3, 4, Set(Drain)),
        call(5, 6, Set(Ready)),
        call(7, 8, Read(Ready, 0)),
    ]));
    assert!(!orders(&[
        call(1, 2, Set(Drain)),
        call(3, 4, Read(Drain, 1)),
        call(5, 6, Set(Drain)),
        call(7, 8, Read(Drain, 1)),
    ]));
}

#[test]
fn concurrent_writes_take_one_order_for_all_readers() {
    let together = [call(1, 10, Set(Drain)), call(2, 9, Set(Maint))];
    let reads = |first, second| {
        let mut all = together.to_vec();
        all.extend([call(11, 12, Read(first, 4)), call(13, 14, Read(second, 4))]);
        orders(&all)
    };
    assert!(reads(Drain, Drain) && reads(Maint, Maint));
    assert!(!reads(Drain, Maint) && !reads(Maint, Drain) && !reads(Ready, Ready));
}

#[test]
fn an_unanswered_call_takes_effect_at_most_once() {
    let ambiguous = call(1, 0, Set(Drain));
    let never = [ambiguous.clone(), call(2, 3, Read(Ready, 0))];
    assert!(orders(&never));
    let late = [
        ambiguous.clone(),
        call(2, 3, Read(Ready, 0)),
        call(4, 5, Read(Drain, 1)),
    ];
    assert!(orders(&late));
    let twice = [
        ambiguous.clone(),
        call(2, 3, Read(Drain, 1)),
        call(4, 5, Set(Ready)),
        call(6, 7, Read(Ready, 2)),
        call(8, 9, Read(Drain, 3)),
    ];
    assert!(!orders(&twice), "one call has one effect");
    let early = [call(1, 2, Read(Drain, 1)), call(3, 0, Set(Drain))];
    assert!(!orders(&early), "before it was asked for");
}

#[test]
fn a_lost_acknowledged_command_is_detected() {
    let lost = [
        call(1, 2, Set(Drain)),
        call(3, 4, Read(Ready, 0)),
        call(5, 6, Set(Maint)),
        call(7, 8, Read(Maint, 2)),
    ];
    assert!(!orders(&lost));
}

/// Many unanswered calls do not slow the search, whatever its verdict.
#[test]
fn thousands_of_calls_a_fifth_of_them_unanswered_are_decided() {
    let mut history = Vec::new();
    let (mut at, mut number) = (10, 0);
    let words = [Drain, Maint, Ready];
    for turn in 0..3000 {
        let word = words[turn % 3];
        if turn % 5 == 0 {
            history.push(call(at, 0, Set(word)));
            at += 10;
            // Every second one took effect.
            if turn % 2 == 1 {
                continue;
            }
        } else {
            // It undoes a concurrent change by another user.
            history.push(call(at, at + 30, Set(word)));
            history.push(call(at + 1, at + 9, Set(words[(turn + 1) % 3])));
            number += 1;
            at += 40;
        }
        number += 1;
        history.push(call(at, at + 5, Read(word, number)));
        at += 10;
    }
    assert!(orders(&history));
    let last = history.len() - 3;
    let stale = Call {
        op: Read(Maint, 1),
        ..call(at, at + 1, Set(Ready))
    };
    history.insert(last, stale);
    assert!(!orders(&history));
}

fn versions(history: &[Call<ConfigOp>]) -> Verdict {
    let model = Versions::of(1, history, &BTreeMap::new());
    check(&model, history)
}

#[test]
fn configurations_are_versioned_and_rolled_back() {
    use ConfigOp::{Apply, RollBack, Says, Version};
    let good = vec![
        call(1, 2, Apply(7, Some(2))),
        call(3, 4, Apply(7, Some(2))),
        call(5, 6, Says(2, 7)),
        call(7, 8, RollBack(Some(3))),
        call(9, 10, Says(3, 1)),
        call(11, 0, RollBack(None)),
        call(12, 13, Version(4)),
        call(14, 15, Says(4, 7)),
    ];
    assert_eq!(versions(&good), Verdict::Linearizable);
    let bad = |from, op| {
        let mut history = good.clone();
        history.push(call(from, from + 1, op));
        matches!(versions(&history), Verdict::Not(_))
    };
    assert!(bad(16, Version(3)), "stale");
    assert!(bad(16, Says(4, 1)), "another text");
    assert!(bad(16, Apply(8, Some(6))), "a version was left out");
    assert!(bad(16, RollBack(Some(4))), "done before");
}

/// Unobserved content can be anything, so the search reaches its limit. That is not a pass.
#[test]
fn an_oversized_search_is_undecided_without_a_hint() {
    use ConfigOp::{Apply, Version};
    let mut history: Vec<_> = (1..=40)
        .map(|n| call(n, 0, Apply(100 + n as u32, None)))
        .collect();
    history.push(call(100, 101, Version(20)));
    history.push(call(102, 103, Version(19)));
    let few = Bounds {
        steps: 100_000,
        at_once: 1000,
    };
    let guided = |seen: &BTreeMap<u64, u32>| {
        let model = Versions::of(1, &history, seen);
        check_within(few, &model, &history)
    };
    assert_eq!(guided(&BTreeMap::new()), Verdict::Undecided(0));
    let seen = (2..=20).map(|v| (v, 99 + v as u32)).collect();
    assert!(matches!(guided(&seen), Verdict::Not(_)), "stale");
}

/// 100 correct random histories pass. Each fails with one stale read or one lost command.
#[test]
fn correct_histories_pass_and_one_wrong_answer_fails_them() {
    for seed in 0..100 {
        let (history, acknowledged) = lived(seed);
        assert!(orders(&history), "seed {seed}");
        let last = u64::MAX / 2;
        let mut stale = history.clone();
        stale.push(call(last, last + 1, Read(Ready, 0)));
        assert!(!orders(&stale), "seed {seed}: stale");
        // The last change was acknowledged, and then lost.
        let mut lost = history;
        let (word, number) = acknowledged;
        let other = if word == Maint { Drain } else { Maint };
        lost.push(call(last, last + 1, Set(other)));
        lost.push(call(last + 2, last + 3, Read(word, number)));
        assert!(!orders(&lost), "seed {seed}: lost");
    }
}

/// Seeded random numbers, each below its bound.
pub(super) fn dice(seed: u64) -> impl FnMut(u64) -> u64 {
    let mut dice = seed * 2 + 1;
    move |bound| {
        dice = dice
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (dice >> 33) % bound
    }
}

/// The history and final state of a correct system with five users. A third of calls get no reply.
fn lived(seed: u64) -> (Vec<Call<OrderOp>>, (Word, u64)) {
    let mut below = dice(seed);
    // Start, end and operation, by the time at which the call takes effect.
    let mut doings = BTreeMap::new();
    for operator in 0..5u64 {
        let mut at = operator;
        for _ in 0..200 {
            let from = at + 10 * (1 + below(20));
            let done = from + 10 * below(40);
            let answered = below(3) > 0;
            let to = done + 10 * below(40);
            let word = [None, Some(Ready), Some(Drain), Some(Maint)][below(4) as usize];
            doings.insert((done, operator), (from, answered.then_some(to), word));
            at = to.max(done) / 10 * 10 + operator;
        }
    }
    let (mut word, mut number) = (Ready, 0);
    let mut history = Vec::new();
    for (from, to, wanted) in doings.into_values() {
        let op = match wanted {
            Some(next) => {
                // Some unanswered calls never take effect.
                if to.is_some() || below(2) == 0 {
                    (word, number) = (next, number + 1);
                }
                Set(next)
            }
            None if to.is_none() => continue,
            None => Read(word, number),
        };
        history.push(Call { op, from, to });
    }
    let end = history
        .iter()
        .map(|c| c.from.max(c.to.unwrap_or(0)))
        .max()
        .unwrap_or(0);
    history.push(call(end + 1, end + 2, Read(word, number)));
    (history, (word, number))
}
