//! `consistency`: compares the nodes' copies of files and command output.

use ha_core::base::text::printable_lines;
use ha_proto::control::{SameCopy, SameStatus};
use similar::TextDiff;
use std::collections::BTreeMap;
use std::time::Duration;

use super::Context;
use super::stale::warn_if_no_quorum;
use crate::args::ConsistencyCommand;
use crate::exit::{Exit, Failure};
use crate::paint::Tint;
use crate::table::{Cell, Table};

/// After this time, a diff is completed coarsely.
const DIFF_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn run(
    ctx: &mut Context,
    command: Option<ConsistencyCommand>,
) -> Result<Exit, Failure> {
    let Some(ConsistencyCommand::Diff { name }) = command else {
        let status = ctx.cluster.status().await?;
        let exit = warn_if_no_quorum(ctx, &status)?;
        if ctx.out.is_json() {
            ctx.out.json(&status.sames)?;
        } else {
            let none = "no consistency checks: add a [[consistency_check]] to cluster.toml";
            ctx.out.table(&table(&status.sames), none)?;
        }
        return Ok(exit);
    };
    let copies = ctx.cluster.copies(name).await?.copies;
    if ctx.out.is_json() {
        let plain: Vec<_> = copies.iter().map(|c| {
            serde_json::json!({ "node": c.node, "digest": c.digest, "trouble": c.trouble, "content": String::from_utf8_lossy(&c.content) })
        }).collect();
        ctx.out.json(&plain)?;
    } else {
        ctx.out.text(&printable_lines(&differences(&copies)))?;
    }
    Ok(Exit::Done)
}

fn table(checks: &[SameStatus]) -> Table {
    let mut table = Table::new(&["NAME", "SOURCE", "NODE", "DIGEST"]);
    for same in checks {
        let most = most_common(&same.copies);
        if same.copies.is_empty() {
            let state = format!("no node has the label {}", same.label);
            let (name, copy) = (same.name.as_str().into(), same.copy.as_str().into());
            table.row([name, copy, Cell::default(), Cell::tinted(state, Tint::Bad)]);
        }
        for copy in &same.copies {
            let (state, tint) = match (copy.heard, copy.trouble.as_str()) {
                (false, _) => ("no data".to_owned(), Tint::Held),
                (_, "") if Some(copy.digest.as_str()) == most => (copy.digest.clone(), Tint::Good),
                (_, "") if most.is_none() => (copy.digest.clone(), Tint::Held),
                (_, "") => (format!("{} (differs)", copy.digest), Tint::Bad),
                (_, problem) => (problem.to_owned(), Tint::Bad),
            };
            table.row([
                same.name.as_str().into(),
                same.copy.as_str().into(),
                copy.node.as_str().into(),
                Cell::tinted(state, tint),
            ]);
        }
    }
    table
}

/// The most common digest, or `None` on a tie.
fn most_common(copies: &[SameCopy]) -> Option<&str> {
    let mut count: BTreeMap<&str, usize> = BTreeMap::new();
    let there = copies.iter().filter(|c| !c.digest.is_empty());
    there.for_each(|copy| *count.entry(&copy.digest).or_default() += 1);
    let most = count.values().copied().max()?;
    let mut with_most = count.into_iter().filter(|(_, n)| *n == most);
    let (digest, _) = with_most.next()?;
    with_most.next().is_none().then_some(digest)
}

/// Compares each copy with the most common one, or on a tie with the first.
fn differences(copies: &[SameCopy]) -> String {
    let most = most_common(copies);
    let mut there = copies.iter().filter(|c| c.trouble.is_empty());
    let reference = there.clone().find(|c| Some(c.digest.as_str()) == most);
    let reference = reference.or_else(|| there.next());
    let mut text = String::new();
    if most.is_none() && reference.is_some() {
        text += "no copy is in the majority: check which one is correct\n";
    }
    for copy in copies {
        let node = &copy.node;
        text += &match reference {
            Some(reference) if copy.trouble.is_empty() && copy.digest != reference.digest => {
                let lines = line_diff(&reference.content, &copy.content);
                format!("== {node}, compared with {}\n{lines}", reference.node)
            }
            Some(_) if copy.trouble.is_empty() && most.is_some() => {
                format!("== {node}: matches the majority\n")
            }
            Some(reference) if copy.trouble.is_empty() && copy.node != reference.node => {
                format!("== {node}: matches {}\n", reference.node)
            }
            _ if copy.trouble.is_empty() => format!("== {node}\n"),
            _ => format!("== {node}: {}\n", copy.trouble),
        };
    }
    text
}

/// Escapes control characters and invalid UTF-8.
fn escaped(content: &[u8]) -> String {
    let mut text = String::new();
    for part in content.utf8_chunks() {
        text += &printable_lines(part.valid());
        part.invalid()
            .iter()
            .for_each(|byte| text += &format!("\\x{byte:02x}"));
    }
    text
}

/// A unified diff without context.
fn line_diff(old: &[u8], new: &[u8]) -> String {
    let diff = TextDiff::configure()
        .timeout(DIFF_TIMEOUT)
        .diff_lines(escaped(old), escaped(new));
    diff.unified_diff().context_radius(0).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(node: &str, content: &str) -> SameCopy {
        SameCopy {
            node: node.to_owned(),
            heard: true,
            digest: content.len().to_string(),
            content: content.as_bytes().to_vec(),
            ..SameCopy::default()
        }
    }

    #[test]
    fn differing_copies_are_compared_with_the_majority() {
        let copies = [
            copy("a", "x\ny\ny\nz\n"),
            copy("b", "y\nq\ny\n"),
            copy("c", "x\ny\ny\nz\n"),
        ];
        assert_eq!(most_common(&copies), Some("8"));
        let text = "== a: matches the majority\n== b, compared with a\n@@ -1 +0,0 @@\n-x\n@@ -2,0 +2 @@\n+q\n@@ -4 +3,0 @@\n-z\n== c: matches the majority\n";
        assert_eq!(differences(&copies), text);
        assert!(line_diff(b"a\nb\n", b"b\na\n").contains("\n+"));
        assert!(line_diff(b"a\n", b"a").contains("No newline at end of file"));
        assert!(line_diff(b"a\n", b"a\r\n").ends_with("-a\n+a\\u{d}\n"));
        assert_eq!(
            line_diff(b"B\xfcro\n", b"B\xf6ro\n"),
            "@@ -1 +1 @@\n-B\\xfcro\n+B\\xf6ro\n"
        );
        assert_eq!(line_diff(b"", b"\x1b[2J\n"), "@@ -0,0 +1 @@\n+\\u{1b}[2J\n");
        assert_eq!(most_common(&copies[..2]), None, "a tie");
        assert!(differences(&copies[..2]).starts_with("no copy is in the majority"));
    }
}
