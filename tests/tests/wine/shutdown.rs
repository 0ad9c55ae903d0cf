//! The service tells a shutdown from a plain stop. Wine ends a service 3 s after pre-shutdown, so
//! only the start of the drain can be tested.

use std::net::SocketAddr;
use std::time::Duration;

use ha_tests::carry_over::Connection;
use ha_tests::cluster::{Cluster, Config};
use ha_tests::system::System as _;
use ha_tests::wine::Windows;

use crate::{eventually, has, is_ready, plan, setup_line};

const LOG: &str = r"C:\ProgramData\ha-agent\logs\ha-agent.log";
const ANNOUNCEMENT: &str = "the machine is shutting down";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn only_preshutdown_starts_the_drain() {
    if !is_ready() {
        return;
    }
    let mut cluster = Cluster::start(plan(2));
    cluster.start_server(2);
    let windows = Windows::boot(cluster.machine(2));
    let token = cluster.token(1, &[]).expect("a token");
    windows.set_up(&setup_line(&cluster, 2, &token).join(" "));
    windows.stop_agent();
    let log = windows.read(LOG);
    assert!(
        log.contains("stopped") && !log.contains(ANNOUNCEMENT),
        "{log}"
    );
    windows.start_agent();

    // An open job keeps the service stopping for long enough to read its wait hint.
    let mut config = cluster.plan.config.clone();
    config.backends = Config::simple(5022, &[2]).backends;
    cluster.apply(&config).expect("applied");
    let client = cluster.topology().client(1);
    let mut job = eventually("a job on node-2", || {
        let from = SocketAddr::new(client.ip(), 0);
        let job = Connection::open(client.namespace(), from, cluster.address());
        let job = job.map_err(|error| error.to_string())?;
        has(job.banner.clone(), "server-2").map(|()| job)
    });
    job.exchange(100_000).expect("the job begins");

    assert_eq!(windows.shut_down(), Duration::from_secs(315));
    windows.wait_for_agent_to_end();
    has(windows.read(LOG), ANNOUNCEMENT).expect("the agent starts the drain");
}
