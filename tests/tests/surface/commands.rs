//! Collects commands, flags, defaults, allowed values and environment variables from the help.
//! A second name counts only if the help shows it, as it does for a `visible_alias`.

use crate::{Items, run};

pub fn collect() -> Items {
    let mut items = Items::new();
    for program in ["ha-agent", "ha-cli"] {
        visit(&[program], &mut items);
        // The help hides this command, but packagers use it.
        visit(&[program, "manual"], &mut items);
    }
    items
}

/// The help of a program or command, with all its subcommands.
pub fn help(path: &[&str]) -> String {
    let words = match path {
        ["ha-cli"] => vec!["help", "--all"],
        _ => [&path[1..], &["-h"]].concat(),
    };
    run(path[0], &words).ok().unwrap()
}

fn visit(path: &[&str], items: &mut Items) {
    let help = help(path);
    // Join descriptions that start or continue on a line of their own.
    let help = help.replace("\n          ", "  ");
    let prefix = format!("cli {}", path.join(" "));
    items.insert(prefix.clone());
    let (mut section, mut position) = ("", 0);
    for line in help.lines() {
        let Some(line) = line.strip_prefix("  ").map(str::trim) else {
            section = line;
            continue;
        };
        let (head, description) = line.split_once("  ").unwrap_or((line, ""));
        let names = head
            .split([' ', ',', '['])
            .chain(annotation(description, "alias"))
            .chain(annotation(description, "aliases"));
        match section {
            // `ha-cli help --all` groups its commands under headings such as "Security commands:".
            _ if section == "Commands:" || section.ends_with(" commands:") => {
                for name in names.filter(|name| *name != "help") {
                    visit(&[path, &[name]].concat(), items);
                }
            }
            "Options:" => {
                for flag in names.filter(|name| name.starts_with('-')) {
                    // Global flags are recorded once, at the top level.
                    if !(path.len() > 1 && GLOBAL.contains(&flag)) {
                        argument(format!("{prefix} {flag}"), description, items);
                    }
                }
            }
            "Arguments:" => {
                position += 1;
                argument(format!("{prefix} <{position}>"), description, items);
            }
            _ => {}
        }
    }
}

const GLOBAL: [&str; 6] = [
    "-h",
    "--help",
    "--address",
    "--context",
    "--output",
    "--timeout",
];

fn argument(item: String, description: &str, items: &mut Items) {
    for label in ["default", "possible values", "env"] {
        for value in annotation(description, label) {
            items.insert(format!("{item} {label}: {value}"));
        }
    }
    items.insert(item);
}

/// The values of `[label: a, b]`. Prose such as `[default: the best]` gives none.
fn annotation<'a>(description: &'a str, label: &str) -> Vec<&'a str> {
    let list = description
        .rsplit_once(&format!("[{label}: "))
        .and_then(|(_, rest)| rest.split_once(']'));
    let values: Vec<_> = list.iter().flat_map(|(list, _)| list.split(", ")).collect();
    if values.iter().any(|value| value.contains(' ')) {
        Vec::new()
    } else {
        values
    }
}
