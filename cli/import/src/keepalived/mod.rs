//! Imports keepalived.conf: its virtual IPs with their scripts, and its LVS services.
//!
//! Every entry passes through [`line`], which refuses whatever a handler has not read. Scripts
//! become actions, which the report lists for `agent.toml`.

mod checker;
mod command;
mod definitions;
mod global;
mod line;
mod lvs;
mod notify;
mod outline;
mod parser;
mod passwords;
mod script;
mod track;
mod vrrp;
mod words;

use crate::draft::ClusterDraft;
use crate::findings::{Ledger, LineId};
use crate::names::NameAllocator;
use crate::vips::VipTable;
use crate::{ImportRequest, InputFile};
use line::{Handled, Ignored, Line, refusal};
use parser::Entry;
use std::collections::{BTreeMap, BTreeSet};

const PROCESS: &str =
    "configures the keepalived process (the agent uses agent.toml and its systemd unit)";
const IGNORED: &Ignored = &[(
    "instance namespace_with_ipsets use_pid_dir child_wait_time linkbeat_use_polling \
     linkbeat_interfaces garp_group",
    PROCESS,
)];

/// The state for importing all files, which share their definitions.
struct Importer<'a> {
    ledger: &'a mut Ledger,
    request: &'a ImportRequest<'a>,
    vips: &'a mut VipTable,
    draft: &'a mut ClusterDraft,
    /// The top-level entries by keyword and name. The first of several with one name counts.
    named: BTreeMap<(&'a str, &'a str), &'a Entry>,
    /// The definitions that another line has referred to, by keyword and name.
    used: BTreeSet<(&'a str, &'a str)>,
    global: global::Global<'a>,
    actions: script::Actions,
    vrrp: vrrp::State<'a>,
    backend_names: NameAllocator,
    /// The address of each real server and sorry server.
    servers: Vec<(LineId, std::net::IpAddr)>,
    /// How many more entries may be read by reference. It bounds the work for a hostile file.
    budget: usize,
}

