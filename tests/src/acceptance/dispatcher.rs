//! A Dispatcher Suite site: three servers run Terminal Server, Phoenix and Spooler Controller. The
//! first is also a Management Server, and a fourth machine joins as another one.

mod growth;
pub(super) mod native;
mod operating;
pub(super) mod outages;
mod site;
pub(super) mod windows;

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::guide::Guide;
use super::simulated::{Web, subject_met, visit};
use super::{Changes, Looks, SOON, all_up, profile_text, within};
use crate::client::many;
use crate::system::System as _;
use site::{DEVICES, PARAGON, PHOENIX, Site, build};

/// Three failed checks, plus a margin.
const NOTICED: Duration = Duration::from_secs(8);

fn page() -> &'static str {
    include_str!("../../../docs/applications/dispatcher-suite.md")
}

/// The guide, with the hooks of the Management Servers' profile, and the text of that profile.
fn guide(site: &Site, page: &str, changes: &Changes) -> (Guide, String) {
    let vip = site.cluster.plan.vip();
    let management = profile_text("paragon-management", &[format!("virtual_ip={vip}/24")]);
    let hooks = management
        .find("\n[[mesh]]")
        .map_or("", |at| &management[at..]);
    (Guide::of(page, hooks, changes), management)
}

pub(super) fn run(looks: &mut Looks) {
    let mut site = build(looks.suffers("something between decrypts"));
    let vip = site.cluster.plan.vip();
    let (mut guide, management) = guide(&site, page(), &looks.changes);
    let on = |port: u16| SocketAddr::new(vip, port);

    let needs_company = looks.suffers("a server that does not work alone");
    if needs_company {
        site.webs[0].stop();
    }
    looks.look(
        "alone",
        "one server is installed, and a device comes",
        || {
            guide.install(&mut site.cluster, &[1])?;
            let client = site.cluster.topology().client(1);
            within(SOON, || {
                visit(client, many::address(0), on(5022), true).map(drop)
            })?;
            Ok("it is served by node-1 alone".to_owned())
        },
    );
    if needs_company {
        site.webs[0].begin(site.cluster.machine(1));
    }
    let closed = looks.suffers("only the first server lets others in");
    if closed {
        site.closes_node_2_to_node_3(true);
    }
    looks.look(
        "joining",
        "node-2 is told the address of node-1, node-3 that of node-2",
        || {
            guide.install(&mut site.cluster, &[2, 3])?;
            let shown = site.cluster.cli_at(3, &["config", "history"], SOON).ok()?;
            let shown: Value = serde_json::from_str(&shown).map_err(|e| e.to_string())?;
            within(SOON, || all_up(&site.cluster, &[]))?;
            Ok(format!(
                "all vote, and node-3 has the configuration: {} version",
                shown.as_array().map_or(1, Vec::len)
            ))
        },
    );
    if closed {
        site.closes_node_2_to_node_3(false);
        let joined = site.cluster.try_join(3, 1);
        joined.expect("it gets in where it is let in");
    }
    ports(looks, &site);
    looks.look("day by day", "an operator does what the page says", || {
        guide.go_on(&site.cluster)?;
        within(SOON, || all_up(&site.cluster, &[])).map(|_| "each command is done".to_owned())
    });
    operating::look(looks, &mut site, &guide);
    failures(looks, &mut site);
    maintenance(looks, &site);
    growth::look(looks, &mut site, &guide);
    growth::management(looks, &site, &guide, &management);
    owner_dies(looks, &mut site, super::TAKEOVER);
}

