//! Tests against nginx, dnsmasq and HAProxy, each running, stopped (SIGSTOP) and terminated.

use super::{LOCALHOST, WITHIN, closed, found};
use ha_core::model::check::{
    CheckKind, CheckStatus, ExchangeStep, HttpCheck, HttpsCheck, Probe, ProbeHeader,
};
use ha_core::model::{PortRange, SendProxy};
use ha_health_check::probe;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

const SHORT: Duration = Duration::from_millis(500);

pub(super) struct Peer(Child);

impl Peer {
    /// `None`: the program is not installed, and the test may be skipped.
    pub(super) fn start(program: &str, arguments: &[&str]) -> Option<Peer> {
        if !ha_test_support::require_programs(&[program]) {
            return None;
        }
        let mut command = Command::new(ha_test_support::find_program(program)?);
        command
            .args(arguments)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Some(Peer(command.spawn().unwrap()))
    }

    fn signal(&self, name: &str) {
        let done = Command::new("kill")
            .args([name, &self.0.id().to_string()])
            .status();
        assert!(done.expect("kill").success());
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Polls until the check passes.
pub(super) async fn comes_up(kind: &CheckKind, port: u16) {
    let up = async {
        while !found(kind, port, WITHIN).await.passed() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let up = tokio::time::timeout(WITHIN, up).await;
    assert!(up.is_ok(), "{kind}: {}", found(kind, port, WITHIN).await);
}

fn certificate(dir: &Path, days: i64) {
    let mut wanted = rcgen::CertificateParams::new(vec!["print.example".to_owned()]).unwrap();
    let now = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap();
    let end = i64::try_from(now.as_secs()).unwrap() + days * 86_400 + 3600;
    wanted.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(end as u64);
    let key = rcgen::KeyPair::generate().unwrap();
    let made = wanted.self_signed(&key).unwrap();
    std::fs::write(dir.join("cert.pem"), made.pem()).unwrap();
    std::fs::write(dir.join("key.pem"), key.serialize_pem()).unwrap();
}

#[tokio::test]
#[ignore = "needs nginx: use tests/run"]
async fn nginx_is_seen_by_http_https_and_tls() {
    // As root, the server uses the account `nobody`.
    if rustix::process::geteuid().is_root() && !ha_test_support::require_user_id(65_534) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path();
    certificate(path, 9);
    let (plain, secure, proxied) = (closed(), closed(), closed());
    let config = format!(
        "daemon off; master_process off; pid {0}/pid; error_log {0}/error.log;\nevents {{}}\nhttp {{ access_log off; \
         client_body_temp_path {0}/b; proxy_temp_path {0}/p; fastcgi_temp_path {0}/f; uwsgi_temp_path {0}/u; scgi_temp_path {0}/s;\n\
         server {{ listen 127.0.0.1:{plain}; location / {{ return 200 'all is well'; }} location /busy {{ return 503; }} }}\n\
         server {{ listen 127.0.0.1:{proxied} proxy_protocol; location / {{ return 200 'all is well'; }} }}\n\
         server {{ listen 127.0.0.1:{secure} ssl; ssl_certificate {0}/cert.pem; ssl_certificate_key {0}/key.pem; location / {{ return 204; }} }} }}",
        path.display()
    );
    let file = path.join("nginx.conf");
    std::fs::write(&file, config).unwrap();
    let prefix = path.display().to_string();
    let Some(nginx) = Peer::start("nginx", &["-p", &prefix, "-c", &file.display().to_string()])
    else {
        return;
    };
    let http = |path: &str, expect: Option<&str>| {
        CheckKind::Http(HttpCheck {
            path: path.to_owned(),
            expect: expect.map(str::to_owned),
            ..HttpCheck::default()
        })
    };
    let https = |verify, status| {
        CheckKind::Http(HttpCheck {
            tls: Some(HttpsCheck {
                verify,
                sni: Some("print.example".to_owned()),
            }),
            status: vec![(status, status)],
            ..HttpCheck::default()
        })
    };
    let tls = |days| CheckKind::Tls {
        port: None,
        sni: None,
        days,
    };
    use CheckStatus::{L4Con, L6Ok, L6Rsp, L6Tout, L7Ok, L7Sts, L7Tout};
    comes_up(&http("/", Some("all is well")), plain).await;
    for (kind, port, status, code, text) in [
        (
            http("/busy", None),
            plain,
            L7Sts,
            Some(503),
            "expected status 200-399",
        ),
        (https(false, 204), secure, L7Ok, Some(204), ""),
        (
            https(false, 200),
            secure,
            L7Sts,
            Some(204),
            "expected status 200",
        ),
        (https(true, 204), secure, L6Rsp, None, "certificate"),
        (https(false, 204), plain, L6Rsp, None, ""),
        (tls(0), secure, L6Ok, None, ""),
        (tls(14), secure, L6Ok, None, "certificate expires in 9 days"),
    ] {
        let found = found(&kind, port, WITHIN).await;
        assert_eq!(
            (found.status, found.code),
            (status, code),
            "{kind}: {found}"
        );
        assert!(found.text.contains(text), "{kind}: {found}");
    }
    for version in [SendProxy::V1, SendProxy::V2] {
        let header = ProbeHeader {
            version,
            ports: vec![PortRange::tcp(proxied)],
        };
        let kind = http("/", Some("all is well"));
        let asked = kind.probe(LOCALHOST, Some(proxied), WITHIN).unwrap();
        let without = probe(asked.clone(), Arc::default()).await;
        assert_eq!(without.status, CheckStatus::L7Rsp, "no PROXY header");
        let asked = Probe {
            header: Some(header),
            ..asked
        };
        let with = probe(asked, Arc::default()).await;
        assert_eq!(with.status, L7Ok, "{version:?}: {with}");
    }
    nginx.signal("-STOP");
    for (kind, port, status) in [
        (http("/", None), plain, L7Tout),
        (https(false, 204), secure, L6Tout),
        (tls(14), secure, L6Tout),
    ] {
        assert_eq!(found(&kind, port, SHORT).await.status, status, "{kind}");
    }
    nginx.signal("-CONT");
    comes_up(&tls(14), secure).await;
    drop(nginx);
    assert_eq!(found(&tls(14), secure, WITHIN).await.status, L4Con);
}

#[tokio::test]
#[ignore = "needs dnsmasq: use tests/run"]
async fn dnsmasq_is_seen_by_udp() {
    // As root, the server uses the account `nobody`.
    if rustix::process::geteuid().is_root() && !ha_test_support::require_user_id(65_534) {
        return;
    }
    let port = closed();
    let listen = format!("--port={port}");
    let Some(dns) = Peer::start(
        "dnsmasq",
        &[
            "--keep-in-foreground",
            "--conf-file=/dev/null",
            "--no-resolv",
            "--no-hosts",
            "--bind-interfaces",
            "--listen-address=127.0.0.1",
            &listen,
            "--address=/print.example/10.0.0.100",
            "--pid-file=",
        ],
    ) else {
        return;
    };
    // A DNS query for print.example. The address is the reply's last four bytes.
    let mut question = vec![0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    question.extend(b"\x05print\x07example\x00\x00\x01\x00\x01");
    let dns_kind = |expect: &str| CheckKind::Udp {
        port: None,
        send: question.clone(),
        expect: Some(expect.to_owned()),
    };
    let kind = dns_kind(r"(?s-u)\x0a\x00\x00\x64$");
    comes_up(&kind, port).await;
    let wrong = found(&dns_kind(r"(?s-u)\x0a\x00\x00\x65$"), port, WITHIN).await;
    assert_eq!(wrong.status, CheckStatus::L7Rsp, "{wrong}");
    dns.signal("-STOP");
    assert_eq!(found(&kind, port, SHORT).await.status, CheckStatus::L7Tout);
    dns.signal("-CONT");
    comes_up(&kind, port).await;
    drop(dns);
    assert_eq!(found(&kind, port, WITHIN).await.status, CheckStatus::L4Con);
}

/// A line-based protocol: HAProxy's runtime socket.
#[tokio::test]
#[ignore = "needs haproxy: use tests/run"]
async fn haproxy_is_seen_by_exchange() {
    let dir = tempfile::tempdir().unwrap();
    let port = closed();
    let file = dir.path().join("haproxy.cfg");
    let config = format!("global\n  stats socket ipv4@127.0.0.1:{port} level operator\n");
    std::fs::write(&file, config).unwrap();
    let Some(haproxy) = Peer::start("haproxy", &["-db", "-f", &file.display().to_string()]) else {
        return;
    };
    let asks = |send: &str, expect: &str| ExchangeStep {
        send: send.as_bytes().to_vec(),
        expect: Some(expect.to_owned()),
        within: 4096,
    };
    let exchange = |steps| CheckKind::Exchange { port: None, steps };
    // In prompt mode it waits for the next command, as a mail server does.
    let talk = exchange(vec![
        asks("prompt\n", "^\n> "),
        asks("show info\n", "Name: HAProxy(?s:.*)\n> "),
    ]);
    comes_up(&talk, port).await;
    let wrong = exchange(vec![asks("show paper\n", "Name: HAProxy")]);
    let found_wrong = found(&wrong, port, WITHIN).await;
    assert_eq!(found_wrong.status, CheckStatus::L7Rsp, "{found_wrong}");
    haproxy.signal("-STOP");
    assert_eq!(found(&talk, port, SHORT).await.status, CheckStatus::L7Tout);
    haproxy.signal("-CONT");
    comes_up(&talk, port).await;
    drop(haproxy);
    assert_eq!(found(&talk, port, WITHIN).await.status, CheckStatus::L4Con);
}
