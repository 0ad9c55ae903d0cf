//! A simulated Spooler Controller: `spooler-controller FILE`.
//!
//! It listens on port 5555 and, at startup, connects to each Management Server in FILE
//! (`spoc.conf`) and verifies its GUID. It writes the GUIDs to `.known` and its process ID to
//! `.pid`, next to FILE.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

const HEADING: &str = "Connections to CML server nodes";
const WITHIN: Duration = Duration::from_secs(2);

fn main() {
    let file: PathBuf = std::env::args_os()
        .nth(1)
        .expect("usage: spooler-controller FILE")
        .into();
    let beside = |what: &str| file.with_extension(what);
    std::fs::write(beside("pid"), std::process::id().to_string()).expect("a file for its number");
    let text = std::fs::read_to_string(&file).expect("spoc.conf");
    let listener = TcpListener::bind("0.0.0.0:5555").expect("a free port");
    let mut connections = Vec::new();
    let mut known = Vec::new();
    for server in servers(&text).values() {
        let [guid, port, ip] =
            ["GUID", "PORT", "IP"].map(|key| server.get(key).map_or("", String::as_str));
        if let Some(connection) = connect(guid, &format!("{ip}:{port}")) {
            connections.push(connection);
            known.push(guid.to_owned());
        }
    }
    known.sort();
    let new = beside("new");
    std::fs::write(&new, known.join("\n")).expect("a file for whom it knows");
    std::fs::rename(&new, beside("known")).expect("in its place");
    for device in listener.incoming() {
        drop(device);
    }
}

/// In order of their numbers. The first has no number.
fn servers(text: &str) -> BTreeMap<u32, BTreeMap<String, String>> {
    let mut found: BTreeMap<u32, BTreeMap<String, String>> = BTreeMap::new();
    let section = text
        .lines()
        .skip_while(|line| !line.contains(HEADING))
        .skip(1);
    for line in section {
        let Some((key, value)) = line
            .trim()
            .strip_prefix("server")
            .and_then(|l| l.split_once('='))
        else {
            continue;
        };
        let name = key.trim_end_matches(|c: char| c.is_ascii_digit());
        let number = key[name.len()..].parse().unwrap_or(1);
        found
            .entry(number)
            .or_default()
            .insert(name.to_owned(), value.trim().to_owned());
    }
    found
}

/// Keeps the connection if the peer has the expected GUID.
fn connect(guid: &str, to: &str) -> Option<TcpStream> {
    let stream = TcpStream::connect_timeout(&to.parse().ok()?, WITHIN).ok()?;
    stream.set_read_timeout(Some(WITHIN)).ok()?;
    let mut output = String::new();
    BufReader::new(&stream).read_line(&mut output).ok()?;
    (output.trim() == guid).then_some(stream)
}
