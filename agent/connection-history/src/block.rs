//! The block format. Each block is self-contained, so corruption loses only that block's entries.
//!
//! ```text
//!   magic  entries  length  checksum  | agent start, masks, names, entries (protobuf)
//!   4      4        4       4 bytes   | at most CONTENT_MAX
//! ```

use ha_core::base::network::{Network, mask};
use ha_core::base::time::Timestamp;
use ha_core::model::{Journal, Protocol};
use ha_core::routing::close::CloseReason;
use ha_core::routing::journal::{JournalEntry, SessionEnd};
use memchr::memmem;
use prost::Message;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

const MAGIC: [u8; 4] = *b"hjb1";
/// The header size, in bytes.
const HEADER_LEN: usize = 16;
/// The largest payload, in bytes.
const CONTENT_MAX: usize = 16 << 10;
/// The size of the largest entry, including two new names.
const ENTRY_MAX: usize = 512;

#[derive(Clone, PartialEq, Message)]
struct BlockPayload {
    /// The start time of the agent that wrote the block.
    #[prost(uint64, tag = "1")]
    agent_start_ms: u64,
    #[prost(uint64, tag = "2")]
    at_ms: u64,
    #[prost(uint32, tag = "3")]
    mask_v4: u32,
    #[prost(uint32, tag = "4")]
    mask_v6: u32,
    #[prost(string, repeated, tag = "5")]
    names: Vec<String>,
    #[prost(message, repeated, tag = "6")]
    entries: Vec<BlockEntry>,
}

/// The first fields of [`BlockPayload`], which can be decoded without allocations.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct BlockSummary {
    #[prost(uint64, tag = "1")]
    pub(crate) agent_start_ms: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) at_ms: u64,
    #[prost(uint32, tag = "3")]
    mask_v4: u32,
    #[prost(uint32, tag = "4")]
    mask_v6: u32,
}

impl BlockSummary {
    /// Returns the summary of a payload that certainly has no entry for `client`, because the bytes
    /// of its masked address occur nowhere.
    pub(crate) fn if_without(content: &[u8], client: IpAddr) -> Option<BlockSummary> {
        let summary = BlockSummary::decode(content).ok()?;
        let mask_v4 = u8::try_from(summary.mask_v4).ok()?;
        let mask_v6 = u8::try_from(summary.mask_v6).ok()?;
        let may_occur = match mask(client, mask_v4, mask_v6) {
            // Protobuf omits a field that is zero.
            IpAddr::V4(a) if a.is_unspecified() => true,
            IpAddr::V4(a) => memmem::find(content, &a.to_bits().to_le_bytes()).is_some(),
            IpAddr::V6(a) => memmem::find(content, &a.octets()).is_some(),
        };
        (!may_occur).then_some(summary)
    }
}

#[derive(Clone, PartialEq, Message)]
struct BlockEntry {
    #[prost(uint64, tag = "1")]
    session: u64,
    #[prost(fixed32, tag = "2")]
    v4: u32,
    #[prost(bytes = "vec", tag = "3")]
    v6: Vec<u8>,
    #[prost(bool, tag = "4")]
    udp: bool,
    #[prost(uint32, tag = "5")]
    port: u32,
    /// An index into `names`, from 1; 0 means none.
    #[prost(uint32, tag = "6")]
    frontend: u32,
    #[prost(uint32, tag = "7")]
    server: u32,
    /// How long before `at_ms` the session began.
    #[prost(sint64, tag = "8")]
    before_ms: i64,
    #[prost(uint64, tag = "9")]
    took_ms: u64,
    /// The close reason; 0 if the session was still open.
    #[prost(uint32, tag = "10")]
    reason: u32,
    #[prost(uint64, tag = "11")]
    bytes_in: u64,
    #[prost(uint64, tag = "12")]
    bytes_out: u64,
}

/// A decoded block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    pub(crate) agent_start: Timestamp,
    pub(crate) at: Timestamp,
    /// The IPv4 and IPv6 prefix lengths to which client addresses were masked.
    pub(crate) masks: [u8; 2],
    pub(crate) entries: Vec<JournalEntry>,
}

