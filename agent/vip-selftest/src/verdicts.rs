//! Turns measurements into verdicts and remedies. Does no I/O.

use crate::transfer::{Fault, Flow, PEER, Transfer};
use ha_core::model::check::CheckResult;
use ha_setup::preflight::CheckOutcome;
use ha_vip::format_mac;
use ha_vip::frames::Mac;
use ha_vip_packet::measure::{Inbound, Neighbour, Outbound};
use ha_vip_packet::{Counters, DeviceError, Facts};
use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

/// About 100 Mbit/s in full frames.
const SEND_RATE_MIN: u64 = 8000;
const MEGABITS_MIN: f64 = 20.0;
const WAKE_UP_MAX: Duration = Duration::from_millis(50);

pub(crate) const CHOOSE_ANOTHER: &str =
    "pass an unused address in this machine's subnet to --address";
const DO_NOT_USE: &str = "do not let this machine own the virtual IP in packet mode, and report the fault with this output";
const NO_FRAMES: &str = "not run, because no packet of the peer arrived";

pub(crate) fn unusable(why: &impl Display) -> CheckOutcome {
    CheckOutcome::failed(why.to_string(), "correct that, then repeat the test")
}

pub(crate) fn adapter(facts: &Facts, name: &str) -> CheckOutcome {
    match &facts.driver {
        Err(why) if ha_os::WINDOWS => CheckOutcome::failed(
            why.to_string(),
            "correct that and repeat the test, or add `--vip native` to test failover without Npcap",
        ),
        Err(why) => unusable(why),
        Ok(_) if !facts.obstacles.is_empty() => unusable(&facts.obstacles.join("; ")),
        Ok(driver) => ha_setup::preflight::open_to_all(driver).unwrap_or_else(|| {
            CheckOutcome::ok(format!("opened {name} with {}", driver.description))
        }),
    }
}

/// What to do about frames that are lost or damaged between the peer and the agent.
pub(crate) fn path_remedy(facts: &Facts) -> String {
    const PATH: &str =
        "compare the MTU of both machines and the switches, and check the path for packet loss";
    match facts.adapters.iter().find_map(|a| a.coalescing.as_ref()) {
        Some(problem) => format!("{}; if that does not help, {PATH}", problem.remedy),
        None => format!(
            "{PATH}; then disable receive segment coalescing (RSC or LRO) on the adapter, its team members and the virtual switch"
        ),
    }
}

pub(crate) fn address(spare: Ipv4Addr, user: Result<Option<Mac>, DeviceError>) -> CheckOutcome {
    match user {
        Ok(None) => CheckOutcome::ok(format!("no machine answered ARP for {spare}")),
        Ok(Some(mac)) => CheckOutcome::failed(
            format!(
                "{spare} is in use by the machine with MAC address {}",
                format_mac(mac)
            ),
            CHOOSE_ANOTHER,
        ),
        Err(why) => unusable(&format!("cannot check whether {spare} is unused: {why}")),
    }
}

pub(crate) fn arp(host: Ipv4Addr, reply: &Result<Option<Neighbour>, DeviceError>) -> CheckOutcome {
    match reply {
        Err(why) => unusable(&format!("cannot exchange ARP with {host}: {why}")),
        Ok(None) => CheckOutcome::failed(
            format!(
                "the gateway {host} did not answer, so an address conflict could also go unnoticed"
            ),
            "check that the gateway is up, and that no security software or switch filters the agent's frames",
        ),
        Ok(Some(Neighbour {
            foreign_vlan: Some(id),
            ..
        })) => CheckOutcome::failed(
            format!(
                "{host} answered with the tag of VLAN {id}, which is not the adapter's VLAN ID, so the agent ignores its frames"
            ),
            "set the VLAN on the switch port or in the hypervisor instead of on this machine",
        ),
        Ok(Some(Neighbour {
            mac, round_trip, ..
        })) => CheckOutcome::ok(format!(
            "{host} ({}) answered in {:.1} ms, with no foreign VLAN tag",
            format_mac(*mac),
            round_trip.as_secs_f64() * 1e3
        )),
    }
}

