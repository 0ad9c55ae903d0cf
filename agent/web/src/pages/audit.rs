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
    // Old lines can contain credentials, and the log is never rewritten.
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
        by_name: NameSearch::of(&names, grep),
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
    let frame = request.caller.frame("Audit log", "/audit");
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

/// A search for a display name, in place of which the log has an identifier.
struct NameSearch<'a> {
    names: &'a Names,
    /// In upper case.
    name: String,
    identifier: &'a str,
}

impl<'a> NameSearch<'a> {
    fn of(names: &'a Names, name: &'a str) -> Option<Self> {
        let catalogues = [&names.servers, &names.backends, &names.services];
        let mut meanings = catalogues.into_iter().flat_map(|c| c.identifier(name));
        let identifier = meanings.find(|found| *found != name)?;
        Some(NameSearch {
            names,
            name: name.to_uppercase(),
            identifier,
        })
    }

    /// The identifier can be part of another word, so it only selects the lines to parse.
    fn finds(&self, line: &str) -> bool {
        let shows_name = |entry: Entry| {
            entry
                .in_plain_words(self.names)
                .to_uppercase()
                .contains(&self.name)
        };
        line.contains(self.identifier) && serde_json::from_str(line).is_ok_and(shows_name)
    }
}

/// The last lines that match a search. The log can have 64 MiB, so only these are kept and parsed.
#[derive(Default)]
struct Tail<'a> {
    grep: &'a str,
    by_name: Option<NameSearch<'a>>,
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
            let is_named = self
                .by_name
                .as_ref()
                .is_some_and(|search| search.finds(&line));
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
    fn a_name_finds_only_the_entries_that_show_it() {
        let mut names = Names::default();
        names.add_server("auth", "Sign-in", "s", "n1");
        let line = |text| format!(r#"{{"n":1,"at":"","kind":"admin","by":"","text":"{text}"}}"#);
        for name in ["Sign-in", "sign-in", "SIGN-IN ON N1"] {
            let search = NameSearch::of(&names, name).unwrap();
            assert!(search.finds(&line("server auth/s is set to drain")));
            assert!(!search.finds(&line("authority 1 signs")));
        }
    }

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
