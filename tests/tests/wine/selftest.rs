//! `ha-agent selftest` on Windows, through the Npcap stand-in, with a Linux peer.

use ha_tests::cluster::agent_program;
use ha_tests::netns::{Topology, VIP4};
use ha_tests::turn::Turn;
use ha_tests::wine::{Adapter, BOUND, Windows};

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_verdict_follows_the_adapter() {
    if !crate::is_ready() {
        return;
    }
    let linux = agent_program();
    let net = Topology::new(2, 1, Turn::BesideOthers);
    let (windows, peer) = (Windows::boot(net.node(1)), net.node(2));
    let line = format!(
        "{} selftest --address {VIP4} --peer {}",
        windows.unpack(),
        peer.ip()
    );
    let expect = |report: &str, code, parts: &[&str]| {
        let _peer = peer.spawn("peer", &linux, &["selftest", "--connect", VIP4]);
        let words = Vec::from_iter(line.split(' ').chain(["--report", report]));
        let done = windows.run_for(&words, 3 * BOUND);
        println!("{}{}", done.stderr, done.text());
        let report = windows.read(report);
        for part in parts {
            assert!(report.contains(part), "{part:?} is missing");
        }
        assert_eq!(done.code, Some(code));
    };
    expect(
        r"C:\bare.txt",
        1,
        &[
            "FAIL  adapter",
            "install Npcap",
            "--vip native",
            "skip  peer",
        ],
    );

    // The switch returns the frames that Npcap would pass to Windows.
    let reflect = format!(
        "ip -n {} link set {} type bridge_slave hairpin on",
        net.switch(),
        net.node(1).port()
    );
    ha_tests::process::must(&Vec::from_iter(reflect.split(' ')), "");
    windows.install_npcap();
    windows.set_adapter(Adapter::FAULTY);
    expect(
        r"C:\good.txt",
        0,
        &["PASSED", "adapter_vlan      12", "bad checksums: 0,"],
    );

    if std::env::var_os("HA_FULL").is_some() {
        net.disable_offloads();
        windows.set_adapter(Adapter {
            coalesces_below_mtu: true,
            ..Adapter::FAULTY
        });
        expect(r"C:\bad.txt", 1, &["FAIL  frames", "Disable-NetAdapterRsc"]);
    }
}
