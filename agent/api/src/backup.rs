//! Creates backups, on request and on schedule.

use crate::context::{Context, Destination};
use crate::error::RequestError;
use crate::outage_history::OutageHistory;
use crate::trust::secrets::open_secret;
use crate::work_queue::WorkQueue;
use ha_config::BackupConfig;
use ha_core::base::sync::lock;
use ha_core::base::time::Timestamp;
use ha_core::base::units::millis;
use ha_core::control::backups::{is_scheduled_backup, name};
use ha_core::model::BackupSchedule;
use ha_core::state::Facts;
use ha_core::state::backups::created;
use ha_core::state::stick::StickIndex;
use ha_format::backup::Backup;
use ha_proto::control as pb;
use ha_trust::keyring::write_private;
use ha_trust::passphrase;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};
use zeroize::Zeroizing;

/// How often to check whether a backup is due.
const EVERY: Duration = Duration::from_secs(2);
/// Delay after a failed backup.
const AGAIN: Duration = Duration::from_secs(10);

pub(crate) struct Backups {
    cx: Arc<Context>,
    history: Arc<OutageHistory>,
    /// When this node wrote its newest scheduled backup. `None` also without a schedule.
    latest: Mutex<Option<Timestamp>>,
}

impl Backups {
    pub(crate) const fn new(cx: Arc<Context>, history: Arc<OutageHistory>) -> Self {
        Backups {
            cx,
            history,
            latest: Mutex::new(None),
        }
    }

    pub(crate) fn latest_scheduled(&self) -> Option<Timestamp> {
        *lock(&self.latest)
    }

    pub(crate) async fn backup(
        &self,
        r: pb::BackupRequest,
        to: Destination,
    ) -> Result<pb::BackupReply, RequestError> {
        // Audit first: a backup allows signing any certificate.
        let now = self.cx.env.clock.wall();
        self.cx.submit(to, now, &r.by, None, created()).await?;
        let (content, cluster) = self.content().await?;
        Ok(pb::BackupReply { content, cluster })
    }

    /// Returns an unencrypted backup of the current state, and the cluster's name.
    async fn content(&self) -> Result<(Vec<u8>, String), RequestError> {
        let cx = &self.cx;
        let made = cx.env.clock.wall();
        let mut facts = self.history.for_backup(made).await?;
        Arc::make_mut(&mut facts.trust).clear_sessions();
        // Like the connection history, these addresses stay out of a backup.
        Arc::make_mut(&mut facts.cut_jobs).forget_clients(|_| true);
        let backup = Backup {
            made,
            version: cx.member.version.clone(),
            failover_timeout_ms: millis(cx.consensus.grant_length()),
            seal: cx.trust.live().keyring.seal.0,
            facts,
            bindings: StickIndex::default(),
        };
        let content = backup
            .to_bytes()
            .map_err(|e| RequestError::internal(e.to_string()))?;
        Ok((content, backup.facts.config.name.clone()))
    }
}

/// Encrypts a backup for the web UI. A key derivation takes 64 MiB, so one runs at a time.
pub(crate) async fn encrypt(passphrase: String, content: Vec<u8>) -> Result<Vec<u8>, RequestError> {
    static QUEUE: LazyLock<WorkQueue> = LazyLock::new(WorkQueue::default);
    let (passphrase, content) = (Zeroizing::new(passphrase), Zeroizing::new(content));
    let work = move || passphrase::encrypt(&passphrase, &content);
    let (file, _) = QUEUE.run(QUEUE.reserve(true)?, work).await?;
    file.map_err(|error| RequestError::internal(error.to_string()))
}

/// The warning about this node's backups, or an empty string.
#[derive(Clone, Default)]
pub struct BackupStatus(Arc<Mutex<String>>);

impl BackupStatus {
    /// Returns the warning for the node's report.
    pub fn get(&self) -> String {
        lock(&self.0).clone()
    }

    fn set(&self, news: String) {
        *lock(&self.0) = news;
    }
}

