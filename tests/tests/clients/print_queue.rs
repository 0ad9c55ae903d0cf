//! CUPS prints to p910nd through the `custom` profile, and every job arrives whole and once.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use ha_tests::cluster::{Cluster, Plan};
use ha_tests::process::Process;
use ha_tests::scenario::SOON;
use ha_tests::servers::cups;
use ha_tests::servers::p910nd::{self, PORT, Printer};
use ha_tests::system::System as _;
use ha_tests::{require_root, wait};

/// CUPS waits up to 30 s between two attempts.
const MINUTE: Duration = Duration::from_secs(60);
/// More than the socket buffers hold, so that CUPS is still sending during a fault.
const LARGE: usize = 12_000_000;
const SMALL: usize = 20_000;
const WEB: &str = "web = { listen = \"127.0.0.1:8404\", plain = [\"127.0.0.0/8\"] }\n";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn jobs_outlast_faults_in_kernel_mode() {
    print_during_faults("kernel");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn jobs_outlast_faults_in_packet_mode() {
    print_during_faults("packet");
}

fn print_during_faults(vip: &'static str) {
    require_root!("cupsd", "curl", &cups::socket_backend(), &p910nd::program());
    let cluster = Cluster::form(Plan {
        vip,
        nodes: 2,
        first_members: 2,
        sample_servers: false,
        as_service: true,
        agent_says: [(1, WEB.to_owned())].into(),
        ..Plan::beside_others()
    });
    let printer = Printer::start(cluster.machine(2));
    crate::profiles::apply(&cluster, "custom", &["nodes=node-2", "ports=9100"]);
    cluster.wait_for_server("server-1", "UP");
    cluster.make_owner(1, SOON);
    let _queue = cups::start_with_printer(cluster.topology().client(1), cluster.address_on(PORT));
    let mut site = Site {
        cluster: &cluster,
        printer,
        requests: Vec::new(),
        sent: Vec::new(),
    };
    site.freeze_the_owner_and_mistype_the_check();
    site.stop_the_application();
    site.exhaust_the_source_ports();
}

struct Site<'a> {
    cluster: &'a Cluster,
    printer: Printer,
    requests: Vec<Process>,
    /// All jobs, in their order.
    sent: Vec<u8>,
}

impl Site<'_> {
    fn freeze_the_owner_and_mistype_the_check(&mut self) {
        self.submit(LARGE);
        wait::until("the first page", MINUTE, || {
            self.printer
                .print()
                .first()
                .copied()
                .ok_or("nothing".to_owned())
        });
        self.cluster.machine(1).stall(Duration::from_secs(2));
        for port in ["9010", "9100"] {
            let words = [
                "check", "set", "app", "--kind", "tcp", "--ports", port, "--yes",
            ];
            wait::until("the edit", SOON, || self.cluster.cli(&words));
            sleep(Duration::from_secs(2));
        }
        assert!(self.cluster.agent_log(1).contains("LeaseRanOut"));
        self.expect_all_jobs();
        let report = wait::until("the report of the pause", SOON, || {
            let all = self.cluster.cli_json(&["failovers"])?;
            let mut reports = all["failovers"].as_array().into_iter().flatten();
            let pause = reports.find(|report| {
                report["from"] == "node-1" && report["to"] == "node-1" && report["told"] == true
            });
            pause.cloned().ok_or(all.to_string())
        });
        assert_eq!(report["sessions_lost"], 0, "{report:#}");
    }

    fn stop_the_application(&mut self) {
        self.printer.stop_server();
        // The VIP usually accepts this job, because it has yet to learn of the stop.
        self.submit(SMALL);
        self.cluster.wait_for_refusal(PORT);
        // The wait outlasts the proxy's retries, and lets the standby probe the VIP several times.
        self.cluster.wait_for_server("server-1", "DOWN");
        self.submit(SMALL);
        let conditions =
            self.cluster.cli_json(&["status"]).expect("a status")["conditions"].to_string();
        assert!(!conditions.contains("vip-"), "{conditions}");
        let metrics = self
            .cluster
            .machine(1)
            .sh("curl -sSf http://127.0.0.1:8404/metrics");
        let refused = metrics
            .lines()
            .find(|line| line.starts_with("ha_agent_sessions_refused_total"));
        assert!(
            refused.is_some_and(|line| !line.ends_with(" 0")),
            "{refused:?}"
        );
        self.printer.start_server(self.cluster.machine(2));
        self.expect_all_jobs();
    }

    fn exhaust_the_source_ports(&mut self) {
        self.cluster
            .machine(1)
            .sysctl("net/ipv4/ip_local_reserved_ports", "1024-65535");
        self.cluster.wait_for_refusal(PORT);
        self.submit(SMALL);
        self.expect_all_jobs();
    }

    fn submit(&mut self, length: usize) {
        let client = self.cluster.topology().client(1);
        let first = self.sent.len();
        self.sent
            .extend((first..first + length).map(|at| (at % 251) as u8));
        let document = client.dir().join("job");
        std::fs::write(&document, &self.sent[first..]).expect("the document");
        self.requests.push(cups::print(
            client,
            SocketAddr::new(client.ip4(), cups::PORT),
            &document,
        ));
    }

    #[track_caller]
    fn expect_all_jobs(&mut self) {
        wait::until("the end of the jobs", MINUTE, || {
            let length = self.printer.print().len();
            let completed = cups::completed_jobs(self.cluster.topology().client(1));
            let is_over = length >= self.sent.len() && completed == self.requests.len();
            is_over
                .then_some(())
                .ok_or(format!("{length} bytes, {completed} completed jobs"))
        });
        assert!(
            self.printer.print() == self.sent,
            "each job must arrive whole and once"
        );
    }
}
