//! A minimal intercepted service, and clients that use it.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use ha_vip_kernel::Intercept;

use crate::net::{Net, ip};
use crate::tools::{ms, sleep, transparent_listener, wait_for};

pub const PORT: u16 = 9100;
const PROXY_PORT: u16 = 15000;

/// Sends TCP and UDP port [`PORT`] of each address to the proxy.
pub fn intercepts(addresses: &[&str]) -> Vec<Intercept> {
    let intercept = |address: &&str| Intercept {
        address: ip(address),
        ports: vec![PORT..=PORT],
        udp_ports: vec![PORT..=PORT],
        to_port: PROXY_PORT,
        local: Default::default(),
    };
    addresses.iter().map(intercept).collect()
}

/// Starts an echo server in place of the proxy, for IPv4 and IPv6.
pub fn start_echo(net: &Net, node: &str) {
    for ipv4 in [true, false] {
        let listener = net.within(node, move || transparent_listener(ipv4, PROXY_PORT));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                std::thread::spawn(move || io::copy(&mut &stream, &mut &stream));
            }
        });
    }
}

pub fn connect(net: &Net, node: &str, address: &str, port: u16) -> io::Result<TcpStream> {
    let to = SocketAddr::new(ip(address), port);
    let stream = net.within(node, move || TcpStream::connect_timeout(&to, ms(3000)))?;
    stream.set_read_timeout(Some(ms(10_000)))?;
    Ok(stream)
}

/// Sends several packets of data and checks the echo.
pub fn echo(mut stream: &TcpStream) -> io::Result<()> {
    let sent: Vec<u8> = (0..=u8::MAX).cycle().take(20_000).collect();
    let mut received = vec![0; sent.len()];
    stream.write_all(&sent)?;
    stream.read_exact(&mut received)?;
    assert!(received == sent, "the echo differs");
    Ok(())
}

/// Waits until a client on `node` is served at `address`.
pub fn wait_served(net: &Net, node: &str, address: &str) {
    wait_for(&format!("{address} serves {node}"), ms(10_000), || {
        sleep(20);
        connect(net, node, address, PORT).is_ok_and(|stream| echo(&stream).is_ok())
    });
}
