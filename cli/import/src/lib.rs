//! Converts haproxy.cfg and keepalived.conf to `cluster.toml`, and `cluster.toml` to haproxy.cfg.
//!
//! The crate does no I/O. Input is untrusted and its size is limited. Every line is converted,
//! reported as not needed, or refused with a remedy. The agent's own parser validates the result.
//!
//! Export writes settings that have no HAProxy equivalent as `#@` comments (annotations), and
//! import reads them, so a round trip loses nothing.

mod draft;
mod export;
mod findings;
mod haproxy;
mod keepalived;
mod marks;
mod names;
mod outline;
mod pattern;
mod position;
mod profile;
mod secrets;
mod validation;
mod value;
mod vips;

pub use export::{ActiveServer, Difference, ExportError, ExportResult, export};
pub use findings::{Finding, FindingLevel, LineCounts};
pub use outline::{SectionName, Selection, SelectionError};
pub use profile::{Adoption, AdoptionError, ProfileMatch};
pub use vips::VirtualIp;

use draft::ClusterDraft;
use findings::Ledger;
use ha_core::model::{BINDINGS_LIMIT, BINDINGS_MAX};
use haproxy::{Preprocessor, Variables};
use outline::SECTIONS_MAX;
use std::collections::BTreeMap;
use std::net::IpAddr;
use vips::VipTable;

/// Maximum bytes per file, about ten times the largest real configuration.
const TEXT_MAX: usize = 1 << 20;
/// Maximum refused lines, and sections left out, listed at the top of the output.
const COMMENTS_MAX: usize = 100;
/// Maximum imports in the search for sections to skip. One refusal can hide another.
const ATTEMPTS_MAX: usize = 8;

/// A file's text, and its name for use in findings.
#[derive(Clone, Copy, Debug)]
pub struct InputFile<'a> {
    pub name: &'a str,
    pub text: &'a str,
}

/// A host that runs, or will run, an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub name: String,
    pub address: IpAddr,
}

/// The files to import, and the facts that they do not contain.
#[derive(Clone, Copy)]
pub struct ImportRequest<'a> {
    /// Read in order as one configuration, like `haproxy -f A -f B`.
    pub haproxy: &'a [InputFile<'a>],
    pub keepalived: &'a [InputFile<'a>],
    /// The addresses to use for wildcard binds.
    pub virtual_ips: &'a [VirtualIp],
    /// Servers at these addresses run on nodes.
    pub nodes: &'a [Node],
    /// Looks up an environment variable.
    pub variable: &'a dyn Fn(&str) -> Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportResult {
    /// The `cluster.toml` with everything that could be converted.
    pub cluster: String,
    /// Whether `ha-agent check` accepts the result. If not, some line is refused.
    pub is_valid: bool,
    /// Whether the input is too large for one cluster, which [`sections_to_skip`] cannot remedy.
    pub exceeds_limit: bool,
    /// The sections that are not selected.
    pub left_out: Vec<SectionName>,
    /// Ordered by severity, the most severe last.
    pub findings: Vec<Finding>,
    pub count: LineCounts,
    /// Lines to add to each node's `agent.toml`.
    pub agent: Vec<String>,
    /// Commands to run once the cluster is up.
    pub commands: Vec<String>,
    /// What the user must complete before the result works.
    pub warnings: Vec<String>,
}

/// Converts HAProxy and keepalived configuration files.
pub fn import(request: &ImportRequest<'_>) -> ImportResult {
    convert(request, &mut Ledger::default()).0
}

/// Converts the selected sections, and those that they use.
///
/// # Errors
/// Fails if a name is unknown, a skipped section is in use, or nothing remains.
pub fn import_selected(
    request: &ImportRequest<'_>,
    selection: &Selection,
) -> Result<ImportResult, SelectionError> {
    let mut ledger = Ledger::new(selection.clone());
    let (result, _) = convert(request, &mut ledger);
    ledger.outline.check().map(|()| result)
}

/// Finds the names to add to `skip` so that the import refuses nothing and keeps a service.
pub fn sections_to_skip(request: &ImportRequest<'_>, selection: &Selection) -> Option<Vec<String>> {
    let mut tried = selection.clone();
    for _ in 0..ATTEMPTS_MAX {
        let mut ledger = Ledger::new(tried.clone());
        let (result, draft) = convert(request, &mut ledger);
        ledger.outline.check().ok()?;
        if result.count.refused == 0 {
            let is_useful = !draft.frontends.is_empty() || !ledger.outline.has_services();
            return is_useful.then(|| tried.skip.split_off(selection.skip.len()));
        }
        let obstacles = ledger.outline.obstacles();
        if obstacles.is_empty() {
            break;
        }
        tried.skip.extend(obstacles);
    }
    None
}

