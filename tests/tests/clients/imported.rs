//! An imported `haproxy.cfg` distributes clients as HAProxy does. PROXY headers simulate clients.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use ha_test_support::loopback::own_address;
use ha_tests::cluster::cli_program;
use ha_tests::process::{Process, run};
use ha_tests::site::Site;
use ha_tests::{require_root, wait};

const SOON: Duration = Duration::from_secs(20);
const CLIENTS: u8 = 200;
const CONNECTIONS: usize = 600;
const NAMES: [&str; 3] = ["one", "two", "six"];

struct Named {
    at: SocketAddr,
    stopped: Arc<AtomicBool>,
}

impl Named {
    fn start(name: &'static str) -> Named {
        let listener = TcpListener::bind((own_address(), 0)).expect("a server");
        let at = listener.local_addr().expect("its address");
        let stopped = Arc::new(AtomicBool::new(false));
        let over = stopped.clone();
        std::thread::spawn(move || {
            for mut client in listener.incoming().flatten() {
                if over.load(SeqCst) {
                    return;
                }
                // Health checks disconnect without reading.
                let _ = client.write_all(name.as_bytes());
            }
        });
        Named { at, stopped }
    }

    fn stop(&self) {
        self.stopped.store(true, SeqCst);
        wait::until("the server to be gone", SOON, || {
            match TcpStream::connect(self.at) {
                Ok(_) => Err("it still answers".to_owned()),
                Err(_) => Ok(()),
            }
        });
    }
}

fn ask(to: SocketAddr, client: u8) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&to, SOON)?;
    stream.set_read_timeout(Some(SOON))?;
    stream.write_all(
        format!(
            "PROXY TCP4 10.1.0.{client} {} 4000 {}\r\n",
            to.ip(),
            to.port()
        )
        .as_bytes(),
    )?;
    let mut name = [0; 3];
    stream.read_exact(&mut name)?;
    Ok(String::from_utf8_lossy(&name).into_owned())
}

fn homes(of: SocketAddr) -> Result<BTreeMap<u8, String>, String> {
    let each = (1..=CLIENTS).map(|client| Ok((client, ask(of, client)?)));
    each.collect::<io::Result<_>>().map_err(|e| e.to_string())
}

fn shares(of: SocketAddr) -> BTreeMap<String, usize> {
    let mut found = BTreeMap::new();
    for _ in 0..CONNECTIONS {
        *found.entry(ask(of, 1).expect("an answer")).or_default() += 1;
    }
    found
}

fn free_port() -> u16 {
    let free = TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr());
    free.expect("a free port").port()
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn imported_balancing_matches_haproxy_and_moves_only_a_failed_servers_clients() {
    require_root!("haproxy");
    let servers = NAMES.map(Named::start);
    let (by_turn, by_address) = (free_port(), free_port());
    let lines = |weights: [u8; 3]| -> String {
        let each = NAMES.iter().zip(&servers).zip(weights);
        each.map(|((name, server), weight)| {
            format!(" server {name} {} check weight {weight}\n", server.at)
        })
        .collect()
    };
    let text = format!(
        "defaults\n mode tcp\n timeout connect 2s\n timeout client 1m\n timeout server 1m\n option redispatch\n \
         default-server inter 100ms fall 2 rise 1\n\
         listen turns\n bind \"${{AT}}:{by_turn}\" accept-proxy\n balance roundrobin\n{}\
         listen homes\n bind \"${{AT}}:{by_address}\" accept-proxy\n balance source\n hash-type consistent\n{}",
        lines([1, 2, 3]),
        lines([1, 1, 1])
    );
    let dir = tempfile::tempdir().expect("a directory");
    let (file, cluster) = (
        dir.path().join("haproxy.cfg"),
        dir.path().join("cluster.toml"),
    );
    std::fs::write(&file, text).expect("haproxy.cfg");
    let theirs = own_address();
    let mut haproxy = Command::new("haproxy");
    haproxy
        .arg("-db")
        .arg("-f")
        .arg(&file)
        .env("AT", theirs.to_string());
    let haproxy = Process::start("haproxy", haproxy, &dir.path().join("haproxy.log"));

    let site = Site::start();
    site.holds();
    let ours = site.front.ip();
    // The reason for refusing servers on loopback does not apply to a single machine.
    let mut import = Command::new(cli_program());
    import.args([
        "import",
        "--partial",
        "--virtual-ip",
        &format!("v={ours}/8"),
        "--haproxy",
    ]);
    import.arg(&file).env("AT", "*");
    let imported = run(import, b"", SOON).ok().expect("cluster.toml");
    std::fs::write(&cluster, imported).expect("cluster.toml");
    let applied = site.cli(&["apply", &cluster.to_string_lossy(), "--yes"]);
    applied.ok().expect("it is applied");

    let both = |port| [SocketAddr::new(ours, port), SocketAddr::new(theirs, port)];
    for at in both(by_turn).into_iter().chain(both(by_address)) {
        wait::until(&format!("{at} to serve"), SOON, || {
            ask(at, 1).map_err(|e| format!("{e}\n{}", haproxy.tail()))
        });
    }
    let [here, there] = both(by_turn).map(shares);
    println!("by turn: {here:?}, HAProxy {there:?}");
    for name in NAMES {
        let apart = here[name].abs_diff(there[name]);
        assert!(
            apart * 100 <= CONNECTIONS * 3,
            "{name}: {here:?}, HAProxy {there:?}"
        );
    }
    let before = both(by_address).map(|at| homes(at).expect("every client has one"));
    servers[1].stop();
    for (at, before) in both(by_address).into_iter().zip(before) {
        let after = wait::until("everybody to have another server", SOON, || {
            let after = homes(at)?;
            let is_gone = after.values().all(|name| name != NAMES[1]);
            is_gone
                .then_some(after)
                .ok_or_else(|| "some are still there".to_owned())
        });
        let moved = before
            .iter()
            .filter(|(client, name)| after[client] != **name);
        let (dead, others): (Vec<_>, Vec<_>) = moved.partition(|(_, name)| *name == NAMES[1]);
        println!(
            "{at}: {} clients of the dead server moved, {} others",
            dead.len(),
            others.len()
        );
        assert!(!dead.is_empty() && others.is_empty(), "{at}: {others:?}");
    }
}
