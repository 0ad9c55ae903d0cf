//! Starts the proxies under comparison on loopback and measures their CPU time.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use ha_tests::cluster::{
    Agent, Backend, Config, Frontend, Server, Timing, agent_program, cli_program,
};
use ha_tests::guard::find_program;
use ha_tests::netns::Machine;
use ha_tests::process::Process;
use ha_tests::{sys, wait};

pub const SERVER_PORT: u16 = 9000;
const OURS: &str = "127.0.0.100";
const THEIRS: &str = "127.0.0.101";
const COPYING: &str = "127.0.0.102";
pub(super) const FRONT_PORT: u16 = 9001;

pub struct Proxy {
    pub address: SocketAddr,
    process: Process,
}

#[derive(Clone, Debug)]
pub struct Peer {
    pub program: PathBuf,
}

impl Peer {
    /// `named`, or else the installed HAProxy.
    pub fn find(named: Option<String>) -> Option<Peer> {
        let program = named
            .map(PathBuf::from)
            .or_else(|| find_program("haproxy"))?;
        program.is_file().then_some(Peer { program })
    }

    pub fn version(&self) -> String {
        let printed = Command::new(&self.program).arg("-v").output();
        let text = printed.map_or_else(
            |error| error.to_string(),
            |output| String::from_utf8_lossy(&output.stdout).into_owned(),
        );
        text.lines().next().unwrap_or_default().to_owned()
    }

