//! Generates the shell completions and the man pages.

use crate::args::Args;
use clap::CommandFactory as _;
use ha_agent::BoxError;
use std::path::Path;
use std::path::PathBuf;

pub(super) fn completions(
    shell: clap_complete::Shell,
    output_file: Option<PathBuf>,
) -> Result<(), BoxError> {
    // In memory first: clap_complete would panic on a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Args::command(), "ha-agent", &mut script);
    match output_file {
        Some(path) => std::fs::write(&path, script)
            .map_err(|e| format!("cannot write {}: {e}", path.display()))?,
        None => std::io::Write::write_all(&mut std::io::stdout(), &script)?,
    }
    Ok(())
}

pub(super) fn manual(directory: &Path) -> Result<(), BoxError> {
    std::fs::create_dir_all(directory)?;
    clap_mangen::generate_to(
        Args::command().version(env!("CARGO_PKG_VERSION")),
        directory,
    )?;
    Ok(())
}
