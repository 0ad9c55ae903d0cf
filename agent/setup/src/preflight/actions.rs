//! Checks that the agent would run the program of each action. Hooks, triggers and `command` checks
//! all run actions.

use super::{CheckOutcome, PreflightContext};
use ha_os::{fs, paths};
use std::path::Path;

/// A refusal only warns, because the node works without the action.
pub(super) fn programs(context: &PreflightContext) -> CheckOutcome {
    // Unlike this process, the service does not trust the administrator's own account.
    let check = match context.config.data_dir.starts_with(paths::base_dir()) {
        true => fs::check_service_program,
        false => fs::check_trusted_program,
    };
    let actions = context.config.actions.iter();
    let programs = Vec::from_iter(actions.filter_map(|a| Some((&a.name, a.command.first()?))));
    if programs.is_empty() {
        return CheckOutcome::skipped("agent.toml has no action that runs a program");
    }
    let refused = programs.into_iter().filter_map(|(name, program)| {
        let error = check(Path::new(program)).err()?;
        Some(format!("action {name} cannot run {program}: {error}"))
    });
    let refused = Vec::from_iter(refused);
    if refused.is_empty() {
        return CheckOutcome::ok("the agent accepts the program of each action");
    }
    CheckOutcome::warning(
        refused.join("; "),
        r"put the program in a folder under C:\Program Files, and correct `command` in agent.toml",
    )
}
