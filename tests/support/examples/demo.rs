//! `cargo demo`: builds the current programs, and runs `ha-cli demo` with the given arguments.
//!
//! `cargo run` builds only one program, but the demo needs `ha-agent` beside `ha-cli`.

use std::io;
use std::process::{Command, ExitCode};

use ha_test_support::cargo;

fn main() -> io::Result<ExitCode> {
    if !cargo::build_programs().status()?.success() {
        return Ok(ExitCode::FAILURE);
    }
    let cli = cargo::profile_dir().join(format!("ha-cli{}", std::env::consts::EXE_SUFFIX));
    let mut demo = cargo::clean_command(cli);
    demo.arg("demo").args(std::env::args_os().skip(1));
    run(&mut demo)
}

/// The demo replaces this process, so that the shell waits for its cleanup after Ctrl-C.
#[cfg(unix)]
fn run(demo: &mut Command) -> io::Result<ExitCode> {
    Err(std::os::unix::process::CommandExt::exec(demo))
}

/// Ctrl-C reaches every process of the console. This one outlives it, and waits for the demo's cleanup.
#[cfg(windows)]
fn run(demo: &mut Command) -> io::Result<ExitCode> {
    use windows_sys::Win32::System::Console::SetConsoleCtrlHandler;

    // The demo would inherit the setting that ignores Ctrl-C, but it does not inherit a handler.
    extern "system" fn is_handled(_event: u32) -> i32 {
        1
    }
    // SAFETY: the handler is a function that touches no memory.
    if unsafe { SetConsoleCtrlHandler(Some(is_handled), 1) } == 0 {
        return Err(io::Error::last_os_error());
    }
    let code = demo.status()?.code();
    let code = code.and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}
