//! The inventory of an agent's inputs: who may use each, its limits, and what happens at a limit.
//! Tests compare it with the table in `docs/reference/ports.md`, and that table with a running
//! agent's sockets.

use ha_api::grpc::guard::ANONYMOUS_BODY_MAX;
use ha_api::grpc::offload::UNDER_WAY_MAX;
use ha_api::grpc::streams::HEARTBEATS_AT_ONCE;
use ha_config::cluster_file::FILE_MAX;
use ha_core::model::check::{AGENT_LINE_MAX, WITHIN_MAX};
use ha_core::model::proxy_header::V2_MAX;
use ha_node::environment::MESSAGE_MAX;
use ha_node_transport::channels::{STREAM_REQUEST_MAX, STREAMS_MAX};
use ha_node_transport::listener::{
    ANONYMOUS_CONNECTIONS, ANONYMOUS_HANDSHAKES_MAX, ANONYMOUS_IDLE_TIMEOUT, ANONYMOUS_LIFETIME,
    AUTHENTICATED_CONNECTIONS, FAILURES_MAX, FAILURES_WINDOW, HANDSHAKE_TIMEOUT, HANDSHAKES,
    MEMBERS_HANDSHAKES,
};
use ha_notify::{RESPONSE_MAX, SEND_MAX, SMTP_READ_MAX, Timeouts};
use ha_proxy::{HEADERS_MAX, PROXY_HEADER_TIMEOUT};
use ha_web::haproxy::socket::{CONNECTIONS_MAX, IDLE_TIMEOUT, LINE_MAX};
use ha_web::{BODY_MAX, READ_TIMEOUT, SIGN_IN_FAILURE_WINDOW, SIGN_IN_FAILURES_MAX, WRITE_TIMEOUT};

/// One port, socket or other input of an agent.
#[derive(Clone, Debug)]
pub struct EntryPoint {
    pub input: &'static str,
    /// The socket's type under `/proc/net`; empty if the input has no permanent socket of its own.
    pub socket: &'static str,
    pub allowed: &'static str,
    pub limits: String,
    pub at_the_limit: &'static str,
    /// The file and name of a test for the limit.
    pub tested_by: (&'static str, &'static str),
}

