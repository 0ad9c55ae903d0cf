//! Runs an agent and HAProxy side by side, with equivalent configurations and the same servers.

mod cases;
mod servers;
mod services;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::mpsc::Receiver;

use ha_tests::cluster::agent_program;
use ha_tests::netns::Machine;
use ha_tests::process::Process;
use ha_tests::scenario::SOON;
use ha_tests::servers::figure;
use ha_tests::{sys, wait};

pub use cases::{CASES, Case, ask};
pub use servers::Servers;
use services::SERVICES;

/// The ports of a working server, a closed port, a server that never accepts, and a stoppable one.
const SERVER: u16 = 9001;
const NOBODY: u16 = 9002;
const DARK: u16 = 9003;
const WEAK: u16 = 9004;
const FRONT: u16 = 9100;
const WEB: u16 = 8404;
/// HAProxy's frontend for the statistics.
pub const THEIR_WEB: &str = "web-of-theirs";
/// The session limit of both proxies.
const SESSIONS_MAX: u32 = 2000;

pub struct Proxy {
    address: &'static str,
    socket: PathBuf,
    pub web: SocketAddr,
    pub lines: UdpSocket,
    process: Process,
}

pub struct Way<'a> {
    pub machine: &'a Machine,
    pub proxy: &'a Proxy,
    pub service: &'static str,
    pub asked: &'a Receiver<String>,
}

pub struct Client(TcpStream);

impl Client {
    fn say(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).expect("it is taken");
    }

    fn hear(&mut self, text: &str) {
        let mut heard = vec![0; text.len()];
        self.0.read_exact(&mut heard).expect("something to read");
        assert_eq!(String::from_utf8_lossy(&heard), text);
    }

    fn hear_all(mut self) -> String {
        let mut heard = Vec::new();
        let ended = self.0.read_to_end(&mut heard);
        let late = ended.is_err_and(|e| e.kind() == std::io::ErrorKind::WouldBlock);
        assert!(!late, "no end: {:?}", String::from_utf8_lossy(&heard));
        String::from_utf8_lossy(&heard).into_owned()
    }

    fn hear_ok(&mut self) {
        let mut heard = Vec::new();
        while !heard.ends_with(b"\r\n\r\nok") {
            let mut byte = [0];
            self.0.read_exact(&mut byte).expect("an answer");
            heard.push(byte[0]);
        }
    }

    fn reset(self) {
        sys::reset(self.0).expect("a connection");
    }
}

impl Proxy {
    pub fn socket_command(&self, command: &str) -> String {
        let mut stream = UnixStream::connect(&self.socket).expect("the runtime socket");
        writeln!(stream, "{command}").expect("it listens");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("it answers");
        text
    }

    pub fn page(&self, machine: &Machine, target: &str) -> String {
        let url = format!("http://{}{target}", self.web);
        let output = machine.run(&["curl", "-sSf", &url], SOON).ok();
        output.unwrap_or_else(|why| panic!("{url}: {why}"))
    }

    pub fn figure(&self, proxy: &str, name: &str, column: &str) -> String {
        let table = self.socket_command("show stat");
        let found = figure(&table, proxy, name, column);
        found.unwrap_or("no row").to_owned()
    }

    pub fn until(&self, proxy: &str, name: &str, column: &str, wanted: &str) {
        let what = format!(
            "{column} of {proxy}/{name} to be {wanted} at {}",
            self.address
        );
        wait::until(&what, SOON, || {
            let found = self.figure(proxy, name, column);
            if found == wanted { Ok(()) } else { Err(found) }
        });
    }
}

impl Way<'_> {
    fn open(&self) -> Client {
        self.connect().expect("a frontend")
    }

    fn connect(&self) -> std::io::Result<Client> {
        let place = SERVICES.iter().position(|s| s.name == self.service);
        let port = FRONT + place.expect("a service of that name") as u16;
        let to = SocketAddr::new(self.proxy.address.parse().expect("an address"), port);
        let stream = self.machine.connect(to, SOON)?;
        stream.set_read_timeout(Some(SOON))?;
        Ok(Client(stream))
    }

    fn reaches(&self, word: &str) {
        while self.asked.recv_timeout(SOON).expect("the server is asked") != word {}
    }

    /// Waits until a statistics column of the service's backend has this value.
    fn until(&self, column: &str, wanted: u32) {
        self.proxy
            .until(self.service, "BACKEND", column, &wanted.to_string());
    }
}

