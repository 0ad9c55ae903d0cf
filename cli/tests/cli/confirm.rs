//! Confirmation prompts, with and without a terminal.

use crate::common::{Mock, command, read, sample_status};

#[test]
fn destructive_commands_need_confirmation_in_a_script() {
    for (words, request) in [
        (&["actions", "forget", "12"][..], "Adjust"),
        (&["clear-sticky", "10.0.7.1"], "Unbind"),
        (&["rollback"], "Rollback"),
        (&["member", "remove", "node-3"], "RemoveMember"),
        (&["user", "remove", "alice"], "RemoveUser"),
        (&["ca", "rotate"], "Rotate"),
        (&["ca", "retire"], "Retire"),
        (&["token", "revoke", "0a"], "Revoke"),
    ] {
        let mock = Mock::new();
        let ran = mock.run(words);
        ran.assert_failure(2, &["use --yes"]);
        assert_eq!(mock.count(request), 0);
        let ran = mock.run(&[words, &["--yes"]].concat());
        assert!(ran.code == 0 && mock.count(request) > 0, "{ran:?}");
    }
}

#[test]
fn the_environment_can_confirm() {
    let mock = Mock::with(|state| state.status = sample_status());
    for words in [["clear-sticky", "10.0.7.1"], ["drain", "app/alpha"]] {
        let ran = command(&mock.address)
            .args(words)
            .env("HA_ASSUME_YES", "1")
            .output();
        let ran = read(ran.unwrap());
        ran.assert_code(0);
    }
    assert!(mock.count("Unbind") > 0 && mock.count("yes: true") > 0);
}

#[test]
fn the_answer_on_the_terminal_counts() {
    let mock = Mock::new();
    for (answer, code) in [("n\n", 5), ("y\n", 0)] {
        let (mut terminal, other) = terminal();
        let child = command(&mock.address)
            .args(["member", "remove", "node-3"])
            .stdin(other)
            .spawn()
            .unwrap();
        std::io::Write::write_all(&mut terminal, answer.as_bytes()).unwrap();
        let ran = read(child.wait_with_output().unwrap());
        ran.assert_code(code);
        ran.assert_err(&["Remove node-3?", "[y/N]"]);
    }
}

/// Opens a pseudo-terminal and returns the user's end and the program's end.
pub fn terminal() -> (std::fs::File, std::fs::File) {
    use std::os::fd::FromRawFd;
    let (mut ours, mut theirs) = (0, 0);
    let none = std::ptr::null_mut();
    // SAFETY: both integers are written, the other arguments may be null; the descriptors are ours alone after it.
    unsafe {
        let made = libc::openpty(&mut ours, &mut theirs, none, none.cast(), none.cast());
        assert_eq!(made, 0);
        (
            std::fs::File::from_raw_fd(ours),
            std::fs::File::from_raw_fd(theirs),
        )
    }
}
