//! Runs FRR on the router, and on the nodes with the manual's configuration.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use ha_test_support::manual;
use ha_tests::cluster::script;
use ha_tests::netns::{Family, Machine, ROUTED_VIP4, ROUTED_VIP6, Topology};
use ha_tests::process::{Process, must};
use ha_tests::scenario::SOON;
use ha_tests::wait;

/// The directory with the daemons of this machine's package.
pub const INSTALLED: &str = "/usr/lib/frr";

const MANUAL: &str = include_str!("../../../../docs/advanced/routed-frr.md");

/// With one path, the router keeps a dead owner's route for the whole hold time: the worst case.
const ROUTER: &str = "router bgp 65000
 bgp router-id 10.77.0.254
 no bgp ebgp-requires-policy
 neighbor nodes peer-group
 neighbor nodes remote-as 65001
 bgp listen range 10.80.0.0/16 peer-group nodes
 address-family ipv4 unicast
  neighbor nodes activate
  maximum-paths 1
";

/// A killed daemon leaves files in these directories. `ip netns exec` keeps the mounts private.
const PRIVATE_FILES: &str = r#"for dir in /var/tmp/frr /var/lib/frr /run/frr; do
    mkdir -p $dir; mount -t tmpfs frr $dir
done; exec "$@""#;

/// The directory with the daemons of a Debian release, which are downloaded once.
pub fn of_debian(suite: &str) -> PathBuf {
    let mut command = script("tests/scripts/frr");
    let output = command.arg(suite).stderr(Stdio::inherit()).output();
    let output = output.expect("tests/scripts/frr starts");
    assert!(output.status.success(), "cannot unpack the FRR of {suite}");
    String::from_utf8_lossy(&output.stdout).trim_end().into()
}

/// The daemons of one machine, which run until this is dropped.
pub struct Frr {
    dir: PathBuf,
    daemons: Vec<Process>,
}

impl Frr {
    pub fn on_router(topology: &Topology, family: Family) -> Frr {
        let config = match family {
            Family::Four => ROUTER.to_owned(),
            Family::Six => ROUTER
                .replace("10.80.0.0/16", "fd80::/16")
                .replace("ipv4", "ipv6"),
        };
        Frr::start(
            Path::new(INSTALLED),
            topology.switch(),
            topology.dir(),
            &config,
        )
    }

    pub fn on_node(node: &Machine, programs: &Path) -> Frr {
        let (_, example) = manual::section(MANUAL, "## Configure FRR")
            .split_once("```text\n")
            .expect("an example");
        let (example, _) = example.split_once("```").expect("its end");
        let router = node.site_router().expect("a site");
        let mut config = example
            .replace("10.80.1.1", &node.ip4().to_string())
            .replace("10.80.1.254", &router.to_string());
        if router.is_ipv6() {
            config = config
                .replace("ip prefix-list", "ipv6 prefix-list")
                .replace("ip address", "ipv6 address")
                .replace("ipv4", "ipv6")
                .replace(&format!("{ROUTED_VIP4}/32"), &format!("{ROUTED_VIP6}/128"));
            config += &format!("  neighbor {router} activate\n");
        }
        Frr::start(programs, node.namespace(), node.dir(), &config)
    }

    pub fn wait_for_peers(&self, count: usize) {
        let dir = self.dir.to_string_lossy();
        let show = "show bgp ipv4 unicast summary json";
        wait::until("the BGP sessions", 2 * SOON, || {
            let summary = must(
                &["vtysh", "--vty_socket", &dir, "-d", "bgpd", "-c", show],
                "",
            );
            let established = summary.matches("\"Established\"").count();
            (established == count).then_some(()).ok_or(summary)
        });
    }

    fn start(programs: &Path, namespace: &str, parent: &Path, config: &str) -> Frr {
        let dir = parent.join("frr");
        // The sockets from before a power loss would look like running daemons.
        let _ = std::fs::remove_dir_all(&dir);
        must(&["install", "-d", "-o", "frr", &dir.to_string_lossy()], "");
        let mut frr = Frr {
            dir,
            daemons: Vec::new(),
        };
        frr.start_daemon(programs, namespace, "zebra", "");
        frr.start_daemon(programs, namespace, "bgpd", config);
        frr
    }

    fn start_daemon(&mut self, programs: &Path, namespace: &str, name: &str, config: &str) {
        let file = |extension| self.dir.join(name).with_extension(extension);
        std::fs::write(file("conf"), config).expect("FRR's configuration");
        let mut command = Command::new("ip");
        command.args(["netns", "exec", namespace, "sh", "-ec", PRIVATE_FILES, "sh"]);
        command.arg(programs.join(name)).args(["--vty_port", "0"]);
        command.arg("--config_file").arg(file("conf"));
        command.arg("--pid_file").arg(file("pid"));
        command.arg("--socket").arg(self.dir.join("zserv"));
        command.arg("--vty_socket").arg(&self.dir);
        let daemon = Process::start(name, command, &file("log"));
        wait::until(&format!("{name} to start"), SOON, || {
            file("vty")
                .exists()
                .then_some(())
                .ok_or_else(|| daemon.tail())
        });
        self.daemons.push(daemon);
    }
}
