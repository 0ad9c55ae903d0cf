//! Helpers for tests of hung applications. A mark needs several clients, so the first client
//! machine plays several devices.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, TcpStream};
use std::time::{Duration, Instant};

use crate::client::connect_from;
use crate::cluster::Cluster;
use crate::sys;
use crate::system::System as _;

/// Long enough for a request to count as unanswered when its client gives up.
pub const PATIENCE: Duration = Duration::from_secs(5);

pub fn address(device: u8) -> IpAddr {
    IpAddr::from([10, 78, 0, device])
}

/// Connects a device to the VIP. A failure shows at the first read or write.
pub fn connect(cluster: &Cluster, device: u8, port: u16) -> TcpStream {
    let namespace = cluster.topology().client(1).namespace();
    let to = cluster.address_on(port);
    let stream = sys::in_netns(namespace, || connect_from(address(device), to));
    let stream = stream.ok().flatten().expect("a socket");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    stream.set_write_timeout(Some(PATIENCE)).expect("a timeout");
    stream
}

/// Makes the programs of the client machine reach the VIP from this device's address.
pub fn act_as(cluster: &Cluster, device: u8) {
    let vip = cluster.address().ip();
    let route = format!("ip route replace {vip} dev eth0 src {}", address(device));
    cluster.topology().client(1).sh(&route);
}

/// Imitates a port scan. Several devices only connect, and one also tries other protocols.
pub fn scan(cluster: &Cluster, port: u16) {
    // Failures that span a shorter time never mark a port.
    let end = Instant::now() + PATIENCE * 2;
    while Instant::now() < end {
        scan_once(cluster, port);
        std::thread::sleep(Duration::from_millis(500));
    }
}

fn scan_once(cluster: &Cluster, port: u16) {
    for device in 101..=109 {
        // An empty write waits for the handshake.
        let written = connect(cluster, device, port).write(&[]);
        written.expect("an open port");
    }
    let probes: [&[u8]; 4] = [b"\r\n", b"HELP", b"\x16\x03\x01", b"GET / HTTP/1.0\r\n"];
    std::thread::scope(|scope| {
        for probe in probes.repeat(3) {
            let mut stream = connect(cluster, 101, port);
            scope.spawn(move || {
                stream.write_all(probe).expect("an open port");
                // A server may answer, reset or wait for more.
                stream.read_exact(&mut [0]).ok();
            });
        }
    });
}

/// Each `server-hung` condition, as its subject and severity.
pub fn marks(cluster: &Cluster) -> Vec<String> {
    cluster.conditions("server-hung")
}

/// Asserts that no server is marked as hung, and that the event log has no earlier mark.
pub fn assert_no_mark(cluster: &Cluster) {
    // The latest requests must reach the status first.
    std::thread::sleep(Duration::from_millis(1500));
    assert_eq!(marks(cluster), [""; 0]);
    let events = cluster.cli(&["events"]).expect("the events");
    assert!(!events.contains("server-hung"), "{events}");
}