pub(crate) fn no_host() -> CheckOutcome {
    CheckOutcome::failed(
        "the adapter has no gateway and no peer answered ARP, so an address conflict could go unnoticed",
        "pass a running machine in this subnet to --peer",
    )
}

pub(crate) fn send_rate(single: u64, batched: u64) -> CheckOutcome {
    let found = format!("{single} frames/s one at a time, {batched} frames/s in batches");
    if single == 0 || batched == 0 {
        CheckOutcome::failed(format!("the adapter refuses frames: {found}"), DO_NOT_USE)
    } else if batched < SEND_RATE_MIN {
        CheckOutcome::warning(
            found,
            "traffic to clients will stay below 100 Mbit/s; disable interrupt moderation on the adapter and in the hypervisor",
        )
    } else {
        CheckOutcome::ok(found)
    }
}

pub(crate) fn wake_up(delays: Option<[Duration; 2]>) -> CheckOutcome {
    let Some([idle, busy]) = delays else {
        return CheckOutcome::skipped(
            "not run, because this machine's datagrams did not reach the address; only clients on this machine are affected",
        );
    };
    let found = format!(
        "frames waited up to {} ms for the agent, and {} ms with all processors busy",
        idle.as_millis(),
        busy.as_millis()
    );
    match idle.max(busy) > WAKE_UP_MAX {
        true => CheckOutcome::warning(
            found,
            "clients will be slow while this machine is busy; add processors, or reserve them in the hypervisor",
        ),
        false => CheckOutcome::ok(found),
    }
}

pub(crate) fn ping(result: &CheckResult) -> CheckOutcome {
    match result.passed() {
        true => CheckOutcome::ok("the address answers a ping from this machine"),
        false => CheckOutcome::warning(
            format!("a ping from this machine failed: {result}"),
            "allow outgoing ICMP, or monitor the virtual IP from another machine",
        ),
    }
}

fn speed(client: &str, flows: &[Flow; 2], remedy: &str) -> CheckOutcome {
    let megabits = |flow: &Flow| flow.bytes as f64 * 8.0 / flow.took.as_micros().max(1) as f64;
    let [up, down] = flows.map(|flow| {
        format!(
            "{:.1} MiB at {:.0} Mbit/s",
            flow.bytes as f64 / f64::from(1 << 20),
            megabits(&flow)
        )
    });
    let found = format!("{client} sent {up} and received {down}, all intact");
    match flows.iter().any(|flow| megabits(flow) < MEGABITS_MIN) {
        true => CheckOutcome::warning(format!("{found} but slowly"), remedy),
        false => CheckOutcome::ok(found),
    }
}

/// Most sites have no client on the VIP owner, so only damage is a failure.
pub(crate) fn local(transfer: &Transfer) -> CheckOutcome {
    const REMEDY: &str =
        "let programs on this machine connect to a server's own address instead of the virtual IP";
    match transfer {
        Ok(flows) => speed("this machine", flows, REMEDY),
        Err(fault @ Fault::Damaged(_)) => CheckOutcome::failed(fault.to_string(), DO_NOT_USE),
        Err(fault) => CheckOutcome::warning(
            format!("this machine cannot use the address while it owns it: {fault}"),
            REMEDY,
        ),
    }
}

