//! The probe of receive-only servers. Node `a` owns the VIPs, `b` is the server, `c` a neighbour.

use std::net::TcpListener;

use ha_core::control::direct::DirectProbe;
use ha_core::state::direct::Link;
use ha_vip_kernel::platform::boot_now;
use ha_vip_kernel::platform::preflight::direct::{self, Placement};
use ha_vip_kernel::{FenceMode, VipEvent, VipSettings, format_mac};

use crate::net::{Net, V4, V6, ip};
use crate::tools::{LONG_LEASE, Owner, ms, sleep, vip, wait_for};

/// Each VIP with the server's address in its family.
const FAMILIES: [(&str, &str); 2] = [(V4, "10.77.0.2"), (V6, "fd77::2")];
const OPEN: Option<u16> = Some(515);
const CLOSED: Option<u16> = Some(516);

struct Site {
    owner: Owner,
    _service: TcpListener,
    net: Net,
}

fn settings() -> VipSettings {
    VipSettings::new(ip("10.77.0.1"))
}

impl Site {
    fn start() -> Option<Site> {
        let net = Net::parallel()?;
        let owner = Owner::start(&net, "a", FenceMode::Nftables, LONG_LEASE);
        owner.configure(&[V4, V6], Vec::new());
        owner.renew(true);
        wait_for("the VIPs", ms(5000), || {
            net.has_address("a", V4) && net.has_address("a", V6)
        });
        // The server needs a link-local address to ask for a neighbour, and its own is tentative.
        net.sh("b", "ip addr add fe80::2/64 dev eth0 nodad");
        let _service = net.within("b", || TcpListener::bind("[::]:515").unwrap());
        Some(Site {
            owner,
            _service,
            net,
        })
    }

    /// The default `arp_announce` stays, so that an ARP request of the server would name the VIP.
    fn add_vips_to_loopback(&self) {
        self.net.sh("b", &format!(
            "sysctl -qw net.ipv4.conf.all.arp_ignore=1 && ip addr add {V4}/32 dev lo && ip addr add {V6}/128 dev lo nodad"
        ));
    }

    fn probe(&self, address: &str, targets: &[(&str, Option<u16>)]) -> Result<String, String> {
        self.probe_node(address, Vec::new(), targets)
    }

    fn probe_node(
        &self,
        address: &str,
        links: Vec<Link>,
        targets: &[(&str, Option<u16>)],
    ) -> Result<String, String> {
        let targets = targets.iter().map(|(vip, port)| (ip(vip), *port)).collect();
        let (probes, start) = (
            [DirectProbe {
                address: ip(address),
                links,
                targets,
            }],
            boot_now(),
        );
        let run = move || direct::probe_servers(&settings(), &[vip(V4), vip(V6)], &probes);
        let result = self.net.within("a", run).unwrap().remove(0);
        println!("{result:?} after {:?}", boot_now() - start);
        result.map(format_mac).map_err(|error| error.text)
    }

    #[track_caller]
    fn assert_fails(&self, address: &str, target: (&str, Option<u16>), words: &str) {
        let error = self.probe(address, &[target]).unwrap_err();
        assert!(error.contains(words), "{error}");
    }

