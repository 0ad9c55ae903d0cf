//! Three Windows servers own the VIP, with no Linux node. All checks share one cluster, because
//! wine starts slowly. `HA_FULL=1` adds a drill and more faults. `HA_FAULTS` sets their number, and
//! `HA_SEED` their seed.
//!
//! The test installs the Dispatcher Suite site with `ha-agent setup`, runs its acceptance checks,
//! copies a file each way with `smbclient`, and injects random faults. The site uses
//! `on_quorum_loss = "serve"`, so the test blocks the peer port instead of partitioning the nodes.
//! A partition would stop the beacons, which allows two owners.

use std::io::Read as _;
use std::time::Duration;

use ha_tests::acceptance::dispatcher_on_windows;
use ha_tests::cluster::{Cluster, Config, Plan};
use ha_tests::drill::{self, Drill};
use ha_tests::process::must;
use ha_tests::random_faults::{Fault, Series};
use ha_tests::servers::samba;
use ha_tests::system::System as _;
use ha_tests::wine::{Adapter, BOUND, CLI};

use crate::{eventually, has, is_ready};

const NODES: [u8; 3] = [1, 2, 3];
const SAMPLE_PORT: u16 = 9100;
const FILE_SIZE: u64 = 4 << 20;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn three_windows_servers_own_the_virtual_ip() {
    let tools = ["nginx", "openssl", "curl"];
    let samba = ["nmbd", "smbd", "nmblookup", "smbclient", "samba-tool"];
    if !ha_tests::guard::ready(&[&tools[..], &samba].concat()) || !is_ready() {
        return;
    }
    let is_full = std::env::var_os("HA_FULL").is_some();
    for (round, adapter) in Adapter::selected().into_iter().enumerate() {
        eprintln!("{adapter:?}");
        check_site(adapter, is_full && round == 0);
    }
}

fn check_site(adapter: Adapter, is_full: bool) {
    let plan = drill::supervised(Plan {
        clients: 2,
        ports: vec![SAMPLE_PORT],
        ..Plan::beside_others()
    });
    let (looks, mut cluster) = dispatcher_on_windows(plan, adapter);
    let failed: Vec<_> = looks.iter().filter(|look| look.saw.is_err()).collect();
    assert!(failed.is_empty(), "{failed:?}");

    let owner = cluster.wait_for_owner(BOUND);
    let web_ui = sign_in(&cluster, owner);
    a_domain_user_signs_in(&cluster, owner);
    smb_and_netbios_reach_the_owners_own_server(&cluster, owner);

    replace_services(&cluster, owner, &Config::simple(SAMPLE_PORT, &NODES));
    let (on, off): (Vec<u8>, _) = NODES.iter().partition(|n| cluster.machine(**n).is_on());
    on.into_iter().for_each(|node| cluster.start_server(node));
    off.into_iter().for_each(|node| cluster.restore(node));

    // A drill refuses to start after repeated failovers, so it comes before the faults.
    if is_full {
        a_drill_passes(&mut cluster);
    }
    // Packet mode's fence matters most for a suspended or killed agent.
    let frequent = [Fault::Suspension, Fault::Kill].repeat(2);
    // The guide chooses `on_quorum_loss = "serve"`.
    let faults = [&Fault::WITH_SURVIVORS[..], &frequent].concat();
    let usual = if is_full { 50 } else { 3 };
    let series = Series {
        seed: std::env::var("HA_SEED").map_or(0, |seed| seed.parse().unwrap()),
        count: std::env::var("HA_FAULTS").map_or(usual, |count| count.parse().unwrap()),
        faults: &faults,
        failover_timeout: Duration::from_secs(2),
    };
    series.run(&mut cluster);
    eventually("the sign-in to outlast the failovers", || {
        has(web_ui(&cluster, "/edit/service", &[])?, "Sign out")
    });
}

/// Enables the web UI and signs in at the VIP. Returns a function that requests a path.
fn sign_in(
    cluster: &Cluster,
    node: u8,
) -> impl Fn(&Cluster, &str, &[&str]) -> Result<String, String> + use<> {
    const PASSWORD: &str = "seven-printers-jam-daily";
    let (windows, client) = (
        cluster.windows(node).expect("a Windows node"),
        cluster.topology().client(1),
    );
    windows.write(r"C:\password.txt", format!("{PASSWORD}\r\n"));
    windows.must(&[
        CLI,
        "user",
        "add",
        "admin",
        "--role=admin",
        "--web",
        r"--password-file=C:\password.txt",
    ]);
    windows.must(&[CLI, "ui", "enable", "--allow", &client.ip4().to_string()]);
    let ca = windows.must(&[CLI, "ui", "ca"]);
    std::fs::write(client.dir().join("web-ca.crt"), ca).expect("a file");
    open_session(cluster, "admin", PASSWORD)
}