pub(crate) fn peer(
    peer: Ipv4Addr,
    transfer: &Transfer,
    inbound: &Inbound,
    refused: Option<IpAddr>,
    remedy: &str,
) -> CheckOutcome {
    match (transfer, refused) {
        (Ok(flows), _) => speed(&peer.to_string(), flows, remedy),
        (Err(Fault::NoConnection), _) if inbound.frames > 0 => CheckOutcome::failed(
            format!("packets from {peer} arrived, but no connection was established"),
            "check that the switch and the hypervisor let this machine send from a second IP address (IP source guard, port security)",
        ),
        (Err(Fault::NoConnection), Some(other)) => CheckOutcome::failed(
            format!("{peer} did not connect, and a connection from {other} was refused"),
            format!("if that is the peer, repeat the test with --peer {other}"),
        ),
        (Err(Fault::NoConnection), None) => CheckOutcome::failed(
            format!("no packet from {peer} arrived"),
            format!(
                "run the printed command on the peer in time, or raise --wait; if you did, check for ARP inspection on the switch and for a filter on TCP port {}",
                PEER.port
            ),
        ),
        (Err(fault), _) => CheckOutcome::failed(
            format!("the transfer with {peer} failed: {fault}"),
            match fault {
                Fault::Damaged(_) => DO_NOT_USE.to_owned(),
                Fault::Protocol => "use the same release of ha-agent on both machines".to_owned(),
                Fault::Broken(_) => {
                    format!("read the peer's message; unless the peer was stopped, {remedy}")
                }
                Fault::Stalled(_) | Fault::NoConnection => remedy.to_owned(),
            },
        ),
    }
}

pub(crate) fn frames(
    inbound: &Inbound,
    counters: Counters,
    retransmissions: u64,
    remedy: &str,
) -> CheckOutcome {
    let Counters {
        bad_checksums,
        malformed,
        send_errors,
        ..
    } = counters;
    let Inbound {
        frames, largest, ..
    } = *inbound;
    let found = format!(
        "{frames} frames of up to {largest} bytes from the peer; bad checksums: {bad_checksums}, malformed: {malformed}, send errors: {send_errors}, retransmissions: {retransmissions}"
    );
    if frames == 0 {
        CheckOutcome::skipped(NO_FRAMES)
    } else if (bad_checksums + malformed) * 100 > frames {
        CheckOutcome::failed(found, remedy)
    } else if bad_checksums + malformed + send_errors > 0 {
        CheckOutcome::warning(found, remedy)
    } else {
        CheckOutcome::ok(found)
    }
}

/// The agent replies to the address from ARP, so a difference is only recorded.
pub(crate) fn source_mac(inbound: &Inbound, by_arp: Option<Mac>) -> CheckOutcome {
    if inbound.frames == 0 {
        return CheckOutcome::skipped(NO_FRAMES);
    }
    let Some(by_arp) = by_arp else {
        return CheckOutcome::skipped(
            "not run, because no next hop to the peer answered ARP on this adapter",
        );
    };
    let others: Vec<_> = inbound
        .sources
        .iter()
        .filter(|mac| **mac != by_arp)
        .map(|mac| format_mac(*mac))
        .collect();
    let by_arp = format_mac(by_arp);
    CheckOutcome::ok(match others.is_empty() {
        true => format!("the peer's frames came from {by_arp}, which matches ARP"),
        false => format!(
            "frames came from {}, but ARP gives {by_arp}, as with a NIC team or a router pair; the agent follows ARP",
            others.join(", ")
        ),
    })
}

pub(crate) fn host_stack(outbound: Outbound) -> CheckOutcome {
    let Outbound {
        segments,
        resets,
        icmp_errors,
        surplus_arp,
    } = outbound;
    if resets + icmp_errors > 0 || surplus_arp > 0 {
        CheckOutcome::warning(
            format!(
                "this machine sent unexpected answers for the address; TCP resets: {resets}, ICMP errors: {icmp_errors}, extra ARP replies: {}",
                surplus_arp.max(0)
            ),
            "if you stopped the peer's command or used another port of the address, repeat the test; otherwise disable routing, NAT and proxy ARP on the adapter, and make firewalls drop packets for the virtual IP instead of rejecting them",
        )
    } else if segments == 0 {
        CheckOutcome::skipped("not run, because no packet to the peer was observed")
    } else {
        CheckOutcome::ok(
            "the operating system sent no TCP reset, ICMP error or ARP reply for the address",
        )
    }
}