fn listener(machine: &Machine, address: &str) -> UdpSocket {
    let bound = sys::in_netns(machine.namespace(), || UdpSocket::bind((address, 514)));
    let socket = bound.expect("a namespace").expect("a free port");
    socket.set_read_timeout(Some(SOON)).expect("a timeout");
    socket
}

fn ours(machine: &Machine) -> Proxy {
    let dir = machine.dir();
    let socket = dir.join("ours.sock");
    let agent = format!(
        "name = \"node-1\"\ndata_dir = {:?}\nlisten = \"127.0.0.1:7400\"\ninterface = \"lo\"\nvip = \"bind\"\n\
         log = {{ syslog = \"udp/127.0.0.100:514\" }}\nruntime_socket = {{ path = {socket:?}, level = \"admin\" }}\n\
         sessions_max = {SESSIONS_MAX}\nweb = {{ listen = \"127.0.0.1:{WEB}\", plain = [\"127.0.0.0/8\"] }}\n",
        dir.join("data")
    );
    let cluster = "[[virtual_ip]]\nname = \"v\"\naddress = \"127.0.0.100/8\"\n".to_owned();
    let all = SERVICES.iter().zip(FRONT..).map(|(s, port)| s.ours(port));
    let (agent_file, cluster_file) = (dir.join("agent.toml"), dir.join("cluster.toml"));
    std::fs::write(&agent_file, agent).expect("agent.toml");
    std::fs::write(&cluster_file, cluster + &all.collect::<String>()).expect("cluster.toml");
    let program = agent_program();
    let (agent, cluster) = (agent_file.to_string_lossy(), cluster_file.to_string_lossy());
    let words = [&program, "init", "--config", &agent, "--cluster", &cluster];
    let done = machine.run(&words, SOON).ok();
    done.unwrap_or_else(|why| panic!("ha-agent init: {why}"));
    Proxy {
        address: "127.0.0.100",
        web: ([127, 0, 0, 1], WEB).into(),
        socket,
        lines: listener(machine, "127.0.0.100"),
        process: machine.spawn("ours", &program, &["run", "--config", &agent]),
    }
}

fn theirs(machine: &Machine) -> Proxy {
    let (file, socket) = (
        machine.dir().join("haproxy.cfg"),
        machine.dir().join("theirs.sock"),
    );
    let head = format!(
        "global\n  log 127.0.0.101:514 local0\n  stats socket {} level admin\n  maxconn {SESSIONS_MAX}\n  nbthread 1\ndefaults\n  log global\n\
         frontend {THEIR_WEB}\n  bind 127.0.0.101:{WEB}\n  mode http\n  timeout client 5s\n  stats enable\n  stats uri /stats\n  stats show-legends\n  \
         http-request use-service prometheus-exporter if {{ path /metrics }}\n",
        socket.display()
    );
    let all = SERVICES
        .iter()
        .zip(FRONT..)
        .map(|(s, port)| s.theirs("127.0.0.101", port));
    std::fs::write(&file, head + &all.collect::<String>()).expect("haproxy.cfg");
    Proxy {
        address: "127.0.0.101",
        web: ([127, 0, 0, 101], WEB).into(),
        socket,
        lines: listener(machine, "127.0.0.101"),
        process: machine.spawn("theirs", "haproxy", &["-db", "-f", &file.to_string_lossy()]),
    }
}

/// Starts both, HAProxy first, and waits until they forward.
pub fn start(machine: &Machine) -> [Proxy; 2] {
    // Build first, so that both start at about the same time.
    agent_program();
    let mut both = [theirs(machine), ours(machine)];
    for proxy in &mut both {
        let to = SocketAddr::new(proxy.address.parse().expect("an address"), FRONT);
        wait::until("it to forward", SOON, || {
            assert!(proxy.process.ended().is_none(), "{}", proxy.process.tail());
            let stream = machine.connect(to, SOON).map_err(|e| e.to_string())?;
            let mut client = Client(stream);
            client.say("last\n");
            let heard = client.hear_all();
            if heard == "ok" { Ok(()) } else { Err(heard) }
        });
    }
    both
}
