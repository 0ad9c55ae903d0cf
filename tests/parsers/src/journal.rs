//! The fuzz target for connection history files.

use ha_connection_history::{file_of, read_content, read_file};
use ha_core::base::time::Timestamp;
use ha_core::model::Protocol;
use ha_core::routing::close::CloseReason;
use ha_core::routing::journal::{JournalEntry, SessionEnd};

/// The size of a block header, in bytes.
const HEAD: usize = 16;

/// Parses the bytes as a file and, bypassing the checksum, as a block's payload.
pub(super) fn journal_file(bytes: &[u8]) {
    let _ = (read_file(bytes), read_content(bytes));
}

/// A file with one entry, and its block's payload.
pub(super) fn samples() -> [(&'static str, Vec<u8>); 2] {
    let began = Timestamp(1_800_000_000_000);
    let file = file_of(&[JournalEntry {
        session: 1 << 45 | 7,
        protocol: Protocol::Tcp,
        client: [10, 0, 7, 21].into(),
        port: 5022,
        frontend: "paragon".into(),
        server: Some("paragon/primary-1".into()),
        began,
        end: Some(SessionEnd {
            at: began,
            reason: CloseReason::Finished,
        }),
        bytes_in: 1 << 20,
        bytes_out: 1 << 30,
    }]);
    let content = file.get(HEAD..).unwrap_or_default().to_vec();
    [("journal_file", file), ("journal_file", content)]
}