/// All inputs, in the order of `docs/reference/ports.md`.
pub fn table() -> Vec<EntryPoint> {
    let row = |input, socket, allowed, limits, at_the_limit, tested_by| EntryPoint {
        input,
        socket,
        allowed,
        limits,
        at_the_limit,
        tested_by,
    };
    let admission = "agent/node-transport/src/listener/admission.rs";
    vec![
        row(
            "`listen`: TLS handshakes from other addresses",
            "tcp",
            "anyone",
            format!(
                "{} concurrent per address, {} in total, {HANDSHAKE_TIMEOUT:?} each; per address in {FAILURES_WINDOW:?}, {ANONYMOUS_HANDSHAKES_MAX} unauthenticated and {FAILURES_MAX} failed",
                HANDSHAKES.0, HANDSHAKES.1
            ),
            "the oldest is closed; an address over its rate is blocked until the interval ends",
            (admission, "anonymous_clients_cannot_starve_other_classes"),
        ),
        row(
            "`listen`: TLS handshakes from a node's address",
            "tcp",
            "any program on that node",
            format!(
                "{} concurrent per address, {} in total, {HANDSHAKE_TIMEOUT:?} each",
                MEMBERS_HANDSHAKES.0, MEMBERS_HANDSHAKES.1
            ),
            "the oldest is closed",
            (admission, "handshakes_from_a_node_address_are_limited"),
        ),
        row(
            "`listen`: unauthenticated clients",
            "tcp",
            "joining nodes (`Join`, `Reach`) and former nodes (`Meet`)",
            format!(
                "{} connections per address, {} in total; {ANONYMOUS_IDLE_TIMEOUT:?} idle, {ANONYMOUS_LIFETIME:?} lifetime; {} KiB per request",
                ANONYMOUS_CONNECTIONS.0,
                ANONYMOUS_CONNECTIONS.1,
                ANONYMOUS_BODY_MAX >> 10
            ),
            "the oldest idle connection is closed, or the new one if none is idle",
            (admission, "idle_anonymous_connections_do_not_block_a_join"),
        ),
        row(
            "`listen`: users",
            "tcp",
            "a user certificate from the cluster's CA, according to its role",
            format!(
                "{} connections per user, {} for users and nodes together; {STREAMS_MAX} concurrent requests per connection",
                AUTHENTICATED_CONNECTIONS.0, AUTHENTICATED_CONNECTIONS.1
            ),
            "the oldest idle connection is closed, or the new one if none is idle",
            (
                "agent/tests/agent/wire/connection_limits.rs",
                "a_user_above_the_connection_limit_loses_the_oldest",
            ),
        ),
        row(
            "`listen`: nodes",
            "tcp",
            "a node certificate",
            format!(
                "{} connections per node; {} MiB per message; {UNDER_WAY_MAX} concurrent requests forwarded for users",
                AUTHENTICATED_CONNECTIONS.0,
                MESSAGE_MAX >> 20
            ),
            "its oldest connection is closed; the request is rejected",
            (
                "agent/tests/agent/wire/connection_limits.rs",
                "a_member_above_the_connection_limit_loses_the_oldest",
            ),
        ),
        row(
            "peer messages",
            "",
            "a node, on its own behalf",
            format!(
                "plausible terms and entries; `Lease` and `Release` only for a known term; {} KiB per `Lease` or heartbeat; per stream, one `Lease` or {HEARTBEATS_AT_ONCE} heartbeats at a time; see [What nodes validate](../../docs/reference/limits.md#what-nodes-validate)",
                STREAM_REQUEST_MAX >> 10
            ),
            "rejected, and logged with the sender",
            (
                "agent/tests/agent/wire/hostile_member.rs",
                "impossible_peer_messages_neither_stop_nor_move_the_service",
            ),
        ),
        row(
            "the local socket",
            "unix",
            "root and the group `ha-admin`",
            format!(
                "{STREAMS_MAX} concurrent requests per connection; file permissions control access"
            ),
            "the request waits",
            (
                "agent/tests/agent/wire/connection_limits.rs",
                "the_local_socket_is_private_and_limits_concurrent_requests",
            ),
        ),
        row(
            "`runtime_socket`",
            "unix",
            "root and its `group`, according to its `level`",
            format!(
                "{CONNECTIONS_MAX} connections; {} KiB per line; {IDLE_TIMEOUT:?} idle unless the client sets a longer timeout",
                LINE_MAX >> 10
            ),
            "a new connection waits; an idle one or one with an overlong line is closed",
            (
                "agent/web/src/haproxy/socket/serve.rs",
                "request_size_idle_time_and_connections_are_limited",
            ),
        ),
        row(
            "`web`: web UI, statistics, metrics",
            "tcp",
            "a sign-in password, a link from `ha-cli ui --link`, a read-only password, or an address in `plain`",
            format!(
                "{} connections per address, {} in total; {} KiB of headers within {READ_TIMEOUT:?}; {} KiB per form; {WRITE_TIMEOUT:?} without reading the response; {SIGN_IN_FAILURES_MAX} wrong links or passwords in {SIGN_IN_FAILURE_WINDOW:?}",
                ha_web::CONNECTIONS_MAX.0,
                ha_web::CONNECTIONS_MAX.1,
                ha_web::HEADERS_MAX >> 10,
                BODY_MAX >> 10
            ),
            "at the total, the address with most unauthenticated connections loses its oldest; otherwise the new connection is closed; a client with too many wrong attempts is blocked until the interval ends",
            (
                "agent/web/src/server/tests.rs",
                "one_connection_too_many_is_closed_and_idle_ones_do_not_stay",
            ),
        ),
        row(
            "configuration files sent by `apply` and `diff`",
            "",
            "admin; viewer for `diff`",
            format!("{} MiB", FILE_MAX >> 20),
            "rejected with an error message",
            (
                "agent/config/tests/bounds.rs",
                "a_hostile_file_costs_little_time_and_memory",
            ),
        ),
        row(
            "`owner_probe.port`",
            "tcp",
            "the addresses in `owner_probe.allow`",
            "128 connections per listener; 8 KiB and 5s each".to_owned(),
            "the oldest is closed",
            (
                "tests/tests/failover/owner_probe.rs",
                "at_most_one_node_passes_over_http",
            ),
        ),
        row(
            "client connections to `proxy_port` or the frontends' ports",
            "tcp",
            "anyone who can reach the virtual IP",
            "`limit` per client, `sessions_max`, `maxconn`, `maxqueue`".to_owned(),
            "reset or queued",
            (
                "agent/proxy/tests/proxy/files.rs",
                "the_session_limit_applies_per_client",
            ),
        ),
        row(
            "HTTP request headers, in mode `http`",
            "",
            "anyone who can reach the virtual IP",
            format!(
                "{} KiB, 100 lines, `http_request_timeout`",
                HEADERS_MAX >> 10
            ),
            "status 431 or 408, then the connection is closed",
            (
                "agent/proxy/tests/proxy/http/ends.rs",
                "header_sizes_are_limited",
            ),
        ),
        row(
            "PROXY protocol headers",
            "",
            "the addresses in `accept_proxy`; the port is closed to all others",
            format!("{V2_MAX} bytes, {PROXY_HEADER_TIMEOUT:?}"),
            "reset",
            (
                "agent/proxy/tests/proxy/sessions/proxy_protocol.rs",
                "untrusted_peers_are_refused_with_or_without_a_header",
            ),
        ),
        row(
            "health check responses",
            "",
            "servers, or the address in the check's `addr`",
            format!(
                "the check's `timeout`; {} KiB, or {} KiB for an agent check",
                WITHIN_MAX >> 10,
                AGENT_LINE_MAX >> 10
            ),
            "the rest is not read, and the part received is evaluated",
            (
                "agent/health-check/tests/kinds/network.rs",
                "each_kind_detects_healthy_faulty_slow_and_silent_servers",
            ),
        ),
        row(
            "responses from notification channels (`[[notify]]`)",
            "",
            "mail, HTTP and syslog servers",
            format!(
                "mail: {SEND_MAX:?} and {} KiB; others: {:?} and {} KiB per request",
                SMTP_READ_MAX >> 10,
                Timeouts::DEFAULT.request,
                RESPONSE_MAX >> 10
            ),
            "the connection is closed; undelivered notifications are retried",
            (
                "agent/notify/src/mail.rs",
                "an_endless_server_reply_is_aborted",
            ),
        ),
        row(
            "client datagrams to `proxy_port` or the frontends' ports",
            "udp",
            "anyone who can reach the virtual IP",
            "`limit` per client, half of `sessions_max`, `maxconn`; 16 queued datagrams per flow"
                .to_owned(),
            "dropped and counted",
            (
                "agent/proxy/tests/proxy/flows/bounds.rs",
                "half_of_the_sessions_may_be_flows_and_connections_have_the_rest",
            ),
        ),
        row(
            "UDP replies from the virtual IP",
            "raw",
            "nobody: the socket only sends",
            "the source address is checked before each send".to_owned(),
            "nothing is sent",
            (
                "agent/vip-kernel/tests/netns/datagrams.rs",
                "datagrams_for_configured_ports_reach_the_proxy_and_no_others_do",
            ),
        ),
        row(
            "Ethernet frames for the virtual IP, in packet mode",
            "",
            "anyone who can reach the virtual IP; the host's firewall does not apply",
            "see [the limits of packet mode](../../docs/advanced/packet-mode.md#limits-of-packet-mode)"
                .to_owned(),
            "dropped and counted; SYN cookies",
            (
                "agent/vip-packet/tests/netns/traffic.rs",
                "a_syn_flood_leaves_an_established_connection_working",
            ),
        ),
        row(
            "kernel notifications: addresses, links and the fence",
            "netlink",
            "the kernel",
            "the socket buffer".to_owned(),
            "the full state is read again",
            (
                "agent/vip-kernel/tests/netns/notifications.rs",
                "a_deleted_vip_is_restored_when_notifications_overflow",
            ),
        ),
row("beacons, in ARP frames or on UDP port 7400","packet","anyone who can reach the node; the host's firewall does not apply","25 a second per source and 200 in all; three replies a second to network tests, which need no key".to_owned(),"dropped",("agent/vip/src/beacons.rs","a_flood_from_one_machine_leaves_room_for_the_others")),
        row(
            "ARP and neighbour discovery, to detect IP address conflicts",
            "packet",
            "anyone on the network segment",
            "one frame's length; a conflict is reported once a second".to_owned(),
            "further conflicts are not reported",
            (
                "agent/vip/src/conflict.rs",
                "conflicts_are_reported_once_a_second_and_yielded_to_for_10_s",
            ),
        ),
        row(
            "signals",
            "",
            "root and the agent's user",
            "SIGTERM, SIGINT and SIGHUP stop the agent".to_owned(),
            "a second signal ends the wait for jobs",
            (
                "tests/tests/machine/service.rs",
                "further_signals_change_nothing",
            ),
        ),
        row(
            "`agent.toml`, `data_dir`",
            "",
            "root and the agent's user",
            "read at startup; each record is validated".to_owned(),
            "the agent refuses to start and logs the reason",
            (
                "tests/tests/machine/log.rs",
                "a_damaged_log_is_refused_with_instructions_or_has_lost_nothing",
            ),
        ),
    ]
}

/// The table as it appears in `docs/reference/ports.md`.
pub fn as_markdown() -> String {
    let mut text =
        "input | socket | allowed | limits | at the limit\n---|---|---|---|---\n".to_owned();
    for row in table() {
        let EntryPoint {
            input,
            socket,
            allowed,
            limits,
            at_the_limit,
            ..
        } = row;
        text += &format!("{input} | {socket} | {allowed} | {limits} | {at_the_limit}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_test_support::generated::assert_current;
    use std::path::Path;

    fn root() -> &'static Path {
        Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
    }

    #[test]
    fn the_reference_describes_every_input() {
        assert_current(
            "docs/reference/ports.md",
            "inputs",
            &[("all", as_markdown())],
        );
    }

    #[test]
    fn each_row_has_a_test() {
        for EntryPoint {
            input, tested_by, ..
        } in table()
        {
            let (file, test) = tested_by;
            let text = std::fs::read_to_string(root().join(file)).unwrap();
            let wanted = format!("fn {test}(");
            assert!(
                !test.is_empty() && text.contains(&wanted),
                "{input}: no {wanted} in {file}"
            );
        }
    }
}
