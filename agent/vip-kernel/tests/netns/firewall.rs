//! Firewall rules on the VIP owner: which let clients through, and whether preflight predicts it.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};

use ha_core::model::PortRange;
use ha_vip_kernel::platform::preflight;
use ha_vip_kernel::{FenceMode, VipSettings};

use crate::net::{Net, V4, V6, ip};
use crate::probes::{Ask, Prober};
use crate::tools::{LEASE, Owner, ms, sleep, tcp_intercept, transparent_listener, vip};

const PORT: u16 = 5022;

/// A name, the rules, whether clients are served, and text that the remedy must contain.
type Row = (&'static str, &'static str, bool, &'static str);

/// Modelled on the rulesets that the named programs generate.
const ROWS: &[Row] = &[
    ("none", "", true, ""),
    (
        "a redirect of the same port",
        "table inet other { chain pre { type nat hook prerouting priority dstnat; tcp dport 5022 redirect to :8080; }; }",
        true,
        "",
    ),
    (
        "a port that Docker publishes",
        "table ip nat {
           chain DOCKER { iifname != \"docker0\" tcp dport 5022 dnat to 10.77.0.1:8080; }
           chain PREROUTING { type nat hook prerouting priority dstnat; fib daddr type local jump DOCKER; }
           chain OUTPUT { type nat hook output priority -100; ip daddr != 127.0.0.0/8 fib daddr type local jump DOCKER; }
           chain POSTROUTING { type nat hook postrouting priority srcnat; ip saddr 172.17.0.0/16 oifname != \"docker0\" masquerade; } }
         table ip6 nat {
           chain PREROUTING { type nat hook prerouting priority dstnat; tcp dport 5022 fib daddr type local redirect to :8080; }
           chain OUTPUT { type nat hook output priority -100; tcp dport 5022 fib daddr type local redirect to :8080; } }",
        true,
        "",
    ),
    (
        "masquerading of everything",
        "table inet other { chain post { type nat hook postrouting priority srcnat; masquerade; }; }",
        true,
        "",
    ),
    (
        "firewalld with the port open",
        "table inet firewalld {
           chain public { tcp dport 22 accept; tcp dport 5022 accept; meta l4proto { icmp, ipv6-icmp } accept; }
           chain zones { iifname \"eth0\" goto public; goto public; }
           chain filter_INPUT { type filter hook input priority filter + 10;
             ct state { established, related } accept; ct status dnat accept; iifname \"lo\" accept;
             ct state invalid drop; jump zones; reject with icmpx type admin-prohibited; } }",
        true,
        "",
    ),
    (
        "firewalld with the port closed",
        "table inet firewalld {
           chain public { tcp dport 22 accept; meta l4proto { icmp, ipv6-icmp } accept; }
           chain zones { iifname \"eth0\" goto public; goto public; }
           chain filter_INPUT { type filter hook input priority filter + 10;
             ct state { established, related } accept; ct status dnat accept; iifname \"lo\" accept;
             ct state invalid drop; jump zones; reject with icmpx type admin-prohibited; } }",
        false,
        "firewall-cmd --permanent --add-port=5022/tcp",
    ),
    (
        "ufw with the port open",
        "table inet filter {
           chain ufw-user-input { tcp dport 5022 accept; }
           chain ufw-not-local { fib daddr type local return; fib daddr type multicast return; drop; }
           chain INPUT { type filter hook input priority filter; policy drop;
             iifname \"lo\" accept; ct state related,established accept; ct state invalid drop;
             meta l4proto { icmp, ipv6-icmp } accept; jump ufw-not-local; jump ufw-user-input; } }",
        true,
        "",
    ),
    (
        "ufw with the port closed",
        "table inet filter {
           chain ufw-user-input { tcp dport 22 accept; }
           chain INPUT { type filter hook input priority filter; policy drop;
             iifname \"lo\" accept; ct state related,established accept; ct state invalid drop;
             meta l4proto { icmp, ipv6-icmp } accept; jump ufw-user-input; } }",
        false,
        "ufw allow 5022/tcp",
    ),
    (
        "a policy that drops",
        "table inet mine { chain input { type filter hook input priority filter; policy drop;
           iifname lo accept; meta l4proto { icmp, ipv6-icmp } accept; tcp dport 22 accept; } }",
        false,
        "insert rule inet mine input tcp dport 5022 accept",
    ),
    (
        "rules that let only tracked connections begin",
        "table inet mine { chain input { type filter hook input priority filter; policy drop;
           ct state vmap { established : accept, related : accept, invalid : drop }
           iifname lo accept; meta l4proto { icmp, ipv6-icmp } accept; tcp dport 5022 ct state new accept; } }",
        false,
        "ct state untracked",
    ),
    (
        "rules that let only tracked connections out",
        "table inet mine { chain output { type filter hook output priority filter; policy drop;
           oifname lo accept; meta l4proto { icmp, ipv6-icmp } accept; ct state established,related accept; } }",
        false,
        "ct state untracked",
    ),
    (
        "invalid packets are dropped",
        "table inet mine { chain input { type filter hook prerouting priority mangle - 5; ct state invalid drop; } }",
        true,
        "",
    ),
    (
        "the virtual IP is dropped before routing",
        "table inet mine { chain pre { type filter hook prerouting priority mangle;
           ip daddr 10.77.0.96/28 meta l4proto tcp drop; ip6 daddr fd77::100 meta l4proto tcp drop; } }",
        false,
        "inet mine pre",
    ),
    (
        "only some clients are dropped",
        "table inet mine { chain input { type filter hook input priority filter;
           ip saddr 10.99.0.0/16 drop; ip6 saddr fd99::/16 drop; tcp dport 5022 tcp flags & (fin | syn) == fin | syn drop; } }",
        true,
        "",
    ),
];

