//! A job arrives whole or ends in an error. Most tests use one agent on loopback.

mod differential;

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread::sleep;
use std::time::Duration;

use ha_test_support::loopback::free_address;
use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Plan, Timing};
use ha_tests::delivery::{
    BOUND, accept, connect, is_acknowledged, listen_like_a_printer, with_timeouts,
};
use ha_tests::site::Site;
use ha_tests::system::System;
use ha_tests::{require_root, wait};

/// More than a receiver's buffer holds, and less than the agent's send queue holds on loopback.
const JOB: usize = 300_000;
const WHOLE: (usize, Option<ErrorKind>) = (JOB, None);
const RESET: Option<ErrorKind> = Some(ErrorKind::ConnectionReset);
const HTTP: &str = "mode = 'http'\nhttp_request_timeout = '1s'";

struct Proxied {
    site: Site,
    front: SocketAddr,
    server: TcpListener,
}

impl Proxied {
    /// The arguments are additional lines for the frontend and the backend.
    fn start(frontend: &str, backend: &str) -> Proxied {
        let site = Site::start();
        let server = listen_like_a_printer(("127.0.0.1", 0));
        let front = free_address(site.front.ip());
        let file = site.data().with_file_name("cluster.toml");
        let text = format!(
            "{}[[frontend]]\nname = 'jobs'\nvirtual_ip = 'v'\nlisteners = [{}]\n\
             backend = 'jobs'\n{frontend}\n[[backend]]\nname = 'jobs'\n{backend}\n\
             [[backend.server]]\nname = 'printer'\naddress = '127.0.0.1'\nport = {}\n",
            std::fs::read_to_string(&file).unwrap(),
            front.port(),
            server.local_addr().unwrap().port(),
        );
        std::fs::write(&file, text).unwrap();
        site.cli(&["apply", file.to_str().unwrap(), "--yes"])
            .ok()
            .unwrap();
        Proxied {
            site,
            front,
            server,
        }
    }

    fn accept(&self) -> TcpStream {
        accept(&self.server)
    }

    /// The client's and the server's end of a new TCP session.
    fn session(&self) -> (TcpStream, TcpStream) {
        (connect(self.front), self.accept())
    }

    /// Both ends of an HTTP session, after the head of a response that only an EOF delimits.
    fn http_download(&self) -> (TcpStream, TcpStream) {
        let mut client = connect(self.front);
        client
            .write_all(b"GET / HTTP/1.0\r\nHost: printer\r\n\r\n")
            .unwrap();
        let mut server = self.accept();
        skip_head(&mut server);
        server.write_all(b"HTTP/1.0 200 OK\r\n\r\n").unwrap();
        skip_head(&mut client);
        (client, server)
    }

    fn lists_a_session(&self) -> bool {
        self.site
            .cli(&["sessions"])
            .ok()
            .unwrap()
            .contains("\"jobs\"")
    }

    fn wait_for_no_session(&self) {
        wait::until("the session to end", BOUND, || {
            (!self.lists_a_session())
                .then_some(())
                .ok_or_else(|| "it is listed".to_owned())
        });
    }
}

fn skip_head(stream: &mut TcpStream) {
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte).unwrap();
        head.extend(byte);
    }
}

/// Sends a job, half-closes, and gives the agent time to queue the job for the receiver.
fn send_job(mut stream: &TcpStream) {
    stream.write_all(&vec![7; JOB]).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    wait::until("the agent to acknowledge the job", BOUND, || {
        is_acknowledged(stream)
            .then_some(())
            .ok_or_else(String::new)
    });
    sleep(Duration::from_millis(500));
}

/// Reads to the end. Returns the number of bytes, and the error unless the end was an EOF.
fn receive(stream: &TcpStream) -> (usize, Option<ErrorKind>) {
    receive_slowly(stream, Duration::ZERO)
}

