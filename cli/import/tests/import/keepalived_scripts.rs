//! Runs script lines under keepalived and as imported actions, and compares arguments and results.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "keepalived runs in real time"
)]

use super::keepalived::{actions, of};
use super::{read, refused};
use ha_core::model::check::CheckKind;
use ha_health_check::{Action, CheckContext};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const TEST: &str = "keepalived_scripts::scripts_run_as_under_keepalived";
/// Set once the test runs in its own namespaces.
const INSIDE: &str = "HA_TEST_IN_NAMESPACES";
const BOUND: Duration = Duration::from_secs(60);
const GENERATED: usize = 60;

/// Saves its arguments, and fails if their number is odd.
const RECORDER: &str = r#"#!/bin/sh
case "$*" in *BACKUP*) exit;; esac
printf '%s\0' $# "$@" > "$0.new" && mv "$0.new" "$0.arguments"
exit $(($# % 2))
"#;
const HEAD: &str = "global_defs {\n script_user root\n vrrp_version 3\n}\n\
    $ONE=old\n$LATE=${ONE}\n$ONE=one # comment\n$TWO=\"a b\"\n";
const KEYWORDS: [&str; 3] = ["script", "notify_master", "notify"];

/// `@` stands for the recorder. Each line is tried with every keyword.
const RECORDED: [&str; 13] = [
    "@",
    r#""@ http://h/?a=1&b=2""#,
    r#""@ a && exit 0 || exit 1""#,
    r#""@ a | grep b >/dev/null 2>&1""#,
    r#""@ * ~ $HOME `id` $(id) a;b" # comment"#,
    r#""@ 'a b' '' \"c d\" # !""#,
    r#"'@ "a b" c'"#,
    r#""@ a\ b c\\ d 'e\\\\f' \x41 \101 \\n""#,
    r"@\ a",
    r#""@ $ONE ${ONE}s $ONE/x $LATE $ONE""#,
    "'@ ${TWO}'",
    r#""env @ a b""#,
    r#""sh -c '@ a && @ b c'""#,
];
/// Checks, and whether the node gets the address.
const CHECKS: [(&str, bool); 15] = [
    ("curl -sf http://127.0.0.1:8080/?up=0&quiet=1", false),
    ("curl -sf http://127.0.0.1:8080/?up=1&quiet=1", true),
    ("exit 0", true),
    ("exit 1", true),
    ("command -v sh", true),
    ("type sh", true),
    ("A=1 false", true),
    ("[[ -e / ]] && exit 1 || exit 0", true),
    ("[ -e /missing ]", false),
    ("false || true", false),
    ("</etc/passwd", true),
    ("</missing", false),
    ("< /missing", true),
    ("</etc/passwd && exit 1", true),
    ("</missing || exit 0", false),
];
const PIECES: &str = r#"a,b,7,é, , , ,	,'x y','',',\",\"p q\",\',\\,\\\\,\\ ,\ ,\\',\x41,\x,\x4142,\101,\t,\\n,\\cA,\\E,\q,&,&&,|,;,>,<,*,?,#,!,$,$ONE,${ONE},(,),`,=,{},"""#;

struct Case {
    keyword: &'static str,
    line: String,
    expected: Option<bool>,
}

#[derive(Debug, PartialEq, Eq)]
struct Observed {
    has_address: bool,
    arguments: Option<String>,
}

impl Case {
    fn new(keyword: &'static str, line: &str, expected: Option<bool>) -> Case {
        Case {
            keyword,
            line: line.to_owned(),
            expected,
        }
    }

    fn blocks(&self, id: usize, directory: &Path) -> String {
        let recorder = format!("{}/{id}", directory.display());
        let mut line = format!("{} {}", self.keyword, self.line.replace('@', &recorder));
        let mut script = String::new();
        if self.keyword == "script" {
            script = format!("vrrp_script s{id} {{\n {line}\n interval 600\n}}\n");
            line = format!("track_script {{\n s{id}\n }}");
        }
        format!(
            "{script}vrrp_instance v{id} {{\n interface near\n virtual_router_id {id}\n priority 90\n \
             advert_int 0.2\n virtual_ipaddress {{\n 10.1.0.{id}/32\n }}\n {line}\n}}\n"
        )
    }
}

fn fixed() -> Vec<Case> {
    let recorded = RECORDED
        .iter()
        .flat_map(|line| KEYWORDS.map(|k| Case::new(k, line, None)));
    let checks = CHECKS.map(|(text, up)| Case::new("script", &format!("\"{text}\""), Some(up)));
    recorded.chain(checks).collect()
}

/// Lines that import accepts. The others have faults such as an unclosed quote.
fn generated(seed: u64) -> Vec<Case> {
    let mut random = SmallRng::seed_from_u64(seed);
    let pieces: Vec<&str> = PIECES.split(',').collect();
    let cases = KEYWORDS.iter().cycle().take(2 * GENERATED).map(|keyword| {
        let length = random.random_range(1..10);
        let text: String = (0..length)
            .map(|_| pieces[random.random_range(0..pieces.len())])
            .collect();
        Case::new(keyword, &format!("\"@ {text}\""), None)
    });
    let text = |case: &Case| HEAD.to_owned() + &case.blocks(1, Path::new("/d"));
    let cases = cases.filter(|case| refused(&of(&text(case))).is_empty());
    let cases: Vec<Case> = cases.take(GENERATED).collect();
    assert_eq!(cases.len(), GENERATED, "import refuses most lines");
    cases
}

fn shell(script: &str, directory: &Path) {
    let mut shell = Command::new("sh");
    let status = shell.args(["-ec", script]).current_dir(directory).status();
    assert!(status.unwrap().success(), "{script}");
}

/// A directory with one recorder for each case.
fn recorders(count: usize) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let first = directory.path().join("recorder");
    fs::write(&first, RECORDER).unwrap();
    shell("chmod +x recorder", directory.path());
    for id in 1..=count {
        fs::hard_link(&first, directory.path().join(id.to_string())).unwrap();
    }
    directory
}

fn recorded(directory: &Path, id: usize) -> Option<String> {
    let bytes = fs::read(directory.join(format!("{id}.arguments"))).ok()?;
    Some(bytes.escape_ascii().to_string())
}

fn under_keepalived(cases: &[Case]) -> Vec<Observed> {
    let directory = recorders(cases.len());
    let path = directory.path();
    let blocks: String = (1..)
        .zip(cases)
        .map(|(id, case)| case.blocks(id, path))
        .collect();
    fs::write(path.join("conf"), HEAD.to_owned() + &blocks).unwrap();
    // The PID namespace ends keepalived's child processes with it.
    let mut keepalived = Command::new("unshare")
        .args(["--pid", "--kill-child", "--mount-proc"])
        .arg(ha_test_support::find_program("keepalived").unwrap())
        .args(["--dont-fork", "--log-console", "--no-syslog", "--vrrp"])
        .args(
            [("use-file", "conf"), ("pid", "pid"), ("vrrp_pid", "vrrp")]
                .map(|(option, name)| format!("--{option}={}/{name}", path.display())),
        )
        .env_clear()
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
        .stdout(Stdio::null())
        .stderr(fs::File::create(path.join("log")).unwrap())
        .spawn()
        .unwrap();
    let deadline = Instant::now() + BOUND;
    let observe = |(id, case): (usize, &Case)| loop {
        let log = fs::read(path.join("log")).unwrap();
        let log = String::from_utf8_lossy(&log);
        let has_address = log.contains(&format!("(v{id}) Entering MASTER STATE"));
        let has_failed = log.contains(&format!("VRRP_Script(s{id}) failed"));
        let arguments = recorded(path, id);
        if (has_address || has_failed) && (arguments.is_some() || !case.line.contains('@')) {
            break Observed {
                has_address,
                arguments,
            };
        }
        assert!(Instant::now() < deadline, "{log}\nv{id}: {}", case.line);
        std::thread::sleep(Duration::from_millis(50));
    };
    let observed = (1..).zip(cases).map(observe).collect();
    keepalived.kill().unwrap();
    keepalived.wait().unwrap();
    observed
}

async fn as_action(case: &Case, id: usize, directory: &Path) -> Observed {
    let found = of(&(HEAD.to_owned() + &case.blocks(id, directory)));
    assert!(refused(&found).is_empty(), "{}: {found:?}", case.line);
    let context = CheckContext::new(actions(&found).into_iter().map(|action| Action {
        name: action.name,
        command: action.command,
        service: None,
        ports: Vec::new(),
        by_hand: false,
        user: None,
        directory: action.directory,
        timeout: action.timeout,
    }));
    let floating = read(&case.line, &found.cluster)
        .virtual_ips
        .pop()
        .unwrap()
        .floating;
    let has_address = match floating.check.map(|check| check.kind) {
        Some(CheckKind::Command { action }) => context.run(&action, &[], BOUND).await.is_ok(),
        Some(other) => panic!("{other:?}"),
        None => true,
    };
    if let Some(action) = floating.on_gain {
        context.run_with_output(&action, &[], BOUND).await.unwrap();
    }
    Observed {
        has_address,
        arguments: recorded(directory, id),
    }
}

/// Answers 200 only to the whole query of a healthy service.
fn serve(listener: &TcpListener) {
    for mut client in listener.incoming().flatten() {
        let lines = BufReader::new(&client).lines().map_while(Result::ok);
        let request: String = lines.take_while(|line| !line.is_empty()).collect();
        let status = if request.contains("up=1&quiet=1") {
            200
        } else {
            503
        };
        let _ = write!(client, "HTTP/1.0 {status} Status\r\n\r\n");
    }
}

#[tokio::test]
#[ignore = "needs root: use tests/run"]
async fn scripts_run_as_under_keepalived() {
    if !ha_test_support::require_namespaces()
        || !ha_test_support::require_user_id(65_534)
        || !ha_test_support::require_programs(&["keepalived", "curl", "ip"])
    {
        return;
    }
    if std::env::var_os(INSIDE).is_none() {
        let output = Command::new("unshare")
            .args(["--net", "--pid", "--kill-child", "--mount-proc"])
            .arg(std::env::current_exe().unwrap())
            .args(["--include-ignored", "--exact", TEST])
            .env(INSIDE, "1")
            .output()
            .unwrap();
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        assert!(text.contains("ok. 1 passed"), "{text}");
        return;
    }
    let network = "ip link add name near type veth peer name far
        ip address add 10.0.0.1/24 dev near
        for link in lo near far; do ip link set dev $link up; done
        timeout 60 sh -c 'until ip link show dev near | grep -q state.UP; do sleep 0.05; done'";
    shell(network, Path::new("/"));
    let listener = TcpListener::bind("127.0.0.1:8080").unwrap();
    std::thread::spawn(move || serve(&listener));
    let seeds = if std::env::var_os("HA_FULL").is_some() {
        25
    } else {
        1
    };
    for cases in std::iter::once(fixed()).chain((0..seeds).map(generated)) {
        let directory = recorders(cases.len());
        for ((id, case), expected) in (1..).zip(&cases).zip(under_keepalived(&cases)) {
            let (keyword, line) = (case.keyword, &case.line);
            let observed = as_action(case, id, directory.path()).await;
            assert_eq!(observed, expected, "{keyword} {line}");
            assert_ne!(case.expected, Some(!observed.has_address), "{line}");
        }
    }
}
