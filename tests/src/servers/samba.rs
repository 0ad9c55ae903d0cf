//! Samba's name and file services, and its domain controller.

mod domain_controller;

pub use domain_controller::{DOMAIN, DomainController, PASSWORD, SPECIAL_USER};

use std::path::{Path, PathBuf};

use crate::netns::Machine;
use crate::process::Process;

/// The directory of the share `share`.
pub fn share(machine: &Machine) -> PathBuf {
    machine.dir().join("samba/share")
}

/// Starts Samba on the wildcard address, with a writable share whose only file names the node.
pub fn start(machine: &Machine) -> [Process; 2] {
    let (dir, share) = (machine.dir().join("samba"), share(machine));
    std::fs::create_dir_all(dir.join("ncalrpc")).expect("a directory");
    std::fs::create_dir_all(&share).expect("a directory");
    std::fs::write(share.join("who"), &machine.name).expect("a file");
    // The guest user needs read access.
    for open in [machine.dir(), &dir, &share] {
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(open, mode).expect("a directory");
    }
    let file = dir.join("smb.conf");
    std::fs::write(&file, smb_conf(&machine.name, &dir)).expect("smb.conf");
    let file = file.to_string_lossy();
    let words = ["-F", "--no-process-group", "-s", &file];
    [
        machine.spawn("nmbd", "nmbd", &words),
        machine.spawn("smbd", "smbd", &words),
    ]
}

fn smb_conf(name: &str, dir: &Path) -> String {
    let kept = ["private dir", "lock directory", "state directory"];
    let also = ["cache directory", "pid directory"];
    let all = kept.iter().chain(&also);
    let kept: String = all
        .map(|key| format!("{key} = {}\n", dir.display()))
        .collect();
    let dir = dir.display();
    format!(
        "[global]\nworkgroup = TEST\nnetbios name = {name}\nserver role = standalone server\n\
         map to guest = bad user\nguest account = root\n{kept}ncalrpc dir = {dir}/ncalrpc\nlog file = {dir}/log\n\
         disable spoolss = yes\nload printers = no\nlocal master = no\npreferred master = no\n\
         [share]\npath = {dir}/share\nguest ok = yes\nread only = no\n"
    )
}
