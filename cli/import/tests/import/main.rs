//! Checks import and export against the agent's parser and against HAProxy, using `cli/import/fixtures`
//! and the examples in Debian's packages.

#![allow(clippy::unwrap_used, reason = "a panic fails the test that caused it")]

mod agreement;
mod checks;
mod exported;
mod fixtures;
mod keepalived;
mod keepalived_scripts;
mod misread;
mod mutated;
mod packaged;
mod passwords;
mod round_trip;
mod semantics;

use ha_config::parse_cluster;
use ha_core::model::ClusterConfig;
use ha_import::{Finding, FindingLevel, ImportRequest, ImportResult, InputFile, VirtualIp, import};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The name and text of each file in a directory, sorted by name.
fn files(directory: &Path) -> Vec<(String, String)> {
    let Ok(listed) = std::fs::read_dir(directory) else {
        return Vec::new();
    };
    let mut paths: Vec<PathBuf> = listed.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    let name = |path: &Path| path.file_name().unwrap().to_string_lossy().into_owned();
    let read = |path: PathBuf| {
        let bytes = std::fs::read(&path).unwrap();
        (name(&path), String::from_utf8_lossy(&bytes).into_owned())
    };
    paths
        .into_iter()
        .filter(|p| p.is_file())
        .map(read)
        .collect()
}

/// Imports with 10.0.0.100 as the address for wildcard binds.
fn imported(haproxy: &[InputFile<'_>], keepalived: &[InputFile<'_>]) -> ImportResult {
    import(&ImportRequest {
        haproxy,
        keepalived,
        virtual_ips: &[VirtualIp {
            name: "print".to_owned(),
            address: [10, 0, 0, 100].into(),
            prefix: Some(24),
        }],
        nodes: &[],
        variable: &|_| None,
    })
}

fn import_haproxy(name: &str, text: &str) -> ImportResult {
    imported(&[InputFile { name, text }], &[])
}

/// Parses an imported file as the agent does, and panics if it is invalid.
fn read(name: &str, cluster: &str) -> ClusterConfig {
    match parse_cluster("cluster.toml", cluster) {
        Ok(parsed) => parsed.config,
        Err(problems) => panic!("{name}: {problems}\n{cluster}"),
    }
}

fn refused(imported: &ImportResult) -> Vec<&Finding> {
    let all = imported.findings.iter();
    all.filter(|f| f.level == FindingLevel::Refused).collect()
}

/// Whether HAProxy is installed. CI requires it.
fn haproxy_is_installed() -> bool {
    ha_test_support::require_programs(&["haproxy"])
}

/// Asserts that `haproxy -c` accepts the text.
fn assert_haproxy_accepts(name: &str, text: &str) {
    let mut child = Command::new(ha_test_support::find_program("haproxy").unwrap())
        .args(["-c", "-f", "/dev/stdin"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(text.as_bytes())
        .unwrap();
    let ended = child.wait_with_output().unwrap();
    let output = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success(), "{name}: {output}\n{text}");
}
