//! Finds the pages of the manual, gives each a URL, and writes the tables of the library.
//!
//! A file is named by its path in the repository, with forward slashes on every platform.

mod render;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// The pages outside `docs` that the index lists.
const PROJECT_PAGES: [&str; 3] = ["ARCHITECTURE.md", "CONTRIBUTING.md", "SECURITY.md"];
/// The URLs that an earlier release served, each with the section that now has its subject.
const MOVED: &[(&str, &str)] = &[
    (
        "/help/tasks/take-out-a-server",
        "docs/tasks/patch.md#take-one-server-out-of-service",
    ),
    (
        "/help/tasks/rebalance",
        "docs/tasks/patch.md#rebalance-the-devices",
    ),
    (
        "/help/tasks/schedule-maintenance",
        "docs/tasks/patch-unattended.md#schedule-a-maintenance-window",
    ),
    (
        "/help/advanced/rolling-restart",
        "docs/reference/maintenance.md#rolling-restart",
    ),
    (
        "/help/reference/rebalancing",
        "docs/reference/maintenance.md#rebalancing",
    ),
    (
        "/help/advanced/automation",
        "docs/advanced/actions.md#where-the-settings-are",
    ),
    (
        "/help/advanced/two-sites",
        "docs/advanced/routed-vip.md#two-sites-on-one-vlan",
    ),
    (
        "/help/concepts/timing",
        "docs/tasks/change-the-timing.md#how-fast-a-failover-is",
    ),
    (
        "/help/reference/tested-on-windows",
        "docs/dev/tested-on-windows.md#what-has-run-on-windows",
    ),
    (
        "/help/reference/self-test-checks",
        "docs/advanced/self-test.md#checks-of-the-self-test",
    ),
    (
        "/help/reference/import",
        "docs/advanced/import.md#unsupported-features",
    ),
    (
        "/help/reference/native-mode",
        "docs/advanced/native-mode.md#the-fence-of-native-mode",
    ),
    (
        "/help/reference/direct-connections",
        "docs/advanced/direct-mode.md#balancing-in-direct-mode",
    ),
    (
        "/help/reference/managed-files",
        "docs/advanced/hooks.md#formats-of-managed-files",
    ),
    (
        "/help/advanced/certificate-authorities",
        "docs/advanced/security.md#certificate-authorities",
    ),
    (
        "/help/advanced/change-the-windows-mode",
        "docs/advanced/native-mode.md#change-between-packet-mode-and-native-mode",
    ),
    (
        "/help/advanced/export",
        "docs/advanced/import.md#export-to-haproxy",
    ),
    (
        "/help/advanced/secrets",
        "docs/advanced/security.md#secrets",
    ),
    (
        "/help/advanced/snapshots-and-clones",
        "docs/advanced/virtual-machines.md#reverting-a-snapshot",
    ),
    (
        "/help/advanced/unattended-setup",
        "docs/advanced/setup.md#unattended-setup",
    ),
    (
        "/help/applications/management-servers",
        "docs/applications/dispatcher-suite.md#paragons-management-servers",
    ),
    (
        "/help/applications/smb-names",
        "docs/applications/windows-print.md#make-smb-accept-the-vips-name",
    ),
    (
        "/help/applications/smb-queues",
        "docs/applications/windows-print.md#smb-print-queues",
    ),
    (
        "/help/reference/domain-sign-ins",
        "docs/tasks/active-directory.md#if-a-sign-in-is-refused",
    ),
    (
        "/help/reference/packet-mode-limits",
        "docs/advanced/packet-mode.md#limits-of-packet-mode",
    ),
    (
        "/help/reference/setup",
        "docs/advanced/setup.md#what-setup-changes",
    ),
    (
        "/help/tasks/web-access",
        "docs/tasks/sign-in.md#allow-access-to-the-web-ui",
    ),
    (
        "/help/reference/balancing",
        "docs/concepts/balancing.md#how-load-balancing-works",
    ),
    (
        "/help/advanced/clients-behind-nat",
        "docs/concepts/balancing.md#clients-behind-nat",
    ),
    (
        "/help/tasks/change-the-quorum-policy",
        "docs/concepts/quorum.md#change-the-quorum-policy",
    ),
    (
        "/help/reference/warm-up",
        "docs/reference/health-checks.md#warm-up",
    ),
    (
        "/help/tasks/change-a-health-check",
        "docs/tasks/change-services.md#change-a-health-check",
    ),
    (
        "/help/tasks/pin-a-printer",
        "docs/tasks/find-a-printer.md#pin-a-printer-to-a-server",
    ),
    (
        "/help/advanced/transparent-source",
        "docs/advanced/client-addresses.md#transparent-source-address",
    ),
    (
        "/help/advanced/receive-only-servers",
        "docs/advanced/direct-mode.md#prepare-a-receive-only-server",
    ),
    (
        "/help/advanced/routed-trigger",
        "docs/advanced/routed-frr.md#route-the-vip-with-a-script",
    ),
    (
        "/help/outages/agent-does-not-start",
        "docs/outages/agent-log.md#the-agent-does-not-start",
    ),
    (
        "/help/reference/configuration-changes",
        "docs/reference/configuration.md#what-the-nodes-check",
    ),
    (
        "/help/reference/termination-codes",
        "docs/advanced/session-log.md#termination-codes",
    ),
    (
        "/help/advanced/vip-actions",
        "docs/advanced/triggers.md#vip-actions",
    ),
    (
        "/help/advanced/linux-permissions",
        "docs/advanced/actions.md#permissions-on-linux",
    ),
    (
        "/help/tasks/microsoft-365-alerts",
        "docs/tasks/email-alerts.md#microsoft-365",
    ),
    (
        "/help/tasks/outage-report",
        "docs/tasks/see-what-happened.md#the-monthly-availability-report",
    ),
    (
        "/help/reference/failover-reports",
        "docs/reference/availability.md#failover-reports",
    ),
    (
        "/help/tasks/check-the-status",
        "docs/reference/states.md#check-the-status-in-the-web-ui",
    ),
    ("/help/reference/drills", "docs/tasks/drill.md#the-report"),
    (
        "/help/advanced/runtime-socket",
        "docs/reference/http-api.md#haproxy-runtime-socket",
    ),
];
const PICTURE_TYPES: [(&str, &str); 3] = [
    (".png", "image/png"),
    (".gif", "image/gif"),
    (".svg", "image/svg+xml"),
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let package = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?);
    let root = package.ancestors().nth(2).ok_or("found no workspace")?;
    let mut files = BTreeSet::new();
    for source in PROJECT_PAGES.into_iter().chain(["docs"]) {
        // Cargo scans a directory, so it also notices a new page.
        println!("cargo:rerun-if-changed=../../{source}");
        collect(root, source.to_owned(), &mut files)?;
    }
    let mut pages = String::new();
    let mut pictures = BTreeMap::new();
    for page in files.iter().filter(|file| file.ends_with(".md")) {
        let markdown = fs::read_to_string(root.join(page)).map_err(|e| format!("{page}: {e}"))?;
        // Git on Windows may have converted the line ends.
        let markdown = markdown.replace("\r\n", "\n");
        let (html, text) = render::page(&markdown, &mut |link| {
            if link.starts_with('#') || link.contains(':') {
                return Some(link.to_owned());
            }
            let (path, anchor) = link.split_at(link.find('#').unwrap_or(link.len()));
            let file = files.get(&resolve(page, path))?;
            if !file.ends_with(".md") {
                let (_, kind) = PICTURE_TYPES.iter().find(|(end, _)| file.ends_with(end))?;
                pictures.insert(file, *kind);
            }
            Some(url(file) + anchor)
        });
        pages += &format!("({:?}, {html:?}, {text:?}),\n", url(page));
    }
    for (old_url, section) in MOVED {
        let (page, anchor) = section
            .split_once('#')
            .ok_or("a moved page needs an anchor")?;
        let link = format!(
            "<a href=\"{}#{anchor}\">Continue to its new place.</a>",
            url(page)
        );
        let html = format!("<h1>This page has moved</h1><p>{link}</p>");
        pages += &format!("({old_url:?}, {html:?}, \"\"),\n");
    }
    let mut rows = String::new();
    for (file, kind) in pictures {
        // The debug format escapes the backslashes of a Windows path.
        let path = root.join(file).display().to_string();
        rows += &format!("({:?}, {kind:?}, include_bytes!({path:?})),\n", url(file));
    }
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("pages.rs"), format!("&[{pages}]"))?;
    fs::write(out.join("pictures.rs"), format!("&[{rows}]"))?;
    Ok(())
}

/// Adds a file, or all files below a directory.
fn collect(root: &Path, path: String, files: &mut BTreeSet<String>) -> io::Result<()> {
    if !root.join(&path).is_dir() {
        files.insert(path);
        return Ok(());
    }
    for entry in fs::read_dir(root.join(&path))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        // Editors keep hidden files beside a page.
        if !name.starts_with('.') {
            collect(root, format!("{path}/{name}"), files)?;
        }
    }
    Ok(())
}

/// The file to which a relative link on `page` leads.
fn resolve(page: &str, link: &str) -> String {
    let mut parts = Vec::from_iter(page.split('/'));
    parts.pop();
    for part in link.split('/') {
        if part == ".." {
            parts.pop();
        } else if part != "." {
            parts.push(part);
        }
    }
    parts.join("/")
}

fn url(file: &str) -> String {
    let name = file.trim_end_matches(".md");
    match name.strip_prefix("docs/") {
        Some("README") => "/help".to_owned(),
        Some(name) => format!("/help/{name}"),
        None => format!("/help/dev/{name}"),
    }
}
