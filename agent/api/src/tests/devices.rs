//! The list of devices.

use super::rebalance::uneven;
use ha_proto::control as pb;

#[tokio::test(start_paused = true)]
async fn fifty_thousand_devices_are_filtered_and_paged() {
    let cluster = uneven(1, 50_000).await;
    for (network, server, offset, total, listed, first) in [
        ("", "", 0, 50_000, 1000, Some("10.64.0.0")),
        ("", "app/a", 49_999, 50_000, 1, Some("10.64.195.79")),
        ("10.64.190.0/24", "", 9, 256, 247, Some("10.64.190.9")),
        ("", "app/b", 0, 0, 0, None),
    ] {
        let request = pb::DevicesRequest {
            network: network.to_owned(),
            server: server.to_owned(),
            offset,
            limit: u32::MAX,
        };
        let reply = cluster
            .admin(1)
            .devices(request)
            .await
            .unwrap()
            .into_inner();
        assert_eq!((reply.total, reply.devices.len()), (total, listed));
        assert_eq!(reply.devices.first().map(|d| d.client.as_str()), first);
        assert!(reply.devices.iter().all(|d| d.servers == ["app/a"]));
    }
}
