//! Acceptance tests: builds each supported site and checks it against `requirements.toml`.
//!
//! A site is built with the commands of its guide in `docs/`, from the output of `ha-cli profile
//! new`. Only the time intervals are shortened.

mod blueprint;
mod dispatcher;
mod guide;
mod imagenow;
mod requirements;
mod simulated;

use std::time::Duration;

pub use dispatcher::native::run as dispatcher_in_native_mode;
pub use dispatcher::outages::run as outages;
pub use dispatcher::windows::run as dispatcher_on_windows;
pub use requirements::{Requirement, Verdict, all, judge, tested};

use crate::cluster::{Cluster, Plan, cli_program};
use crate::process::must;
use crate::servers;
use crate::system::System as _;
use crate::wait;

/// The timeout for steps that take a second or two.
pub(crate) const SOON: Duration = Duration::from_secs(20);

/// Enables the statistics page in `agent.toml`.
const WEB: &str = "web = { listen = \"127.0.0.1:8404\", plain = [\"127.0.0.0/8\"] }\n";

/// Shortens the vendors' intervals, which affect only the test's duration.
const SHORTER: [(&str, &str); 6] = [
    ("warmup = \"2m\"", "warmup = \"2s\""),
    ("downinter = \"30s\"", "downinter = \"500ms\""),
    ("inter = \"15s\"", "inter = \"500ms\""),
    ("inter = \"5s\"", "inter = \"500ms\""),
    ("timeout = \"10s\"", "timeout = \"2s\""),
    ("every = \"5m\"", "every = \"1s\""),
];

#[derive(Clone, Debug)]
pub struct Look {
    /// `SITE: NAME`, as in `requirements.toml`.
    pub name: String,
    pub did: &'static str,
    /// What was observed, on success or on failure.
    pub saw: Result<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(untagged)]
pub enum Breach {
    /// A named fault that the site injects during the row's check.
    Fault { fault: String },
    /// A text replacement in the configuration.
    Change {
        from: String,
        to: String,
        /// The check before which it is applied. By default it is applied from the start.
        before: Option<String>,
    },
}

pub const SITES: [&str; 3] = ["dispatcher", "blueprint", "imagenow"];

/// Builds a site, runs its checks and removes it. Panics if the site is unknown or cannot be built.
pub fn run(site: &str, breach: Option<&Breach>) -> Vec<Look> {
    let mut looks = Looks::new(site, breach);
    match site {
        "dispatcher" => dispatcher::run(&mut looks),
        "blueprint" => blueprint::run(&mut looks),
        "imagenow" => imagenow::run(&mut looks),
        other => panic!("there is no site {other}: use one of {SITES:?}"),
    }
    if let Some(Breach::Fault { fault }) = breach {
        assert!(looks.has_suffered, "{site} knows no fault {fault:?}");
    }
    looks.found
}

struct Looks {
    site: String,
    changes: Changes,
    has_suffered: bool,
    found: Vec<Look>,
}

impl Looks {
    fn new(site: &str, breach: Option<&Breach>) -> Looks {
        Looks {
            site: site.to_owned(),
            changes: Changes(breach.cloned()),
            has_suffered: false,
            found: Vec::new(),
        }
    }

    fn suffers(&mut self, what: &str) -> bool {
        let is_planted = matches!(&self.changes.0, Some(Breach::Fault { fault }) if fault == what);
        self.has_suffered |= is_planted;
        is_planted
    }

    fn look(
        &mut self,
        name: &str,
        did: &'static str,
        look: impl FnOnce() -> Result<String, String>,
    ) {
        let name = format!("{}: {name}", self.site);
        eprintln!("{name}: {did}");
        let saw = look();
        if let Err(why) = &saw {
            eprintln!("  not so: {why}");
        }
        self.found.push(Look { name, did, saw });
    }
}

#[derive(Clone)]
struct Changes(Option<Breach>);

impl Changes {
    fn made_to(&self, mut text: String) -> String {
        for (long, short) in SHORTER {
            text = text.replace(long, short);
        }
        self.broken(&text, None).unwrap_or(text)
    }

    /// Returns the text with the breach if it is due before that check.
    fn broken(&self, text: &str, look: Option<&str>) -> Option<String> {
        match &self.0 {
            Some(Breach::Change { from, to, before }) if before.as_deref() == look => {
                assert!(text.contains(from), "there is no {from:?} to break");
                Some(text.replace(from, to))
            }
            _ => None,
        }
    }
}

fn profile_text(profile: &str, set: &[String]) -> String {
    let program = cli_program();
    let mut words = vec![program.as_str(), "profile", "new", profile];
    words.extend(set.iter().flat_map(|s| ["--set", s.as_str()]));
    must(&words, "")
}

fn machines(nodes: u8, agent_says: Vec<(u8, String)>) -> Cluster {
    Cluster::machines_only(Plan {
        nodes,
        sample_servers: false,
        agent_says: agent_says.into_iter().collect(),
        ..Plan::beside_others()
    })
}

/// The profiles have `timing = "wan"`, whose failover timeout is 2 s.
const TAKEOVER: Duration = Duration::from_secs(3);

/// Starts the error of a check whose only failure is a time limit. Tests may retry such a check.
pub const TOO_SLOW: &str = "too slow";

/// Polls until `look` succeeds. Returns the time taken, or the last error after `bound`.
fn within(bound: Duration, look: impl FnMut() -> Result<(), String>) -> Result<Duration, String> {
    let began = std::time::Instant::now();
    wait::try_until(bound, look).map(|()| began.elapsed())
}

fn all_up(cluster: &Cluster, but: &[&str]) -> Result<(), String> {
    let status = cluster.status()?;
    let wrong = status.servers.iter().filter(|s| {
        let path = format!("{}/{}", s.backend, s.server);
        let wanted = if but.contains(&path.as_str()) {
            "DOWN"
        } else {
            "UP"
        };
        // `UP 1/2` is up and on its way down.
        s.status != wanted && !(wanted == "DOWN" && s.status.starts_with(wanted))
    });
    let wrong: Vec<String> = wrong
        .map(|s| format!("{}/{} is {}", s.backend, s.server, s.status))
        .collect();
    if wrong.is_empty() && !status.servers.is_empty() {
        Ok(())
    } else {
        Err(wrong.join(", "))
    }
}

fn server_is(cluster: &Cluster, path: &str, wanted: &str) -> Result<(), String> {
    let status = cluster.status()?;
    let mut servers = status.servers.iter();
    match servers.find(|s| format!("{}/{}", s.backend, s.server) == path) {
        Some(server) if server.status == wanted => Ok(()),
        Some(server) => Err(format!("{path} is {}", server.status)),
        None => Err(format!("there is no {path}")),
    }
}

/// A value from the VIP owner's statistics. Needs [`WEB`].
fn figure(cluster: &Cluster, proxy: &str, name: &str, column: &str) -> Result<u64, String> {
    let owner = cluster.owner().ok_or("nobody holds")?;
    let words = ["curl", "-sSf", "http://127.0.0.1:8404/stats;csv"];
    let table = cluster.machine(owner).run(&words, SOON).ok()?;
    let figure = servers::figure(&table, proxy, name, column);
    figure
        .and_then(|figure| figure.parse().ok())
        .ok_or_else(|| format!("no {column} of {proxy}/{name}: {table}"))
}
