//! Tools written for HAProxy's runtime socket work with the agent's socket.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use ha_test_support::loopback::{free_address, own_address};
use ha_tests::process::{Process, run};
use ha_tests::site::Site;
use ha_tests::{require_root, wait};

const SOON: Duration = Duration::from_secs(20);
const CHECK: &str = "/usr/lib/nagios/plugins/check_haproxy_stats";

fn output(socket: &Path, commands: &str) -> String {
    let mut stream = UnixStream::connect(socket).expect("the runtime socket");
    stream.write_all(commands.as_bytes()).expect("it listens");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("it answers");
    text
}

fn state(socket: &Path, server: &str) -> String {
    let table = output(socket, "show stat\n");
    let mut lines = table.lines();
    let head: Vec<&str> = lines.next().unwrap_or("").split(',').collect();
    let column = head.iter().position(|name| *name == "status");
    let row = lines.map(|l| l.split(',').collect::<Vec<_>>());
    let mut row = row.filter(|r| r.get(1) == Some(&server));
    let found = row.next().zip(column);
    found.map_or(String::new(), |(row, column)| row[column].to_owned())
}

fn is(socket: &Path, server: &str, wanted: &str) {
    wait::until(&format!("{server} to be {wanted}"), SOON, || {
        let found = state(socket, server);
        if found == wanted { Ok(()) } else { Err(found) }
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn runtime_socket_commands_take_effect_and_are_logged() {
    require_root!();
    let site = Site::start();
    site.holds();
    let socket = site.runtime_socket();
    is(&socket, "spare", "no check");
    assert_eq!(output(&socket, "disable server b/spare\n"), "\n");
    is(&socket, "spare", "MAINT");
    assert_eq!(
        output(&socket, "set server b/x state drain\n"),
        "No such server.\n\n"
    );
    assert_eq!(
        output(&socket, "set weight b/spare 3;get weight b/spare\n"),
        "\n3 (initial 1)\n\n"
    );
    assert_eq!(output(&socket, "enable server b/spare\n"), "\n");
    is(&socket, "spare", "no check");
    let events = site.cli(&["events"]).ok().expect("events");
    assert!(
        events.contains("by the runtime socket") && events.contains("root on node-1"),
        "{events}"
    );
    let mode = std::fs::metadata(&socket)
        .expect("it is there")
        .permissions();
    assert_eq!(std::os::unix::fs::PermissionsExt::mode(&mode) & 0o007, 0);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_session_is_shown_and_ended() {
    let site = Site::start();
    site.holds();
    let socket = site.runtime_socket();
    let mut client = std::net::TcpStream::connect(site.front).expect("the frontend");
    client.set_read_timeout(Some(SOON)).expect("a bound");
    client.write_all(b"x").expect("it is carried");
    client.read_exact(&mut [0]).expect("the echo");
    let from = format!("src={} ", client.local_addr().expect("its own"));
    let shown = output(&socket, "show sess\n");
    let line = shown.lines().find(|l| l.contains(&from));
    let id = line.and_then(|l| l.split(':').next()).expect(&shown);
    let end = format!("shutdown session {id}\n");
    assert_eq!(output(&socket, &end), "\n");
    let ended = client.read(&mut [0]);
    assert!(!matches!(ended, Ok(1..)), "{ended:?}");
    wait::until("the session to be gone", SOON, || {
        let shown = output(&socket, "show sess\n");
        if shown.contains(&from) {
            Err(shown)
        } else {
            Ok(())
        }
    });
    let again = output(&socket, &end);
    assert_eq!(again, "No such session (use 'show sess').\n\n");
    let events = site.cli(&["events"]).ok().expect("events");
    assert!(events.contains("sessions-ended"), "{events}");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn exporter_and_plugin_see_a_healthy_haproxy() {
    require_root!("prometheus-haproxy-exporter", "curl", "perl", CHECK);
    let site = Site::start();
    site.holds();
    let socket = site.runtime_socket();
    let at = free_address(own_address());
    let mut exporter = Command::new("prometheus-haproxy-exporter");
    exporter.arg(format!("--haproxy.scrape-uri=unix:{}", socket.display()));
    exporter.arg(format!("--web.listen-address={at}"));
    let log = socket.with_extension("log");
    let exporter = Process::start("exporter", exporter, &log);
    let metrics = wait::until("the exporter to answer", SOON, || {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", &format!("http://{at}/metrics")]);
        run(curl, b"", SOON).ok()
    });
    for line in [
        "haproxy_up 1",
        "haproxy_server_up{backend=\"b\",server=\"s\"} 1",
        "haproxy_backend_up{backend=\"b\"} 1",
    ] {
        assert!(
            metrics.lines().any(|l| l == line),
            "{line}\n{metrics}\n{}",
            exporter.tail()
        );
    }
    let mut plugin = Command::new("perl");
    plugin.arg(CHECK).arg("-s").arg(&socket);
    let checked = run(plugin, b"", SOON);
    assert!(
        checked.code.is_some_and(|c| c < 3),
        "{}{}",
        checked.text(),
        checked.stderr
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn hatop_shows_the_servers_and_takes_one_out() {
    require_root!("tmux", "hatop");
    let site = Site::start();
    site.holds();
    let socket = site.runtime_socket();
    let own = socket.with_extension("tmux");
    let tmux = |words: &[&str]| {
        let mut tmux = Command::new("tmux");
        tmux.arg("-S").arg(&own).args(words);
        run(tmux, b"", SOON).ok()
    };
    let hatop = format!("hatop -s {}", socket.display());
    tmux(&["new-session", "-d", "-x", "180", "-y", "40", &hatop]).expect("tmux");
    let shows = |wanted: &str| {
        wait::until(&format!("hatop to show {wanted}"), SOON, || {
            let screen = tmux(&["capture-pane", "-p"])?;
            if screen.contains(wanted) {
                Ok(())
            } else {
                Err(screen)
            }
        });
    };
    shows("spare");
    tmux(&["send-keys", "5"]).expect("a key");
    shows(">");
    tmux(&["send-keys", "disable server b/spare", "Enter"]).expect("keys");
    is(&socket, "spare", "MAINT");
    tmux(&["send-keys", "enable server b/spare", "Enter"]).expect("keys");
    is(&socket, "spare", "no check");
    tmux(&["kill-server"]).expect("its end");
}

/// A program of the haproxytool package, which `.ci/install-tools` installs from PyPI.
fn of_haproxytool(program: &str) -> String {
    let directory = ha_tests::cluster::cached("haproxytool/bin");
    directory.join(program).display().to_string()
}

const READS_ALL: &str = "
import sys
from haproxyadmin import haproxy, BACKEND_METRICS, FRONTEND_METRICS, SERVER_METRICS
hap = haproxy.HAProxy(socket_file=sys.argv[1])
for all, metrics in (hap.frontends(), FRONTEND_METRICS), (hap.backends(), BACKEND_METRICS), (hap.servers(), SERVER_METRICS):
    for one in all:
        print(one.name, one.status, len([one.metric(metric) for metric in metrics]) == len(metrics))
print(hap.version, hap.nodename, hap.totalrequests > 0)
";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn haproxyadmin_reads_everything_and_haproxytool_takes_a_server_out() {
    let (tool, python) = (of_haproxytool("haproxytool"), of_haproxytool("python3"));
    require_root!(&tool);
    let site = Site::start();
    site.holds();
    let socket = site.runtime_socket();
    let mut reads = Command::new(python);
    reads.args(["-c", READS_ALL]).arg(&socket);
    let read = run(reads, b"", SOON).ok().expect("haproxyadmin");
    let expected = "f OPEN True\nb UP True\ns no check True\nspare no check True\n2.6.0-ha-agent-";
    assert!(read.starts_with(expected), "{read}");
    assert!(read.ends_with(" node-1 True\n"), "{read}");
    let does = |what: &str, words: &[&str]| {
        let mut command = Command::new(&tool);
        command.args([what, "-F"]).arg(&socket).args(words);
        let output = run(command, b"", SOON);
        output.ok().unwrap_or_else(|why| panic!("{words:?}: {why}"))
    };
    assert_eq!(does("backend", &["-S"]), "b\n    s\n    spare\n");
    for (order, output, then) in [
        ("-d", "disabled", "MAINT"),
        ("-e", "enabled", "no check"),
        ("-n", "set to drain", "DRAIN"),
        ("-R", "set to ready", "no check"),
        ("-t", "set to maintenance", "MAINT"),
        ("-R", "set to ready", "no check"),
    ] {
        let heard = does("server", &[order, "--backend=b", "spare"]);
        assert_eq!(heard, format!("spare {output} in b backend\n"));
        is(&socket, "spare", then);
    }
    does("server", &["-w", "7", "--backend=b", "spare"]);
    assert_eq!(output(&socket, "get weight b/spare\n"), "7 (initial 1)\n\n");
    assert_eq!(does("haproxy", &["-A"]), "OK\n");
}
