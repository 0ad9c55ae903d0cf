//! Builds the command line of a program or script, and decodes its output.

use std::path::Path;
use std::process::Command;
use windows_sys::Win32::Globalization::{CP_OEMCP, MultiByteToWideChar};

/// Unlike `-Command`, `-File` passes the arguments as literal strings and the script's `exit` as
/// the exit code. The default execution policy would refuse a script that was downloaded.
const POWERSHELL_OPTIONS: [&str; 6] = [
    "-NoLogo",
    "-NoProfile",
    "-NonInteractive",
    "-ExecutionPolicy",
    "Bypass",
    "-File",
];

/// The command that runs `program`, to which the caller appends the arguments.
///
/// The standard library itself runs `.cmd` and `.bat` files with `cmd.exe`. It quotes their
/// arguments, and refuses one that cannot be quoted safely.
pub(crate) fn command(program: &str) -> Command {
    let extension = Path::new(program).extension();
    if !extension.is_some_and(|extension| extension.eq_ignore_ascii_case("ps1")) {
        return Command::new(program);
    }
    let powershell = ha_os::paths::system_dir().join(r"WindowsPowerShell\v1.0\powershell.exe");
    let mut command = Command::new(powershell);
    command.args(POWERSHELL_OPTIONS).arg(program);
    command
}

/// Decodes the OEM code page, which console programs use for a pipe. Lines end with a line feed.
pub(crate) fn decode(output: &[u8]) -> String {
    // No code page gives more UTF-16 units than it has bytes.
    let mut units = vec![0_u16; output.len()];
    let length = output.len().min(i32::MAX as usize) as i32;
    let buffer = units.as_mut_ptr();
    // SAFETY: both buffers have at least the stated length.
    let written =
        unsafe { MultiByteToWideChar(CP_OEMCP, 0, output.as_ptr(), length, buffer, length) };
    units.truncate(written.max(0) as usize);
    String::from_utf16_lossy(&units).replace("\r\n", "\n")
}
