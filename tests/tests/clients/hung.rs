//! An application accepts connections and answers nobody, while its TCP check passes.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Config, Plan, Timing};
use ha_tests::process::Process;
use ha_tests::scenario::SOON;
use ha_tests::servers::patient::{Fault, Patient};
use ha_tests::{assert_timing, hangs, require_root, servers, wait};

const PORT: u16 = 8080;
const JOB_PORT: u16 = 515;
const NODES: [u8; 3] = [1, 2, 3];
const DEVICES: u8 = 9;
const STOP: Fault = Fault::Frozen;
const RESET: Fault = Fault::Does("reset");
const MOVED_WITHIN: Duration = Duration::from_secs(30);
/// Longer than the minute before a client tries a marked server again.
const TRIED_WITHIN: Duration = Duration::from_secs(90);
/// Each server's reply ends with its node's number.
const REPLIES: [&str; 3] = [
    r"answer HTTP/1.0 200 OK\r\nContent-Length: 1\r\n\r\n1",
    r"answer HTTP/1.0 200 OK\r\nContent-Length: 1\r\n\r\n2",
    r"answer HTTP/1.0 200 OK\r\nContent-Length: 1\r\n\r\n3",
];

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn devices_leave_a_stopped_server_and_its_job_continues() {
    require_root!();
    Site::start("packet", "tcp", true).hang_one(STOP);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn stopped_servers_in_kernel_mode() {
    require_root!();
    one_and_then_all("kernel", "tcp", STOP);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn stopped_servers_in_packet_mode() {
    require_root!();
    one_and_then_all("packet", "tcp", STOP);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn stopped_servers_in_http_mode() {
    require_root!();
    one_and_then_all("kernel", "http", STOP);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn resetting_servers_in_kernel_mode() {
    require_root!();
    one_and_then_all("kernel", "tcp", RESET);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn resetting_servers_in_packet_mode() {
    require_root!();
    one_and_then_all("packet", "tcp", RESET);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn resetting_servers_in_http_mode() {
    require_root!();
    one_and_then_all("kernel", "http", RESET);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn without_the_key_a_mark_moves_and_refuses_nothing() {
    require_root!();
    let mut site = Site::start("kernel", "tcp", false);
    let homes = site.ask_all();
    site.inject(2, RESET);
    site.inject(3, RESET);
    site.ask_until_marked(&[2, 3], "warning");
    let served = homes.iter().map(|home| home.filter(|node| *node == 1));
    assert_eq!(site.ask_all(), Vec::from_iter(served));
    for command in ["drain", "ready"] {
        site.cluster.cli(&[command, "app/server-1"]).expect(command);
    }
    site.repair(2, RESET);
    site.repair(3, RESET);
    assert_eq!(site.ask_all(), homes);
    site.ask_until_marked(&[], "");
}

/// Only the devices that have left the other servers can show that the last one hangs too.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn all_hang_while_one_server_has_no_devices() {
    require_root!();
    let mut site = Site::start("kernel", "tcp", true);
    let repaired = site.hang_one(STOP);
    site.expect_new_clients_on(repaired);
    site.hang_all(RESET);
}

fn one_and_then_all(vip: &'static str, mode: &str, fault: Fault) {
    let mut site = Site::start(vip, mode, true);
    let repaired = site.hang_one(fault);
    site.expect_new_clients_on(repaired);
    drop(site);
    // On a new site, each server has devices of its own again.
    Site::start(vip, mode, true).hang_all(fault);
}

/// Returns the node whose server has answered.
fn ask(mut stream: TcpStream) -> Option<u8> {
    let request = b"GET / HTTP/1.1\r\nHost: print.test\r\nConnection: close\r\n\r\n";
    stream.write_all(request).ok()?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply).ok()?;
    reply.split_once("\r\n\r\n")?.1.parse().ok()
}

struct Site {
    applications: [Patient; 3],
    spoolers: [Process; 3],
    cluster: Cluster,
}

impl Site {
    fn start(vip: &'static str, mode: &str, avoid_hung: bool) -> Site {
        let mut config = Config::simple(PORT, &NODES);
        // A lapse of the lease discards the waiting requests. A busy machine causes that with "lan".
        config.timing = Timing::Wan;
        config.backends[0].name = "app".into();
        // With "purge", a mark that invoked `on_down` would cut the job.
        config.backends[0].settings = format!(
            "persistence = {{}}\navoid_hung = {avoid_hung}\non_down = 'purge'\ncheck = {{ tcp = {PORT}, inter = '1s' }}\n"
        );
        config.frontends[0].backend = "app".into();
        let mut jobs = config.frontends[0].clone();
        jobs.name = "jobs".into();
        jobs.listeners = JOB_PORT.to_string();
        config.frontends[0].name = "web".into();
        config.frontends[0].settings = format!("mode = '{mode}'\n");
        config.frontends.push(jobs);
        let cluster = Cluster::machines_only(Plan {
            vip,
            config,
            sample_servers: false,
            ..Plan::beside_others()
        });
        let applications = NODES.map(|node| {
            let reply = REPLIES[usize::from(node) - 1];
            Patient::start(cluster.machine(node), "application", PORT, reply)
        });
        let spoolers = NODES.map(|node| {
            servers::sample(
                cluster.machine(node),
                &node.to_string(),
                "0.0.0.0",
                &[JOB_PORT],
            )
        });
        let site = Site {
            applications,
            spoolers,
            cluster: cluster.with_members(),
        };
        site.cluster.wait_for_all_serving();
        // These replies also show the VIP owner that the port normally answers.
        site.ask_until_served();
        site
    }

    fn inject(&mut self, node: u8, fault: Fault) {
        let at = usize::from(node) - 1;
        self.applications[at].suffer(fault);
        if matches!(fault, Fault::Frozen) {
            self.spoolers[at].signal(libc::SIGSTOP);
        }
    }

    /// No process restarts, so only a reply can end the mark.
    fn repair(&mut self, node: u8, fault: Fault) {
        let at = usize::from(node) - 1;
        if matches!(fault, Fault::Frozen) {
            self.applications[at].suffer(Fault::Thawed);
            self.spoolers[at].signal(libc::SIGCONT);
        } else {
            self.applications[at].suffer(Fault::Does(REPLIES[at]));
        }
    }

    /// Every device sends one request, all at the same time.
    fn ask_all(&self) -> Vec<Option<u8>> {
        let requests = Vec::from_iter((1..=DEVICES).map(|device| {
            let stream = hangs::connect(&self.cluster, device, PORT);
            thread::spawn(move || ask(stream))
        }));
        sleep(Duration::from_millis(500));
        Vec::from_iter(requests.into_iter().map(|r| r.join().expect("no panic")))
    }

    fn ask_until_served(&self) {
        wait::until("a reply for each device", TRIED_WITHIN, || {
            let replies = self.ask_all();
            let are_served = !replies.contains(&None);
            are_served.then_some(()).ok_or(format!("{replies:?}"))
        });
    }

    fn ask_until_marked(&self, nodes: &[u8], severity: &str) {
        let mark = |node| format!("app/server-{node}:{PORT} {severity}");
        let expected = Vec::from_iter(nodes.iter().map(mark));
        // A hang of all takes a minute longer if a recent client does not ask again.
        let within = if severity == "crit" {
            TRIED_WITHIN
        } else {
            MOVED_WITHIN
        };
        wait::until(&format!("the marks {expected:?}"), within, || {
            self.ask_all();
            let marks = hangs::marks(&self.cluster);
            (marks == expected)
                .then_some(())
                .ok_or(format!("{marks:?}"))
        });
    }

    fn wait_for_event(&self, kind: &str) {
        wait::until(kind, SOON, || {
            let events = self.cluster.cli(&["events"])?;
            events.contains(kind).then_some(()).ok_or(events)
        });
    }

    fn check_code(&self) -> Option<i32> {
        self.cluster.cli_at(1, &["status", "--check"], SOON).code
    }

    /// The total length of the recorded outages of the service.
    fn downtime(&self) -> Duration {
        let owner = self.cluster.wait_for_agreed_owner(SOON);
        let services = self.cluster.outages_at(owner).services;
        let service = services.iter().find(|s| s.service == "web");
        let periods = service.into_iter().flat_map(|s| &s.periods);
        Duration::from_millis(periods.map(|p| p.end_ms - p.start_ms).sum())
    }

    /// Breaks the server on which the first device prints, repairs it, and returns its node.
    fn hang_one(&mut self, fault: Fault) -> u8 {
        let owner = self.cluster.wait_for_agreed_owner(SOON);
        let stream = hangs::connect(&self.cluster, 1, JOB_PORT);
        let mut job = Session::over(stream, TRIED_WITHIN).expect("a job");
        let node = job.server.parse().expect("a node's number");
        let (printing, end) = mpsc::channel::<()>();
        let job = thread::spawn(move || {
            let page = "x".repeat(1000);
            while end.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout) {
                job.echo(&page)?;
            }
            job.ping()
        });

        self.inject(node, fault);
        let began = Instant::now();
        self.ask_until_served();
        let waited = began.elapsed();
        println!("all devices were served again after {waited:.1?}");
        assert_timing!(Downtime, waited <= MOVED_WITHIN, "{waited:?}");
        self.ask_until_marked(&[node], "warning");
        self.wait_for_event("server-hung");
        assert_eq!(self.check_code(), Some(1));

        self.repair(node, fault);
        drop(printing);
        job.join().expect("no panic").expect("the job is not cut");
        assert_eq!(self.cluster.wait_for_agreed_owner(SOON), owner);
        node
    }

    fn expect_new_clients_on(&self, node: u8) {
        let mut device = DEVICES;
        wait::until("a client of the repaired server", TRIED_WITHIN, || {
            sleep(Duration::from_secs(1));
            device += 1;
            let reply = ask(hangs::connect(&self.cluster, device, PORT));
            (reply == Some(node))
                .then_some(())
                .ok_or(format!("{reply:?}"))
        });
        self.ask_until_marked(&[], "");
        self.wait_for_event("server-answers");
    }

    fn hang_all(&mut self, fault: Fault) {
        let before = self.downtime();
        for node in NODES {
            self.inject(node, fault);
        }
        let began = Instant::now();
        self.ask_until_marked(&NODES, "crit");
        let marked_after = began.elapsed();
        assert_eq!(self.check_code(), Some(2));
        while began.elapsed() < marked_after + hangs::PATIENCE * 3 {
            assert!(self.ask_all().iter().all(Option::is_none));
        }
        for node in NODES {
            self.repair(node, fault);
        }
        let lasted = began.elapsed();
        self.ask_until_served();
        // The owner samples and reports within this time.
        sleep(Duration::from_secs(3));
        assert_ne!(self.check_code(), Some(2));

        let recorded = self.downtime() - before;
        println!(
            "all hung for {lasted:.1?}, marked after {marked_after:.1?}, recorded {recorded:.1?}"
        );
        // Only requests date the outage, and a server without clients gets its first ones late.
        let least = lasted - marked_after - hangs::PATIENCE;
        let most = lasted + Duration::from_secs(2);
        assert_timing!(
            Latency,
            (least..=most).contains(&recorded),
            "{recorded:?} of {lasted:?}"
        );
    }
}