fn open_session(
    cluster: &Cluster,
    user: &str,
    password: &str,
) -> impl Fn(&Cluster, &str, &[&str]) -> Result<String, String> + use<> {
    let dir = cluster.topology().client(1).dir();
    let ca = dir.join("web-ca.crt").display().to_string();
    let cookies = dir.join(format!("cookies-{user}")).display().to_string();
    let base = format!("https://{}:8404", cluster.plan.vip());
    let request = move |cluster: &Cluster, path: &str, options: &[&str]| {
        let (url, origin) = (format!("{base}{path}"), format!("Origin: {base}"));
        let curl = [
            "curl", "-sSfL", "-m20", "--cacert", &ca, "-b", &cookies, "-c", &cookies, "-H",
            &origin, &url,
        ];
        cluster
            .topology()
            .client(1)
            .run(&[&curl[..], options].concat(), BOUND)
            .ok()
    };
    let form = format!("name={user}&password={password}");
    eventually("the first page", || {
        has(request(cluster, "/sign-in", &["-d", &form])?, "data-health")
    });
    request
}

/// Alice is in the mapped group only through a nested one.
fn a_domain_user_signs_in(cluster: &Cluster, node: u8) {
    let windows = cluster.windows(node).expect("a Windows node");
    let machine = cluster.topology().client(2);
    let address = machine.ip4();
    let controller = samba::DomainController::start_expiring(machine, address, 10);
    let ca = std::fs::read_to_string(controller.ca_file()).expect("a file");
    let sid = controller.sid("Print-Admins");
    let apply = |text: &str| {
        windows.write(r"C:\cluster.toml", text);
        windows.must(&[CLI, "apply", r"C:\cluster.toml", "--yes"]);
    };
    let before = windows.must(&[CLI, "config", "show"]);
    // Nothing listens on the port of the first controller.
    apply(&format!(
        "{before}\n[directory]\ndomain = 'example.test'\nservers = ['{address}:1636', '{address}']\n\
         ca = '''\n{ca}'''\n[[directory.group]]\nsid = '{sid}'\nrole = 'admin'\n"
    ));
    let web_ui = open_session(cluster, "alice@example.test", samba::PASSWORD);
    eventually("an admin's page", || {
        has(web_ui(cluster, "/edit/service", &[])?, "Sign out")
    });
    eventually("the warning about the controller's certificate", || {
        let warning = format!("domain controller {address}: certificate expires");
        has(windows.run(&[CLI, "status", "--wide"]).text(), &warning)
    });
    apply(&before);
}

/// Keeps the cluster's settings and its VIP, and takes the frontends and backends from `config`.
fn replace_services(cluster: &Cluster, node: u8, config: &Config) {
    const SERVICES: &str = "\n[[frontend]]";
    let windows = cluster.windows(node).expect("a Windows node");
    let (old, new) = (windows.must(&[CLI, "config", "show"]), config.to_toml());
    let head = &old[..old.find(SERVICES).expect("a frontend")];
    let services = &new[new.find(SERVICES).expect("a frontend")..];
    let services = services.replace("virtual_ip = \"print\"", "virtual_ip = \"devices\"");
    windows.write(r"C:\cluster.toml", format!("{head}{services}"));
    windows.must(&[CLI, "apply", r"C:\cluster.toml", "--yes"]);
}

/// Blueprint's ports, which Samba has bound on the wildcard address, as Windows does.
fn smb_and_netbios_reach_the_owners_own_server(cluster: &Cluster, owner: u8) {
    let (machine, client) = (cluster.machine(owner), cluster.topology().client(1));
    let _samba = samba::start(machine);
    let mut config = Config::simple(445, &[owner]);
    config.frontends[0].listeners = "\"udp/137\", 445".to_owned();
    replace_services(cluster, owner, &config);

    let vip = cluster.plan.vip().to_string();
    eventually("the name service to answer", || {
        let names = client.run(&["nmblookup", "-s", "/dev/null", "-A", &vip], BOUND);
        has(names.ok()?, &format!("NODE-{owner} "))
    });

    let share = format!("//{vip}/share");
    let smb = |commands: &str| {
        let words = ["smbclient", "-s", "/dev/null", "-N", "-p", "445"];
        let done = client.run(&[&words[..], &[&share, "-c", commands]].concat(), BOUND);
        eprint!("{}", done.stderr);
        done.ok()
    };
    eventually("the share to answer", || smb("ls"));
    let (near, far) = (client.dir(), samba::share(machine));
    for file in [near.join("upload"), far.join("download")] {
        let mut random = std::fs::File::open("/dev/urandom").unwrap().take(FILE_SIZE);
        std::io::copy(&mut random, &mut std::fs::File::create(file).unwrap()).unwrap();
    }
    smb(&format!("lcd {}; put upload; get download", near.display())).expect("both transfers");
    for name in ["upload", "download"] {
        let hash = |dir: &std::path::Path| {
            must(&["sha256sum", &dir.join(name).to_string_lossy()], "")[..64].to_owned()
        };
        assert_eq!(hash(near), hash(&far), "{name}");
    }
}

fn a_drill_passes(cluster: &mut Cluster) {
    let (code, report) = Drill::start(cluster, 1, "json", &[]).finish(cluster);
    assert_eq!(code, Some(0), "{report}");
    drill::assert_passed(&report, NODES.len());
}
