//! Tests the routing, relaying and end of TCP sessions on loopback.

mod bindings;
mod counters;
mod documents;
mod jobs;
mod lease;
mod packet;
mod proxy_protocol;
mod records;
mod relay;
mod route;
mod segments;
mod selection;
mod slots;
mod stopped;
mod vip_probe;
mod workers;

crate::packet_lab::repeat_in_packet_mode! {
    relay::every_byte_arrives_in_either_closing_order,
    relay::a_client_that_reads_slowly_gets_everything,
    relay::a_reset_is_forwarded_in_both_directions,
    relay::an_answer_given_while_the_client_still_sends_arrives,
    relay::a_half_close_starts_the_fin_timeout,
    documents::a_printer_without_paper_outlasts_the_idle_timeouts,
    documents::a_waiting_job_arrives_after_its_client_has_sent_everything_and_reset,
    documents::a_job_that_has_waited_is_not_cut_by_a_reset_after_the_reply,
    documents::only_an_unfinished_document_is_noted_as_cut,
    documents::a_server_that_resets_in_the_middle_of_a_job_cuts_it,
    documents::only_an_idle_session_whose_request_is_answered_is_closed,
    jobs::a_down_server_keeps_its_jobs_and_loses_its_other_sessions,
    jobs::maintenance_ends_a_job_on_a_down_server,
    jobs::a_session_pauses_in_both_directions_and_resumes,
    jobs::an_accepted_job_waits_for_a_server_and_a_request_does_not,
    proxy_protocol::the_proxy_header_precedes_the_first_byte,
    lease::sessions_end_even_if_the_gate_reopens_at_once,
    lease::shutdown_resets_sessions,
    records::session_records_have_the_server_and_close_reason,
    vip_probe::a_probe_ignores_access_rules_and_changes_no_counter,
    vip_probe::a_silent_probe_ends_with_the_lease_even_if_another_lease_follows,
    vip_probe::a_probe_from_another_address_is_an_ordinary_client,
    workers::a_burst_of_connections_is_spread_evenly,
}
