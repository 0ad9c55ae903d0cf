//! Samples the resource use of the agents during a round.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, SystemTime};

use ha_tests::cluster::Cluster;
use serde::Serialize;

const INTERVAL: Duration = Duration::from_millis(100);

/// One node in one round.
#[derive(Clone, Copy, Default, Serialize)]
pub struct Resources {
    /// The kernel's high-water mark of the resident size, so no spike is missed.
    pub memory_mib: f64,
    /// The lowest count, as for `threads`: a leak raises it, and a burst of probes does not.
    pub descriptors: u32,
    pub threads: u32,
    /// Excludes the audit log, which no run fills to its size limit.
    pub data_mib: f64,
    /// How often the Raft snapshot was replaced.
    pub compactions: u32,
}

pub struct Monitor([Agent; 3]);

struct Agent {
    process: PathBuf,
    data: PathBuf,
    snapshot: Option<SystemTime>,
}

impl Monitor {
    pub fn of(cluster: &Cluster) -> Monitor {
        Monitor([1, 2, 3].map(|node| {
            let data = cluster.machine(node).dir().join("data");
            Agent {
                process: format!("/proc/{}", cluster.agent(node).pid()).into(),
                snapshot: snapshot_time(&data),
                data,
            }
        }))
    }

    pub fn during(&mut self, work: impl FnOnce()) -> [Resources; 3] {
        for agent in &self.0 {
            fs::write(agent.process.join("clear_refs"), "5").expect("the high-water mark resets");
        }
        let mut used = [Resources {
            descriptors: u32::MAX,
            threads: u32::MAX,
            ..Resources::default()
        }; 3];
        let mut sample = || {
            for (agent, used) in self.0.iter_mut().zip(&mut used) {
                agent.sample(used);
            }
        };
        std::thread::scope(|scope| {
            // A panic also drops the sender, and so ends the thread.
            let (_running, stop) = channel::<()>();
            scope.spawn(move || {
                while stop.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    sample();
                }
                sample();
            });
            work();
        });
        used
    }
}

impl Agent {
    fn sample(&mut self, used: &mut Resources) {
        let status = fs::read_to_string(self.process.join("status")).unwrap_or_default();
        let field = |name: &str| -> u32 {
            let rest = status.lines().find_map(|line| line.strip_prefix(name));
            let value = rest.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
            value.unwrap_or_else(|| panic!("the agent of {} has exited", self.data.display()))
        };
        used.memory_mib = used.memory_mib.max(f64::from(field("VmHWM:")) / 1024.0);
        used.threads = used.threads.min(field("Threads:"));
        let descriptors = entries(&self.process.join("fd")).count();
        used.descriptors = used.descriptors.min(descriptors as u32);
        let data = entries(&self.data).filter(|entry| entry.file_name() != "audit");
        let bytes: u64 = data.map(size).sum();
        used.data_mib = used.data_mib.max(bytes as f64 / f64::from(1 << 20));
        let snapshot = snapshot_time(&self.data);
        used.compactions += u32::from(snapshot != self.snapshot);
        self.snapshot = snapshot;
    }
}

fn snapshot_time(data: &Path) -> Option<SystemTime> {
    fs::metadata(data.join("snapshot")).ok()?.modified().ok()
}

fn entries(dir: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}

/// 0 for a file that has just been deleted.
fn size(entry: fs::DirEntry) -> u64 {
    match entry.metadata() {
        Ok(found) if found.is_dir() => entries(&entry.path()).map(size).sum(),
        found => found.map_or(0, |file| file.len()),
    }
}
