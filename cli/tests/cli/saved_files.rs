//! Commands read a file the same way, however an editor or PowerShell saved it.

use std::fs::{self, File};

use ha_os::text::Encoding;

use crate::common::{CliOutput, Mock, command, read};

/// The text with a byte order mark in each encoding, with CRLF, and without its final newline.
fn saved(text: &str) -> Vec<Vec<u8>> {
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let encodings = [Encoding::Bytes, Encoding::Utf16Le, Encoding::Utf16Be];
    let mut all = encodings.map(|e| e.encode(marked.as_bytes())).to_vec();
    all.push(text.trim_end().into());
    all
}

/// Runs a command that finds `content` in the file `saved` and on standard input.
fn run_with(mock: &Mock, args: &[&str], content: &[u8]) -> CliOutput {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("saved");
    fs::write(&file, content).unwrap();
    let mut command = command(&mock.address);
    command.current_dir(dir.path()).args(args);
    read(command.stdin(File::open(file).unwrap()).output().unwrap())
}

#[test]
fn a_configuration_and_a_secret_reach_the_agent_as_plain_text() {
    let mock = Mock::new();
    for content in saved("# Büro\n\n") {
        for args in [&["diff", "saved"][..], &["apply", "-", "--yes"]] {
            run_with(&mock, args, &content).assert_code(0);
            mock.assert_last_request(&["\"# Büro"]);
        }
        run_with(&mock, &["secret", "set", "s"], &content).assert_code(0);
        mock.assert_last_request(&[&format!("{:?}", "# Büro".as_bytes())]);
    }
    let ran = run_with(&mock, &["diff", "saved"], b"\n# B\xfcro\n");
    ran.assert_failure(2, &["saved: line 2", "1252", "save the file as UTF-8"]);
}

#[test]
fn an_import_gives_the_same_configuration() {
    let text = "defaults\n mode tcp\n timeout connect 2s\n timeout client 30s\n timeout server 30s\nlisten raw\n bind *:7000\n server a 192.0.2.11:9100\n";
    let mock = Mock::new();
    let args = [
        "import",
        "--haproxy",
        "saved",
        "--virtual-ip=192.0.2.100/24",
    ];
    let plain = run_with(&mock, &args, text.as_bytes());
    plain.assert_success(&["192.0.2.11"]);
    for content in saved(text) {
        run_with(&mock, &args, &content).assert_exactly(0, &plain.out);
    }
    let coloured = text.replace("listen", "\x1b[01;34m\x1b[Klisten\x1b[m");
    let ran = run_with(&mock, &args, coloured.as_bytes());
    ran.assert_err(&["colour codes"]);
    assert_eq!((ran.code, &ran.out), (0, &plain.out));
    let comment = run_with(&mock, &args, &[text.as_bytes(), b"# B\xfcro\n"].concat());
    assert_eq!((comment.code, comment.err), (0, plain.err));
    let value = [text.as_bytes(), b" description B\xfcro\n"].concat();
    run_with(&mock, &args, &value).assert_err(&["saved:9: characters that are not UTF-8"]);
    let ran = run_with(&mock, &args, text.replace('\n', "\r").as_bytes());
    ran.assert_failure(2, &["a carriage return without a line feed"]);
    let unmarked = Encoding::Utf16Le.encode(text.as_bytes());
    run_with(&mock, &args, &unmarked).assert_failure(2, &["without a byte order mark"]);
}

#[test]
fn a_backup_opens_with_the_typed_passphrase() {
    let (mock, dir) = (Mock::new(), tempfile::tempdir().unwrap());
    let backup = dir.path().join("backup");
    let args = [
        "backup",
        backup.to_str().unwrap(),
        "--passphrase-file=saved",
    ];
    let content = "\u{feff}made up for this test\r\n";
    run_with(&mock, &args, content.as_bytes()).assert_code(0);
    ha_trust::passphrase::decrypt("made up for this test", &fs::read(&backup).unwrap()).unwrap();
}

#[test]
fn blank_lines_after_a_secret_are_not_part_of_it() {
    let mock = Mock::new();
    for (content, value) in [("words\r\n \r\n\t", "words"), ("words \r\n \r\n", "words ")] {
        let ran = run_with(&mock, &["secret", "set", "s"], content.as_bytes());
        mock.assert_last_request(&[&format!("{:?}", value.as_bytes())]);
        assert_eq!(ran.err.contains("ends with a space"), value.ends_with(' '));
    }
}
