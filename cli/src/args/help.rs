//! The layout of `--help`: the common commands, all commands by task, and examples.

use clap::CommandFactory as _;

use super::Cli;
use crate::fold::{fold_line, fold_under_column};

/// The commands of `ha-cli --help`, which must fit 24 lines of 80 columns.
const COMMON: &[&str] = &[
    "status",
    "ui",
    "drain",
    "patch",
    "return",
    "whereis",
    "rebalance",
    "events",
    "outages",
    "notify",
    "member",
    "backup",
];

/// Every visible command, in display order. clap has no headings for subcommands.
const GROUPS: &[(&str, &[&str])] = &[
    (
        "Everyday",
        &["status", "ui", "drain", "patch", "return", "whereis"],
    ),
    (
        "Troubleshooting",
        &[
            "events",
            "failovers",
            "outages",
            "explain",
            "connectivity",
            "consistency",
            "support-bundle",
        ],
    ),
    (
        "Maintenance",
        &[
            "rebalance",
            "maintenance",
            "ready",
            "move-leader",
            "drill",
            "drills",
            "rolling-restart",
            "override",
            "weight",
            "activate",
        ],
    ),
    (
        "Client",
        &[
            "sessions",
            "history",
            "clear-sticky",
            "pin",
            "unpin",
            "endpoints",
        ],
    ),
    (
        "Configuration",
        &[
            "service", "port", "server", "check", "config", "diff", "apply", "rollback", "profile",
            "import", "export",
        ],
    ),
    (
        "Alerting and automation",
        &["notify", "run", "run-rolling", "actions", "hooks"],
    ),
    (
        "Cluster",
        &["member", "token", "backup", "serve-alone", "recover"],
    ),
    ("Security", &["user", "secret", "ca", "audit"]),
    ("Other", &["demo", "completions", "version"]),
];

/// Builds the "Examples" section of a command's help from command lines.
macro_rules! examples {
    ($($line:literal),+ $(,)?) => {
        concat!("Examples:" $(, "\n  ", $line)+)
    };
}
pub(super) use examples;

/// Gives each subcommand that has no examples of its own those of its parent that run it.
fn pass_on_examples(mut parent: clap::Command) -> clap::Command {
    let help = parent.get_after_help().map(ToString::to_string);
    let (help, name) = (help.unwrap_or_default(), parent.get_name().to_owned());
    for child in parent.get_subcommands_mut() {
        let path = ["ha-cli", &name, child.get_name()];
        let runs_child = |line: &&str| line.split_whitespace().take(path.len()).eq(path);
        let lines: Vec<&str> = help.lines().filter(runs_child).collect();
        if child.get_after_help().is_none() && !lines.is_empty() {
            *child = std::mem::take(child).after_help(format!("Examples:\n{}", lines.join("\n")));
        }
    }
    parent
}

/// The commands with their examples, as the man pages show them.
pub fn with_examples() -> clap::Command {
    Cli::command().mut_subcommands(pass_on_examples)
}

/// The command-line parser, whose top-level help has only the common commands. Without a `width`,
/// the help keeps whole lines.
pub fn command(width: Option<usize>) -> clap::Command {
    let cli = with_examples().term_width(width.unwrap_or(0));
    let cli = cli.mut_subcommands(|child| keep_examples_whole(child, width));
    let list = command_list(&cli, &[("Common", COMMON)], width);
    cli.help_template(format!("{{usage-heading}} {{usage}}\n{list}{{after-help}}"))
        .after_help(
            "`ha-cli help COMMAND` shows a command's options and examples.\n\
         `ha-cli help --all` lists all commands, the global options and the exit codes.",
        )
}

/// Moves the text after the options into the template, where clap does not fold it. A folded
/// example would run without its tail when it is pasted.
fn keep_examples_whole(command: clap::Command, width: Option<usize>) -> clap::Command {
    let command = command.mut_subcommands(|child| keep_examples_whole(child, width));
    let Some((text, width)) = command.get_after_help().map(ToString::to_string).zip(width) else {
        return command;
    };
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n{all-args}".to_owned();
    for section in text.split("\n\n") {
        template += "\n\n";
        if section.starts_with("Examples:") {
            template += section;
        } else {
            template += &fold_under_column(section, width);
        }
    }
    command.help_template(template)
}

