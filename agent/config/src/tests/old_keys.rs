//! Keys and tables that have a current and an older name.

use super::*;
use crate::with_current_keys;

const NODE: &str = "name = 'a'\ndata_dir = '/d'\nlisten = '10.0.0.1:7400'\n";
const WEBHOOK: &str = "[[notify]]\nname = 'n'\nwebhook = 'https://example.org/'\n";
const BACKEND: &str = "[[backend]]\nname = 'b'\nserver = [{ name = 's', node = 'n' }]\n";
const GROUP: &str = "backend = [{ name = 'b', server = [{ name = 's', node = 'n' }] }]\n[[group]]\nname = 'g'\nmember = [{ backend = 'b' }]\n";
const ACTION: &str = "[[action]]\nname = 'x'\ncommand = ['/bin/true']\n";

struct Renamed {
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
const CLUSTER: &[Renamed] = &[
    Renamed { head: "[cluster]\n", table: "cluster.", names: ["failover_timeout", "promise"], valid: "@ = '2s'\n", invalid: "@ = '1ms'\n" },
    Renamed { head: "[cluster]\n", table: "cluster.", names: ["sticky_sessions_max", "bindings_max"], valid: "@ = 7\n", invalid: "@ = 0\n" },
    Renamed { head: "[cluster]\n", table: "cluster.", names: ["history", "journal"], valid: "@ = { mask = 8 }\n", invalid: "@ = { mask = 33 }\n" },
    Renamed { head: "[cluster]\n", table: "cluster.", names: ["history", "journal"], valid: "@.size = '2M'\n", invalid: "@.size = 1\n" },
    Renamed { head: "[cluster.history]\n", table: "cluster.history.", names: ["retention", "keep"], valid: "@ = '7d'\n", invalid: "@ = '1s'\n" },
    Renamed { head: "[cluster.journal]\n", table: "cluster.history.", names: ["retention", "keep"], valid: "@ = '7d'\n", invalid: "@ = '1s'\n" },
    Renamed { head: BACKEND, table: "backend.persistence.", names: ["table", "group"], valid: "persistence.@ = 't'\n", invalid: "persistence.@ = 'a b'\n" },
    Renamed { head: GROUP, table: "group.", names: ["balance", "policy"], valid: "@ = 'priority'\n", invalid: "@ = 'none'\n" },
    Renamed { head: WEBHOOK, table: "notify.", names: ["rate_limit", "at_most"], valid: "@ = '3/1m'\n", invalid: "@ = 'many'\n" },
    Renamed { head: "[cluster]\n", table: "", names: ["trigger", "when"], valid: "[[@]]\nname = 't'\non = 'server-up'\ndo = 'x'\n", invalid: "[[@]]\nname = 't'\non = 'never'\ndo = 'x'\n" },
    Renamed { head: "[cluster]\n", table: "", names: ["consistency_check", "same"], valid: "[[@]]\nname = 'c'\nlabel = 'l'\nfile = 'f'\n", invalid: "[[@]]\nname = 'a b'\nlabel = 'l'\nfile = 'f'\n" },
];

#[rustfmt::skip]
const AGENT: &[Renamed] = &[
    Renamed { head: "", table: "", names: ["on_conflict", "on_claim"], valid: "@ = 'yield'\n", invalid: "@ = 'never'\n" },
    // A flag can only have the wrong type, which is reported under the bare name.
    Renamed { head: ACTION, table: "", names: ["manual", "by_hand"], valid: "@ = true\n", invalid: "@ = 1\n" },
];

fn verify<T: PartialEq + std::fmt::Debug>(
    keys: &[Renamed],
    parse: impl Fn(&str) -> Result<T, Problems>,
) {
    for renamed in keys {
        let with = |lines: &str| parse(&format!("{}{lines}", renamed.head));
        let [new, old] = renamed.names.map(|name| renamed.valid.replace('@', name));
        let parsed = with(&new).unwrap();
        assert_eq!(parsed, with(&old).unwrap(), "{new}");
        assert_ne!(parsed, with("").unwrap(), "{new} has no effect");

        let Problems(both) = with(&format!("{new}{old}")).unwrap_err();
        let [name, old_name] = renamed.names;
        assert_eq!(both[0].found, format!("both `{name}` and `{old_name}`"));
        assert!(both[0].key.ends_with(old_name), "{}", both[0]);
        assert!(both[0].line > 2, "{}", both[0]);

        let [problems, of_old] = renamed
            .names
            .map(|name| with(&renamed.invalid.replace('@', name)).unwrap_err());
        assert_eq!(problems, of_old);
        let key = format!("{}{name}", renamed.table);
        assert!(problems.0[0].key.starts_with(&key), "{key}: {problems}");
    }
}

#[test]
fn both_names_give_the_same_result_and_exclude_each_other() {
    verify(CLUSTER, |text| parse_cluster("c", text));
    verify(AGENT, |text| {
        AgentConfig::parse("a", &format!("{NODE}{text}"))
    });
}

#[test]
fn table_limits_apply_under_both_names() {
    for (names, keys, max) in [
        (["trigger", "when"], "do = 'x'", 64),
        (["consistency_check", "same"], "label = 'l'", 32),
    ] {
        for table in names {
            let text = format!("[[{table}]]\nname = 'n'\n{keys}\n").repeat(max + 1);
            let Problems(problems) = parse_cluster("c", &text).unwrap_err();
            assert_eq!(problems[0].key, names[0]);
            assert_eq!(problems[0].remedy, format!("use at most {max}"));
        }
    }
}

#[test]
fn every_spelling_is_converted_and_no_other_byte_changes() {
    for (old, new) in [
        (
            "[[when]] # when\r\n[[ 'when' ]]\r\n",
            "[[trigger]] # when\r\n[[ trigger ]]\r\n",
        ),
        (
            r#"cluster."pro\u006dise" = 'promise'"#,
            "cluster.failover_timeout = 'promise'",
        ),
        (
            "[cluster]\njournal.keep = 0\nname = 'a'\njournal . size = 1",
            "[cluster]\nhistory.retention = 0\nname = 'a'\nhistory . size = 1",
        ),
        (
            "cluster = { journal = { keep = 0 }, promise = 1 }\nsame = []",
            "cluster = { history = { retention = 0 }, failover_timeout = 1 }\nconsistency_check = []",
        ),
        (
            "notify = [{ headers = { at_most = '' } }, { at_most = '0' }]",
            "notify = [{ headers = { at_most = '' } }, { rate_limit = '0' }]",
        ),
    ] {
        assert_eq!(with_current_keys(old), new);
    }
    for other in [
        "[backup]\nkeep = 3\n[[directory.group]]\n[[group]]\n[log]\njournal = true",
        "[facts]\nwhen = '''\n[[when]]\n'''",
        "'''when''' = []",
    ] {
        assert_eq!(with_current_keys(other), other);
    }
}

#[test]
fn each_table_of_a_list_chooses_its_own_name() {
    let channel =
        |name: &str, key: &str| format!("name = '{name}', webhook = 'https://h/', {key} = '0'");
    let channels = [channel("a", "at_most"), channel("b", "rate_limit")];
    let inline = format!("notify = [{{ {} }}]", channels.join(" }, { "));
    let headers = format!("[[notify]]\n{}", channels.join("\n[[notify]]\n")).replace(", ", "\n");
    assert_eq!(valid(&inline), valid(&headers));
    let second = BACKEND.replace("'b'", "'c'");
    let config = valid(&format!(
        "{BACKEND}persistence.group = 't'\n{second}[backend.persistence]\ntable = 't'"
    ));
    assert_eq!(
        config.backends[0].persistence,
        config.backends[1].persistence
    );
}

#[test]
fn two_names_of_a_table_are_not_merged() {
    let text = "[cluster.history]\nmask = 8\n[backup]\nsecret = 's'\n[cluster.journal]\nmask6 = 8";
    let problems = parse_cluster("c", text).unwrap_err();
    assert_eq!(
        problems.to_string(),
        "c:5: journal: found both `history` and `journal`; use only `history`: `journal` is its older name"
    );
}

#[test]
fn the_size_limit_applies_before_the_conversion() {
    let head = "cluster.promise = '2s'\n#";
    let text = head.to_owned() + &"x".repeat(crate::cluster_file::FILE_MAX - head.len());
    assert!(parse_cluster("c", &text).is_ok());
}

#[test]
fn an_old_name_gets_the_warnings_of_the_current_one() {
    let found = cluster_warnings("c", "[cluster]\npromise = 2000", &NodeNames::default());
    assert!(
        found[0].starts_with("c:2: failover_timeout: found 2000 without a unit"),
        "{found:?}"
    );
}
