//! Boots systemd in new namespaces on a disposable overlay of `/`. Its `eth0` has 10.79.0.1/24.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::netns::Machine;
use crate::process::{Finished, Process, must, run};
use crate::turn::{Taken, Turn};
use crate::wait;

/// Boots within a second or two.
const BOUND: Duration = Duration::from_secs(30);
/// `ha-agent setup` waits about 20 s for a member that does not answer.
const COMMAND_BOUND: Duration = Duration::from_secs(90);
/// The drain may take 315 s, but no test has a job that lasts so long.
const SHUTDOWN_BOUND: Duration = Duration::from_secs(180);

/// Keeps a mount namespace whose root is the overlay. `$0` is a working directory.
const DISK: &str = r#"
set -e
mount -t tmpfs ha-test "$0"
mkdir "$0/upper" "$0/work" "$0/root"
mount -t overlay ha-test -o "lowerdir=/,upperdir=$0/upper,workdir=$0/work" "$0/root"
cd "$0/root"
mount -t proc ha-test proc
mount --rbind /dev dev
pivot_root . mnt
umount -l /mnt
exec sleep infinity
"#;

/// The script that PID 1 runs before it becomes systemd.
const BOOT: &str = r#"
set -e
umount /proc
mount -t proc ha-test /proc
mount -t sysfs ha-test /sys
mount -t cgroup2 ha-test /sys/fs/cgroup
mount -t tmpfs ha-test /run
mount -t tmpfs ha-test /tmp
ip link set lo up
ip link add eth0 type veth peer name cable
ip link set cable up
ip link set eth0 up
ip address add 10.79.0.1/24 dev eth0
touch /run/ready-to-boot
exec env -i container=ha-test PATH=/usr/sbin:/usr/bin:/sbin:/bin /lib/systemd/systemd --system --unit=basic.target --show-status=0
"#;

