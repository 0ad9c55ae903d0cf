//! The tables of commands, from the help of both programs.

use ha_test_support::generated::{assert_current, table};

use crate::commands::help;

#[test]
fn the_reference_describes_every_command() {
    let blocks = ["ha-cli", "ha-agent"].map(|program| {
        let groups = groups(&[program]).into_iter();
        let tables =
            groups.map(|(heading, rows)| table([&heading, "Subcommands", "Purpose"], &rows));
        (program, tables.collect::<Vec<_>>().join("\n"))
    });
    assert_current("docs/cli.md", "commands", &blocks);
}

/// Each heading in a command's help, with a row for each command under it.
fn groups(path: &[&str]) -> Vec<(String, Vec<[String; 3]>)> {
    let help = help(path);
    let sections = help.split("\n\n").filter_map(|text| text.split_once(":\n"));
    sections
        .filter(|(heading, _)| *heading == "Commands" || heading.ends_with(" commands"))
        .map(|(heading, list)| {
            let lines = list
                .lines()
                .map(str::trim)
                .filter(|line| !line.starts_with("help "));
            (
                heading.to_owned(),
                lines.map(|line| row(path, line)).collect(),
            )
        })
        .collect()
}

/// A command with the names of its subcommands, and its description.
fn row(parent: &[&str], line: &str) -> [String; 3] {
    let (name, description) = line
        .split_once("  ")
        .filter(|(_, description)| !description.trim().starts_with('['))
        .unwrap_or_else(|| panic!("`{} {line}` has no description", parent.join(" ")));
    let children = groups(&[parent, &[name]].concat())
        .into_iter()
        .flat_map(|(_, rows)| rows);
    let children: Vec<_> = children.map(|[name, ..]| name).collect();
    [
        format!("`{name}`"),
        children.join(", "),
        description.trim().to_owned(),
    ]
}
