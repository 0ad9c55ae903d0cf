//! The web UI that `ha-cli ui enable` serves: its addresses, allowed networks and certificates.

use std::io::ErrorKind;
use std::net::{IpAddr, TcpListener};

use ha_tests::browser::Browser;
use ha_tests::client::Session;
use ha_tests::cluster::{AGENT_PORT, Cluster, Mode, Plan};
use ha_tests::firewall::Firewall;
use ha_tests::netns::{Machine, VIP4};
use ha_tests::scenario::SOON;
use ha_tests::system::System as _;
use ha_tests::{require_root, sys, wait};
use ha_trust::seal::SealKey;
use ha_trust::web;
use serde_json::Value;

const PORT: u16 = 8404;
const SERVICE: u16 = 5022;

fn write(cluster: &Cluster, name: &str, text: &str) -> String {
    let path = cluster.topology().dir().join(name);
    std::fs::write(&path, text).expect("a file");
    path.display().to_string()
}

/// Allows only this client. Returns the status and the CA's file.
#[track_caller]
fn enable(cluster: &Cluster, client: u8) -> (Value, String) {
    let allow = cluster.topology().client(client).ip().to_string();
    let status = cluster
        .cli_json(&["ui", "enable", "--allow", &allow])
        .unwrap();
    let ca = cluster.cli_json(&["ui", "ca"]).unwrap();
    (
        status,
        write(
            cluster,
            "ca.crt",
            ca["ca_certificate"].as_str().expect("a CA"),
        ),
    )
}

fn url(at: IpAddr) -> String {
    format!("https://{at}:{PORT}/sign-in")
}

fn fetch(client: &Machine, ca: &str, at: IpAddr) -> Result<String, String> {
    client
        .run(&["curl", "-sSf", "-m", "2", "--cacert", ca, &url(at)], SOON)
        .ok()
}

#[track_caller]
fn serves(cluster: &Cluster, client: u8, ca: &str, at: IpAddr) {
    let client = cluster.topology().client(client);
    wait::until(&url(at), SOON, || fetch(client, ca, at));
}

/// The connection ends before the TLS handshake does.
#[track_caller]
fn refuses(cluster: &Cluster, client: u8, ca: &str, at: IpAddr) {
    let client = cluster.topology().client(client);
    let error = fetch(client, ca, at).expect_err("the client is not allowed");
    assert!(
        error.contains("curl: (35)") || error.contains("curl: (7)"),
        "{error}"
    );
}