/// The overlay inherits the host's enabled services, and shares its terminals.
const DISABLE_HOST_SERVICES: &str = "
set -e
rm -f /etc/systemd/system/multi-user.target.wants/* /etc/systemd/system/timers.target.wants/* /etc/rc?.d/S*
systemctl mask getty.target systemd-logind.service rc-local.service
";

pub struct Booted {
    init: u32,
    cgroup: PathBuf,
    /// The cgroup2 mount point, if it was mounted here.
    mounted: Option<PathBuf>,
    log: PathBuf,
    /// The parent of PID 1, while the machine is on.
    outer: Option<Process>,
    /// Outlasts a reboot.
    disk: Process,
    _turn: Taken,
}

impl Booted {
    /// Fails if the kernel does not allow mounting an overlay or a cgroup2 hierarchy.
    pub fn boot(dir: &Path) -> Result<Booted, String> {
        let turn = Turn::BesideOthers.take();
        let (root, mounted) = cgroups(dir)?;
        static BOOTS: AtomicU32 = AtomicU32::new(0);
        let number = BOOTS.fetch_add(1, Ordering::Relaxed);
        let cgroup = root.join(format!("ha-tests-{}-{number}", std::process::id()));
        let place = dir.join("machine");
        fs::create_dir(&place).expect("a directory");
        let log = dir.join("boot.log");
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "--propagation", "private", "bash", "-c", DISK])
            .arg(place);
        let mut booted = Booted {
            init: 0,
            cgroup,
            mounted,
            outer: None,
            disk: Process::start("a disk", command, &log),
            log,
            _turn: turn,
        };
        let disk = &mut booted.disk;
        wait::try_until(BOUND, || {
            let is_decided = disk.ended().is_some() || is_named(disk.pid(), "sleep");
            is_decided.then_some(()).ok_or_else(|| disk.tail())
        })?;
        if disk.ended().is_some() {
            return Err(disk.tail());
        }
        booted.power_on()?;
        Ok(booted)
    }

    /// Boots as far as `basic.target`, with an unplugged cable.
    fn power_on(&mut self) -> Result<(), String> {
        let cgroup = &self.cgroup;
        fs::create_dir(cgroup).map_err(|e| format!("{}: {e}", cgroup.display()))?;
        let spaces = [
            "--pid",
            "--fork",
            "--kill-child",
            "--mount",
            "--uts",
            "--ipc",
            "--cgroup",
            "--net",
            "--propagation",
            "private",
        ];
        // Enter the cgroup first, so that it becomes the root of the cgroup namespace.
        let script = format!(
            "echo $$ > '{}/cgroup.procs' && exec nsenter --target {} --mount unshare {} bash -c '{BOOT}'",
            cgroup.display(),
            self.disk.pid(),
            spaces.join(" ")
        );
        let mut command = Command::new("bash");
        command.args(["-c", &script]);
        let outer = self
            .outer
            .insert(Process::start("a machine", command, &self.log));
        self.init = wait::try_until(BOUND, || {
            if outer.ended().is_some() {
                return Ok(0);
            }
            let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", outer.pid()))
                .unwrap_or_default();
            let child = children
                .split_whitespace()
                .next()
                .and_then(|id| id.parse::<u32>().ok())
                .ok_or("no first process yet")?;
            if is_named(child, "systemd") {
                Ok(child)
            } else {
                Err("no systemd yet".to_owned())
            }
        })?;
        if self.init == 0 {
            return Err(fs::read_to_string(&self.log).unwrap_or_default());
        }
        wait::until("systemd to have booted", BOUND, || {
            let state = self.run(&["systemctl", "is-system-running"]).text();
            if ["running", "degraded"].contains(&state.trim()) {
                Ok(())
            } else {
                Err(state)
            }
        });
        Ok(())
    }

    /// Makes it safe to start `multi-user.target`. Call it before enabling any service.
    pub fn disable_host_services(&self) {
        self.must(&["sh", "-c", DISABLE_HOST_SERVICES]);
    }

    /// Lets systemd shut the machine down, and boots it again as [`Booted::boot`] does. Only the
    /// files survive. Returns how long the shutdown took.
    pub fn reboot(&mut self) -> Duration {
        let began = Instant::now();
        // The shutdown may kill this command before it exits.
        let asked = self.run(&[
            "systemctl",
            "start",
            "--no-block",
            "--job-mode=replace-irreversibly",
            "reboot.target",
        ]);
        let outer = self.outer.as_mut().expect("the machine is on");
        wait::until("the machine to shut down", SHUTDOWN_BOUND, || {
            outer.ended().ok_or_else(|| format!("{asked:?}"))
        });
        let took = began.elapsed();
        self.power_off().expect("all processes end");
        self.power_on().expect("the machine boots again");
        took
    }

    fn power_off(&mut self) -> Result<(), String> {
        let Some(mut outer) = self.outer.take() else {
            return Ok(());
        };
        // This also kills its PID 1, and thus all other processes.
        outer.kill();
        wait::try_until(BOUND, || {
            remove_groups(&self.cgroup).map_err(|e| e.to_string())
        })
    }

    pub fn run(&self, words: &[&str]) -> Finished {
        self.run_for(words, COMMAND_BOUND)
    }

    pub fn run_for(&self, words: &[&str], bound: Duration) -> Finished {
        let mut command = Command::new("nsenter");
        command
            .args([
                "--target",
                &self.init.to_string(),
                "--all",
                "env",
                "-i",
                "PATH=/usr/sbin:/usr/bin:/sbin:/bin",
                "LC_ALL=C",
            ])
            .args(words);
        run(command, b"", bound)
    }

    /// Panics if the command fails.
    #[track_caller]
    pub fn must(&self, words: &[&str]) -> String {
        self.run(words)
            .ok()
            .unwrap_or_else(|why| panic!("{words:?}: {why}"))
    }

    pub fn path(&self, inside: &str) -> PathBuf {
        Path::new("/proc")
            .join(self.init.to_string())
            .join("root")
            .join(inside.trim_start_matches('/'))
    }
}

impl Drop for Booted {
    fn drop(&mut self) {
        let _ = self.power_off();
        if let Some(mounted) = &self.mounted {
            let _ = run(umount(mounted), b"", BOUND);
        }
    }
}

/// A bridge in a network namespace of its own, which connects booted machines.
pub struct Switch(Process);

impl Switch {
    pub fn start(dir: &Path) -> Switch {
        // By default, a bridge's MAC address changes when its ports do.
        let script = "ip link add lan up address 02:79:00:00:00:fe type bridge && ip address add 10.79.0.254/24 dev lan && echo ready && exec sleep infinity";
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", script]);
        let process = Process::start("a switch", command, &dir.join("switch.log"));
        wait::until("the switch", BOUND, || match process.tail() {
            log if log.contains("ready") => Ok(()),
            log => Err(log),
        });
        Switch(process)
    }

    /// Plugs the machine in, with the address 10.79.0.`number`. The switch is its gateway.
    pub fn connect(&self, machine: &Booted, number: u8) {
        let ip = |pid: u32, words: String| {
            let line = format!("nsenter --target {pid} --net ip {words}");
            must(&line.split(' ').collect::<Vec<_>>(), "");
        };
        let (inside, switch) = (machine.init, self.0.pid());
        // The neighbours' ARP entries must stay valid across a reboot.
        ip(
            inside,
            format!("link set eth0 address 02:79:00:00:00:{number:02x}"),
        );
        ip(inside, "address flush dev eth0 scope global".to_owned());
        ip(inside, format!("address add 10.79.0.{number}/24 dev eth0"));
        ip(inside, format!("link set cable netns {switch}"));
        // The kernel may not yet have removed the port of the machine's previous boot.
        ip(
            switch,
            format!("link set cable name port-{inside} master lan up"),
        );
        ip(inside, "route replace default via 10.79.0.254".to_owned());
    }

    /// Gives a test machine the further interface `site` on this switch, without an address.
    pub fn connect_machine(&self, machine: &Machine) {
        let switch = self.0.pid();
        machine.sh(&format!(
            "ip link add site up type veth peer name port-pc netns {switch} &&
            nsenter --target {switch} --net ip link set port-pc master lan up"
        ));
    }
}

fn is_named(pid: u32, name: &str) -> bool {
    fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|found| found.trim() == name)
}

fn umount(at: &Path) -> Command {
    let mut command = Command::new("umount");
    command.args(["--lazy".as_ref(), at.as_os_str()]);
    command
}

/// A cgroup can be removed only after its children.
fn remove_groups(at: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(at)? {
        let path = entry?.path();
        if path.is_dir() {
            remove_groups(&path)?;
        }
    }
    fs::remove_dir(at)
}

fn cgroups(dir: &Path) -> Result<(PathBuf, Option<PathBuf>), String> {
    let mounts = fs::read_to_string("/proc/mounts").map_err(|e| e.to_string())?;
    let there = mounts
        .lines()
        .map(|line| line.split(' ').collect::<Vec<_>>())
        .find(|fields| {
            fields.get(2) == Some(&"cgroup2") && fields.get(3).is_some_and(|o| o.starts_with("rw"))
        });
    if let Some(fields) = there {
        return Ok((PathBuf::from(fields[1]), None));
    }
    let own = dir.join("cgroups");
    fs::create_dir(&own).expect("a directory");
    let mut command = Command::new("mount");
    command.args(["-t", "cgroup2", "ha-test"]).arg(&own);
    run(command, b"", BOUND).ok()?;
    Ok((own.clone(), Some(own)))
}
