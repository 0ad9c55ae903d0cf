//! Tests the connection history entries and session log lines of ended sessions.

use crate::lab::*;
use ha_core::model::SessionLog;
use ha_core::routing::close::CloseReason;
use ha_core::routing::journal::JournalEntry;
use ha_core::routing::session_log::LogLine;
use ha_core::routing::view::Routes;
use ha_proxy::OutboxReader;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Waits for the first record.
async fn first<T: Clone>(reported: &mut OutboxReader<T>) -> T {
    let look = async {
        loop {
            let mut found = None;
            reported.take(|all| found = found.take().or_else(|| all.first().cloned()));
            match found {
                Some(found) => return found,
                None => sleep(Duration::from_millis(1)).await,
            }
        }
    };
    timeout(BOUND, look).await.expect("a record")
}

#[tokio::test]
pub async fn session_records_have_the_server_and_close_reason() {
    let address = own_address();
    let [port] = free_ports(address).await;
    let mut front = frontend(address, &[port]);
    front.spec.log = SessionLog::Tcp;
    let behind = backend_of(echo_server("x").await);
    let all = Routes {
        journal: true,
        ..(*routes(front, behind)).clone()
    };
    let lab = Lab::start(2, Arc::new(all)).await;
    let mut reported = lab.proxy.take_feeds().expect("the first call");
    assert!(lab.proxy.take_feeds().is_none());

    let began = wall();
    let mut client = connect(SocketAddr::new(address, port)).await;
    assert_eq!(name_of(&mut client).await, 'x');
    echoes(&mut client).await;
    let from = client.local_addr().unwrap();
    drop(client);

    let entry: JournalEntry = first(&mut reported.journal).await;
    assert_eq!((entry.client, entry.port), (from.ip(), port));
    assert_eq!(
        (&*entry.frontend, entry.server.as_deref()),
        ("f", Some("b/s1"))
    );
    let end = entry.end.expect("it is over");
    assert_eq!(end.reason, CloseReason::Finished);
    assert!(began <= entry.began && entry.began <= end.at && end.at <= wall());
    assert!(entry.bytes_in > 0 && entry.bytes_out > entry.bytes_in);

    let line: LogLine = first(&mut reported.log).await;
    let mut text = String::new();
    line.write(0, &mut text);
    assert!(text.starts_with(&format!("{from} [")), "{text}");
    assert!(text.ends_with(" -- 1/1/0/0/0 0/0"), "{text}");
    assert!(text.contains("] f b/s1 "), "{text}");
}
