//! The meaning of imported keepalived files, as keepalived.conf(5) describes it.

use super::{imported, read, refused};
use ha_core::model::check::CheckKind;
use ha_core::model::{Balance, ClusterConfig, Floating, LocalPorts, OnAllDown};
use ha_import::{ImportResult, InputFile};
use std::process::Command;

const SPOOL: &str = "vrrp_script spool {\n script \"/usr/local/bin/spooler-alive\"\n}\n";
const TRACK: &str = "track_script {\n spool\n }";

pub(super) fn instance(lines: &str) -> String {
    format!(
        "vrrp_instance print {{\n state BACKUP\n interface eth0\n virtual_router_id 7\n \
         virtual_ipaddress {{\n 10.0.0.100/24\n }}\n {lines}\n}}\n"
    )
}

pub(super) fn tracked_script(command: &str) -> String {
    format!("vrrp_script spool {{\n script \"{command}\"\n}}\n") + &instance(TRACK)
}

fn service(lines: &str, weights: [u32; 2]) -> String {
    let [a, b] = weights;
    format!(
        "virtual_server 10.0.0.100 53 {{\n protocol TCP\n {lines}\n \
         real_server 10.0.0.11 9100 {{\n weight {a}\n }}\n \
         real_server 10.0.0.12 9100 {{\n weight {b}\n }}\n}}\n"
    )
}

pub(super) fn of(text: &str) -> ImportResult {
    let name = "keepalived.conf";
    imported(&[], &[InputFile { name, text }])
}

#[track_caller]
fn config(found: &ImportResult) -> ClusterConfig {
    assert!(refused(found).is_empty(), "{:#?}", refused(found));
    read("keepalived.conf", &found.cluster)
}

#[track_caller]
fn floating(found: &ImportResult) -> Floating {
    config(found).virtual_ips.remove(0).floating
}

/// The actions in the report, as the agent reads them.
pub(super) fn actions(found: &ImportResult) -> Vec<ha_config::ActionConfig> {
    let head = "name = \"n\"\ndata_dir = \"/d\"\nlisten = \"10.0.0.1:7000\"\n";
    let text = head.to_owned() + &found.agent.join("\n");
    ha_config::AgentConfig::parse("agent.toml", &text)
        .unwrap()
        .actions
}

fn command(found: &ImportResult, name: &str) -> Vec<String> {
    let mut actions = actions(found);
    actions.retain(|action| action.name == name);
    actions.remove(0).command
}

pub(super) fn says(found: &ImportResult, words: &str) -> bool {
    let mut findings = found.findings.iter();
    findings.any(|f| f.message.contains(words) || f.remedy.contains(words))
}

#[test]
fn an_address_without_a_service_floats_and_follows_the_script() {
    let found = of(&(SPOOL.to_owned() + &instance(TRACK)));
    let floating = floating(&found);
    assert_eq!(floating.local_ports, LocalPorts::All);
    assert_eq!(floating.on_all_down, OnAllDown::Release);
    let (check, action) = (floating.check.unwrap(), "spool".to_owned());
    assert_eq!(check.kind, CheckKind::Command { action });
    assert_eq!((check.inter.as_secs(), check.rise, check.fall), (1, 1, 1));
    assert_eq!(command(&found, "spool"), ["/usr/local/bin/spooler-alive"]);
}

#[test]
fn ports_without_a_service_stay_with_the_machine() {
    let found = of(&(instance("") + &service("lb_algo rr", [1, 1])));
    assert_eq!(floating(&found).local_ports, LocalPorts::All);
    assert_eq!(config(&found).frontends.len(), 1);
    assert!(says(&found, "all other ports"));
    let strict = of(&format!(
        "global_defs {{\n vrrp_strict\n}}\n{}",
        instance("")
    ));
    assert_eq!(floating(&strict).local_ports, LocalPorts::None);
    assert!(says(&strict, "are refused"));
}

#[test]
fn a_script_with_the_word_ping_is_a_check_like_any_other() {
    let script =
        "vrrp_script spool {\n script \"/usr/bin/mysqladmin -pgeheim ping\"\n weight -20\n}\n";
    let found = of(&(script.to_owned() + &instance(TRACK)));
    assert_eq!(floating(&found).on_all_down, OnAllDown::Keep);
    let expected = ["/usr/bin/mysqladmin", "-pPASSWORD", "ping"];
    assert_eq!(command(&found, "spool"), expected);
    assert!(!says(&found, "gateway") && !format!("{found:?}").contains("geheim"));
}

