//! Prints the report of `import` as text. Long lists are summarised; the JSON output is complete.

use std::collections::BTreeMap;

use ha_core::base::units::count;
use ha_core::model::OnQuorumLoss;
use ha_import::{Finding, FindingLevel, ImportResult};

use super::rerun;
use super::site::Site;
use crate::output::note;

const STOPS: &str = "quorum policy: \"stop\", so unlike HAProxy the cluster stops serving when it loses the majority of its voters. Setup asks whether the last server should keep printing instead, if the configuration allows that; with --yes, add `--on-quorum-loss serve`";
const SERVES: &str = "quorum policy: \"serve\", so the last running server keeps serving";

/// The most findings shown with one message.
const REPEATS_SHOWN: usize = 3;
/// The most messages, or sections, shown under one title.
const ITEMS_SHOWN: usize = 50;
/// The most ranges of line numbers shown for one finding.
const RANGES_SHOWN: usize = 12;

/// Prints the conversion report on standard error, with the most important findings last.
pub(super) fn print(imported: &ImportResult, no_nodes: bool) {
    let titles = [
        (FindingLevel::Inert, "not needed:"),
        (FindingLevel::Note, "converted, with notes:"),
        (FindingLevel::Refused, "cannot be converted:"),
    ];
    for (level, title) in titles {
        let findings = imported.findings.iter().filter(|f| f.level == level);
        print_list(title, &by_message(findings), |same| print_repeated(same));
    }
    print_list(
        "left out, so the cluster does not serve them:",
        &imported.left_out,
        |section| note(&format!("  {section}")),
    );
    for (title, lines) in [
        (
            "add to agent.toml to keep the same behaviour:",
            &imported.agent,
        ),
        ("run once the cluster is up:", &imported.commands),
    ] {
        if !lines.is_empty() {
            note(title);
        }
        lines.iter().for_each(|line| note(&format!("  {line}")));
    }
    if no_nodes && imported.cluster.contains("[[backend.server]]") {
        note("if agents will run on the servers themselves, list them with --node node-1=10.0.0.1");
    }
    let lines = imported.count;
    note(&format!(
        "{} converted, {} not needed, {} lost",
        count(lines.taken as u64, "line"),
        lines.inert,
        lines.refused
    ));
    for warning in &imported.warnings {
        note(&format!("warning: {warning}"));
    }
}

/// Ends the report with what HAProxy's file does not decide, and with the commands to run next.
pub(super) fn print_next_steps(site: &Site) {
    note(match site.on_quorum_loss {
        OnQuorumLoss::Stop => STOPS,
        OnQuorumLoss::Serve => SERVES,
    });
    let mut next = "to create the cluster, run on its first server:";
    if let Some(profile) = site.profile {
        note(&format!(
            "the frontends have the ports of {}",
            profile.title()
        ));
        let title = if site.has_adopted {
            "the file has these settings of its profile:"
        } else {
            "its profile recommends settings that the file lacks:"
        };
        print_list(title, &site.changes, |change| note(&format!("  {change}")));
        if !site.has_adopted && !site.changes.is_empty() {
            note("to get them, import again:");
            note(&format!("  {}", rerun::with("--profile", &[profile.name])));
            next = "or, to create the cluster without them, run on its first server:";
        }
    }
    note(next);
    note(&format!("  {}", site.setup));
}

fn print_list<T>(title: &str, items: &[T], print_item: impl Fn(&T)) {
    if !items.is_empty() {
        note(title);
    }
    items.iter().take(ITEMS_SHOWN).for_each(print_item);
    if let more @ 1.. = items.len().saturating_sub(ITEMS_SHOWN) {
        note(&format!("  and {more} more; --output json lists all"));
    }
}

/// Groups the findings of a file that say the same, in the order of their first lines.
fn by_message<'a>(findings: impl Iterator<Item = &'a Finding>) -> Vec<Vec<&'a Finding>> {
    let (mut groups, mut positions) = (Vec::<Vec<_>>::new(), BTreeMap::new());
    for finding in findings {
        let key = (&finding.file, &finding.message, &finding.remedy);
        let position = *positions.entry(key).or_insert(groups.len());
        match groups.get_mut(position) {
            Some(group) => group.push(finding),
            None => groups.push(vec![finding]),
        }
    }
    groups
}

fn print_repeated(findings: &[&Finding]) {
    let (shown, rest) = findings.split_at(findings.len().min(REPEATS_SHOWN));
    shown
        .iter()
        .for_each(|finding| note(&format!("  {}", line(finding))));
    let lines: Vec<u32> = rest.iter().flat_map(|f| &f.lines).copied().collect();
    if !lines.is_empty() {
        let more = count(lines.len() as u64, "more line");
        note(&format!("    the same for {more}: {}", ranges(&lines)));
    }
}

/// `file:lines: source text: finding; remedy`
fn line(finding: &Finding) -> String {
    let mut text = format!("{}:{}", finding.file, ranges(&finding.lines));
    for part in [&finding.text, &finding.message] {
        if !part.is_empty() {
            text += &format!(": {part}");
        }
    }
    if !finding.remedy.is_empty() {
        text += &format!("; {}", finding.remedy);
    }
    text
}

/// Collapses consecutive line numbers: `2-5,8`.
fn ranges(lines: &[u32]) -> String {
    let mut text = String::new();
    for (n, row) in lines.chunk_by(|a, b| a + 1 == *b).enumerate() {
        if n == RANGES_SHOWN {
            return text + ",...";
        }
        let comma = if text.is_empty() { "" } else { "," };
        text += &match row {
            [first, .., last] => format!("{comma}{first}-{last}"),
            one => format!("{comma}{}", one[0]),
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_lines_form_a_range() {
        assert_eq!(ranges(&[2, 3, 4, 7, 9, 10]), "2-4,7,9-10");
        assert_eq!(ranges(&[7]), "7");
    }
}
