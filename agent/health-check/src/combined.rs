//! The `all` and `any` checks: run several checks of one server concurrently.

use crate::{CheckContext, probe};
use futures_util::future::join_all;
use ha_core::model::check::{CheckResult, CheckStatus, Probe};
use std::sync::Arc;

/// Returns the first failure in configuration order, preferring a `certain` one and then any
/// verdict; else the last result.
pub(crate) async fn all(of: &Probe, context: &Arc<CheckContext>) -> CheckResult {
    let found = ask(of, context).await;
    let failed = |result: &CheckResult| !result.passed();
    let certain = found.iter().find(|(_, r)| failed(r) && r.certain);
    let verdict = found.iter().find(|(_, r)| failed(r) && r.is_verdict());
    let first = certain
        .or(verdict)
        .or_else(|| found.iter().find(|(_, r)| failed(r)));
    match first.or(found.last()) {
        Some((what, result)) if !result.passed() => named(what, result),
        Some((_, result)) => result.clone(),
        None => CheckResult::of(CheckStatus::SockErr),
    }
}

/// Returns the first success; else the last result, with a summary of all.
pub(crate) async fn any(of: &Probe, context: &Arc<CheckContext>) -> CheckResult {
    let found = ask(of, context).await;
    if let Some((_, passed)) = found.iter().find(|(_, result)| result.passed()) {
        return passed.clone();
    }
    // A part that could not run may be the one that passes.
    if let Some((what, skipped)) = found.iter().find(|(_, result)| !result.is_verdict()) {
        return named(what, skipped);
    }
    // The text is limited, so parts that fail in the same way share their words.
    let alike = found.chunk_by(|(_, a), (_, b)| a.in_words() == b.in_words());
    let each = alike.map(|parts| {
        let names: Vec<&str> = parts.iter().map(|(what, _)| what.as_str()).collect();
        format!("{}: {}", names.join(", "), parts[0].1.in_words())
    });
    let each: Vec<String> = each.collect();
    let Some((_, last)) = found.last() else {
        return CheckResult::of(CheckStatus::SockErr);
    };
    CheckResult {
        certain: found.iter().all(|(_, result)| result.certain),
        ..last.clone().with_text(&each.join("; "))
    }
}

async fn ask(of: &Probe, context: &Arc<CheckContext>) -> Vec<(String, CheckResult)> {
    let schedule = of.parts().map(|part| {
        let what = part.kind.to_string();
        let looking = probe(part, context.clone());
        async move { (what, looking.await) }
    });
    join_all(schedule).await
}

fn named(what: &str, result: &CheckResult) -> CheckResult {
    let text = format!("{what}: {}", result.in_words());
    result.clone().with_text(&text)
}
