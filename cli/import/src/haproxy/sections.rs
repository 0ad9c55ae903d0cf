//! Splits haproxy.cfg into sections and resolves inheritance from `defaults`.

use super::words::{Outcome, Statement, invalid};
use crate::findings::{Ledger, LineId, MAIL};
use crate::outline::Role;
use std::collections::BTreeMap;

/// Maximum inherited lines and sections in total. A file can chain many `defaults` sections.
const INHERITED_MAX: usize = 500_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SectionKind {
    Global,
    Defaults,
    Frontend,
    Backend,
    Listen,
}

/// The lines of one section, without its header.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layer<'a> {
    pub at: LineId,
    pub kind: SectionKind,
    pub name: &'a str,
    pub lines: &'a [Statement],
}

#[derive(Debug)]
pub(super) struct Section<'a> {
    /// The `defaults` sections, the most distant first. Later lines override earlier ones.
    pub inherited: Vec<Layer<'a>>,
    pub own: Layer<'a>,
    /// The address in `listen NAME ADDRESS`, which HAProxy accepted until 1.5.
    pub address: Option<&'a str>,
}

const LOGS: &str = "each node writes its own logs";
const CERTIFICATES: &str = "certificates belong on the servers";

/// Sections that are not needed, with the reason.
const UNNEEDED: &[(&str, &str)] = &[
    ("acme", CERTIFICATES),
    ("cache", "responses are not cached"),
    ("crt-store", CERTIFICATES),
    ("http-errors", "the agent uses its own short error pages"),
    ("log-profile", LOGS),
    ("mailers", MAIL),
    (
        "peers",
        "sticky sessions are always replicated to every node",
    ),
    (
        "resolvers",
        "server names are resolved every 5 s with the system resolver",
    ),
    ("ring", LOGS),
    ("traces", "configures HAProxy's debug traces"),
    ("userlist", "HTTP authentication is left to the servers"),
];

/// The keywords of those sections. Any other may be the mistyped header of a proxy.
const UNNEEDED_KEYWORDS: &str = "accepted_payload_size account-key backing-file bind bits challenge contact crt-base curves default-bind default-server description directory disabled enabled errorfile format group hold key-base keytype load log log-tag mailer map max-age max-object-size max-secondary-entries maxlen nameserver on parse-resolv-conf peer process-vary resolution_pool_size resolve_retries server shards size table timeout total-max-size trace user";

/// Sections that are not supported, with the finding and the remedy.
const UNSUPPORTED: &[(&str, &str, &str)] = &[
    (
        "program",
        "starting other programs is not supported",
        "start the program with systemd, and remove the section",
    ),
    (
        "log-forward",
        "log forwarding is not supported",
        "use a syslog server, and remove the section",
    ),
    (
        "fcgi-app",
        "FastCGI is not supported",
        "put a web server in front of the application, and remove the section",
    ),
];

/// Whether the keyword starts a section.
pub(super) fn begins(word: &str) -> bool {
    section_kind(word).is_some()
        || UNNEEDED.iter().any(|(other, _)| *other == word)
        || UNSUPPORTED.iter().any(|(other, ..)| *other == word)
}

fn section_kind(word: &str) -> Option<SectionKind> {
    Some(match word {
        "global" => SectionKind::Global,
        "defaults" => SectionKind::Defaults,
        "frontend" => SectionKind::Frontend,
        "backend" => SectionKind::Backend,
        "listen" => SectionKind::Listen,
        _ => return None,
    })
}

/// Splits files into sections. A section ends at the end of its file.
pub(super) fn sections<'a>(files: &'a [Vec<Statement>], ledger: &mut Ledger) -> Vec<Section<'a>> {
    let mut found = Vec::new();
    let mut defaults = Defaults::default();
    for file in files {
        let mut chunks = file.chunk_by(|_, next| !begins(next.keyword())).peekable();
        while let Some(lines) = chunks.next() {
            let (head, own) = (&lines[0], &lines[1..]);
            // The range includes the lines that the preprocessor refused.
            let last = chunks.peek().map_or_else(
                || ledger.end_of_file(head.at),
                |next| LineId(next[0].at.0 - 1),
            );
            if let Some((role, name)) = role(head.keyword()).zip(head.section_name()) {
                ledger
                    .outline
                    .add(head.keyword(), name, role, (head.at, last));
            }
            if let Some(kind) = section_kind(head.keyword()) {
                found.extend(section(kind, head, own, &mut defaults, ledger));
            } else if begins(head.keyword()) {
                other_section(head, own, ledger);
            } else {
                for line in lines {
                    let message = "the line is outside any section";
                    ledger.refuse(line.at, message, "move it into a section");
                }
            }
        }
    }
    found
}

