//! Passwords stay out of the findings, and out of actions if they can be recognised.

use super::import_haproxy;
use super::keepalived::{actions, instance, of, says, tracked_script};

#[test]
fn a_recognisable_password_appears_nowhere() {
    for command in [
        "/usr/bin/ldapwhoami -x -D cn=probe -w geheim",
        "ldapsearch -xw 'sehr geheim'",
        "ldapsearch -h redis-1 -wgeheim",
        "sqlcmd -U sa -P geheim",
        "timeout 2 mosquitto_pub -P geheim",
        "mysql test -pgeheim",
        "smbclient -U user%geheim",
        "smbclient --user=user%geheim",
        "curl https://user:geheim@host/",
        "curl -sfu user:geheim host",
        "curl -H 'X-Api-Key: geheim' host",
        "redis-cli -u redis://:geheim@host",
        "sqlplus user/geheim@db",
        "env MYSQL_PWD=geheim mysql",
        "sh -c 'true; echo AUTH geheim | nc host 6379'",
        "sh -c 'ldapwhoami -w \\\"sehr geheim\\\"'",
        "/opt/check -p geheim",
        "/opt/mysql_check.sh -pgeheim",
        "/opt/check test -p geheim",
        "/opt/check '--db-password=sehr geheim'",
    ] {
        for text in [
            tracked_script(command),
            instance(&format!("notify \"{command}\"")),
        ] {
            let found = of(&text);
            assert!(!format!("{found:?}").contains("geheim"), "{found:?}");
            assert!(says(&found, "replace PASSWORD"), "{command}");
            assert!(!found.warnings.is_empty(), "{command}");
            assert!(found.cluster.contains("# WARNING: action "), "{command}");
        }
    }
}

#[test]
fn findings_show_no_argument_of_a_script() {
    for text in [
        tracked_script("/opt/check geheim"),
        tracked_script("A=geheim /opt/check"),
        tracked_script("/opt/check 'geheim"),
        instance("notify_deleted \"/opt/notify geheim\""),
        instance("misc_path /opt/check geheim"),
        instance("auth_pas geheim"),
    ] {
        let found = of(&text);
        let shown = format!("{:?}{}", found.findings, found.cluster);
        assert!(!shown.contains("geheim"), "{shown}");
    }
}

#[test]
fn findings_show_no_payload_header_or_pattern() {
    for line in [
        "tcp-check send a1\\ LOGIN\\ user\\ geheim",
        "tcp-check send \"geheim",
        "tcp-check send-lf %[src]geheim",
        "http-check send hdr X-Key geheim",
        "http-check send body geheim",
        "option httpchk GET http://user:geheim@host/",
        "http-request set-header X-Key geheim",
        "http-request deny unless { hdr(x-key) geheim }",
        "acl known hdr(x-key) geheim",
        "dynamic-cookie-key geheim",
        "setenv KEY geheim",
        "stats auht admin:geheim",
        "server t 10.0.0.2 agent-check agent-port 1 agent-send geheim",
    ] {
        let text = format!("listen a\n bind *:80\n {line}\n server s 10.0.0.1\n");
        let shown = format!("{:?}", import_haproxy("haproxy.cfg", &text).findings);
        assert!(!shown.contains("geheim"), "{shown}");
    }
}

#[test]
fn harmless_arguments_are_copied() {
    for command in [
        "/opt/check.sh -p nginx -w 80% -a 10.0.0.1:80 -P 8080",
        "/opt/check.sh -p haproxy",
        "/opt/mysql_check.sh -p 3306",
        "/opt/redis_check.sh -a 10.0.0.1",
        "/opt/check --bypass yes --auth --verbose mailto:ops@example.com",
        "mkdir -p state",
        "check_procs -w 1: -a spooler",
        "docker exec -u 0:0 db true",
        "curl http://host/?auth=false",
        "sh -c 'mysqladmin -p$(cat /etc/pw) ping'",
        "sh -c '. /etc/db; redis-cli -a $PW ping'",
    ] {
        let found = of(&tracked_script(command));
        assert_eq!(actions(&found).len(), 1, "{command}");
        assert!(!format!("{found:?}").contains("PASSWORD"), "{command}");
    }
}

#[test]
fn scripts_that_differ_in_a_replaced_value_stay_separate() {
    let script = |name| format!("vrrp_script {name} {{\n script \"/opt/check -p {name}\"\n}}\n");
    let found = of(&(script("a") + &script("b") + &instance("track_script {\n a\n b\n }")));
    assert_eq!((actions(&found).len(), found.warnings.len()), (2, 2));
}
