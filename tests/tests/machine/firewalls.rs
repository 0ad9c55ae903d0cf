//! What preflight says about the real ufw and firewalld, compared with what a client experiences.

use std::time::Duration;

use ha_tests::client::Session;
use ha_tests::cluster::{AGENT_PORT, Cluster, Mode, Plan, agent_program};
use ha_tests::firewall::Firewall;
use ha_tests::scenario::SOON;
use ha_tests::system::System as _;
use ha_tests::{guard, wait};
use serde_json::Value;

const PORT: u16 = 5022;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn ufw() {
    preflight_names_a_closed_port_and_its_remedy(Firewall::Ufw);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn firewalld() {
    preflight_names_a_closed_port_and_its_remedy(Firewall::Firewalld);
}

fn preflight_names_a_closed_port_and_its_remedy(firewall: Firewall) {
    if !guard::ready(firewall.programs()) {
        return;
    }
    for mode in [Mode::Proxy, Mode::Floating] {
        let mut plan = mode.plan(PORT);
        plan.config
            .backends
            .iter_mut()
            .for_each(|backend| backend.servers.truncate(1));
        let cluster = Cluster::start(Plan {
            nodes: 1,
            first_members: 1,
            ..plan
        });
        let node = cluster.machine(1);
        let running = firewall.start(node, &[AGENT_PORT]);
        let (agent, file) = (
            cluster.write_agent(1),
            cluster.write_config(&cluster.plan.config),
        );
        let preflight = || -> Value {
            let words = [
                "preflight",
                "--config",
                &agent,
                "--cluster",
                &file,
                "--output",
                "json",
            ];
            let done = node.run(&[&[agent_program().as_str()], &words[..]].concat(), SOON);
            let all: Value = serde_json::from_slice(&done.stdout).expect("JSON");
            let mut findings = all["findings"].as_array().expect("findings").iter();
            findings
                .find(|f| f["check"] == "firewall")
                .expect("the check")
                .clone()
        };
        let client = cluster.topology().client(1);
        let connect = || Session::open(client, cluster.address(), Duration::from_secs(1));

        assert!(connect().is_err(), "{mode:?}");
        let closed = preflight();
        assert_eq!(closed["verdict"], "warning", "{mode:?}: {closed}");
        let remedy = closed["remedy"]
            .as_str()
            .and_then(|text| text.split('`').nth(1));
        running.sh(node, remedy.expect("a command"));
        wait::until("a client to be served", SOON, || {
            connect().map_err(|e| e.to_string())
        });
        let open = preflight();
        assert_eq!(open["verdict"], "ok", "{mode:?}: {open}");
    }
}
