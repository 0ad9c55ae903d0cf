//! Renders the stored results between the markers of the manual's pages.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{Plan, Result, Samples, Setup, figure};

pub const PAGES: [&str; 2] = ["README.md", "docs/dev/performance.md"];
const BEGIN: &str = "<!-- bench:";
const END: &str = "<!-- /bench -->";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Block {
    head: Option<String>,
    text: String,
    #[serde(default)]
    rows: Vec<Vec<String>>,
}

/// Fails if a figure has fewer samples than its section has rounds.
pub fn render(page: &str, plan: &Plan, samples: &Samples) -> Result<String> {
    replace_between(page, BEGIN, END, |old| {
        let name = old.split(' ').next().unwrap_or_default();
        let new = match (name, plan.block.get(name)) {
            ("setup", _) => setups(samples),
            ("commands", _) => commands(plan, samples),
            (_, Some(block)) => replace_between(&block.template(), "{", "}", |text| {
                render_figure(text, plan, samples)
            })?,
            (_, None) => return Err(format!("the plan has no block {name}").into()),
        };
        Ok(format!("{BEGIN}{name} -->{new}{END}"))
    })
}

fn replace_between(
    text: &str,
    begin: &str,
    end: &str,
    replace: impl Fn(&str) -> Result<String>,
) -> Result<String> {
    let mut parts = text.split(begin);
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let unclosed = || format!("{begin}{part:.30} lacks its {end}");
        let (inside, after) = part.split_once(end).ok_or_else(unclosed)?;
        result += &(replace(inside)? + after);
    }
    Ok(result)
}

fn render_figure(text: &str, plan: &Plan, samples: &Samples) -> Result<String> {
    let is_known = |(name, _): &(&str, &str)| plan.section.iter().any(|s| s.name == *name);
    let parts = text.split_once(": ").filter(is_known);
    let (section, expression) = parts.ok_or_else(|| format!("{{{text}}} names no section"))?;
    let Some(measured) = samples.get(section) else {
        return Ok("not measured".to_owned());
    };
    let found = figure::samples(&measured.outputs, expression)?;
    let (count, rounds) = (found.len(), measured.rounds);
    if count < rounds {
        return Err(format!("{{{text}}} has {count} samples for {rounds} rounds").into());
    }
    Ok(figure::summary(found))
}

impl Block {
    fn template(&self) -> String {
        let row = |words: &Vec<String>| {
            let insert =
                |text: String, (n, word): (u8, &String)| text.replace(&format!("${n}"), word);
            (1..).zip(words).fold(self.text.clone(), insert)
        };
        match &self.head {
            Some(head) => table(head, self.rows.iter().map(row)),
            None => self.text.clone(),
        }
    }
}

fn table(head: &str, rows: impl Iterator<Item = String>) -> String {
    let rule = vec!["---"; head.split('|').count()].join("|");
    let rows = String::from_iter(rows.map(|row| row + "\n"));
    format!("\n\n{head}\n{rule}\n{rows}\n")
}

/// One row for each setup, because a section can be repeated alone.
fn setups(samples: &Samples) -> String {
    let mut groups = BTreeMap::<&Setup, Vec<&str>>::new();
    for (name, measured) in samples {
        groups.entry(&measured.setup).or_default().push(name);
    }
    let rows = groups.iter().map(|(setup, names)| {
        let names = if groups.len() == 1 {
            "all"
        } else {
            &names.join(", ")
        };
        [
            names,
            &setup.agent,
            &setup.peers,
            &setup.benchmarks,
            &setup.machine,
        ]
        .join(" | ")
    });
    table(
        "sections | agent | compared with | clients and servers | machine",
        rows,
    )
}

fn commands(plan: &Plan, samples: &Samples) -> String {
    let rows = plan.section.iter().filter_map(|section| {
        let (name, measured) = (&section.name, samples.get(&section.name)?);
        let commands = measured.commands.join("`<br>`");
        let runs = if section.repeats { measured.rounds } else { 1 };
        Some(format!("`{name}` | {runs} | `{commands}`"))
    });
    table("section | runs | commands", rows)
}