fn receive_slowly(mut stream: &TcpStream, pause: Duration) -> (usize, Option<ErrorKind>) {
    let (mut total, mut buffer) = (0, [0; 10_000]);
    loop {
        match stream.read(&mut buffer) {
            Ok(0) => return (total, None),
            Ok(n) => total += n,
            Err(e) => return (total, Some(e.kind())),
        }
        sleep(pause);
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_killed_agent_resets_both_sides() {
    for signal in [libc::SIGKILL, libc::SIGABRT] {
        let proxied = Proxied::start("", "");
        let (mut client, mut server) = proxied.session();
        client.write_all(b"page 1").unwrap();
        server.read_exact(&mut [0; 6]).unwrap();
        proxied.site.agent.signal(signal);
        assert_eq!([receive(&client), receive(&server)], [(0, RESET); 2]);
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_killed_agent_resets_both_sides_in_http_mode() {
    let mut proxied = Proxied::start(HTTP, "");
    let (client, server) = proxied.http_download();
    proxied.site.agent.kill();
    assert_eq!([receive(&client), receive(&server)], [(0, RESET); 2]);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_completely_queued_job_outlives_the_agent() {
    for signal in [libc::SIGKILL, libc::SIGTERM] {
        let mut proxied = Proxied::start("", "");
        let (client, server) = proxied.session();
        send_job(&client);
        drop(client);
        let agent = &mut proxied.site.agent;
        wait::until("the agent to exit", BOUND, || {
            // The only node would wait for this job, and a further signal ends that wait.
            agent.signal(signal);
            agent.ended().ok_or_else(String::new)
        });
        assert_eq!(receive(&server), WHOLE, "signal {signal}");
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_half_close_timeout_starts_after_delivery() {
    let proxied = Proxied::start("", "server_fin_timeout = '1s'");
    let (client, server) = proxied.session();
    send_job(&client);
    sleep(Duration::from_secs(2));
    assert_eq!(receive(&server), WHOLE);
    assert_eq!(receive(&client), (0, RESET), "the server never closed");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_draining_send_queue_is_not_idle() {
    const SIZE: usize = 1_500_000;
    for mode in ["", HTTP] {
        let frontend = format!("client_timeout = '2s'\n{mode}");
        let proxied = Proxied::start(&frontend, "server_timeout = '2s'");
        let mut client = connect(proxied.front);
        let head = format!("PUT / HTTP/1.1\r\nHost: printer\r\nContent-Length: {SIZE}\r\n\r\n");
        client.write_all(head.as_bytes()).unwrap();
        let sender = std::thread::spawn(move || client.write_all(&vec![7; SIZE]).map(|()| client));
        let mut server = proxied.accept();
        skip_head(&mut server);
        // Once everything has arrived, the session is idle and times out.
        let received = receive_slowly(&server, Duration::from_millis(30));
        assert_eq!(received, (SIZE, RESET), "{mode}");
        sender.join().unwrap().unwrap();
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_stalled_send_queue_outlasts_the_server_timeout() {
    let proxied = Proxied::start("", "server_timeout = '2s'");
    let (client, server) = proxied.session();
    send_job(&client);
    server.shutdown(Shutdown::Write).unwrap();
    sleep(Duration::from_secs(5));
    assert!(proxied.lists_a_session());
    assert_eq!(receive(&server), WHOLE);
    assert_eq!(receive(&client), (0, None));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_drain_waits_for_the_send_queue() {
    let proxied = Proxied::start("", "");
    let (client, server) = proxied.session();
    server.shutdown(Shutdown::Write).unwrap();
    send_job(&client);
    let drain = ["drain", "jobs/printer", "--then", "maintenance", "--force"];
    proxied.site.cli(&drain).ok().unwrap();
    let status = || proxied.site.cli(&["status", "--wide"]).text();
    sleep(Duration::from_secs(3));
    assert!(!status().contains("MAINT"), "the drain ended early");
    assert_eq!(receive(&server), WHOLE);
    wait::until("the drain to end", BOUND, || {
        status().contains("MAINT").then_some(()).ok_or_else(status)
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_queued_download_keeps_its_session() {
    for mode in ["", HTTP] {
        let proxied = Proxied::start(mode, "");
        let (client, server) = if mode == HTTP {
            proxied.http_download()
        } else {
            proxied.session()
        };
        client.shutdown(Shutdown::Write).unwrap();
        send_job(&server);
        sleep(Duration::from_secs(1));
        assert!(proxied.lists_a_session(), "{mode}");
        assert_eq!(receive(&client), WHOLE, "{mode}");
        proxied.wait_for_no_session();
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_client_is_reset_when_the_server_closes_on_a_queued_job() {
    let proxied = Proxied::start("", "");
    let (client, server) = proxied.session();
    send_job(&client);
    server.shutdown(Shutdown::Write).unwrap();
    drop(server);
    assert_eq!(receive(&client), (0, RESET));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn status_messages_to_a_departed_client_do_not_cut_its_job() {
    let proxied = Proxied::start("", "");
    let (client, mut server) = proxied.session();
    send_job(&client);
    drop(client);
    for _ in 0..10 {
        server.write_all(b"@PJL USTATUS DEVICE\r\n").unwrap();
        sleep(Duration::from_millis(300));
    }
    assert_eq!(receive(&server), WHOLE);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_server_that_only_writes_is_reset_after_its_client_has_left() {
    let proxied = Proxied::start("", "");
    let (client, mut server) = proxied.session();
    send_job(&client);
    drop(client);
    let error = (0..10_000).find_map(|_| server.write_all(&[0; 10_000]).err());
    assert!(matches!(
        error.unwrap().kind(),
        ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
    ));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn resets_pass_the_fence_when_the_only_node_stops() {
    require_root!();
    for signal in [libc::SIGTERM, libc::SIGKILL] {
        // The fence drops the resets once the lease has expired, and a busy machine can need longer
        // than the default lease to end a killed process.
        let mut plan = Plan::beside_others();
        plan.config.timing = Timing::Wan;
        let mut cluster = Cluster::machines_only(plan);
        cluster.start_server(1);
        cluster.init(1);
        let (machine, vip) = (cluster.topology().client(1), cluster.address());
        wait::until("a client to be served", BOUND, || {
            Session::open(machine, vip, Duration::from_secs(1)).map_err(|e| e.to_string())
        });
        let clients = [(); 50].map(|()| {
            let mut client = with_timeouts(machine.connect(vip, BOUND).unwrap());
            client.read_exact(&mut [0]).unwrap();
            client
        });
        cluster.agent(1).signal(signal);
        for client in &clients {
            assert_eq!(receive(client).1, RESET, "signal {signal}");
        }
    }
}
