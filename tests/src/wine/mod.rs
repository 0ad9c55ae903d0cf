//! Runs the Windows programs under wine, on a test machine.
//!
//! Each machine has its own prefix and wineserver, because the wineserver owns the sockets.

mod agent;
mod ip_helper;
mod npcap;
mod programs;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

pub use ip_helper::{AddressEvent, DadState, IpHelper, StackSettings};
pub use npcap::Adapter;
pub use programs::program;

use crate::netns::Machine;
use crate::process::{self, Finished, Process, must};
use crate::wait;

/// The programs that these tests need.
pub const TOOLS: [&str; 5] = [
    "wine",
    "wineserver",
    "x86_64-w64-mingw32-gcc",
    "wixl",
    "msibuild",
];
/// The programs are not optimised, and wine is slow.
pub const BOUND: Duration = Duration::from_secs(120);
pub const AGENT: &str = r"C:\Program Files\ha-agent\ha-agent.exe";
pub const CLI: &str = r"C:\Program Files\ha-agent\ha-cli.exe";
pub const SPOC: &str = "Dispatcher Paragon Spooler Controller";
pub const SPOC_CONF: &str = r"C:\Paragon\SPOC\conf\modules\spoc.conf";

const SETTINGS: [(&str, &str); 2] = [
    ("WINEDEBUG", "-all"),
    // Wine would otherwise load its own libraries in place of the stand-ins.
    (
        "WINEDLLOVERRIDES",
        "mscoree,mshtml,winemenubuilder.exe=d;wpcap,iphlpapi=n,b",
    ),
];

/// Starts wine without address space randomisation, which its children inherit. Debian's wine has
/// no preloader, so a random heap can cover the fixed page of `KUSER_SHARED_DATA`. The process then
/// fails to start, and `CreateProcess` reports error 1359.
const FIXED_LAYOUT: [&str; 2] = ["setarch", "--addr-no-randomize"];

/// A running wine session. Dropping it is a power loss for its processes.
pub struct Windows {
    namespace: String,
    prefix: PathBuf,
    processes: Mutex<Vec<Process>>,
    ip_helper: OnceLock<IpHelper>,
}

impl Windows {
    /// Starts wine and its automatic services. The disk `C:` survives from an earlier boot.
    pub fn boot(machine: &Machine) -> Windows {
        Windows::boot_with(machine, &[])
    }

