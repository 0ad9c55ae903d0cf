//! Three mock servers, 192.0.2.11 to .13, which differ in the checks that they pass.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::JoinHandle;

use ha_tests::netns::Machine;
use ha_tests::scenario::SOON;
use ha_tests::{sys, wait};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

/// Serves clients, with or without a PROXY header.
pub const TRAFFIC: u16 = 9100;
/// Fails if it gets a PROXY header.
pub const PLAIN: u16 = 8080;
/// Fails without a PROXY header.
pub const PROXIED: u16 = 8081;
pub const TLS: u16 = 8443;
/// Is open only on the second server.
pub const RARE: u16 = 1433;
/// Greets, but the second server then refuses `HELO`.
pub const SMTP: u16 = 25;
/// Greets, on the third server with an error.
pub const MYSQL: u16 = 3306;

/// The servers' certificate for `mock.test`, and an unrelated one.
pub struct Identity {
    pub trusted: String,
    pub other: String,
    config: Arc<ServerConfig>,
}

impl Identity {
    pub fn create(machine: &Machine) -> Identity {
        let path = |name: &str| machine.dir().join(name).display().to_string();
        let dir = machine.dir().display();
        for command in [
            format!(
                "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other -keyout {dir}/key.pem -out {dir}/other.pem"
            ),
            format!(
                "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=mock.test -addext subjectAltName=DNS:mock.test -keyout {dir}/key.pem -out {dir}/trusted.pem"
            ),
            format!("x509 -in {dir}/trusted.pem -outform DER -out {dir}/certificate.der"),
            format!("pkcs8 -topk8 -nocrypt -in {dir}/key.pem -outform DER -out {dir}/key.der"),
        ] {
            let words: Vec<&str> = ["openssl"].into_iter().chain(command.split(' ')).collect();
            super::must(machine, &words);
        }
        let read = |name| std::fs::read(path(name)).expect("openssl wrote the file");
        let provider = ha_certificates::crypto_provider();
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("a TLS version")
            .with_no_client_auth()
            .with_single_cert(
                vec![read("certificate.der").into()],
                PrivatePkcs8KeyDer::from(read("key.der")).into(),
            );
        Identity {
            trusted: path("trusted.pem"),
            other: path("other.pem"),
            config: Arc::new(config.expect("a valid key")),
        }
    }
}

/// Stops the servers when it is dropped.
pub struct Servers<'a> {
    machine: &'a Machine,
    listeners: Vec<(SocketAddr, JoinHandle<()>)>,
    stopped: Arc<AtomicBool>,
}

impl<'a> Servers<'a> {
    pub fn start(machine: &'a Machine, identity: &Identity) -> Servers<'a> {
        let ports = [TRAFFIC, PLAIN, PROXIED, TLS, SMTP, MYSQL];
        let all = (11..=13).flat_map(|host| ports.map(|port| (host, port)));
        Servers::start_on(machine, identity, all.chain([(12, RARE)]))
    }

    /// Listens only on these hosts and ports.
    pub fn start_on(
        machine: &'a Machine,
        identity: &Identity,
        endpoints: impl IntoIterator<Item = (u8, u16)>,
    ) -> Servers<'a> {
        let (mut listeners, stopped) = (Vec::new(), Arc::new(AtomicBool::new(false)));
        for (host, port) in endpoints {
            let address = SocketAddr::from((Ipv4Addr::new(192, 0, 2, host), port));
            // A child that another test has just forked may still hold the previous listener.
            let listener = wait::until("the port to be free", SOON, || {
                let bound = sys::in_netns(machine.namespace(), || TcpListener::bind(address));
                bound
                    .expect("the namespace exists")
                    .map_err(|e| format!("{address}: {e}"))
            });
            let (config, stopped) = (identity.config.clone(), stopped.clone());
            let thread = std::thread::spawn(move || {
                for stream in listener
                    .incoming()
                    .take_while(|_| !stopped.load(SeqCst))
                    .flatten()
                {
                    let config = config.clone();
                    // Checks end their connections at any point.
                    std::thread::spawn(move || drop(serve(stream, host, port, config)));
                }
            });
            listeners.push((address, thread));
        }
        Servers {
            machine,
            listeners,
            stopped,
        }
    }
}

impl Drop for Servers<'_> {
    fn drop(&mut self) {
        self.stopped.store(true, SeqCst);
        for (address, thread) in self.listeners.drain(..) {
            // The port is free again once the thread has ended.
            if self.machine.connect(address, SOON).is_ok() {
                drop(thread.join());
            }
        }
    }
}

