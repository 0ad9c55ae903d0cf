//! The parts of the Windows service that need no installed service, and the preflight facts.

use ha_config::AgentConfig;
use ha_core::model::Role;
use ha_os::service::{self, EventLog};
use ha_setup::preflight::{self, PreflightContext, PreflightStage, Verdict};
use socket2::{Domain, Socket, Type};
use std::path::Path;

fn config(data_dir: &Path, rest: &str) -> AgentConfig {
    let text = format!(
        "name = \"n\"\ndata_dir = '{}'\nlisten = \"127.0.0.1:7493\"\n{rest}",
        data_dir.display()
    );
    AgentConfig::parse("agent.toml", &text).expect("a valid file")
}

#[tokio::test]
async fn the_listen_port_cannot_be_taken_over() {
    let any = "127.0.0.1:0".parse().unwrap();
    let listener = ha_node_host::platform::listen(any).await.unwrap();
    let at = listener.local_addr().unwrap();
    let other = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    other.set_reuse_address(true).unwrap();
    assert!(other.bind(&at.into()).is_err());
    let client = tokio::net::TcpStream::connect(at).await.unwrap();
    assert_eq!(
        listener.accept().await.unwrap().1,
        client.local_addr().unwrap()
    );
}

#[test]
fn a_server_can_own_the_virtual_ip_by_default() {
    let role = |rest| ha_node_host::vip::election_role(&config(Path::new(r"C:\data"), rest));
    assert_eq!(
        [role(""), role("vip = \"bind\""), role("vip = \"none\"")],
        [Role::Server, Role::Server, Role::Witness]
    );
}

#[test]
fn the_service_entry_point_refuses_a_console() {
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_ha-agent"))
        .args(["run", "--service"])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains(service::COMMANDS.start), "{text}");
}

#[test]
fn the_event_log_accepts_an_overlong_text() {
    let log = EventLog::open().unwrap();
    log.warning(&"test \u{1f5a8}".repeat(10_000)).unwrap();
}

#[tokio::test]
async fn preflight_reads_this_machine() {
    let dir = tempfile::tempdir().unwrap();
    let findings = preflight::run_all(&PreflightContext {
        config: &config(dir.path(), ""),
        cluster: None,
        failover_timeout: None,
        member: None,
        authority: None,
        stage: PreflightStage::Manual,
    })
    .await;
    let of = |check| findings.iter().find(|f| f.check == check).unwrap();
    assert_eq!(preflight::failed(&findings), 0, "{findings:?}");
    assert!(
        !of("windows").found.contains("cannot parse"),
        "{findings:?}"
    );
    assert_eq!(
        [of("domain").verdict, of("listen").verdict],
        [Verdict::Ok; 2],
        "{findings:?}"
    );
}

#[tokio::test]
async fn the_start_warns_about_an_action_that_would_be_refused() {
    let (data, scripts) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let script = scripts.path().join("restart.cmd");
    let action = format!(
        "[[action]]\nname = 'restart'\ncommand = ['{}']",
        script.display()
    );
    let context = PreflightContext {
        config: &config(data.path(), &action),
        cluster: None,
        failover_timeout: None,
        member: None,
        authority: None,
        stage: PreflightStage::Starting,
    };
    let check = async || {
        let mut findings = preflight::run_all(&context).await.into_iter();
        findings.find(|f| f.check == "actions").unwrap()
    };
    assert_eq!(check().await.verdict, Verdict::Warning, "it is missing");
    std::fs::write(&script, "").unwrap();
    assert_eq!(check().await.verdict, Verdict::Ok);
    // Everyone may add files, as Users may in a new folder in `C:\`.
    crate::files::set_acl(scripts.path(), "(A;;0x2;;;WD)");
    let finding = check().await;
    assert_eq!(finding.verdict, Verdict::Warning);
    assert!(finding.found.contains("action restart") && finding.found.contains("icacls"));
}
