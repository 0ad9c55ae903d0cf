//! Generates `haproxy.cfg` files that combine binds, `defaults`, rules and checks.
//!
//! Differences that import states in a note are avoided. In particular, a backend that is selected
//! by client address always has a usable server, because only the agent would fail over.

use std::path::Path;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::servers::{Identity, PLAIN, PROXIED, RARE, TLS, TRAFFIC};
use super::{VIP, VIP6};

pub struct File {
    pub text: String,
    pub services: Vec<Service>,
}

#[derive(Default)]
pub struct Service {
    pub ports: [u16; 2],
    pub accepts_proxy: bool,
    pub is_sticky: bool,
    pub is_active_passive: bool,
}

const NETWORKS: [&str; 7] = [
    "192.0.2.50",
    "192.0.2.48/29",
    "192.0.2.0/24",
    "192.0.2.129/255.255.255.128",
    "198.51.100.0/24 192.0.2.51",
    "2001:db8::/32",
    "::/0",
];

/// Lines that HAProxy rejects, at least in most places.
const MISTAKES: [&str; 14] = [
    "timeout client 30 min",
    "timeout server 30S",
    "option tcplog yes",
    "no option httpchk",
    "retries 3 times",
    "tcp-request content reject if undefined",
    "tcp-request connection deny",
    "use_backend missing if FALSE",
    "stick on src",
    "stick-table type ip",
    "http-check expect status",
    "tcp-check expect string a b",
    "default-server verify perhaps",
    "hash-type modulo",
];

/// The agent accepts only one of these in a backend, so each file uses one.
#[derive(Clone, Copy, PartialEq)]
enum Feature {
    HttpMode,
    TlsChecks,
    HelloChecks,
}

struct Generator<'a> {
    feature: Feature,
    random: SmallRng,
    identity: &'a Identity,
    lines: Vec<String>,
}

pub fn file(seed: u64, socket: &Path, identity: &Identity) -> File {
    use Feature::{HelloChecks, HttpMode, TlsChecks};
    const FEATURES: [Feature; 5] = [HttpMode, TlsChecks, HelloChecks, HttpMode, TlsChecks];
    let mut g = Generator {
        feature: FEATURES[(seed % 5) as usize],
        random: SmallRng::seed_from_u64(seed),
        identity,
        lines: vec![format!(
            "global\n stats socket {}\n nbthread 1\n maxconn 200",
            socket.display()
        )],
    };
    let mut services = Vec::new();
    for number in 0..3 {
        if number == 0 || g.chance(30) {
            g.defaults(number);
        }
        // New names keep the agent from carrying a state over from the previous file.
        services.push(g.service(&format!("s{seed}-{number}"), 7000 + 2 * number));
    }
    if g.chance(12) {
        let (at, mistake) = (g.random.random_range(2..g.lines.len()), g.pick(&MISTAKES));
        g.lines.insert(at, mistake.to_owned());
    }
    File {
        text: g.lines.join("\n") + "\n",
        services,
    }
}

