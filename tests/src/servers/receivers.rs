//! Notification receivers: SMTP, a webhook, a webhook that hangs, and syslog over TLS.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use crate::netns::Machine;
use crate::process::{Process, must};
use crate::wait;

const START: Duration = Duration::from_secs(15);
/// The interpreter for which the distribution packages aiosmtpd.
const PYTHON: &str = "/usr/bin/python3";
const SCRIPT: &str = include_str!("receivers.py");

pub struct Receivers {
    dir: PathBuf,
    _running: [Process; 3],
}

impl Receivers {
    /// Creates a CA (`ca.pem`) and a server certificate in `dir`.
    pub fn certificates(machine: &Machine, dir: &Path) {
        let (ip, at) = (machine.ip4(), dir.display());
        let openssl = |line: String| {
            let words: Vec<&str> = line.split(' ').collect();
            must(&words, "");
        };
        let key = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";
        openssl(format!(
            "openssl req -x509 {key} -keyout {at}/ca.key -out {at}/ca.pem -days 2 -subj /CN=site"
        ));
        openssl(format!(
            "openssl req {key} -keyout {at}/server.key -out {at}/server.csr -subj /CN=server"
        ));
        fs::write(dir.join("san"), format!("subjectAltName=IP:{ip}\n")).expect("a file");
        openssl(format!(
            "openssl x509 -req -in {at}/server.csr -CA {at}/ca.pem -CAkey {at}/ca.key -CAcreateserial -days 2 -extfile {at}/san -out {at}/server.pem"
        ));
    }

    /// Starts the receivers with the certificate in `dir`. They record their input there.
    pub fn start(machine: &Machine, dir: &Path) -> Receivers {
        let ip = machine.ip4();
        let text = |name: &str| dir.join(name).to_string_lossy().into_owned();
        // A client machine uses all ports as source ports, so polling could take a receiver's.
        machine.sysctl("net/ipv4/ip_local_reserved_ports", "2525,6514,8080-8081");
        fs::write(dir.join("receivers.py"), SCRIPT).expect("a script");
        let directory = text("");
        let args = [&text("receivers.py"), &ip.to_string(), &directory];
        let python = machine.spawn("receivers", PYTHON, &args.map(String::as_str));
        let hangs =
            "import socket,time\ns = socket.create_server(('0.0.0.0', 8081))\ntime.sleep(9999)";
        let hanging = machine.spawn("hanging", PYTHON, &["-c", hangs]);
        fs::write(dir.join("rsyslog.conf"), syslog(dir)).expect("a configuration");
        let (config, pid) = (text("rsyslog.conf"), text("rsyslog.pid"));
        let args = ["-n", "-f", &config, "-i", &pid];
        let rsyslog = machine.spawn("rsyslog", "rsyslogd", &args);
        let running = [python, hanging, rsyslog];
        for (port, by) in [(2525, 0), (8080, 0), (8081, 1), (6514, 2)] {
            wait::until(&format!("port {port} to be open"), START, || {
                let to = SocketAddr::new(ip, port);
                let opened = machine.connect(to, Duration::from_secs(1));
                opened
                    .map(drop)
                    .map_err(|e| format!("{e}: {}", running[by].tail()))
            });
        }
        Receivers {
            dir: dir.to_owned(),
            _running: running,
        }
    }

    /// Lets the webhook reply to requests for `/held`.
    pub fn answer(&self) {
        fs::write(self.dir.join("answer"), "").expect("a file");
    }

    /// All input, in order. `way` is `mail`, `hook`, or `asked` for a webhook call not yet
    /// answered.
    pub fn received(&self) -> Vec<Value> {
        let text = fs::read_to_string(self.dir.join("told")).unwrap_or_default();
        let lines = text
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok());
        lines.collect()
    }

    pub fn syslog_file(&self) -> PathBuf {
        self.dir.join("received.log")
    }
}

fn syslog(dir: &Path) -> String {
    let at = dir.display();
    format!(
        "global(workDirectory=\"{at}\" defaultNetstreamDriver=\"gtls\" defaultNetstreamDriverCAFile=\"{at}/ca.pem\" \
         defaultNetstreamDriverCertFile=\"{at}/server.pem\" defaultNetstreamDriverKeyFile=\"{at}/server.key\")\n\
         module(load=\"imtcp\" streamDriver.name=\"gtls\" streamDriver.mode=\"1\" streamDriver.authMode=\"anon\")\n\
         input(type=\"imtcp\" port=\"6514\")\n\
         template(name=\"message\" type=\"string\" string=\"%msg%\\n\")\n\
         action(type=\"omfile\" file=\"{at}/received.log\" template=\"message\")\n"
    )
}
