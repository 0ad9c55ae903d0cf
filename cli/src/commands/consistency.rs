//! `consistency`: compares the nodes' copies of files and command output.

use ha_core::base::text::printable_lines;
use ha_proto::control::{SameCopy, SameStatus};
use std::collections::BTreeMap;

use super::Context;
use super::stale::warn_if_no_quorum;
use crate::args::ConsistencyCommand;
use crate::exit::{Exit, Failure};
use crate::paint::Tint;
use crate::table::{Cell, Table};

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

/// Lists the lines found only in `old` (-) and only in `new` (+).
fn line_diff(old: &[u8], new: &[u8]) -> String {
    let (old, new) = (escaped(old), escaped(new));
    let mut more: BTreeMap<&str, i64> = BTreeMap::new();
    old.lines()
        .for_each(|line| *more.entry(line).or_default() -= 1);
    new.lines()
        .for_each(|line| *more.entry(line).or_default() += 1);
    let mut text = String::new();
    for (lines, sign) in [(&old, -1), (&new, 1)] {
        for line in lines.lines() {
            if let Some(left) = more.get_mut(line).filter(|n| n.signum() == sign) {
                *left -= sign;
                let mark = if sign < 0 { '-' } else { '+' };
                text += &format!("{mark}{line}\n");
            }
        }
    }
    if text.is_empty() {
        let same = old.bytes().zip(new.bytes()).take_while(|(a, b)| a == b);
        let (at, sizes) = (same.count() + 1, (old.len(), new.len()));
        text = format!(
            "(same lines, but different order, line endings or binary data; first difference at byte {at}, sizes {} and {})\n",
            sizes.0, sizes.1
        );
    }
    text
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
        let text = "== a: matches the majority\n== b, compared with a\n-x\n-z\n+q\n== c: matches the majority\n";
        assert_eq!(differences(&copies), text);
        assert!(line_diff(b"a\nb\n", b"b\na\n").starts_with("(same lines, but"));
        assert_eq!(
            line_diff(b"B\xfcro\n", b"B\xf6ro\n"),
            "-B\\xfcro\n+B\\xf6ro\n"
        );
        assert_eq!(line_diff(b"", b"\x1b[2J\n"), "+\\u{1b}[2J\n");
        assert_eq!(most_common(&copies[..2]), None, "a tie");
        assert!(differences(&copies[..2]).starts_with("no copy is in the majority"));
    }
}