/// Imports the virtual IPs and services of `files`.
pub(crate) fn read(
    files: &[&InputFile<'_>],
    request: &ImportRequest<'_>,
    vips: &mut VipTable,
    draft: &mut ClusterDraft,
    ledger: &mut Ledger,
) {
    let mut entries = Vec::new();
    for file in files {
        ledger.file(file.name);
        let (mut found, errors) = parser::read(file.text);
        for error in errors {
            let at = ledger.line(error.line, &[]);
            ledger.refuse(at, error.message, "fix the syntax");
        }
        register(&mut found, ledger, &mut BTreeMap::new());
        entries.extend(found);
    }
    let is_service = |entry: &Entry| ["vrrp_instance", "virtual_server"].contains(&entry.word(0));
    let is_empty =
        entries.is_empty() || (request.haproxy.is_empty() && !entries.iter().any(is_service));
    outline::retain_selected(&mut entries, ledger);
    if ledger.outline.first_excess().is_some() {
        return;
    }
    let named = entries.iter().rev().map(|e| ((e.word(0), e.word(1)), e));
    let mut importer = Importer {
        ledger,
        request,
        vips,
        draft,
        named: named.collect(),
        used: BTreeSet::new(),
        global: global::Global::default(),
        actions: script::Actions::default(),
        vrrp: vrrp::State::default(),
        backend_names: NameAllocator::default(),
        servers: Vec::new(),
        budget: 100_000,
    };
    // Each kind of block needs only the kinds before it. Definitions are read where they are used.
    let stage = |entry: &Entry| match entry.word(0) {
        "global_defs" => 0,
        "vrrp_sync_group" => 1,
        "vrrp_instance" => 2,
        "virtual_server" => 3,
        _ => 4,
    };
    let mut ordered: Vec<&Entry> = entries.iter().collect();
    ordered.sort_by_key(|entry| stage(entry));
    for entry in ordered {
        importer.each([entry], |importer, line| importer.top(line, entry));
    }
    importer.refuse_servers_on_vips();
    importer.write_actions();
    if is_empty && !files.is_empty() && !ledger.has_refusals() {
        let at = ledger.line(1, &[]);
        let message = "the configuration has no `vrrp_instance` or `virtual_server` to import";
        ledger.refuse(
            at,
            message,
            "check that this is the file that keepalived reads",
        );
    }
}

/// Gives each entry its line in the ledger. Several entries may share a line.
fn register(entries: &mut [Entry], ledger: &mut Ledger, lines: &mut BTreeMap<u32, LineId>) {
    for entry in entries {
        let at = lines
            .entry(entry.line)
            .or_insert_with(|| ledger.line(entry.line, &entry.words));
        entry.at = Some(*at);
        register(
            entry.block.as_deref_mut().unwrap_or_default(),
            ledger,
            lines,
        );
    }
}

impl<'a> Importer<'a> {
    fn top(&mut self, line: &mut Line<'a>, entry: &'a Entry) -> Handled {
        match line.keyword {
            "global_defs" => self.global_defs(line),
            "vrrp_sync_group" => self.sync_group(line),
            "vrrp_instance" => self.instance(line),
            "virtual_server" => self.service(line),
            "vrrp_script"
            | "vrrp_track_process"
            | "virtual_server_group"
            | "track_file"
            | "vrrp_track_file" => self.definition(line, entry),
            "static_ipaddress" | "static_routes" | "static_rules" | "track_group" => Err(refusal(
                "static addresses, routes and rules are not imported",
                "move this to the host's network configuration before you remove keepalived",
            )),
            "net_namespace" | "net_namespace_ipvs" => Err(refusal(
                "the agent does not enter a network namespace by itself",
                "set `NetworkNamespacePath=` in its systemd unit, and remove the line",
            )),
            "bfd_instance" | "interface_up_down_delays" | "SSL" => Err(refusal(
                "the agent has no equivalent for this block",
                "remove it if the service does not need it",
            )),
            word if word.starts_with("include") => Err(refusal(
                "included files are not read",
                "pass each one with another --keepalived FILE, and remove the line",
            )),
            _ => line.otherwise(IGNORED),
        }
    }

    /// Reports on a definition, after every line that can refer to it has been read.
    fn definition(&mut self, line: &mut Line<'a>, entry: &'a Entry) -> Handled {
        let key = (entry.word(0), entry.word(1));
        let first = self.named.get(&key).copied().unwrap_or(entry);
        if entry.children().iter().any(|e| e.word(0) == "init_file") {
            let remedy = "create the file by other means, and remove `init_file`";
            Err(refusal("the agent does not create this file", remedy))
        } else if !self.used.contains(&key) {
            line.no_effect("nothing refers to it, so keepalived does not use it")
        } else if std::ptr::eq(first, entry) {
            // `Importer::lookup` has returned the block to its reader.
            line.word()?;
            line.block();
            Ok(line::Outcome::Converted)
        } else if first.says_the_same_as(entry) {
            line.no_effect("it repeats an earlier definition")
        } else {
            let message = "an earlier definition has the same name";
            Err(refusal(message, "remove or rename one of them"))
        }
    }

    /// The first line of a definition.
    fn header(&self, keyword: &'a str, name: &'a str) -> Option<LineId> {
        self.named.get(&(keyword, name))?.at
    }

    /// Returns the block of a definition, which the caller must read.
    fn lookup(&mut self, keyword: &'a str, name: &'a str) -> Result<&'a [Entry], line::Refusal> {
        let Some(entry) = self.named.get(&(keyword, name)).copied() else {
            let message = format!("there is no `{keyword}` with the name {name}");
            return Err(refusal(message, "define it, or remove the line"));
        };
        self.used.insert((keyword, name));
        let left = self.budget.checked_sub(entry.children().len());
        let too_many = || refusal("the file has too many references", "split the file");
        self.budget = left.ok_or_else(too_many)?;
        Ok(entry.children())
    }
}
