//! Files as installers and administrators write them, and the repair of an interrupted write.

use super::*;
use std::fs;

fn edited(editor: &Editor, before: &[u8]) -> Result<String, EditError> {
    let nodes = [node("m1", "192.0.2.11", "4d36e972-ab")];
    let edited = editor.edit(before, &nodes, &known(&[]))?;
    Ok(text(&edited).to_owned())
}

#[test]
fn a_list_follows_javas_separators_and_continuation_lines() {
    let editor = Editor::list("servers={address}").unwrap();
    for (before, after) in [
        ("servers: a,b\r\n", "servers: a,b,192.0.2.11\r\n"),
        ("servers a\rx=1\r", "servers a,192.0.2.11\rx=1\r"),
        ("servers", "servers=192.0.2.11"),
        ("servers=a,\\\n  b\n", "servers=a,b,192.0.2.11\n"),
        ("# c\\\nservers=a\n", "# c\\\nservers=a,192.0.2.11\n"),
        (
            "repo=D:\\ims\\\r\n",
            "repo=D:\\ims\\\r\n\r\nservers=192.0.2.11\r\n",
        ),
    ] {
        assert_eq!(edited(&editor, before.as_bytes()).unwrap(), after);
    }
}

#[test]
fn a_key_with_a_blank_matches_up_to_the_equals_sign() {
    let editor = Editor::list("print servers={address}").unwrap();
    let after = edited(&editor, b"print servers = a\n").unwrap();
    assert_eq!(after, "print servers = a,192.0.2.11\n");
}

#[test]
fn a_value_cannot_continue_its_line() {
    let editor = Editor::list("servers={address}\\").unwrap();
    assert!(matches!(edited(&editor, b""), Err(EditError::Backslash(_))));
}

#[test]
fn guids_are_compared_without_case() {
    let conf = "serverGUID1=4D36E972-AB\r\nserverPORT1=6010\r\nserverIP1=192.0.2.11\r\n";
    assert_eq!(edited(&spoc(), conf.as_bytes()).unwrap(), conf);
    let left = spoc().edit(b"serverGUID2=HC1M\n", &[], &known(&["hc1m"]));
    assert_eq!(left.unwrap().content, b"");
}

#[test]
fn guids_are_compared_without_braces() {
    let braced = "serverGUID={4D36E972-AB}\n";
    assert_eq!(edited(&spoc(), braced.as_bytes()).unwrap(), braced);
    let twice =
        format!("{braced}serverGUID2=4d36e972-ab\nserverPORT2=6010\nserverIP2=192.0.2.99\n");
    assert_eq!(
        edited(&spoc(), twice.as_bytes()).unwrap(),
        twice.replace(".99", ".11")
    );
    let nodes = [node("m1", "10.0.20.10", "{AAAA}")];
    assert_eq!(
        spoc()
            .edit(CONF.as_bytes(), &nodes, &known(&[]))
            .unwrap()
            .diff,
        ""
    );
}

#[test]
fn the_installers_entry_changes_only_with_the_nodes_ip_address() {
    let conf = |host: &str| format!("serverGUID=4d36e972-ab\nserverPORT=6011\nserverIP={host}\n");
    for (before, after) in [
        ("mgmt1.example.org", "mgmt1.example.org"),
        ("127.0.0.1", "127.0.0.1"),
        ("fd00::1", "fd00::1"),
        ("192.0.2.99", "192.0.2.11"),
    ] {
        assert_eq!(
            edited(&spoc(), conf(before).as_bytes()).unwrap(),
            conf(after)
        );
    }
}

#[test]
fn utf16_without_a_mark_is_left_alone() {
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        let units = "serverGUID1=aaa\r\n".encode_utf16();
        let conf: Vec<u8> = units.flat_map(unit).collect();
        assert_eq!(edited(&spoc(), &conf), Err(EditError::UnmarkedUtf16));
    }
}

#[test]
fn a_write_in_place_never_changes_another_file() {
    let other = tempfile::NamedTempFile::new().unwrap();
    fs::write(&other, "a key").unwrap();
    assert!(file::write_over(&mut other.reopen().unwrap(), b"s=a", b"s=a,b").is_err());
    assert_eq!(fs::read(&other).unwrap(), b"a key");
}

#[test]
fn an_interrupted_write_is_undone_but_a_later_edit_stays() {
    let dir = tempfile::tempdir().unwrap();
    let (path, undo) = (dir.path().join("f"), dir.path().join("undo"));
    let repaired = |old: &[u8], new: &[u8], found: &[u8]| {
        fs::write(&path, found).unwrap();
        fs::write(&undo, file::undo_record(old, new)).unwrap();
        let changed = file::repair(&path, &undo).unwrap();
        let content = fs::read(&path).unwrap();
        assert_eq!((changed, undo.exists()), (content != found, false));
        content
    };
    let (short, long) = (&b"s=a\nx=1\n"[..], &b"s=a,bb\nx=1\n"[..]);
    for (old, new) in [(short, long), (long, short)] {
        for written in 0..=new.len() {
            let torn = [&new[..written], old.get(written..).unwrap_or_default()].concat();
            let whole = if torn == new { new } else { old };
            assert_eq!(repaired(old, new, &torn), whole, "{written}");
        }
        assert_eq!(repaired(old, new, b"s=c\nx=2\n"), b"s=c\nx=2\n");
    }
    assert_eq!(repaired(short, long, b"s=a\nx=1\n\0\0\0"), short);
    assert!(!file::repair(&path, &undo).unwrap());
}
