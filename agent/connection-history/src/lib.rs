//! Records of finished sessions: the connection history and the session log.
//!
//! ```text
//!   JournalEntry --> Journal::write --> files of blocks, limited in size and age --> search, Contacts
//!   LogLine -------> SessionLog::write --> a file, syslog or journald
//! ```
//!
//! The crate is independent of the data plane and the cluster. Call it from threads that may block
//! on the disk. Reading terminates for any file content, and corruption loses only the affected
//! block.

#![forbid(unsafe_code)]

mod block;
mod contacts;
mod files;
mod log;
mod rotating_file;
mod search;
mod writer;

pub use contacts::{Contact, ContactGap, Contacts};
pub use log::{LogTarget, SessionLog, SyslogAddress, SyslogTag};
pub use rotating_file::{RotatingFile, Rotation};
pub use search::{
    EntryPosition, JournalFilter, JournalMatch, Page, file_of, read_content, read_file, search,
};
pub use writer::{Journal, RESERVE};
