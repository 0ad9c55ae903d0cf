//! Fuzz targets for `ha-cli import`: any input must produce valid TOML.

use ha_import::{ImportRequest, InputFile, VirtualIp, import};

fn read(haproxy: &str, keepalived: &str) {
    let file = |name| move |text| InputFile { name, text };
    let haproxy = file("haproxy.cfg")(haproxy);
    let keepalived = file("keepalived.conf")(keepalived);
    let imported = import(&ImportRequest {
        haproxy: &[haproxy],
        keepalived: &[keepalived],
        virtual_ips: &[VirtualIp {
            name: "print".to_owned(),
            address: [10, 0, 0, 100].into(),
            prefix: Some(24),
        }],
        nodes: &[],
        variable: &|name| (name == "A").then(|| "1 2".to_owned()),
    });
    let parsed: Result<toml::Table, _> = toml::from_str(&imported.cluster);
    assert!(parsed.is_ok(), "{parsed:?}\n{}", imported.cluster);
}

pub(super) fn haproxy_file(bytes: &[u8]) {
    read(&String::from_utf8_lossy(bytes), "");
}

pub(super) fn keepalived_file(bytes: &[u8]) {
    read("", &String::from_utf8_lossy(bytes));
}

/// Short seed files that cover many keywords. Each is mutated thousands of times.
pub(super) fn samples() -> Vec<(&'static str, Vec<u8>)> {
    let haproxy = "defaults a\n timeout client \"${B-5}s\"\n.if defined(A) || !streq(\"$A\",b)\nlisten x from a\n \
        bind 10.0.0.100:80-90,:99 accept-proxy\n acl n src 10.0.0.0/8\n tcp-request connection reject if !n\n \
        use_backend y if { nbsrv(x) lt 1 }\n stick-table type ip size 1k expire 1m store conn_rate(9s)\n \
        stick on src,ipmask(24)\n option tcp-check\n tcp-check send a\\x41\\r\\n\n tcp-check expect string +OK\n \
        server s 10.0.0.1:80 check inter 5s weight 2 #@ warmup = \"1m\"\n.endif\n";
    let keepalived = "$IF=eth0\nvrrp_instance V {\n interface $IF\n virtual_ipaddress { 10.0.0.100/24 }\n}\n\
        virtual_server 10.0.0.100 80 {\n lb_algo wrr\n real_server 10.0.0.1 80 { weight 2\n TCP_CHECK { retry 3 }\n }\n}\n";
    vec![
        ("haproxy_file", haproxy.into()),
        ("keepalived_file", keepalived.into()),
    ]
}
