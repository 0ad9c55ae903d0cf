//! Selects the samples of a figure from JSON, and formats their median and range.

use serde_json::Value;

use super::Result;
use ha_tests::figures::quantile;

/// Evaluates a path, or the quotient or sum of two, round by round.
pub fn samples(outputs: &Value, expression: &str) -> Result<Vec<f64>> {
    let combine = |(left, right), apply: fn((f64, f64)) -> f64| {
        let (left, right) = (samples(outputs, left)?, samples(outputs, right)?);
        let both = left.iter().copied().zip(right.iter().copied());
        let all = Vec::from_iter(both.map(apply));
        match left.len() == right.len() && all.iter().all(|n| n.is_finite()) {
            true => Ok(all),
            false => Err(format!("{expression}: cannot combine {left:?} with {right:?}").into()),
        }
    };
    if let Some(paths) = expression.split_once(" / ") {
        return combine(paths, |(a, b)| a / b);
    }
    if let Some(paths) = expression.split_once(" + ") {
        return combine(paths, |(a, b)| a + b);
    }
    let mut found = Vec::new();
    select(outputs, &Vec::from_iter(expression.split('.')), &mut found);
    Ok(found)
}

fn select(value: &Value, path: &[&str], found: &mut Vec<f64>) {
    match (value, path) {
        (Value::Array(items), [part @ ("1/3" | "2/3" | "3/3"), rest @ ..]) => {
            let is_in_part =
                |(i, _): &(usize, _)| format!("{}/3", 3 * i / items.len() + 1) == *part;
            let third = items.iter().enumerate().filter(is_in_part);
            third.for_each(|(_, item)| select(item, rest, found));
        }
        (Value::Array(items), _) => items.iter().for_each(|item| select(item, path, found)),
        (_, []) => found.extend(value.as_f64()),
        (_, [step, rest @ ..]) => match step.split_once('=') {
            Some((key, wanted)) if value[key].to_string().trim_matches('"') == wanted => {
                select(value, rest, found);
            }
            Some(_) => {}
            None => step
                .split(',')
                .for_each(|key| select(&value[key], rest, found)),
        },
    }
}

/// `median (minimum–maximum)`, or one number if all samples are equal.
pub fn summary(mut samples: Vec<f64>) -> String {
    samples.sort_by(f64::total_cmp);
    let [min, median, max] = [0.0, 0.5, 1.0].map(|share| quantile(&samples, share));
    let decimals = match median {
        _ if samples.iter().all(|n| n.fract() == 0.0) => 0,
        ..5.0 => 2,
        5.0..100.0 => 1,
        _ => 0,
    };
    match min == max {
        true => format!("{median:.decimals$}"),
        false => format!("{median:.decimals$} ({min:.decimals$}–{max:.decimals$})"),
    }
}
