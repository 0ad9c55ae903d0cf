//! The commands that change the machine: `setup`, `install`, `uninstall` and `cleanup`.

use super::{AlreadyReported, has_service, print_result};
use crate::args::Output;
use ha_agent::BoxError;
use ha_setup::setup::error::SetupError;
use ha_setup::{install, setup};
use std::path::Path;

pub(super) async fn setup(options: setup::Options, output: Output) -> Result<(), BoxError> {
    let report = match setup::run(options, output == Output::Json).await {
        // The exit code depends on this type.
        Err(SetupError::Config(problems)) => return Err(problems.into()),
        result => result?,
    };
    print_result(output, &report.text, &report.json);
    if report.has_failed {
        return Err(AlreadyReported.into());
    }
    Ok(())
}

/// Applies only the settings that a package cannot.
pub(super) fn apply_settings(start: bool, output: Output) -> Result<(), BoxError> {
    // The firewall must be open before the service starts.
    let mut done = install::apply_settings()?;
    done.extend(setup::reapply());
    if start {
        done.extend(install::start_if_set_up()?);
    }
    print_steps(output, &done);
    Ok(())
}

pub(super) fn remove_settings(output: Output) -> Result<(), BoxError> {
    let mut done = install::remove_settings()?;
    done.extend(setup::revert());
    print_steps(output, &done);
    Ok(())
}

pub(super) fn install(root: &Path, output: Output) -> Result<(), BoxError> {
    let mut done = install::install(root)?;
    if root == Path::new("/") {
        done.extend(setup::reapply());
    }
    let next = format!(
        "next: run `ha-agent setup`; or write {}, then `ha-agent init` or `ha-agent join`, then `{}`",
        ha_os::paths::agent_config(),
        ha_os::service::COMMANDS.enable
    );
    print_result(
        output,
        &format!("{}\n{next}", done.join("\n")),
        &serde_json::json!({ "done": done }),
    );
    Ok(())
}

pub(super) fn uninstall(root: &Path, output: Output) -> Result<(), BoxError> {
    let mut done = install::uninstall(root)?;
    // The service of a Linux package remains, and still needs its permissions.
    if root == Path::new("/") && (ha_os::WINDOWS || !has_service()) {
        done.extend(setup::revert());
    }
    if root == Path::new("/") && ha_node_host::platform::HAS_KERNEL_MODE {
        let left = ha_node_host::cleanup::cleanup(false)?.removed;
        done.extend(left.iter().map(|what| format!("removed {what}")));
    }
    print_steps(output, &done);
    Ok(())
}

pub(super) fn cleanup(for_restart: bool, output: Output) -> Result<(), BoxError> {
    let found = ha_node_host::cleanup::cleanup(for_restart)?;
    print_result(
        output,
        &found.to_string(),
        &serde_json::json!({ "removed": found.removed, "rules_looked_at": found.rules_checked }),
    );
    if found.rules_checked {
        Ok(())
    } else {
        Err(AlreadyReported.into())
    }
}

fn print_steps(output: Output, done: &[String]) {
    let json = serde_json::json!({ "done": done });
    if output == Output::Json || !done.is_empty() {
        print_result(output, &done.join("\n"), &json);
    }
}
