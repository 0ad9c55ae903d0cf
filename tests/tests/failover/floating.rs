//! An imported keepalived.conf without any service: the VIP owner's own program answers.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use ha_tests::cluster::{Cluster, Plan, cli_program};
use ha_tests::observer::Observer;
use ha_tests::process::write_executable;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::{require_root, sys, wait};

const PORT: u16 = 5432;

/// `NODE` stands for the directory of the node, because all nodes share one file system.
const KEEPALIVED: &str = r#"vrrp_script alive {
    script "/usr/bin/test -e NODE/alive"
    interval 0.25
    timeout 10
}
vrrp_instance db {
    state BACKUP
    interface eth0
    virtual_router_id 7
    virtual_ipaddress {
        ADDRESS
    }
    track_script {
        alive
    }
    notify NODE/notify
}
"#;

fn file(cluster: &Cluster, node: u8, name: &str) -> PathBuf {
    cluster.machine(node).dir().join(name)
}

/// Returns the imported `cluster.toml` and the lines for `agent.toml`.
fn import(cluster: &Cluster, address: &str) -> (PathBuf, String) {
    let (from, to) = (file(cluster, 1, "ka.conf"), file(cluster, 1, "db.toml"));
    std::fs::write(&from, KEEPALIVED.replace("ADDRESS", address)).expect("keepalived.conf");
    let (program, from) = (cli_program(), from.display().to_string());
    let words = [&program, "--output=json", "import", "--keepalived", &from];
    let text = cluster.machine(1).run(&words, SOON).ok().expect("import");
    let report: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    std::fs::write(&to, report["cluster"].as_str().expect("cluster")).expect("cluster.toml");
    let lines = report["agent"].as_array().expect("agent").iter();
    let lines = lines.map(|line| line.as_str().expect("a line").replace("NODE", "{dir}"));
    (to, lines.collect::<Vec<_>>().join("\n"))
}

/// Answers each byte with the number of the node.
fn serve(listener: TcpListener, node: u8) {
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            std::thread::spawn(move || {
                while client.read_exact(&mut [0]).is_ok() && client.write_all(&[node]).is_ok() {}
            });
        }
    });
}

fn ask(mut stream: &TcpStream) -> Result<u8, String> {
    let mut node = [0];
    let asked = stream.set_read_timeout(Some(Duration::from_millis(500)));
    let asked = asked.and_then(|()| stream.write_all(b"?"));
    let answered = asked.and_then(|()| stream.read_exact(&mut node));
    answered.map(|()| node[0]).map_err(|e| e.to_string())
}

#[track_caller]
fn connect_to(cluster: &Cluster, node: u8) -> TcpStream {
    wait::until(&format!("node-{node} to answer"), SOON, || {
        let client = cluster.topology().client(1);
        let stream = client.connect(cluster.address_on(PORT), Duration::from_millis(300));
        let stream = stream.map_err(|e| e.to_string())?;
        match ask(&stream)? {
            other if other != node => Err(format!("node-{other} answers")),
            _ => Ok(stream),
        }
    })
}

/// Waits until the states that the node's `notify` script was given end with `expected`.
#[track_caller]
fn wait_for_states(cluster: &Cluster, node: u8, expected: &str) {
    wait::until("the actions to run", SOON, || {
        let states = std::fs::read_to_string(file(cluster, node, "states")).unwrap_or_default();
        let has_run = states.ends_with(expected);
        has_run.then_some(()).ok_or(states)
    });
}

