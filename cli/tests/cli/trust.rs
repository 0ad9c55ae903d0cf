//! `token`, `user`, `ca`: the real binary against a mock.

use crate::common::{Mock, sample_status};

#[test]
fn a_token_is_printed_alone_so_that_it_can_be_piped() {
    let mock = Mock::with(|state| state.status = sample_status());
    let ran = mock.run(&["token", "create", "--ttl", "10m", "--role", "witness"]);
    ran.assert_exactly(0, "ha1-token\n");
    assert_eq!(mock.count("ttl_ms: 600000, role: \"witness\""), 1);
    ran.assert_err(&["ha-agent setup --join 10.0.0.1:7400 --role witness --token TOKEN"]);
    assert!(!ran.err.contains("ha1-token"), "{ran:?}");
    mock.state().history = vec![ha_proto::control::ConfigVersion {
        version: 7,
        text: "# Nodes join with `ha-agent setup --profile paragon`.\n".to_owned(),
        ..Default::default()
    }];
    let (code, made) = mock.json(&["token", "create"]);
    assert_eq!(
        made["setup"],
        "ha-agent setup --join 10.0.0.1:7400 --profile paragon --token ha1-token"
    );
    assert_eq!(code, 0);
    assert_eq!(made["token"], "ha1-token");
    assert_eq!(made["id"], "0a");
    assert_eq!(mock.run(&["token", "create", "--role", "boss"]).code, 2);
}

#[test]
fn tokens_and_users_are_listed_and_revoked() {
    let mock = Mock::new();
    let ran = mock.run(&["token", "list"]);
    ran.assert_out(&["0a", " unused ", " used ", "root on node-1"]);
    assert_eq!(
        mock.json(&["token", "list"]).1["tokens"][1]["state"],
        "used"
    );
    mock.run(&["token", "revoke", "--yes", "0a"])
        .assert_out(&["token 0a revoked"]);
    mock.assert_last_request(&["0a"]);
    mock.run(&["user", "list"]).assert_out(&["alice"]);
    assert_eq!(mock.json(&["user", "list"]).1["users"][0]["role"], "viewer");
    mock.run(&["user", "remove", "alice", "--yes"])
        .assert_out(&["user alice removed"]);
}

#[test]
fn user_add_never_overwrites_a_credentials_file() {
    let (mock, dir) = (Mock::new(), tempfile::tempdir().unwrap());
    let path = dir.path().join("alice.json");
    let file = path.to_str().unwrap();
    let ran = mock.run(&["user", "add", "alice", "--role", "operator", "--file", file]);
    ran.assert_success(&[file]);
    assert!(
        std::fs::read_to_string(&path)
            .unwrap()
            .contains("10.0.0.1:7400")
    );
    let asked = mock.state().requests.len();
    let again = mock.run(&["user", "add", "alice", "--role", "operator", "--file", file]);
    again.assert_failure(2, &["already exists", "--replace"]);
    assert_eq!(mock.state().requests.len(), asked, "no request was sent");
    assert_eq!(
        mock.run(&["user", "add", "alice", "--role", "king"]).code,
        2
    );
}

#[test]
fn ca_rotation_reports_the_nodes_it_waits_for() {
    let mock = Mock::with(|state| state.waiting_for = vec!["node-3".into(), "node-2".into()]);
    let ran = mock.run(&["ca", "rotate", "--yes"]);
    ran.assert_code(0);
    ran.assert_err(&["waiting for node-2", "waiting for node-3"]);
    ran.assert_out(&["signing", "node-1"]);
    assert_eq!(
        mock.json(&["ca", "show"]).1["authorities"][0]["stage"],
        "signing"
    );
    mock.run(&["ca", "retire", "--yes"])
        .assert_out(&["no longer trusted"]);
}

#[test]
fn a_backup_is_encrypted_and_overwrites_nothing() {
    let (mock, dir) = (Mock::new(), tempfile::tempdir().unwrap());
    let (file, phrase) = (dir.path().join("backup"), dir.path().join("phrase"));
    std::fs::write(&phrase, "correct horse\nanother line").unwrap();
    let words = [
        "backup",
        file.to_str().unwrap(),
        "--passphrase-file",
        phrase.to_str().unwrap(),
    ];
    let (code, value) = mock.json(&words);
    assert_eq!((code, &value["cluster"]), (0, &"print".into()));
    assert_eq!(
        ha_trust::passphrase::decrypt("correct horse", &std::fs::read(&file).unwrap()).unwrap(),
        b"facts"
    );
    assert_eq!(mock.run(&words).code, 2, "the file exists");
    std::fs::remove_file(&file).unwrap();
    std::fs::write(&phrase, "short").unwrap();
    let requests = mock.state().requests.len();
    let refused = mock.run(&words);
    assert_eq!(
        mock.state().requests.len(),
        requests,
        "no backup is requested"
    );
    assert!(
        refused.code == 2 && refused.err.contains("too short") && !file.exists(),
        "{refused:?}"
    );
}

#[test]
fn a_sign_in_password_is_generated_or_read_from_a_file() {
    let (mock, dir) = (Mock::new(), tempfile::tempdir().unwrap());
    let add = [
        "user",
        "add",
        "bob",
        "--role",
        "admin",
        "--generate",
        "--web",
    ];
    mock.run(&add[..6]).assert_failure(2, &["--web"]);
    let added = mock.json(&add).1;
    mock.assert_last_request(&[added["password"].as_str().unwrap(), "create: true"]);
    let path = dir.path().join("password.txt");
    let reset = [
        "user",
        "passwd",
        "bob",
        "--password-file",
        path.to_str().unwrap(),
    ];
    std::fs::write(&path, "\u{feff}from a Windows editor\r\n").unwrap();
    assert!(mock.json(&reset).1.get("password").is_none());
    mock.assert_last_request(&["\"from a Windows editor\"", "journal: None"]);
    std::fs::write(&path, "\n").unwrap();
    mock.run(&reset)
        .assert_failure(2, &["at least 12 characters"]);
    mock.run(&["user", "set", "bob"])
        .assert_failure(2, &["--role"]);
    mock.run(&["user", "set", "bob", "--no-history"])
        .assert_success(&["saved"]);
    mock.assert_last_request(&["journal: Some(false)"]);
}

#[test]
fn an_oversized_request_is_refused_before_it_is_sent() {
    let certificate = ha_test_support::CA_CERTIFICATE;
    let key = certificate.replace("CERTIFICATE", "PRIVATE KEY");
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("web.pem");
    std::fs::write(&path, certificate.repeat(13_000) + &key).unwrap();
    let path = path.to_str().unwrap();
    let mock = Mock::new();
    let ran = mock.run(&["ui", "enable", "--certificate", path, "--key", path]);
    ran.assert_failure(2, &["the input is too large", "nothing was changed"]);
}
