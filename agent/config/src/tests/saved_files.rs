//! Files as people type them: ambiguous ones get an error or a warning with line and cause.

use super::*;

fn warnings(text: &str, known: &NodeNames<'_>) -> Vec<String> {
    valid(text);
    cluster_warnings("c", text, known)
}

#[test]
fn typing_mistakes_are_named_with_their_line() {
    let backslash = "a backslash in double quotes";
    for (line, cause) in [
        (r#"socket = "C:\ProgramData\ha""#, backslash),
        (r#"socket = "C:\temp\new""#, backslash),
        (r#"socket = "C:\temp\""#, backslash),
        (r#"socket = "\\server\share""#, backslash),
        (r#"socket = "\\server\new""#, backslash),
        ("address = 10.0.0.1", "needs quotes"),
        ("role = “server”", "“ (U+201C)"),
        ("role = \"server”", "” (U+201D)"),
        ("role =\u{a0}\"server\"", "U+00A0"),
        ("\x1b[34mrole\x1b[0m = 'server'", "U+001B"),
    ] {
        let message = agent(line).unwrap_err().to_string();
        let is_named = message.starts_with("agent.toml:4: ") && message.contains(cause);
        assert!(is_named, "{line}: {message}");
    }
    for written in ["5014-5019", "80 - 90"] {
        let problems = parse_cluster("c", &GOOD.replace("\"5014-5019\"", written)).unwrap_err();
        assert_eq!(problems.0[0].line, 10);
        assert_first(&problems, "listeners", "", "a port range needs quotes");
    }
}

#[test]
fn text_that_the_raft_log_refuses_is_a_problem_of_its_line() {
    let marked = GOOD.replace("timing", "# \u{200e}\ntiming");
    let problems = parse_cluster("c", &marked).unwrap_err();
    assert_eq!(problems.0[0].line, 3);
    assert_first(&problems, "", "U+200E", "remove");
    let text = format!(
        "{GOOD}[[notify]]\nname = \"n\"\nmail = \"a@example.org\"\nfrom = \"b@example.org\"\nmailer = \"m:587\"\nsecret = \"s\"\nuser = \"corp\\tom\"\n"
    );
    let problems = parse_cluster("c", &text).unwrap_err();
    assert_eq!(
        problems.0[0].line as usize,
        text.lines().count(),
        "{problems}"
    );
}

#[test]
fn an_argument_with_valid_escapes_keeps_its_meaning_and_gets_a_warning() {
    let action = |argument: &str| {
        let more = format!("[[action]]\nname = \"a\"\ncommand = [\"/bin/echo\", {argument}]");
        agent(&more).unwrap();
        agent_warnings("a", &more)
    };
    let found = action(r#""C:\temp\new""#);
    assert!(found[0].starts_with("a:3: command: ") && found[0].contains("single quotes"));
    assert!(action("'''a\r\nb'''")[0].contains("CRLF"));
    for intended in [r"'C:\temp\new'", r#""C:\\temp\\new""#, r#""a\tb\n""#] {
        assert_eq!(action(intended), [""; 0], "{intended}");
    }
}

#[test]
fn bare_numbers_mean_milliseconds_and_get_a_warning() {
    let with = |[inter, down, receive, expire]: [&str; 4]| {
        let check =
            format!("probe_interval = {inter}, passdetect_interval = {down}, receive = {receive}");
        GOOD.replace("inter = \"5s\"", &check)
            .replace("\"30m\"", expire)
    };
    let bare = with(["15", "\"60\"", "10", "30"]);
    let units = with(["\"15ms\"", "\"60ms\"", "\"10ms\"", "\"30ms\""]);
    assert_eq!(valid(&bare), valid(&units));
    assert_eq!(warnings(&units, &NodeNames::default()), [""; 0]);
    let found = warnings(&bare, &NodeNames::default());
    assert_eq!(found.len(), 4, "{found:?}");
    assert_eq!(
        found[0],
        "c:15: expire: found 30 without a unit, which means milliseconds; write \"30s\" for seconds, or \"30ms\""
    );
    let action = "workers = 2\n[[action]]\nname = \"a\"\nservice = \"s\"\ntimeout = 120";
    let found = agent_warnings("a", action);
    assert!(found.len() == 1 && found[0].starts_with("a:5: timeout: found 120"));
}

#[test]
fn names_that_differ_only_in_case_get_a_warning() {
    let hook = "[[hook]]\nname = \"h\"\nof = \"Management\"\nlabel = \"SPOC\"\nfile = \"spoc\"\n";
    let text = format!("{GOOD}{hook}");
    assert_eq!(warnings(&text, &NodeNames::default()), [""; 0]);
    let mut node = agent("labels = [\"management\", \"spoc\"]").unwrap();
    node.name = "Node-1".to_owned();
    let found = warnings(&text, &NodeNames::of_agent(&node));
    let keys: Vec<_> = found.iter().filter_map(|w| w.split(": ").nth(1)).collect();
    assert_eq!(keys, ["of", "label", "node"], "{found:?}");
    let both = text.replace("Management", "spoc");
    let found = warnings(&both, &NodeNames::default());
    assert!(found[0].contains("\"SPOC\", which differs only in case from \"spoc\""));
    let node = agent("labels = [\"spoc\", \"SPOC\"]").unwrap();
    assert!(NodeNames::of_agent(&node).case_warnings()[0].contains("labels SPOC and spoc"));
}

#[test]
fn line_ends_without_a_line_feed_are_named() {
    let found = parse_cluster("c", &GOOD.replace('\n', "\r")).unwrap_err();
    assert_first(
        &found,
        "",
        "carriage return must be followed by newline",
        "CRLF",
    );
}

#[test]
fn a_missing_key_is_not_blamed_on_the_first_line() {
    for start in ["", "# A comment\n"] {
        let text = format!("{start}name = 'a'\ndata_dir = '/x'\n");
        let problems = AgentConfig::parse("a", &text).unwrap_err();
        assert_first(&problems, "listen", "required", "`listen = ...`");
    }
}
