//! Tests users and groups that are in no local file, like those of Active Directory.
//!
//! nss_wrapper serves them to the agent through the C library. The machine's files are not touched.

#![allow(clippy::unwrap_used)]

use ha_proto::control::CreateTokenRequest;
use ha_proto::control::control_client::ControlClient;
use hyper_util::rt::TokioIo;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::transport::Endpoint;

/// The test runs as root, which the directory knows under another name.
const PASSWD: &str =
    "jdoe@corp.example:x:0:0::/:/bin/sh\nsvc@corp.example:x:61001:61002::/:/bin/sh\n";
const GROUP: &str = "ha-admin:x:61003:\nprint admins@corp.example:x:61004:\n";
const AGENT: &str = r#"
name = "node-1"
data_dir = "DIR/data"
listen = "127.31.3.1:7431"
vip = "bind"
runtime_socket = [
    { path = "DIR/known.sock", level = "admin", group = "print admins@corp.example" },
    { path = "DIR/unknown.sock", group = "nobody-knows@corp.example" },
]
[[action]]
name = "ids"
command = ["/bin/sh", "-c", "echo $(id -u):$(id -g) > DIR/out/ids"]
user = "svc@corp.example"
"#;
const CLUSTER: &str = r#"
[cluster]
name = "test"
[[virtual_ip]]
name = "main"
address = "127.31.3.100/24"
[[frontend]]
name = "f"
virtual_ip = "main"
listeners = [9131]
backend = "b"
[[backend]]
name = "b"
check = { command = "ids" }
[[backend.server]]
name = "s"
node = "node-1"
"#;

struct Agent(Child);

impl Drop for Agent {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

fn agent(dir: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ha-agent"));
    command.args(args).args(["--config", "agent.toml"]);
    command.current_dir(dir).env_remove("RUNTIME_DIRECTORY");
    command.env("LD_PRELOAD", "libnss_wrapper.so");
    command.env("NSS_WRAPPER_PASSWD", dir.join("passwd"));
    command.env("NSS_WRAPPER_GROUP", dir.join("group"));
    command
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

async fn wait_for(dir: &Path, what: &str, mut done: impl AsyncFnMut() -> bool) {
    let deadline = ha_os::boot_now() + Duration::from_secs(60);
    while !done().await {
        let log = read(dir.join("stderr"));
        assert!(ha_os::boot_now() < deadline, "timed out: {what}\n{log}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The number of audit log entries that name the directory user.
fn audited(dir: &Path) -> usize {
    let files = fs::read_dir(dir.join("data/audit")).into_iter().flatten();
    let log: String = files.flatten().map(|file| read(file.path())).collect();
    assert!(!log.contains("jdoe ("), "the name was cut at its @: {log}");
    log.matches("jdoe@corp.example on node-1").count()
}

async fn create_token(dir: &Path) -> Option<()> {
    let path = dir.join("data/control.sock");
    let connector = tower::service_fn(move |_| {
        let connecting = ha_os::ipc::connect(path.clone());
        async move { connecting.await.map(TokioIo::new) }
    });
    let endpoint = Endpoint::from_static("http://local");
    let channel = endpoint.connect_with_connector(connector).await.ok()?;
    let request = CreateTokenRequest {
        ttl_ms: 3_600_000,
        role: "server".to_owned(),
        by: "jdoe@corp.example@host".to_owned(),
        ..CreateTokenRequest::default()
    };
    let reply = ControlClient::new(channel).create_token(request).await;
    reply.ok().map(drop)
}

/// Returns whether the command succeeded, which HAProxy's protocol signals by an empty reply.
async fn runtime_command(dir: &Path, line: &str) -> bool {
    let mut stream = ha_os::ipc::connect(dir.join("known.sock")).await.unwrap();
    stream.write_all(line.as_bytes()).await.unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.unwrap();
    reply.trim().is_empty()
}

#[tokio::test]
#[ignore = "needs root: use tests/run"]
async fn directory_accounts_work_for_actions_sockets_and_the_audit_log() {
    if !ha_os::process::can_switch_user() {
        return ha_test_support::skip("needs root");
    }
    if !ha_test_support::require_user_id(65_534) {
        return;
    }
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let config = AGENT.replace("DIR", dir.to_str().unwrap());
    for (name, text) in [
        ("passwd", PASSWD),
        ("group", GROUP),
        ("agent.toml", &config),
        ("cluster.toml", CLUSTER),
    ] {
        fs::write(dir.join(name), text).unwrap();
    }
    fs::create_dir(dir.join("out")).unwrap();
    fs::set_permissions(dir, Permissions::from_mode(0o755)).unwrap();
    fs::set_permissions(dir.join("out"), Permissions::from_mode(0o777)).unwrap();

    let init = ["init", "--cluster", "cluster.toml", "--skip-preflight"];
    let created = agent(dir, &init).output().unwrap();
    assert!(created.status.success(), "{created:?}");
    // The dynamic linker reports a missing library and continues.
    if String::from_utf8_lossy(&created.stderr).contains("LD_PRELOAD") {
        return ha_test_support::skip("needs libnss-wrapper (not installed)");
    }
    let stderr = File::create(dir.join("stderr")).unwrap();
    let _agent = Agent(agent(dir, &["run"]).stderr(stderr).spawn().unwrap());

    let ran = async || read(dir.join("out/ids")) == "61001:61002\n";
    wait_for(dir, "the action runs as its user", ran).await;

    for (socket, group, mode) in [
        ("data/control.sock", 61_003, 0o660),
        ("known.sock", 61_004, 0o660),
        ("unknown.sock", fs::metadata(dir).unwrap().gid(), 0o600),
    ] {
        let matches = |m: fs::Metadata| (m.gid(), m.mode() & 0o777) == (group, mode);
        let shared = async || fs::metadata(dir.join(socket)).is_ok_and(matches);
        wait_for(dir, socket, shared).await;
    }
    let warns = |line: &str| line.contains("WARN") && line.contains("nobody-knows@corp.example");
    let warned = async || read(dir.join("stderr")).lines().any(warns);
    wait_for(dir, "a warning names the unknown group", warned).await;

    wait_for(dir, "a token", async || create_token(dir).await.is_some()).await;
    wait_for(dir, "local socket audit", async || audited(dir) > 0).await;
    let before = audited(dir);
    let changed = async || runtime_command(dir, "set server b/s weight 2\n").await;
    wait_for(dir, "a new weight", changed).await;
    wait_for(dir, "runtime socket audit", async || audited(dir) > before).await;
}
