//! Every edit that adds or replaces a value keeps all comments.

use super::random::respell;
use super::*;
use ha_config_edit::{ChannelKind, Setting};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use toml_edit::DocumentMut;

const SITE: &str = r#"[cluster]
timing = "lan"
on_quorum_loss = "stop"
[[virtual_ip]]
name = "v"
address = "10.0.0.100/24"
local_ports = [
  631
]
check.tcp = 631
[[frontend]]
name = "f"
virtual_ip = "v"
listeners = [
  515,
  "9100-9105",
]
backend = "b"
[[backend]]
name = "b"
balance = "source"
persistence.expire = "5m"
check.tcp = 515
check.close = "fin"
check.inter = "5s"
[[backend.server]]
name = "one"
address = "10.0.0.9"
weight = 2
check.all = [
  { tcp = 80 },
  { tcp = 81 },
]
[[backend.server]]
name = "s"
label = "app"
[[notify]]
name = "mail"
mail = [
  "a@example.org",
  "b@example.org",
]
from = "ha@example.org"
mailer = "mail:25"
events = ["server-down"]
"#;

/// Puts a unique comment above and beside each line.
fn commented(text: &str) -> String {
    let lines = text.lines().enumerate();
    Vec::from_iter(lines.map(|(n, line)| format!("# above {n}.\n{line} # beside {n}.\n"))).concat()
}

/// The match has no wildcard, so that a new job must state its inputs.
fn inputs(job: &Job) -> &'static [&'static str] {
    match job {
        Job::AddService { .. } => &["name=new ports=7", "name=new ports=7 failover_only=1"],
        Job::ChangeService(_) => &["ports=516,9100-9105", "ports=7", "balance=first sticky=9m"],
        Job::AddPorts(_) => &["ports=7"],
        Job::RemovePorts(_) => &["ports=9102", "ports=515,9100"],
        Job::AddServer { .. } => &["name=new node=node-1"],
        Job::ChangeServer { .. } => &["node=node-1", "label=x", "host=10.0.0.8 weight=3"],
        // The other servers of the label get entries that replace the label's.
        Job::RemoveServer { .. } => &[""],
        Job::ChangeCheck { .. } => &[
            "ports=7",
            "ports=80,82",
            "kind=icmp",
            "kind=http ports=80 path=/",
            "interval=9s",
        ],
        Job::AddChannel(_) => &["url=https://h/a"],
        Job::ChangeChannel(_) => &["to=c@example.org", "severity=crit", "mailer=other"],
        Job::ChangeSetting(Setting::Timing) => &["timing=wan"],
        Job::ChangeSetting(Setting::TimingStep(_)) => &[],
        Job::ChangeSetting(Setting::QuorumPolicy) => &["policy=serve"],
        Job::ChangeSetting(Setting::VirtualIp(_)) => &["address=10.0.0.101", "routed=1"],
        // The module `backup` tests this.
        Job::ChangeSetting(Setting::Backups) => &[],
        // The probe needs a routed virtual IP, which excludes the quorum policy above.
        Job::ChangeSetting(Setting::OwnerProbe) => &[],
        // The module `directory` tests these.
        Job::ChangeSetting(Setting::Directory(_) | Setting::NoDirectory) => &[],
        Job::RemoveService(_) | Job::RemoveChannel(_) => &[],
    }
}

fn edited(text: &str, job: &Job, input: &str) -> String {
    let values = Vec::from_iter(input.split(' ').filter_map(|pair| pair.split_once('=')));
    edit(text, job, &values).expect(input).text
}

#[test]
fn every_edit_keeps_the_comments_of_what_it_replaces() {
    let jobs = [
        add_service("custom"),
        Job::ChangeService("f".into()),
        Job::AddPorts("f".into()),
        Job::RemovePorts("f".into()),
        add_server("b"),
        change_server("b", "one"),
        remove_server("b", "s-node-2"),
        check("b"),
        Job::ChangeCheck {
            backend: "b".into(),
            server: Some("one".into()),
        },
        Job::AddChannel(ChannelKind::Webhook),
        Job::ChangeChannel("mail".into()),
        Job::ChangeSetting(Setting::Timing),
        Job::ChangeSetting(Setting::QuorumPolicy),
        Job::ChangeSetting(Setting::VirtualIp("v".into())),
    ];
    let site: DocumentMut = SITE.parse().unwrap();
    let mut texts = vec![commented(SITE), commented(SITE).replace('\n', "\r\n")];
    for seed in 0..8 {
        let table = respell(&site, &mut StdRng::seed_from_u64(seed));
        texts.push(commented(&DocumentMut::from(table).to_string()));
    }
    for job in &jobs {
        for input in inputs(job) {
            let expected = config(&edited(SITE, job, input));
            for old in &texts {
                let new = edited(old, job, input);
                assert_ne!(&new, old, "{job:?} {input}");
                assert_eq!(config(&new), expected, "{job:?} {input}\n{new}");
                for (_, comment) in old.lines().filter_map(|line| line.split_once('#')) {
                    assert!(new.contains(comment), "{job:?} {input}:{comment}\n{new}");
                }
            }
        }
    }
}

#[test]
fn a_replacement_stays_between_its_comments() {
    let text = commented(SITE);
    for (job, input, old, new) in [
        (Job::RemovePorts("f".into()), "ports=9100", "9100-", "9101-"),
        (
            Job::ChangeService("f".into()),
            "ports=516,9100-9105",
            "515,",
            "516,",
        ),
        (
            change_server("b", "one"),
            "node=node-1",
            "address = \"10.0.0.9\"",
            "node = \"node-1\"",
        ),
        (
            Job::ChangeChannel("mail".into()),
            "severity=crit",
            "events = [\"server-down\"]",
            "severity = \"crit\"",
        ),
    ] {
        assert_eq!(edited(&text, &job, input), text.replace(old, new));
    }
}
