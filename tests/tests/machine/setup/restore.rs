//! A backup of the Dispatcher guide's cluster is all that a new machine needs.

use super::*;
use ha_tests::cluster::release_dir;

const OWN_TRIGGER: &str = "[[trigger]]\nname = 'ticket'\non = 'node-left'\ndo = 'open-ticket'\n";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_hook_works_after_the_restore_of_a_released_backup() {
    let dir = tempfile::tempdir().expect("a directory");
    let Some(release) = release_dir("0.5.0") else {
        return;
    };
    let Some((nodes, _switch)) = boot_all(&dir, 2) else {
        return;
    };
    let (old, new) = (&nodes[0], &nodes[1]);
    for name in ["ha-agent", "ha-cli"] {
        let inside = old.0.path(&format!("/opt/download/{name}"));
        std::fs::copy(release.join(name), inside).expect("a copy");
    }
    old.must(&format!(
        "{} {ANSWERS} --set guid=guid-1 --timing wan --yes",
        from_guide(1)
    ));
    let config = old.must("ha-cli config show") + OWN_TRIGGER;
    std::fs::write(old.0.path("/opt/download/cluster.toml"), config).expect("a file");
    old.must("ha-cli apply --yes /opt/download/cluster.toml");
    let file = "/opt/download/site.backup";
    let passphrase = "HA_PASSPHRASE='correct horse'";
    old.must(&format!("{passphrase} ha-cli backup {file}"));
    std::fs::copy(old.0.path(file), new.0.path(file)).expect("a copy");

    let by_hand = new.shell(&format!("ha-agent restore {file}"));
    assert!(by_hand.stderr.contains("setup --restore"), "{by_hand:?}");
    let bare = format!("{passphrase} ha-agent setup --restore {file} --name node-1 --yes");
    for wrong in ["", "--profile papercut"] {
        new.refuses(&format!("{bare} {wrong}"), "`--profile dispatcher-suite`");
    }
    let restore = format!("{bare} --profile dispatcher-suite {ANSWERS}");
    new.refuses(&format!("{restore} --skip-preflight"), "node-1 is not lost");

    old.wipe();
    let spooler = || new.must("systemctl show --property=MainPID spoc");
    let before = spooler();
    let done = new.must(&format!("{restore} 2>&1"));
    println!("{done}");
    assert!(
        done.contains("VIP owner: node-1") && done.contains("Define the [[action]] open-ticket")
    );
    assert_eq!(done.matches("- Define").count(), 1);
    // The Management Server has kept its GUID, and has a new address.
    wait::until(
        "the hook to edit the file and restart the service",
        BOUND,
        || {
            let is_edited =
                new.must(&format!("cat {SPOC_CONF}")) == FIRST.replace("10.79.0.1", "10.79.0.2");
            let is_restarted = ![before.as_str(), "MainPID=0\n"].contains(&spooler().as_str());
            (is_edited && is_restarted)
                .then_some(())
                .ok_or_else(|| new.must("ha-cli hooks status; true"))
        },
    );
    assert_eq!(new.json(&restore)["result"], "unchanged");
}
