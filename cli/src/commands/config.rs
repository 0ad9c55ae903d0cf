//! `apply`, `diff`, `rollback` and `config`.

use std::path::Path;

use ha_core::base::units::{ago, count};
use ha_os::text;
use ha_proto::control::{ConfigProblem, ConfigVersion};

use super::stale::{note_if_stale, warn_if_stale};
use super::{Context, confirm, input};
use crate::client::Applied;
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::local_time;
use crate::paint::Tint;
use crate::table::Table;

/// Shows the changes, asks for confirmation and applies exactly those changes.
pub(super) async fn apply(
    ctx: &mut Context,
    file: &Path,
    yes: bool,
    expect: u64,
    force: bool,
) -> Result<Exit, Failure> {
    let (text, name) = read(file)?;
    if confirm::given(yes) {
        // Expect the current version, so that a delayed request cannot undo another user's change.
        let expect = match expect {
            0 => ctx.cluster.status().await?.config_version,
            expect => expect,
        };
        let applied = ctx.cluster.apply_file(text, name, expect, force).await?;
        return report(ctx, &applied);
    }
    if !confirm::is_interactive(ctx) {
        return Err(Failure::new(
            Exit::Usage,
            "confirmation required to apply the configuration",
        )
        .remedy("review the changes with `ha-cli diff FILE`, then use --yes"));
    }
    // Expect the current version, so that the changes shown are the changes applied.
    let expect = if expect == 0 {
        ctx.cluster.status().await?.config_version
    } else {
        expect
    };
    let planned = ctx
        .cluster
        .diff_file(text.clone(), name.clone(), expect)
        .await?;
    if !planned.reply.problems.is_empty() {
        return report(ctx, &planned);
    }
    // The cluster must learn that the file has adopted the edits.
    if planned.reply.changes.is_empty() {
        let applied = ctx.cluster.apply_file(text, name, expect, false).await?;
        return report(ctx, &applied);
    }
    print_changes(ctx, &planned)?;
    let undoes = !planned.reply.undone.is_empty();
    let question = if undoes {
        "Apply, and undo these edits?"
    } else {
        "Apply?"
    };
    confirm::require(ctx, false, question).await?;
    let applied = ctx.cluster.apply_file(text, name, expect, undoes).await?;
    report_result(ctx, &applied)
}

pub(super) async fn diff(ctx: &mut Context, file: &Path, exit_code: bool) -> Result<Exit, Failure> {
    let (text, name) = read(file)?;
    let planned = ctx.cluster.diff_file(text, name, 0).await?;
    let exit = report(ctx, &planned)?;
    if exit_code && !planned.reply.changes.is_empty() {
        return Ok(Exit::Drift);
    }
    Ok(exit)
}

/// Shows the changes, asks for confirmation and rolls back to exactly that version.
pub(super) async fn rollback(
    ctx: &mut Context,
    version: Option<u64>,
    yes: bool,
) -> Result<Exit, Failure> {
    if !confirm::is_interactive(ctx) {
        confirm::require(ctx, yes, "Roll back the configuration?").await?;
    }
    if confirm::given(yes) {
        let current = ctx.cluster.status().await?.config_version;
        let applied = ctx.cluster.rollback(version.unwrap_or(0), current).await;
        return report(ctx, &applied.map_err(with_history)?);
    }
    let mut versions: Vec<u64> = ctx
        .cluster
        .config_history(0)
        .await?
        .versions
        .iter()
        .map(|v| v.version)
        .collect();
    versions.sort_unstable_by_key(|v| std::cmp::Reverse(*v));
    let current = versions.first().copied().unwrap_or(0);
    let Some(wanted) = version.or(versions.get(1).copied()) else {
        return Err(Failure::new(
            Exit::Refused,
            "there is no earlier version of the configuration",
        ));
    };
    let kept = ctx.cluster.config_history(wanted).await;
    let kept = kept.map_err(with_history)?.versions;
    let Some(kept) = kept.into_iter().find(|v| v.version == wanted) else {
        return Err(missing(wanted));
    };
    let planned = ctx
        .cluster
        .diff_rollback(kept.text, format!("version {wanted}"), current)
        .await?;
    if planned.reply.changes.is_empty() {
        return report(ctx, &planned);
    }
    print_changes(ctx, &planned)?;
    let question = format!("Roll back from version {current} to {wanted}?");
    confirm::require(ctx, false, &question).await?;
    let applied = ctx.cluster.rollback(wanted, current).await;
    let applied = applied.map_err(with_history)?;
    report_result(ctx, &applied)
}

