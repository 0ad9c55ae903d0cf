//! Each event is notified once by email, webhook and syslog, across failovers. An outage is
//! notified even without quorum, and planned maintenance is not.

use std::collections::BTreeMap;
use std::time::Duration;

use ha_tests::cluster::{Cluster, Config, Plan, cli_program};
use ha_tests::process::{Finished, run};
use ha_tests::scenario::SOON;
use ha_tests::servers::receivers::Receivers;
use ha_tests::system::System;
use ha_tests::{require_root, wait};
use serde_json::Value;

const BOUND: Duration = Duration::from_secs(30);
const PASSWORD: &str = "pass word";
/// Notifications are batched for two seconds.
const REPORTED_WITHIN: Duration = Duration::from_secs(30);

fn notifies(at: std::net::IpAddr) -> String {
    format!(
        "\n[[notify]]\nname = \"mail\"\nmail = [\"ops@example.org\"]\nmailer = \"{at}:2525\"\nfrom = \"ha@example.org\"\nuser = \"ha-agent\"\nsecret = \"smtp\"\n\
         events = [\"holder-changed\", \"server-down\"]\nat_most = \"0\"\n\
         \n[[notify]]\nname = \"hook\"\nwebhook = \"http://{at}:8080/held\"\nsecret = \"smtp\"\nevents = [\"holder-changed\", \"server-down\"]\nat_most = \"0\"\n\
         \n[[notify]]\nname = \"hangs\"\nwebhook = \"http://{at}:8081/\"\nseverity = \"info\"\nat_most = \"0\"\n\
         \n[[notify]]\nname = \"audit\"\nsyslog = \"tls/{at}:6514\"\nevents = \"audit\"\n"
    )
}

pub(super) fn piped(cluster: &Cluster, node: u8, words: &[&str], input: &str) -> Finished {
    let socket = cluster.machine(node).dir().join("data/control.sock");
    let mut command = cluster.machine(node).command(cli_program());
    command
        .arg("--address")
        .arg(format!("unix:{}", socket.display()))
        .args(words);
    run(command, input.as_bytes(), BOUND)
}

/// How often the webhook received each event, and its text, by event number.
fn hooked(receivers: &Receivers) -> BTreeMap<u64, (usize, String)> {
    let mut found = BTreeMap::new();
    for reported in receivers.received().iter().filter(|t| t["way"] == "hook") {
        for event in reported["body"]["events"].as_array().into_iter().flatten() {
            let number = event["event"].as_u64().expect("a number");
            let text = event["text"].as_str().expect("a text").to_owned();
            found.entry(number).or_insert((0, text)).0 += 1;
        }
    }
    found
}

