//! Samba as an Active Directory domain controller. `tests/scripts/samba-domain` has its accounts.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use crate::cluster::script;
use crate::netns::Machine;
use crate::process::{self, Process};
use crate::wait;

pub const DOMAIN: &str = "example.test";
/// The password of every account.
pub const PASSWORD: &str = "Example-pass-1";
/// A member of Print-Viewers.
pub const SPECIAL_USER: &str = "Jörg O'Neil (IT)";

/// Stops when it is dropped.
pub struct DomainController {
    pub process: Process,
    dir: tempfile::TempDir,
}

impl DomainController {
    /// Serves LDAPS on port 636, with a certificate for `ip` from a new CA.
    pub fn start(machine: &Machine, ip: IpAddr) -> DomainController {
        Self::start_expiring(machine, ip, 365)
    }

    /// Like [`Self::start`], with a certificate that expires in `days`.
    pub fn start_expiring(machine: &Machine, ip: IpAddr, days: u16) -> DomainController {
        // The machine's directory can be too long for the paths of Samba's Unix sockets.
        let dir = tempfile::tempdir().expect("a directory");
        let mut prepare = script("tests/scripts/samba-controller");
        prepare
            .arg(dir.path())
            .args([ip.to_string(), days.to_string()]);
        let prepared = process::run(prepare, b"", Duration::from_secs(240));
        prepared.ok().expect("the controller's files");
        let config = dir.path().join("smb.conf").display().to_string();
        let words = [
            "-F",
            "--no-process-group",
            "--debug-stdout",
            "-M",
            "single",
            "-s",
            &config,
        ];
        let mut process = machine.spawn("samba", "samba", &words);
        wait::until("Samba to serve LDAPS", Duration::from_secs(60), || {
            assert!(process.ended().is_none(), "it ended: {}", process.tail());
            let connected = machine.connect(SocketAddr::new(ip, 636), Duration::from_secs(1));
            connected.map(drop).map_err(|error| error.to_string())
        });
        DomainController { process, dir }
    }

    pub fn ca_file(&self) -> PathBuf {
        self.dir.path().join("ca.pem")
    }

    pub fn sid(&self, group: &str) -> String {
        let sids = std::fs::read_to_string(self.dir.path().join("sids")).expect("a file");
        let mut rows = sids.lines().filter_map(|line| line.split_once(' '));
        let (_, sid) = rows.find(|(name, _)| *name == group).expect("a group");
        sid.to_owned()
    }
}
