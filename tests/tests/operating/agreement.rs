//! The card, the mail, History and the report date a fault as a probing client does.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::{self, sleep};
use std::time::{Duration, SystemTime};

use ha_tests::client::connect_from;
use ha_tests::cluster::{Cluster, Config, Plan};
use ha_tests::scenario::SOON;
use ha_tests::servers::patient::{Fault, Patient};
use ha_tests::servers::receivers::Receivers;
use ha_tests::system::System as _;
use ha_tests::{assert_timing, hangs, require_root, sys, wait};
use serde_json::Value;

use super::notifications::{mails, piped, plain};

const PORT: u16 = 8080;
const NODES: [u8; 3] = [1, 2, 3];
/// A mark of a hang needs several devices on each server.
const DEVICES: u8 = 12;
const REPLY: &str = r"answer HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n";
const WITHIN_MS: u64 = 2000;
const REPORTED_WITHIN: Duration = Duration::from_secs(60);

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_power_loss() {
    require_root!("openssl", "rsyslogd", "aiosmtpd");
    let mut site = Site::start();
    let node = site.cluster.other_than(site.owner);
    // The VIP hides this fault, so the client asks the machine itself.
    let server = SocketAddr::new(site.cluster.machine(node).ip4(), PORT);
    let client = Client::start(&site.cluster, server, 1);
    site.power_off(node);
    let card = site.card_and_alert("node-down");
    site.power_on(node);
    site.compare(client, card, "node-down", false);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_stopped_application() {
    require_root!("openssl", "rsyslogd", "aiosmtpd");
    let mut site = Site::start();
    let client = Client::start(&site.cluster, site.cluster.address_on(PORT), DEVICES);
    site.inject(Fault::Killed);
    let card = site.card_and_alert("backend-down");
    site.inject(Fault::Started);
    site.compare(client, card, "backend-down", true);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_hang() {
    require_root!("openssl", "rsyslogd", "aiosmtpd");
    let mut site = Site::start();
    let client = Client::start(&site.cluster, site.cluster.address_on(PORT), DEVICES);
    site.inject(Fault::Does("silent"));
    let card = site.card_and_alert("server-hung");
    site.inject(Fault::Does(REPLY));
    site.compare(client, card, "server-hung", true);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_lost_quorum() {
    require_root!("openssl", "rsyslogd", "aiosmtpd");
    let mut site = Site::start();
    let client = Client::start(&site.cluster, site.cluster.address_on(PORT), DEVICES);
    let standbys = Vec::from_iter(NODES.into_iter().filter(|node| *node != site.owner));
    for node in &standbys {
        site.cluster.kill_process(*node);
    }
    let card = site.card_and_alert("quorum-lost");
    for node in &standbys {
        site.cluster.start_agent(*node);
    }
    site.compare(client, card, "quorum-lost", true);
}

fn unix_ms() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("a date");
    now.as_millis() as u64
}

/// Devices that send a request every half second each, in turn.
struct Client {
    /// The time of each reply.
    answered: Arc<Mutex<Vec<u64>>>,
    is_stopped: Arc<AtomicBool>,
}

impl Client {
    fn start(cluster: &Cluster, to: SocketAddr, devices: u8) -> Client {
        let client = Client {
            answered: Arc::default(),
            is_stopped: Arc::default(),
        };
        let namespace = cluster.topology().client(1).namespace().to_owned();
        let (answered, is_stopped) = (client.answered.clone(), client.is_stopped.clone());
        thread::spawn(move || {
            for device in (1..=devices).cycle() {
                sleep(Duration::from_millis(500) / u32::from(devices.max(5)));
                if is_stopped.load(Relaxed) {
                    return;
                }
                let from = hangs::address(device);
                let stream = sys::in_netns(&namespace, || connect_from(from, to));
                if let Ok(Some(stream)) = stream {
                    let answered = answered.clone();
                    thread::spawn(move || ask(stream, &answered));
                }
            }
        });
        // The owner must learn that the port normally answers.
        sleep(Duration::from_secs(4));
        client
    }

    /// The longest time without an answer.
    fn outage(&self) -> (u64, u64) {
        let mut times = self.answered.lock().expect("no panic").clone();
        times.sort_unstable();
        let gaps = times.array_windows().map(|[from, to]| (*from, *to));
        gaps.max_by_key(|(from, to)| to - from).expect("answers")
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.is_stopped.store(true, Relaxed);
    }
}

fn ask(mut stream: TcpStream, answered: &Mutex<Vec<u64>>) -> Option<()> {
    stream.set_read_timeout(Some(hangs::PATIENCE)).ok()?;
    stream.set_write_timeout(Some(hangs::PATIENCE)).ok()?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").ok()?;
    stream.read_exact(&mut [0]).ok()?;
    answered.lock().ok()?.push(unix_ms());
    Some(())
}

struct Site {
    applications: [Patient; 3],
    receivers: Receivers,
    cluster: Cluster,
    owner: u8,
}

impl Site {
    fn start() -> Site {
        let mut config = Config::simple(PORT, &NODES);
        config.backends[0].settings =
            format!("persistence = {{}}\ncheck = {{ tcp = {PORT}, inter = '1s' }}\n");
        let cluster = Cluster::machines_only(Plan {
            config: config.clone(),
            sample_servers: false,
            agent_env: vec![("SSL_CERT_FILE".into(), "{dir}/ca.pem".into())],
            ..Plan::beside_others()
        });
        let dir = cluster.topology().dir().join("told");
        std::fs::create_dir(&dir).expect("a directory");
        Receivers::certificates(cluster.topology().client(1), &dir);
        let receivers = Receivers::start(cluster.topology().client(1), &dir);
        let applications = NODES.map(|node| {
            let machine = cluster.machine(node);
            std::fs::copy(dir.join("ca.pem"), machine.dir().join("ca.pem")).expect("the CA");
            Patient::start(machine, "application", PORT, REPLY)
        });
        let cluster = cluster.with_members();
        cluster.wait_for_all_serving();
        let secret = piped(&cluster, 1, &["secret", "set", "smtp"], "pass word\n");
        secret.ok().expect("a secret");
        let at = cluster.topology().client(1).ip4();
        config.further = format!(
            "\n[[notify]]\nname = 'mail'\nmail = ['ops@example.org']\nmailer = '{at}:2525'\nfrom = 'ha@example.org'\nuser = 'ha-agent'\nsecret = 'smtp'\n"
        );
        cluster.apply(&config).expect("the channel");
        Site {
            applications,
            receivers,
            owner: cluster.wait_for_agreed_owner(SOON),
            cluster,
        }
    }

    fn inject(&mut self, fault: Fault) {
        for application in &mut self.applications {
            application.suffer(fault);
        }
    }

    fn power_off(&mut self, node: u8) {
        self.cluster.kill_machine(node);
        self.applications[usize::from(node) - 1].suffer(Fault::Killed);
    }

    fn power_on(&mut self, node: u8) {
        self.cluster.machine(node).power_on();
        self.applications[usize::from(node) - 1].suffer(Fault::Started);
        self.cluster.start_agent(node);
    }

    /// Waits for the first mail, and returns the start that the card shows.
    fn card_and_alert(&self, kind: &str) -> u64 {
        wait::until("a card and a mail", REPORTED_WITHIN, || {
            let output = self.cluster.cli_at(self.owner, &["status"], SOON).stdout;
            let output = String::from_utf8_lossy(&output).into_owned();
            let status: Value = serde_json::from_str(&output).map_err(|e| e.to_string())?;
            let mut cards = status["problems"].as_array().into_iter().flatten();
            let card = cards.find(|card| card["kind"] == kind);
            let since = card.and_then(|card| card["since_ms"].as_u64());
            let is_mailed = !mails(&self.receivers).is_empty();
            since.filter(|_| is_mailed).ok_or(output)
        })
    }

    /// The length that the mail about the end gives, in whole seconds.
    fn mailed_length(&self) -> u64 {
        wait::until("the mail about the end", REPORTED_WITHIN, || {
            let text = plain(&mails(&self.receivers));
            let length = text.rsplit_once("lasted ").map(|(_, rest)| rest);
            let seconds = length.and_then(|rest| rest.split_once('s')?.0.parse().ok());
            seconds.ok_or(text)
        })
    }

    /// The start and the end that the events of History show. A loss of quorum has no event.
    fn history(&self, kind: &str) -> Option<(u64, u64)> {
        let events = self.cluster.cli(&["events"]).expect("the events");
        let events = events.lines().map(serde_json::from_str::<Value>);
        let mut faults = events.map(|event| event.expect("JSON")["fault"].take());
        let fault = faults.rfind(|fault| fault["kind"] == kind)?;
        fault["start_ms"].as_u64().zip(fault["end_ms"].as_u64())
    }

    fn compare(&self, client: Client, card: u64, kind: &str, is_outage: bool) {
        let mailed = self.mailed_length() * 1000 + 500;
        let fault = wait::until("the end in the report", REPORTED_WITHIN, || {
            let faults = self.cluster.outages_at(self.owner).faults;
            let found = faults.iter().find(|fault| fault.kind == kind);
            let ended = found.filter(|_| faults.iter().all(|fault| !fault.is_ongoing));
            ended.cloned().ok_or(format!("{faults:?}"))
        });
        let (start, end) = client.outage();
        let mut errors = vec![
            ("card", card.abs_diff(start)),
            ("mail", mailed.abs_diff(end - start)),
            ("report: start of the fault", fault.start_ms.abs_diff(start)),
            ("report: end of the fault", fault.end_ms.abs_diff(end)),
        ];
        let history = self.history(kind);
        assert_eq!(history.is_some(), kind != "quorum-lost");
        if let Some((began, ended)) = history {
            errors.push(("History: start", began.abs_diff(start)));
            errors.push(("History: end", ended.abs_diff(end)));
        }
        let mut periods = self
            .cluster
            .outages_at(self.owner)
            .services
            .remove(0)
            .periods;
        periods.retain(|period| period.end_ms + WITHIN_MS > start);
        assert_eq!(periods.len(), usize::from(is_outage), "{periods:?}");
        for period in periods {
            errors.push((
                "report: start of the outage",
                period.start_ms.abs_diff(start),
            ));
            errors.push(("report: end of the outage", period.end_ms.abs_diff(end)));
        }
        println!(
            "{kind}: {} ms for the client; errors: {errors:?}",
            end - start
        );
        let agrees = errors.iter().all(|(_, error)| *error <= WITHIN_MS);
        assert_timing!(Latency, agrees, "{errors:?}\n{}", mails(&self.receivers));
    }
}
