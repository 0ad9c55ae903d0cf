//! The `run` command.

use super::{agent_and_warnings, stop_on_signal};
use ha_agent::BoxError;
use std::path::Path;
use std::path::PathBuf;
use tokio_util::sync::CancellationToken;

/// Runs the agent until it receives a stop signal.
pub(super) async fn run(config: PathBuf) -> Result<(), BoxError> {
    ha_web::this_agent::CONFIG_PATH.get_or_init(|| config.clone());
    let (agent, warnings) = agent_and_warnings(&config)?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let stop = CancellationToken::new();
    let stop_now = stop_on_signal(&stop)?;
    let data_dir = agent.data_dir.clone();
    ha_setup_migrate::upgrade_data_dir(&data_dir)
        .map_err(|e| explain_full_disk(e.into(), &data_dir))?;
    let ended = ha_agent::run::run(agent, stop, stop_now).await;
    ended.map_err(|e| explain_full_disk(e, &data_dir))?;
    Ok(())
}

/// Explains a full disk. sled and openraft pass the cause on only as text.
fn explain_full_disk(error: BoxError, data_dir: &Path) -> BoxError {
    let text = error.to_string();
    // Windows translates its messages, so only the number identifies ERROR_DISK_FULL.
    let system = match ha_os::WINDOWS {
        true => "(os error 112)",
        false => "No space left on device",
    };
    let signs = [system, "StorageFull"];
    if !signs.iter().any(|sign| text.contains(sign)) {
        return error;
    }
    format!(
        "the disk that holds {} is full (No space left on device): free some space and restart the agent. No acknowledged change was lost",
        data_dir.display()
    )
    .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_explained() {
        let library = "storage error: when Write Logs: Os { code: 28, kind: StorageFull, message: \"No space left on device\" }";
        let message = explain_full_disk(library.into(), Path::new("/data")).to_string();
        assert!(
            message.starts_with(
                "the disk that holds /data is full (No space left on device): free some space"
            ),
            "{message}"
        );
        assert!(!message.contains("Os {"), "{message}");
        let other = explain_full_disk("another".into(), Path::new("/data"));
        assert_eq!(other.to_string(), "another");
    }
}
