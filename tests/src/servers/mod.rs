//! Backend servers for the tests: a sample server (banner, then echo) and real programs.

pub mod client_address;
pub mod cups;
pub mod nginx;
pub mod p910nd;
pub mod patient;
pub mod postgres;
pub mod receivers;
pub mod samba;

use std::net::SocketAddr;
use std::time::Duration;

use crate::client::Session;
use crate::netns::Machine;
use crate::process::{Process, own_program};
use crate::wait;

/// One printer uses all of these ports. The first has the health check.
pub const PRINT_PORTS: [u16; 10] = [5022, 5012, 5014, 5015, 5016, 5017, 5018, 5019, 50808, 50809];

/// Waits until every port answers. `bind` is usually `0.0.0.0` or `[::]`, to clash with the VIP.
pub fn sample(machine: &Machine, name: &str, bind: &str, ports: &[u16]) -> Process {
    let ports_text: Vec<_> = ports.iter().map(u16::to_string).collect();
    let mut args = vec![name, bind];
    args.extend(ports_text.iter().map(String::as_str));
    let mut server = machine.spawn(
        &format!("server-{name}"),
        own_program("sample-server"),
        &args,
    );
    let address = bind
        .trim_matches(['[', ']'])
        .parse()
        .ok()
        .filter(|ip: &std::net::IpAddr| !ip.is_unspecified())
        .unwrap_or(machine.ip());
    for &port in ports {
        wait::until(
            &format!("{name} to answer on {port}"),
            Duration::from_secs(5),
            || {
                if let Some(status) = server.ended() {
                    panic!("server {name} ended ({status}): {}", server.tail());
                }
                let to = SocketAddr::new(address, port);
                Session::open(machine, to, Duration::from_secs(1))
                    .map(drop)
                    .map_err(|error| error.to_string())
            },
        );
    }
    server
}

/// Starts dnsmasq on port 53, with no upstream server and `further` as extra arguments.
pub fn dns(machine: &Machine, further: &[&str]) -> Process {
    let alone = "-k -C /dev/null --no-hosts --no-resolv --user=root --pid-file=";
    let words: Vec<&str> = alone.split(' ').chain(further.iter().copied()).collect();
    machine.spawn("dnsmasq", "dnsmasq", &words)
}

/// One cell of HAProxy's CSV statistics.
pub fn figure<'a>(table: &'a str, proxy: &str, name: &str, column: &str) -> Option<&'a str> {
    let mut rows = table.lines().map(|line| line.split(','));
    let place = rows.next()?.position(|title| title == column)?;
    let mut row = rows.find(|row| row.clone().take(2).eq([proxy, name]))?;
    row.nth(place)
}

/// Waits until `process` accepts connections on `port`. Panics if it exits first.
fn listens(machine: &Machine, mut process: Process, port: u16) -> Process {
    let (name, own) = (process.name.clone(), SocketAddr::new(machine.ip4(), port));
    wait::until(
        &format!("{name} to listen"),
        Duration::from_secs(10),
        || {
            assert!(process.ended().is_none(), "it ended: {}", process.tail());
            let connected = machine.connect(own, Duration::from_secs(1));
            connected.map(drop).map_err(|error| error.to_string())
        },
    );
    process
}
