//! Unpacks a release's archive and runs the current agent on it.

use ha_agent::BoxError;
use ha_core::base::version::RecordVersion;
use ha_format::backup::Backup;
use ha_node::recovery::StoredState;
use ha_node_store::SledStore;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

pub const PASSPHRASE: &str = "fixture passphrase";

pub struct Fixture {
    dir: tempfile::TempDir,
    /// The first three octets of the cluster's loopback addresses.
    pub net: &'static str,
    /// The record version that was active.
    pub version: RecordVersion,
}

impl Fixture {
    pub fn v0_1() -> Fixture {
        Fixture::unpack("0.1", "127.31.1", 1)
    }

    pub fn v0_2_0() -> Fixture {
        Fixture::unpack("0.2.0", "127.31.2", 1)
    }

    pub fn v0_3_0() -> Fixture {
        Fixture::unpack("0.3.0", "127.31.3", 2)
    }

    pub fn v0_4_0() -> Fixture {
        Fixture::unpack("0.4.0", "127.31.4", 3)
    }

    pub fn v0_5_0() -> Fixture {
        Fixture::unpack("0.5.0", "127.31.5", 4)
    }

    pub fn v0_6_0() -> Fixture {
        Fixture::unpack("0.6.0", "127.31.6", 5)
    }

    pub fn v0_7_0() -> Fixture {
        Fixture::unpack("0.7.0", "127.31.7", 6)
    }

    fn unpack(release: &str, net: &'static str, version: u32) -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let archive = format!(
            "{}/tests/fixtures/releases/{release}.tar.xz",
            env!("CARGO_MANIFEST_DIR")
        );
        let tar = Command::new("tar")
            .args(["-xf", &archive])
            .current_dir(&dir)
            .status();
        assert!(tar.unwrap().success(), "tar and xz must be installed");
        let version = RecordVersion(version);
        Fixture { dir, net, version }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn data_dir(&self, node: u8) -> PathBuf {
        self.path(&format!("node-{node}"))
    }

    pub fn agent(&self, node: u8, args: &[&str]) -> Command {
        let config = self.path(&format!("node-{node}.toml"));
        let text = format!(
            "name = 'node-{node}'\ndata_dir = '{}'\nlisten = '{}.{node}:7431'\nvip = 'bind'\n",
            self.data_dir(node).display(),
            self.net
        );
        fs::write(&config, text).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_ha-agent"));
        command.args(args).arg("--config").arg(config);
        command
            .current_dir(&self.dir)
            .env("HA_PASSPHRASE", PASSPHRASE);
        command
    }

    pub fn start(&self, node: u8, args: &[&str]) -> Process {
        Process(self.agent(node, args).spawn().unwrap())
    }

    #[track_caller]
    pub fn succeed(&self, node: u8, args: &[&str]) {
        let output = self.agent(node, args).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    pub fn backup(&self) -> Backup {
        ha_setup_migrate::open_backup(PASSPHRASE, &fs::read(self.path("backup")).unwrap()).unwrap()
    }

    /// Migrates a stopped node if necessary and applies its whole log.
    pub fn open(&self, node: u8) -> StoredState {
        ha_setup_migrate::upgrade_data_dir(&self.data_dir(node)).unwrap();
        self.read(node).unwrap()
    }

    /// Reads a copy of a node's store. This can fail while the agent is writing.
    pub fn read(&self, node: u8) -> Result<StoredState, BoxError> {
        let copy = tempfile::tempdir()?;
        for (name, bytes) in files(&self.data_dir(node)) {
            let path = copy.path().join(name);
            fs::create_dir_all(path.parent().unwrap())?;
            fs::write(path, bytes)?;
        }
        let store = SledStore::open(copy.path())?;
        Ok(StoredState::read(&store)?)
    }
}

/// A child process that receives SIGKILL when dropped.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// Returns the content of every regular file below `dir`, by relative path.
pub fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = PathBuf::from(entry.file_name());
        match fs::read(entry.path()) {
            Ok(bytes) => drop(found.insert(name, bytes)),
            Err(_) => found.extend(
                files(&entry.path())
                    .into_iter()
                    .map(|(path, bytes)| (name.join(path), bytes)),
            ),
        }
    }
    found
}
