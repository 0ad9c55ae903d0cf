//! Writes nftables tables with the `nft` program and reads them over netlink.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};

use super::arp_filter;
use super::deadline::DEADLINE;
use super::elements::{
    NFPROTO_ARP, NFPROTO_INET, NFPROTO_IPV4, NFPROTO_IPV6, NFPROTO_NETDEV, SUBSYSTEM,
};
use super::rule::{GETRULE, NEWRULE, RULE_HANDLE, RULE_TABLE};
use super::ruleset::{FENCE, INTERCEPT, STEERING};
use crate::linux::clock::boot_now;
use crate::linux::netlink::Netlink;
use crate::linux::netlink::message::{Message, attributes, text};
use crate::types::{NFT_MIN, VipError};

/// Default time after which the program is killed.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of output bytes that are read.
const OUTPUT_MAX: u64 = 64 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const GETCHAIN: u16 = SUBSYSTEM | 4;
pub(crate) const NEWCHAIN: u16 = SUBSYSTEM | 3;
const CHAIN_TABLE: u16 = 1;
pub(crate) const CHAIN_NAME: u16 = 3;
pub(crate) const RULE_CHAIN: u16 = 2;
const HANDLE: [(u16, u16); 2] = [(NEWCHAIN, 2), (NEWRULE, RULE_HANDLE)];

/// One of the agent's chains or rules. Handles are never reused, so equal lists mean equal tables.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NftObject {
    pub(crate) family: u8,
    pub(crate) table: String,
    pub(crate) chain: String,
    pub(crate) is_rule: bool,
    handle: Vec<u8>,
}

#[derive(Debug, Clone)]
pub(crate) struct Nft {
    program: PathBuf,
}

impl Nft {
    pub(crate) fn new(program: &Path) -> Self {
        Self {
            program: program.to_owned(),
        }
    }

    /// Runs `script` as one transaction. Returns within about 2 s.
    pub(crate) fn run(&self, script: &str) -> Result<(), VipError> {
        self.run_within(script, TIMEOUT)
    }

    /// Like `run`, with a custom timeout.
    pub(crate) fn run_within(&self, script: &str, timeout: Duration) -> Result<(), VipError> {
        self.with(&["-f", "-"], script, timeout)
    }

    /// Has the kernel check `script` without applying it. Returns within about 2 s.
    pub(crate) fn check(&self, script: &str) -> Result<(), VipError> {
        self.with(&["-c", "-f", "-"], script, TIMEOUT)
    }

    /// Lists the whole ruleset without the contents of named sets. Returns within about 2 s.
    pub(crate) fn rules(&self) -> Result<serde_json::Value, VipError> {
        self.listing(&["-j", "-t", "list", "ruleset"])
    }

    /// Like `rules`, with the contents of named sets.
    pub(crate) fn rules_with_sets(&self) -> Result<serde_json::Value, VipError> {
        self.listing(&["-j", "list", "ruleset"])
    }

    fn listing(&self, arguments: &[&str]) -> Result<serde_json::Value, VipError> {
        let listed = self.output(arguments, "", TIMEOUT)?;
        serde_json::from_slice(&listed).map_err(|e| {
            VipError::Nft(format!(
                "cannot parse the output of {}: {e}",
                self.program.display()
            ))
        })
    }

    fn with(&self, arguments: &[&str], script: &str, timeout: Duration) -> Result<(), VipError> {
        self.output(arguments, script, timeout).map(drop)
    }

    fn output(
        &self,
        arguments: &[&str],
        script: &str,
        timeout: Duration,
    ) -> Result<Vec<u8>, VipError> {
        let failed = |e: io::Error| VipError::Nft(format!("{}: {e}", self.program.display()));
        // Memory files are used because a pipe would block if the program hangs without reading.
        let mut input = memory_file().map_err(failed)?;
        input
            .write_all(script.as_bytes())
            .and_then(|()| input.rewind())
            .map_err(failed)?;
        let mut output = memory_file().map_err(failed)?;
        let mut errors = memory_file().map_err(failed)?;
        let mut child = Command::new(&self.program)
            .args(arguments)
            .stdin(input)
            .stdout(output.try_clone().map_err(failed)?)
            .stderr(errors.try_clone().map_err(failed)?)
            .spawn()
            .map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => VipError::Nft(format!(
                    "program not found: install nftables {NFT_MIN} or later"
                )),
                _ => failed(error),
            })?;
        let end = boot_now() + timeout;
        let status = loop {
            if let Some(status) = child.try_wait().map_err(failed)? {
                break status;
            }
            if boot_now() > end {
                // These calls fail only if the program has already exited.
                let _ = child.kill();
                let _ = child.wait();
                return Err(VipError::TimedOut("nft"));
            }
            std::thread::sleep(POLL_INTERVAL);
        };
        let mut bytes = Vec::new();
        if status.success() {
            output.rewind().map_err(failed)?;
            let mut output = output.take(OUTPUT_MAX);
            output.read_to_end(&mut bytes).map_err(failed)?;
            return Ok(bytes);
        }
        errors.rewind().map_err(failed)?;
        errors.take(4096).read_to_end(&mut bytes).map_err(failed)?;
        Err(VipError::Nft(format!(
            "{status}: {}",
            String::from_utf8_lossy(&bytes).trim()
        )))
    }
}

