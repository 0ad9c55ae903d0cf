//! Tests what only packet mode has, and rules whose other tests depend on loopback addresses.

use crate::lab::*;
use crate::packet_lab::{LEASE, in_packet_mode, run};
use ha_core::base::network_map::AccessList;
use ha_core::model::SendProxy;
use ha_core::model::proxy_header::{self, ProxiedAddresses};
use ha_core::routing::gate::PAUSE_MAX;
use ha_proxy::SessionFilter;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

/// Starts a proxy, and returns a client and the server's end of its session.
async fn session() -> (Lab, TcpStream, TcpStream) {
    let listener = TcpListener::bind((own_address(), 0)).await.unwrap();
    let (lab, at) = Lab::in_front_of(2, listener.local_addr().unwrap()).await;
    let client = connect(at).await;
    (lab, client, in_time(listener.accept()).await.0)
}

#[test]
#[ignore = "needs root: use tests/run"]
fn access_lists_apply_to_the_peer_or_to_its_proxy_header() {
    #[tokio::main(flavor = "current_thread")]
    async fn scenario() {
        let (lab, at) = Lab::in_front_of(1, echo_server("a").await).await;
        let (denied, allowed) = (own_address(), own_address());
        let deny = [denied.to_string().parse().unwrap()];
        lab.change(|f, _| f.access = Arc::new(AccessList::of(&[], &deny)));
        expect_refused_from(denied, at).await;
        assert_eq!(name_of(&mut connect_from(allowed, at).await).await, 'a');

        let peer = own_address();
        lab.change(|f, _| f.spec.accept_proxy = vec![peer.to_string().parse().unwrap()]);
        let announcing = async |client| {
            let ends = ProxiedAddresses {
                source: SocketAddr::new(client, 7),
                destination: at,
            };
            let header = proxy_header::for_client(SendProxy::V1, ends);
            let mut stream = connect_from(peer, at).await;
            stream.write_all(&header[..9]).await.unwrap();
            sleep(Duration::from_millis(10)).await;
            stream
                .write_all(&[&header[9..], b"x"].concat())
                .await
                .unwrap();
            stream
        };
        expect_reset(&mut announcing(denied).await).await;
        let mut stream = announcing(allowed).await;
        assert_eq!(name_of(&mut stream).await, 'a');
        assert_eq!(name_of(&mut stream).await, 'x');
        let (sessions, _) = lab.proxy.sessions(SessionFilter::default(), 9);
        assert!(
            sessions
                .iter()
                .any(|s| s.client == SocketAddr::new(allowed, 7))
        );
    }
    in_packet_mode(scenario);
}

#[test]
#[ignore = "needs root: use tests/run"]
fn an_expired_lease_resets_the_server_after_the_pause_and_sends_the_client_nothing() {
    #[tokio::main(flavor = "current_thread")]
    async fn scenario() {
        LEASE.set(Duration::from_millis(1500));
        let (lab, mut client, mut server) = session().await;
        client.write_all(b"half a job").await.unwrap();
        in_time(server.read_exact(&mut [0; 10])).await;
        let early = timeout(PAUSE_MAX - Duration::from_secs(1), server.read_u8()).await;
        assert!(early.is_err(), "{early:?}");
        expect_reset(&mut server).await;
        lab.wait_idle().await;
        let heard = timeout(Duration::from_millis(200), client.read_u8()).await;
        assert!(heard.is_err(), "{heard:?}");
        lab.proxy.self_check().await.unwrap();
    }
    in_packet_mode(scenario);
}

#[test]
#[ignore = "needs root: use tests/run"]
fn a_session_lasts_until_the_client_has_acknowledged_the_response() {
    #[tokio::main(flavor = "current_thread")]
    async fn scenario() {
        let (lab, mut client, mut server) = session().await;
        client.shutdown().await.unwrap();
        assert_eq!(in_time(server.read(&mut [0])).await, 0);
        run("nft add table inet loss");
        run("nft add chain inet loss in { type filter hook input priority 0 ; }");
        run("nft add rule inet loss in iifname near drop");
        server.write_all(&[7; 2000]).await.unwrap();
        drop(server);
        sleep(Duration::from_millis(100)).await;
        assert_eq!(lab.proxy.counters().sessions, 1);
        run("nft delete table inet loss");
        let mut response = Vec::new();
        in_time(client.read_to_end(&mut response)).await;
        assert_eq!(response, [7; 2000]);
        lab.wait_idle().await;
    }
    in_packet_mode(scenario);
}

#[test]
#[ignore = "needs root: use tests/run"]
fn a_job_arrives_whole_if_its_client_resets_a_status_message() {
    #[tokio::main(flavor = "current_thread")]
    async fn scenario() {
        let (lab, mut client, mut server) = session().await;
        client.write_all(&[7; 20_000]).await.unwrap();
        drop(client);
        for _ in 0..3 {
            sleep(Duration::from_millis(50)).await;
            // The session may already have ended.
            let _ = server.write_all(b"status").await;
        }
        let mut job = Vec::new();
        in_time(server.read_to_end(&mut job)).await;
        assert_eq!(job, [7; 20_000]);
        lab.wait_idle().await;
    }
    in_packet_mode(scenario);
}

#[test]
#[ignore = "needs root: use tests/run"]
fn a_client_waits_in_the_agent_while_its_frontend_is_full() {
    #[tokio::main(flavor = "current_thread")]
    async fn scenario() {
        let (lab, at) = Lab::in_front_of(2, echo_server("a").await).await;
        lab.change(|f, _| f.spec.maxconn = 1);
        let first = sessions(at, 1).await;
        let mut second = connect(at).await;
        let early = timeout(Duration::from_millis(100), second.read_u8()).await;
        assert!(early.is_err(), "{early:?}");
        drop(first);
        assert_eq!(name_of(&mut second).await, 'a');
    }
    in_packet_mode(scenario);
}

#[test]
#[ignore = "needs root: use tests/run"]
fn another_service_listens_on_the_vip_until_its_listener_is_dropped() {
    #[tokio::main(flavor = "current_thread")]
    async fn scenario() {
        let (lab, front) = Lab::in_front_of(1, echo_server("a").await).await;
        let at = SocketAddr::new(front.ip(), 8404);
        let listener = lab.proxy.listen_on_vip(at).unwrap();
        let mut client = connect(at).await;
        let (mut stream, from) = in_time(listener.accept()).await;
        assert_eq!(from, client.local_addr().unwrap());
        stream.write_all(b"page").await.unwrap();
        drop((stream, listener));
        let mut page = String::new();
        in_time(client.read_to_string(&mut page)).await;
        assert_eq!(page, "page");
        let refused = timeout(BOUND, TcpStream::connect(at)).await.unwrap();
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::ConnectionRefused);
        assert_eq!(lab.proxy.counters().total, 0);
    }
    in_packet_mode(scenario);
}
