//! Tests of the Windows implementations. They are one executable, because linking for Windows is
//! slow.

#![cfg(windows)]

#[path = "../../proxy/tests/lab/mod.rs"]
mod lab;

mod balance;
mod certificates;
mod checks;
mod clocks;
#[path = "../../proxy/tests/proxy/sessions/documents.rs"]
#[allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests fail by panicking and spawn tasks on their own runtime"
)]
mod documents;
mod faults;
mod files;
#[path = "../../proxy/tests/proxy/sessions/jobs.rs"]
mod jobs;
mod native;
mod packet;
mod pipe;
mod processes;
mod proxy;
mod service;
mod store;
