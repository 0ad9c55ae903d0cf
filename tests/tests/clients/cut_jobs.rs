//! The history, the alert and the failover report agree on the jobs that were cut.

use std::io;
use std::net::SocketAddr;
use std::thread::{self, JoinHandle, sleep};
use std::time::Duration;

use ha_core::routing::jobs::BULK_BYTES;
use ha_tests::carry_over::{BOUND, Connection, PORT, plan, wait_for_fault_tolerance};
use ha_tests::cluster::{Cluster, Plan};
use ha_tests::process::Process;
use ha_tests::scenario::SOON;
use ha_tests::system::System as _;
use ha_tests::{require_root, wait};

const UPLOADERS: [u8; 3] = [1, 2, 3];
/// This client has a finished job and an idle connection. Its machine is also the mail server.
const BYSTANDER: u8 = 4;
/// The owner sends the list of its jobs to the other nodes once a second.
const LISTED_WITHIN: Duration = Duration::from_secs(3);

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_jobs_of_an_owner_that_loses_power_are_named() {
    require_root!("aiosmtpd");
    let mut cluster = Cluster::start(Plan {
        clients: BYSTANDER,
        ..plan("kernel", &[3])
    });
    let _mail_server = add_mail_channel(&cluster);
    cluster.make_owner(1, BOUND);
    wait_for_fault_tolerance(&cluster);
    let _idle = connect(&cluster, BYSTANDER);
    let mut whole = connect(&cluster, BYSTANDER);
    whole.exchange(100_000).expect("a whole job");
    whole.close().expect("an orderly close");
    let uploads = UPLOADERS.map(|client| upload(connect(&cluster, client)));
    sleep(LISTED_WITHIN);
    assert!(!uploads.iter().any(JoinHandle::is_finished));

    cluster.kill_machine(1);
    cluster.wait_for_other_owner(1, SOON);
    let address = |client| cluster.topology().client(client).ip4().to_string();
    let mail = wait::until("the alert", BOUND, || {
        let mails = mails(&cluster);
        let named = mails.split_once("These clients must send again:");
        let has_all = |text: &&str| UPLOADERS.iter().all(|n| text.contains(&address(*n)));
        let named = named.map(|(_, text)| text).filter(has_all);
        named.map(str::to_owned).ok_or(mails.clone())
    });
    let bystander = format!("{} (", address(BYSTANDER));
    assert!(!mail.contains(&bystander), "{mail}");

    let history = cluster.cli_json(&["history", "--cut"]).expect("a history");
    let jobs = history["cut_jobs"].as_array().expect("the cut jobs");
    let mut clients = Vec::from_iter(jobs.iter().filter_map(|job| job["client"].as_str()));
    clients.sort_unstable();
    assert_eq!(clients, UPLOADERS.map(address), "{history:#}");
    for job in jobs {
        assert_eq!(job["cause"], "node-lost", "{job:#}");
        assert_eq!(job["node"], "node-1", "{job:#}");
        assert_eq!(job["server"], "back/server-3", "{job:#}");
        assert_eq!(job["port"], PORT, "{job:#}");
        assert!(job["bytes"].as_u64() >= Some(BULK_BYTES.into()), "{job:#}");
    }

    wait::until("the report to count the jobs", SOON, || {
        let all = cluster.cli_json(&["failovers"])?;
        let reports = all["failovers"].as_array().into_iter().flatten();
        let cutting = Vec::from_iter(reports.filter(|r| r["jobs_cut"].as_u64() > Some(0)));
        match cutting[..] {
            [report] if report["from"] == "node-1" && report["jobs_cut"] == 3 => Ok(()),
            _ => Err(all.to_string()),
        }
    });
    for upload in uploads {
        println!("{}", upload.join().expect("no job is corrupt"));
    }
}

fn connect(cluster: &Cluster, client: u8) -> Connection {
    let client = cluster.topology().client(client);
    let from = SocketAddr::new(client.ip(), 0);
    Connection::open(client.namespace(), from, cluster.address()).expect("a connection")
}

/// Sends until the connection fails.
fn upload(mut connection: Connection) -> JoinHandle<io::Error> {
    thread::spawn(move || {
        loop {
            if let Err(error) = connection.exchange(BULK_BYTES.into()) {
                return error;
            }
            sleep(Duration::from_millis(100));
        }
    })
}

/// Starts a mail server, and adds a channel with the default events.
fn add_mail_channel(cluster: &Cluster) -> Process {
    let machine = cluster.topology().client(BYSTANDER);
    let mailer = SocketAddr::new(machine.ip4(), 25);
    let receive = format!(
        "PYTHONUNBUFFERED=1 exec aiosmtpd -n -l {mailer} > '{}/mails'",
        machine.dir().display()
    );
    let server = machine.spawn("mail", "sh", &["-c", &receive]);
    wait::until("the mail server to listen", SOON, || {
        let opened = machine.connect(mailer, SOON);
        opened
            .map(drop)
            .map_err(|e| format!("{e}: {}", server.tail()))
    });
    let mut config = cluster.plan.config.clone();
    config.further = format!(
        "\n[[notify]]\nname = \"mail\"\nmail = [\"ops@example.org\"]\n\
         mailer = \"{mailer}\"\nfrom = \"ha@example.org\"\n"
    );
    cluster.apply(&config).expect("applied");
    server
}

/// All mails in one line, because they are folded.
fn mails(cluster: &Cluster) -> String {
    let file = cluster.topology().client(BYSTANDER).dir().join("mails");
    let text = std::fs::read_to_string(file).expect("the mails");
    let text = text.replace('\r', "").replace("=\n", "");
    Vec::from_iter(text.split_whitespace()).join(" ")
}