/// The parser whose help is the output of `help --all`.
pub fn with_full_help(width: Option<usize>) -> clap::Command {
    let cli = with_examples().term_width(width.unwrap_or(0));
    let header = *cli.get_styles().get_header();
    let list = command_list(&cli, GROUPS, width);
    cli.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n{list}\n\n\
         {header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}

/// The commands of each group under its title. clap does not fold the text of a template.
fn command_list(cli: &clap::Command, groups: &[(&str, &[&str])], width: Option<usize>) -> String {
    let header = cli.get_styles().get_header();
    let literal = cli.get_styles().get_literal();
    let all = groups.iter().flat_map(|(_, names)| names.iter());
    let longest = all.map(|name| name.len()).max().unwrap_or(0);
    let indent = " ".repeat(longest + 4);
    let mut lines = Vec::new();
    for (title, names) in groups {
        lines.push(format!("\n{header}{title} commands:{header:#}"));
        for command in names.iter().filter_map(|name| cli.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            let mut line = format!("  {literal}{name:longest$}{literal:#}  {about}");
            let aliases: Vec<&str> = command.get_visible_aliases().collect();
            if !aliases.is_empty() {
                line += &format!(" [alias: {}]", aliases.join(", "));
            }
            lines.push(fold_line(&line, width.unwrap_or(usize::MAX), &indent));
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn global_options_follow_those_of_the_command() {
        let help = |words: &[&str]| {
            command(None)
                .try_get_matches_from(words)
                .unwrap_err()
                .to_string()
        };
        let drain = help(&["ha-cli", "drain", "--help"]);
        let (own, global) = drain.split_once("Global options:").unwrap();
        assert!(
            own.contains("--deadline") && !own.contains("--timeout"),
            "{drain}"
        );
        assert!(global.contains("--timeout"), "{drain}");
    }

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let cli = Cli::command();
        let visible = cli.get_subcommands().filter(|c| !c.is_hide_set());
        let mut visible: Vec<&str> = visible.map(clap::Command::get_name).collect();
        let grouped = GROUPS.iter().flat_map(|(_, names)| names.iter().copied());
        let mut grouped: Vec<&str> = grouped.collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    fn the_list_of_commands_names_their_aliases() {
        let help = with_full_help(None).render_help().to_string();
        let row = help.lines().find(|l| l.starts_with("  move-leader "));
        assert!(
            row.is_some_and(|row| row.ends_with("[alias: move-vip]")),
            "{help}"
        );
    }

    #[test]
    fn the_words_of_the_web_ui_are_commands() {
        let parse = |line: &str| format!("{:?}", Cli::try_parse_from(words(line)).unwrap());
        for (word, command) in [
            ("node list", "member list"),
            ("alert list", "notify list"),
            ("template list", "profile list"),
            ("move-vip", "move-leader"),
            ("availability", "outages"),
            ("services list", "service list"),
        ] {
            let [word, command] = [word, command].map(|line| parse(&format!("ha-cli {line}")));
            assert_eq!(word, command);
        }
    }

    #[test]
    fn every_command_that_changes_something_has_an_example() {
        const READERS: &str = "list show status history preview diff verify failovers drills \
            connectivity endpoints export version manual";
        let (mut commands, mut missing) = (vec![(String::new(), with_examples())], Vec::new());
        while let Some((parents, command)) = commands.pop() {
            let (name, help) = (command.get_name(), command.get_after_help());
            let path = format!("{parents} {name}");
            let has_example = help.is_some_and(|help| help.to_string().contains(&path));
            let reads = READERS.split_whitespace().any(|reader| reader == name);
            if !has_example && !reads && !command.has_subcommands() {
                missing.push(path.clone());
            }
            commands.extend(command.get_subcommands().map(|c| (path.clone(), c.clone())));
        }
        assert_eq!(missing, Vec::<String>::new());
    }

    #[test]
    fn every_example_parses() {
        let (mut commands, mut count) = (vec![Cli::command()], 0);
        while let Some(command) = commands.pop() {
            let help = command.get_after_help().cloned().unwrap_or_default();
            let help = help.to_string();
            for line in help.lines().filter(|line| line.starts_with("  ha-cli ")) {
                let parsed = Cli::try_parse_from(words(line));
                assert!(parsed.is_ok(), "{line}: {parsed:?}");
                count += 1;
            }
            commands.extend(command.get_subcommands().cloned());
        }
        assert!(count >= 30, "only {count} examples found");
    }

    /// Splits a command line as a shell would, up to a redirection or pipe. Quotes do not nest.
    fn words(line: &str) -> Vec<&str> {
        let line = line.split_once(" > ").map_or(line, |(command, _)| command);
        let line = line.split_once(" | ").map_or(line, |(command, _)| command);
        let parts = line.split(['"', '\'']).enumerate();
        parts
            .flat_map(|(index, part)| match index % 2 {
                0 => part.split_whitespace().collect(),
                _ => vec![part],
            })
            .collect()
    }
}
