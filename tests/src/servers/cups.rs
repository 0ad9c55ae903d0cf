//! Runs CUPS, and sends it queries and jobs over IPP.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::listens;
use crate::cluster::cached;
use crate::guard::find_program;
use crate::netns::Machine;
use crate::process::{Finished, Process};

pub const PORT: u16 = 631;
const QUEUE: &str = "held";
const PRINT_JOB: u16 = 0x0002;
const GET_PRINTERS: u16 = 0x4002;

/// The directory in which CUPS receives and keeps documents.
pub fn spool(machine: &Machine) -> PathBuf {
    machine.dir().join("cups/spool")
}

/// Starts CUPS with a stopped queue, so that accepted jobs stay in the [`spool`].
pub fn start_with_queue(machine: &Machine) -> Process {
    write_queue(machine, "file:///dev/null", "Stopped");
    start(machine)
}

/// CUPS's program for raw TCP printers, which `.ci/install-tools` has unpacked.
pub fn socket_backend() -> String {
    cached("cups/usr/lib/cups/backend-available/socket")
        .display()
        .to_string()
}

/// Starts CUPS with a queue that sends its jobs to a raw TCP port.
pub fn start_with_printer(machine: &Machine, printer: SocketAddr) -> Process {
    write_queue(machine, &format!("socket://{printer}"), "Idle");
    let programs = machine.dir().join("cups/bin");
    let at = programs.display();
    // With this mode, CUPS runs the backend as root, who can reach the test's directory.
    machine.sh(&format!(
        "install -D -m 700 -t {at}/backend {}",
        socket_backend()
    ));
    machine.sh(&format!(
        "install -D -t {at}/daemon /usr/lib/cups/daemon/cups-exec"
    ));
    start_with(machine, &format!("ServerBin {at}\n"))
}

/// The number of jobs that CUPS has logged as completed.
pub fn completed_jobs(machine: &Machine) -> usize {
    let log = fs::read_to_string(machine.dir().join("cups/log/error"));
    log.expect("the log of CUPS")
        .matches("Job completed")
        .count()
}

fn write_queue(machine: &Machine, device: &str, state: &str) {
    let root = machine.dir().join("cups/root");
    fs::create_dir_all(&root).expect("cups directory");
    let queue = format!(
        "<Printer {QUEUE}>\nDeviceURI {device}\nState {state}\nAccepting Yes\nShared Yes\n</Printer>\n"
    );
    fs::write(root.join("printers.conf"), queue).expect("printers.conf");
}

/// Begins to send a Print-Job request to the only queue.
pub fn print(client: &Machine, to: SocketAddr, document: &Path) -> Process {
    let uri = format!("ipp://{to}/printers/{QUEUE}");
    let attributes = [
        (0x45, "printer-uri", uri.as_str()),
        (0x49, "document-format", "application/vnd.cups-raw"),
    ];
    let mut bytes = ipp_request(PRINT_JOB, &attributes);
    bytes.extend(fs::read(document).expect("the document"));
    let request = client.dir().join("print-job.ipp");
    fs::write(&request, bytes).expect("request file");
    let url = uri.replacen("ipp", "http", 1);
    let data = format!("@{}", request.display());
    let header = "Content-Type: application/ipp";
    let args = ["-sS", "--fail", "-H", header, "--data-binary", &data, &url];
    client.spawn("print-job", "curl", &args)
}

pub fn start(machine: &Machine) -> Process {
    start_with(machine, "")
}

/// `more_files` are further lines for `cups-files.conf`.
fn start_with(machine: &Machine, more_files: &str) -> Process {
    let dir = machine.dir().join("cups");
    for name in ["root", "spool", "cache", "state", "log"] {
        fs::create_dir_all(dir.join(name)).expect("cups directory");
    }
    let at = dir.display();
    let files = format!(
        "SystemGroup root\nServerRoot {at}/root\nRequestRoot {at}/spool\nTempDir {at}/spool\nCacheDir {at}/cache\n\
         StateDir {at}/state\nAccessLog {at}/log/access\nErrorLog {at}/log/error\nPageLog {at}/log/page\n{more_files}"
    );
    let daemon = format!(
        "LogLevel info\nListen 0.0.0.0:{PORT}\nServerName {}\nServerAlias *\nBrowsing Off\nWebInterface Yes\n\
         DefaultEncryption Never\n<Location />\n  Order allow,deny\n  Allow all\n</Location>\n",
        machine.name
    );
    fs::write(dir.join("cups-files.conf"), files).expect("cups-files.conf");
    fs::write(dir.join("cupsd.conf"), daemon).expect("cupsd.conf");
    let program = find_program("cupsd").expect("cupsd is installed: the guard looked");
    let (config, paths) = (dir.join("cupsd.conf"), dir.join("cups-files.conf"));
    let args = [
        "-f",
        "-c",
        &config.to_string_lossy(),
        "-s",
        &paths.to_string_lossy(),
    ];
    listens(machine, machine.spawn("cupsd", program, &args), PORT)
}

/// Sends CUPS-Get-Printers. A working print service replies with an IPP status.
pub fn get_printers(client: &Machine, to: SocketAddr) -> Finished {
    let request = client.dir().join("get-printers.ipp");
    fs::write(&request, ipp_request(GET_PRINTERS, &[])).expect("request file");
    let (url, data) = (format!("http://{to}/"), format!("@{}", request.display()));
    let header = "Content-Type: application/ipp";
    let words = [
        "curl",
        "-sS",
        "--fail",
        "--max-time",
        "10",
        "-H",
        header,
        "--data-binary",
        &data,
        &url,
    ];
    client.run(&words, Duration::from_secs(15))
}

/// Panics unless this is an IPP reply to request 7.
pub fn assert_ipp_answer(answer: &Finished) {
    assert_eq!(answer.code, Some(0), "curl: {}", answer.stderr);
    let head = answer.stdout.get(..8).unwrap_or_default();
    assert_eq!(
        head.get(4..8),
        Some(&[0, 0, 0, 7][..]),
        "not an IPP answer to our request: {:?}",
        answer.text()
    );
}

/// Each attribute has a value tag, a name and a value.
fn ipp_request(operation: u16, attributes: &[(u8, &str, &str)]) -> Vec<u8> {
    // Version 2.0, the operation, request 7, then the two attributes that every request has.
    let [high, low] = operation.to_be_bytes();
    let mut bytes = vec![2, 0, high, low, 0, 0, 0, 7, 0x01];
    let required = [
        (0x47, "attributes-charset", "utf-8"),
        (0x48, "attributes-natural-language", "en"),
    ];
    for &(tag, name, value) in required.iter().chain(attributes) {
        bytes.push(tag);
        for text in [name, value] {
            bytes.extend((text.len() as u16).to_be_bytes());
            bytes.extend(text.as_bytes());
        }
    }
    bytes.push(0x03);
    bytes
}