/// Writes backups on the schedule in `agent.toml`, or else on the cluster's.
pub(crate) async fn write_scheduled_backups(
    backups: Arc<Backups>,
    config: BackupConfig,
    news: BackupStatus,
) {
    let cx = &backups.cx;
    let clock = &cx.env.clock;
    let mut last_secret = None;
    loop {
        clock.rest(EVERY).await;
        let of_cluster = || cx.consensus.facts().config.backup.as_deref().cloned();
        let Some(schedule) = config.schedule.clone().or_else(of_cluster) else {
            news.set(String::new());
            *lock(&backups.latest) = None;
            continue;
        };
        // Without quorum the state may be stale, and must not pass for a fresh backup.
        if cx.consensus.facts().config_version == 0 || cx.quorum_loss().await.is_some() {
            continue;
        }
        let now = clock.wall();
        // Treat an unreadable directory as empty; the write reports the error.
        let mut newest = newest(&config).unwrap_or_default();
        let mut failed = None;
        // The old passphrase may be forgotten, so a new one gets a backup at once.
        let secret = secret_set_at(&cx.consensus.facts(), &schedule);
        let last_secret = last_secret.get_or_insert(secret);
        if schedule.is_due(newest, now) || *last_secret != secret {
            match write(&backups, &config, schedule.clone(), now).await {
                Ok(()) => {
                    newest = Some(now);
                    *last_secret = secret;
                }
                Err(why) => failed = Some(why),
            }
        }
        *lock(&backups.latest) = newest;
        let warning = schedule.warning(newest, failed.as_deref(), now);
        news.set(warning.unwrap_or_default());
        // Only the first scheduled backup gets an event, which completes that step of the setup.
        if newest.is_some() && cx.is_leader() && !cx.consensus.facts().has_backup() {
            // The next round repeats a proposal that has failed.
            cx.propose("", created()).await.ok();
        }
        if let Some(error) = failed {
            tracing::warn!(directory = %config.directory.display(), error, "backup failed; will retry");
            clock.rest(AGAIN).await;
        }
    }
}

/// Identifies the passphrase, which can change under the same name.
fn secret_set_at(facts: &Facts, schedule: &BackupSchedule) -> Option<Timestamp> {
    Some(facts.trust.secrets.get(&schedule.secret)?.since)
}

/// When the newest backup was written.
fn newest(config: &BackupConfig) -> io::Result<Option<Timestamp>> {
    let mut newest = None;
    for entry in fs::read_dir(&config.directory)? {
        let entry = entry?;
        if !is_scheduled_backup(&entry.file_name().to_string_lossy()) {
            continue;
        }
        let written = entry.metadata()?.modified()?.duration_since(UNIX_EPOCH);
        let written = written.unwrap_or_default().as_millis();
        newest = newest.max(Some(Timestamp(u64::try_from(written).unwrap_or(u64::MAX))));
    }
    Ok(newest)
}

async fn write(
    backups: &Backups,
    config: &BackupConfig,
    schedule: BackupSchedule,
    now: Timestamp,
) -> Result<(), String> {
    let passphrase = open_secret(&backups.cx, &schedule.secret)?;
    let (content, cluster) = backups.content().await.map_err(|e| e.text)?;
    let config = config.clone();
    let writing = tokio::task::spawn_blocking(move || {
        let locked = passphrase::encrypt(&passphrase, &content).map_err(|e| e.to_string())?;
        put(&config, &schedule, &name(&cluster, now), &locked)
            .map_err(|e| format!("{}: {e}", config.directory.display()))
    });
    writing.await.map_err(|e| e.to_string())?
}

fn put(
    config: &BackupConfig,
    schedule: &BackupSchedule,
    name: &str,
    content: &[u8],
) -> io::Result<()> {
    fs::create_dir_all(&config.directory)?;
    write_private(&config.directory.join(name), content)?;
    let mut names = Vec::new();
    for entry in fs::read_dir(&config.directory)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    for old in schedule.expired(&names) {
        ha_os::fs::remove_file(&config.directory.join(old))?;
    }
    tracing::info!(directory = %config.directory.display(), name, "backup written");
    Ok(())
}
