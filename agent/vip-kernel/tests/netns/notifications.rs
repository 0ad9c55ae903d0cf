//! Overflow of the netlink notification socket.

use std::fmt::Write as _;

use ha_vip_kernel::FenceMode;
use ha_vip_kernel::platform::boot_now;

use crate::net::{Net, V4};
use crate::probes::{Ask, Prober};
use crate::tools::{LEASE, Owner, ms, wait_for};

/// Changes per batch. Each notification takes a few hundred bytes of a buffer of about 200 KiB.
const CHANGES: usize = 20_000;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_deleted_vip_is_restored_when_notifications_overflow() {
    let Some(net) = Net::parallel() else { return };
    let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    owner.configure(&[V4], vec![]);
    owner.renew(true);
    let probe = Prober::start(&net, "c", Ask::Icmp, V4);
    probe.wait_answer();
    net.sh("a", "ip link add name other type bridge");
    let mut batch = String::new();
    for n in 0..CHANGES / 2 {
        let address = format!("10.9.{}.{}/32", n / 250, n % 250 + 1);
        let _ = writeln!(batch, "addr add {address} dev other");
        let _ = writeln!(batch, "addr del {address} dev other");
        if n == CHANGES / 4 {
            let _ = writeln!(batch, "addr del {V4}/32 dev eth0");
        }
    }
    let file = std::env::temp_dir().join(format!("{}.batch", net.name("a")));
    std::fs::write(&file, batch).unwrap();
    for _ in 0..3 {
        net.sh("a", &format!("ip -batch {}", file.display()));
        let after = boot_now();
        wait_for("restored", ms(2000), || probe.last() > after);
        assert!(net.has_address("a", V4));
    }
    std::fs::remove_file(&file).unwrap();
}
