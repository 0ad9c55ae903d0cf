//! `import`: reads haproxy.cfg and keepalived.conf, and reports their conversion by `ha-import`.

mod report;
mod rerun;
mod site;

use std::io;
use std::path::{Path, PathBuf};

use ha_core::base::units::count;
use ha_import::{Finding, ImportRequest, InputFile, SectionName, Selection, SelectionError};
use ha_os::text::ReadError;
use serde::Serialize;

use super::Context;
use super::input::{self, unreadable};
use crate::args::ImportArgs;
use crate::exit::{Exit, Failure};
use site::Site;

/// The JSON output. `cluster` is `null` if the import is refused.
#[derive(Serialize)]
struct Document<'a> {
    cluster: Option<&'a str>,
    lines: ha_import::LineCounts,
    findings: &'a [Finding],
    /// Lines for the `agent.toml` of each node.
    agent: &'a [String],
    /// Commands to run once the cluster is up.
    #[serde(rename = "orders")]
    commands: &'a [String],
    warnings: &'a [String],
    left_out: &'a [SectionName],
    /// The command that imports the sections that can be converted, if there are any.
    rerun: Option<&'a str>,
    /// The profile of the application that the frontends serve.
    profile: Option<&'a str>,
    /// What `--profile` changes, or would change.
    profile_changes: &'a [String],
    on_quorum_loss: Option<&'a str>,
    /// The command that creates a cluster from the result.
    setup: Option<&'a str>,
}

/// Converts local files without contacting an agent.
pub(super) fn run(ctx: &Context, args: &ImportArgs) -> Result<Exit, Failure> {
    let haproxy = texts(&args.haproxy)?;
    let keepalived = texts(&args.keepalived)?;
    let (haproxy, keepalived) = (files(&haproxy), files(&keepalived));
    let request = ImportRequest {
        haproxy: &haproxy,
        keepalived: &keepalived,
        virtual_ips: &args.virtual_ip,
        nodes: &args.node,
        variable: &|name| std::env::var(name).ok(),
    };
    let selection = Selection {
        only: args.only.clone(),
        skip: args.skip.clone(),
    };
    let imported = ha_import::import_selected(&request, &selection).map_err(wrong_selection)?;
    let lost = imported.count.refused;
    let is_accepted = imported.is_valid && (lost == 0 || args.partial);
    let file = ctx.out.path().filter(|_| !ctx.out.is_json());
    let site = is_accepted.then(|| Site::new(&imported.cluster, args.profile.as_deref(), file));
    let site = site.transpose()?;
    let site = site.as_ref();
    let cluster = site.map(|site| site.cluster.as_str());
    let rerun = if is_accepted || imported.exceeds_limit {
        None
    } else {
        ha_import::sections_to_skip(&request, &selection).map(|names| rerun::with("--skip", &names))
    };
    if ctx.out.is_json() {
        ctx.out.json(&Document {
            cluster,
            lines: imported.count,
            findings: &imported.findings,
            agent: &imported.agent,
            commands: &imported.commands,
            warnings: &imported.warnings,
            left_out: &imported.left_out,
            rerun: rerun.as_deref(),
            profile: site
                .and_then(|site| site.profile)
                .map(|profile| profile.name),
            profile_changes: site.map_or(&[], |site| &site.changes),
            on_quorum_loss: site.map(|site| site.on_quorum_loss.word()),
            setup: site.map(|site| site.setup.as_str()),
        })?;
    } else {
        report::print(&imported, args.node.is_empty());
        if let Some(site) = site {
            report::print_next_steps(site);
            ctx.out.document(&site.cluster)?;
        }
    }
    if cluster.is_some() {
        return Ok(Exit::Done);
    }
    let lines = count(lost as u64, "line");
    let message = format!("{lines} cannot be converted, so no cluster.toml was printed");
    let mut remedy = "fix the lines listed above".to_owned();
    if imported.is_valid && imported.count.taken > 0 {
        remedy += ", or use --partial to convert the rest";
    }
    if let Some(command) = rerun {
        remedy += &format!(
            "\n  to import only the sections that convert completely, run:\n    {command}"
        );
    }
    Err(Failure::new(Exit::Invalid, message).remedy(remedy))
}

fn wrong_selection(error: SelectionError) -> Failure {
    let remedy = match &error {
        SelectionError::Unknown { .. } => "correct the name after --only or --skip".to_owned(),
        SelectionError::InUse { user, .. } => format!("keep it, or add --skip {user}"),
        SelectionError::Empty => "select a frontend; its backends follow it".to_owned(),
    };
    Failure::new(Exit::Usage, error.to_string()).remedy(remedy)
}

/// Returns each file's name and text. A directory expands to its *.cfg files, as in HAProxy.
fn texts(paths: &[PathBuf]) -> Result<Vec<(String, String)>, Failure> {
    let mut found = Vec::new();
    for path in paths {
        if !path.is_dir() {
            found.push((path.display().to_string(), text(path)?));
            continue;
        }
        let listed = std::fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let listed = listed.map_err(|why| unreadable(path, why.into()))?;
        let mut files: Vec<PathBuf> = listed.into_iter().map(|entry| entry.path()).collect();
        files.retain(|file| file.extension().is_some_and(|e| e == "cfg"));
        files.sort();
        for file in files {
            found.push((file.display().to_string(), text(&file)?));
        }
    }
    Ok(found)
}

/// Decodes lossily, because comments may be in any encoding.
fn text(path: &Path) -> Result<String, Failure> {
    let bytes = input::read(path)?;
    // The file would read as one line, which a leading comment hides entirely.
    if bytes.trim_ascii_end().contains(&b'\r') && !bytes.contains(&b'\n') {
        let why = ReadError::Content {
            line: 1,
            found: "a carriage return without a line feed".to_owned(),
            remedy: "save the file with LF or CRLF line endings",
        };
        return Err(unreadable(path, why));
    }
    let is_damaged = |line: &[u8]| {
        let before_comment = line.split(|b| b"#!".contains(b)).next();
        str::from_utf8(before_comment.unwrap_or_default()).is_err()
    };
    if let Some(at) = bytes.split(|b| *b == b'\n').position(is_damaged) {
        let (name, line) = (input::name(path), at + 1);
        eprintln!(
            "warning: {name}:{line}: characters that are not UTF-8, probably in a Windows code page, were replaced: save the file as UTF-8 and import it again"
        );
    }
    let saved = String::from_utf8_lossy(&bytes);
    let plain = without_colours(&saved);
    if plain.len() < saved.len() {
        let name = input::name(path);
        eprintln!("warning: {name}: the file has a terminal's colour codes, which were ignored");
    }
    Ok(plain)
}

/// Removes the colour codes that a terminal's log or `grep --color=always` leaves in a copy.
fn without_colours(text: &str) -> String {
    const START: &str = "\x1b[";
    let mut pieces = text.split(START);
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let command = piece.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';');
        match command.strip_prefix(['m', 'K']) {
            Some(rest) => plain.push_str(rest),
            None => plain.extend([START, piece]),
        }
    }
    plain
}

fn files(texts: &[(String, String)]) -> Vec<InputFile<'_>> {
    texts
        .iter()
        .map(|(name, text)| InputFile { name, text })
        .collect()
}