pub(crate) fn restart(recovery: Result<(), impl std::fmt::Display>) -> CheckOutcome {
    match recovery {
        Ok(()) => {
            CheckOutcome::ok("this machine reached the address again after the adapter's restart")
        }
        Err(why) => CheckOutcome::failed(
            format!("this machine did not reach the address after the adapter's restart: {why}"),
            "put the node into maintenance before you change its adapter, and restart the agent afterwards",
        ),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::transfer::Direction::Upload;
    use ha_setup::preflight::Verdict::{self, Failed, Skipped, Warning};

    const HOST: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);

    #[track_caller]
    pub(crate) fn is(outcome: CheckOutcome, verdict: Verdict, part: &str) {
        let finding = ha_setup::preflight::finding("", outcome);
        assert_eq!(finding.verdict, verdict, "{finding}");
        assert_eq!(finding.remedy.is_empty(), verdict < Warning, "{finding}");
        assert!(finding.to_string().contains(part), "{finding}");
    }

    fn inbound(frames: u64) -> Inbound {
        Inbound {
            frames,
            largest: 1514,
            sources: [[2; 6]].into(),
        }
    }

    #[test]
    fn an_unobserved_check_does_not_pass() {
        is(
            frames(&inbound(0), Counters::default(), 0, "-"),
            Skipped,
            "no packet",
        );
        is(source_mac(&inbound(0), Some([2; 6])), Skipped, "no packet");
        is(source_mac(&inbound(1), None), Skipped, "ARP");
        is(host_stack(Outbound::default()), Skipped, "no packet");
        is(wake_up(None), Skipped, "datagrams");
        let reset = std::io::Error::other("reset");
        is(address(HOST, Err(reset.into())), Failed, "cannot check");
        is(arp(HOST, &Ok(None)), Failed, "did not answer");
    }

    #[test]
    fn a_missing_connection_is_explained_by_what_arrived() {
        let missing = |frames, refused| {
            peer(
                HOST,
                &Err(Fault::NoConnection),
                &inbound(frames),
                refused,
                "-",
            )
        };
        is(missing(0, None), Failed, "--wait");
        is(missing(3, None), Failed, "source guard");
        is(
            missing(0, Some([10, 0, 0, 3].into())),
            Failed,
            "--peer 10.0.0.3",
        );
    }

    #[test]
    fn slowness_warns_and_damage_fails() {
        let flow = |seconds| Flow {
            bytes: 16 << 20,
            took: Duration::from_secs(seconds),
        };
        is(
            local(&Ok([flow(1), flow(1)])),
            Verdict::Ok,
            "16.0 MiB at 134 Mbit/s",
        );
        is(local(&Ok([flow(1), flow(9)])), Warning, "slowly");
        is(local(&Err(Fault::NoConnection)), Warning, "own address");
        is(local(&Err(Fault::Damaged(Upload))), Failed, "damaged");
        is(send_rate(4000, 90_000), Verdict::Ok, "4000");
        is(send_rate(4000, 4000), Warning, "moderation");
        is(send_rate(4000, 0), Failed, "refuses");
        is(
            wake_up(Some([0, 180].map(Duration::from_millis))),
            Warning,
            "180 ms",
        );
    }

    #[test]
    fn odd_frames_are_reported() {
        for (bad, verdict) in [(0, Verdict::Ok), (10, Warning), (11, Failed)] {
            let mut counters = Counters::default();
            counters.bad_checksums = bad;
            is(
                frames(&inbound(1000), counters, 0, "-"),
                verdict,
                &format!("checksums: {bad}"),
            );
        }
        let tagged = Neighbour {
            foreign_vlan: Some(12),
            ..Neighbour::default()
        };
        is(arp(HOST, &Ok(Some(tagged))), Failed, "VLAN 12");
        is(
            source_mac(&inbound(1), Some([4; 6])),
            Verdict::Ok,
            "NIC team",
        );
        is(
            host_stack(Outbound {
                resets: 2,
                ..Outbound::default()
            }),
            Warning,
            "resets: 2",
        );
    }
}
