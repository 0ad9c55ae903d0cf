//! Tests how sessions are spread over the workers.

use crate::lab::*;
use futures_util::future::join_all;
use ha_proxy::SessionFilter;

#[tokio::test]
pub async fn a_burst_of_connections_is_spread_evenly() {
    let (lab, at) = Lab::in_front_of(2, echo_server("a").await).await;
    for _ in 0..10 {
        let mut clients = join_all((0..48).map(|_| connect(at))).await;
        for client in &mut clients {
            assert_eq!(name_of(client).await, 'a');
        }
        let (sessions, total) = lab.proxy.sessions(SessionFilter::default(), 48);
        // The high bits of a session's ID number its worker from 1.
        let on_first = sessions.iter().filter(|s| s.id >> 45 == 1).count();
        assert_eq!(total, 48);
        assert!((18..=30).contains(&on_first), "{on_first} of 48");
        drop(clients);
        lab.wait_idle().await;
    }
}
