//! The `service` check: queries systemd over D-Bus, and caches a unit's state until it changes.
//!
//! ```text
//!   probe --not cached, or expired--> systemd --> cache --> result
//!   systemd --PropertiesChanged--> cache entry dropped, waiting checks run at once
//! ```

use futures_util::StreamExt as _;
use ha_core::base::sync::lock;
use ha_core::model::check::{CheckResult, CheckStatus};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use zbus::message::Type;
use zbus::{Connection, MatchRule, MessageStream, OwnedObjectPath, OwnedVariant};

const SYSTEMD: &str = "org.freedesktop.systemd1";
const UNIT: &str = "org.freedesktop.systemd1.Unit";
const SERVICE: &str = "org.freedesktop.systemd1.Service";
const MANAGER: &str = "org.freedesktop.systemd1.Manager";
const MANAGER_PATH: &str = "/org/freedesktop/systemd1";
const PROPERTIES: &str = "org.freedesktop.DBus.Properties";
/// How often a cached state is reused. Expiry makes up for lost signals within seconds.
const CACHE_USES: u32 = 20;
/// The length of the queue of change signals.
const SIGNALS_MAX: NonZeroUsize = NonZeroUsize::new(1024).unwrap();

/// The D-Bus connection and the cache of unit states.
#[derive(Default)]
pub(crate) struct Services {
    bus: Mutex<Option<Bus>>,
    known: Arc<UnitCache>,
}

/// A connection and the task that reads its signals, which must be aborted to close it.
struct Bus {
    connection: Connection,
    signal_task: AbortHandle,
}

impl Drop for Bus {
    fn drop(&mut self) {
        self.signal_task.abort();
    }
}

#[derive(Default)]
struct UnitCache {
    units: Mutex<Units>,
    news: Notify,
}

#[derive(Default)]
struct Units {
    /// Counts changes, so that a reply to a query from before a change is not cached.
    changes: u64,
    /// Keyed by the service name in the check.
    found: BTreeMap<String, UnitInfo>,
}

struct UnitInfo {
    /// The unit's D-Bus object path.
    path: OwnedObjectPath,
    result: CheckResult,
    /// The remaining number of uses.
    uses_left: u32,
}

impl UnitCache {
    fn units(&self) -> MutexGuard<'_, Units> {
        lock(&self.units)
    }

    /// The cached result, unless it has expired.
    fn of(&self, name: &str) -> Option<CheckResult> {
        let mut units = self.units();
        let found = units.found.get_mut(name)?;
        found.uses_left = found.uses_left.checked_sub(1)?;
        Some(found.result.clone())
    }

    fn keep(&self, name: &str, path: OwnedObjectPath, generation: u64, result: &CheckResult) {
        let mut units = self.units();
        if units.changes == generation {
            let found = UnitInfo {
                path,
                result: result.clone(),
                uses_left: CACHE_USES,
            };
            units.found.insert(name.to_owned(), found);
        }
    }

    /// Invalidates one unit, or all with `None`.
    fn forget(&self, path: Option<&str>) {
        let mut units = self.units();
        let before = units.found.len();
        units.changes += 1;
        let stays = |found: &UnitInfo| path.is_some_and(|path| found.path.as_str() != path);
        units.found.retain(|_, found| stays(found));
        let was_known = units.found.len() < before;
        drop(units);
        if was_known {
            self.news.notify_one();
        }
    }
}

impl Services {
    /// A state from systemd is `certain`. A failure to query systemd is not.
    pub(crate) async fn probe(&self, name: &str, within: Duration) -> CheckResult {
        if !is_unit_name(name) {
            let text = format!("not a systemd unit; give Linux servers their own check: {name}");
            return CheckResult::of(CheckStatus::ProcErr).with_text(&text);
        }
        if let Some(found) = self.known.of(name) {
            return found;
        }
        match tokio::time::timeout(within, self.ask(name)).await {
            Ok(Ok(found)) => found,
            // The error concerns this unit; the bus works.
            Ok(Err(zbus::Error::MethodError(name, message, _))) => {
                let message = message.unwrap_or_else(|| name.to_string());
                CheckResult::of(CheckStatus::ProcErr).with_text(&format!("systemd: {message}"))
            }
            Ok(Err(e)) => {
                self.forget();
                let status = match &e {
                    zbus::Error::InputOutput(cause)
                        if super::sockets::shortage_of(cause).is_some() =>
                    {
                        CheckStatus::NoSocket
                    }
                    _ => CheckStatus::SockErr,
                };
                CheckResult::of(status).with_text(&format!("systemd: {e}"))
            }
            Err(_) => {
                self.forget();
                CheckResult::of(CheckStatus::ProcTout).with_text("systemd did not respond")
            }
        }
    }