/// Reads a PROXY header if there is one, and returns its version.
fn proxy_header(stream: &mut TcpStream) -> io::Result<Option<&'static str>> {
    let mut start = [0; 16];
    let length = stream.peek(&mut start)?;
    if start[..length].starts_with(b"PROXY ") {
        while start[0] != b'\n' {
            stream.read_exact(&mut start[..1])?;
        }
        return Ok(Some("v1"));
    }
    if start[..length].starts_with(b"\r\n\r\n\0") {
        let rest = usize::from(u16::from_be_bytes([start[14], start[15]]));
        stream.read_exact(&mut vec![0; start.len() + rest])?;
        return Ok(Some("v2"));
    }
    Ok(None)
}

fn serve(mut stream: TcpStream, host: u8, port: u16, tls: Arc<ServerConfig>) -> io::Result<()> {
    stream.set_read_timeout(Some(SOON))?;
    match (port, host) {
        (MYSQL, 13) => return stream.write_all(b"\x0b\0\0\0\xff\x10\x04too many"),
        (MYSQL, _) => return stream.write_all(b"\x07\0\0\0\x0a8.0.1\0"),
        (SMTP, _) => stream.write_all(b"220 mock\r\n")?,
        _ => {}
    }
    let header = proxy_header(&mut stream)?;
    match (port, header) {
        (PLAIN, Some(_)) | (PROXIED, None) => Ok(()),
        (TLS, _) => {
            let connection = ServerConnection::new(tls).map_err(io::Error::other)?;
            let mut stream = StreamOwned::new(connection, stream);
            converse(&mut BufReader::new(&mut stream), host, header)?;
            stream.conn.send_close_notify();
            stream.flush()
        }
        _ => converse(&mut BufReader::new(stream), host, header),
    }
}

/// Answers LDAP, PostgreSQL, ImageNow, SMTP, Redis and HTTP, and closes on anything else.
fn converse<S: Read + Write>(
    stream: &mut BufReader<S>,
    host: u8,
    header: Option<&str>,
) -> io::Result<()> {
    let role = if host == 12 {
        "role:master"
    } else {
        "role:replica"
    };
    loop {
        if stream.fill_buf()?.starts_with(b"000000011SERVER_PING") {
            let result = if host == 13 { "FAILURE" } else { "SUCCESS" };
            return stream
                .get_mut()
                .write_all(format!("000000009{result}").as_bytes());
        }
        match stream.fill_buf()?.first() {
            Some(0) if host == 12 => return stream.get_mut().write_all(b"E\0\0\0\x0bSERROR\0"),
            Some(0) => return stream.get_mut().write_all(b"R\0\0\0\x08\0\0\0\0"),
            Some(0x30) => {
                let code = if host == 11 { 49 } else { 0 };
                return stream
                    .get_mut()
                    .write_all(&[0x30, 12, 2, 1, 1, 0x61, 7, 10, 1, code, 4, 0, 4, 0]);
            }
            Some(byte) if byte.is_ascii_graphic() => {}
            _ => return Ok(()),
        }
        let mut line = String::new();
        stream.read_line(&mut line)?;
        let reply = match line.trim() {
            "*1" | "$4" => continue,
            "PING" if host != 13 => "+PONG\r\n".to_owned(),
            "HELO a" if host == 12 => return stream.get_mut().write_all(b"421 back in 200 s\r\n"),
            "HELO a" => "250 mock\r\n".to_owned(),
            "INFO" => format!("{}{role}\n", "# padding\n".repeat(500)),
            request if request.contains(" HTTP/1.") => {
                let headers = stream
                    .by_ref()
                    .lines()
                    .map_while(Result::ok)
                    .take_while(|l| !l.is_empty());
                let headers: Vec<String> = headers.map(|line| line.to_ascii_lowercase()).collect();
                let has_host = headers.contains(&format!("host: 192.0.2.{host}:{PLAIN}"));
                let mut forwarded: Vec<String> = headers
                    .into_iter()
                    .filter(|l| l.starts_with("x-forwarded-for:"))
                    .collect();
                // HAProxy adds the client twice for a rule beside `option forwardfor`.
                forwarded.dedup();
                let forwarded = forwarded.join(" ");
                let (status, body) = match request.split(' ').collect::<Vec<_>>()[..2] {
                    [_, "/who"] => (200, format!("server {host} {header:?} {forwarded}")),
                    [_, "/primary"] if host != 11 => (503, role.to_owned()),
                    [_, "/host"] if !has_host || !request.ends_with("1.1") => {
                        (400, role.to_owned())
                    }
                    [_, path] if path.starts_with("/api/health/") && host == 13 => {
                        (503, role.to_owned())
                    }
                    [_, "/private"] => (401, role.to_owned()),
                    ["OPTIONS", _] if host == 13 => (405, role.to_owned()),
                    _ => (200, role.to_owned()),
                };
                let length = body.len();
                let response = format!(
                    "HTTP/1.1 {status} X\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
                );
                return stream.get_mut().write_all(response.as_bytes());
            }
            _ => return Ok(()),
        };
        stream.get_mut().write_all(reply.as_bytes())?;
    }
}
