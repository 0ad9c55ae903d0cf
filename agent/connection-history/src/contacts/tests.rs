//! Tests of the summary of each client's last contacts.

use super::*;
use crate::Journal;
use ha_core::model::{self, Protocol};
use ha_core::routing::journal::SessionEnd;
use std::time::Duration;

const DAY: u64 = 86_400_000;
const RUNNING: Timestamp = Timestamp(1);

/// A history with its writer and its summary.
struct History {
    dir: tempfile::TempDir,
    journal: Journal,
    contacts: Contacts,
}

impl History {
    fn new() -> History {
        let dir = tempfile::tempdir().unwrap();
        History {
            journal: Journal::open(dir.path(), RUNNING, model::Journal::default(), 0).unwrap(),
            contacts: Contacts::default(),
            dir,
        }
    }

    fn write(&mut self, client: u32, server: &str, at: u64) {
        let entries = [entry(client, server, at)];
        self.journal.write(&entries, Timestamp(at)).unwrap();
    }

    /// One sorted line for each contact.
    fn summary(&mut self) -> Vec<String> {
        while !self.contacts.update(self.dir.path()).unwrap() {}
        let mut lines = Vec::new();
        for (client, contacts) in self.contacts.iter() {
            for Contact { server, at, .. } in contacts {
                let server = server.as_deref().unwrap_or("none");
                lines.push(format!("{client} {server} {}", at.0));
            }
        }
        lines.sort();
        lines
    }
}

fn entry(client: u32, server: &str, at: u64) -> JournalEntry {
    JournalEntry {
        session: at,
        protocol: Protocol::Tcp,
        client: (0x0a00_0000 + client).to_be_bytes().into(),
        port: 9100,
        frontend: "f".into(),
        server: (!server.is_empty()).then(|| server.into()),
        began: Timestamp(at),
        end: Some(SessionEnd {
            at: Timestamp(at),
            reason: CloseReason::Finished,
        }),
        bytes_in: 0,
        bytes_out: 0,
    }
}

#[test]
fn each_backend_keeps_its_last_two_servers() {
    let mut history = History::new();
    for (server, at) in [("a/1", 1), ("b/1", 2), ("a/2", 3), ("a/1", 4), ("", 5)] {
        history.write(1, server, at);
        history.summary();
    }
    history.write(1, "a/3", 7);
    // Workers hand their entries over in batches, so an older one can follow.
    history.write(1, "a/3", 6);
    let expected = ["a/1 4", "a/3 7", "b/1 2", "none 5"].map(|rest| format!("10.0.0.1 {rest}"));
    assert_eq!(history.summary(), expected);
    assert_eq!(history.contacts.gap(), None);
}

#[test]
fn a_block_that_is_half_written_is_read_when_it_is_complete() {
    let mut history = History::new();
    history.write(1, "a/1", 1);
    history.write(2, "a/1", 2);
    let path = files::path(history.dir.path(), 1);
    let whole = std::fs::read(&path).unwrap();
    std::fs::write(&path, &whole[..whole.len() - 5]).unwrap();
    assert_eq!(history.summary(), ["10.0.0.1 a/1 1"]);
    std::fs::write(&path, &whole).unwrap();
    assert_eq!(history.summary(), ["10.0.0.1 a/1 1", "10.0.0.2 a/1 2"]);
}

#[test]
fn a_large_history_is_read_in_steps_and_is_a_gap_until_the_last() {
    let mut history = History::new();
    for day in 0..3 {
        history.write(1, "a/1", day * DAY);
    }
    let dir = history.dir.path();
    for corrupt in [1, 2] {
        std::fs::write(files::path(dir, corrupt), vec![0; STEP_BYTES as usize]).unwrap();
    }
    for gap in [Some(ContactGap::Unread), Some(ContactGap::Unread), None] {
        let is_done = history.contacts.update(dir).unwrap();
        assert_eq!((is_done, history.contacts.gap()), (gap.is_none(), gap));
    }
    assert_eq!(history.summary(), [format!("10.0.0.1 a/1 {}", 2 * DAY)]);
}

