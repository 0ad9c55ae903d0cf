//! The proxy gets the virtual IP's ports; the node's applications keep theirs.

use std::io::ErrorKind::ConnectionRefused;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::sync::mpsc::{Receiver, channel};

use ha_vip_kernel::FenceMode;

use crate::net::{Net, V4, V6, ip};
use crate::probes::{Ask, Prober};
use crate::tools::{LEASE, Owner, ms, sleep, tcp_intercept, transparent_listener};

/// Sends `name` to each client and reports the address that the client connected to.
fn serve(listener: TcpListener, name: &'static str) -> Receiver<String> {
    let (sender, asked) = channel();
    std::thread::spawn(move || {
        while let Ok((mut stream, _)) = listener.accept() {
            let local = stream.local_addr().expect("local address").to_string();
            let _ = stream.write_all(name.as_bytes());
            if sender.send(local).is_err() {
                return;
            }
        }
    });
    asked
}

fn ask(net: &Net, from: &str, address: &str, port: u16) -> Result<String, std::io::ErrorKind> {
    let at = std::net::SocketAddr::new(ip(address), port);
    net.within(from, move || {
        let mut stream = TcpStream::connect_timeout(&at, ms(1000)).map_err(|e| e.kind())?;
        stream
            .set_read_timeout(Some(ms(1000)))
            .map_err(|e| e.kind())?;
        let mut words = String::new();
        stream.read_to_string(&mut words).map_err(|e| e.kind())?;
        Ok(words)
    })
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn ports_of_the_virtual_ip_reach_the_proxy_and_no_others_do() {
    for (address, node, any) in [(V4, "10.77.0.1", "0.0.0.0"), (V6, "fd77::1", "::")] {
        let Some(net) = Net::new() else { return };
        let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
        let (proxy, application) = net.within("a", move || {
            let bind = |port| TcpListener::bind((any, port)).expect("bound");
            let application = [5022, 5017, 22, 80].map(|port| serve(bind(port), "application"));
            let listener = transparent_listener(any == "0.0.0.0", 15000);
            (serve(listener, "proxy"), application)
        });
        let intercept = tcp_intercept(address, &[5012..=5012, 5014..=5019, 5022..=5022]);
        owner.configure(&[address], vec![intercept]);
        owner.renew(true);
        Prober::start(&net, "c", Ask::Icmp, address).wait_answer();
        for port in [5012, 5014, 5017, 5019, 5022] {
            let reply = ask(&net, "c", address, port);
            assert_eq!(reply.as_deref(), Ok("proxy"), "{address} {port}");
            let asked = proxy.recv_timeout(ms(1000)).expect("asked");
            assert_eq!(
                asked,
                std::net::SocketAddr::new(ip(address), port).to_string()
            );
        }
        for port in [5022, 5017, 22, 80] {
            let reply = ask(&net, "c", node, port);
            assert_eq!(reply.as_deref(), Ok("application"), "{node} {port}");
        }
        for port in [22, 80, 5013, 15000] {
            let outcome = ask(&net, "c", address, port);
            assert_eq!(outcome, Err(ConnectionRefused), "{address} {port}");
        }
        // From the VIP owner itself, over loopback.
        let reply = ask(&net, "a", address, 5022);
        assert_eq!(reply.as_deref(), Ok("proxy"), "local client");
        assert_eq!(ask(&net, "a", address, 22), Err(ConnectionRefused));
        udp_is_refused(&net, address, any);
        // Without the proxy's listener, the connection is refused and never reaches the
        // application.
        drop(proxy);
        let _ = ask(&net, "c", address, 5022);
        sleep(50);
        let outcome = ask(&net, "c", address, 5022);
        assert_eq!(outcome, Err(ConnectionRefused), "without a proxy");
        // After the release, local applications do not answer for the VIP either.
        owner.release();
        let outcome = ask(&net, "a", address, 22);
        assert!(outcome.is_err(), "local and not held: {outcome:?}");
        drop(application);
    }
}

fn udp_is_refused(net: &Net, address: &'static str, any: &'static str) {
    let application = net.within("a", move || UdpSocket::bind((any, 5353)).expect("bound"));
    application
        .set_read_timeout(Some(ms(100)))
        .expect("timeout");
    let answer = net.within("c", move || {
        let socket = UdpSocket::bind((any, 0)).expect("bound");
        socket.connect((address, 5353)).expect("connected");
        socket.set_read_timeout(Some(ms(500))).expect("timeout");
        socket.send(b"x").expect("sent");
        socket.recv(&mut [0; 8]).map_err(|e| e.kind())
    });
    assert_eq!(answer, Err(ConnectionRefused), "udp to {address}");
    assert!(
        application.recv(&mut [0; 8]).is_err(),
        "the application received nothing"
    );
}
