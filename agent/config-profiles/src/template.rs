//! The template language of profiles and labels.
//!
//! | line | meaning |
//! |---|---|
//! | `#! ...` | a header line, which is left out of the output |
//! | `... ## NOTE` | the source of a value, which is left out too: users see the output in the web UI |
//! | `#if WORD` ... `#end` | kept only if WORD applies |
//! | `#each node` ... `#end` | one backend server for each node, or one for a label |
//!
//! Blocks do not nest. `{name}` stands for the value of a setting, and `{name.first}` for the
//! first TCP port in a list of ports.

use crate::{Setting, SettingKind, ports};

pub(crate) const HEADER_PREFIX: &str = "#!";
pub(crate) const EACH: &str = "#each node";
pub(crate) const END: &str = "#end";
const IF: &str = "#if ";
const SOURCE_NOTE: &str = "## ";

/// How the blocks under [`EACH`] select their nodes.
pub(crate) enum Servers<'a> {
    Nodes(Vec<&'a str>),
    Label(&'a str),
}

/// The lines of a template that apply under some conditions.
pub(crate) struct Template(Vec<&'static str>);

impl Template {
    pub(crate) fn new(text: &'static str, conditions: &[&str]) -> Template {
        let mut kept = Vec::new();
        let mut lines = text.lines().filter_map(without_source_note);
        while let Some(line) = lines.next() {
            let Some(word) = line.strip_prefix(IF) else {
                kept.push(line);
                continue;
            };
            let block = lines.by_ref().take_while(|line| *line != END);
            kept.extend(block.filter(|_| conditions.contains(&word)));
        }
        Template(kept)
    }

    pub(crate) fn header(&self) -> impl Iterator<Item = &'static str> {
        let lines = self.0.iter().copied();
        lines.filter_map(|line| line.strip_prefix(HEADER_PREFIX).map(str::trim))
    }

    pub(crate) fn settings(&self) -> Vec<Setting> {
        self.header().filter_map(Setting::parse).collect()
    }

    /// The names of the tables with this header. Each table of a template begins with its name.
    pub(crate) fn names_of(&self, header: &str) -> Vec<&'static str> {
        let tables = self.0.windows(2).filter(|pair| pair[0].starts_with(header));
        tables
            .filter_map(|pair| pair[1].split('"').nth(1))
            .collect()
    }

    /// Generates the text. Only the placeholders of this template's own settings are replaced.
    pub(crate) fn render(&self, values: &[(Setting, String)], servers: &Servers) -> String {
        let mut written = String::new();
        let mut lines = self.0.iter().filter(|l| !l.starts_with(HEADER_PREFIX));
        while let Some(line) = lines.next() {
            if *line != EACH {
                written += &format!("{line}\n");
                continue;
            }
            let block = lines.by_ref().take_while(|line| **line != END);
            let block: String = block.map(|line| format!("{line}\n")).collect();
            match servers {
                Servers::Nodes(nodes) => {
                    for (node, number) in nodes.iter().zip(1_usize..) {
                        let server = block.replace("{node}", node);
                        written += &server.replace("{number}", &number.to_string());
                    }
                }
                Servers::Label(label) => {
                    let selector = format!("label = \"{label}\"");
                    let server = block.replace("node = \"{node}\"", &selector);
                    written += &server.replace("-{number}", "");
                }
            }
        }
        let own = self.settings();
        for (setting, value) in values.iter().filter(|(s, _)| own.contains(s)) {
            let name = setting.name;
            written = match ports::parse(value).filter(|_| setting.kind == SettingKind::Ports) {
                Some(ports) => written
                    .replace(&format!("{{{name}}}"), &ports.listeners)
                    .replace(&format!("{{{name}.first}}"), &ports.first_tcp.to_string()),
                None => written.replace(&format!("{{{name}}}"), value),
            };
        }
        written
    }
}

/// Returns `None` for a line that has nothing but a source note.
fn without_source_note(line: &str) -> Option<&str> {
    match line.split_once(SOURCE_NOTE) {
        Some(("", _)) => None,
        Some((before, _)) => Some(before.trim_end()),
        None => Some(line),
    }
}