fn one_node(mode: Mode) -> Plan {
    let mut plan = Plan {
        nodes: 1,
        first_members: 1,
        clients: 2,
        ..mode.plan(SERVICE)
    };
    plan.config
        .backends
        .iter_mut()
        .for_each(|backend| backend.servers.truncate(1));
    plan
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_virtual_ip_serves_it_in_every_mode_behind_a_firewall() {
    require_root!("curl", "ufw");
    for mode in [Mode::Proxy, Mode::Packet, Mode::Direct, Mode::Floating] {
        println!("{mode:?}");
        let cluster = Cluster::start(one_node(mode));
        let node = cluster.machine(1);
        let firewall = Firewall::Ufw.start(node, &[AGENT_PORT, SERVICE]);
        let (_, ca) = enable(&cluster, 1);
        let remedy = wait::until("a command that opens the port", SOON, || {
            let status = cluster.cli_json(&["ui", "status"])?;
            if status["nodes"][0]["state"] != "blocked" {
                return Err(status.to_string());
            }
            let warnings = status["warnings"].to_string();
            warnings
                .split('`')
                .nth(1)
                .map(str::to_owned)
                .ok_or(warnings.clone())
        });
        firewall.sh(node, &remedy);
        for at in [cluster.plan.vip(), node.ip()] {
            serves(&cluster, 1, &ca, at);
            refuses(&cluster, 2, &ca, at);
        }
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn monitors_connect_as_the_manual_says_and_see_an_outage() {
    require_root!("curl", "openssl", "prometheus", "promtool");
    let mut cluster = Cluster::start(one_node(Mode::Proxy));
    let (_, ca) = enable(&cluster, 1);
    let add = ["user", "add", "prometheus", "--role=viewer", "--password"];
    let user = cluster.cli_json(&add).unwrap();
    let password = user["password"].as_str().expect("a password");
    let vip = cluster.plan.vip();
    for at in [vip, cluster.machine(1).ip()] {
        serves(&cluster, 1, &ca, at);
    }
    only_the_web_port_accepts_tls_1_2(&cluster);
    prometheus_scrapes_with_the_manuals_job(&cluster, &ca, password);

    let login = format!("prometheus:{password}");
    let get = |cluster: &Cluster, path: &str, login: &str| {
        let url = format!("https://{vip}:{PORT}{path}");
        let mut words = vec!["curl", "-sS", "-w", "%{http_code}", "--tls-max", "1.2"];
        words.extend([
            "--ssl-revoke-best-effort",
            "--cacert",
            &ca,
            "-u",
            login,
            &url,
        ]);
        cluster.topology().client(1).run(&words, SOON).text()
    };
    let check = |cluster: &Cluster, code: &str| {
        wait::until(&format!("/check to answer {code}"), SOON, || {
            let reply = get(cluster, "/check", &login);
            if reply.ends_with(code) {
                Ok(reply)
            } else {
                Err(reply)
            }
        })
    };
    check(&cluster, "200");
    cluster.kill_server(1);
    assert!(check(&cluster, "503").starts_with("CRITICAL: "));
    let status = get(&cluster, "/api/v1/status", &login);
    let status: Value = serde_json::from_str(status.strip_suffix("200").unwrap()).unwrap();
    assert_eq!(status["health"], "critical");
    assert!(get(&cluster, "/health", &login).ends_with("200"));
    assert!(get(&cluster, "/check", "prometheus:wrong").ends_with("401"));
}

/// The client offers only a curve and a signature that Schannel has on Windows Server 2016.
fn only_the_web_port_accepts_tls_1_2(cluster: &Cluster) {
    const SCHANNEL: &str = "ECDHE-ECDSA-AES256-GCM-SHA384";
    for (port, offered, chosen) in [
        (PORT, SCHANNEL, SCHANNEL),
        (PORT, "ALL:!AESGCM:!CHACHA20", "(NONE)"),
        (PORT, "ALL:!ECDHE", "(NONE)"),
        (AGENT_PORT, "ALL", "(NONE)"),
    ] {
        let to = format!("{}:{port}", cluster.machine(1).ip());
        let mut words = vec!["openssl", "s_client", "-connect", &to, "-tls1_2"];
        words.extend(["-cipher", offered, "-groups", "P-256"]);
        words.extend(["-sigalgs", "ECDSA+SHA256"]);
        let output = cluster.topology().client(1).run(&words, SOON).text();
        assert!(
            output.contains(&format!("Cipher is {chosen}")),
            "{to} {offered}: {output}"
        );
    }
}

fn prometheus_scrapes_with_the_manuals_job(cluster: &Cluster, ca: &str, password: &str) {
    let manual = include_str!("../../../docs/advanced/monitoring-tools.md");
    let job = &manual[manual.find("- job_name:").expect("a job")..];
    let job = job[..job.find("```").expect("the end of the job")]
        .replace(r#", "10.0.0.2:8404", "10.0.0.3:8404""#, "")
        .replace("10.0.0.1", &cluster.machine(1).ip().to_string())
        .replace("/etc/prometheus/ha-agent-ca.pem", ca)
        .replace("PASSWORD", password);
    let settings = format!("global: {{ scrape_interval: 1s }}\nscrape_configs:\n{job}");
    let file = write(cluster, "prometheus.yml", &settings);
    let client = cluster.topology().client(1);
    let prometheus = client.spawn(
        "prometheus",
        "prometheus",
        &[
            &format!("--config.file={file}"),
            &format!("--storage.tsdb.path={file}.tsdb"),
            "--web.listen-address=127.0.0.1:9090",
        ],
    );
    wait::until("Prometheus to scrape the node", SOON, || {
        let (at, metric) = ("http://127.0.0.1:9090", "ha_agent_health_state");
        let query = ["promtool", "query", "instant", at, metric];
        let found = client.run(&query, SOON).ok()?;
        found
            .contains(metric)
            .then_some(())
            .ok_or_else(|| prometheus.tail())
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn settings_apply_through_a_join_a_failover_and_quorum_loss() {
    require_root!("curl", "chromium", "chromedriver");
    let mut cluster = Cluster::form(Plan {
        first_members: 2,
        clients: 2,
        ..Mode::Proxy.plan(SERVICE)
    });
    let (vip, nodes) = (
        cluster.plan.vip(),
        [1, 2, 3].map(|n| cluster.machine(n).ip()),
    );
    let other = sys::in_netns(cluster.machine(2).namespace(), || {
        TcpListener::bind(("0.0.0.0", PORT))
    });
    let other = other.unwrap().unwrap();
    let (_, ca) = enable(&cluster, 2);
    let shows_fault = |cluster: &Cluster, expected: bool| {
        wait::until("the status to describe node-2's port", SOON, || {
            let found = cluster.cli_json(&["status"])?["warnings"].to_string();
            (found.contains("web UI on node-2: cannot listen") == expected)
                .then_some(())
                .ok_or(found)
        });
    };
    shows_fault(&cluster, true);
    cluster.start_server(3);
    cluster.join(3, 1);
    cluster.wait_for_all_serving();
    Session::open(cluster.topology().client(1), cluster.address(), SOON)
        .expect("traffic is unaffected");
    drop(other);
    for at in nodes.into_iter().chain([vip]) {
        serves(&cluster, 2, &ca, at);
    }
    shows_fault(&cluster, false);

    let mut detour = cluster.plan.config.clone();
    detour.backends[0].servers[0].settings += &format!("\nport = {PORT}\n");
    let refusal = cluster
        .apply(&detour)
        .expect_err("it would bypass the allowed networks");
    assert!(refusal.contains("which the web UI uses"), "{refusal}");

    enable(&cluster, 1);
    serves(&cluster, 1, &ca, vip);
    refuses(&cluster, 2, &ca, vip);

    let browser = Browser::start_verifying(cluster.topology().client(1), &[]);
    assert_eq!(
        browser.certificate_error(&url(vip)).as_deref(),
        Some("ERR_CERT_AUTHORITY_INVALID")
    );
    browser.click("#details-button");
    browser.click("#proceed-link");
    browser.wait_for("main", "Sign in");
    wait::until("three voters", SOON, || {
        (cluster.status()?.tolerated_failures() == Some(1))
            .then_some(())
            .ok_or_else(String::new)
    });
    let owner = cluster.wait_for_agreed_owner(SOON);
    cluster.kill_process(owner);
    serves(&cluster, 1, &ca, vip);
    assert_eq!(browser.certificate_error(&url(vip)), None);
    browser.wait_for("main", "Sign in");
    drop(browser);

    for node in (1..=3).filter(|node| *node != owner) {
        cluster.kill_process(node);
    }
    cluster.start_agent(3);
    serves(&cluster, 1, &ca, nodes[2]);
    refuses(&cluster, 2, &ca, nodes[2]);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn clients_accept_the_ca_only_for_the_cluster() {
    require_root!("curl", "openssl", "certutil", "chromium", "chromedriver");
    let cluster = Cluster::start(one_node(Mode::Proxy));
    let (client, vip, node) = (
        cluster.topology().client(1),
        cluster.plan.vip(),
        cluster.machine(1).ip(),
    );
    let (_, ca) = enable(&cluster, 1);
    // The test has the key of a second CA, as a thief would.
    let (seal, now) = (
        SealKey([1; 32]),
        ha_core::base::time::Timestamp(sys::wall().as_millis() as u64),
    );
    let stolen = web::create_authority(
        vec![VIP4.parse().unwrap()],
        vec!["print".to_owned()],
        &seal,
        now,
    )
    .unwrap();
    let stolen_ca = write(&cluster, "stolen.crt", &web::pem(&stolen.certificate));
    let browser = Browser::start_verifying(client, &[&ca, &stolen_ca]);
    for at in [vip, node] {
        serves(&cluster, 1, &ca, at);
        assert_eq!(browser.certificate_error(&url(at)), None);
        browser.wait_for("main", "Sign in");
    }

    let cases = [
        ("print", vip, true),
        ("bank.example.com", vip, false),
        ("bank.print", vip, false),
        ("print", node, false),
        ("print", "fd00::1".parse().unwrap(), false),
    ];
    // Each case has its own port, so that the browser reuses no connection.
    for (port, (name, address, is_valid)) in (PORT + 1..).zip(cases) {
        let mut forger = stolen.clone();
        forger.names = vec![name.to_owned()];
        let issued = web::issue(&forger, vec![vip, address], &seal, now).unwrap();
        let label = [&b"web key "[..], &ha_trust::digest(&issued.chain[0]).0].concat();
        let key = web::pem(&seal.decrypt(&label, &issued.sealed_key).unwrap());
        let key = write(
            &cluster,
            "key.pem",
            &key.replace("CERTIFICATE", "PRIVATE KEY"),
        );
        let file = write(&cluster, "leaf.pem", &web::pem(&issued.chain[0]));
        let verify = [
            "openssl",
            "verify",
            "-x509_strict",
            "-purpose",
            "sslserver",
            "-CAfile",
            &stolen_ca,
            &file,
        ];
        let verified = client.run(&verify, SOON);
        assert_eq!(
            (
                verified.code == Some(0),
                verified.stderr.contains("subtree violation")
            ),
            (is_valid, !is_valid),
            "{verified:?}"
        );

        let supply = |file: &str| {
            cluster.cli(&[
                "ui",
                "enable",
                "--port",
                &port.to_string(),
                "--certificate",
                file,
                "--key",
                &key,
            ])
        };
        assert!(supply(&ca).unwrap_err().contains("the key does not belong"));
        supply(&file).unwrap();
        wait::until("the new port", SOON, || {
            client
                .connect((vip, port).into(), SOON)
                .map_err(|e| e.to_string())
        });
        let error = browser.certificate_error(&format!("https://{vip}:{port}/sign-in"));
        println!("{name}, {address}: {error:?}");
        assert_eq!(error.is_none(), is_valid);
    }

    cluster
        .cli(&["ui", "enable", "--new-ca", "--port", &PORT.to_string()])
        .unwrap();
    serves(&cluster, 1, &enable(&cluster, 1).1, node);
    cluster.cli(&["ui", "disable"]).unwrap();
    wait::until("the port to close", SOON, || {
        match client.connect((node, PORT).into(), SOON) {
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let other = sys::in_netns(cluster.machine(1).namespace(), || {
        TcpListener::bind((node, PORT))
    });
    let _other = other.unwrap().unwrap();
    wait::until("`ui enable` to fail", SOON, || {
        match cluster.cli(&["ui", "enable"]) {
            Err(error) if error.contains("failed on every node") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}
