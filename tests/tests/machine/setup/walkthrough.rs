//! Follows `docs/start/getting-started.md` on three booted machines and in a browser, and takes
//! the manual's screenshots. `tests/scripts/screenshots` runs it.

use super::*;
use ha_tests::browser::Browser;
use ha_tests::netns::{Machine, Topology};
use ha_tests::process::own_program;
use ha_tests::turn::Turn;
use std::ops::RangeInclusive;

/// The page that has the guide's command for Linux.
const GUIDE: &str = include_str!("../../../../docs/advanced/install-on-linux.md");
const WEB_UI: &str = "https://10.0.0.100:8404";
const PRINTERS: RangeInclusive<u8> = 201..=212;
/// The profile's warm-up takes two minutes, and a drill can wait for several.
const LONG: Duration = Duration::from_secs(900);

/// Gives a machine the guide's address, and Paragon's and Phoenix's ports a process each.
fn prepare(node: &Node, number: usize) {
    std::fs::copy(own_program("patient"), node.0.path("/opt/download/patient")).expect("a copy");
    node.must(&format!(
        "set -e; ip address flush dev eth0 scope global; ip address add 10.0.0.{number}/24 dev eth0
        ip route add default via 10.0.0.254; sed -i s/10.79.0./10.0.0./ {SPOC_CONF} /opt/paragon/SPOC/ims/*
        printf silent > /run/behaviour; serve='/opt/download/patient 0.0.0.0'
        systemctl stop spoc.socket spoc; cd /etc/systemd/system; rm spoc.socket
        sed -i \"s|=.*|=$serve 5555 /run/behaviour|\" spoc.service
        systemctl daemon-reload; systemctl start spoc
        for port in 6010 5022 50809; do systemd-run $serve $port /run/behaviour; done"
    ));
}

/// The administrator's PC also plays the gateway, the mail server and the printers.
fn connect_pc(pc: &Machine, switch: &Switch) {
    switch.connect_machine(pc);
    for host in [50, 25, 254].into_iter().chain(PRINTERS) {
        pc.sh(&format!("ip address add 10.0.0.{host}/24 dev site"));
    }
}

fn print(pc: &Machine) {
    let hosts = format!("$(seq {} {})", PRINTERS.start(), PRINTERS.end());
    // The simulated application never answers, so curl times out.
    pc.sh(&format!(
        "for host in {hosts}; do for port in 5022 50809; do
        curl -s --noproxy '*' -m 0.3 --interface 10.0.0.$host 10.0.0.100:$port || true; done; done"
    ));
}

fn visit(browser: &Browser, path: &str) {
    browser.open(&format!("{WEB_UI}{path}"));
}

fn submit(browser: &Browser, fields: &[(&str, &str)]) {
    browser.fill(fields);
    browser.follow("main button.go");
}

fn wait_long(browser: &Browser, css: &str, words: &str) {
    wait::until(words, LONG, || {
        std::thread::sleep(Duration::from_secs(1));
        let text = browser.text(css)?;
        text.contains(words).then_some(()).ok_or(text)
    });
}

/// Saves the top of the page.
fn picture(browser: &Browser, name: &str, height_max: u64) {
    browser.look_as(1280, 400, "light");
    let height = browser.run("document.documentElement.style.overflow = 'hidden'; scrollTo(0, 0); return document.documentElement.scrollHeight");
    browser.look_as(
        1280,
        height.as_u64().expect("pixels").min(height_max) as u32,
        "light",
    );
    browser.keep_picture(name);
    browser.look_as(1280, 1200, "light");
}

/// Sets up the first server, and returns the password of `admin`.
fn create(node: &Node) -> String {
    let command = GUIDE.lines().find_map(|line| line.strip_prefix("node-1$ "));
    let command = command.expect("the guide has the command for Linux");
    let done = node.json(&format!(
        "{command} {ANSWERS} --set guid=guid-1 --timing wan --on-quorum-loss serve --web-allow 10.0.0.0/24 --yes"
    ));
    done["web_ui"]["password"]
        .as_str()
        .expect("a password")
        .to_owned()
}

fn join(browser: &Browser, node: &Node) {
    visit(browser, "/join");
    submit(browser, &[]);
    picture(browser, "add-node", 900);
    let command = browser.text(".instructions > pre").expect("a command");
    node.must(&format!("{command} {ANSWERS} --yes"));
    wait_long(browser, "#progress", "has joined");
}

fn add_alert_channel(browser: &Browser) {
    visit(browser, "/edit/email");
    let fields = [
        ("to", "helpdesk@example.com"),
        ("from", "ha-agent@example.com"),
        ("mailer", "10.0.0.25:25"),
    ];
    browser.fill(&fields);
    picture(browser, "alert-form", 1000);
    submit(browser, &[]);
    submit(browser, &[]);
    visit(browser, "/alerts");
    browser.follow("#channels button");
    browser.wait_for("#tested", "message sent");
}

/// Opens the plan, once the cluster is ready for a drill.
fn plan_drill(browser: &Browser) {
    wait::until("a plan for the drill", LONG, || {
        std::thread::sleep(Duration::from_secs(2));
        visit(browser, "/tools/drill");
        browser
            .has("#start")
            .then_some(())
            .ok_or(browser.text("main")?)
    });
}

fn drill(browser: &Browser) {
    plan_drill(browser);
    browser.follow("#start button");
    wait_long(browser, "[data-result]", "Drill ");
    browser.wait_for("[data-result]", "Drill passed: 9 passed");
    picture(browser, "drill-report", 1000);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_guide_leads_to_a_passed_drill_and_a_received_alert() {
    require_root!("chromium", "chromedriver", "curl", "aiosmtpd");
    let dir = tempfile::tempdir().expect("a directory");
    let Some((nodes, switch)) = boot_all(&dir, 3) else {
        return;
    };
    nodes
        .iter()
        .zip(1..)
        .for_each(|(node, number)| prepare(node, number));
    let topology = Topology::new(0, 1, Turn::BesideOthers);
    let pc = topology.client(1);
    connect_pc(pc, &switch);
    let mails = dir.path().join("mails");
    let receive = format!(
        "PYTHONUNBUFFERED=1 exec aiosmtpd -n -l 10.0.0.25:25 > '{}'",
        mails.display()
    );
    let _mail_server = pc.spawn("mail", "sh", &["-c", &receive]);

    let password = create(&nodes[0]);
    let browser = Browser::start(pc, true);
    visit(&browser, "/sign-in");
    submit(&browser, &[("name", "admin"), ("password", &password)]);
    wait_long(&browser, "#verdict", "All services are available");
    picture(&browser, "first-node", 760);
    nodes[1..].iter().for_each(|node| join(&browser, node));
    add_alert_channel(&browser);
    plan_drill(&browser);

    print(pc);
    visit(&browser, "/");
    browser.click("#dismiss");
    wait_long(&browser, "#verdict", "All services are available");
    wait_long(&browser, "main", "12 sticky sessions");
    picture(&browser, "web-ui", 960);
    browser.follow("a[href*='do=patch'][href$='node-2']");
    picture(&browser, "patch", 900);
    visit(&browser, "/clients");
    submit(&browser, &[("client", "10.0.0.205")]);
    picture(&browser, "clients", 760);

    // The drill follows these pictures, because it dominates the availability of so new a cluster.
    drill(&browser);

    let earlier = std::fs::read_to_string(&mails).expect("the mails").len();
    visit(&browser, "/");
    nodes[1].must("systemctl stop spoc");
    browser.wait_for("main", "Spooler Controller on node-2 is not answering");
    wait::until("the alert", BOUND, || {
        let text = std::fs::read_to_string(&mails).map_err(|e| e.to_string())?;
        let is_alert = |line: &str| line.starts_with("Subject:") && line.contains("node-2");
        text[earlier..]
            .lines()
            .any(is_alert)
            .then_some(())
            .ok_or(text)
    });
    picture(&browser, "incident", 730);
    visit(&browser, "/availability");
    picture(&browser, "availability", 900);
}
