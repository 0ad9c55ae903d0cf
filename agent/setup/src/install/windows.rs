//! Installs and removes the programs and the Windows service without the MSI.

use super::error::{InstallError, at};
use ha_config::AgentConfig;
use ha_os::fs::{
    check_service_program, check_trusted_program, remove_if_exists, repair_service_directory,
};
use ha_os::service::{self, Status};
use ha_os::{paths, users};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// `ha-cli.exe` is installed only if it is next to `ha-agent.exe`.
const PROGRAMS: [&str; 2] = ["ha-agent.exe", "ha-cli.exe"];
/// Tells an installation by this command from one by the MSI, which uses the same directory. The
/// MSI looks for this name.
const MARKER: &str = "installed.txt";
const MARKER_TEXT: &str = "Installed by `ha-agent install`. Remove with `ha-agent uninstall`.\r\n";

/// Installs or upgrades the programs and the service. Returns one line per step.
///
/// # Errors
/// The MSI is installed, this process is not elevated, or a step fails.
pub fn install(root: &Path) -> Result<Vec<String>, InstallError> {
    let directory = program_directory(root)?;
    refuse_msi(&directory, "upgrade it with the new MSI")?;
    let own = std::env::current_exe().map_err(InstallError::OwnPath)?;
    let sources = [own.clone(), own.with_file_name(PROGRAMS[1])];
    // Unsafe programs and an unsafe data directory are refused before anything has changed.
    for from in sources.iter().filter(|from| from.exists()) {
        check_trusted_program(from).map_err(|error| InstallError::UntrustedProgram {
            path: from.clone(),
            error,
        })?;
    }
    let mut done = Vec::from_iter(create_base_directory()?);
    fs::create_dir_all(&directory).map_err(at(&directory))?;
    for (name, from) in PROGRAMS.into_iter().zip(sources) {
        if from.exists() {
            let to = directory.join(name);
            replace_program(&fs::read(&from).map_err(at(&from))?, &to).map_err(at(&to))?;
            done.push(format!("installed {}", to.display()));
        }
    }
    let (marker, program) = (directory.join(MARKER), directory.join(PROGRAMS[0]));
    fs::write(&marker, MARKER_TEXT).map_err(at(&marker))?;
    check_service_program(&program)?;
    service::register(&program)?;
    done.push("registered the service ha-agent".to_owned());
    done.extend(apply_settings()?);
    Ok(done)
}

/// Applies to the registered service all that the MSI cannot set. It can be repeated.
///
/// # Errors
/// The service is not registered, this process is not elevated, or a step fails.
pub fn apply_settings() -> Result<Vec<String>, InstallError> {
    require_elevation()?;
    let sid = match service::configure()? {
        true => r"enabled the service SID NT SERVICE\ha-agent",
        false => "not enabled: the service SID, which this system does not support",
    };
    service::register_event_source()
        .map_err(|error| InstallError::RegisterEventSource { error })?;
    let warning = create_base_directory()?;
    let mut done = vec![
        "set the service's recovery actions and preshutdown timeout".to_owned(),
        sid.to_owned(),
        "registered the Event Log source ha-agent".to_owned(),
        format!(
            "restricted {} to administrators",
            paths::base_dir().display()
        ),
    ];
    done.extend(warning);
    Ok(done)
}

/// # Errors
/// The service does not start.
pub fn start_if_set_up() -> Result<Option<String>, InstallError> {
    if !is_set_up() {
        return Ok(None);
    }
    service::start()?;
    Ok(Some("started the service ha-agent".to_owned()))
}

/// Removes what [`apply_settings`] added outside the service and the data directory.
///
/// # Errors
/// This process is not elevated, or the registry cannot be written.
pub fn remove_settings() -> Result<Vec<String>, InstallError> {
    require_elevation()?;
    let removed = service::unregister_event_source()
        .map_err(|error| InstallError::RemoveEventSource { error })?;
    let line = removed.then(|| "removed the Event Log source ha-agent".to_owned());
    Ok(line.into_iter().collect())
}

/// Stops the agent and removes what [`install`] created. Configuration, data and logs are kept.
///
/// # Errors
/// The MSI is installed, the agent cannot be stopped, or a file cannot be removed.
pub fn uninstall(root: &Path) -> Result<Vec<String>, InstallError> {
    let directory = program_directory(root)?;
    refuse_msi(&directory, "remove it in Programs and Features")?;
    let mut done = Vec::new();
    if service::unregister()? {
        done.push("removed the service ha-agent".to_owned());
    }
    done.extend(remove_settings()?);
    if !directory.join(MARKER).exists() {
        return Ok(done);
    }
    let own = std::env::current_exe().and_then(fs::canonicalize).ok();
    for file in PROGRAMS
        .into_iter()
        .chain([MARKER])
        .map(|name| directory.join(name))
    {
        fs::remove_file(file.with_extension("old")).ok();
        // This call retries, because the address watchdog may still be exiting.
        match ha_os::fs::remove_file(&file) {
            Ok(()) => done.push(format!("removed {}", file.display())),
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(_) if fs::canonicalize(&file).ok() == own => done.push(format!(
                "a running program cannot remove itself: delete {} after this command",
                directory.display()
            )),
            Err(e) => return Err(at(&file)(e)),
        }
    }
    // This fails if the directory has other files, which stay.
    fs::remove_dir(&directory).ok();
    Ok(done)
}

/// An installed service only needs its settings.
pub(super) fn refresh() -> Result<(), InstallError> {
    apply_settings().map(drop)
}

fn program_directory(root: &Path) -> Result<PathBuf, InstallError> {
    if root != Path::new("/") {
        return Err(InstallError::RootUnsupported);
    }
    require_elevation()?;
    let programs = std::env::var_os("ProgramFiles").ok_or(InstallError::NoProgramFiles)?;
    Ok(Path::new(&programs).join("ha-agent"))
}

fn require_elevation() -> Result<(), InstallError> {
    match users::is_elevated() {
        true => Ok(()),
        false => Err(InstallError::NotElevated),
    }
}

fn refuse_msi(directory: &Path, remedy: &'static str) -> Result<(), InstallError> {
    if directory.join(MARKER).exists() || service::query()? == Status::NotInstalled {
        return Ok(());
    }
    let program = service::program()?.unwrap_or_default();
    Err(InstallError::ForeignService { program, remedy })
}

/// Returns a warning if the directory's permissions were reset.
fn create_base_directory() -> Result<Option<String>, InstallError> {
    repair_service_directory(paths::base_dir()).map_err(at(paths::base_dir()))
}

fn is_set_up() -> bool {
    let file = paths::agent_config();
    let config = ha_config::read(Path::new(file)).and_then(|text| AgentConfig::parse(file, &text));
    match config {
        Ok(config) => config.data_dir.join("identity.json").exists(),
        // The service reports what is wrong with an existing file.
        Err(_) => Path::new(file).exists(),
    }
}

/// A running program cannot be overwritten, but it can be renamed.
fn replace_program(content: &[u8], file: &Path) -> io::Result<()> {
    if fs::read(file).is_ok_and(|installed| installed == content) {
        return Ok(());
    }
    let (new, old) = (file.with_extension("new"), file.with_extension("old"));
    remove_if_exists(&new)?;
    fs::write(&new, content)?;
    ha_os::fs::open_to_sync(&new)?.sync_all()?;
    if file.exists() {
        ha_os::fs::rename(file, &old)?;
    }
    ha_os::fs::rename(&new, file)?;
    // This fails while the old program runs. The next upgrade replaces the file.
    fs::remove_file(&old).ok();
    Ok(())
}