impl Block {
    /// The network that a masked client address stands for.
    pub(crate) fn known_as(&self, client: IpAddr) -> Network {
        Network::of(client, self.masks[usize::from(client.is_ipv6())])
    }

    /// Appends the entries, which are already masked, as one or more blocks.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let mut rest = self.entries.as_slice();
        while !rest.is_empty() {
            let (content, taken) = self.content(rest);
            let bytes = content.encode_to_vec();
            let mut head = [0; HEADER_LEN];
            head[..4].copy_from_slice(&MAGIC);
            head[4..8].copy_from_slice(&(taken as u32).to_le_bytes());
            head[8..12].copy_from_slice(&(bytes.len() as u32).to_le_bytes());
            let sum = checksum(&head[4..12], &bytes);
            head[12..].copy_from_slice(&sum.to_le_bytes());
            out.extend_from_slice(&head);
            out.extend_from_slice(&bytes);
            rest = &rest[taken..];
        }
    }

    /// Builds a payload from as many entries as fit (at least one), and returns their number.
    fn content<'e>(&self, entries: &'e [JournalEntry]) -> (BlockPayload, usize) {
        let mut names: BTreeMap<&'e str, u32> = BTreeMap::new();
        let mut content = BlockPayload {
            agent_start_ms: self.agent_start.0,
            at_ms: self.at.0,
            mask_v4: self.masks[0].into(),
            mask_v6: self.masks[1].into(),
            ..BlockPayload::default()
        };
        let mut length = 0;
        for entry in entries {
            let mut number = |name: &'e str| {
                let next = names.len() as u32 + 1;
                *names.entry(name).or_insert_with(|| {
                    content.names.push(name.to_owned());
                    length += name.len() + 2;
                    next
                })
            };
            let frontend = number(&entry.frontend);
            let server = entry.server.as_deref().map_or(0, &mut number);
            let line = self.line(entry, frontend, server);
            length += line.encoded_len() + 2;
            content.entries.push(line);
            if length + ENTRY_MAX > CONTENT_MAX {
                break;
            }
        }
        let taken = content.entries.len();
        (content, taken)
    }

    fn line(&self, entry: &JournalEntry, frontend: u32, server: u32) -> BlockEntry {
        let (v4, v6) = match entry.client {
            IpAddr::V4(a) => (a.into(), Vec::new()),
            IpAddr::V6(a) => (0, a.octets().to_vec()),
        };
        let (took, reason) = entry.end.map_or((0, 0), |end| {
            let took = end.at.0.saturating_sub(entry.began.0);
            (took, end.reason as u32)
        });
        BlockEntry {
            session: entry.session,
            v4,
            v6,
            udp: entry.protocol == Protocol::Udp,
            port: entry.port.into(),
            frontend,
            server,
            before_ms: self.at.0.wrapping_sub(entry.began.0) as i64,
            took_ms: took,
            reason,
            bytes_in: entry.bytes_in,
            bytes_out: entry.bytes_out,
        }
    }

    /// Decodes a payload. `None`: it is malformed.
    pub(crate) fn read(content: &[u8]) -> Option<Block> {
        let content = BlockPayload::decode(content).ok()?;
        let names: Vec<Arc<str>> = content.names.iter().map(|n| n.as_str().into()).collect();
        let named = |number: u32| names.get((number as usize).checked_sub(1)?).cloned();
        let mask = |bits: u32| u8::try_from(bits).ok();
        let entry = |line: &BlockEntry| {
            let client = match <[u8; 16]>::try_from(line.v6.as_slice()) {
                Ok(octets) => IpAddr::from(octets),
                Err(_) => IpAddr::from(line.v4.to_be_bytes()),
            };
            let began = Timestamp(content.at_ms.wrapping_sub(line.before_ms as u64));
            let reason = u8::try_from(line.reason).ok();
            let reason = reason.and_then(CloseReason::from_number);
            Some(JournalEntry {
                session: line.session,
                protocol: if line.udp {
                    Protocol::Udp
                } else {
                    Protocol::Tcp
                },
                client,
                port: u16::try_from(line.port).ok()?,
                frontend: named(line.frontend)?,
                server: named(line.server),
                began,
                end: reason.map(|reason| SessionEnd {
                    at: Timestamp(began.0.saturating_add(line.took_ms)),
                    reason,
                }),
                bytes_in: line.bytes_in,
                bytes_out: line.bytes_out,
            })
        };
        Some(Block {
            agent_start: Timestamp(content.agent_start_ms),
            at: Timestamp(content.at_ms),
            masks: [mask(content.mask_v4)?, mask(content.mask_v6)?],
            entries: content.entries.iter().filter_map(entry).collect(),
        })
    }
}

