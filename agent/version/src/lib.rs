//! The text of `--version`, including the Git commit.
//!
//! This is a macro because a build script would recompile its whole package after every commit.
//! Only the `main` functions expand the macro, so no library depends on the commit.

use std::path::Path;
use std::process::Command;

use proc_macro::TokenStream;

/// Expands to a `&'static str` such as `1.2.3 (0123456789)`, or `1.2.3` outside a Git checkout.
/// The commit has the suffix `-dirty` if tracked files were modified.
///
/// A release binary is recompiled when `HEAD` moves. A debug binary keeps the commit of its last
/// compilation until its sources change.
#[proc_macro]
pub fn version(_: TokenStream) -> TokenStream {
    let mut text = env!("CARGO_PKG_VERSION").to_owned();
    if let Some(commit) = git(&["rev-parse", "--short=10", "HEAD"]) {
        let changes = git(&["status", "--porcelain", "--untracked-files=no"]).unwrap_or_default();
        let suffix = if changes.is_empty() { "" } else { "-dirty" };
        text += &format!(" ({commit}{suffix})");
    }
    // Cargo watches included files, and Git appends to the reflog whenever HEAD moves.
    let dependency = git(&["rev-parse", "--absolute-git-dir"])
        .map(|directory| format!("{directory}/logs/HEAD"))
        .filter(|reflog| Path::new(reflog).is_file())
        .map(|reflog| {
            format!("#[cfg(not(debug_assertions))] const _: &[u8] = include_bytes!({reflog:?});")
        })
        .unwrap_or_default();
    let code = format!("{{ {dependency} {text:?} }}");
    code.parse().expect("a block with a string literal")
}

fn git(args: &[&str]) -> Option<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2)?;
    // A source archive may have been unpacked inside an unrelated repository.
    if !root.join(".git").exists() {
        return None;
    }
    let mut git = Command::new("git");
    git.current_dir(root).arg("--no-optional-locks").args(args);
    let output = git.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
