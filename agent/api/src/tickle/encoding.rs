//! The wire format of `ShareConnections`. The decoders return `None` for a malformed message.

use ha_core::control::tickle::{
    BATCH_MAX, ClientConnection, ListedConnection, Update, UpdateReply,
};
use ha_proto::control as pb;
use std::net::{IpAddr, SocketAddr};

pub(super) fn encode_update(update: &Update) -> pb::ShareConnectionsRequest {
    let opened = Vec::from_iter(update.opened.iter().map(|listed| listed.connection));
    pb::ShareConnectionsRequest {
        list: update.list,
        sequence: update.sequence,
        closed: pack(&update.closed),
        opened: pack(&opened),
        busy: update.opened.iter().map(|listed| listed.is_busy).collect(),
        orphans_received: update.orphans_received,
        orphans_done: update.orphans_done,
    }
}

pub(super) fn decode_update(request: &pb::ShareConnectionsRequest) -> Option<Update> {
    let closed = unpack(&request.closed, BATCH_MAX)?;
    let opened = unpack(&request.opened, BATCH_MAX - closed.len())?;
    let listed = (0..).zip(opened).map(|(at, connection)| ListedConnection {
        connection,
        is_busy: request.busy.get(at) == Some(&true),
    });
    Some(Update {
        list: request.list,
        sequence: request.sequence,
        opened: listed.collect(),
        closed,
        orphans_received: request.orphans_received,
        orphans_done: request.orphans_done,
    })
}

pub(super) fn encode_reply(reply: &UpdateReply) -> pb::ShareConnectionsReply {
    let mut encoded = pb::ShareConnectionsReply::default();
    match reply {
        UpdateReply::Applied(orphans) => encoded.orphans = pack(orphans),
        UpdateReply::OutOfStep => encoded.out_of_step = true,
        UpdateReply::Declined => encoded.declined = true,
    }
    encoded
}

pub(super) fn decode_reply(reply: &pb::ShareConnectionsReply) -> Option<UpdateReply> {
    Some(match (reply.declined, reply.out_of_step) {
        (true, _) => UpdateReply::Declined,
        (false, true) => UpdateReply::OutOfStep,
        (false, false) => UpdateReply::Applied(unpack(&reply.orphans, BATCH_MAX)?),
    })
}

fn pack(connections: &[ClientConnection]) -> Vec<pb::PackedConnections> {
    let group = |same_vip: &[ClientConnection]| {
        let mut packed = pb::PackedConnections::default();
        put(&mut packed.vip, same_vip[0].vip);
        for connection in same_vip {
            put(&mut packed.clients, connection.client);
        }
        packed
    };
    let groups = connections.chunk_by(|a, b| a.vip == b.vip);
    groups.map(group).collect()
}

fn unpack(groups: &[pb::PackedConnections], most: usize) -> Option<Vec<ClientConnection>> {
    let mut connections = Vec::new();
    for group in groups {
        let (vip, size) = (endpoint(&group.vip)?, group.vip.len());
        if connections.len() + group.clients.len() / size > most {
            return None;
        }
        for client in group.clients.chunks(size) {
            let client = endpoint(client).filter(|c| c.is_ipv4() == vip.is_ipv4())?;
            connections.push(ClientConnection { vip, client });
        }
    }
    Some(connections)
}

fn put(bytes: &mut Vec<u8>, at: SocketAddr) {
    match at.ip() {
        IpAddr::V4(ip) => bytes.extend(ip.octets()),
        IpAddr::V6(ip) => bytes.extend(ip.octets()),
    }
    bytes.extend(at.port().to_be_bytes());
}

fn endpoint(bytes: &[u8]) -> Option<SocketAddr> {
    let (ip, port) = bytes.split_last_chunk()?;
    let ip = match <[u8; 4]>::try_from(ip) {
        Ok(ip) => IpAddr::from(ip),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(ip).ok()?),
    };
    Some(SocketAddr::new(ip, u16::from_be_bytes(*port)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_proto::Message as _;

    fn connection(vip: &str, client: &str) -> ClientConnection {
        ClientConnection::new(vip.parse().unwrap(), client.parse().unwrap())
    }

    fn listed(connection: ClientConnection) -> ListedConnection {
        ListedConnection {
            connection,
            is_busy: connection.vip.is_ipv6(),
        }
    }

    #[test]
    fn messages_of_both_families_round_trip() {
        let both = vec![
            connection("10.0.0.100:515", "10.0.0.1:721"),
            connection("10.0.0.100:515", "10.0.0.2:721"),
            connection("[fd00::100]:631", "[fd00::1]:50000"),
        ];
        let update = Update {
            list: 1,
            sequence: 2,
            closed: both[..1].to_vec(),
            opened: both.iter().copied().map(listed).collect(),
            orphans_received: 3,
            orphans_done: true,
        };
        let request = encode_update(&update);
        assert_eq!(request.closed[0].clients, [10, 0, 0, 1, 2, 209]);
        assert_eq!(decode_update(&request), Some(update));
        let applied = UpdateReply::Applied(both);
        for reply in [applied, UpdateReply::OutOfStep, UpdateReply::Declined] {
            assert_eq!(decode_reply(&encode_reply(&reply)), Some(reply));
        }
    }

    #[test]
    fn malformed_and_oversized_lists_are_rejected() {
        for (vip, clients) in [(0, 0), (5, 5), (6, 7), (18, 24), (6, 6 * (BATCH_MAX + 1))] {
            let group = pb::PackedConnections {
                vip: vec![1; vip],
                clients: vec![1; clients],
            };
            assert_eq!(unpack(&[group], BATCH_MAX), None, "{vip} {clients}");
        }
    }

    #[test]
    fn the_largest_update_is_below_45_kib() {
        let of = |port| connection(&format!("[fd00::100]:{port}"), "[fd00::1]:50000");
        let update = Update {
            opened: (1..=BATCH_MAX).map(of).map(listed).collect(),
            ..Update::default()
        };
        assert!(encode_update(&update).encoded_len() < 45 << 10);
    }
}
