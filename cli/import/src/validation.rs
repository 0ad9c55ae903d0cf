//! Validates the output as `ha-agent check` does, and refuses the input lines behind each problem.

use crate::findings::{Ledger, LineId};
use crate::position::OutputTable;
use ha_config::cluster_file::tables_max;
use ha_config::{AgentConfig, Problem, parse_cluster};
use std::path::Path;

const CLUSTER_FILE: &str = "cluster.toml";

/// Returns whether the agent accepts `cluster`, which begins with a comment.
pub(crate) fn check_cluster(cluster: &str, ledger: &mut Ledger) -> bool {
    let Err(problems) = parse_cluster(CLUSTER_FILE, cluster) else {
        return true;
    };
    let lines: Vec<&str> = cluster.lines().collect();
    // Line 0 only counts further problems, and line 1 stands for the whole file.
    for problem in problems.0.iter().filter(|p| p.line > 0) {
        if problem.line == 1 {
            ledger.exceeds_limit = true;
            let at =
                first_excess(&lines, &problem.key).and_then(|index| origin(&lines, index, ledger));
            let message = format!(
                "the result exceeds a limit of {CLUSTER_FILE}: {}",
                described(problem)
            );
            let remedy = format!(
                "{}; to divide the services among clusters, use --only",
                problem.remedy
            );
            ledger.refuse_input(at, message, remedy);
        } else {
            let table = origin(&lines, problem.line as usize - 1, ledger);
            refuse(problem, table, ledger);
        }
    }
    false
}

/// Returns whether the agent accepts the `[[action]]` tables among the lines for `agent.toml`.
pub(crate) fn check_actions(agent: &[String], ledger: &mut Ledger) -> bool {
    const REQUIRED: &str = "name = \"node\"\ndata_dir = \"/data\"\nlisten = \"192.0.2.1:7400\"\n";
    // The actions are for Linux nodes, and the parser on Windows rejects their paths.
    let first = agent.iter().position(|line| line.starts_with('['));
    let Some(first) = first.filter(|_| Path::new("/").is_absolute()) else {
        return true;
    };
    let text = REQUIRED.to_owned() + &agent[first..].join("\n");
    let Err(problems) = AgentConfig::parse("agent.toml", &text) else {
        return true;
    };
    problems
        .0
        .iter()
        .for_each(|problem| refuse(problem, None, ledger));
    false
}

/// Leaves out a quoted value unless its key cannot hold a password.
fn described(Problem { key, found, .. }: &Problem) -> String {
    let is_public = [".name", ".node", ".address", ".method"]
        .iter()
        .any(|end| key.ends_with(end));
    match is_public || !found.contains('"') {
        true => format!("{key}: found {found}"),
        false => format!("{key} cannot have this value"),
    }
}

/// Refuses the line that has the invalid value, or else the line that the table comes from.
fn refuse(problem: &Problem, table: Option<LineId>, ledger: &mut Ledger) {
    let value = problem.found.split('"').nth(1).unwrap_or(&problem.found);
    let message = format!("{} would be invalid: {}", problem.file, described(problem));
    let at = ledger.find_word(value, table).or(table);
    // The problem follows from a refusal that is already reported.
    if at.is_some_and(|at| ledger.is_refused(at)) && at == table {
        return;
    }
    if let Some(head) = table.and_then(|at| ledger.outline.section_of(at)) {
        ledger.outline.mark_refused(head);
    }
    ledger.refuse_input(at, message, problem.remedy.as_str());
}

/// The index of the first `[[key]]` header beyond the limit, if the limit counts such tables.
fn first_excess(lines: &[&str], key: &str) -> Option<usize> {
    let header = format!("[[{key}]]");
    (0..lines.len())
        .filter(|n| lines[*n] == header)
        .nth(tables_max(key)?)
}

/// The input line that the table around an output line comes from.
fn origin(lines: &[&str], index: usize, ledger: &Ledger) -> Option<LineId> {
    let before = lines.get(..=index)?;
    let value = |header: usize, key: &str| {
        let mut own = lines[header + 1..]
            .iter()
            .take_while(|l| !l.starts_with('['));
        let text = own.find_map(|line| line.strip_prefix(key)?.strip_prefix(" = "))?;
        Some(text.trim_matches('"').to_owned())
    };
    let inner = before.iter().rposition(|l| l.starts_with('['))?;
    let outer = before
        .iter()
        .rposition(|l| l.starts_with('[') && !l.contains('.'))?;
    let name = value(outer, "name")?;
    let of_backend = |name| ledger.origin_of(&OutputTable::Backend(name));
    match lines[outer] {
        "[[virtual_ip]]" => ledger.find_word(&value(outer, "address")?, None),
        // A group has the name of its first frontend.
        "[[frontend]]" | "[[group]]" => ledger
            .origin_of(&OutputTable::Frontend(name))
            .or_else(|| of_backend(value(outer, "backend")?)),
        "[[backend]]" if lines[inner] == "[[backend.server]]" => {
            let server = OutputTable::Server {
                backend: name.clone(),
                name: value(inner, "name")?,
            };
            ledger.origin_of(&server).or_else(|| of_backend(name))
        }
        "[[backend]]" => of_backend(name),
        _ => None,
    }
}
