//! Imported and exported checks reach the same verdicts in the agent and in HAProxy.

mod generate;
mod verdicts;

use super::{haproxy_is_installed, import_haproxy, read, refused};
use generate::{Dialect, Generator};
use ha_core::model::check::CheckKind;
use verdicts::{Case, compare};

#[derive(Clone, Copy, PartialEq)]
enum Protocol {
    Tcp,
    Http,
}

/// The check of a backend with these rules, or the reason for its refusal.
fn import_rules(rules: &str) -> Result<CheckKind, String> {
    let text = format!("listen l\n bind :80\n{rules}\n server s 10.0.9.1:80 check\n");
    let imported = import_haproxy("haproxy.cfg", &text);
    match refused(&imported).first() {
        Some(finding) => Err(finding.message.clone()),
        None => Ok(first_check(&imported.cluster)),
    }
}

fn first_check(cluster: &str) -> CheckKind {
    let config = read("cluster", cluster);
    let backend = &config.backends[0];
    let check = backend.servers[0].check.as_ref().or(backend.check.as_ref());
    check.unwrap().kind.clone()
}

/// The rules that send the request of case `number`, and test the response with `expect`.
fn rules(protocol: Protocol, number: usize, expect: &str) -> String {
    match protocol {
        Protocol::Http => format!("option httpchk GET /{number}\nhttp-check expect {expect}"),
        Protocol::Tcp => format!(
            "option tcp-check\ntcp-check send \"RAW /{number} \\r\\n\\r\\n\"\ntcp-check expect {expect}"
        ),
    }
}

fn imported(protocol: Protocol, number: usize, pcre: &str) -> Result<Case, String> {
    let rules = rules(protocol, number, &format!("rstring '{pcre}'"));
    import_rules(&rules).map(|check| Case { rules, check })
}

/// Fails with the difference that the export reports for the pattern.
fn exported(protocol: Protocol, number: usize, pattern: &str) -> Result<Case, String> {
    ha_health_check::check_pattern(pattern).map_err(|error| error.to_string())?;
    let request = match protocol {
        Protocol::Http => format!("http = 80, path = '/{number}'"),
        Protocol::Tcp => {
            format!("exchange = 80, within = 16384, send = \"RAW /{number} \\r\\n\\r\\n\"")
        }
    };
    let cluster = format!(
        "[[virtual_ip]]\nname = 'v'\naddress = '10.0.0.100/24'\n\
         [[frontend]]\nname = 'f'\nvirtual_ip = 'v'\nlisteners = [80]\nbackend = 'b'\n\
         [[backend]]\nname = 'b'\ncheck = {{ {request}, expect = '{pattern}' }}\n\
         [[backend.server]]\nname = 's'\naddress = '10.0.9.1'\n"
    );
    let export = ha_import::export(&cluster, &[]).unwrap();
    let mut differences = export.differences.iter().map(|found| format!("{found:?}"));
    if let Some(difference) = differences.find(|text| text.contains("regular expression")) {
        return Err(difference);
    }
    let (_, expect) = export.haproxy.rsplit_once("-check expect ").unwrap();
    Ok(Case {
        rules: rules(protocol, number, expect.lines().next().unwrap()),
        check: first_check(&cluster),
    })
}

/// Serves `replies[case][server]`, and returns the verdicts on which both agree.
fn compare_replies(cases: &[Case], replies: Vec<Vec<Vec<u8>>>) -> Vec<bool> {
    compare(cases, replies[0].len(), move |server, request| {
        let number: usize = request.split(' ').nth(1).unwrap()[1..].parse().unwrap();
        let head = if request.starts_with("RAW") {
            ""
        } else {
            "HTTP/1.0 200 OK\r\n\r\n"
        };
        [head.as_bytes(), &replies[number][server]].concat()
    })
}

type Convert = fn(Protocol, usize, &str) -> Result<Case, String>;

