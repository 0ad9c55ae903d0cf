//! Boots systemd in new namespaces on a disposable overlay of `/`. Its `eth0` has 10.79.0.1/24.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::netns::Machine;
use crate::process::{Finished, Process, must, run};
use crate::turn::{Taken, Turn};
use crate::wait;

/// Boots within a second or two.
const BOUND: Duration = Duration::from_secs(30);
/// `ha-agent setup` waits about 20 s for a member that does not answer.
const COMMAND_BOUND: Duration = Duration::from_secs(90);

/// The script that PID 1 runs before it becomes systemd. `$0` is a working directory.
const BOOT: &str = r#"
set -e
mount -t tmpfs ha-test "$0"
mkdir "$0/upper" "$0/work" "$0/root"
mount -t overlay ha-test -o "lowerdir=/,upperdir=$0/upper,workdir=$0/work" "$0/root"
cd "$0/root"
mount -t proc ha-test proc
mount -t sysfs ha-test sys
mount -t cgroup2 ha-test sys/fs/cgroup
mount -t tmpfs ha-test run
mount -t tmpfs ha-test tmp
mount --rbind /dev dev
ip link set lo up
ip link add eth0 type veth peer name cable
ip link set cable up
ip link set eth0 up
ip address add 10.79.0.1/24 dev eth0
pivot_root . mnt
umount -l /mnt
touch /run/ready-to-boot
exec env -i container=ha-test PATH=/usr/sbin:/usr/bin:/sbin:/bin /lib/systemd/systemd --system --unit=basic.target --show-status=0
"#;

pub struct Booted {
    init: u32,
    cgroup: PathBuf,
    /// The cgroup2 mount point, if it was mounted here.
    mounted: Option<PathBuf>,
    outer: Process,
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
        fs::create_dir(&cgroup).map_err(|e| format!("{}: {e}", cgroup.display()))?;
        let place = dir.join("machine");
        fs::create_dir(&place).expect("a directory");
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
            "echo $$ > '{}/cgroup.procs' && exec unshare {} bash -c '{BOOT}' '{}'",
            cgroup.display(),
            spaces.join(" "),
            place.display()
        );
        let mut command = Command::new("bash");
        command.args(["-c", &script]);
        let log = dir.join("boot.log");
        let outer = Process::start("a machine", command, &log);
        let mut booted = Booted {
            init: 0,
            cgroup,
            mounted,
            outer,
            _turn: turn,
        };
        booted.init = wait::try_until(BOUND, || {
            if booted.outer.ended().is_some() {
                return Ok(0);
            }
            let children =
                fs::read_to_string(format!("/proc/{0}/task/{0}/children", booted.outer.pid()))
                    .unwrap_or_default();
            let child = children
                .split_whitespace()
                .next()
                .and_then(|id| id.parse::<u32>().ok())
                .ok_or("no first process yet")?;
            if fs::read_to_string(format!("/proc/{child}/comm"))
                .is_ok_and(|name| name.trim() == "systemd")
            {
                Ok(child)
            } else {
                Err("no systemd yet".to_owned())
            }
        })?;
        if booted.init == 0 {
            return Err(fs::read_to_string(&log).unwrap_or_default());
        }
        wait::until("systemd to have booted", BOUND, || {
            let state = booted.run(&["systemctl", "is-system-running"]).text();
            if ["running", "degraded"].contains(&state.trim()) {
                Ok(())
            } else {
                Err(state)
            }
        });
        Ok(booted)
    }

    pub fn run(&self, words: &[&str]) -> Finished {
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
        run(command, b"", COMMAND_BOUND)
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
        // This also kills its PID 1, and thus all other processes.
        self.outer.kill();
        let _ = wait::try_until(BOUND, || {
            remove_groups(&self.cgroup).map_err(|e| e.to_string())
        });
        if let Some(mounted) = &self.mounted {
            let _ = run(umount(mounted), b"", BOUND);
        }
    }
}

/// A bridge in a network namespace of its own, which connects booted machines.
pub struct Switch(Process);

impl Switch {
    pub fn start(dir: &Path) -> Switch {
        let script = "ip link add lan up type bridge && ip address add 10.79.0.254/24 dev lan && echo ready && exec sleep infinity";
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
        ip(inside, "address flush dev eth0 scope global".to_owned());
        ip(inside, format!("address add 10.79.0.{number}/24 dev eth0"));
        ip(inside, format!("link set cable netns {switch}"));
        ip(
            switch,
            format!("link set cable name port-{number} master lan up"),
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
