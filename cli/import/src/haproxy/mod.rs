//! Imports haproxy.cfg.
//!
//! ```text
//! text --preprocessor--> Statement --> Section --> Proxy --assemble--> ClusterDraft
//! ```
//!
//! Nothing can be lost silently, because each step refuses what the next one did not take: the
//! unread words of a line (`words`), the unread settings of a section (`proxy`), the unread options
//! of a server (`server`), and lines without an outcome (`findings`).

mod access;
mod acl;
mod address;
mod assemble;
mod binds;
mod checks;
mod condition;
mod global;
mod keywords;
mod page;
mod preprocessor;
mod proxy;
mod routing;
mod rules;
mod sections;
mod server;
mod stick;
mod tokenizer;
mod typo;
mod words;

pub(crate) use assemble::assemble;
pub(crate) use preprocessor::{ANNOTATION_PREFIX, Preprocessor, Variables};
