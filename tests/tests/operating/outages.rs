//! Outages are reported as clients experience them. `HA_FAULT=TEXT` selects faults by name.
//!
//! The test installs the Dispatcher Suite site, and causes and repairs each fault in
//! `tests/src/acceptance/dispatcher/outages/faults.rs`. Every report must be right within 15 s. The
//! health checks run every 500 ms; slower checks would delay the reports accordingly.

use ha_tests::require_root;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn every_report_agrees_with_what_clients_experience() {
    require_root!("nginx", "openssl", "curl", "rsyslogd", "aiosmtpd");
    ha_tests::acceptance::outages(&std::env::var("HA_FAULT").unwrap_or_default());
}
