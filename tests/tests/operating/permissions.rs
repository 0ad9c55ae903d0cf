//! User roles, and access by removed users and members.

use std::time::{Duration, Instant};

use ha_tests::cluster::{AGENT_PORT, Cluster, Config, Plan};
use ha_tests::process::Finished;
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;

use crate::remote_user::{by, context};

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn roles_are_enforced_and_changes_are_attributed() {
    require_root!();
    let cluster = Cluster::start(Plan::beside_others());
    let client = cluster.topology().client(1);
    let [viewer, operator, admin] =
        ["viewer", "operator", "admin"].map(|role| context(&cluster, &format!("the-{role}"), role));
    let run = |who: &str, words: &[&str]| by(client, who, words);
    let denied = |done: Finished, role: &str| {
        assert!(
            done.code == Some(4) && done.stderr.contains(role),
            "{done:?}"
        )
    };
    for who in [&viewer, &operator, &admin] {
        run(who, &["status"]).ok().expect("all may look");
    }
    denied(run(&viewer, &["drain", "node-2"]), "operator");
    denied(run(&viewer, &["move-leader"]), "operator");
    denied(run(&viewer, &["token", "create"]), "admin");
    run(&operator, &["drain", "node-2"])
        .ok()
        .expect("an operator drains");
    run(&operator, &["ready", "node-2"])
        .ok()
        .expect("and ends that");
    denied(
        run(&operator, &["member", "remove", "node-2", "--yes"]),
        "admin",
    );
    denied(
        run(
            &operator,
            &[
                "apply",
                "--yes",
                &cluster.write_config(&Config::print(&[1, 2])),
            ],
        ),
        "admin",
    );
    run(&admin, &["token", "create"])
        .ok()
        .expect("an admin lets nodes in");

    let events = cluster.cli(&["events"]).expect("events");
    let from = format!("the-operator from {}", client.ip4());
    assert!(events.contains(&from), "{from} in {events}");
    assert!(
        events.contains("root on node-"),
        "who sits at a node: {events}"
    );

    cluster
        .cli(&["user", "remove", "the-operator", "--yes"])
        .expect("removed");
    let shut_out = run(&operator, &["status"]);
    assert!(
        shut_out.code == Some(4) && shut_out.stderr.contains("no longer has access"),
        "{shut_out:?}"
    );
    run(&viewer, &["status"])
        .ok()
        .expect("the others still look");
    // A client without a certificate, and one with a self-signed certificate.
    let bare = format!("{}:{AGENT_PORT}", cluster.machine(1).ip4());
    let made = "cd /tmp && d=$(mktemp -d) && cd $d && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout k -out c -days 2 -subj /CN=node -addext subjectAltName=DNS:member.ha-agent.internal 2>/dev/null";
    let script = format!(
        "{made} && (sleep 1; echo Q) | openssl s_client -connect {bare} -cert c -key k -alpn h2 2>&1; rm -rf $d"
    );
    let impostor = client
        .run(&["sh", "-c", &script], Duration::from_secs(20))
        .text();
    assert!(
        impostor.contains("unknown ca") || impostor.contains("alert"),
        "{impostor}"
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_removed_member_is_rejected_immediately() {
    require_root!();
    let mut cluster = Cluster::start(Plan::beside_others());
    let owner = cluster.wait_for_agreed_owner(SOON);
    let gone = cluster.other_than(owner);
    cluster
        .cli_at(gone, &["status"], SOON)
        .ok()
        .expect("it is a member");
    let stays = (1..=3)
        .find(|n| *n != gone && *n != owner)
        .expect("three nodes");
    cluster
        .cli_at(
            stays,
            &["member", "remove", &format!("node-{gone}"), "--yes"],
            SOON,
        )
        .ok()
        .expect("removed");
    let asked = Instant::now();
    let output = cluster.cli_at(gone, &["status"], SOON);
    let is_refused =
        output.code == Some(4) && output.stderr.contains("was removed from the cluster");
    // The agent exits within a second or two, which can precede the request.
    assert!(
        is_refused || (output.code != Some(0) && cluster.identity(gone)["outdated"].is_string()),
        "{output:?}"
    );
    println!("refused {:?} after the removal", asked.elapsed());
    wait::until("its agent to say so", SOON, || {
        let log = cluster.agent_log(gone);
        if log.contains("reports that this node was removed") {
            Ok(())
        } else {
            Err("not yet".into())
        }
    });
    // It returns with its certificate, Raft log and identity.
    cluster.stop_agent(gone);
    cluster.start_agent(gone);
    wait::throughout(
        "the removed node to stay out",
        Duration::from_secs(3),
        || {
            let status = cluster.status_at(owner)?;
            if status.names().contains(&format!("node-{gone}").as_str()) {
                Err(format!("{:?}", status.names()))
            } else {
                Ok(())
            }
        },
    );
    assert_eq!(cluster.wait_for_agreed_owner(SOON), owner);
}