/// The output of `iptables-save` or a program like it, if that succeeds within about 2 s.
pub(crate) fn output_of(program: &str) -> Option<String> {
    let printed = Nft::new(Path::new(program)).output(&[], "", TIMEOUT).ok()?;
    Some(String::from_utf8_lossy(&printed).into_owned())
}

fn memory_file() -> io::Result<File> {
    Ok(memfd_create("ha-nft", MemfdFlags::CLOEXEC)?.into())
}

/// All chains and rules of the fence, the interception and the ARP filter, sorted.
pub(crate) fn objects(netlink: &mut Netlink) -> io::Result<Vec<NftObject>> {
    let tables = [
        (NFPROTO_NETDEV, FENCE),
        (NFPROTO_ARP, FENCE),
        (NFPROTO_INET, FENCE),
        (NFPROTO_INET, INTERCEPT),
        (NFPROTO_IPV4, INTERCEPT),
        (NFPROTO_IPV6, INTERCEPT),
        (NFPROTO_ARP, arp_filter::TABLE),
        (NFPROTO_IPV6, arp_filter::TABLE),
    ];
    let mut objects = objects_of(netlink, &tables)?;
    objects.retain(|object| !object.chain.starts_with(STEERING));
    Ok(objects)
}

/// All chains and rules of these tables, sorted.
pub(crate) fn objects_of(
    netlink: &mut Netlink,
    tables: &[(u8, &str)],
) -> io::Result<Vec<NftObject>> {
    let mut all = Vec::new();
    for &(family, table) in tables {
        // The chain of the deadline exists before the others, and each renewal replaces its rule.
        // Nobody can delete it without the rules that lead there.
        let is_wanted = |p: &NftObject| p.table == table && p.chain != DEADLINE;
        let read = |message: Message<'_>| object(family, message).filter(is_wanted);
        let head = [family, 0, 0, 0];
        all.extend(netlink.dump_steady(GETCHAIN, &head, |_| {}, read)?);
        all.extend(netlink.dump_steady(
            GETRULE,
            &head,
            |out| out.put_str(RULE_TABLE, table),
            read,
        )?);
    }
    all.sort();
    Ok(all)
}

/// The rules of all other programs.
pub(crate) fn foreign_rules(netlink: &mut Netlink) -> io::Result<Vec<NftObject>> {
    let read = |message: Message<'_>| {
        object(*message.payload.first()?, message).filter(|rule| !rule.table.starts_with("ha_"))
    };
    netlink.dump_steady(GETRULE, &[0; 4], |_| {}, read)
}

/// Returns commands that delete the chains among `objects`, with their rules. The commands use
/// handles because this version of `nft` may not be able to parse the names.
pub(crate) fn delete_chains<'a>(
    family: &str,
    objects: impl Iterator<Item = &'a NftObject>,
) -> String {
    let command = |object: &NftObject| {
        let handle = u64::from_be_bytes(*object.handle.first_chunk()?);
        Some(format!(
            "delete chain {family} {} handle {handle}\n",
            object.table
        ))
    };
    objects
        .filter(|object| !object.is_rule)
        .filter_map(command)
        .collect()
}

fn object(family: u8, message: Message<'_>) -> Option<NftObject> {
    let (table_kind, chain_kind) = match message.kind {
        NEWCHAIN => (CHAIN_TABLE, CHAIN_NAME),
        NEWRULE => (RULE_TABLE, RULE_CHAIN),
        _ => return None,
    };
    let (mut table, mut chain, mut handle) = (String::new(), String::new(), Vec::new());
    for (kind, value) in attributes(message.payload.get(4..)?) {
        if kind == table_kind {
            table = text(value);
        } else if kind == chain_kind {
            chain = text(value);
        } else if HANDLE.contains(&(message.kind, kind)) {
            handle = value.to_vec();
        }
    }
    Some(NftObject {
        family,
        table,
        chain,
        is_rule: message.kind == NEWRULE,
        handle,
    })
}