fn with_history(failure: Failure) -> Failure {
    match failure.exit {
        Exit::NotFound => {
            failure.remedy("run `ha-cli config history` to list the retained versions")
        }
        _ => failure,
    }
}

fn missing(version: u64) -> Failure {
    Failure::new(
        Exit::NotFound,
        format!("configuration version {version} not found"),
    )
    .remedy("run `ha-cli config history` to list the retained versions")
}

/// Lists the retained versions, newest first.
pub(super) async fn history(ctx: &mut Context) -> Result<Exit, Failure> {
    let mut history = ctx.cluster.config_history(0).await?;
    history
        .versions
        .sort_by_key(|v| std::cmp::Reverse(v.version));
    let exit = warn_if_stale(ctx, history.may_be_old.as_ref())?;
    if ctx.out.is_json() {
        return ctx.out.json(&history).map(|()| exit);
    }
    let now_ms = clock::unix_ms();
    let mut table = Table::new(&[">VERSION", "TIME", "AGE", "BY", "SUMMARY"]);
    for v in history.versions {
        table.row([
            v.version.into(),
            local_time::seconds(v.at_ms).into(),
            ago(v.at_ms, now_ms).into(),
            v.by.into(),
            v.summary.into(),
        ]);
    }
    ctx.out.table(
        &table,
        "no configuration yet: apply one with `ha-cli apply cluster.toml`",
    )?;
    Ok(exit)
}

/// Prints a version's original text, ready to edit and apply.
pub(super) async fn show(ctx: &mut Context, version: Option<u64>) -> Result<Exit, Failure> {
    let (wanted, exit) = match version {
        // A version is immutable, so it cannot be stale.
        Some(version) => (version, Exit::Done),
        None => {
            let history = ctx.cluster.config_history(0).await?;
            let newest = history.versions.iter().map(|v| v.version).max();
            (
                newest.unwrap_or(0),
                note_if_stale(history.may_be_old.as_ref()),
            )
        }
    };
    let found = stored(ctx, wanted).await?;
    if ctx.out.is_json() {
        ctx.out.json(&found)?;
    } else {
        let end = match &found.text {
            text if text.ends_with('\n') => "",
            text if text.contains("\r\n") => "\r\n",
            _ => "\n",
        };
        let mut mark = found.export_mark;
        if !mark.is_empty() {
            mark += if found.text.contains("\r\n") {
                "\r\n"
            } else {
                "\n"
            };
        }
        ctx.out.document(&format!("{mark}{}{end}", found.text))?;
    }
    Ok(exit)
}

/// Fetches a version with its text.
pub(super) async fn stored(ctx: &mut Context, version: u64) -> Result<ConfigVersion, Failure> {
    let mut versions = ctx
        .cluster
        .config_history(version)
        .await?
        .versions
        .into_iter();
    let found = versions.find(|v| v.version == version && !v.text.is_empty());
    found.ok_or_else(|| missing(version))
}

/// Prints the result of changes that have already been shown.
pub(super) fn report_result(ctx: &Context, applied: &Applied) -> Result<Exit, Failure> {
    if ctx.out.is_json() || !applied.reply.problems.is_empty() {
        return report(ctx, applied);
    }
    ctx.out
        .line(&format!("version {} is active", applied.reply.version))?;
    Ok(Exit::Done)
}