/// Builds a block, masking client addresses as `journal` specifies.
pub(crate) fn block_of(
    agent_start: Timestamp,
    at: Timestamp,
    journal: &Journal,
    entries: &[JournalEntry],
) -> Block {
    let masked = |entry: &JournalEntry| JournalEntry {
        client: journal.recorded_as(entry.client).address,
        ..entry.clone()
    };
    Block {
        agent_start,
        at,
        masks: [journal.mask_v4.min(32), journal.mask_v6.min(128)],
        entries: entries.iter().map(masked).collect(),
    }
}

fn checksum(head: &[u8], content: &[u8]) -> u32 {
    let mut sum = crc32fast::Hasher::new();
    sum.update(head);
    sum.update(content);
    sum.finalize()
}

/// Iterates over a file's payloads with their entry counts, oldest first, skipping corrupt data.
pub(crate) struct BlockReader<'a> {
    bytes: &'a [u8],
    at: usize,
    /// The remaining budget of bytes for failed checksums. Without it, a file of nothing but
    /// headers would take too long to read.
    scan_budget: usize,
}

impl<'a> BlockReader<'a> {
    pub(crate) fn of(bytes: &'a [u8]) -> BlockReader<'a> {
        BlockReader {
            bytes,
            at: 0,
            scan_budget: 2 * bytes.len() + CONTENT_MAX,
        }
    }

    /// The end of the block that was returned last.
    pub(crate) const fn offset(&self) -> usize {
        self.at
    }

    /// The block at the current offset, if there is a valid one.
    fn here(&mut self) -> Option<(u32, &'a [u8])> {
        let rest = self.bytes.get(self.at..)?;
        let (head, rest) = rest.split_at_checked(HEADER_LEN)?;
        let number =
            |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let content = rest.get(..number(8) as usize)?;
        if head[..4] != MAGIC || content.len() > CONTENT_MAX {
            return None;
        }
        if checksum(&head[4..12], content) != number(12) {
            self.scan_budget = self.scan_budget.saturating_sub(content.len());
            return None;
        }
        Some((number(4), content))
    }
}

impl<'a> Iterator for BlockReader<'a> {
    type Item = (u32, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        while self.at < self.bytes.len() && self.scan_budget > 0 {
            if let Some((entries, content)) = self.here() {
                self.at += HEADER_LEN + content.len();
                return Some((entries, content));
            }
            let rest = &self.bytes[self.at + 1..];
            let next = rest.windows(MAGIC.len()).position(|w| w == MAGIC);
            self.at += next.map_or(rest.len() + 1, |n| n + 1);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(crate) fn entry(n: u32) -> JournalEntry {
        let client = if n.is_multiple_of(7) {
            IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, n as u16])
        } else {
            IpAddr::from((0x0a00_0000 + n).to_be_bytes())
        };
        JournalEntry {
            session: 1 << 45 | u64::from(n),
            protocol: if n.is_multiple_of(5) {
                Protocol::Udp
            } else {
                Protocol::Tcp
            },
            client,
            port: 5022,
            frontend: "paragon".into(),
            server: (!n.is_multiple_of(3)).then(|| format!("b/s{}", n % 300).into()),
            began: Timestamp(1_797_595_200_000 + u64::from(n)),
            end: (!n.is_multiple_of(11)).then(|| SessionEnd {
                at: Timestamp(1_797_595_200_000 + u64::from(2 * n)),
                reason: CloseReason::ClientAbort,
            }),
            bytes_in: u64::from(n) << 10,
            bytes_out: u64::from(n) << 20,
        }
    }