#[test]
fn a_check_of_haproxy_is_kept_unless_haproxy_is_imported_too() {
    let text =
        "vrrp_script spool {\n script \"killall -0 haproxy\"\n}\n".to_owned() + &instance(TRACK);
    let expected = ["/usr/bin/env", "killall", "-0", "haproxy"];
    assert_eq!(command(&of(&text), "spool"), expected);
    let file = |text| [InputFile { name: "f", text }];
    let both = imported(
        &file("listen a\n bind *:80\n server s 10.0.0.1\n"),
        &file(&text),
    );
    assert_eq!(floating(&both).check, None);
}

#[test]
fn processes_services_and_other_interfaces_become_one_check() {
    let text = "vrrp_track_process db {\n process a.out\n}\n\
                vrrp_script spool {\n script \"systemctl is-active -q cups\"\n}\n";
    let tracks = "track_process {\n db\n }\n track_interface {\n eth0\n eth1\n }\n";
    let found = of(&(text.to_owned() + &instance(&format!("{tracks}{TRACK}"))));
    let kind = floating(&found).check.unwrap().kind;
    let name = "cups".to_owned();
    assert_eq!(kind.parts()[2..], [CheckKind::Service { name }]);
    assert_eq!(
        command(&found, "db"),
        ["/usr/bin/pgrep", "-x", "--", "a\\.out"]
    );
    assert_eq!(command(&found, "eth1")[3], "/sys/class/net/eth1/carrier");
}