#[test]
fn contacts_expire_with_their_file() {
    let mut history = History::new();
    history.write(1, "a/1", 1);
    history.write(2, "a/1", 1);
    history.write(2, "a/2", 20 * DAY);
    assert_eq!(history.summary().len(), 3);
    assert_eq!(history.contacts.complete_since(), None);
    history.journal.maintain(Timestamp(31 * DAY)).unwrap();
    assert_eq!(history.summary(), [format!("10.0.0.2 a/2 {}", 20 * DAY)]);
    assert_eq!(history.contacts.complete_since(), Some(Timestamp(1)));
}

#[test]
fn an_erased_client_is_forgotten_in_old_and_in_growing_files() {
    for erased in [1, 2] {
        let mut history = History::new();
        history.write(1, "a/1", 1);
        history.write(2, "a/1", 2 * DAY);
        let mut expected = history.summary();
        let client = format!("10.0.0.{erased}").parse().unwrap();
        history.journal.erase(client, |_| {}).unwrap();
        history.write(3, "a/1", 2 * DAY + 1);
        expected.remove(erased - 1);
        expected.push(format!("10.0.0.3 a/1 {}", 2 * DAY + 1));
        assert_eq!(history.summary(), expected);
    }
}

#[test]
fn a_history_that_was_switched_off_is_forgotten_although_its_file_number_returns() {
    let mut history = History::new();
    history.write(1, "a/1", 1);
    assert_eq!(history.summary().len(), 1);
    history.journal.set(model::Journal {
        keep: Duration::ZERO,
        ..model::Journal::default()
    });
    history.journal.maintain(Timestamp(2)).unwrap();
    history.journal.set(model::Journal::default());
    history.write(2, "a/1", 3);
    assert_eq!(history.summary(), ["10.0.0.2 a/1 3"]);
}

#[test]
fn only_a_normal_end_is_a_contact() {
    for (reason, at) in [
        (Some(CloseReason::Finished), 9),
        (Some(CloseReason::Idle), 9),
        (Some(CloseReason::LeaseEnded), 1),
        (Some(CloseReason::ServerDown), 1),
        (Some(CloseReason::ClientAbort), 1),
        (Some(CloseReason::ClientTimeout), 1),
        (None, 1),
    ] {
        let mut history = History::new();
        let mut session = entry(1, "a/1", 1);
        session.end = None;
        history
            .journal
            .write(&[session.clone()], Timestamp(5))
            .unwrap();
        session.end = reason.map(|reason| SessionEnd {
            at: Timestamp(9),
            reason,
        });
        history.journal.write(&[session], Timestamp(9)).unwrap();
        assert_eq!(
            history.summary(),
            [format!("10.0.0.1 a/1 {at}")],
            "{reason:?}"
        );
    }
}

#[test]
fn masked_entries_are_a_gap_until_they_expire() {
    let mut history = History::new();
    history.journal.set(model::Journal {
        mask_v4: 24,
        ..model::Journal::default()
    });
    history.write(1, "a/1", 1);
    history.journal.set(model::Journal::default());
    history.write(2, "a/1", 20 * DAY);
    assert_eq!(history.summary().len(), 1);
    assert_eq!(history.contacts.gap(), Some(ContactGap::Masked));
    history.journal.maintain(Timestamp(31 * DAY)).unwrap();
    assert_eq!(history.summary().len(), 1);
    assert_eq!(history.contacts.gap(), None);
}

#[test]
fn a_flood_of_clients_is_bounded_and_is_a_gap() {
    let mut history = History::new();
    let flood = Vec::from_iter((0..=CONTACTS_MAX as u32).map(|n| entry(n, "a/1", 1)));
    history.journal.write(&flood, Timestamp(1)).unwrap();
    assert_eq!(history.summary().len(), CONTACTS_MAX);
    assert_eq!(history.contacts.gap(), Some(ContactGap::TooManyClients));
}