fn convert(request: &ImportRequest<'_>, ledger: &mut Ledger) -> (ImportResult, ClusterDraft) {
    let mut vips = VipTable::default();
    let draft = read(request, &mut vips, ledger);
    if let Some(at) = ledger.outline.first_excess() {
        let (mut refusal, at) = ledger.only(at);
        let message = format!("the input has more than {SECTIONS_MAX} sections");
        refusal.refuse(
            at,
            message,
            "split it, and import each part into its own cluster",
        );
        refusal.exceeds_limit = true;
        return (finish(ClusterDraft::default(), &vips, refusal), draft);
    }
    for (at, address) in std::mem::take(&mut ledger.left_out_addresses) {
        if vips.has(address) {
            let message = format!(
                "the instance is left out, but {address} is still a virtual IP of the cluster"
            );
            ledger.advise(
                at,
                message,
                "remove the address from keepalived, or also leave out the services that use it",
            );
        }
    }
    let mut result = finish(draft.clone(), &vips, ledger.clone());
    if validation::check_cluster(&result.cluster, ledger)
        & validation::check_actions(&result.agent, ledger)
    {
        result.is_valid = true;
    } else {
        result = finish(draft.clone(), &vips, ledger.clone());
    }
    (result, draft)
}

fn read(request: &ImportRequest<'_>, vips: &mut VipTable, ledger: &mut Ledger) -> ClusterDraft {
    let mut draft = ClusterDraft::default();
    for ip in request.virtual_ips {
        vips.declare(ip.clone());
    }
    let files = request.keepalived.iter().filter(|file| fits(file, ledger));
    let files: Vec<&InputFile<'_>> = files.collect();
    keepalived::read(&files, request, vips, &mut draft, ledger);
    let mut variables = Variables {
        environment: request.variable,
        changed: BTreeMap::new(),
    };
    let mut files = Vec::new();
    for file in request.haproxy {
        if fits(file, ledger) {
            files.push(Preprocessor::new(ledger, &mut variables).read(file.name, file.text));
        }
    }
    haproxy::assemble(&files, request.nodes, vips, &mut draft, ledger);
    draft.virtual_ips = vips.tables();
    export::apply_unset(&mut draft);
    draft
}

fn fits(file: &InputFile<'_>, ledger: &mut Ledger) -> bool {
    let fits = file.text.len() <= TEXT_MAX;
    if !fits {
        ledger.file(file.name);
        let at = ledger.line(1, &[]);
        let message = format!("the file is larger than {TEXT_MAX} bytes");
        ledger.refuse(at, message, "check that it is a configuration file");
    }
    fits
}

fn finish(mut draft: ClusterDraft, vips: &VipTable, ledger: Ledger) -> ImportResult {
    let left_out: Vec<SectionName> = ledger.outline.left_out().cloned().collect();
    let warnings = ledger.warnings.clone();
    let comments = warnings.iter().map(|text| format!("WARNING: {text}."));
    draft.comments.extend(comments);
    let exceeds_limit = ledger.exceeds_limit;
    let report = ledger.into_report();
    let refused = report
        .findings
        .iter()
        .filter(|f| f.level == FindingLevel::Refused);
    draft.comments.push(
        "Generated by `ha-cli import`. Review this file, then run `ha-cli apply`.".to_owned(),
    );
    for section in left_out.iter().take(COMMENTS_MAX) {
        draft.comments.push(format!("Left out: {section}"));
    }
    if report.count.refused > 0 {
        let text =
            "NOT CONVERTED: without these lines, features or access restrictions may be missing:";
        draft.comments.push(text.to_owned());
    }
    for finding in refused.take(COMMENTS_MAX) {
        let line = finding.lines.first().copied().unwrap_or_default();
        let text = format!("  {}:{line}: {}", finding.file, finding.text);
        draft.comments.push(text);
    }
    let bare = vips.without_prefix();
    if !bare.is_empty() {
        let bare: Vec<String> = bare.iter().map(ToString::to_string).collect();
        let text = format!(
            "Add the subnet's prefix length to {}, as in 10.0.0.100/24.",
            bare.join(", ")
        );
        draft.comments.push(text);
    }
    ImportResult {
        cluster: draft.to_string(),
        is_valid: false,
        exceeds_limit,
        left_out,
        findings: report.findings,
        count: report.count,
        agent: report.agent,
        commands: report.commands,
        warnings,
    }
}
