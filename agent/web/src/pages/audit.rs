//! Reads one page of this node's audit log.

use crate::request::PageRequest;
use crate::response::{self, HttpResponse};
use crate::view::audit::{self as view, Entry};
use ha_admin_client::names::Names;
use ha_core::state::events::label::search_text;
use ha_proto::control::AuditRequest;
use http::StatusCode;
use std::collections::VecDeque;
use tonic::Status;

const PAGE_SIZE: usize = 100;
/// A longer line is damaged, and is skipped.
const LINE_MAX: usize = 64 << 10;

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    // Entries from before record version 3 can contain credentials.
    if request.caller.is_anonymous {
        return Err(Status::permission_denied(
            "Only a user who has signed in may read the audit log.",
        ));
    }
    let grep = request.form.get("grep");
    // The log is this node's own, and must stay readable without the status.
    let names = Names::of(&super::change::status(request).await.unwrap_or_default());
    let mut tail = Tail {
        grep: search_text(grep),
        identifier: [&names.servers, &names.backends, &names.services]
            .into_iter()
            .find_map(|catalogue| {
                catalogue
                    .identifier(grep)
                    .ok()
                    .filter(|found| *found != grep)
            }),
        before: request.form.get("before").parse().ok(),
        ..Tail::default()
    };
    let mut pieces = request
        .caller
        .client()
        .audit(AuditRequest {})
        .await?
        .into_inner();
    while let Some(piece) = pieces.message().await? {
        tail.read(&piece.text);
        tokio::task::yield_now().await;
    }
    let frame = request.caller.frame("Audit log", "/settings");
    let page = view::audit(
        frame,
        request.host.node(),
        &names,
        grep,
        &tail.entries(),
        tail.has_older,
    );
    Ok(response::page(StatusCode::OK, page))
}

/// The last lines that match a search. The log can have 64 MiB, so only these are kept and parsed.
#[derive(Default)]
struct Tail<'a> {
    grep: &'a str,
    /// What the log has in place of `grep`, if that is a display name.
    identifier: Option<&'a str>,
    /// Selects the entries with a lower number.
    before: Option<u64>,
    partial: String,
    lines: VecDeque<String>,
    has_older: bool,
}

impl Tail<'_> {
    /// The log is ASCII, so a piece cannot end within a character.
    fn read(&mut self, piece: &[u8]) {
        for part in String::from_utf8_lossy(piece).split_inclusive('\n') {
            if self.partial.len() + part.len() <= LINE_MAX {
                self.partial.push_str(part);
            }
            if !part.ends_with('\n') {
                continue;
            }
            let line = std::mem::take(&mut self.partial);
            let is_in_range = number(&line).is_some_and(|n| self.before.is_none_or(|end| n < end));
            let is_named = self.identifier.is_some_and(|text| line.contains(text));
            if is_in_range && (is_named || line.contains(self.grep)) {
                self.lines.push_front(line);
                self.has_older |= self.lines.len() > PAGE_SIZE;
                self.lines.truncate(PAGE_SIZE);
            }
        }
    }

    /// Newest first.
    fn entries(&self) -> Vec<Entry> {
        self.lines
            .iter()
            .filter_map(|line| serde_json::from_str(line).ok())
            .collect()
    }
}

fn number(line: &str) -> Option<u64> {
    line.strip_prefix("{\"n\":")?
        .split_once(',')?
        .0
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_of_a_search_follow_each_other() {
        let line = |n: usize| {
            let by = ["alice", "bob"][n % 2];
            format!(r#"{{"n":{n},"at":"","kind":"admin","by":"{by}","text":""}}"#)
        };
        let log = Vec::from_iter((1..=301).map(line)).join("\ndamaged\n") + "\n";
        for (before, newest, oldest, has_older) in
            [(None, 300, 102, true), (Some(102), 100, 2, false)]
        {
            let mut tail = Tail {
                grep: "alice",
                before,
                ..Tail::default()
            };
            log.as_bytes().chunks(37).for_each(|piece| tail.read(piece));
            let found = tail.entries();
            assert_eq!(
                (found[0].n, found.last().unwrap().n, tail.has_older),
                (newest, oldest, has_older)
            );
        }
    }
}