#[track_caller]
fn wait_for_status(cluster: &Cluster, node: u8, code: i32, words: &str) {
    wait::until(&format!("status to say {words:?}"), SOON, || {
        let output = cluster.cli_at(node, &["status", "--check"], SOON);
        let matches = output.code == Some(code) && output.text().contains(words);
        matches.then_some(()).ok_or_else(|| output.text())
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_imported_floating_ip_follows_its_check_and_runs_its_actions() {
    require_root!();
    let mut cluster = Cluster::machines_only(Plan {
        sample_servers: false,
        ..Plan::beside_others()
    });
    let vip = cluster.address().ip();
    let (config, actions) = import(&cluster, &format!("{vip}/24"));
    let set_alive = |cluster: &Cluster, node, is_alive| match is_alive {
        true => std::fs::write(file(cluster, node, "alive"), "").expect("alive"),
        false => std::fs::remove_file(file(cluster, node, "alive")).expect("alive"),
    };
    for node in 1..=3 {
        cluster.plan.agent_says.insert(node, actions.clone());
        // The second word shows whether the node had the address when the script ran.
        let states = file(&cluster, node, "states");
        let script = format!(
            "#!/bin/sh\necho $3 $(ip -o address | grep -c ' {vip}/') >> {}\n",
            states.display()
        );
        write_executable(&file(&cluster, node, "notify"), &script);
        set_alive(&cluster, node, true);
        let listen = || TcpListener::bind(("0.0.0.0", PORT)).expect("the service");
        let listener = sys::in_netns(cluster.machine(node).namespace(), listen);
        serve(listener.expect("the namespace"), node);
    }
    let observer = Observer::start(cluster.topology(), &[vip]);
    cluster.init_with(1, &config.display().to_string());
    cluster.join(2, 1);
    cluster.join(3, 1);
    cluster.make_owner(1, SOON);
    let session = connect_to(&cluster, 1);
    wait_for_states(&cluster, 1, "MASTER 1\n");
    wait_for_status(&cluster, 1, 0, "OK");

    // Only node-3 passes, and node-2 never takes the address on the way.
    set_alive(&cluster, 2, false);
    wait_for_status(
        &cluster,
        1,
        1,
        "node-2 cannot own the VIP: the required check",
    );
    let states_of_2 = std::fs::read(file(&cluster, 2, "states")).ok();
    set_alive(&cluster, 1, false);
    connect_to(&cluster, 3);
    assert!(ask(&session).is_err(), "node-1 still answers");
    wait_for_states(&cluster, 1, "MASTER 1\nFAULT 0\n");
    wait_for_states(&cluster, 3, "MASTER 1\n");

    set_alive(&cluster, 3, false);
    wait_for_status(&cluster, 3, 2, "no node owns the virtual IPs");
    wait_for_states(&cluster, 3, "MASTER 1\nFAULT 0\n");
    assert_eq!(cluster.owners(), [0_u8; 0]);
    assert_eq!(std::fs::read(file(&cluster, 2, "states")).ok(), states_of_2);

    observer.phase("the checks pass again");
    set_alive(&cluster, 2, true);
    let session = connect_to(&cluster, 2);
    wait_for_states(&cluster, 2, "MASTER 1\n");
    set_alive(&cluster, 1, true);
    cluster.kill_process(2);
    connect_to(&cluster, 1);
    assert!(ask(&session).is_err(), "node-2 still answers");
    cluster.start_agent(2);
    wait_for_states(&cluster, 2, "MASTER 1\nSTOP 0\n");

    cluster.wait_for_member(2);
    observer.phase("node-1 stops");
    cluster.stop_agent(1);
    wait_for_states(&cluster, 1, "FAULT 0\nMASTER 1\nSTOP 0\n");
    connect_to(&cluster, 2);
    observer.finish().assert_single_owner();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn bind_mode_reports_why_it_cannot_serve_local_ports() {
    require_root!();
    let mut cluster = Cluster::machines_only(Plan {
        nodes: 1,
        vip: "bind",
        ..Plan::beside_others()
    });
    let config = file(&cluster, 1, "db.toml");
    let text = "[[virtual_ip]]\nname = \"db\"\naddress = \"127.0.0.1\"\nlocal_ports = [5432]\n";
    std::fs::write(&config, text).expect("cluster.toml");
    cluster.init_with(1, &config.display().to_string());
    wait_for_status(&cluster, 1, 2, "virtual IP db has `local_ports`");

    // The repair is accepted, and the way back into the fault is not.
    let repaired = file(&cluster, 1, "repaired.toml");
    std::fs::write(&repaired, text.replace("local_ports = [5432]", "")).expect("repaired.toml");
    wait::until("the repair", SOON, || {
        cluster.cli(&["apply", "--yes", &repaired.to_string_lossy()])
    });
    let refused = cluster.cli(&["apply", "--yes", &config.to_string_lossy()]);
    let refused = refused.expect_err("local ports");
    assert!(refused.contains("bind mode does not support"), "{refused}");
}
