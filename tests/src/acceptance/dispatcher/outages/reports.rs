//! Reads what devices experience, and what each of the cluster's reports says about it.

use std::io::{self, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::Value;

use crate::acceptance::SOON;
use crate::acceptance::dispatcher::site::Site;
use crate::client::many;
use crate::netns::Machine;
use crate::servers::receivers::Receivers;
use crate::system::System as _;

/// The new devices in each round. Round robin gives two to each server.
const DEVICES: u32 = 6;

/// How many devices get their answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    Full,
    Partial,
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Ok,
    Warning,
    Critical,
}

impl Health {
    /// The exit code of a monitoring plugin, which is also the metric's value, and the UI's word.
    const fn shown(self) -> (i32, &'static str) {
        match self {
            Health::Ok => (0, "ok"),
            Health::Warning => (1, "warning"),
            Health::Critical => (2, "critical"),
        }
    }
}

/// Checks that each of `nodes` reports `health` in all three ways, and that devices get `service`.
pub(super) fn agree(
    site: &Site,
    nodes: &[u8],
    service: Service,
    health: Health,
) -> Result<(), String> {
    for &node in nodes {
        let check = site.cluster.cli_at(node, &["status", "--check"], SOON);
        let (code, word) = match (health, warns_only_of_moves(&check.text())) {
            (Health::Ok, true) => Health::Warning.shown(),
            (_, true) => return Err(format!("node-{node} warns only of earlier moves")),
            (health, false) => health.shown(),
        };
        if check.code != Some(code) {
            return Err(format!("status on node-{node}: {}", check.text()));
        }
        for (path, expected) in [
            ("", format!("data-health=\"{word}\"")),
            ("metrics", format!("\nha_agent_health_state {code}\n")),
        ] {
            let page = fetch(site.cluster.machine(node), path)
                .map_err(|error| format!("/{path} on node-{node}: {error}"))?;
            if !(page.starts_with("HTTP/1.0 200 ") && page.contains(&expected)) {
                return Err(format!("/{path} on node-{node} lacks {expected}"));
            }
        }
    }
    match experience(site) {
        found if found == service => Ok(()),
        found => Err(format!(
            "all report {health:?}, and the service is {found:?}"
        )),
    }
}

/// The whole response of a node's web UI. HTTP/1.0 rules out chunks.
fn fetch(machine: &Machine, path: &str) -> io::Result<String> {
    let address = SocketAddr::from(([127, 0, 0, 1], 8404));
    let mut stream = machine.connect(address, SOON)?;
    stream.set_read_timeout(Some(SOON))?;
    stream.write_all(format!("GET /{path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    io::read_to_string(stream)
}

/// Two failovers within a minute, which the table causes, are a warning for ten minutes.
fn warns_only_of_moves(check: &str) -> bool {
    let check: Value = serde_json::from_str(check).unwrap_or_default();
    let findings = check["findings"].as_array().map_or(&[][..], Vec::as_slice);
    matches!(findings, [only] if only.to_string().contains("times within a minute"))
}

/// Each device sends a request that needs full-size packets, even with jumbo frames.
fn experience(site: &Site) -> Service {
    static NEXT: AtomicU32 = AtomicU32::new(100);
    let first = NEXT.fetch_add(DEVICES, Ordering::Relaxed);
    let client = site.cluster.topology().client(1);
    let url = format!("http://{}/", site.on(5012));
    let [job, more] = ["Job", "More"].map(|name| format!("{name}: {}", "x".repeat(6000)));
    let is_served = |device: u32| {
        let from = many::address(device).to_string();
        let words = ["curl", "-sf", "-m", "2", "--interface", &from];
        let words = [&words[..], &["-H", &job, "-H", &more, &url]].concat();
        client.run(&words, SOON).text().starts_with("node-")
    };
    let served = std::thread::scope(|scope| {
        let requests: Vec<_> = (first..first + DEVICES)
            .map(|device| scope.spawn(move || is_served(device)))
            .collect();
        let results = requests.into_iter().map(|request| request.join());
        results.filter(|result| matches!(result, Ok(true))).count()
    });
    match served {
        0 => Service::None,
        n if n < DEVICES as usize => Service::Partial,
        _ => Service::Full,
    }
}

/// A channel with default settings, and one without a rate limit. The table causes more warnings
/// than the default limit allows, so only critical alerts are expected on the first.
pub(super) fn channels(at: IpAddr) -> String {
    format!(
        "\n[[notify]]\nname = \"default\"\nwebhook = \"http://{at}:8080/default\"\n\
         \n[[notify]]\nname = \"all\"\nwebhook = \"http://{at}:8080/all\"\nrate_limit = \"0\"\n"
    )
}

/// The events that the webhook has received since [`Alerts::forget`].
pub(super) struct Alerts {
    receivers: Receivers,
    forgotten: usize,
}

impl Alerts {
    pub(super) const fn of(receivers: Receivers) -> Alerts {
        Alerts {
            receivers,
            forgotten: 0,
        }
    }

    pub(super) fn forget(&mut self) {
        self.forgotten = self.receivers.received().len();
    }

    pub(super) fn has(&self, severity: &str, text: &str) -> Result<(), String> {
        let path = if severity == "crit" {
            "/default"
        } else {
            "/all"
        };
        let events = self.events(path);
        let found =
            (events.iter()).any(|(level, output)| level == severity && output.contains(text));
        found
            .then_some(())
            .ok_or_else(|| format!("no {severity} alert with {text:?} in {events:#?}"))
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let events = self.events("/all").into_iter();
        let warnings = events.filter(|(level, _)| level == "warning" || level == "crit");
        warnings.map(|(_, text)| text).collect()
    }

    /// Severity and text of each event.
    fn events(&self, path: &str) -> Vec<(String, String)> {
        let received = self.receivers.received();
        let messages = received[self.forgotten..].iter();
        let field = |event: &Value, key: &str| event[key].as_str().unwrap_or_default().to_owned();
        messages
            .filter(|message| message["way"] == "hook" && message["path"] == path)
            .flat_map(|message| message["body"]["events"].as_array().into_iter().flatten())
            .map(|event| (field(event, "severity"), field(event, "text")))
            .collect()
    }
}