impl Generator<'_> {
    fn chance(&mut self, percent: u32) -> bool {
        self.random.random_ratio(percent, 100)
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())].clone()
    }

    fn line(&mut self, text: impl Into<String>) {
        self.lines.push(text.into());
    }

    fn perhaps(&mut self, percent: u32, choices: &[&str]) {
        if self.chance(percent) {
            let line = self.pick(choices);
            self.line(line);
        }
    }

    fn mode(&mut self) -> &'static str {
        let other = if self.feature == Feature::HttpMode {
            "mode http"
        } else {
            ""
        };
        self.pick(&["", "mode tcp", other, other])
    }

    /// Picks one of the choices that fit the file's feature.
    fn pick_fitting(&mut self, choices: &[String]) -> String {
        let fits = |choice: &&String| match choice.contains("ssl") {
            true if choice.contains("hello") => self.feature == Feature::HelloChecks,
            true => self.feature == Feature::TlsChecks,
            false => true,
        };
        let choices: Vec<String> = choices.iter().filter(fits).cloned().collect();
        self.pick(&choices)
    }

    fn defaults(&mut self, number: u16) {
        let from = if number > 0 && self.chance(50) {
            " from d0"
        } else {
            ""
        };
        self.line(format!("defaults d{number}{from}"));
        self.line("timeout connect 2s\ntimeout client 30s\ntimeout server 30s");
        self.line("default-server inter 400 fall 1 rise 1 verify none");
        let mode = self.mode();
        self.line(mode);
        self.perhaps(
            40,
            &["balance roundrobin", "balance first", "balance static-rr"],
        );
        self.perhaps(
            40,
            &[
                "option forwardfor",
                "option forwardfor except 192.0.2.48/29",
            ],
        );
        self.perhaps(
            50,
            &["default-server check", "default-server check port 8080"],
        );
        if self.chance(50) {
            self.check();
        }
    }

    fn service(&mut self, name: &str, port: u16) -> Service {
        let mut service = Service {
            ports: [port, port + 1],
            accepts_proxy: self.chance(25),
            ..Service::default()
        };
        let is_listen = self.chance(50);
        let mode = self.mode();
        self.line(format!(
            "{} {name}\n{mode}",
            if is_listen { "listen" } else { "frontend" }
        ));
        self.binds(&service);
        self.rules(&["connection", "session", "content", "http"]);
        self.perhaps(
            25,
            &[
                "option forwardfor",
                "option forwardfor except 198.51.100.0/24",
                "http-request set-header X-Forwarded-For %[src]",
                "http-request add-header X-Forwarded-For %[src]",
            ],
        );
        let proxy = self.pick(&["", "", "", "send-proxy", "send-proxy-v2"]);
        let mut has_spare = false;
        if !is_listen {
            has_spare = self.chance(40);
            let rule = match self.random.random_range(0..4) {
                _ if !has_spare => String::new(),
                0 if !service.accepts_proxy => {
                    format!("use_backend {name}-spare if {{ dst_port {port} }}")
                }
                1 => format!("use_backend {name}-spare if {{ nbsrv({name}) lt 1 }}"),
                2 => format!(
                    "use_backend {name} if {{ nbsrv({name}) gt 0 }}\nuse_backend {name}-spare"
                ),
                _ => format!(
                    "use_backend {name}-spare if {{ src {} }}",
                    self.pick(&NETWORKS)
                ),
            };
            self.line(format!(
                "{rule}\ndefault_backend {name}\nbackend {name}\n{mode}"
            ));
            if rule.contains("src") {
                self.line(format!("server a 192.0.2.11:{TRAFFIC} {proxy} no-check"));
            }
        }
        if !has_spare {
            if !is_listen {
                self.rules(&["content", "http"]);
            }
            self.persistence(&mut service);
        }
        self.servers(proxy);
        if has_spare {
            self.line(format!(
                "backend {name}-spare\n{mode}\nserver c 192.0.2.13:{TRAFFIC} no-check"
            ));
        }
        service
    }

    fn binds(&mut self, service: &Service) {
        let [first, second] = service.ports;
        let proxy = if service.accepts_proxy {
            " accept-proxy"
        } else {
            ""
        };
        let binds = match self.random.random_range(0..8) {
            // HAProxy does not apply `forwardfor except` to IPv4 clients of an IPv6 wildcard.
            2 | 4 if self.feature == Feature::HttpMode => vec![format!("*:{second}")],
            0 => vec![format!("*:{first}")],
            1 => vec![format!(":{first}-{second}")],
            2 => vec![format!(":::{first}")],
            3 => vec![format!("[::]:{first} v6only"), format!("0.0.0.0:{second}")],
            4 => vec![format!(":::{first}-{second} v4v6")],
            5 => vec![format!("{VIP}:{first},[{VIP6}]:{second}")],
            6 => vec![
                format!("ipv4@:{second} name x"),
                format!("127.0.0.1:{first}"),
            ],
            _ => vec![
                format!("ipv6@:{first} v6only v4v6"),
                format!("{VIP}:{second}"),
            ],
        };
        for bind in binds {
            self.line(format!("bind {bind}{proxy}"));
        }
    }

    fn rules(&mut self, stages: &[&str]) {
        for _ in 0..2 {
            let network = self.pick(&NETWORKS);
            self.line(format!("acl known src {network}"));
        }
        for _ in 0..self.pick(&[0, 0, 1, 2, 3]) {
            let (one, other) = (self.pick(&NETWORKS), self.pick(&NETWORKS));
            let condition = self.pick(&[
                format!("if {{ src {one} }}"),
                format!("if {{ src {one} }}"),
                "unless known".to_owned(),
                format!("if known !{{ src {one} }}"),
                format!("if {{ src {one} }} || {{ src {other} }}"),
                format!("unless {{ src {one} }} or known"),
            ]);
            let (start, accept, reject) = match self.pick(stages) {
                "http" => ("http-request".to_owned(), "allow", "deny"),
                stage => (format!("tcp-request {stage}"), "accept", "reject"),
            };
            // HAProxy compares IPv4 clients with `::/0` too, so that rule would reject everyone.
            let action = if condition.contains("::/0") {
                accept
            } else {
                self.pick(&[accept, reject])
            };
            self.line(format!("{start} {action} {condition}"));
            if action == accept && self.chance(20) {
                self.line(format!("{start} {reject}"));
            }
        }
    }

    fn persistence(&mut self, service: &mut Service) {
        self.perhaps(30, &["balance roundrobin", "balance first"]);
        service.is_sticky = self.chance(25);
        service.is_active_passive = service.is_sticky && self.chance(50);
        if service.is_active_passive {
            let key = self.pick(&[
                "integer size 1\nstick on int(1)",
                "ipv6 size 1\nstick on dst",
            ]);
            // `dst` differs between the virtual IPs, which import states in a note.
            let balance = if key.contains("dst") {
                "balance first"
            } else {
                ""
            };
            self.line(format!("stick-table type {key}\n{balance}"));
        } else if service.is_sticky {
            self.line("stick-table type ipv6 size 1k expire 1m\nstick on src");
        }
    }

    fn check(&mut self) {
        let connect = self.pick_fitting(&[
            String::new(),
            "default".to_owned(),
            format!("port {PLAIN}"),
            format!("port {PROXIED} send-proxy"),
            format!("default port {PROXIED}"),
            format!("port {TLS} ssl"),
            format!("addr 192.0.2.12 port {RARE}"),
        ]);
        match self.random.random_range(0..10) {
            0..4 => {
                self.perhaps(
                    97,
                    &[
                        "option httpchk",
                        "option httpchk GET /",
                        "option httpchk /primary",
                        "option httpchk GET /private HTTP/1.0",
                    ],
                );
                if self.chance(30) {
                    self.line(format!("http-check connect {connect}"));
                    self.perhaps(
                        100,
                        &["http-check send", "http-check send meth GET uri /primary"],
                    );
                }
                self.perhaps(
                    50,
                    &[
                        "http-check expect status 401",
                        "http-check expect status 200,405",
                        "http-check expect ! rstatus ^5",
                        "http-check expect string role:master",
                    ],
                );
            }
            4..8 => {
                self.perhaps(80, &["option tcp-check"]);
                if self.chance(50) {
                    self.line(format!("tcp-check connect {connect}"));
                    if self.chance(30) {
                        self.line(format!("tcp-check connect port {PLAIN}"));
                    }
                }
                self.perhaps(
                    50,
                    &["tcp-check send PING\\r\\n\ntcp-check expect string +PONG"],
                );
                self.perhaps(
                    30,
                    &[
                        "tcp-check send INFO\\r\\n\ntcp-check expect string role:master",
                        "tcp-check send-binary 494e464f0d0a\ntcp-check expect rstring replica$",
                    ],
                );
            }
            _ => {
                let options =
                    ["redis-check", "ldap-check", "ssl-hello-chk"].map(|o| format!("option {o}"));
                let line = self.pick_fitting(&options);
                self.line(line);
            }
        }
    }

    fn servers(&mut self, proxy: &str) {
        if self.chance(60) {
            self.check();
        }
        let Identity { trusted, other, .. } = self.identity;
        for host in 11..self.random.random_range(12..=14) {
            let check = self.pick_fitting(&[
                String::new(),
                "check".to_owned(),
                "check".to_owned(),
                format!("check port {PLAIN}"),
                format!("check port {PROXIED}"),
                format!("check port {PROXIED} check-send-proxy"),
                format!("check port {RARE}"),
                "check addr 192.0.2.12".to_owned(),
                format!("check port {TLS} check-ssl"),
                format!("check port {TLS} check-ssl verify required ca-file {trusted}"),
                format!("check port {TLS} check-ssl verify required ca-file {other}"),
                format!("check port {TLS} check-ssl verify required ca-file {trusted} verifyhost wrong.test"),
            ]);
            let role = self.pick(&["", "", "", "", "backup", "no-check"]);
            self.line(format!(
                "server s{host} 192.0.2.{host}:{TRAFFIC} {proxy} {check} {role}"
            ));
        }
    }
}
