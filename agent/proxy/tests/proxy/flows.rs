//! Tests the routing, redispatch and end of UDP flows on loopback.

mod bounds;
mod end;
mod route;

crate::packet_lab::repeat_in_packet_mode! {
    route::a_reply_comes_from_the_original_destination,
    route::two_clients_behind_one_address_have_separate_flows,
    route::a_port_closed_mid_flow_restarts_the_flow_elsewhere,
    end::flows_end_even_if_the_gate_reopens_at_once,
}