/// The role of a section that can be selected.
fn role(keyword: &str) -> Option<Role> {
    match section_kind(keyword) {
        Some(SectionKind::Frontend | SectionKind::Listen) => Some(Role::Service),
        Some(SectionKind::Backend) => Some(Role::Part),
        _ => UNSUPPORTED
            .iter()
            .any(|(other, ..)| *other == keyword)
            .then_some(Role::Part),
    }
}

fn other_section(head: &Statement, own: &[Statement], ledger: &mut Ledger) {
    own.iter().for_each(|line| ledger.part_of(line.at, head.at));
    let word = head.keyword();
    if let Some((_, message, remedy)) = UNSUPPORTED.iter().find(|(other, ..)| *other == word) {
        ledger.refuse(head.at, *message, *remedy);
    } else if let Some((_, why)) = UNNEEDED.iter().find(|(other, _)| *other == word) {
        ledger.inert(head.at, why);
        let is_known =
            |line: &&Statement| UNNEEDED_KEYWORDS.split(' ').any(|k| k == line.keyword());
        for line in own.iter().filter(|line| !is_known(line)) {
            let message = format!("this keyword is not valid in a `{word}` section");
            ledger.refuse(line.at, message, "correct it, or move it to its section");
        }
    }
}

#[derive(Default)]
struct Defaults<'a> {
    /// Each `defaults` section, after those that it inherits from.
    all: Vec<Vec<Layer<'a>>>,
    /// `None` if several sections have the name.
    named: BTreeMap<&'a str, Option<usize>>,
    inherited: usize,
}

impl<'a> Defaults<'a> {
    /// What a section inherits: the named `defaults`, or else the latest one.
    fn of(&mut self, own: &Layer<'a>, from: Option<&str>, ledger: &mut Ledger) -> Vec<Layer<'a>> {
        let found = match from {
            None if matches!(own.kind, SectionKind::Defaults | SectionKind::Global) => None,
            None => self.all.len().checked_sub(1),
            Some(name) => {
                let found = self.named.get(name).copied().flatten();
                if found.is_none() {
                    let message =
                        format!("`defaults {name}` is not defined exactly once before this line");
                    ledger.refuse(own.at, message, "define it earlier, or correct the name");
                }
                found
            }
        };
        let layers = found.map_or(&[][..], |n| self.all[n].as_slice());
        self.inherited += layers.iter().map(|l| l.lines.len() + 1).sum::<usize>();
        if self.inherited > INHERITED_MAX {
            let message = format!("the sections inherit more than {INHERITED_MAX} lines in total");
            ledger.refuse(own.at, message, "split the file");
            return Vec::new();
        }
        layers.to_vec()
    }
}

fn section<'a>(
    kind: SectionKind,
    head: &'a Statement,
    lines: &'a [Statement],
    defaults: &mut Defaults<'a>,
    ledger: &mut Ledger,
) -> Option<Section<'a>> {
    let (mut name, mut from, mut address) = ("", None, None);
    let verdict = head.read(|words| {
        words.eat(head.keyword());
        match kind {
            SectionKind::Global => return Ok(Outcome::Converted),
            SectionKind::Defaults if words.starts_with("from") => {}
            _ => name = words.optional().unwrap_or_default(),
        }
        if name.is_empty() && kind != SectionKind::Defaults {
            return invalid("the section has no name", "add a name");
        }
        if words.eat("from") {
            from = Some(words.value("from")?);
        } else if matches!(kind, SectionKind::Frontend | SectionKind::Listen) {
            address = words.optional();
        }
        Ok(Outcome::Converted)
    });
    verdict.record(ledger);
    if name.is_empty() && !matches!(kind, SectionKind::Global | SectionKind::Defaults) {
        lines
            .iter()
            .for_each(|line| ledger.part_of(line.at, head.at));
        return None;
    }
    let own = Layer {
        at: head.at,
        kind,
        name,
        lines,
    };
    let inherited = defaults.of(&own, from, ledger);
    if kind == SectionKind::Defaults {
        if !name.is_empty() {
            let entry = defaults.named.entry(name);
            entry
                .and_modify(|n| *n = None)
                .or_insert(Some(defaults.all.len()));
        }
        defaults.all.push([&inherited[..], &[own]].concat());
        // These lines are evaluated in the sections that inherit them.
        lines.iter().for_each(|line| ledger.idle(line.at));
    }
    Some(Section {
        inherited,
        own,
        address,
    })
}
