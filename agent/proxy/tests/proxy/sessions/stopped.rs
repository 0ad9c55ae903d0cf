//! A sticky client's application stops, in TCP and HTTP mode.

use crate::lab::*;
use ha_core::base::id::ServerId;
use ha_core::model::{BindingMode, HttpMode, Mode, OnDown};
use ha_core::routing::listeners::Listening;
use ha_core::routing::view::CutReason;
use ha_core::state::overlay::Liveness;
use ha_core::state::stick::StickEntry;
use std::future::{pending, ready};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 98, 0, 3));

fn modes() -> [Mode; 2] {
    [Mode::Tcp, Mode::Http(HttpMode::default())]
}

/// The client is bound to `own`, and a second server works. No connect times out.
async fn lab(mode: Mode, own: SocketAddr) -> (Lab, SocketAddr) {
    let other = serve(own_address(), |mut stream| async move {
        stream.read_u8().await?;
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
        stream.read_to_end(&mut Vec::new()).await.map(drop)
    });
    let mut backend = backend("b", vec![server(1, own), server(2, other.await)]);
    (backend.persistence, backend.connect_timeout) = (sticky(BindingMode::Commit), BOUND * 10);
    let key = backend.stick_key(CLIENT).expect("persistence");
    let (lab, at) = Lab::tcp(1, backend).await;
    lab.change(|frontend, _| frontend.spec.mode = mode);
    let entry = StickEntry {
        server: ServerId(1),
        host: own.ip(),
        bound_at: wall(),
        used_at: wall(),
        expire: Duration::from_secs(1800),
    };
    lab.bind(key, entry);
    (lab, at)
}

async fn request(at: SocketAddr) -> TcpStream {
    let mut client = connect_from(CLIENT, at).await;
    in_time(client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")).await;
    client
}

async fn expect_served(mut client: TcpStream) {
    let mut status = [0; 12];
    in_time(client.read_exact(&mut status)).await;
    assert_eq!(&status, b"HTTP/1.1 204");
}

#[tokio::test]
async fn the_agents_report_moves_the_client_at_once() {
    let (silent, _listener, _fillers) = hanging().await;
    for own in [silent, refusing().await] {
        for mode in modes() {
            let (lab, at) = lab(mode, own).await;
            lab.proxy.set_listener_query(Box::new(move |_, at| {
                Box::pin(ready(if at == own {
                    Listening::OnNoPort
                } else {
                    Listening::Possibly
                }))
            }));
            expect_served(request(at).await).await;
            let counters = lab.server_counters(1);
            assert_eq!((counters.connect_errors, counters.now), (1, 0));
            assert_eq!(lab.binder.bound_servers(), [ServerId(2)]);
        }
    }
}

#[tokio::test]
async fn an_agent_that_does_not_answer_changes_nothing() {
    let (lab, at) = lab(Mode::Tcp, refusing().await).await;
    lab.change(|_, b| b.connect_timeout = Duration::from_millis(300));
    lab.proxy
        .set_listener_query(Box::new(|_, _| Box::pin(pending())));
    expect_served(request(at).await).await;
    assert_eq!(lab.server_counters(1).connect_errors, 3);
    assert_eq!(lab.binder.bound_servers(), [ServerId(2)]);
}

#[tokio::test]
async fn a_purge_dispatches_a_connecting_session_again() {
    let (silent, _listener, _fillers) = hanging().await;
    for mode in modes() {
        let (lab, at) = lab(mode, silent).await;
        let client = request(at).await;
        until("it is connecting", || lab.server_counters(1).now == 1).await;
        lab.change(|_, b| (b.servers[0].up, b.servers[0].cut) = (false, Some(CutReason::Down)));
        expect_served(client).await;
        assert_eq!(lab.binder.bound_servers(), [ServerId(2)]);
    }
}

#[tokio::test]
async fn a_client_has_its_retries_while_another_forwarded_port_listens() {
    let (lab, at) = lab(Mode::Tcp, refusing().await).await;
    lab.change(|_, b| b.connect_timeout = Duration::from_millis(300));
    lab.proxy
        .set_listener_query(Box::new(|_, _| Box::pin(ready(Listening::OnOtherPorts))));
    expect_served(request(at).await).await;
    assert_eq!(lab.server_counters(1).connect_errors, 3);
}

#[tokio::test]
async fn a_job_that_was_sent_whole_survives_its_clients_move() {
    let frozen = in_time(tokio::net::TcpListener::bind((own_address(), 0))).await;
    let (lab, at) = lab(Mode::Tcp, frozen.local_addr().unwrap()).await;
    let mut job = request(at).await;
    in_time(job.shutdown()).await;
    let (mut received, _) = in_time(frozen.accept()).await;
    in_time(received.read_to_end(&mut Vec::new())).await;
    lab.change(|_, b| {
        b.on_down = OnDown::Purge;
        b.servers[0].liveness = Liveness::Silent;
    });
    expect_served(request(at).await).await;
    in_time(received.write_u8(1)).await;
    assert_eq!(in_time(job.read_u8()).await, 1);
}
