//! Outages are reported as clients experience them. `HA_FAULT=TEXT` selects faults by name.

use ha_tests::require_root;

#[test]
#[ignore = "too slow for CI: it needs the whole machine for five minutes"]
fn every_report_agrees_with_what_clients_experience() {
    require_root!("nginx", "openssl", "curl", "rsyslogd", "aiosmtpd");
    ha_tests::acceptance::outages(&std::env::var("HA_FAULT").unwrap_or_default());
}
