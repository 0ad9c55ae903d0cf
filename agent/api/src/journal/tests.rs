//! Tests of paging, auditing and write errors of the connection history.

use super::*;

fn page(node: &str, ended: &[u64], more: &str) -> (String, pb::JournalReply) {
    let sessions = ended.iter().map(|at| pb::JournalSession {
        ended_ms: *at,
        place: format!("1.{at}"),
        ..pb::JournalSession::default()
    });
    let reply = pb::JournalReply {
        sessions: sessions.collect(),
        next: more.to_owned(),
        ..pb::JournalReply::default()
    };
    (node.to_owned(), reply)
}

#[test]
fn pages_are_merged_and_each_node_resumes_at_its_cursor() {
    let pages = vec![
        page("a", &[9, 5, 1], ""),
        page("b", &[8, 7, 6], "more"),
        page("c", &[], ""),
    ];
    let all = |_: &pb::JournalSession| true;
    let first = merge_pages(pages, Cursor::default(), 4, all);
    let ended = |page: &pb::JournalReply| Vec::from_iter(page.sessions.iter().map(|s| s.ended_ms));
    assert_eq!(ended(&first), [9, 8, 7, 6]);
    assert_eq!(first.next, "a=1.9,b=1.6");
    let cursor = Cursor::read(&first.next).unwrap();
    assert_eq!([cursor.of("a"), cursor.of("c")], ["1.9", ""]);
    let pages = vec![page("a", &[5, 1], ""), page("b", &[4], "")];
    let last = merge_pages(pages, cursor.clone(), 4, all);
    assert_eq!((ended(&last), last.next.as_str()), (vec![5, 4, 1], ""));
    // The cursor advances past hidden sessions.
    let none = |_: &pb::JournalSession| false;
    let hidden = merge_pages(vec![page("a", &[5], "more")], cursor, 4, none);
    assert!(hidden.sessions.is_empty());
    assert_eq!(hidden.next, "a=1.5,b=1.6");
    for wrong in ["a", "a=", "a=1", "a=1.2;b", "=x"] {
        assert!(Cursor::read(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn a_repeated_query_is_audited_once_per_interval() {
    let readings = RecentReads::default();
    let at = |s| Instant::ZERO + Duration::from_secs(s);
    assert!(!readings.is_known("alice 10.0.7.21", at(0)));
    assert!(readings.is_known("alice 10.0.7.21", at(599)));
    assert!(!readings.is_known("alice 10.0.7.22", at(599)));
    assert!(!readings.is_known("alice 10.0.7.21", at(600)));
    readings.forget("alice 10.0.7.21");
    assert!(!readings.is_known("alice 10.0.7.21", at(601)));
    for n in 0..1000 {
        readings.is_known(&n.to_string(), at(602));
    }
    assert_eq!(readings.0.lock().unwrap().len(), QUERIES_MAX);
}

#[test]
fn write_errors_and_losses_are_reported() {
    let here = LocalJournal::new(Path::new("/d"), Timestamp(1), |_| 0);
    assert_eq!(here.problem(), "");
    let error = Some("No space left on device".to_owned());
    here.note(SessionOutput::Journal, 3, error);
    here.note(SessionOutput::Log, 0, None);
    let words = "cannot write the connection history (No space left on device); the connection history is missing 3 sessions";
    assert_eq!(here.problem(), words);
    here.note(SessionOutput::Journal, 0, None);
    assert_eq!(
        here.problem(),
        "the connection history is missing 3 sessions"
    );
}

#[test]
fn a_loss_outlasts_its_error_and_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let drops = Arc::new(AtomicU64::new(0));
    let counted = drops.clone();
    let here = LocalJournal::new(dir.path(), Timestamp(1), move |_| counted.load(Relaxed));
    assert_eq!(complete_since(&here, 2), 0);
    here.note(SessionOutput::Journal, 3, Some("disk full".to_owned()));
    here.note(SessionOutput::Journal, 0, None);
    // Without the directory, the time cannot be saved.
    here.update_contacts(Timestamp(3)).unwrap();
    assert_eq!(complete_since(&here, 4), 3);
    std::fs::create_dir(&here.dir).unwrap();
    drops.store(1, Relaxed);
    assert_eq!(complete_since(&here, 5), 5);
    let restarted = LocalJournal::new(dir.path(), Timestamp(6), |_| 0);
    assert_eq!(complete_since(&restarted, 7), 5);
}

fn complete_since(journal: &LocalJournal, now: u64) -> u64 {
    journal.contacts(Timestamp(now)).unwrap().complete_since_ms
}
