//! Help and tables follow the terminal's width. A pipe gets whole lines.

use crate::common::{Mock, command, sample_status};
use std::io::Read as _;
use std::os::fd::AsRawFd as _;

#[test]
fn the_help_fits_one_screen() {
    let help = on_terminal("", 80, &["--help"]);
    assert!(help.lines().count() < 24, "{help}");
    assert!(help.contains("ha-cli help --all"), "{help}");
}

#[test]
fn an_example_stays_on_one_line() {
    let help = on_terminal("", 40, &["help", "drain"]);
    assert!(
        help.contains("ha-cli drain spoc/server-1 --deadline 30m --reason upgrade"),
        "{help}"
    );
}

#[test]
fn only_a_terminal_gets_folded_lines() {
    let mock = Mock::with(|state| {
        state.status = sample_status();
        state.status.nodes[0].address = "print-server-1.berlin.example.org:7400".into();
        state.status.servers[0].reason = "the disks are being replaced".into();
    });
    let widest = |text: &str| text.lines().map(|line| line.chars().count()).max().unwrap();
    for line in [
        "--help",
        "help --all",
        "help drain",
        "status",
        "node list",
        "profile list",
    ] {
        let words = Vec::from_iter(line.split(' '));
        for columns in [60, 80] {
            let shown = on_terminal(&mock.address, columns, &words);
            let (folded, _) = shown.split_once("Examples:").unwrap_or((&shown, ""));
            assert!(widest(folded) <= usize::from(columns), "{shown}");
        }
        assert!(widest(&mock.run(&words).out) > 80, "{line}");
    }
}

/// Runs a command that must succeed, and returns what a terminal of this width shows.
pub fn on_terminal(address: &str, columns: u16, args: &[&str]) -> String {
    let (mut ours, theirs) = crate::confirm::terminal();
    let size = libc::winsize {
        ws_row: 24,
        ws_col: columns,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    // SAFETY: the descriptor is open, and the call only reads `size`.
    let resized = unsafe { libc::ioctl(ours.as_raw_fd(), libc::TIOCSWINSZ, &raw const size) };
    assert_eq!(resized, 0);
    let mut child = command(address)
        .args(args)
        .env("NO_COLOR", "1")
        .stdout(theirs)
        .spawn()
        .unwrap();
    let mut shown = Vec::new();
    // A terminal reports the end of the output as an error.
    ours.read_to_end(&mut shown).ok();
    assert!(child.wait().unwrap().success(), "{args:?}");
    String::from_utf8(shown).unwrap()
}
