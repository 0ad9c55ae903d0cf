//! Credentials in the configuration reach no diff, event, log, bundle or password-free page.

use ha_tests::cluster::{Cluster, Config, Plan};
use ha_tests::scenario::SOON;
use ha_tests::{require_root, wait};

const MARKER: &str = "S3CRET";
/// Nothing listens on port 9, so each setting also appears in an error.
const SETTINGS: &str = r#"
# The old password was S3CRET.
[[backend]]
name = "other"
check = { http = 9, path = "/ready?key=S3CRET", inter = "200ms" }
server = [
  { name = "http", node = "node-1" },
  { name = "tcp", node = "node-1", check = { exchange = 5022, send = "LOGIN S3CRET", expect = "OK", timeout = "200ms", inter = "200ms" } },
  { name = "udp", node = "node-1", check = { udp = 9, send = "S3CRET", inter = "200ms" } },
]

[[notify]]
name = "chat"
webhook = "http://127.0.0.1:9/S3CRET?sig=S3CRET"
headers = { X-Route = "S3CRET" }

[[notify]]
name = "mail"
mail = "ops@example.org"
from = "ha@example.org"
mailer = "127.0.0.1:9"
secret = "smtp"
oauth = { token_url = "http://127.0.0.1:9/token?key=S3CRET", client_id = "ha" }
"#;
const AGENT: &str = r#"
web = { listen = "127.0.0.1:8404", plain = ["127.0.0.0/8"] }
action = [{ name = "forget", command = ["/bin/true", "FROM [dbo].[Jobs]", "-P", "S3CRET"] }]
"#;
const PAGES: [&str; 10] = [
    "",
    "events",
    "nodes/node-1",
    "servers/other/http",
    "servers/other/tcp",
    "configuration",
    "configuration/3",
    "api/v1/configuration?version=3",
    "metrics",
    "stats",
];

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn no_credential_is_shown_outside_the_configuration() {
    require_root!("curl", "unshare");
    let config = Config::print(&[1]);
    let cluster = Cluster::start(Plan {
        nodes: 1,
        first_members: 1,
        agent_lines: AGENT,
        config: config.clone(),
        ..Plan::beside_others()
    });
    let (machine, cli) = (cluster.machine(1), cluster.cli_launcher(1).join(" "));
    machine.sh(&format!("echo {MARKER}-value | {cli} secret set smtp"));
    let mut shown = String::new();
    for suffix in ["a", "b"] {
        let further = SETTINGS.replace(MARKER, &format!("{MARKER}{suffix}"));
        let file = cluster.write_config(&Config {
            further,
            ..config.clone()
        });
        shown += &cluster.cli_at(1, &["diff", &file], SOON).text();
        shown += &cluster.cli(&["apply", "--yes", &file]).expect("the change");
    }
    for server in ["http", "tcp", "udp"] {
        cluster.wait_for_server(server, "DOWN");
    }
    shown += &wait::until("a channel to be a condition", SOON, || {
        let status = cluster.cli(&["status"])?;
        status
            .contains("notify-failed")
            .then(|| status.clone())
            .ok_or(status)
    });
    for command in [
        "notify list",
        "notify test chat",
        "notify test mail",
        "events",
        "config history",
    ] {
        let output = cluster.cli_at(1, &Vec::from_iter(command.split(' ')), SOON);
        shown += &(output.text() + &output.stderr);
    }
    for page in PAGES {
        shown += &machine.sh(&format!("curl -sSf 'http://127.0.0.1:8404/{page}'"));
    }
    let dir = machine.dir().display();
    shown += &machine.sh(&format!(
        "cd {dir} && mkdir -p etc/ha-agent && cp agent.toml etc/ha-agent &&
        unshare -m sh -ec 'mount -t overlay none -o lowerdir={dir}/etc:/etc /etc; {cli} support-bundle bundle' &&
        cat bundle agent.log && find data -type f -path '*audit*' -exec cat {{}} +"
));
    assert!(
        shown.contains("name = \"forget\""),
        "the bundle lacks agent.toml"
    );
    let context =
        |(at, _): (usize, _)| &shown[shown.floor_char_boundary(at.saturating_sub(150))..at];
    let leaks: Vec<&str> = shown.match_indices(MARKER).map(context).collect();
    assert!(leaks.is_empty(), "{leaks:#?}");
    assert!(
        cluster
            .cli(&["config", "show"])
            .expect("the text")
            .contains(MARKER)
    );
    let user = cluster
        .cli_json(&["user", "add", "ops", "--role", "viewer", "--password"])
        .expect("a user");
    let password = user["password"].as_str().expect("a password");
    let url = "http://127.0.0.1:8404/api/v1/configuration?version=3";
    let text = machine.sh(&format!("curl -sSf -u 'ops:{password}' '{url}'"));
    assert!(
        text.contains("/ready?[hidden]") && !text.contains(MARKER),
        "{text}"
    );
}
