//! Finds the `ha-agent` executable: from `--agent`, next to `ha-cli`, or by building it.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, BufReader};

use super::screen::Screen;
use crate::exit::{Exit, Failure};

pub(super) async fn agent(named: Option<&Path>, screen: &mut Screen) -> Result<PathBuf, Failure> {
    if let Some(named) = named {
        return match named.is_file() {
            true => Ok(named.to_path_buf()),
            false => Err(Failure::new(
                Exit::Usage,
                format!("ha-agent not found at {}", named.display()),
            )
            .remedy("correct the path in --agent, or omit it")),
        };
    }
    let own = std::env::current_exe()?;
    let beside = own.with_file_name(format!("ha-agent{}", std::env::consts::EXE_SUFFIX));
    if beside.is_file() {
        return Ok(beside);
    }
    match repository() {
        Some(root) => build(&root, screen).await,
        None => Err(Failure::new(
            Exit::Unexpected,
            format!("ha-agent not found at {}", beside.display()),
        )
        .remedy("install it next to ha-cli, or give its path with --agent FILE")),
    }
}

/// The source tree that this program was built from, if it still exists.
fn repository() -> Option<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent()?;
    root.join("agent/Cargo.toml")
        .is_file()
        .then(|| root.to_path_buf())
}

/// Builds the agent. Cargo shows its progress on standard error.
async fn build(root: &Path, screen: &mut Screen) -> Result<PathBuf, Failure> {
    let text = "building ha-agent (the first time this can take a quarter of an hour)";
    screen.phase("build", text, serde_json::json!({ "root": root }))?;
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let failed = |why: String| {
        Failure::new(Exit::Unexpected, format!("cannot build ha-agent: {why}"))
            .remedy("run `cargo build --release --bin ha-agent` to see the error")
    };
    let mut command = tokio::process::Command::new(cargo);
    // `cargo run` sets these for ha-cli. Build scripts that read them would rerun and force a
    // rebuild.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_MANIFEST_") || text.starts_with("CARGO_PKG_") {
            command.env_remove(name);
        }
    }
    let mut child = command
        .args([
            "build",
            "--release",
            "--bin",
            "ha-agent",
            "--message-format=json-render-diagnostics",
        ])
        .current_dir(root)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|why| failed(why.to_string()))?;
    let mut built = None;
    if let Some(stdout) = child.stdout.take() {
        let mut lines = BufReader::new(stdout).lines();
        while let Some(line) = lines.next_line().await? {
            built = executable(&line).or(built);
        }
    }
    let status = child.wait().await?;
    match built {
        Some(path) if status.success() => Ok(path),
        _ => Err(failed(status.to_string())),
    }
}

/// Extracts the path of `ha-agent` from one of cargo's JSON messages.
fn executable(message: &str) -> Option<PathBuf> {
    let message: serde_json::Value = serde_json::from_str(message).ok()?;
    let is_agent =
        message["reason"] == "compiler-artifact" && message["target"]["name"] == "ha-agent";
    message["executable"]
        .as_str()
        .filter(|_| is_agent)
        .map(PathBuf::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_path_is_read_from_cargo_messages() {
        let message = r#"{"reason":"compiler-artifact","target":{"name":"ha-agent"},"executable":"/t/ha-agent"}"#;
        assert_eq!(executable(message), Some(PathBuf::from("/t/ha-agent")));
        assert_eq!(
            executable(
                r#"{"reason":"compiler-artifact","target":{"name":"tokio"},"executable":null}"#
            ),
            None
        );
        assert_eq!(executable("not json"), None);
    }
}
