//! VIPs that are already static addresses of a machine.

use ha_vip_kernel::platform::preflight;
use ha_vip_kernel::{AddressInUse, FenceMode, VipError, VipSettings};

use crate::net::{Net, V4, V6, ip};
use crate::probes::{Ask, Prober, probe_all};
use crate::tools::{LEASE, Owner, sleep, vip};

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_primary_address_is_never_fenced() {
    let Some(net) = Net::parallel() else { return };
    net.sh(
        "a",
        "ip link add eth1 type bridge && ip link set eth1 up && ip addr add 10.78.0.1/24 dev eth1 && \
         ip addr add 10.77.0.50/24 dev eth0 && ip route add default via 10.77.0.2 src 10.77.0.50",
    );
    net.sh("c", "ip route add 10.78.0.1 via 10.77.0.1");
    let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    let rows = [
        ("10.77.0.1", "the node's own address"),
        ("fd77::1", "its IPv6 address"),
        ("10.78.0.1", "the address of another interface"),
        ("10.77.0.50", "the source of the default route"),
    ];
    for (address, why) in rows {
        let outcome = owner.kernel.configure(vec![vip(V4), vip(address)], vec![]);
        assert!(
            matches!(outcome, Err(VipError::Own { address: a }) if a == ip(address)),
            "{why}: {outcome:?}"
        );
        // The remaining VIP is still acquired, even if the plan is recomputed meanwhile.
        owner.renew(true);
        Prober::start(&net, "c", Ask::Icmp, V4).wait_answer();
        Prober::start(&net, "c", Ask::Icmp, address).wait_answer();
        owner.release();
        Prober::start(&net, "c", Ask::Icmp, address).wait_answer();
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_address_left_by_keepalived_is_fenced_and_reported() {
    let Some(net) = Net::parallel() else { return };
    net.sh(
        "a",
        &format!("ip addr add {V4}/24 dev eth0; ip addr add {V6}/128 dev eth0 nodad"),
    );
    let vips = [vip(V4), vip(V6), vip("10.77.0.1"), vip("10.77.0.101")];
    let found = net.within("a", move || {
        preflight::local_conflicts(&VipSettings::new(ip("10.77.0.1")), &vips)
    });
    let left = |prefix| AddressInUse::Secondary {
        interface: "eth0".into(),
        prefix,
    };
    assert_eq!(
        found.expect("checked"),
        [
            (ip("10.77.0.1"), AddressInUse::Own),
            (ip(V4), left(24)),
            (ip(V6), left(128))
        ]
    );
    let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    owner.configure(&[V4, V6], vec![]);
    let probes = probe_all(&net);
    sleep(500);
    assert!(probes.iter().all(|p| p.last().is_zero()), "nothing answers");
    assert_eq!(
        owner.kernel.static_vips(),
        [(ip(V4), left(24)), (ip(V6), left(128))]
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn another_machine_that_has_the_address_is_found_before_it_is_configured() {
    let Some(net) = Net::parallel() else { return };
    net.sh(
        "b",
        &format!("ip addr add {V4}/32 dev eth0; ip addr add {V6}/128 dev eth0 nodad"),
    );
    let mac = net.mac("b");
    let vips = [vip(V4), vip("10.77.0.101"), vip(V6)];
    let found = net
        .within("a", move || {
            let settings = VipSettings::new(ip("10.77.0.1"));
            preflight::remote_conflicts(&settings, &vips, std::time::Duration::from_millis(300))
        })
        .expect("asked");
    let of: Vec<_> = found.iter().map(|(address, _)| *address).collect();
    assert_eq!(of, [ip(V4), ip(V6)]);
    for (address, taken) in found {
        let (words, _) = taken.describe(address);
        assert!(words.contains(&mac), "{words}");
    }
}
