//! Generates `cluster.toml` files that combine labels, checks, pins, groups and stick tables.
//!
//! Settings for which export states a difference in states or routing are avoided.

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::servers::{Identity, MYSQL, PLAIN, PROXIED, RARE, SMTP, TLS, TRAFFIC};
use super::{VIP, VIP6};

/// The label of every node.
pub const LABEL: &str = "app";

pub struct Site {
    pub text: String,
    pub services: Vec<Service>,
}

pub struct Service {
    pub ports: Vec<u16>,
    /// A client stays on one host for all ports, but the choice of that host is arbitrary.
    pub is_sticky: bool,
}

struct Generator {
    rng: SmallRng,
    /// Simple checks, which are used in turn so that a few seeds cover them all.
    checks: Vec<String>,
    text: String,
}

fn simple_checks(identity: &Identity) -> Vec<String> {
    let Identity { trusted, other, .. } = identity;
    let ping = r#"send = "PING\r\n", expect = '^\+PONG'"#;
    let ldap =
        r"send_hex = '300c020101600702010304008000', expect = '(?s-u)^\x30.*\x61.+\x0a\x01\x00'";
    vec![
        format!("tcp = {RARE}"),
        format!("exchange = {PLAIN}, {ldap}"),
        format!("http = {PLAIN}, path = '/primary'"),
        format!(r"exchange = {MYSQL}, expect = '(?s-u)^...\x00\x0a'"),
        format!("tcp = {PLAIN}, close = 'fin'"),
        format!("exchange = {TRAFFIC}, {ping}"),
        format!("https = {TLS}, host = 'mock.test', ca_file = '{trusted}', method = 'OPTIONS'"),
        format!(
            r#"exchange = {SMTP}, steps = [{{ expect = '^220' }}, {{ send = "HELO a\r\n", expect = '^2\d\d' }}]"#
        ),
        format!("http = {PLAIN}, path = '/host'"),
        format!("exchange = {PROXIED}, send_proxy = 'v1', {ping}"),
        format!("tls = {TLS}, ca_file = '{other}', verifyhost = false"),
        format!("exchange = {PLAIN}, send_hex = '0000000800030000', expect = '^R'"),
        format!(
            "http = {PLAIN}, path = '/private', status = [204, '400-401'], expect = 'replica$'"
        ),
        format!("exchange = {TLS}, ssl = true, {ldap}"),
        format!("tcp = {RARE}, addr = '192.0.2.12'"),
        format!(r"exchange = {PLAIN}, send_hex = '3000', expect = '(?-u)\x0a\x01\x00'"),
        format!("http = {PROXIED}, send_proxy = 'v2', path = '/who', expect = '1[13] .*v2'"),
        "always = 'down'".to_owned(),
        format!("tls = {TLS}, ca_file = '{trusted}', verifyhost = 'mock.test'"),
        format!("http = {TRAFFIC}, send_proxy = 'off', path = '/who', expect = '(?i)NONE'"),
        format!("tls_hello = {TLS}"),
        "always = 'up'".to_owned(),
    ]
}