    /// Whether a unit has failed although nobody has stopped it.
    pub(crate) async fn has_crashed(&self, name: &str) -> bool {
        self.last_end(name).await.is_ok_and(|end| end.is_crash())
    }

    async fn last_end(&self, name: &str) -> zbus::Result<End> {
        let bus = self.bus().await?;
        let path = load_unit(&bus, &unit(name)).await?;
        Ok(End {
            result: value(&bus, &path, SERVICE, "Result").await?.try_into()?,
            status: value(&bus, &path, SERVICE, "ExecMainStatus")
                .await?
                .try_into()?,
            exited_at: value(&bus, &path, SERVICE, "ExecMainExitTimestampMonotonic")
                .await?
                .try_into()?,
            left_active_at: value(&bus, &path, UNIT, "ActiveExitTimestampMonotonic")
                .await?
                .try_into()?,
            state: property(&bus, &path, "ActiveState").await?,
        })
    }

    /// Waits until a cached unit changes.
    pub(crate) async fn changed(&self) {
        self.known.news.notified().await;
    }

    async fn ask(&self, name: &str) -> zbus::Result<CheckResult> {
        let bus = self.bus().await?;
        let unit = unit(name);
        let generation = self.known.units().changes;
        let path = load_unit(&bus, &unit).await?;
        let load = property(&bus, &path, "LoadState").await?;
        let active = property(&bus, &path, "ActiveState").await?;
        let sub = property(&bus, &path, "SubState").await?;
        let found = evaluate(&unit, &load, &active, &sub);
        // systemd sends no signals for a unit that is not loaded.
        if load == "loaded" {
            self.known.keep(name, path, generation, &found);
        }
        Ok(found)
    }

    async fn bus(&self) -> zbus::Result<Connection> {
        if let Some(bus) = self.kept() {
            return Ok(bus);
        }
        let bus = Connection::system().await?;
        let rule = MatchRule::builder()
            .msg_type(Type::Signal)
            .sender(SYSTEMD)
            .interface(PROPERTIES)
            .member("PropertiesChanged")
            .path_namespace("/org/freedesktop/systemd1/unit")
            // Only unit state: a service may update its own status text constantly.
            .arg(0, UNIT)
            .build()?;
        let news = MessageStream::for_match_rule(rule, &bus, Some(SIGNALS_MAX)).await?;
        bus.call_method(Some(SYSTEMD), MANAGER_PATH, Some(MANAGER), "Subscribe", &())
            .await?;
        #[allow(
            clippy::disallowed_methods,
            reason = "it ends with the connection, of which there is one"
        )]
        let signal_task = tokio::spawn(read_signals(news, self.known.clone())).abort_handle();
        let connection = bus.clone();
        // If a concurrent probe connected first, this closes its connection.
        *lock(&self.bus) = Some(Bus {
            connection,
            signal_task,
        });
        Ok(bus)
    }

    fn kept(&self) -> Option<Connection> {
        let bus = lock(&self.bus);
        bus.as_ref().map(|bus| bus.connection.clone())
    }

    /// Drops the connection, so that the next query reconnects.
    fn forget(&self) {
        *lock(&self.bus) = None;
        self.known.forget(None);
    }
}

/// Invalidates units as signals arrive, and the whole cache when the connection ends.
async fn read_signals(mut news: MessageStream, known: Arc<UnitCache>) {
    while let Some(Ok(changed)) = news.next().await {
        let header = changed.header();
        known.forget(header.path().map(|path| path.as_str()));
    }
    known.forget(None);
}

/// The configuration also accepts the names of Windows services, which systemd does not.
pub(super) fn is_unit_name(name: &str) -> bool {
    name.chars()
        .all(|c| c.is_ascii_alphanumeric() || "-_.@:\\".contains(c))
}

