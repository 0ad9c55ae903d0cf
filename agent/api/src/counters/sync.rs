//! Sends counters to the other members and saves them to disk, away from the lease thread.

use crate::counters::{COMPARE_CLOCKS_EVERY, CounterService, SyncCursor};
use crate::member_client::{MemberClient, channel_pool};
use futures_util::future::{join, join_all};
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_node_transport::pool::ChannelPool;
use ha_trust::keyring::write_private;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::sync::Mutex;

/// Interval of updates to other members. A crash loses at most this much, plus network delay.
const SEND_EVERY: Duration = Duration::from_secs(1);
/// Timeout per member, so that a failed one does not delay the others.
const SEND_WITHIN: Duration = Duration::from_millis(700);
/// Interval of saves on a node that has the only copy of its counters.
const WRITE_EVERY: Duration = Duration::from_secs(5);
/// With copies on other members, the file matters only if all nodes fail together.
const WRITE_COPIED_EVERY: Duration = Duration::from_secs(60);
/// How long shutdown waits for the last update and save.
const SHUTDOWN_WITHIN: Duration = Duration::from_secs(2);
/// Largest reply and largest file, in bytes. All retained counters fit.
const ALL_MAX: usize = 16 << 20;
const FILE: &str = "counters";

/// Sends this node's counters to the other members and saves all counters to disk.
pub(crate) struct CounterSync {
    counters: Arc<CounterService>,
    file: PathBuf,
    channels: ChannelPool,
    cursors: Mutex<BTreeMap<NodeId, SyncCursor>>,
    written: Mutex<Vec<u8>>,
    schedule: std::sync::Mutex<SaveSchedule>,
}

/// Spares the disk while another member receives this node's counters.
#[derive(Default)]
struct SaveSchedule {
    copied_until: Instant,
    next_save: Instant,
}

impl SaveSchedule {
    fn on_delivery(&mut self, now: Instant) {
        // Even an idle node has sent its next update by then.
        self.copied_until = now + COMPARE_CLOCKS_EVERY + 2 * SEND_EVERY;
    }

    fn take_due(&mut self, now: Instant) -> bool {
        let is_due = now >= self.next_save.min(self.copied_until);
        if is_due {
            self.next_save = now + WRITE_COPIED_EVERY;
        }
        is_due
    }
}

impl CounterSync {
    /// Loads the saved counters. Without them, the totals are recovered from other members.
    pub(crate) fn load(counters: Arc<CounterService>, data_dir: &Path) -> Arc<CounterSync> {
        let file = data_dir.join(FILE);
        let found = read(&file).map_err(|e| e.to_string());
        let opened = found.and_then(|found| found.map_or(Ok(()), |all| counters.restore(&all)));
        if let Err(error) = opened {
            tracing::warn!(file = %file.display(), %error, "saved counters not loaded; recovering them from other members");
        }
        let channels = channel_pool(&counters.cx);
        Arc::new(CounterSync {
            counters,
            file,
            channels,
            cursors: Mutex::default(),
            written: Mutex::default(),
            schedule: std::sync::Mutex::default(),
        })
    }

    /// Sends and saves in independent loops, so that a stalled disk does not delay updates.
    pub(crate) async fn run(self: Arc<Self>) {
        let clock = &self.counters.cx.env.clock;
        let sending = async {
            loop {
                let next = clock.now() + SEND_EVERY;
                self.send_all().await;
                clock.rest(next.saturating_since(clock.now())).await;
            }
        };
        let writing = async {
            loop {
                clock.rest(WRITE_EVERY).await;
                self.counters.prune();
                let is_due = lock(&self.schedule).take_due(clock.now());
                if is_due {
                    self.write().await;
                }
            }
        };
        join(sending, writing).await;
    }

    /// Sends and saves once more at shutdown.
    pub(crate) async fn flush(&self) {
        let last = async {
            self.send_all().await;
            self.write().await;
        };
        // A member that misses this update gets it after the restart.
        tokio::time::timeout(SHUTDOWN_WITHIN, last).await.ok();
    }

