//! Every value that a remedy recommends is accepted.

use super::*;

/// The text to replace, its replacement with `{}` for the value, an invalid value, and the values
/// that the remedy recommends.
type Recommended = (
    &'static str,
    &'static str,
    &'static str,
    &'static [&'static str],
);

#[rustfmt::skip]
const RECOMMENDED: &[Recommended] = &[
    ("timing = \"lan\"", "certificate_lifetime = \"{}\"", "5s", &["10s", "825d", "90d"]),
    ("timing = \"lan\"", "promise = \"{}\"", "10ms", &["300ms", "10s"]),
    ("timing = \"lan\"", "voter_timeout = \"{}\"", "9s", &["10s", "1m", "0"]),
    ("timing = \"lan\"", "bindings_max = {}", "0", &["1", "2000000"]),
    ("timing = \"lan\"", "timing = \"{}\"", "x", &["lan", "fast", "wan"]),
    ("\"10.0.0.100/24\"", "\"{}\"", "x", &["10.0.0.100/24"]),
    ("[5012, \"5014-5019\", 5022]", "[{}]", "0", &["1", "65535", "\"5014-5019\""]),
    ("balance = \"roundrobin\"", "balance = \"{}\"", "x", &["roundrobin", "leastconn", "source", "first", "random"]),
    ("balance = \"roundrobin\"", "retries = {}", "101", &["0", "100"]),
    ("balance = \"roundrobin\"", "observe = {}", "0", &["1"]),
    ("balance = \"roundrobin\"", "connect_timeout = \"{}\"", "0", &["5s"]),
    ("inter = \"5s\"", "inter = \"{}\"", "x", &["500ms", "5s", "30m", "2d"]),
    ("expire = \"30m\"", "expire = \"{}\"", "0", &["5s"]),
    ("by = \"client-ip\"", "mask = {}", "33", &["0", "32"]),
    ("by = \"client-ip\"", "mask6 = {}", "129", &["0", "128"]),
    ("by = \"client-ip\"", "mode = \"{}\"", "x", &["commit", "async"]),
    ("fall = 3", "fall = {}", "1001", &["1", "1000"]),
    ("on_down = \"purge\"", "on_down = \"{}\"", "x", &["finish", "purge", "keep"]),
    ("weight = 1", "weight = {}", "257", &["0", "256"]),
    ("weight = 1", "port = {}", "0", &["1", "65535"]),
    ("node = \"node-1\"", "address = \"{}\"", "x y", &["10.0.0.1", "print01.example.org"]),
    ("timing = \"lan\"", "journal = { keep = \"{}\" }", "5s", &["1m", "825d", "0"]),
    ("timing = \"lan\"", "journal = { size = \"{}\" }", "1000", &["1M", "256M"]),
    ("balance = \"roundrobin\"", "keepalive = \"{}\"", "10h", &["1s", "9h", "0"]),
    ("balance = \"roundrobin\"", "certificate = { port = {} }", "0", &["1", "65535"]),
    ("balance = \"roundrobin\"", "certificate = { port = 443, days = {} }", "0", &["1", "398"]),
    ("tcp = 5022", "all = {}", "[]", &["[{ tcp = 5555 }, { tcp = 5022 }]"]),
    ("tcp = 5022", "http = 80, status = {}", "99", &["100", "599", "\"200-399\"", "[\"200-299\", 401]"]),
    ("tcp = 5022", "exchange = 80, expect = \"a\", within = {}", "0", &["1", "65536"]),
    ("backend = \"ts\"", "backend = \"g\"\n[[group]]\nname = \"g\"\nbalance = \"roundrobin\"\n[[group.member]]\nbackend = \"ts\"\nweight = {}", "0", &["1", "256"]),
];

const AGENT: &str = "name = \"n\"\ndata_dir = \"/d\"\nlisten = \"10.0.0.1:7400\"\n# more\n";

#[rustfmt::skip]
const FOR_AGENTS: &[Recommended] = &[
    ("# more", "workers = {}", "257", &["0", "256"]),
    ("# more", "proxy_port = {}", "0", &["1", "65535"]),
    ("# more", "vip = \"{}\"", "x", &["kernel", "packet", "bind", "none"]),
    ("# more", "role = \"{}\"", "x", &["server", "witness"]),
    ("# more", "fence = \"{}\"", "x", &["auto", "nftables", "lifetime"]),
    ("# more", "on_claim = \"{}\"", "x", &["defend", "yield"]),
    ("# more", "gateway = \"{}\"", "x", &["10.0.0.254"]),
    ("# more", "backup = { secret = \"s\", every = \"{}\" }", "5s", &["1m", "24d", "1d"]),
    ("# more", "backup = { secret = \"s\", keep = {} }", "0", &["1", "1000"]),
];

#[test]
fn each_value_that_a_remedy_recommends_is_accepted() {
    try_each(RECOMMENDED, GOOD, |text| parse_cluster("c", text).map(drop));
    try_each(FOR_AGENTS, AGENT, |text| {
        AgentConfig::parse("a", text).map(drop)
    });
}

#[test]
fn a_missing_bracket_is_reported_at_its_list() {
    for list in ["[515", "[515 # LPD", "[\n  515,\n  9100"] {
        for next in ["backend = 'b'", "\n[[backend]]"] {
            let text = format!("[[frontend]]\nlisteners = {list}\n{next}\n");
            let problem = parse_cluster("c", &text).unwrap_err().0.remove(0);
            assert_eq!(
                (problem.line, problem.key.as_str(), problem.remedy.as_str()),
                (2, "listeners", "close it with `]`"),
                "{text}"
            );
        }
    }
}

fn try_each(rows: &[Recommended], good: &str, parse: impl Fn(&str) -> Result<(), Problems>) {
    for (from, to, refused, values) in rows {
        assert!(good.contains(from), "{from}");
        let with = |value: &str| parse(&good.replacen(from, &to.replace("{}", value), 1));
        let problems = with(refused).expect_err(to).0;
        for value in *values {
            let read = with(value);
            assert!(read.is_ok(), "{to} with {value}: {}", read.unwrap_err());
            let remedy = &problems[0].remedy;
            assert!(remedy.contains(value), "{to}: {remedy} names {value}");
        }
    }
}