/// Prints the changed lines of a file, unless the output is JSON.
pub(super) fn print_lines(ctx: &Context, lines: &[(char, String)]) -> Result<(), Failure> {
    if ctx.out.is_json() {
        return Ok(());
    }
    for (sign, line) in lines {
        let line = format!("{sign} {line}");
        ctx.out
            .unfolded()
            .line(&ctx.out.painter.paint(&line, tint(&line)))?;
    }
    ctx.out.line("")
}

fn tint(change: &str) -> Tint {
    match change.chars().next() {
        Some('+') => Tint::Good,
        Some('-') => Tint::Bad,
        _ => Tint::Plain,
    }
}

/// Returns the file's text and its name for messages.
pub(super) fn read(file: &Path) -> Result<(String, String), Failure> {
    let text = text::utf8(input::read(file)?).map_err(|why| input::unreadable(file, why))?;
    Ok((text, input::name(file)))
}

/// Prints the changes or the errors.
pub(super) fn report(ctx: &Context, applied: &Applied) -> Result<Exit, Failure> {
    if ctx.out.is_json() {
        ctx.out.json(applied)?;
    } else if !applied.reply.problems.is_empty() {
        for problem in &applied.reply.problems {
            ctx.out.line(&problem_line(problem))?;
        }
    } else if applied.reply.changes.is_empty() {
        print_remarks(ctx, "warning", &applied.reply.warnings)?;
        ctx.out.line(&format!(
            "no changes from version {}",
            applied.reply.version
        ))?;
    } else {
        print_changes(ctx, applied)?;
        if applied.applied {
            ctx.out
                .line(&format!("version {} is active", applied.reply.version))?;
        }
    }
    if applied.reply.problems.is_empty() {
        return Ok(Exit::Done);
    }
    let problems = count(applied.reply.problems.len() as u64, "problem");
    Err(Failure::new(
        Exit::Invalid,
        format!("{problems} in the configuration; nothing was changed"),
    ))
}

/// Prints one change per line, additions in green and removals in red.
fn print_changes(ctx: &Context, applied: &Applied) -> Result<(), Failure> {
    for change in &applied.reply.changes {
        ctx.out.line(&format!(
            "  {}",
            ctx.out.painter.paint(change, tint(change))
        ))?;
    }
    print_remarks(ctx, "undoes an edit", &applied.reply.undone)?;
    print_remarks(ctx, "warning", &applied.reply.warnings)?;
    print_remarks(ctx, "note", &applied.reply.notes)
}

fn print_remarks(ctx: &Context, kind: &str, remarks: &[String]) -> Result<(), Failure> {
    for remark in remarks {
        let remark = format!("{kind}: {remark}");
        ctx.out.line(&ctx.out.painter.paint(&remark, Tint::Warn))?;
    }
    Ok(())
}

/// `file:line: key: found …; remedy`. Empty parts are omitted.
fn problem_line(problem: &ConfigProblem) -> String {
    let mut line = problem.file.clone();
    if problem.line != 0 {
        line.push_str(&format!(":{}", problem.line));
    }
    if !problem.key.is_empty() {
        line.push_str(&format!(": {}", problem.key));
    }
    if !problem.found.is_empty() {
        line.push_str(&format!(": found {}", problem.found));
    }
    if !problem.remedy.is_empty() {
        let mark = if problem.found.is_empty() { ":" } else { ";" };
        line.push_str(&format!("{mark} {}", problem.remedy));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_names_file_line_key_and_remedy() {
        let mut problem = ConfigProblem {
            file: "cluster.toml".into(),
            line: 12,
            key: "backend.app.check.fall".into(),
            found: "\"three\"".into(),
            remedy: "write a number from 1 to 100".into(),
        };
        let text = "cluster.toml:12: backend.app.check.fall: found \"three\"; write a number from 1 to 100";
        assert_eq!(problem_line(&problem), text);
        problem.line = 0;
        problem.found.clear();
        assert_eq!(
            problem_line(&problem),
            "cluster.toml: backend.app.check.fall: write a number from 1 to 100"
        );
    }
}
