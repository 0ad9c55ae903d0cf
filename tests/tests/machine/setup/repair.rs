//! An agent repairs a service of real systemd, and leaves one that somebody has stopped.

use std::thread::sleep;
use std::time::{Duration, Instant};

use ha_tests::{require_root, wait};

use super::{BOUND, Node, boot_all};

const CLUSTER: &str = r#"
virtual_ip = [{ name = "print", address = "10.79.0.100/24" }]
frontend = [{ name = "auth", virtual_ip = "print", listeners = [5022], backend = "app" }]
[[backend]]
name = "app"
persistence = {}
check = { tcp = 5022, inter = "1s" }
server = [{ name = "server", label = "paragon" }]
"#;

/// It hangs after SIGUSR1. Like many programs, it exits with an error when it is stopped.
const SERVICE: &str = r#"
cat > /opt/terminal-server.py <<'END'
import os, signal, socketserver, time
hangs = []
signal.signal(signal.SIGUSR1, lambda *_: hangs.append(1))
signal.signal(signal.SIGTERM, lambda *_: os._exit(1))
class Handler(socketserver.BaseRequestHandler):
    def handle(self):
        while self.request.recv(100):
            while hangs:
                time.sleep(60)
            self.request.sendall(b"ok")
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer(("", 5022), Handler).serve_forever()
END
printf '[Service]\nExecStart=/usr/bin/python3 /opt/terminal-server.py\n' > /etc/systemd/system/terminal-server.service
systemctl disable --now spoc.socket spoc
rm /etc/systemd/system/spoc.*
systemctl daemon-reload
systemctl start terminal-server
"#;

/// Six devices poll the VIP, or one sends a request directly to a server and waits.
const CLIENTS: &str = r#"
cat > /opt/devices.py <<'END'
import socket, sys, threading, time
def poll(host):
    while True:
        try:
            with socket.create_connection(("10.79.0.100", 5022), 3, (f"10.79.0.{host}", 0)) as s:
                s.sendall(b"card")
                s.recv(2)
        except OSError:
            pass
        time.sleep(2)
if sys.argv[1:]:
    job = socket.create_connection((sys.argv[1], 5022))
    job.sendall(b"a job")
    time.sleep(600)
for host in range(201, 207):
    threading.Thread(target=poll, args=(host,)).start()
END
for host in $(seq 201 206); do ip address add 10.79.0.$host/24 dev eth0; done
systemd-run python3 /opt/devices.py
"#;

impl Node {
    fn service_pid(&self) -> String {
        self.must("systemctl show --value --property=MainPID terminal-server")
    }

    fn signal_service(&self, signal: &str) {
        self.must(&format!("systemctl kill --signal={signal} terminal-server"));
    }

    fn wait_for_output(&self, command: &str, expected: &str) {
        let began = Instant::now();
        wait::until(expected, BOUND, || {
            let found = self.shell(command).text();
            found.contains(expected).then_some(()).ok_or(found)
        });
        println!("{expected}: {:.1?}", began.elapsed());
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_crashed_and_a_hung_service_return_and_a_stopped_one_does_not() {
    require_root!("python3");
    let dir = tempfile::tempdir().expect("a directory");
    let Some((nodes, _switch)) = boot_all(&dir, 3) else {
        return;
    };
    let (first, second, pc) = (&nodes[0], &nodes[1], &nodes[2]);
    std::fs::write(first.0.path("/opt/download/cluster.toml"), CLUSTER).expect("a file");
    first.must(SERVICE);
    second.must(SERVICE);
    first.must("ha-agent setup --cluster /opt/download/cluster.toml --labels paragon --yes");
    second.must(&format!("{} --labels paragon --yes", first.invite().1));
    for result in ["done", "unchanged"] {
        assert_eq!(
            second.json("ha-agent setup --update --yes")["result"],
            result
        );
    }
    let (events, status) = ("ha-cli events", "ha-cli status --output json");
    let await_servers = || {
        wait::until("both servers", BOUND, || {
            let servers = first.status()?["servers"].take();
            let is_up = |at: usize| servers[at]["status"] == "UP";
            (is_up(0) && is_up(1))
                .then_some(())
                .ok_or(servers.to_string())
        })
    };
    await_servers();

    second.must("systemctl stop terminal-server; systemctl is-failed terminal-server");
    sleep(Duration::from_secs(8));
    assert_eq!(second.service_pid(), "0\n");
    second.must("systemctl start terminal-server");
    await_servers();

    second.signal_service("KILL");
    first.wait_for_output(
        events,
        "terminal-server on node-2 has crashed. The agent has started it, and it runs again",
    );
    await_servers();

    pc.must(CLIENTS);
    sleep(Duration::from_secs(8));
    let hung = second.service_pid();
    second.signal_service("USR1");
    pc.must("systemd-run --unit direct python3 /opt/devices.py 10.79.0.2");
    first.wait_for_output(status, "server-hung");
    sleep(Duration::from_secs(20));
    assert_eq!(second.service_pid(), hung, "a direct job is open");
    pc.must("systemctl stop direct");
    // The next trial must show that the service still hangs.
    sleep(Duration::from_secs(20));
    first.wait_for_output(
        events,
        "has stopped answering. The agent has restarted it, and it runs again",
    );
    assert_ne!(second.service_pid(), hung);
    await_servers();

    second.signal_service("KILL");
    first.wait_for_output(status, "The agent has given up");
    assert_eq!(second.service_pid(), "0\n");
    assert_eq!(first.must(events).matches("The agent has").count(), 3);
}