fn owner_dies(looks: &mut Looks, site: &mut Site, downtime_max: Duration) {
    let all_at_once = looks.suffers("most machines die at once");
    looks.look(
        "holder dies",
        "the machine that holds the address loses power",
        || {
            let owner = site.cluster.owner().ok_or("nobody holds")?;
            if all_at_once {
                let others = (1..=4).filter(|number| *number != owner);
                others.take(2).for_each(|number| {
                    site.cluster.kill_machine(number);
                });
            }
            let began = site.cluster.kill_machine(owner);
            let client = site.cluster.topology().client(1);
            let open = || {
                client
                    .connect(site.on(5012), Duration::from_millis(100))
                    .map(drop)
                    .map_err(|e| e.to_string())
            };
            within(SOON, open)?;
            let gap = began.elapsed();
            let device = (0..DEVICES).find_map(|n| site.visit(n, 5022).ok());
            let by = device.ok_or("connections are taken, and nobody answers")?;
            if gap > downtime_max {
                return Err(format!(
                    "{}: no service for {} ms",
                    super::TOO_SLOW,
                    gap.as_millis()
                ));
            }
            Ok(format!(
                "silent for {} ms, then {by} answers",
                gap.as_millis()
            ))
        },
    );
}

fn ports(looks: &mut Looks, site: &Site) {
    let each = |ports: &[u16]| -> Result<String, String> {
        for port in ports {
            site.visit(0, *port)?;
        }
        Ok(format!("{} ports answer", ports.len()))
    };
    looks.look(
        "ports of Paragon",
        "a device asks on 5012, 5014 to 5019 and 5022",
        || each(&[&PARAGON.0[..], &PARAGON.1].concat()),
    );
    looks.look(
        "ports of Phoenix",
        "a device asks on 50808 and 50809",
        || each(&[PHOENIX.0, PHOENIX.1].concat()),
    );
    looks.look(
        "certificate",
        "a device looks at the certificate that it is shown",
        || {
            let client = site.cluster.topology().client(1);
            let subject = subject_met(client, site.on(5022))?;
            let is_its_own = subject.contains("O = first") && subject.contains("CN = node-");
            is_its_own
                .then(|| format!("it is the Terminal Server's own: {subject}"))
                .ok_or(subject)
        },
    );
    looks.look(
        "one server",
        "12 devices ask on three ports of both products",
        || {
            let mut shares = std::collections::BTreeMap::new();
            for device in 0..DEVICES {
                let home = site.visit(device, 5022)?;
                for port in [5012, 50809] {
                    let other = site.visit(device, port)?;
                    if other != home {
                        return Err(format!(
                            "a device is at {home} on 5022 and at {other} on {port}"
                        ));
                    }
                }
                *shares.entry(home).or_insert(0) += 1;
            }
            if shares.len() == 3 && shares.values().all(|n| (3..=5).contains(n)) {
                Ok(format!("each is at one server on all ports; {shares:?}"))
            } else {
                Err(format!("they are shared out as {shares:?}"))
            }
        },
    );
}

fn failures(looks: &mut Looks, site: &mut Site) {
    looks.look(
        "component",
        "the Spooler Controller of node-2 stops; its Terminal Server still listens",
        || {
            let device = site.device_of("node-2")?;
            site.stop_spooler(2, true);
            let took = within(site.noticed(), || match site.visit(device, 5022)? {
                by if by == "node-2" => Err("its device is still sent there".to_owned()),
                _ => Ok(()),
            })?;
            Ok(format!(
                "its devices are served elsewhere after {} ms",
                took.as_millis()
            ))
        },
    );
    looks.look(
        "two of three",
        "all services of node-2 and node-3 stop",
        || {
            site.webs[1..].iter_mut().for_each(Web::stop);
            let of_node = |node| ["terminal-servers", "phoenix"].map(|b| site.server(b, node));
            let down = [of_node(2), of_node(3)].concat();
            let down: Vec<&str> = down.iter().map(String::as_str).collect();
            within(site.noticed(), || all_up(&site.cluster, &down))?;
            for device in 0..DEVICES {
                let by = site.visit(device, 5022)?;
                if by != "node-1" {
                    return Err(format!("a device is served by {by}"));
                }
            }
            Ok("node-1 serves every device".to_owned())
        },
    );
    let half_back = looks.suffers("a component does not start again");
    looks.look("back again", "both are started again", || {
        site.stop_spooler(2, half_back);
        for (web, number) in site.webs[1..].iter_mut().zip(2..) {
            web.begin(site.cluster.machine(number));
        }
        within(SOON, || all_up(&site.cluster, &[]))?;
        // Known devices keep their server, so only new ones are distributed.
        let new_clients = (100..112)
            .map(|device| site.visit(device, 5022))
            .collect::<Result<std::collections::BTreeSet<_>, _>>()?;
        (new_clients.len() == 3)
            .then(|| "new devices come to all three".to_owned())
            .ok_or_else(|| format!("new devices come to {new_clients:?} only"))
    });
    if half_back {
        site.stop_spooler(2, false);
        within(SOON, || all_up(&site.cluster, &[])).expect("it is well when all of it runs");
    }
}