    fn conflicts(&mut self) -> usize {
        sleep(50);
        let events = self.owner.take_events();
        events
            .iter()
            .filter(|e| matches!(e, VipEvent::AddressConflict { .. }))
            .count()
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_correct_server_passes_and_keeps_no_half_open_connection() {
    let Some(mut site) = Site::start() else {
        return;
    };
    site.add_vips_to_loopback();
    let passed = Ok(site.net.mac("b"));
    for (vip, address) in FAMILIES {
        for port in [OPEN, CLOSED, None] {
            assert_eq!(
                site.probe(address, &[(vip, port)]),
                passed,
                "{vip} {port:?}"
            );
        }
    }
    for (_, address) in FAMILIES {
        assert_eq!(site.probe(address, &[(V4, OPEN), (V6, OPEN)]), passed);
    }
    assert_eq!(site.net.sh("b", "ss -Htn state connected"), "");
    assert_eq!(site.conflicts(), 0);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_server_without_the_vip_fails() {
    let Some(site) = Site::start() else { return };
    site.assert_fails(
        "10.77.0.2",
        (V4, OPEN),
        "does not answer on 10.77.0.100:515. Windows:",
    );
    site.assert_fails(
        "fd77::2",
        (V6, None),
        "does not answer a ping to fd77::100. Windows:",
    );
    // A router passes the probe back to the owner, which answers IPv6 itself.
    site.net.sh(
        "b",
        "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1",
    );
    for (vip, address) in FAMILIES {
        for port in [OPEN, None] {
            site.assert_fails(address, (vip, port), &format!("routes packets for {vip}"));
        }
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_server_that_answers_for_the_vip_fails_without_misleading_neighbours() {
    let Some(mut site) = Site::start() else {
        return;
    };
    let (owner, server) = (site.net.mac("a"), site.net.mac("b"));
    site.net.sh(
        "c",
        &format!(
            "for v in {V4} {V6}; do ip neigh replace $v lladdr {owner} nud stale dev eth0; done"
        ),
    );
    site.net.sh(
        "b",
        &format!(
            "ip addr add {V4}/32 dev lo && ip addr add {V6}/128 dev eth0 nodad preferred_lft 0"
        ),
    );
    site.assert_fails(
        "10.77.0.2",
        (V4, OPEN),
        &format!("({server}) answers ARP for {V4}"),
    );
    site.assert_fails(
        "fd77::2",
        (V6, OPEN),
        &format!("answers neighbour discovery for {V6}"),
    );
    assert_eq!(site.conflicts(), 0);
    for vip in [V4, V6] {
        let cached = site.net.sh("c", &format!("ip neigh show {vip}"));
        assert!(cached.contains(&owner), "{cached}");
    }
    // An announcement misleads clients, and remains a conflict.
    let frame = ha_vip::frames::announcements(ip(V4), parse_mac(&server)).remove(0);
    site.net.within("b", move || send(&frame));
    assert_eq!(site.conflicts(), 1);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_server_that_is_absent_or_behind_a_router_fails() {
    let Some(site) = Site::start() else { return };
    site.assert_fails(
        "10.77.0.9",
        (V4, OPEN),
        "10.77.0.9 does not answer ARP on the VIP's network segment (eth0)",
    );
    site.assert_fails(
        "fd77::9",
        (V6, OPEN),
        "fd77::9 does not answer neighbour discovery",
    );
    site.assert_fails(
        "10.77.0.1",
        (V4, OPEN),
        "an address of the VIP owner itself",
    );
    site.net.sh(
        "a",
        "ip route add 10.78.0.0/24 via 10.77.0.3 && ip route add fd78::/64 via fd77::3",
    );
    site.assert_fails(
        "10.78.0.2",
        (V4, OPEN),
        "10.78.0.2 is behind the router 10.77.0.3",
    );
    site.assert_fails(
        "fd78::2",
        (V6, OPEN),
        "fd78::2 is behind the router fd77::3",
    );

    let pairs = [
        "10.77.0.1",
        "10.77.0.2",
        "fd77::2",
        "10.77.0.9",
        "10.78.0.2",
    ]
    .map(|a| (ip(V4), ip(a)));
    let found = site.net.within("a", move || {
        direct::placements(&settings(), &[vip(V4)], &pairs)
    });
    let found = found.unwrap();
    assert_eq!(
        found[..3],
        [
            Placement::OnSegment,
            Placement::OnSegment,
            Placement::OnSegment
        ]
    );
    assert_eq!(
        found[3..],
        [Placement::Silent, Placement::Routed(ip("10.77.0.3"))]
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_node_is_probed_at_its_reported_mac_address() {
    let Some(site) = Site::start() else { return };
    let mac = site.net.mac("b");
    let links = vec![Link {
        vip: ip(V6),
        mac: parse_mac(&mac),
        address: ip("fd77::2"),
    }];
    // The node's own address may be on another network.
    let probe = || site.probe_node("192.0.2.2", links.clone(), &[(V6, OPEN)]);
    assert!(probe().unwrap_err().contains("that it runs `ha-agent`"));
    site.add_vips_to_loopback();
    assert_eq!(probe(), Ok(mac));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn this_kernel_meets_the_prerequisites() {
    let Some(net) = Net::parallel() else { return };
    net.within("a", || {
        direct::kernel(&settings(), &[ip(V4), ip(V6)]).unwrap();
        assert_eq!(direct::with_lro("lo").unwrap(), Vec::<String>::new());
        assert!(direct::with_lro("absent0").is_err());
    });
}

fn parse_mac(text: &str) -> [u8; 6] {
    std::array::from_fn(|at| u8::from_str_radix(&text[at * 3..][..2], 16).unwrap())
}

/// Sends a frame on `eth0`.
fn send(frame: &[u8]) {
    use std::os::fd::AsRawFd as _;
    let socket = crate::tools::packet_socket(0);
    // SAFETY: zero is valid for `sockaddr_ll`, and each pointer is valid for its stated length.
    let sent = unsafe {
        let mut to: libc::sockaddr_ll = std::mem::zeroed();
        to.sll_ifindex = libc::if_nametoindex(c"eth0".as_ptr()).cast_signed();
        let (to, size) = ((&raw const to).cast(), size_of_val(&to) as libc::socklen_t);
        libc::sendto(
            socket.as_raw_fd(),
            frame.as_ptr().cast(),
            frame.len(),
            0,
            to,
            size,
        )
    };
    assert_eq!(sent, frame.len().cast_signed());
}