    /// A configuration tuned for throughput. It uses `option splice-auto` unless it is to copy.
    pub fn settings(
        threads: impl std::fmt::Display,
        server: SocketAddr,
        carries: Carries,
        address: &str,
    ) -> String {
        let mode = match carries {
            Carries::Splicing => "tcp\n  option splice-auto",
            Carries::AlwaysSplicing => "tcp\n  option splice-auto\n  option splice-response",
            Carries::Copying => "tcp",
            Carries::Requests => "http\n  option forwardfor",
        };
        // Headers that ha-agent adds and `forwardfor` does not.
        let rules = match carries {
            Carries::Splicing | Carries::AlwaysSplicing | Carries::Copying => "",
            Carries::Requests => {
                "  http-request set-header X-Forwarded-Proto http\n  \
                 http-request set-header X-Forwarded-Port %[dst_port]\n  \
                 http-request set-header Forwarded for=%[src];proto=http\n"
            }
        };
        format!(
            "global\n  maxconn 4000\n  nbthread {threads}\ndefaults\n  mode {mode}\n  timeout connect 1s\n  \
             timeout client 1m\n  timeout server 1m\nfrontend front\n  bind {address}:{FRONT_PORT}\n{rules}  \
             default_backend back\nbackend back\n  balance roundrobin\n  server one {server} check inter 1s\n"
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Carries {
    /// `splice`, where HAProxy considers it worthwhile.
    Splicing,
    /// Forces `splice` for responses, or 2.6 may not splice a download. Slows small requests.
    AlwaysSplicing,
    Copying,
    Requests,
}

impl Proxy {
    /// Starts HAProxy, pinned to these CPUs.
    pub fn theirs(
        machine: &Machine,
        peer: &Peer,
        carries: Carries,
        threads: usize,
        cpus: &[usize],
        server: SocketAddr,
    ) -> Proxy {
        let (name, address) = match carries {
            Carries::Splicing | Carries::AlwaysSplicing | Carries::Requests => {
                ("haproxy-bench", THEIRS)
            }
            Carries::Copying => ("haproxy-copying", COPYING),
        };
        let file = machine.dir().join(format!("{name}.cfg"));
        let text = Peer::settings(threads, server, carries, address);
        std::fs::write(&file, text).expect("haproxy's configuration is written");
        let mut command = machine.command(&peer.program);
        command.arg("-db").arg("-f").arg(&file);
        Proxy::start(machine, name, command, address, cpus)
    }

    /// Starts nginx's stream module with one worker, for TCP and UDP.
    pub fn nginx(machine: &Machine, cpus: &[usize], server: SocketAddr) -> Proxy {
        let dir = machine.dir();
        let file = dir.join("nginx-stream.conf");
        let at = format!("{THEIRS}:{FRONT_PORT}");
        let text = format!(
            "load_module /usr/lib/nginx/modules/ngx_stream_module.so;\nworker_processes 1;\ndaemon off;\n\
             master_process off;\npid {0}/nginx.pid;\nerror_log {0}/nginx-error.log;\n\
             events {{ worker_connections 4096; }}\nstream {{\n  server {{ listen {at}; proxy_pass {server}; }}\n  \
             server {{ listen {at} udp; proxy_pass {server}; proxy_timeout 30s; }}\n}}\n",
            dir.display()
        );
        std::fs::write(&file, text).expect("nginx's configuration is written");
        let program = find_program("nginx").expect("nginx is installed: the guard looked");
        let mut command = machine.command(program);
        command.arg("-c").arg(&file);
        Proxy::start(machine, "nginx-stream", command, THEIRS, cpus)
    }

    /// Starts a one-node cluster in bind mode, pinned to these CPUs.
    pub fn ours(
        machine: &Machine,
        carries: Carries,
        workers: usize,
        cpus: &[usize],
        server: SocketAddr,
    ) -> Proxy {
        let (dir, program) = (
            machine.dir().join(format!("bench-{workers}")),
            agent_program(),
        );
        std::fs::create_dir_all(&dir).expect("directory");
        let agent = Agent {
            name: "node-1".into(),
            data_dir: dir.join("data"),
            listen: "127.0.0.1:7400".into(),
            vip: "bind",
            fence: "auto",
            role: "server",
            interface: "lo",
            workers: Some(workers),
            further: "",
        };
        let server = Server {
            name: "one".into(),
            settings: format!(
                "address = \"{}\"\nport = {SERVER_PORT}\nweight = 1\n",
                server.ip()
            ),
        };
        let settings = format!(
            "balance = \"roundrobin\"\ncheck = {{ tcp = {SERVER_PORT}, inter = \"1s\" }}\n"
        );
        let config = Config {
            failover_timeout: None,
            voter_timeout: None,
            vip_settings: String::new(),
            on_quorum_loss: None,
            auto_rebalance: None,
            further: String::new(),
            timing: Timing::Lan,
            virtual_ips: vec![format!("{OURS}/8")],
            frontends: vec![Frontend {
                name: "front".into(),
                settings: match carries {
                    Carries::Requests => "mode = \"http\"\n".into(),
                    Carries::Splicing | Carries::AlwaysSplicing | Carries::Copying => String::new(),
                },
                listeners: match carries {
                    Carries::Requests => FRONT_PORT.to_string(),
                    Carries::Splicing | Carries::AlwaysSplicing | Carries::Copying => {
                        format!("{FRONT_PORT}, \"udp/{FRONT_PORT}\"")
                    }
                },
                backend: "back".into(),
            }],
            backends: vec![Backend {
                name: "back".into(),
                settings,
                servers: vec![server],
            }],
        };
        let (agent_file, cluster_file) = (dir.join("agent.toml"), dir.join("cluster.toml"));
        std::fs::write(&agent_file, agent.to_toml()).expect("agent.toml");
        std::fs::write(&cluster_file, config.to_toml()).expect("cluster.toml");
        let (agent_file, cluster_file) =
            (agent_file.to_string_lossy(), cluster_file.to_string_lossy());
        let words = [
            program.as_str(),
            "init",
            "--config",
            &agent_file,
            "--cluster",
            &cluster_file,
        ];
        machine
            .run(&words, Duration::from_secs(20))
            .ok()
            .unwrap_or_else(|why| panic!("ha-agent init: {why}"));
        let mut command = machine.command(&program);
        command.args(["run", "--config", &agent_file]);
        Proxy::start(machine, "agent-bench", command, OURS, cpus)
    }

    /// The CPU time of all threads.
    pub fn cpu(&self) -> Duration {
        ha_tests::usage::process_time(self.process.pid())
    }

    fn start(
        machine: &Machine,
        name: &str,
        command: Command,
        address: &str,
        cpus: &[usize],
    ) -> Proxy {
        let log = machine.dir().join(format!("{name}.log"));
        let cpus = cpus.to_vec();
        // A child process inherits the CPU affinity of the thread that spawns it.
        let born = std::thread::spawn({
            let name = name.to_owned();
            move || {
                sys::pin(&cpus).expect("processors exist");
                Process::start(&name, command, &log)
            }
        });
        let mut process = born.join().expect("starting does not panic");
        let address = SocketAddr::new(address.parse().expect("an address"), FRONT_PORT);
        wait::until(
            &format!("{name} to forward"),
            Duration::from_secs(20),
            || {
                assert!(
                    process.ended().is_none(),
                    "{name} ended: {}",
                    process.tail()
                );
                answers(machine, address).map_err(|error| error.to_string())
            },
        );
        Proxy { address, process }
    }
}

pub fn keep_journal(machine: &Machine, workers: usize, kept: bool) {
    let dir = machine.dir().join(format!("bench-{workers}"));
    let text = std::fs::read_to_string(dir.join("cluster.toml")).expect("cluster.toml");
    let keep = if kept { "\"30d\"" } else { "0" };
    let keys = format!("[cluster]\njournal = {{ keep = {keep} }}\n");
    let file = dir.join("changed.toml");
    std::fs::write(&file, text.replacen("[cluster]\n", &keys, 1)).expect("changed.toml");
    let socket = format!("unix:{}", dir.join("data/control.sock").display());
    let (program, file) = (cli_program(), file.to_string_lossy());
    let words: [&str; 6] = [&program, "--address", &socket, "apply", "--yes", &file];
    let applied = machine.run(&words, Duration::from_secs(20)).ok();
    applied.unwrap_or_else(|why| panic!("ha-cli apply: {why}"));
}

/// Whether a small request gets a reply.
fn answers(machine: &Machine, to: SocketAddr) -> std::io::Result<()> {
    use std::io::{Read, Write};
    let mut stream = machine.connect(to, Duration::from_secs(1))?;
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    stream.write_all(super::http::REQUEST)?;
    stream.read_exact(&mut [0; 16])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_peer_splices_by_default_and_has_equal_threads() {
        let settings = |carries| Peer::settings(2, ([127, 0, 0, 1], 1).into(), carries, "::1");
        assert!(settings(Carries::Splicing).contains("option splice-auto"));
        assert!(settings(Carries::Splicing).contains("nbthread 2"));
        assert!(settings(Carries::AlwaysSplicing).contains("option splice-response"));
        assert!(!settings(Carries::Copying).contains("splice"));
    }
}
