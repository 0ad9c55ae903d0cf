//! Runs p910nd, a raw print server that takes one job at a time.

use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;

use super::listens;
use crate::cluster::cached;
use crate::netns::Machine;
use crate::process::Process;

pub const PORT: u16 = 9100;

/// The program that `.ci/install-tools` has unpacked.
pub fn program() -> String {
    cached("p910nd/usr/sbin/p910nd").display().to_string()
}

/// A printer that is out of paper, except during [`Printer::print`].
pub struct Printer {
    device: File,
    printed: Vec<u8>,
    server: Option<Process>,
}

impl Printer {
    pub fn start(machine: &Machine) -> Printer {
        let path = machine.dir().join("lp");
        machine.sh(&format!("mkfifo {}", path.display()));
        let device = File::options()
            .read(true)
            .write(true)
            .custom_flags(libc::O_NONBLOCK)
            .open(&path)
            .expect("the device");
        let mut printer = Printer {
            device,
            printed: Vec::new(),
            server: None,
        };
        printer.start_server(machine);
        printer
    }

    pub fn start_server(&mut self, machine: &Machine) {
        let path = machine.dir().join("lp");
        // The path of the lock file is fixed, so each server gets a directory of its own there.
        let script = format!(
            "mount -t tmpfs none /run/lock && mkdir /run/lock/p910nd /run/lock/subsys && exec {} -d -f {} 0 >/dev/null",
            program(),
            path.display()
        );
        let server = machine.spawn("p910nd", "unshare", &["-m", "sh", "-c", &script]);
        self.server = Some(listens(machine, server, PORT));
    }

    pub fn stop_server(&mut self) {
        self.server = None;
    }

    /// Prints up to one buffer of the device. Returns all that was ever printed.
    pub fn print(&mut self) -> &[u8] {
        let mut buffer = vec![0; 1 << 16];
        match self.device.read(&mut buffer) {
            Ok(length) => self.printed.extend(&buffer[..length]),
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
        }
        &self.printed
    }
}
