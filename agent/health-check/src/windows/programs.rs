//! Builds the command line of a program or script, and decodes its output.

use std::path::Path;
use std::process::Command;
use std::ptr::null_mut;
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

/// Decodes UTF-16, UTF-8 or the OEM code page, which console programs use for a pipe. Lines end
/// with a line feed.
pub(crate) fn decode(output: &[u8]) -> String {
    let text = if is_utf16(output) {
        let pairs = output.as_chunks::<2>().0.iter();
        let units: Vec<u16> = pairs.map(|pair| u16::from_le_bytes(*pair)).collect();
        String::from_utf16_lossy(&units)
    } else if is_utf8(output) {
        String::from_utf8_lossy(output).into_owned()
    } else {
        from_oem(output)
    };
    text.trim_start_matches('\u{feff}').replace("\r\n", "\n")
}

/// Text in the other encodings has no zero bytes. In UTF-16, every ASCII character ends in one.
fn is_utf16(output: &[u8]) -> bool {
    let mut pairs = output.as_chunks::<2>().0.iter();
    output.starts_with(&[0xff, 0xfe]) || pairs.any(|pair| matches!(pair, [b'\n' | b' '..=b'~', 0]))
}

fn is_utf8(output: &[u8]) -> bool {
    let error = std::str::from_utf8(output).err();
    // The limit on output may have cut the last character.
    error.is_none_or(|e| e.error_len().is_none() && output.len() >= crate::OUTPUT_MAX)
}

fn from_oem(output: &[u8]) -> String {
    let (bytes, length) = (output.as_ptr(), output.len().min(i32::MAX as usize) as i32);
    // SAFETY: the input has the stated length, and with a size of zero nothing is written.
    let needed = unsafe { MultiByteToWideChar(CP_OEMCP, 0, bytes, length, null_mut(), 0) };
    let mut units = vec![0; needed.max(0) as usize];
    // SAFETY: both buffers have their stated lengths.
    let written =
        unsafe { MultiByteToWideChar(CP_OEMCP, 0, bytes, length, units.as_mut_ptr(), needed) };
    match written {
        0 => String::from_utf8_lossy(output).into_owned(),
        _ => String::from_utf16_lossy(&units),
    }
}
