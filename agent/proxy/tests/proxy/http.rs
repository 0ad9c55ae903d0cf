//! Tests `mode = "http"` on loopback.

mod big;
mod client;
mod compatibility;
mod delivery;
mod ends;
mod haproxy;
mod requests;
mod servers;
mod smuggling;
mod upgrades;

use crate::lab::*;
use ha_core::model::{HttpMode, Mode};
use ha_core::routing::view::BackendView;
use std::net::SocketAddr;

/// Starts an HTTP proxy in front of the backend, and returns it with its address.
async fn http_lab(mode: HttpMode, behind: BackendView) -> (Lab, SocketAddr) {
    let address = own_address();
    let [port] = free_ports(address).await;
    let mut frontend = frontend(address, &[port]);
    frontend.spec.mode = Mode::Http(mode);
    let lab = Lab::start(1, routes(frontend, behind)).await;
    (lab, SocketAddr::new(address, port))
}

/// Starts an HTTP proxy with default settings in front of one server.
async fn in_front_of(server_at: SocketAddr) -> (Lab, SocketAddr) {
    http_lab(HttpMode::default(), backend_of(server_at)).await
}

crate::packet_lab::repeat_in_packet_mode! {
    delivery::an_upload_that_was_accepted_early_arrives_whole,
    delivery::an_abandoned_upload_resets_the_server,
    delivery::a_server_that_accepts_an_upload_and_dies_resets_the_client,
    delivery::a_truncated_response_resets_the_client,
    requests::bodies_pass_both_ways_chunked_or_with_a_length,
    requests::pipelined_requests_are_answered_in_order,
    ends::without_a_server_the_client_gets_an_error_page,
    upgrades::a_websocket_echoes_through_it,
}
