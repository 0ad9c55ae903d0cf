//! Checks that the service may write the files that hooks edit.
//!
//! The administrator who runs preflight may write almost anything. So if this node is the systemd
//! service, a transient unit with the service's user and sandbox makes the attempt.

use super::{CheckOutcome, PreflightContext, PreflightStage};
use ha_core::base::text::listed;
use ha_hook_files::file::try_write;
use ha_os::service::{self, Status};
use ha_os::users;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The settings of the unit that decide about access to a file.
const PROPERTIES: &str = "User,Group,SupplementaryGroups,AmbientCapabilities,CapabilityBoundingSet,NoNewPrivileges,ProtectSystem,ProtectHome,PrivateTmp,ReadWritePaths,ReadOnlyPaths,InaccessiblePaths,BindPaths";
const REMEDY: &str =
    "hooks fail until the agent can write: see docs/advanced/actions.md#writing-files";

pub(super) fn files(context: &PreflightContext) -> CheckOutcome {
    let edited = context.config.files.iter().filter(|f| f.editor.is_some());
    let (paths, missing): (Vec<&Path>, Vec<&Path>) = edited
        .map(|file| file.path.as_path())
        .partition(|path| !matches!(path.try_exists(), Ok(false)));
    if paths.is_empty() && missing.is_empty() {
        return CheckOutcome::skipped("agent.toml has no file that a hook edits");
    }
    let is_service = is_systemd_service(context);
    let (who, refused) = if !is_service {
        ("this user", refusals(&paths))
    } else if users::name_blocking(users::current()) != "root" {
        return CheckOutcome::skipped("rerun as root to try the write as the service");
    } else {
        match refusals_of_service(&paths) {
            Ok(refused) => ("the service", refused),
            Err(error) => {
                let found = format!("cannot try the write as the service: {error}");
                let remedy = "check `ha-cli hooks status` once the agent runs";
                return CheckOutcome::warning(found, remedy);
            }
        }
    };
    if !refused.is_empty() {
        let found = format!("as {who}: {}", refused.join("; "));
        // A node without these permissions works, and they are often granted after it is created.
        let is_final = context.stage == PreflightStage::Manual && is_service;
        return match is_final {
            true => CheckOutcome::failed(found, REMEDY),
            false => CheckOutcome::warning(found, REMEDY),
        };
    }
    if !missing.is_empty() {
        let remedy = "install the application, or correct `path` in agent.toml";
        let missing = listed(missing.iter().map(|path| path.display()), usize::MAX);
        return CheckOutcome::warning(format!("not found: {missing}"), remedy);
    }
    let paths = listed(paths.iter().map(|path| path.display()), usize::MAX);
    CheckOutcome::ok(format!("{who} can write {paths}"))
}

/// Runs in the transient unit. Reads the paths and prints the errors, both as JSON arrays.
///
/// # Errors
/// Standard input or output fails.
pub fn answer_try_write() -> io::Result<()> {
    let paths: Vec<PathBuf> = serde_json::from_reader(io::stdin())?;
    let paths: Vec<&Path> = paths.iter().map(PathBuf::as_path).collect();
    writeln!(io::stdout(), "{}", serde_json::json!(refusals(&paths)))
}

fn refusals(paths: &[&Path]) -> Vec<String> {
    let refusal = |path: &&Path| Some(format!("{}: {}", path.display(), try_write(path).err()?));
    paths.iter().filter_map(refusal).collect()
}

/// At startup this process is the service. On Windows the service has an administrator's rights.
fn is_systemd_service(context: &PreflightContext) -> bool {
    !ha_os::WINDOWS
        && context.stage != PreflightStage::Starting
        && context.config.data_dir == Path::new(ha_os::paths::data_dir())
        && service::query().is_ok_and(|status| status != Status::NotInstalled)
}

fn refusals_of_service(paths: &[&Path]) -> io::Result<Vec<String>> {
    let mut show = Command::new("systemctl");
    show.args(["show", "--property", PROPERTIES, "ha-agent.service"]);
    let shown = output(show, b"")?;
    let mut run = Command::new("systemd-run");
    run.args(["--quiet", "--pipe", "--wait", "--collect"]);
    let settings = shown.lines().filter(|line| !line.ends_with('='));
    for setting in settings.chain(["RuntimeMaxSec=10"]) {
        run.args(["--property", setting]);
    }
    run.arg(std::env::current_exe()?).arg("try-write");
    // The paths are not arguments, because systemd would expand `$` in them.
    let answer = output(run, &serde_json::to_vec(paths)?)?;
    Ok(serde_json::from_str(&answer)?)
}

fn output(mut command: Command, input: &[u8]) -> io::Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let failed = |why: String| io::Error::other(format!("`{program}` failed: {}", why.trim()));
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let child = command.stderr(Stdio::piped()).spawn();
    let mut child = child.map_err(|error| failed(error.to_string()))?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the program has already exited, its status says why.
        let _ = stdin.write_all(input);
    }
    let done = child.wait_with_output()?;
    if !done.status.success() {
        let errors = String::from_utf8_lossy(&done.stderr);
        return Err(failed(format!("{} {errors}", done.status)));
    }
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}
