//! Runs a scenario through HAProxy, as the reference, and then through the agent's proxy.

use crate::http::in_front_of;
use crate::lab::*;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::process::{Child, Command};

struct Haproxy(Child);

impl Drop for Haproxy {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn start(server: SocketAddr) -> (Haproxy, SocketAddr, tempfile::NamedTempFile) {
    let listener = TcpListener::bind((own_address(), 0)).unwrap();
    let at = listener.local_addr().unwrap();
    let config = tempfile::NamedTempFile::new().unwrap();
    let text = format!(
        "global\n maxconn 100\n nbthread 1\nlisten web\n mode http\n bind fd@0\n\
         timeout connect 10s\n timeout client 1m\n timeout server 1m\n server s {server}\n"
    );
    std::fs::write(&config, text).unwrap();
    let child = Command::new(ha_test_support::find_program("haproxy").unwrap())
        .args(["-db", "-f"])
        .arg(config.path())
        .stdin(OwnedFd::from(listener))
        .spawn()
        .unwrap();
    (Haproxy(child), at, config)
}

/// Calls `scenario` with the address of each proxy in front of `server`.
pub async fn through_both(server: SocketAddr, scenario: impl AsyncFn(SocketAddr)) {
    if ha_test_support::require_programs(&["haproxy"]) {
        eprintln!("through HAProxy");
        let (_running, at, _config) = start(server);
        scenario(at).await;
    }
    eprintln!("through the agent");
    let (_lab, at) = in_front_of(server).await;
    scenario(at).await;
}