    async fn send_all(&self) {
        let mut cursors = self.cursors.lock().await;
        self.counters.sample().await;
        let members = self.counters.cx.consensus.raft_status().addresses;
        cursors.retain(|id, _| members.contains_key(id));
        let others = members
            .iter()
            .filter(|(id, _)| **id != self.counters.cx.member.id);
        let sending = others.map(|(id, at)| {
            let before = cursors.get(id).copied();
            async move { Some((*id, self.send(*id, at, before).await?)) }
        });
        let heard = join_all(sending).await;
        cursors.extend(heard.into_iter().flatten());
    }

    /// Updates one member, and returns its new cursor if that has advanced.
    async fn send(&self, id: NodeId, at: &str, before: Option<SyncCursor>) -> Option<SyncCursor> {
        let (update, up_to) = self.counters.next_update(before)?;
        let client = MemberClient::new(&self.channels, id, at)
            .ok()?
            .with_reply_max(ALL_MAX);
        let asked = self.counters.cx.env.clock.now();
        match client.call_within("Numbers", update, SEND_WITHIN).await {
            Ok(answer) => {
                self.counters.merge_reply(id, asked, answer);
                lock(&self.schedule).on_delivery(asked);
                Some(up_to)
            }
            Err(error) => {
                tracing::debug!(member = %at, %error, "counter update not delivered");
                None
            }
        }
    }

    async fn write(&self) {
        let mut written = self.written.lock().await;
        let all = self.counters.encode_for_disk();
        if all == *written {
            return;
        }
        let (file, content) = (self.file.clone(), all.clone());
        let writing = tokio::task::spawn_blocking(move || write_private(&file, &content));
        match writing.await {
            Ok(Ok(())) => *written = all,
            other => {
                tracing::debug!(file = %self.file.display(), ?other, "counters not saved");
            }
        }
    }
}

/// Reads the file if it exists. Special files are not opened, because a FIFO would block.
fn read(file: &Path) -> io::Result<Option<Vec<u8>>> {
    let about = match fs::metadata(file) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        about => about?,
    };
    if !about.is_file() || about.len() > ALL_MAX as u64 {
        return Err(io::Error::other("not a counters file: move it away"));
    }
    fs::read(file).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_admin_client::REQUEST_MAX;
    use ha_core::routing::counters::{
        ACCOUNTS_MAX, OBJECTS_MAX, OTHERS_MAX, PEAKS, SUMS, TIMING_PHASES, WINDOW,
    };
    use ha_proto::Message as _;
    use ha_proto::control as pb;

    #[test]
    fn counters_are_saved_rarely_while_another_member_has_them() {
        let mut schedule = SaveSchedule::default();
        let mut saves = Vec::new();
        for second in (0..=125_u64).step_by(5) {
            let now = Instant::ZERO + Duration::from_secs(second);
            if schedule.take_due(now) {
                saves.push(second);
            }
            if second <= 100 && second.is_multiple_of(10) {
                schedule.on_delivery(now);
            }
        }
        assert_eq!(saves, [0, 60, 115, 120, 125]);
    }

    /// With the longest names and the largest numbers.
    #[test]
    fn the_largest_set_of_counters_fits_into_a_message() {
        let largest = pb::CountersOfObject {
            frontend: "n".repeat(63),
            sums: vec![u64::MAX; SUMS],
            mosts: vec![u64::MAX; PEAKS],
            means: [u64::MAX, WINDOW].repeat(TIMING_PHASES.len()),
            last_ms: u64::MAX,
            ..pb::CountersOfObject::default()
        };
        // Add a tag and a length per object, and the overhead per node.
        let of = |objects: usize| (largest.encoded_len() + 4) * objects + 64 * ACCOUNTS_MAX;
        assert!(of(OBJECTS_MAX) < REQUEST_MAX, "{}", of(OBJECTS_MAX));
        let all = of(OBJECTS_MAX + OTHERS_MAX);
        assert!(all < ALL_MAX, "{all}");
    }

    #[test]
    fn an_oversized_or_special_file_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(FILE);
        assert_eq!(read(&file).unwrap(), None);
        fs::write(&file, b"all").unwrap();
        assert_eq!(read(&file).unwrap().unwrap(), b"all");
        let large = fs::File::create(&file).unwrap();
        large.set_len(ALL_MAX as u64 + 1).unwrap();
        assert!(read(&file).is_err());
        fs::remove_file(&file).unwrap();
        fs::create_dir(&file).unwrap();
        assert!(read(&file).is_err());
    }
}
