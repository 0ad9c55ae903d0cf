//! Runs the `on_gain` and `on_loss` actions of the virtual IPs, one at a time.
//!
//! The task only observes the gate, so an action cannot delay the lease. It compares the addresses
//! that this node owns with those for which it owes an `on_loss`. That debt is on disk before
//! `on_gain` starts, so the next start of the agent settles what a crash left open.

use ha_api::context::Context;
use ha_config::{AgentConfig, VipMode};
use ha_core::model::VirtualIp;
use ha_os::boot_now;
use ha_os::fs::{AtomicFile, FileMode};
use ha_proxy::WatchedGate;
use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpSocket;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// In `data_dir`: one line with name, address and `on_loss` for each address that was gained.
const FILE: &str = "gained-addresses";
/// How often the configuration is read again. A change of owner is noticed at once.
const POLL: Duration = Duration::from_secs(1);
/// The gate opens and closes just before the kernel adds and removes the address.
const ADDED_WITHIN: Duration = Duration::from_secs(2);
/// Shorter, because the node may have gained the address again.
const REMOVED_WITHIN: Duration = Duration::from_millis(500);
const ADDRESS_POLL: Duration = Duration::from_millis(5);
/// How long a stopping agent waits for the actions.
const STOP_WITHIN: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Gained {
    name: String,
    address: IpAddr,
    on_loss: Option<String>,
}

impl Gained {
    fn of(vip: &VirtualIp) -> Gained {
        Gained {
            name: vip.name.clone(),
            address: vip.address,
            on_loss: vip.floating.on_loss.clone(),
        }
    }

    fn parse(line: &str) -> Option<Gained> {
        let mut words = line.split(' ');
        Some(Gained {
            name: words.next()?.to_owned(),
            address: words.next()?.parse().ok()?,
            on_loss: Some(words.next()?.to_owned()),
        })
    }
}

/// The handle of the running task.
pub struct VipActions {
    stop: CancellationToken,
    /// Closes when the task has ended.
    running: watch::Receiver<()>,
}

impl VipActions {
    /// `shutdown` is cancelled when the agent begins to stop, before it hands over.
    pub fn start(
        config: &AgentConfig,
        cx: Arc<Context>,
        gate: Arc<WatchedGate>,
        shutdown: &CancellationToken,
    ) -> VipActions {
        let (stop, (alive, running)) = (CancellationToken::new(), watch::channel(()));
        let runner = Runner {
            file: config.data_dir.join(FILE),
            mode: config.vip_mode(),
            cx: cx.clone(),
            gate,
            shutdown: shutdown.clone(),
            gained: Vec::new(),
        };
        let stopped = stop.clone();
        let task = async move {
            runner.run(stopped).await;
            drop(alive);
        };
        cx.env.tasks.spawn("vip-actions", Box::pin(task));
        VipActions { stop, running }
    }

    /// Runs the outstanding `on_loss` actions. Call it after the addresses have been released.
    pub async fn finish(mut self) {
        self.stop.cancel();
        if timeout(STOP_WITHIN, self.running.changed()).await.is_err() {
            tracing::warn!(
                "an action of a virtual IP is still running after {STOP_WITHIN:?}; `on_loss` runs when the agent next starts"
            );
        }
    }
}

struct Runner {
    file: PathBuf,
    mode: VipMode,
    cx: Arc<Context>,
    gate: Arc<WatchedGate>,
    shutdown: CancellationToken,
    /// In the order of their `on_gain`.
    gained: Vec<Gained>,
}

impl Runner {
    async fn run(mut self, stop: CancellationToken) {
        let mut changed = self.gate.subscribe();
        self.gained = self.load().await;
        while let Some(last) = self.gained.len().checked_sub(1) {
            self.lose(last, "stop").await;
        }
        // The gate's count of closings when the addresses were gained. It reveals a loss that
        // began and ended while an action was running.
        let mut tenure = None;
        loop {
            let is_open = self.gate.is_open(boot_now()) && !stop.is_cancelled();
            let now = is_open.then(|| self.gate.closings());
            let config = self.cx.consensus.facts().config.clone();
            let has_actions =
                |v: &&VirtualIp| v.floating.on_gain.is_some() || v.floating.on_loss.is_some();
            let vips = config.virtual_ips.iter().filter(has_actions);
            let owned: Vec<&VirtualIp> = vips.filter(|_| is_open).collect();
            let is_lost =
                |g: &Gained| now != tenure || owned.iter().all(|v| v.address != g.address);
            if let Some(at) = self.gained.iter().rposition(is_lost) {
                let cause = match self.cx.consensus.is_eligible() {
                    _ if self.shutdown.is_cancelled() || stop.is_cancelled() => "stop",
                    true => "move",
                    false => "fault",
                };
                self.lose(at, cause).await;
                continue;
            }
            tenure = now;
            // The gate of a survivor is open too, but it runs no actions.
            if let Some(vip) = owned
                .iter()
                .find(|v| !self.gained.contains(&Gained::of(v)) && !self.is_pending(v.address))
                && self.cx.driver.ask(|c| c.holding().is_some()).await == Some(true)
            {
                self.gain(vip, tenure).await;
                continue;
            }
            if stop.is_cancelled() && self.gained.is_empty() {
                return;
            }
            tokio::select! {
                _ = timeout(POLL, changed.changed()) => {}
                () = stop.cancelled() => {}
            }
        }
    }

