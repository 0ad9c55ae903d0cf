//! Tests the routing, redispatch and end of UDP flows on loopback.

mod bounds;
mod end;
mod route;

crate::packet_lab::repeat_in_packet_mode! {
    route::a_reply_comes_from_the_original_destination,
    route::two_clients_behind_one_address_have_separate_flows,
    route::a_port_closed_mid_flow_restarts_the_flow_elsewhere,
    end::flows_do_not_survive_a_close_that_an_open_follows_at_once,
}