impl Generator {
    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.random_range(0..choices.len())]
    }

    fn kind(&mut self, depth: u8) -> String {
        if depth == 0 || self.rng.random_bool(0.6) {
            self.checks.rotate_left(1);
            return self.checks[0].clone();
        }
        let (first, second) = (self.kind(depth - 1), self.kind(depth - 1));
        format!(
            "{} = [{{ {first} }}, {{ {second} }}]",
            self.one_of(&["all", "any"])
        )
    }

    fn check(&mut self) -> String {
        format!(
            "check = {{ {}, inter = '400ms', timeout = '2s', rise = 1, fall = 1 }}\n",
            self.kind(2)
        )
    }

    fn backend(&mut self, name: &str, keys: &str, is_varied: bool) {
        let mut text = format!("[[backend]]\nname = '{name}'\n{keys}");
        if self.rng.random_bool(0.3) {
            text += &format!(
                "[[backend.server]]\nname = '{name}'\nlabel = '{LABEL}'\nport = {TRAFFIC}\n"
            );
            return self.text += &text;
        }
        // The same name means another host in another backend.
        let shift = self.rng.random_range(0..3);
        for number in 0..3 {
            text += &format!("[[backend.server]]\nname = 's{number}'\nport = {TRAFFIC}\n");
            text += &match (self.rng.random_bool(0.3), (number + shift) % 3 + 1) {
                (true, host) => format!("node = 'node-{host}'\n"),
                (false, host) => format!("address = '192.0.2.1{host}'\n"),
            };
            match self.rng.random_range(0..8) {
                _ if !is_varied => {}
                0..3 => text += &self.check(),
                3 if number > 0 => text += &format!("track = '{name}/s0'\n"),
                4 if number > 0 => text += "backup = true\n",
                _ => {}
            }
        }
        if is_varied && self.rng.random_bool(0.4) {
            text += "[[backend.pin]]\nclients = '192.0.2.48/29'\nserver = 's1'\n";
            text += "[[backend.pin]]\nclients = '192.0.2.51'\nserver = 's2'\n";
        }
        self.text += &text;
    }

    fn varied_backend(&mut self, name: &str) {
        let keys = self.check()
            + self.one_of(&[
                "",
                "",
                "balance = 'first'\n",
                "send_proxy = 'v1'\n",
                "send_proxy = 'v2'\n",
            ]);
        self.backend(name, &keys, true);
    }

    fn frontend(&mut self, port: u16, to: &str) {
        self.text += &format!(
            "[[frontend]]\nname = 'in-{port}'\nvirtual_ip = ['vip', 'vip6']\nlisteners = [{port}]\nbackend = '{to}'\n"
        );
        let keys = self.one_of(&[
            "",
            "",
            "deny = '192.0.2.200'\n",
            "allow = '192.0.2.0/24'\n",
            "mode = 'http'\nforwardfor = 'replace'\n",
        ]);
        // The agent refuses HTTP mode in front of servers that it checks with TLS.
        if !(keys.contains("http") && self.text.contains(&TLS.to_string())) {
            self.text += keys;
        }
    }

    fn group(&mut self, name: &str, balance: &str, members: &[String]) {
        self.text += &format!("[[group]]\nname = '{name}'\nbalance = '{balance}'\nhold_down = 0\n");
        let clients = [
            "clients = '192.0.2.0/24'\n",
            "",
            "clients = ['192.0.2.50', '2001:db8::/64']\n",
        ];
        for (member, clients) in members.iter().zip(clients) {
            self.text += &format!("[[group.member]]\nbackend = '{member}'\n");
            self.text += if balance == "geo" { clients } else { "" };
        }
    }

    fn service(&mut self, name: &str, port: u16, shape: u64) -> Service {
        let members = ["a", "b", "c"].map(|suffix| format!("{name}{suffix}"));
        let (mut ports, mut to) = (vec![port], name);
        match shape {
            0 | 2 => {
                members
                    .iter()
                    .for_each(|member| self.varied_backend(member));
                self.group(name, if shape == 0 { "geo" } else { "priority" }, &members);
            }
            1 | 3 => {
                let keys = self.one_of(&["expire = '30d'", "mask = 24", "expire = '1m'"]);
                let keys = format!(
                    "persistence = {{ table = '{name}', {keys} }}\n{}",
                    self.check()
                );
                members[..2]
                    .iter()
                    .for_each(|member| self.backend(member, &keys, false));
                if shape == 1 {
                    self.frontend(port + 1, &members[1]);
                    ports.push(port + 1);
                    to = &members[0];
                } else {
                    self.group(name, "roundrobin", &members[..2]);
                }
            }
            _ => self.varied_backend(name),
        }
        self.frontend(port, to);
        Service {
            ports,
            is_sticky: matches!(shape, 1 | 3),
        }
    }
}

pub fn site(seed: u64, identity: &Identity) -> Site {
    let (mut rng, mut checks) = (SmallRng::seed_from_u64(seed), simple_checks(identity));
    let start = rng.random_range(0..checks.len());
    checks.rotate_left(start);
    let text = format!(
        "{}[[virtual_ip]]\nname = 'vip6'\naddress = '{VIP6}/64'\n",
        empty()
    );
    let mut generator = Generator { rng, checks, text };
    let shapes = (7000..).step_by(10).zip([seed % 4, 4, 4]);
    let services = shapes
        .map(|(port, shape)| generator.service(&format!("pool-{seed}-{port}"), port, shape))
        .collect();
    Site {
        text: generator.text,
        services,
    }
}

/// A cluster without services. The timing keeps the VIP owner in place on a busy machine.
pub fn empty() -> String {
    format!(
        "[cluster]\nname = 'site'\ntiming = 'wan'\n[[virtual_ip]]\nname = 'vip'\naddress = '{VIP}/24'\n"
    )
}
