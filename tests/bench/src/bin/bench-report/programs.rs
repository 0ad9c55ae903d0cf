//! Builds, identifies and runs the programs of a report.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ha_bench::proxies::Peer;
use ha_bench::report::{Result, Setup, read};
use ha_tests::cluster::cargo_build;
use ha_tests::guard::find_program;
use serde_json::Value;
use tempfile::{NamedTempFile, TempDir};

pub struct Programs {
    pub setup: Setup,
    benchmarks: PathBuf,
    product: PathBuf,
    /// Links to the chosen `haproxy`, and is first in the `PATH` of every benchmark.
    links: TempDir,
}

impl Programs {
    pub fn prepare(haproxy: Option<String>) -> Result<Programs> {
        let haproxy = Peer::find(haproxy).ok_or("haproxy was not found: check --haproxy PATH")?;
        let keepalived = find_program("keepalived").ok_or("keepalived is not installed")?;
        let links = tempfile::tempdir()?;
        std::os::unix::fs::symlink(
            haproxy.program.canonicalize()?,
            links.path().join("haproxy"),
        )?;

        let benchmarks = env::current_exe()?.with_file_name("");
        let profile = if cfg!(debug_assertions) {
            "dev"
        } else {
            "release"
        };
        // `cargo run` has built only this program.
        if env::var_os("CARGO_MANIFEST_DIR").is_some() {
            cargo_build(&[
                "--profile",
                profile,
                "-p",
                "ha-tests",
                "-p",
                "ha-bench",
                "--bins",
            ]);
        }
        let product = env::var_os("HA_BIN_DIR").map_or_else(
            || {
                cargo_build(&[
                    "--locked",
                    "--profile=dist",
                    "-p",
                    "ha-agent",
                    "-p",
                    "ha-cli",
                ]);
                Ok(benchmarks.with_file_name("dist"))
            },
            std::path::absolute,
        )?;
        let agent = product.join("ha-agent");
        let name = version(&agent, "--version", 3)?;
        let build = match product.ends_with("dist") {
            true => "packaged build (`dist`)",
            false => "unknown build from `HA_BIN_DIR`",
        };
        let peers = [
            version(&haproxy.program, "-v", 3)?,
            version(&keepalived, "-v", 2)?,
        ];
        let setup = Setup {
            agent: format!("{name}, {build}"),
            benchmarks: format!("`{profile}` build"),
            peers: peers.join(", "),
            machine: machine()?,
        };
        eprintln!("== measuring {} against {}", setup.agent, setup.peers);
        Ok(Programs {
            setup,
            benchmarks,
            product,
            links,
        })
    }

    /// Returns a benchmark's output, and whether it missed a limit.
    pub fn run(&self, line: &str, has_limits: bool, deadline: Instant) -> Result<(Value, bool)> {
        let (mut words, output) = (line.split_whitespace(), NamedTempFile::new()?);
        let path = format!("{}:{}", self.links.path().display(), env::var("PATH")?);
        let mut child = Command::new(self.benchmarks.join(words.next().unwrap_or_default()))
            .args(words.chain(["--output", "json"]))
            .env("HA_BIN_DIR", &self.product)
            .env("PATH", path)
            .stdin(Stdio::null())
            .stdout(output.reopen()?)
            .spawn()?;
        while child.try_wait()?.is_none() {
            if Instant::now() > deadline {
                child.kill()?;
                child.wait()?;
                ha_tests::netns::remove_leftovers();
                return Err("timed out".into());
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        let status = child.wait()?;
        let missed_limit = has_limits && status.code() == Some(1);
        if !status.success() && !missed_limit {
            return Err(status.to_string().into());
        }
        Ok((serde_json::from_str(&read(output.path())?)?, missed_limit))
    }
}

/// The first `words` words that a program prints.
fn version(program: &Path, flag: &str, words: usize) -> Result<String> {
    let output = Command::new(program).arg(flag).output();
    let output = output.map_err(|error| format!("cannot run {}: {error}", program.display()))?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    Ok(Vec::from_iter(text.split_whitespace().take(words)).join(" "))
}

fn machine() -> Result<String> {
    let cpus = read(Path::new("/proc/cpuinfo"))?;
    let model = cpus
        .lines()
        .find_map(|line| line.strip_prefix("model name\t: "));
    let kind = if cpus.contains(" hypervisor") {
        "virtual cores"
    } else {
        "cores"
    };
    let kernel = read(Path::new("/proc/sys/kernel/osrelease"))?;
    Ok(format!(
        "{} {kind} ({}), Linux {}",
        std::thread::available_parallelism()?,
        model.unwrap_or(env::consts::ARCH),
        kernel.split(['-', '\n']).next().unwrap_or_default()
    ))
}
