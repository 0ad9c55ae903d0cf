//! The socket filter that keeps the host's other traffic in the kernel.

use ha_vip::frames::BEACON_MARK;
use libc::{BPF_ABS, BPF_H, BPF_JEQ, BPF_JMP, BPF_JSET, BPF_K, BPF_LD, BPF_RET, BPF_W};
use socket2::SockFilter;
use std::net::Ipv4Addr;

/// Accepts ARP, relayed beacons and IPv4 packets to `vips`. Drops frames for other hosts and for other
/// VLANs, whose tag the kernel has already taken out of the frame.
pub(super) fn program(vips: &[Ipv4Addr]) -> Vec<SockFilter> {
    let op = |code: u32, yes, no, k| SockFilter::new(code as u16, yes, no, k);
    let load = |size, at| op(BPF_LD | size | BPF_ABS, 0, 0, at);
    let metadata = |what: libc::c_int| load(BPF_W, (libc::SKF_AD_OFF + what).cast_unsigned());
    // `yes` and `no` are the numbers of instructions to skip.
    let equals = |value, yes, no| op(BPF_JMP | BPF_JEQ | BPF_K, yes, no, value);
    let accept = || op(BPF_RET | BPF_K, 0, 0, u32::MAX);
    let reject = || op(BPF_RET | BPF_K, 0, 0, 0);
    let mut program = vec![
        metadata(libc::SKF_AD_PKTTYPE),
        equals(libc::PACKET_OTHERHOST.into(), 4, 0),
        metadata(libc::SKF_AD_VLAN_TAG_PRESENT),
        equals(0, 3, 0),
        metadata(libc::SKF_AD_VLAN_TAG),
        op(BPF_JMP | BPF_JSET | BPF_K, 0, 1, 0xfff),
        reject(),
        load(BPF_H, 12),
        equals(libc::ETH_P_ARP as u32, 0, 1),
        accept(),
        equals(libc::ETH_P_IP as u32, 1, 0),
        reject(),
        load(BPF_W, 30),
    ];
    for vip in vips {
        program.extend([equals(vip.to_bits(), 0, 1), accept()]);
    }
    program.extend([
        load(BPF_W, 42),
        equals(BEACON_MARK, 0, 1),
        accept(),
        reject(),
    ]);
    program
}