/// Each example is a pattern, a reply that passes and one that fails.
fn assert_examples(convert: Convert, examples: &[(&str, &[u8], &[u8])]) {
    if !haproxy_is_installed() {
        return;
    }
    let (mut cases, mut replies) = (Vec::new(), Vec::new());
    for protocol in [Protocol::Tcp, Protocol::Http] {
        for (pattern, good, bad) in examples {
            cases.push(convert(protocol, cases.len(), pattern).expect(pattern));
            replies.push(vec![good.to_vec(), bad.to_vec()]);
        }
    }
    for (case, verdicts) in cases.iter().zip(compare_replies(&cases, replies).chunks(2)) {
        assert_eq!(verdicts, [true, false], "{}", case.rules);
    }
}

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn imported_patterns_keep_the_meaning_of_pcre() {
    assert_examples(
        imported,
        &[
            ("^220.*ready", b"220 B\xfcro ready\r\n", b"220\nready"),
            (r"\xff", b"\0\xff", "ÿ".as_bytes()),
            ("^primary$|^leader$", b"primary\n", b"primary\n\n"),
            (r"\<status\>UP", b"<status>UP</status>", b"status UP"),
            (r"^\w+$", b"ok", "ü".as_bytes()),
            ("[a&&b]", b"&", b"c"),
            ("[[a]b]", b"[b]", b"b"),
            ("ü?", b"\xc3", b"u"),
            (r#"{"up":1}"#, br#"{"up":1}"#, b"up"),
            (".*", b"\n", b""),
        ],
    );
}

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn exported_patterns_keep_the_meaning_of_the_agent() {
    let long = format!("220 {} Büro ready", "x".repeat(12_000));
    assert_examples(
        exported,
        &[
            ("^220.*ready", long.as_bytes(), b"220 B\xfcro ready"),
            (r"\xff", "ÿ".as_bytes(), b"\xff"),
            (r"(?-u)\x00\xff", b"a\0\xff", b"\xff"),
            ("^OK$", b"OK", b"OK\n"),
            (r"(?-u)\<UP\>", b"is UP", b"UPS"),
            ("[a-c&&b]", b"b", b"&"),
            (r"(?m)a\n^", b"a\n", b"a"),
            (r"(?s-u)^...\x00\x0a", b"\n\0\0\0\n", b"\n\0\0\0\xff"),
        ],
    );
}

fn assert_generated(dialect: Dialect, convert: Convert) {
    const BATCH: usize = 100;
    if !haproxy_is_installed() {
        return;
    }
    let seeds = if std::env::var_os("HA_FULL").is_some() {
        100
    } else {
        3
    };
    let (mut converted, mut verdicts) = (0, Vec::new());
    for seed in 0..seeds {
        let mut generator = Generator::new(dialect, seed as u64);
        let (mut cases, mut replies) = (Vec::new(), Vec::new());
        for protocol in [Protocol::Tcp, Protocol::Http]
            .into_iter()
            .cycle()
            .take(BATCH)
        {
            let (pattern, samples) = generator.pattern_and_replies();
            if let Ok(case) = convert(protocol, cases.len(), &pattern) {
                cases.push(case);
                replies.push(samples);
            }
        }
        converted += cases.len();
        verdicts.extend(compare_replies(&cases, replies));
    }
    let (patterns, all) = (seeds * BATCH, verdicts.len());
    let up = verdicts.iter().filter(|up| **up).count();
    println!("{dialect:?}: {converted} of {patterns} patterns converted, {up} of {all} checks UP");
    assert!(converted * 2 > patterns, "too many patterns are refused");
    assert!(
        (all / 5..all * 4 / 5).contains(&up),
        "the verdicts are one-sided"
    );
}

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn generated_patterns_agree_after_import() {
    assert_generated(Dialect::Pcre, imported);
}

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn generated_patterns_agree_after_export() {
    assert_generated(Dialect::Agent, exported);
}

#[test]
fn ordinary_patterns_stay_readable_and_round_trip() {
    for (pcre, ours) in [
        ("SUCCESS|OK", "SUCCESS|OK"),
        (r"^\+OK [a-z0-9._-]{1,8}", r"^\+OK [a-z0-9._-]{1,8}"),
        ("^(OK|fine)$", r"^(OK|fine)\n?$"),
        (r"^OK\z", "^OK$"),
        (r"^220.*v\d+", r"(?-u)^220.*v\d+"),
        ("(?s)a.b", "(?s-u)a.b"),
        ("(?i)ready", "(?i)ready"),
        ("(?m)^up$", "(?m)^up$"),
        ("Büro", "Büro"),
    ] {
        let there = imported(Protocol::Http, 0, pcre).unwrap();
        let CheckKind::Http(http) = there.check else {
            panic!("{pcre}")
        };
        assert_eq!(http.expect.as_deref(), Some(ours));
        let back = exported(Protocol::Http, 0, ours).unwrap().rules;
        let unquoted = back
            .replace('"', "")
            .replace(r"\$", "$")
            .replace(r"\\", r"\");
        assert!(
            format!("{unquoted} ").contains(&format!(" rstring {pcre} ")),
            "{back}"
        );
    }
}

#[test]
fn a_refusal_names_the_construct() {
    let deep = "(".repeat(1000);
    for (pcre, named) in [
        ("a(?!b)", "lookahead (`(?!`)"),
        ("(?<=a)b", "lookbehind"),
        ("a++a", "possessive quantifier (`++`)"),
        (r"(a)\1", "backreference"),
        (r"a\v", r"`\v`"),
        (r"a$\n", "end anchor"),
        (r"(?m)a\n^", "multi-line anchor"),
        ("a{,2}", "PCRE version"),
        ("^(OK)?$", "empty response"),
        ("(a{1000}){1000}", "too large"),
        (&deep, "nested groups"),
    ] {
        let message = imported(Protocol::Tcp, 0, pcre).unwrap_err();
        assert!(message.contains(named), "{pcre}: {message}");
    }
    for (ours, named) in [
        (r"\w", "large class"),
        (r"\bUP", "word boundary"),
        ("^$", "empty response"),
        ("(ab|cd){5000}", "too large"),
    ] {
        let message = exported(Protocol::Tcp, 0, ours).unwrap_err();
        assert!(message.contains(named), "{ours}: {message}");
    }
    for (rule, named) in [
        ("option httpchk get /alive", "upper-case"),
        ("http-check send meth M-SEARCH", "upper-case"),
        ("http-check send meth POST body x", "body"),
        ("http-check expect rstatus ^2.*+0", "possessive"),
    ] {
        let message = import_rules(&format!("option httpchk\n{rule}")).unwrap_err();
        assert!(message.contains(named), "{rule}: {message}");
    }
}

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn each_method_announces_the_same_body_as_in_haproxy() {
    const REQUIRED: [&str; 3] = [
        "\r\ncontent-length: 0\r\n",
        "content-length",
        "transfer-encoding",
    ];
    if !haproxy_is_installed() {
        return;
    }
    let case = |method| {
        let rules = format!("option httpchk {method} /");
        let check = import_rules(&rules).unwrap();
        Case { rules, check }
    };
    let methods = "POST GET HEAD OPTIONS PUT DELETE PATCH TRACE CONNECT PROPFIND";
    let cases: Vec<Case> = methods.split(' ').map(case).collect();
    let verdicts = compare(&cases, REQUIRED.len(), |server, request| {
        let status = if request.contains(REQUIRED[server]) {
            200
        } else {
            411
        };
        format!("HTTP/1.0 {status} -\r\n\r\n").into_bytes()
    });
    assert_eq!(verdicts[..3], [true, true, false]);
}