/// A session that sends enough to count as a job. A drain resets a session after 2 s without data.
struct Kept(TcpStream);

impl Kept {
    fn ask(&mut self) -> Result<String, String> {
        let mut answer = [0; 1024];
        let job = "x".repeat(16 << 10);
        let length = job.len();
        let request =
            format!("GET / HTTP/1.1\r\nHost: print.test\r\nContent-Length: {length}\r\n\r\n{job}");
        let asked = self.0.write_all(request.as_bytes());
        let read = asked
            .and_then(|()| self.0.read(&mut answer))
            .map_err(|e| format!("its session ended: {e}"))?;
        let text = String::from_utf8_lossy(&answer[..read]).into_owned();
        let by = text.lines().last().unwrap_or_default().to_owned();
        if text.starts_with("HTTP/1.1 200") {
            Ok(by)
        } else {
            Err(format!("it heard {text:?}"))
        }
    }
}

fn maintenance(looks: &mut Looks, site: &Site) {
    let mut drained = String::new();
    let order = if looks.suffers("a server is taken out without a drain") {
        ["maintenance", "--now"]
    } else {
        ["drain", "--yes"]
    };
    looks.look(
        "maintenance",
        "the server of a device that is connected is taken out",
        || {
            let client = site.cluster.topology().client(1);
            let stream = client
                .connect(site.on(5012), SOON)
                .map_err(|e| e.to_string())?;
            stream
                .set_read_timeout(Some(SOON))
                .map_err(|e| e.to_string())?;
            let mut kept = Kept(stream);
            drained = kept.ask()?;
            site.cluster.cli(&[order[0], &drained, order[1]])?;
            let began = Instant::now();
            for device in 200..206 {
                let by = site.visit(device, 5022)?;
                if by == drained {
                    return Err("a new device is sent there".to_owned());
                }
            }
            kept.ask()?;
            Ok(format!(
                "its session goes on, {} ms later too; new devices go elsewhere",
                began.elapsed().as_millis()
            ))
        },
    );
    let other = ["node-1", "node-2"]
        .into_iter()
        .find(|n| *n != drained)
        .unwrap_or("node-3");
    let forced = looks.suffers("somebody insists");
    let words = ["drain", other, "--force"];
    looks.look(
        "one at a time",
        "somebody takes out another one meanwhile",
        || {
            let words = if forced { &words[..] } else { &words[..2] };
            match site.cluster.cli(words) {
                Err(why) if why.contains(&drained) => {
                    Ok(why.lines().next().unwrap_or_default().to_owned())
                }
                other => Err(format!("{other:?}")),
            }
        },
    );
    if forced {
        site.cluster
            .cli(&["ready", other])
            .expect("it can be had back");
    }
    looks.look("ready", "it is made ready again", || {
        site.cluster.cli(&["ready", &drained])?;
        within(SOON, || all_up(&site.cluster, &[]))
            .map(|took| format!("after {} ms", took.as_millis()))
    });
}
