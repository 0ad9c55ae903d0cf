//! Jobs that stall, wait or are cut, and the idle sessions of a machine that is being emptied.

use crate::lab::*;
use ha_core::control::emptying::SessionState;
use ha_core::routing::close::CloseReason;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::sleep;

const JOB: [u8; 10_000] = [7; 10_000];

/// A server with a small receive buffer, as a printer has.
async fn printer() -> (TcpListener, Lab, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(16 * 1024).unwrap();
    socket.bind((own_address(), 0).into()).unwrap();
    let listener = socket.listen(16).unwrap();
    let (lab, front) = Lab::in_front_of(1, listener.local_addr().unwrap()).await;
    (listener, lab, front)
}

/// Returns the client and the server, which has read `bytes`.
async fn open(listener: &TcpListener, front: SocketAddr, bytes: &[u8]) -> (TcpStream, TcpStream) {
    let mut client = connect(front).await;
    in_time(client.write_all(bytes)).await;
    let (mut server, _) = in_time(listener.accept()).await;
    in_time(server.read_exact(&mut vec![0; bytes.len()])).await;
    (client, server)
}

fn ended(lab: &Lab) -> Vec<(u64, CloseReason)> {
    let ended = lab.proxy.take_ended_jobs().into_iter();
    ended.map(|(job, reason)| (job.bytes, reason)).collect()
}

#[tokio::test]
pub async fn a_printer_without_paper_outlasts_the_idle_timeouts() {
    let (listener, lab, front) = printer().await;
    let timeout = Duration::from_millis(500);
    lab.change(|f, b| (f.spec.client_timeout, b.server_timeout) = (timeout, timeout));
    let mut client = connect(front).await;
    let sender = tokio::spawn(async move {
        client.write_all(&vec![7; 300_000]).await.unwrap();
        client.shutdown().await.unwrap();
        client
    });
    let (mut server, _) = in_time(listener.accept()).await;
    sleep(6 * timeout).await;
    let mut printed = Vec::new();
    in_time(server.read_to_end(&mut printed)).await;
    assert_eq!(printed.len(), 300_000);
    drop((server, sender.await.unwrap()));
    lab.wait_idle().await;
    assert_eq!(ended(&lab), []);
}

#[tokio::test]
pub async fn a_waiting_job_arrives_after_its_client_has_sent_everything_and_reset() {
    const SIZE: usize = 12 << 20;
    let (listener, lab, front) = printer().await;
    lab.change(|_, backend| backend.servers[0].up = false);
    let mut client = connect(front).await;
    in_time(client.write_all(&vec![7; SIZE])).await;
    in_time(client.shutdown()).await;
    let is_read = || {
        lab.proxy
            .running_jobs()
            .iter()
            .any(|job| job.bytes == SIZE as u64)
    };
    until("the job is in memory", is_read).await;
    assert_eq!(lab.proxy.waiting_jobs()[&front].jobs, 1);
    // The FIN follows the last bytes.
    sleep(Duration::from_millis(1500)).await;
    reset(client);
    sleep(Duration::from_millis(1500)).await;
    lab.change(|_, backend| backend.servers[0].up = true);
    let (mut server, _) = in_time(listener.accept()).await;
    let mut printed = Vec::new();
    in_time(server.read_to_end(&mut printed)).await;
    assert_eq!(printed.len(), SIZE);
    drop(server);
    lab.wait_idle().await;
    assert!(lab.proxy.waiting_jobs().is_empty());
    assert_eq!(ended(&lab), []);
}

#[tokio::test]
pub async fn a_job_that_has_waited_is_not_cut_by_a_reset_after_the_reply() {
    let (listener, lab, front) = printer().await;
    lab.change(|_, backend| backend.servers[0].up = false);
    let mut client = connect(front).await;
    in_time(client.write_all(&JOB)).await;
    until("the job waits", || !lab.proxy.waiting_jobs().is_empty()).await;
    lab.change(|_, backend| backend.servers[0].up = true);
    let (mut server, _) = in_time(listener.accept()).await;
    in_time(server.read_exact(&mut [0; JOB.len()])).await;
    in_time(server.write_u8(0)).await;
    in_time(client.read_u8()).await;
    reset(server);
    lab.wait_idle().await;
    assert_eq!(ended(&lab), []);
}

#[tokio::test]
pub async fn only_an_unfinished_document_is_noted_as_cut() {
    let (listener, lab, front) = printer().await;
    let (given_up, _its_server) = open(&listener, front, &JOB).await;
    reset(given_up);
    lab.wait_idle().await;
    let _poll = open(&listener, front, b"status?").await;
    let (mut whole, mut its_server) = open(&listener, front, &[7; 20_000]).await;
    in_time(whole.shutdown()).await;
    in_time(its_server.read_to_end(&mut Vec::new())).await;
    let _unfinished = open(&listener, front, &JOB).await;
    let is_listed = || matches!(lab.proxy.running_jobs()[..], [job] if job.bytes == 10_000);
    until("one job runs", is_listed).await;
    assert_eq!(lab.proxy.end_sessions(None, None), 3);
    lab.wait_idle().await;
    assert_eq!(ended(&lab), [(10_000, CloseReason::Killed)]);
    assert_eq!(lab.proxy.running_jobs(), []);
}

#[tokio::test]
pub async fn a_server_that_resets_in_the_middle_of_a_job_cuts_it() {
    let (listener, lab, front) = printer().await;
    let (_client, server) = open(&listener, front, &JOB).await;
    reset(server);
    lab.wait_idle().await;
    assert_eq!(ended(&lab), [(10_000, CloseReason::ServerAbort)]);
}

#[tokio::test]
pub async fn only_an_idle_session_whose_request_is_answered_is_closed() {
    let (listener, lab, front) = printer().await;
    let (mut answered, mut its_server) = open(&listener, front, b"status?").await;
    in_time(its_server.write_u8(1)).await;
    in_time(answered.read_u8()).await;
    let _others = [
        open(&listener, front, b"status?").await,
        open(&listener, front, &JOB).await,
    ];
    let is_idle = || {
        lab.proxy
            .open_sessions()
            .iter()
            .any(|s| s.state == SessionState::Idle)
    };
    until("a session is idle", is_idle).await;
    let all = BTreeSet::from_iter(lab.proxy.open_sessions().iter().map(|s| s.connection));
    lab.proxy.close_idle(&all);
    expect_reset(&mut answered).await;
    until("two sessions remain", || {
        lab.proxy.open_sessions().len() == 2
    })
    .await;
    assert_eq!(ended(&lab), []);
}
