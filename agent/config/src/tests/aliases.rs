//! Keys and tables that have a current and an older name.

use super::*;

const NODE: &str = "name = 'a'\ndata_dir = '/d'\nlisten = '10.0.0.1:7400'\n";
const WEBHOOK: &str = "[[notify]]\nname = 'n'\nwebhook = 'https://example.org/'\n";
const ACTION: &str = "[[action]]\nname = 'x'\ncommand = ['/bin/true']\n";

struct Alias {
    /// The lines before the key.
    head: &'static str,
    /// The key's path up to its name.
    table: &'static str,
    names: [&'static str; 2],
    /// Lines in which `@` stands for the name.
    valid: &'static str,
    invalid: &'static str,
}

#[rustfmt::skip]
const CLUSTER: &[Alias] = &[
    Alias { head: "[cluster]\n", table: "cluster.", names: ["failover_timeout", "promise"], valid: "@ = '2s'\n", invalid: "@ = '1ms'\n" },
    Alias { head: "[cluster]\n", table: "cluster.", names: ["sticky_sessions_max", "bindings_max"], valid: "@ = 7\n", invalid: "@ = 0\n" },
    Alias { head: "[cluster]\n", table: "cluster.", names: ["history", "journal"], valid: "@ = { mask = 8 }\n", invalid: "@ = { mask = 33 }\n" },
    Alias { head: "[cluster]\n", table: "cluster.", names: ["history", "journal"], valid: "@.size = '2M'\n", invalid: "@.size = 1\n" },
    Alias { head: "[cluster.history]\n", table: "cluster.history.", names: ["retention", "keep"], valid: "@ = '7d'\n", invalid: "@ = '1s'\n" },
    Alias { head: "[cluster.journal]\n", table: "cluster.journal.", names: ["retention", "keep"], valid: "@ = '7d'\n", invalid: "@ = '1s'\n" },
    Alias { head: WEBHOOK, table: "notify.", names: ["rate_limit", "at_most"], valid: "@ = '3/1m'\n", invalid: "@ = 'many'\n" },
    Alias { head: "[cluster]\n", table: "", names: ["trigger", "when"], valid: "[[@]]\nname = 't'\non = 'server-up'\ndo = 'x'\n", invalid: "[[@]]\nname = 't'\non = 'never'\ndo = 'x'\n" },
    Alias { head: "[cluster]\n", table: "", names: ["consistency_check", "same"], valid: "[[@]]\nname = 'c'\nlabel = 'l'\nfile = 'f'\n", invalid: "[[@]]\nname = 'a b'\nlabel = 'l'\nfile = 'f'\n" },
];

#[rustfmt::skip]
const AGENT: &[Alias] = &[
    Alias { head: "", table: "", names: ["on_conflict", "on_claim"], valid: "@ = 'yield'\n", invalid: "@ = 'never'\n" },
    // A flag can only have the wrong type, which is reported under the bare name.
    Alias { head: ACTION, table: "", names: ["manual", "by_hand"], valid: "@ = true\n", invalid: "@ = 1\n" },
];

fn verify<T: PartialEq + std::fmt::Debug>(
    aliases: &[Alias],
    parse: impl Fn(&str) -> Result<T, Problems>,
) {
    for alias in aliases {
        let with = |lines: &str| parse(&format!("{}{lines}", alias.head));
        let [new, old] = alias.names.map(|name| alias.valid.replace('@', name));
        let parsed = with(&new).unwrap();
        assert_eq!(parsed, with(&old).unwrap(), "{new}");
        assert_ne!(parsed, with("").unwrap(), "{new} has no effect");

        let Problems(both) = with(&format!("{new}{old}")).unwrap_err();
        let [name, old_name] = alias.names;
        assert_eq!(both[0].found, format!("both `{name}` and `{old_name}`"));
        assert!(both[0].key.ends_with(old_name), "{}", both[0]);
        assert!(both[0].line > 2, "{}", both[0]);

        for name in alias.names {
            let Problems(problems) = with(&alias.invalid.replace('@', name)).unwrap_err();
            let key = format!("{}{name}", alias.table);
            assert!(problems[0].key.starts_with(&key), "{key}: {}", problems[0]);
        }
    }
}

#[test]
fn aliases_are_equivalent_mutually_exclusive_and_reported_as_written() {
    verify(CLUSTER, |text| parse_cluster("c", text));
    verify(AGENT, |text| {
        AgentConfig::parse("a", &format!("{NODE}{text}"))
    });
}

#[test]
fn table_limits_apply_under_both_names() {
    for (table, keys, max) in [
        ("trigger", "do = 'x'", 64),
        ("when", "do = 'x'", 64),
        ("consistency_check", "label = 'l'", 32),
        ("same", "label = 'l'", 32),
    ] {
        let text = format!("[[{table}]]\nname = 'n'\n{keys}\n").repeat(max + 1);
        let Problems(problems) = parse_cluster("c", &text).unwrap_err();
        assert_eq!(problems[0].key, table);
        assert_eq!(problems[0].remedy, format!("use at most {max}"));
    }
}

#[test]
fn a_syslog_channel_has_no_rate_limit_under_either_name() {
    for name in ["rate_limit", "at_most"] {
        let text = format!("[[notify]]\nname = 'n'\nsyslog = 'udp/h:514'\n{name} = '1/1h'");
        let Problems(problems) = parse_cluster("c", &text).unwrap_err();
        assert_eq!(problems[0].key, format!("notify.{name}"));
    }
}
