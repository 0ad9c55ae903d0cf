//! Runs the agent's probes and HAProxy's health checks against the same loopback servers.

#![allow(clippy::disallowed_methods, reason = "HAProxy runs in real time")]

use ha_core::model::check::{CheckKind, CheckStatus};
use ha_health_check::{CheckContext, probe};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, UnixStream};

const TIMEOUT: Duration = Duration::from_secs(60);

/// One check, as HAProxy's rules and as the agent runs it.
#[derive(Debug)]
pub struct Case {
    pub rules: String,
    pub check: CheckKind,
}

/// Runs each case against each server, asserts equal verdicts, and returns them case by case.
/// `respond` gets the server's number and the request.
pub fn compare(
    cases: &[Case],
    servers: usize,
    respond: impl Fn(usize, &str) -> Vec<u8> + Send + Sync + 'static,
) -> Vec<bool> {
    let (respond, context) = (Arc::new(respond), Arc::new(CheckContext::default()));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.unwrap().block_on(async {
        let mut ports = Vec::new();
        for server in 0..servers {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
            ports.push(listener.local_addr().unwrap().port());
            let respond = respond.clone();
            tokio::spawn(serve(listener, move |request| respond(server, request)));
        }
        let expected = tokio::time::timeout(TIMEOUT, haproxy_verdicts(cases, &ports)).await;
        let expected = expected.expect("HAProxy finishes its checks");
        assert_eq!(expected.len(), cases.len() * servers);
        for (at, is_up) in expected.iter().enumerate() {
            let (case, server) = (&cases[at / servers], at % servers);
            let mut asked = case
                .check
                .probe(Ipv4Addr::LOCALHOST.into(), Some(80), TIMEOUT)
                .unwrap();
            asked.port = ports[server];
            let ours = probe(asked, context.clone()).await;
            assert_eq!(
                ours.status == CheckStatus::L7Ok,
                *is_up,
                "server {server}: {ours}\n{}\n{:?}",
                case.rules,
                case.check
            );
        }
        expected
    })
}

async fn serve(listener: TcpListener, respond: impl Fn(&str) -> Vec<u8>) {
    loop {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut request = String::new();
        while stream
            .read_line(&mut request)
            .await
            .is_ok_and(|read| read > 0)
        {
            if request.ends_with("\r\n\r\n") {
                let _ = stream.write_all(&respond(&request)).await;
                break;
            }
        }
    }
}

struct Haproxy(Child);

impl Drop for Haproxy {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn haproxy_verdicts(cases: &[Case], ports: &[u16]) -> Vec<bool> {
    let directory = tempfile::tempdir().unwrap();
    let [file, socket, log] = ["cfg", "stats", "log"].map(|name| directory.path().join(name));
    let mut text = format!(
        "global\nnbthread 1\nmaxconn 10\nmax-spread-checks 50\nstats socket {0}\n\
         defaults\ntimeout connect 1m\ntimeout client 1m\ntimeout server 1m\n\
         frontend unused\nbind {0}.unused\n",
        socket.display()
    );
    for (number, case) in cases.iter().enumerate() {
        text += &format!("backend b{number}\n{}\n", case.rules);
        for port in ports {
            text += &format!("server s{port} 127.0.0.1:{port} check inter 1h\n");
        }
    }
    std::fs::write(&file, text).unwrap();
    let output = std::fs::File::create(&log).unwrap();
    let child = Command::new(ha_test_support::find_program("haproxy").unwrap())
        .args(["-db", "-f"])
        .arg(file)
        .stderr(output)
        .spawn();
    let mut haproxy = Haproxy(child.unwrap());
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let is_running = haproxy.0.try_wait().unwrap().is_none();
        assert!(
            is_running,
            "{}",
            String::from_utf8_lossy(&std::fs::read(&log).unwrap())
        );
        if let Some(verdicts) = finished_checks(&socket).await {
            return verdicts;
        }
    }
}

/// Returns `None` until every server has been checked.
async fn finished_checks(socket: &Path) -> Option<Vec<bool>> {
    let (mut stream, mut csv) = (UnixStream::connect(socket).await.ok()?, Vec::new());
    stream.write_all(b"show stat -1 4 -1\n").await.ok()?;
    stream.read_to_end(&mut csv).await.ok()?;
    let csv = String::from_utf8_lossy(&csv);
    let mut rows = csv.trim_end().lines();
    let column = rows
        .next()?
        .split(',')
        .position(|name| name == "check_status")?;
    rows.map(|row| {
        let status = row.split(',').nth(column)?;
        status.starts_with('L').then_some(status == "L7OK")
    })
    .collect()
}