/// Appends `.service` to a name without a unit type, as `systemctl` does.
fn unit(name: &str) -> String {
    const KINDS: [&str; 11] = [
        "service",
        "socket",
        "target",
        "timer",
        "path",
        "mount",
        "automount",
        "slice",
        "scope",
        "device",
        "swap",
    ];
    let kind = name.rsplit_once('.').map(|(_, kind)| kind);
    if kind.is_some_and(|kind| KINDS.contains(&kind)) {
        name.to_owned()
    } else {
        format!("{name}.service")
    }
}

async fn load_unit(bus: &Connection, unit: &str) -> zbus::Result<OwnedObjectPath> {
    let call = bus.call_method(
        Some(SYSTEMD),
        MANAGER_PATH,
        Some(MANAGER),
        "LoadUnit",
        &unit,
    );
    call.await?.body().deserialize()
}

async fn property(bus: &Connection, unit: &OwnedObjectPath, name: &str) -> zbus::Result<String> {
    value(bus, unit, UNIT, name).await?.try_into()
}

async fn value(
    bus: &Connection,
    unit: &OwnedObjectPath,
    interface: &str,
    name: &str,
) -> zbus::Result<OwnedVariant> {
    let reply = bus
        .call_method(
            Some(SYSTEMD),
            unit,
            Some(PROPERTIES),
            "Get",
            &(interface, name),
        )
        .await?;
    reply.body().deserialize()
}

/// How a unit's last run has ended.
struct End {
    state: String,
    result: String,
    /// The exit code or the signal of the main process.
    status: i32,
    /// In microseconds. 0 if systemd does not know the main process.
    exited_at: u64,
    left_active_at: u64,
}

impl End {
    /// A stop also leaves a unit failed, if its program exits with an error or has to be killed. But
    /// the unit then leaves the active state before its program ends.
    fn is_crash(&self) -> bool {
        let has_exited_first = (1..=self.left_active_at).contains(&self.exited_at);
        // Java and shells exit with 128 plus the number of SIGINT or SIGTERM, which somebody has sent.
        let was_terminated = matches!(self.status, 130 | 143);
        let was_killed_by_systemd = matches!(self.result.as_str(), "watchdog" | "oom-kill");
        self.state == "failed" && (was_killed_by_systemd || (has_exited_first && !was_terminated))
    }
}

fn evaluate(unit: &str, load: &str, active: &str, sub: &str) -> CheckResult {
    let failed = |text: String| CheckResult {
        certain: true,
        ..CheckResult::of(CheckStatus::ProcErr).with_text(&text)
    };
    match (load, active) {
        // Not `certain`: this may be a typo in the configuration.
        ("not-found", _) => {
            CheckResult::of(CheckStatus::ProcErr).with_text(&format!("unit {unit} not found"))
        }
        (_, "active" | "reloading") => CheckResult::of(CheckStatus::ProcOk),
        _ => failed(format!("{unit} is {active} ({sub})")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_a_dot_is_a_service_too() {
        for (name, expected) in [
            ("spoc", "spoc.service"),
            ("php8.2-fpm", "php8.2-fpm.service"),
            ("cups.socket", "cups.socket"),
        ] {
            assert_eq!(unit(name), expected);
        }
    }

    #[tokio::test]
    async fn the_name_of_a_windows_service_is_explained() {
        let found = Services::default().probe("MSSQL$A b", Duration::ZERO).await;
        assert_eq!((found.status, found.certain), (CheckStatus::ProcErr, false));
        assert!(
            found.text.ends_with("their own check: MSSQL$A b"),
            "{found}"
        );
        let refused = crate::service_command("MSSQL$A b", "stop")
            .unwrap_err()
            .to_string();
        assert!(refused.contains("this node runs Linux"), "{refused}");
    }

    #[test]
    fn only_active_units_pass_and_failures_are_certain() {
        for (load, active, healthy, certain) in [
            ("loaded", "active", true, false),
            ("loaded", "reloading", true, false),
            ("loaded", "activating", false, true),
            ("loaded", "deactivating", false, true),
            ("loaded", "inactive", false, true),
            ("loaded", "failed", false, true),
            ("not-found", "inactive", false, false),
        ] {
            let found = evaluate("ts.service", load, active, "x");
            assert_eq!(
                (found.passed(), found.certain),
                (healthy, certain),
                "{active}"
            );
        }
        let found = evaluate("ts.service", "loaded", "failed", "exit-code");
        assert_eq!(
            found.to_string(),
            "PROCERR: ts.service is failed (exit-code)"
        );
    }
}