fn ask(net: &Net, from: &str, address: &str) -> Option<String> {
    let at = SocketAddr::new(ip(address), PORT);
    net.within(from, move || {
        let mut stream = TcpStream::connect_timeout(&at, ms(600)).ok()?;
        stream.set_read_timeout(Some(ms(600))).ok()?;
        let mut words = String::new();
        stream.read_to_string(&mut words).ok()?;
        Some(words)
    })
}

/// Counts the packets that the reverse path filter has dropped.
fn filtered(net: &Net) -> u64 {
    let text = net.sh("a", "cat /proc/net/netstat");
    let lines: Vec<&str> = text.lines().filter(|l| l.starts_with("TcpExt:")).collect();
    let mut fields = lines[0].split(' ').zip(lines[1].split(' '));
    let found = fields.find(|(name, _)| *name == "IPReversePathFilter");
    found.expect("it counts them").1.parse().expect("a number")
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn strict_rp_filter_is_reported_with_a_working_remedy() {
    let Some(net) = Net::parallel() else { return };
    // The default route uses a different interface from the VIP.
    net.sh("a", "ip link add name other type veth peer name beyond && ip link set other up && ip link set beyond up");
    net.sh(
        "a",
        "ip addr add 10.88.0.1/24 dev other && ip route add default via 10.88.0.2",
    );
    net.sh(
        "a",
        "sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eth0.rp_filter=1",
    );
    net.sh("c", "ip addr add 10.99.0.1/32 dev lo");
    let reported = || {
        net.within("a", || {
            let settings = VipSettings::new(ip("10.77.0.1"));
            preflight::firewall_problems(&settings, &[vip(V4)], &[]).expect("checked")
        })
    };
    let dropped = || {
        let before = filtered(&net);
        net.within("c", || {
            let socket = UdpSocket::bind("10.99.0.1:0").expect("its address");
            socket.send_to(b"?", "10.77.0.1:9").expect("sent");
        });
        filtered(&net) > before
    };
    // Resolve the neighbour first so that the packet is sent immediately.
    net.within("c", || {
        // Nothing listens on this port, so the connection is refused.
        let _ = TcpStream::connect_timeout(&"10.77.0.1:9".parse().expect("an address"), ms(600));
    });
    assert!(dropped(), "the kernel drops the packet");
    let found = reported();
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].found.contains("rp_filter"), "{found:?}");
    let remedy = found[0].remedy.split('`').nth(1).expect("a command");
    net.sh("a", remedy);
    assert!(!dropped(), "{remedy}");
    assert_eq!(reported().len(), 0);
}

fn serve(listener: TcpListener, name: &'static str) {
    std::thread::spawn(move || {
        while let Ok((mut stream, _)) = listener.accept() {
            // A client that has disconnected does not matter.
            let _ = stream.write_all(name.as_bytes());
        }
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn firewall_rules_either_pass_clients_or_are_reported() {
    let Some(net) = Net::parallel() else { return };
    let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
    net.within("a", || {
        serve(transparent_listener(true, 15000), "proxy");
        serve(transparent_listener(false, 15000), "proxy");
        // The target of the redirects.
        serve(TcpListener::bind("[::]:8080").expect("bound"), "container");
    });
    let intercept = |address| tcp_intercept(address, &[PORT..=PORT]);
    owner.configure(&[V4, V6], vec![intercept(V4), intercept(V6)]);
    owner.renew(true);
    for address in [V4, V6] {
        Prober::start(&net, "c", Ask::Icmp, address).wait_answer();
    }
    let file = std::env::temp_dir().join(net.name("rules"));
    for (name, rules, served, reported) in ROWS {
        // `nft` needs each closing brace on its own line.
        let rules = rules.replace("; }", ";\n}").replace("\n} }", "\n}\n}");
        std::fs::write(&file, rules).expect("written");
        net.sh("a", &format!("nft -f {}", file.display()));
        let expected = served.then(|| "proxy".to_owned());
        for address in [V4, V6] {
            assert_eq!(ask(&net, "c", address), expected, "{name}: {address}");
            if *served {
                let here = ask(&net, "a", address);
                assert_eq!(here, expected, "{name}: {address} from the owner");
            }
        }
        let found = net.within("a", || {
            let settings = VipSettings::new(ip("10.77.0.1"));
            let ports = [V4, V6].map(|address| preflight::OpenPorts {
                address: ip(address),
                ports: vec![PortRange::tcp(PORT)],
                is_proxied: true,
            });
            preflight::firewall_problems(&settings, &[vip(V4), vip(V6)], &ports).expect("checked")
        });
        assert_eq!(found.is_empty(), *served, "{name}: {found:?}");
        let words: Vec<String> = found.into_iter().map(|f| f.remedy).collect();
        assert!(
            words.iter().all(|w| w.contains(reported)) || *served,
            "{name}: {words:?}"
        );
        // Keep the agent's tables.
        for table in net.sh("a", "nft list tables").lines() {
            if !table.contains("ha_") {
                net.sh("a", &format!("nft delete {table}"));
            }
        }
        sleep(1);
    }
    std::fs::remove_file(file).expect("removed");
}