    fn many() -> (Block, Vec<u8>) {
        let entries: Vec<_> = (0..2000).map(entry).collect();
        let at = Timestamp(1_797_595_200_000);
        let block = block_of(Timestamp(5), at, &Journal::default(), &entries);
        let mut bytes = Vec::new();
        block.write(&mut bytes);
        (block, bytes)
    }

    fn read(bytes: &[u8]) -> Vec<JournalEntry> {
        let all = BlockReader::of(bytes).map(|(entries, content)| {
            let block = Block::read(content).unwrap();
            assert_eq!(
                (block.entries.len(), block.agent_start),
                (entries as usize, Timestamp(5))
            );
            block.entries
        });
        all.flatten().collect()
    }

    #[test]
    fn entries_round_trip_compactly() {
        let (block, bytes) = many();
        assert_eq!(read(&bytes), block.entries);
        let each = bytes.len() / block.entries.len();
        assert!(each < 60, "{each} bytes each");
        let largest = BlockReader::of(&bytes).map(|(_, c)| c.len()).max().unwrap();
        assert!(largest <= CONTENT_MAX, "{largest}");
    }

    #[test]
    fn only_a_block_without_the_client_is_skipped_whatever_its_mask() {
        for (mask_v4, mask_v6, skips_others) in [(32, 128, true), (24, 56, false), (0, 0, false)] {
            let journal = Journal {
                mask_v4,
                mask_v6,
                ..Journal::default()
            };
            let mut bytes = Vec::new();
            block_of(Timestamp(5), Timestamp(9), &journal, &[entry(1), entry(7)]).write(&mut bytes);
            let (_, content) = BlockReader::of(&bytes).next().unwrap();
            for (n, is_skipped) in [
                (1, false),
                (7, false),
                (2, skips_others),
                (14, skips_others),
            ] {
                let summary = BlockSummary::if_without(content, entry(n).client);
                let times = summary.map(|s| (s.agent_start_ms, s.at_ms));
                assert_eq!(times, is_skipped.then_some((5, 9)), "{n} /{mask_v4}");
            }
        }
    }

    #[test]
    fn corruption_loses_only_one_block() {
        let (block, bytes) = many();
        let blocks = BlockReader::of(&bytes).count();
        assert!(blocks > 3);
        for at in (0..bytes.len()).step_by(997) {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x40;
            assert_eq!(BlockReader::of(&damaged).count(), blocks - 1, "{at}");
            let found = read(&damaged);
            assert!(found.iter().all(|e| block.entries.contains(e)));
            // A truncated or torn file that was then appended to.
            let again = [&bytes[..at], &bytes[..]].concat();
            assert_eq!(read(&again)[read(&bytes[..at]).len()..], block.entries);
        }
    }

    #[test]
    fn a_file_of_only_headers_is_read_quickly() {
        let mut head = [0xff; HEADER_LEN];
        head[..4].copy_from_slice(&MAGIC);
        head[8..12].copy_from_slice(&(CONTENT_MAX as u32).to_le_bytes());
        let bytes = head.repeat(1 << 18);
        assert_eq!(BlockReader::of(&bytes).count(), 0);
    }

    #[test]
    fn the_longest_names_fit() {
        let long = |n: usize| format!("{n:063}");
        let entries = (0..500).map(|n| JournalEntry {
            frontend: long(n).into(),
            server: Some(format!("{}/{}", long(n), long(n)).into()),
            ..entry(1)
        });
        let block = block_of(
            Timestamp(5),
            Timestamp(9),
            &Journal::default(),
            &entries.collect::<Vec<_>>(),
        );
        let mut bytes = Vec::new();
        block.write(&mut bytes);
        assert!(BlockReader::of(&bytes).all(|(_, c)| c.len() <= CONTENT_MAX));
        assert_eq!(read(&bytes).len(), 500);
    }
}