    /// In native mode, the gate opens with the first address, while another may be Tentative or
    /// Duplicate. Windows binds neither.
    fn is_pending(&self, address: IpAddr) -> bool {
        let bind = |socket: TcpSocket| socket.bind((address, 0).into());
        self.mode == VipMode::Native && TcpSocket::new_v4().and_then(bind).is_err()
    }

    async fn gain(&mut self, vip: &VirtualIp, tenure: Option<u64>) {
        let gained = Gained::of(vip);
        if let Some(known) = self.gained.iter_mut().find(|g| g.address == vip.address) {
            // Only the name or the action has been changed.
            *known = gained;
            return self.save().await;
        }
        self.gained.push(gained.clone());
        self.save().await;
        self.wait_for_kernel(vip.address, true, ADDED_WITHIN).await;
        let is_owner = self.gate.is_open(boot_now()) && Some(self.gate.closings()) == tenure;
        match &vip.floating.on_gain {
            Some(action) if is_owner => self.execute(action, "gain", "move", &gained).await,
            // A late renewal reopens the gate without a closing, and `on_gain` must then still run.
            Some(_) => {
                self.gained.pop();
                self.save().await;
            }
            None => {}
        }
    }

    async fn lose(&mut self, at: usize, cause: &str) {
        let lost = self.gained.remove(at);
        if let Some(action) = &lost.on_loss {
            self.wait_for_kernel(lost.address, false, REMOVED_WITHIN)
                .await;
            self.execute(action, "loss", cause, &lost).await;
            self.save().await;
        }
    }

    async fn wait_for_kernel(&self, address: IpAddr, is_present: bool, within: Duration) {
        let settled = async {
            while self.mode == VipMode::Kernel && is_on_this_node(address) != is_present {
                sleep(ADDRESS_POLL).await;
            }
        };
        timeout(within, settled).await.ok();
    }

    async fn execute(&self, action: &str, event: &str, cause: &str, vip: &Gained) {
        let node = &self.cx.member.name;
        let variables = [
            ("HA_EVENT", format!("vip-{event}")),
            ("HA_CAUSE", cause.to_owned()),
            ("HA_NODE", node.clone()),
            ("HA_VIP", vip.name.clone()),
            ("HA_VIP_ADDRESS", vip.address.to_string()),
        ];
        // The action's own timeout applies.
        let result = self.cx.actions.run(action, &variables, Duration::MAX).await;
        let what = format!("on_{event} of virtual IP {} on {node}", vip.name);
        let Err(why) = result else {
            return tracing::info!("{what}: action {action} succeeded");
        };
        let text = format!("{what} failed and is not retried: {why}");
        tracing::warn!("{text}");
        // Without a quorum this waits, and the next action must not.
        let cx = self.cx.clone();
        let record = async move { cx.record_event("action-failed", text).await };
        self.cx.env.tasks.spawn("vip-event", Box::pin(record));
    }

    async fn load(&self) -> Vec<Gained> {
        let file = self.file.clone();
        match blocking(move || std::fs::read_to_string(file)).await {
            Ok(text) => text.lines().filter_map(Gained::parse).collect(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => {
                let file = self.file.display();
                tracing::warn!(%error, "cannot read {file}, so `on_loss` does not run for the previous run of the agent");
                Vec::new()
            }
        }
    }

    async fn save(&self) {
        let (file, mut text) = (self.file.clone(), String::new());
        for gained in &self.gained {
            if let Some(action) = &gained.on_loss {
                // Writing to a String cannot fail.
                let _ = writeln!(text, "{} {} {action}", gained.name, gained.address);
            }
        }
        if let Err(error) = blocking(move || store(&file, &text)).await {
            let file = self.file.display();
            tracing::warn!(%error, "cannot write {file}, so `on_loss` may not run after a crash");
        }
    }
}

/// The kernel chooses a virtual IP as the source for itself only while it has that address. Nothing
/// is sent. Binding the address would not tell, because `ip_nonlocal_bind` always permits it.
fn is_on_this_node(address: IpAddr) -> bool {
    let any: IpAddr = match address {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let source = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((address, 9))?;
        socket.local_addr()
    });
    source.is_ok_and(|source| source.ip() == address)
}

fn store(file: &Path, text: &str) -> io::Result<()> {
    if text.is_empty() {
        return ha_os::fs::remove_if_exists(file);
    }
    let temporary = file.with_extension("new");
    let mut new = AtomicFile::create(file, &temporary, FileMode::Private)?;
    new.write_all(text.as_bytes())?;
    new.commit()
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}