#[test]
fn notify_scripts_get_keepaliveds_arguments_in_its_order() {
    let group = "vrrp_sync_group all {\n group {\n print\n }\n notify /bin/echo\n}\n";
    let scripts = "priority 90\n notify_master \"/bin/echo 'a b'\"\n notify_backup \"echo backup\"\n \
                   notify_fault \"/bin/echo fault\"\n notify \"/bin/echo any\"";
    let found = of(&(instance(scripts) + group));
    let floating = floating(&found);
    let output = |action: &Option<String>, cause| {
        let words = command(&found, action.as_ref().unwrap());
        let mut run = Command::new(&words[0]);
        let output = run.args(&words[1..]).env("HA_CAUSE", cause).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    let both =
        |first, state| format!("{first}\nany INSTANCE print {state} 90\nGROUP all {state} 0\n");
    assert_eq!(output(&floating.on_gain, "move"), both("a b", "MASTER"));
    assert_eq!(output(&floating.on_loss, "move"), both("backup", "BACKUP"));
    assert_eq!(output(&floating.on_loss, "fault"), both("fault", "FAULT"));
    assert_eq!(output(&floating.on_loss, "stop"), both("backup", "STOP"));
    assert!(says(&found, "background processes"));
}

#[test]
fn a_script_runs_as_root_only_if_keepalived_may_do_so() {
    for (global, user, is_guess) in [
        ("", "root", true),
        ("enable_script_security", "keepalived_script", false),
        ("enable_script_security\n script_user root", "root", false),
    ] {
        let scripts = instance(&format!("{TRACK}\n notify_master /a"));
        let found = of(&format!("global_defs {{\n {global}\n}}\n{SPOOL}{scripts}"));
        let line = format!("user = \"{user}\"");
        let actions = found.agent.iter().filter(|l| **l == line).count();
        assert_eq!((actions, says(&found, "if it exists")), (2, is_guess));
    }
}

#[test]
fn an_instance_interface_without_the_address_is_still_checked() {
    let text = instance("track_interface {\n eth0\n }");
    assert_eq!(
        floating(&of(&text.replace("/24", "/24 dev eth0"))).check,
        None
    );
    let found = of(&text.replace("/24", "/24 dev eth1"));
    assert!(floating(&found).check.is_some());
    assert_eq!(command(&found, "eth0")[3], "/sys/class/net/eth0/carrier");
    assert!(!says(&found, "interface = \"eth0\""));
}

#[test]
fn local_ports_are_closed_where_keepalived_drops_packets() {
    let (v4, v6) = ("10.0.0.100/24", "fd00::100/64");
    for (global, lines, address, expected) in [
        ("vrrp_strict", "accept", v4, LocalPorts::None),
        ("vrrp_strict", "accept", v6, LocalPorts::All),
        ("vrrp_iptables", "no_accept", v4, LocalPorts::None),
        ("vrrp_iptables", "strict_mode", v4, LocalPorts::All),
    ] {
        let text = format!("global_defs {{\n {global}\n}}\n{}", instance(lines));
        let found = of(&text.replace(v4, address));
        let vip = config(&found).virtual_ips.pop().unwrap();
        assert_eq!(vip.floating.local_ports, expected, "{address}: {text}");
        assert_eq!(says(&found, "old releases"), global == "vrrp_iptables");
    }
}

fn tracked_file(path: &str, weight: &str) -> String {
    format!("track_file f {{\n file {path}\n {weight}\n}}\n") + &instance("track_file {\n f\n }")
}

#[test]
fn a_tracked_file_of_weight_0_fails_with_any_number_but_0() {
    let found = of(&tracked_file("/etc/down", "weight 0"));
    assert_eq!(floating(&found).on_all_down, OnAllDown::Release);
    let words = command(&found, "f");
    assert_eq!(words[3], "/etc/down");
    let passes = |file: &str, content: &str| {
        let mut run = Command::new("/bin/sh");
        run.args(["-c", "printf %s \"$0\" | \"$@\"", content]);
        run.args(&words[..3]).arg(file).status().unwrap().success()
    };
    assert!(passes("/missing", "1"));
    for zero in ["", "0\n", "-00", "0x0", "0\n1\n", "down"] {
        assert!(passes("/dev/stdin", zero), "{zero:?}");
    }
    for other in ["1", "-1\n", "\n 10", "01", "0xa", "2 nodes"] {
        assert!(!passes("/dev/stdin", other), "{other:?}");
    }
}

#[test]
fn weights_and_ports_depend_on_the_scheduler_and_method() {
    let backend = |lines, weights| config(&of(&service(lines, weights))).backends.remove(0);
    let failover = backend("lb_algo fo", [2, 100]);
    assert_eq!(failover.balance, Balance::First);
    assert_eq!(failover.servers[0].address, Some([10, 0, 0, 12].into()));
    for (lines, written, expected) in [
        ("lb_algo rr", [2, 100], [1, 1]),
        ("lb_algo wrr", [2, 100], [2, 100]),
        ("lb_algo wlc", [1000, 500], [250, 125]),
    ] {
        let weights = backend(lines, written)
            .servers
            .into_iter()
            .map(|s| s.weight);
        assert_eq!(weights.collect::<Vec<_>>(), expected, "{lines}");
    }
    assert_eq!(backend("lb_kind NAT", [1, 1]).servers[0].port, Some(9100));
    let direct = backend(
        "lb_kind DR\n persistence_timeout 0\n nat_mask 255.0.0.0",
        [1, 1],
    );
    assert_eq!((direct.servers[0].port, direct.persistence), (None, None));
}

#[test]
fn a_brace_may_touch_a_name_or_be_missing_after_it() {
    let text = instance("") + &service("lb_algo rr", [1, 1]);
    for (from, to) in [("print {", "print{"), ("53 {", "53")] {
        assert_eq!(
            config(&of(&text.replace(from, to))),
            config(&of(&text)),
            "{to}"
        );
    }
    assert!(says(&of(&text.replace("address {", "address{")), "touches"));
}

/// keepalived 2.2 logs "track script spool not found, ignoring..." for each of these.
#[test]
fn a_check_that_is_undefined_or_defined_too_late_is_left_out() {
    let process =
        instance("track_process {\n db\n }") + "vrrp_track_process db {\n process db\n}\n";
    for (text, why) in [
        (instance(TRACK), "nothing with this name"),
        (instance(TRACK) + SPOOL, "comes later"),
        (process, "comes later"),
    ] {
        let found = of(&text);
        assert!(floating(&found).check.is_none(), "{text}");
        assert!(says(&found, why), "{found:?}");
    }
    // The order of included files is unknown.
    let (name, main) = ("keepalived.conf", instance(TRACK));
    let files = [main.as_str(), SPOOL].map(|text| InputFile { name, text });
    assert!(floating(&imported(&[], &files)).check.is_some());
}

#[test]
fn what_cannot_be_converted_is_refused() {
    for (text, words) in [
        (
            "virtual_server group g {\n}\n".to_owned(),
            "no `virtual_server_group`",
        ),
        (
            service("", [1, 1]).replace("10.0.0.11", "10.0.0.100"),
            "10.0.0.100 is a virtual IP",
        ),
        (
            service("", [1, 1])
                + "virtual_server 10.0.0.12 80 {\n real_server 10.0.0.13 80 {\n }\n}\n",
            "10.0.0.12 is a virtual IP",
        ),
        (
            SPOOL.to_owned() + &instance("track_script {\n spool weight 0 reverse\n }"),
            "reversed",
        ),
        (tracked_file("/etc/down", ""), "tracking a file"),
        (tracked_file("/tmp/down", "weight 0"), "can see"),
        (tracked_file("/a", "weight 0\n init_file"), "not create"),
        (instance("@one notify_master /bin/true"), "some hosts only"),
        (instance("notify_master \"/bin/echo \\n\""), "escape"),
        (
            instance("notify_backup /a root\n notify_fault /b nobody"),
            "different users",
        ),
        (
            instance("") + &instance("notify /a"),
            "other checks or scripts",
        ),
        (
            instance("").replace("/24", "/24 peer 10.0.0.9"),
            "address option",
        ),
        (instance("").replace("/24", "/33"), "invalid"),
        (service("quorum 2", [1, 1]), "total weight"),
        (service("", [1, 1]).repeat(2), "already uses"),
        (
            "global_defs {\n startup_script /a\n}\n".to_owned(),
            "no script",
        ),
        (
            "global_defs {\n new_feature\n}\n".to_owned(),
            "unknown keyword",
        ),
    ] {
        let found = of(&text);
        let mut lost = refused(&found).into_iter();
        assert!(
            lost.any(|f| f.message.contains(words)),
            "{text}\n{found:#?}"
        );
    }
}

/// Every line of this file has an effect.
#[test]
fn an_extra_argument_or_block_on_any_converted_line_is_refused() {
    let text = "vrrp_script s {\nscript /a\ninterval 2\nweight 2\nrise 2\nuser a b\n}\n\
        vrrp_instance v {\ninterface eth0\nvirtual_ipaddress {\n10.0.0.100/24 dev eth0\n}\n\
        track_script {\ns weight 3\n}\nnotify /a b c\n}\n\
        virtual_server 10.0.0.100 80 {\nlb_algo wrr\nlb_kind DR\npersistence_timeout 5\n\
        sorry_server 10.0.0.9 80\nreal_server 10.0.0.1 80 {\nweight 2\nHTTP_GET {\nretry 2\n\
        url {\npath /\nstatus_code 200\n}\n}\n}\n}\n";
    config(&of(text));
    let lines: Vec<&str> = text.lines().collect();
    for (at, line) in lines.iter().enumerate().filter(|(_, line)| **line != "}") {
        let edits = match line.strip_suffix('{') {
            Some(head) => [format!("{head}extra {{"), format!("{line}\nextra")],
            None => [format!("{line} extra"), format!("{line} {{\nextra\n}}")],
        };
        for edit in edits {
            let mut lines = lines.clone();
            lines[at] = &edit;
            let found = of(&lines.join("\n"));
            if edit == "track_script {\nextra" {
                // This is a valid line that names an undefined script.
                assert!(says(&found, "keepalived ignores this line"));
            } else {
                assert!(!refused(&found).is_empty(), "{edit}");
            }
        }
    }
}

#[test]
fn a_script_that_was_written_for_a_shell_gets_a_note() {
    let found = of(&tracked_script("exit 0"));
    assert!(floating(&found).check.is_none() && says(&found, "disables"));
    let found = of(&instance("notify_master \"cd /opt && ./start\""));
    assert!(floating(&found).on_gain.is_none() && says(&found, "disables"));
    assert!(says(&of(&tracked_script("ps ax | grep a")), "shell syntax"));
    assert!(!says(&of(&tracked_script("curl http://h/?a&b")), "shell"));
}

#[test]
fn a_value_after_a_flag_is_ignored() {
    let global = "global_defs {\n enable_script_security 0\n}\n";
    let found = of(&(global.to_owned() + &instance("no_accept 1\n notify /a")));
    assert_eq!(floating(&found).local_ports, LocalPorts::None);
    assert_eq!(
        actions(&found)[0].user.as_deref(),
        Some("keepalived_script")
    );
}

#[test]
fn a_udp_flow_lasts_as_long_as_in_lvs() {
    for (global, lines, seconds) in [
        ("", "protocol UDP", 300),
        ("lvs_timeouts tcp 900 udp 20", "protocol UDP", 20),
        ("lvs_timeouts udp 0", "protocol UDP", 300),
        ("", "protocol UDP\n ops", 30),
    ] {
        let text = format!("global_defs {{\n {global}\n}}\n") + &service(lines, [1, 1]);
        assert_eq!(
            config(&of(&text)).frontends[0].udp_timeout.as_secs(),
            seconds
        );
    }
}

#[test]
fn a_configuration_without_an_address_is_refused() {
    for text in ["", "! comment\n", "global_defs {\n router_id a\n}\n", SPOOL] {
        assert!(refused(&of(text))[0].message.contains("no `vrrp_instance`"));
    }
    let (name, main) = ("keepalived.conf", instance(""));
    config(&imported(
        &[],
        &[main.as_str(), ""].map(|text| InputFile { name, text }),
    ));
}

#[test]
fn a_refused_line_does_not_make_its_block_look_empty() {
    for (text, line) in [
        (instance("").replace("/24", "/99"), 6),
        ("vrrp_instance v {\n}\n".to_owned(), 1),
        (
            "virtual_server 10.0.0.100 80 {\n real_server db 80 {\n }\n}\n".to_owned(),
            2,
        ),
        (
            "virtual_server_group g {\n fwmark 1\n}\nvirtual_server group g {\n}\n".to_owned(),
            2,
        ),
        (
            "vrrp_sync_group g {\n group {\n typo\n }\n}\n".to_owned() + &instance(""),
            3,
        ),
        (tracked_script("/opt/check 'open"), 2),
    ] {
        let found = of(&text);
        assert_eq!(found.count.refused, 1, "{:#?}", refused(&found));
        assert_eq!(found.findings.last().unwrap().lines, [line], "{text}");
    }
}

#[test]
fn the_report_notes_that_a_missing_program_fails_the_check() {
    for command in ["/opt/check", "killall -0 nginx"] {
        assert!(says(&of(&tracked_script(command)), "program is missing"));
    }
}

#[test]
fn a_script_that_starts_with_a_builtin_is_left_out_by_name() {
    for builtin in ["command", "type", "hash", "exit", "[["] {
        let named = format!("`{builtin}` is built into the shell");
        let found = of(&tracked_script(&format!("{builtin} cupsd")));
        assert!(floating(&found).check.is_none() && says(&found, &named));
        let found = of(&instance(&format!("notify_master \"{builtin} cupsd\"")));
        assert!(floating(&found).on_gain.is_none() && says(&found, &named));
    }
    for program in ["test -e /a", "kill -0 1", "/usr/bin/command -v cupsd"] {
        assert!(floating(&of(&tracked_script(program))).check.is_some());
    }
    assert!(!says(&of(&tracked_script("KEY=geheim check")), "geheim"));
}

/// `keepalived -t` prints "no protocol set - defaulting to UDP".
#[test]
fn a_service_without_a_protocol_uses_udp() {
    let explicit = of(&service("protocol UDP", [1, 1]));
    let implicit = of(&service("", [1, 1]).replace("protocol TCP", ""));
    assert_eq!(config(&implicit), config(&explicit));
    assert!(says(&implicit, "`protocol` is not set"));
    assert!(!says(&explicit, "`protocol` is not set"));
}

#[test]
fn an_unknown_value_is_refused_with_the_valid_ones() {
    for (line, choices) in [
        ("lb_algo roundrobin", "rr, wrr, lc"),
        ("lb_kind nat", "NAT, DR or TUN"),
        ("protocol SCTP", "TCP or UDP"),
        ("inhibit_on_failure 1", "on or off"),
    ] {
        let found = of(&service(line, [1, 1]));
        assert!(refused(&found)[0].remedy.contains(choices), "{found:?}");
    }
}