    /// Like [`Windows::boot`]. On a new machine, it sets these system environment variables.
    pub fn boot_with(machine: &Machine, variables: &[(String, String)]) -> Windows {
        let prefix = machine.dir().join("wine");
        if !prefix.exists() {
            copy_template(&prefix);
            set_system_variables(&prefix, variables);
        }
        let windows = Windows {
            namespace: machine.namespace().to_owned(),
            prefix,
            processes: Mutex::default(),
            ip_helper: OnceLock::new(),
        };
        windows.start_ip_helper_if_installed();
        windows.start_wine();
        windows
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace]);
        configure(command.args(FIXED_LAYOUT).args(words), &self.prefix);
        command
    }

    fn start_wine(&self) {
        let log = self.prefix.with_extension("log");
        let start = |name, words| Process::start(name, self.command(words), &log);
        // The background processes inherit a log file here. They would keep a pipe open for ever.
        let mut server = start("wineserver", &["wineserver", "--persistent"]);
        let ended = |process: &mut Process| process.ended().ok_or_else(|| process.tail());
        wait::until("wineserver to start", BOUND, || ended(&mut server));
        let mut boot = start("wineboot", &["wine", "cmd", "/c", "exit"]);
        wait::until("wine to boot", BOUND, || ended(&mut boot));
        self.processes.lock().unwrap().extend([server, boot]);
    }

    /// The mount manager of wine 8.0 stops answering after any program with many overlapping
    /// `IcmpSendEcho2` calls is killed. The agent makes such calls while it measures a failover.
    /// Every program that reads a file's metadata then hangs, until wine is restarted.
    fn restart_wine_if_hung(&self) {
        let volume = self.run_for(
            &[r"C:\windows\system32\cmd.exe", "/c", "vol"],
            Duration::from_secs(20),
        );
        if volume.ok().is_err() {
            crate::guard::say("wine's mount manager does not answer: restarting wine");
            for option in ["--kill", "--wait"] {
                process::run(self.command(&["wineserver", option]), b"", BOUND);
            }
            self.start_wine();
        }
    }

    /// The Linux path of a file on `C:`.
    pub fn path(&self, windows: &str) -> PathBuf {
        let relative = windows.strip_prefix(r"C:\").expect("a path on C:");
        (self.prefix.join("drive_c")).join(relative.replace('\\', "/"))
    }

    /// Writes a file on `C:`, with its directories.
    pub fn write(&self, windows: &str, content: impl AsRef<[u8]>) {
        let path = self.path(windows);
        std::fs::create_dir_all(path.parent().expect("a directory")).expect("its directories");
        std::fs::write(path, content).expect("a file");
    }

    /// A running agent must not find half a file, and the template shares its files.
    fn replace(&self, file: &str, content: &[u8]) {
        let new = format!("{file}.new");
        self.write(&new, content);
        std::fs::rename(self.path(&new), self.path(file)).expect("the file is replaced");
    }

    pub fn read(&self, windows: &str) -> String {
        let bytes = std::fs::read(self.path(windows)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Copies a program or package to `C:`.
    pub fn copy(&self, from: &Path, windows: &str) {
        self.write(windows, "");
        std::fs::copy(from, self.path(windows)).expect("a copy");
    }

    /// Runs a Windows program as an administrator, in `C:\`.
    pub fn run(&self, words: &[&str]) -> Finished {
        self.run_for(words, BOUND)
    }

    pub fn run_for(&self, words: &[&str], bound: Duration) -> Finished {
        let mut command = self.command(&[&["wine"], words].concat());
        command.current_dir(self.path(r"C:\"));
        process::run(command, b"", bound)
    }

    /// Returns the output of a program that must succeed.
    #[track_caller]
    pub fn must(&self, words: &[&str]) -> String {
        let done = self.run(words).ok();
        done.unwrap_or_else(|why| panic!("{words:?}: {why}"))
    }

    /// Installs Dispatcher Paragon's files in `C:\Paragon`, and starts a service that copies
    /// [`SPOC_CONF`] to `spoc.loaded` there and listens on port 5555.
    pub fn install_spooler_controller(&self, config: &str) {
        const PROGRAM: &str = r"C:\Paragon\spoc.exe";
        self.write(SPOC_CONF, config);
        let properties = "infrastructureServiceAddresses=10.77.0.1\r\n";
        self.write(r"C:\Paragon\SPOC\ims\application.properties", properties);
        let source = include_str!("spooler_controller.c");
        programs::compile(source, "-lws2_32", &self.path(PROGRAM));
        self.must(&["sc", "create", SPOC, "binpath=", PROGRAM, "start=", "auto"]);
        self.must(&["net", "start", SPOC]);
    }

    /// Does what `net stop` does on Windows. Wine's returns while the service is still stopping.
    #[track_caller]
    pub fn stop_service(&self, name: &str) {
        self.must(&["net", "stop", name]);
        wait::until("the service to stop", BOUND, || {
            let status = self.run(&["sc", "query", name]).text();
            status.contains("STOPPED").then_some(()).ok_or(status)
        });
    }

    /// The words that make a Linux command on this machine run a Windows program.
    pub fn launcher(&self, program: &str) -> Vec<String> {
        let settings = SETTINGS.map(|(name, value)| format!("{name}={value}"));
        let head = [FIXED_LAYOUT, ["env", "--unset=DISPLAY"]].concat();
        let head: Vec<String> = head.into_iter().map(str::to_owned).collect();
        let prefix = format!("WINEPREFIX={}", self.prefix.display());
        let tail = [prefix, "wine".to_owned(), program.to_owned()];
        [&head[..], &settings, &tail].concat()
    }

    /// Runs the installed `ha-cli` and returns its JSON.
    pub fn cli(&self, words: &[&str]) -> Result<String, String> {
        self.run(&[&[CLI, "--output", "json"], words].concat()).ok()
    }

    /// The Linux process IDs of this machine's running programs with this file name.
    pub fn pids(&self, file_name: &str) -> Vec<u32> {
        let has_name = |pid: &u32| {
            let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            line.split('\0')
                .next()
                .is_some_and(|p| p.ends_with(file_name))
        };
        let pids = crate::netns::pids_in(&self.namespace);
        pids.into_iter().filter(has_name).collect()
    }
}

impl Drop for Windows {
    fn drop(&mut self) {
        let log = self.path(r"C:\ProgramData\ha-agent\logs\ha-agent.log");
        if std::thread::panicking() {
            eprintln!("--- {}:\n{}", log.display(), process::tail(&log, 20));
        } else if let Some(message) = process::logged_panic(&log) {
            panic!("the agent panicked:\n{message}");
        }
    }
}

fn configure(command: &mut Command, prefix: &Path) {
    command
        .env("WINEPREFIX", prefix)
        .envs(SETTINGS)
        .env_remove("DISPLAY");
}

/// Services read the environment at boot, so the registry file is changed before wine starts.
fn set_system_variables(prefix: &Path, variables: &[(String, String)]) {
    let file = prefix.join("system.reg");
    let mut text = std::fs::read_to_string(&file).expect("system.reg");
    text += "\n[System\\\\CurrentControlSet\\\\Control\\\\Session Manager\\\\Environment]\n";
    text.extend((variables.iter()).map(|(name, value)| format!("{name:?}={value:?}\n")));
    std::fs::write(file, text).expect("system.reg");
}

/// Links the template's files where possible. Only the registry is changed in place.
fn copy_template(prefix: &Path) {
    let script = r#"{ cp -al "$0" "$1" || { rm -rf "$1" && cp -a "$0" "$1"; }; } &&
        cp --remove-destination "$0"/*.reg "$1""#;
    let template = template_near(prefix);
    let [from, to] = [&template, prefix].map(Path::to_string_lossy);
    must(&["sh", "-c", script, &from, &to], "");
}

/// Links do not cross file systems, so the tmpfs of a test run gets one copy of the template.
fn template_near(prefix: &Path) -> PathBuf {
    let Some(tmpfs) = std::env::var_os("HA_TEST_TMPFS").filter(|dir| prefix.starts_with(dir))
    else {
        return programs::template().to_owned();
    };
    let copy = Path::new(&tmpfs).join("wine-prefix");
    let script = r#"[ -d "$1" ] || { cp -aT "$0" "$1.new" && mv "$1.new" "$1"; }"#;
    let mut command = Command::new("flock");
    command
        .arg(&tmpfs)
        .args(["sh", "-c", script])
        .arg(programs::template())
        .arg(&copy);
    process::run(command, b"", Duration::from_secs(300))
        .ok()
        .expect("a copy of the template");
    copy
}
