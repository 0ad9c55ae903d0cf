//! Job objects, the environment of child processes, and facts about this process and machine.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use ha_core::model::check::CheckStatus;
use ha_os::process::{self, Group, Priority};
use ha_os::{machine, paths};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

/// Starts a child whose own child waits for a line, calls `end`, and returns what the grandchild
/// prints afterwards.
async fn output_after(end: impl FnOnce(Group)) -> String {
    let script = r#"cmd /d /c "echo ready& set /p line=& echo survived""#;
    let mut command = tokio::process::Command::from(process::shell(script));
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let (mut child, group) = process::spawn_group(&mut command).unwrap();
    let (pid, mut stdin) = (group.id(), child.stdin.take().unwrap());
    let (mut stdout, mut text) = (BufReader::new(child.stdout.take().unwrap()), String::new());
    stdout.read_line(&mut text).await.unwrap();
    assert_eq!(std::mem::take(&mut text).trim(), "ready");
    assert!(process::is_running(pid));
    end(group);
    // The output ends early only if the grandchild has died too.
    let pause = Duration::from_secs(2);
    if tokio::time::timeout(pause, stdout.fill_buf())
        .await
        .is_err()
    {
        stdin.write_all(b"go\r\n").await.ok();
    }
    stdout.read_to_string(&mut text).await.unwrap();
    child.wait().await.unwrap();
    assert!(!process::is_running(pid));
    text.trim().to_owned()
}

#[tokio::test]
async fn a_group_dies_with_its_descendants_unless_it_is_released() {
    let kill = |group: Group| {
        group.kill().unwrap();
        group.release();
    };
    assert_eq!(output_after(kill).await, "");
    // Windows closes the job in the same way when this process dies.
    assert_eq!(output_after(drop).await, "");
    assert_eq!(output_after(Group::release).await, "survived");
}

#[test]
fn a_reset_environment_has_only_the_system_variables() {
    let mut command = process::shell("cd& set& exit 7");
    command.env("HA_SECRET", "1").stdout(Stdio::piped());
    process::reset_environment(&mut command);
    let child = process::spawn_dependent(&mut command).unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(7));
    let text = String::from_utf8_lossy(&output.stdout).to_lowercase();
    let system = paths::system_dir().display().to_string().to_lowercase();
    assert_eq!(text.lines().next(), Some(system.as_str()));
    assert!(
        text.contains("systemroot=") && !text.contains("ha_secret"),
        "{text}"
    );
}

#[tokio::test]
async fn an_action_whose_program_others_can_change_does_not_run() {
    let dir = tempfile::tempdir().unwrap();
    let script = dir.path().join("action.cmd");
    std::fs::write(&script, "@exit 0\r\n").unwrap();
    let command = || vec![script.display().to_string()];
    let run = || crate::checks::run(command(), Duration::from_secs(30));
    assert_eq!(run().await.result.status, CheckStatus::ProcOk);
    for writable in [&script, dir.path()] {
        crate::files::set_acl(writable, "(A;;FA;;;WD)");
        let refused = run().await.result;
        assert_eq!(refused.status, CheckStatus::ProcErr);
        assert!(
            format!("{refused:?}").contains("is writable by"),
            "{refused:?}"
        );
        crate::files::set_acl(writable, "");
    }
}

#[tokio::test]
async fn a_stop_request_reaches_each_listener_once() {
    let mut early = process::StopSignal::listen().unwrap();
    let fired = async |signal: &mut process::StopSignal| {
        tokio::time::timeout(Duration::from_millis(50), signal.received())
            .await
            .is_ok()
    };
    assert!(!fired(&mut early).await);
    process::request_stop();
    let mut late = process::StopSignal::listen().unwrap();
    assert!(fired(&mut early).await && fired(&mut late).await);
    assert!(!fired(&mut early).await && !fired(&mut late).await);
}

#[test]
fn priority_and_resource_use_are_available() {
    for priority in [Priority::Highest, Priority::Low, Priority::High] {
        process::set_thread_priority(priority).unwrap();
    }
    let (before, deadline) = (
        process::thread_usage().0,
        ha_os::boot_now() + Duration::from_secs(20),
    );
    while process::thread_usage().0 == before {
        assert!(
            ha_os::boot_now() < deadline,
            "the CPU time does not advance"
        );
    }
    assert!(process::memory_used().unwrap() > 1 << 20);
}

#[test]
fn the_machine_is_described() {
    assert!(!machine::hostname().unwrap().is_empty());
    assert_eq!(machine::boot_id().unwrap(), machine::boot_id().unwrap());
    let (release, version) = machine::kernel_release();
    assert!(version.unwrap() >= (6, 1), "{release}");
    assert!(paths::agent_config().ends_with(r"\ProgramData\ha-agent\agent.toml"));
}

#[test]
fn the_owner_of_a_port_is_named() {
    for any in ["127.0.0.1:0", "[::1]:0"] {
        let taken = TcpListener::bind(any).unwrap();
        let at = taken.local_addr().unwrap();
        let owner = machine::port_owner(at).unwrap();
        let expected = format!("process {} (windows", std::process::id());
        // Wine finds the listener, but may not know its process.
        let is_unknown =
            owner == "an unknown process" && std::env::var_os("WINECONFIGDIR").is_some();
        assert!(owner.starts_with(&expected) || is_unknown, "{any}: {owner}");
        let elsewhere = SocketAddr::from((Ipv4Addr::new(127, 9, 9, 9), at.port()));
        assert_eq!(machine::port_owner(elsewhere), None);
        assert!(machine::tcp_listeners().unwrap().contains(&at));
        drop(taken);
        assert!(!machine::tcp_listeners().unwrap().contains(&at));
    }
}

#[test]
fn the_tcp_table_has_both_ends_of_a_connection() {
    const ESTABLISHED: i32 = 5;
    for any in ["127.0.0.1:0", "[::1]:0"] {
        let listener = TcpListener::bind(any).unwrap();
        let at = listener.local_addr().unwrap();
        let client = std::net::TcpStream::connect(at).unwrap();
        let rows = machine::tcp_states(at.is_ipv6()).unwrap();
        let expected = (ESTABLISHED, [client.local_addr().unwrap(), at]);
        assert!(rows.contains(&expected), "{rows:?}");
        let listeners = machine::tcp_listeners().unwrap();
        assert!(!listeners.contains(&client.local_addr().unwrap()));
    }
}
