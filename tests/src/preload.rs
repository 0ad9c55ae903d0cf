//! Builds `LD_PRELOAD` libraries for fault injection and writes their control files.

use std::fs;
use std::path::{Path, PathBuf};

use crate::guard::find_program;
use crate::netns::Machine;
use crate::process::must;

/// Returns `None` without a C compiler.
pub fn build(dir: &Path, name: &str, source: &str) -> Option<PathBuf> {
    find_program("cc")?;
    let (file, library) = (
        dir.join(format!("{name}.c")),
        dir.join(format!("{name}.so")),
    );
    fs::write(&file, source).expect("source file");
    must(
        &[
            "cc",
            "-shared",
            "-fPIC",
            "-O1",
            "-o",
            &library.to_string_lossy(),
            &file.to_string_lossy(),
            "-ldl",
        ],
        "",
    );
    Some(library)
}

/// Preloads the library and points `variable` at the control file `{dir}/NAME`.
pub fn environment(library: &Path, variable: &str, name: &str) -> Vec<(String, String)> {
    vec![
        ("LD_PRELOAD".into(), library.to_string_lossy().into_owned()),
        (variable.into(), format!("{{dir}}/{name}")),
    ]
}

/// Replaces a control file atomically.
pub fn configure(machine: &Machine, name: &str, text: &str) {
    let new = machine.dir().join(format!("{name}.new"));
    fs::write(&new, text).expect("a file");
    fs::rename(new, machine.dir().join(name)).expect("a file");
}