fn happened(cluster: &Cluster, words: &[&str]) -> BTreeMap<u64, String> {
    let events = cluster.cli(&["events"]).expect("events");
    let events = events.lines().filter_map(|l| serde_json::from_str(l).ok());
    let wanted = events.filter_map(|e: Value| {
        let text = e["text"].as_str()?.to_owned();
        let is_wanted = words.iter().any(|w| text.contains(w));
        is_wanted.then_some((e["seq"].as_u64()?, text))
    });
    wanted.collect()
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn events_are_delivered_once_despite_failovers_and_a_hanging_receiver() {
    require_root!("openssl", "rsyslogd", "aiosmtpd");
    let plan = Plan {
        agent_env: vec![("SSL_CERT_FILE".into(), "{dir}/ca.pem".into())],
        agent_lines: "backup = { secret = \"backup\" }\n",
        ..Plan::beside_others()
    };
    let mut cluster = Cluster::machines_only(plan);
    let dir = cluster.topology().dir().join("told");
    std::fs::create_dir(&dir).expect("a directory");
    Receivers::certificates(cluster.topology().client(1), &dir);
    for node in 1..=3 {
        let to = cluster.machine(node).dir().join("ca.pem");
        std::fs::copy(dir.join("ca.pem"), to).expect("the authority");
        cluster.start_server(node);
    }
    let receivers = Receivers::start(cluster.topology().client(1), &dir);
    cluster.init_three();
    cluster.wait_for_all_serving();

    wait::until("the lack of a backup to be a warning", SOON, || {
        let status = cluster.cli(&["status"])?;
        let output = status.contains("no backup exists: secret backup is not set");
        output.then_some(()).ok_or(status)
    });
    // Secrets are read from standard input and never shown.
    for (name, value) in [("smtp", PASSWORD), ("backup", "correct horse battery")] {
        let set = piped(&cluster, 2, &["secret", "set", name], &format!("{value}\n"));
        set.ok().expect("a secret");
    }
    let config = Config {
        further: notifies(cluster.topology().client(1).ip4()),
        ..cluster.plan.config.clone()
    };
    let before = happened(&cluster, &[""]);
    let before = before.last_key_value().map_or(0, |(seq, _)| *seq);
    cluster.apply(&config).expect("applied");
    let tested = cluster.cli(&["notify", "test", "mail"]);
    tested.expect("the mail server takes it, encrypted and with the password");

    // The VIP moves during a delivery: the webhook has the message but has not replied.
    let owner = cluster.wait_for_owner(SOON);
    let victim = cluster.other_than(owner);
    cluster.kill_server(victim);
    wait::until("the web server to be asked", REPORTED_WITHIN, || {
        let reported = receivers.received();
        let asked = reported.iter().any(|t| t["way"] == "asked");
        asked.then_some(()).ok_or(format!("{reported:?}"))
    });
    cluster.graceful_move(owner);
    let second = cluster.wait_for_other_owner(owner, SOON);
    receivers.answer();
    // Wait before the kill, because a node that dies during a delivery causes a duplicate.
    nothing_waits(&cluster);
    cluster.kill_process(second);
    let third = cluster.wait_for_other_owner(second, SOON);
    cluster.start_agent(second);
    cluster.start_server(victim);
    cluster.wait_for_all_serving();
    cluster.graceful_move(third);
    cluster.wait_for_other_owner(third, SOON);

    let words = ["acquired the virtual IP, epoch", "is DOWN"];
    let mut expected = happened(&cluster, &words);
    expected.retain(|seq, _| *seq > before);
    assert!(expected.len() >= 4, "{expected:?}");
    wait::until(
        "the web server to be told everything",
        REPORTED_WITHIN,
        || {
            let found = hooked(&receivers);
            let all = expected.keys().all(|seq| found.contains_key(seq));
            all.then_some(())
                .ok_or(format!("{found:?} of {expected:?}"))
        },
    );
    let found = hooked(&receivers);
    assert!(found.values().all(|(times, _)| *times == 1), "{found:?}");
    let signed = |t: &Value| t["way"] != "hook" || t["signed"] == true;
    assert!(receivers.received().iter().all(signed));
    wait::until(
        "the mail server to be told everything",
        REPORTED_WITHIN,
        || {
            let mails = mails(&receivers);
            let missing = expected.values().find(|text| !mails.contains(&plain(text)));
            missing.map_or(Ok(()), |text| Err(format!("{text}\n{mails}")))
        },
    );
    let mails = mails(&receivers);
    for text in expected.values() {
        // An email with one event also has it in the subject.
        let body = mails.matches(&format!("Z  {}", plain(text))).count();
        assert_eq!(body, 1, "{text}\n{mails}");
    }

    assert_audit_log_complete(&cluster, &receivers, before);
    nothing_has_the_password(&cluster);
}

/// The promised time from a fault to its alert.
const ALERT_WITHIN: Duration = Duration::from_secs(15);

/// Waits for a signed alert from `node`, or from any node, and returns its severity and text.
fn alert(receivers: &Receivers, kind: &str, node: Option<u8>) -> (String, String) {
    wait::until(&format!("the alert {kind}"), ALERT_WITHIN, || {
        let reported = receivers.received();
        let is_sender = |t: &&Value| node.is_none_or(|n| t["body"]["node"] == format!("node-{n}"));
        let messages = reported
            .iter()
            .filter(|t| t["signed"] == true)
            .filter(is_sender);
        let mut events = messages
            .flat_map(|t| t["body"]["events"].as_array())
            .flatten();
        let event = events
            .find(|e| e["kind"] == kind)
            .ok_or(format!("{reported:?}"))?;
        let text = |key: &str| event[key].as_str().unwrap_or_default().to_owned();
        Ok((text("severity"), text("text")))
    })
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_default_channel_reports_quorum_loss_but_not_maintenance() {
    require_root!("openssl", "rsyslogd", "aiosmtpd");
    let mut cluster = Cluster::start(Plan::beside_others());
    let dir = cluster.topology().dir().join("told");
    std::fs::create_dir(&dir).expect("a directory");
    Receivers::certificates(cluster.topology().client(1), &dir);
    let receivers = Receivers::start(cluster.topology().client(1), &dir);
    let set = piped(&cluster, 1, &["secret", "set", "key"], "signing key\n");
    set.ok().expect("a secret");
    let at = cluster.topology().client(1).ip4();
    let config = Config {
        further: format!(
            "\n[[notify]]\nname = \"hook\"\nwebhook = \"http://{at}:8080/\"\nsecret = \"key\"\n"
        ),
        ..cluster.plan.config.clone()
    };
    cluster.apply(&config).expect("applied");
    let check = |cluster: &Cluster, node| cluster.cli_at(node, &["status", "--check"], BOUND);

    // The owner goes into maintenance and is stopped.
    let first = cluster.wait_for_agreed_owner(SOON);
    let name = format!("node-{first}");
    cluster
        .cli(&["maintenance", &name, "--yes"])
        .expect("maintenance");
    let second = cluster.wait_for_other_owner(first, SOON);
    let third = 6 - first - second;
    cluster.stop_agent(first);
    wait::until("the notice of the stopped node", ALERT_WITHIN, || {
        let log = cluster.agent_log(third);
        let is_logged = log.contains("is unreachable during its maintenance");
        is_logged.then_some(()).ok_or(log)
    });
    wait::throughout("no warning", Duration::from_secs(3), || {
        let (output, reported) = (check(&cluster, third), receivers.received());
        let is_quiet = output.code == Some(0) && reported.is_empty();
        is_quiet
            .then_some(())
            .ok_or(format!("{output:?} {reported:?}"))
    });

    // The maintenance ends, but the node is still down.
    cluster
        .cli_at(second, &["ready", &name], BOUND)
        .ok()
        .expect("ready");
    assert_eq!(alert(&receivers, "node-down", None).0, "warning");
    assert_eq!(check(&cluster, third).code, Some(1));

    // The survivor has only what it read from its disk.
    cluster.kill_process(second);
    cluster.kill_process(third);
    cluster.start_agent(third);
    let (severity, text) = alert(&receivers, "quorum-lost", Some(third));
    assert!(
        severity == "crit" && text.contains("ha-cli recover"),
        "{text}"
    );
    assert_eq!(check(&cluster, third).code, Some(2));

    cluster.start_agent(first);
    cluster.start_agent(second);
    alert(&receivers, "quorum-restored", Some(third));
    alert(&receivers, "node-up", None);
    let log = cluster.agent_log(third);
    for words in [
        "is going DOWN for maintenance",
        "no quorum for",
        "quorum restored",
    ] {
        assert!(log.contains(words), "{words}\n{log}");
    }
    let logged = log.matches(&format!("{name} set to drain")).count();
    assert_eq!(logged, 1, "a restart does not log it again\n{log}");
}

/// Waits until every working channel has an empty queue.
fn nothing_waits(cluster: &Cluster) {
    wait::until("nothing to wait but for who hangs", REPORTED_WITHIN, || {
        let output = cluster.cli_json(&["notify", "list"])?;
        let all = output["notifies"].as_array().ok_or("no list")?;
        let done = |n: &Value| n["name"] == "hangs" || n["waiting"] == 0;
        all.iter().all(done).then_some(()).ok_or(output.to_string())
    });
}

/// Collapses whitespace, because email is folded.
pub(super) fn plain(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub(super) fn mails(receivers: &Receivers) -> String {
    let reported = receivers.received();
    let mails = reported.iter().filter(|t| t["way"] == "mail");
    let texts = mails.map(|t| {
        assert_eq!(t["secure"], true, "{t}");
        t["text"]
            .as_str()
            .expect("a text")
            .replace("=\r\n", "")
            .replace("=3D", "=")
    });
    texts.collect::<Vec<_>>().join("\n")
}

fn assert_audit_log_complete(cluster: &Cluster, receivers: &Receivers, before: u64) {
    let file = receivers.syslog_file().to_string_lossy().into_owned();
    let kinds = ["config", "admin", "member", "trust", "holder"];
    let all = cluster.cli(&["events"]).expect("events");
    let all = all.lines().filter_map(|l| serde_json::from_str(l).ok());
    let all: Vec<Value> = all.collect();
    // The trail begins after the change that adds its channel. A warning may precede that change.
    let changes = all.iter().filter(|e| e["kind"] == "config");
    let numbers = changes.filter_map(|e| e["seq"].as_u64());
    let added = numbers.filter(|seq| *seq > before).min().expect("a change");
    let audited = all.iter().filter_map(|e| {
        let seq = e["seq"].as_u64()?;
        (seq > added && kinds.iter().any(|k| e["kind"] == **k)).then_some(seq)
    });
    let expected: Vec<u64> = audited.collect();
    wait::until(
        "the syslog server to have all of the trail",
        REPORTED_WITHIN,
        || {
            let text = std::fs::read_to_string(&file).unwrap_or_default();
            let line = |seq: &&u64| !text.contains(&format!("\"event\":{seq},"));
            let missing: Vec<_> = expected.iter().filter(line).collect();
            missing
                .is_empty()
                .then_some(())
                .ok_or(format!("{missing:?}\n{text}"))
        },
    );
    let verified = cluster.cli(&["audit", "verify", &file]);
    let verified = verified.expect("one chain, whichever node told it");
    let verified: Value = serde_json::from_str(&verified).expect("JSON");
    assert_eq!(verified["trail"]["first"], 1, "{verified}");

    // Each node has its own audit log, in which tampering is detected.
    let node = cluster.other_than(0);
    wait::until("the trail of a node", SOON, || {
        cluster.cli_at(node, &["audit", "verify"], BOUND).ok()
    });
    let dir = cluster.data(node).join("audit");
    let files = std::fs::read_dir(dir).expect("a trail").flatten();
    let mut files = files.map(|f| f.path());
    let audit_head = files.find(|f| f.extension().is_some_and(|e| e == "log"));
    let audit_head = audit_head.expect("a file");
    let text = std::fs::read_to_string(&audit_head).expect("it is text");
    std::fs::write(
        &audit_head,
        text.replacen("configuration 1", "configuration 7", 1),
    )
    .expect("root");
    let found = cluster.cli_at(node, &["audit", "verify"], BOUND);
    assert!(
        found.code == Some(1) && found.text().contains("was changed"),
        "{found:?}"
    );
}

/// The password appears neither in any output nor on disk.
fn nothing_has_the_password(cluster: &Cluster) {
    let bundle = cluster.topology().dir().join("bundle.txt");
    let path = bundle.to_string_lossy().into_owned();
    cluster.cli(&["support-bundle", &path]).expect("a bundle");
    let mut texts = vec![std::fs::read(&bundle).expect("it is there")];
    let data = cluster.data(2);
    for words in [&["secret", "list"][..], &["config", "show"], &["events"]] {
        texts.push(cluster.cli(words).expect("an answer").into_bytes());
    }
    let mut open = vec![data.clone()];
    while let Some(dir) = open.pop() {
        for entry in std::fs::read_dir(dir).expect("its data").flatten() {
            match entry.file_type().expect("a type") {
                t if t.is_dir() => open.push(entry.path()),
                t if t.is_file() => texts.extend(std::fs::read(entry.path()).ok()),
                _ => {}
            }
        }
    }
    assert!(texts.len() > 8);
    let has = |text: &Vec<u8>| {
        text.windows(PASSWORD.len())
            .any(|w| w == PASSWORD.as_bytes())
    };
    assert!(!texts.iter().any(has), "the password can be read");
    wait::until("a backup on each node", SOON, || {
        let backups = data.join("backups");
        let found = std::fs::read_dir(&backups).map_err(|e| e.to_string())?;
        let found = found.count();
        (found == 1).then_some(()).ok_or(format!("{found} files"))
    });
}
