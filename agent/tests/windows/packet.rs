//! Packet mode on a machine without Npcap.

use ha_vip_kernel::{Vip, VipSettings};

#[test]
fn preflight_explains_installing_npcap_and_reads_the_adapters() {
    let loopback = [127, 0, 0, 1].into();
    let vip = Vip {
        name: "print".to_owned(),
        address: [127, 0, 0, 9].into(),
        prefix: None,
        interface: None,
        is_routed: false,
    };
    let facts = ha_vip_packet::preflight(&VipSettings::new(loopback), &[vip]);
    let obstacles = facts.obstacles.concat();
    assert!(
        obstacles.contains("not an Ethernet interface"),
        "{obstacles}"
    );
    // Wine has a wpcap.dll in System32, which must not be used.
    if !ha_os::windows::system_dir().join("Npcap").exists() {
        let problem = facts.driver.unwrap_err().to_string();
        assert!(problem.contains("install Npcap 1.88 or later"), "{problem}");
    }
}
