//! An active-active Perceptive ImageNow site with two nodes. A third machine has a spare server.

mod farm;

use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::guide::Guide;
use super::simulated::hear;
use super::{Looks, SOON, WEB, all_up, machines, server_is, within};
use crate::client::many;
use crate::cluster::Cluster;
use crate::netns::Machine;
use crate::process::Process;
use crate::servers;
use crate::servers::patient::{Fault, Patient};
use crate::system::System as _;

/// The reply to the probe of the installation guide.
const HEALTHY: &str = "answer 000000009SUCCESS000000008END_MARK";
const ALSO_HEALTHY: &str = "answer 000000009SUCCESS000000008END_MARK, by the second";
const SPARE: &str = "answer 000000009SUCCESS000000008END_MARK, by the spare one";
const ILL: &str = "answer 000000009FAILURE000000008END_MARK";
const MESH: &str = "\n[[mesh]]\nname = \"message-agents\"\nlabel = \"imagenow\"\nports = [7200]\n";
/// A sticky client waits for at most one connect timeout.
const LEAVES_DEAD_SERVER: Duration = Duration::from_secs(5);
const NOTICED: Duration = Duration::from_secs(12);

fn says(how: &str) -> &str {
    how.strip_prefix("answer ").unwrap_or(how)
}

struct Site {
    cluster: Cluster,
    servers: [Patient; 2],
    agents: Vec<Process>,
    _spare: Patient,
    to: SocketAddr,
}

fn commit(client: &Machine, to: SocketAddr) -> Result<(), String> {
    let reported = client
        .connect(to, Duration::from_millis(500))
        .and_then(|mut stream| {
            stream.set_read_timeout(Some(Duration::from_secs(2)))?;
            stream.write_all(b"commit")?;
            let mut answer = [0; 16];
            stream.read_exact(&mut answer)?;
            Ok(answer)
        });
    match reported {
        Ok(answer) if &answer == b"000000009SUCCESS" => Ok(()),
        Ok(other) => Err(String::from_utf8_lossy(&other).into_owned()),
        Err(error) => Err(error.to_string()),
    }
}

fn build(looks: &Looks) -> (Site, Guide) {
    let says = [1, 2].map(|n| (n, format!("labels = [\"imagenow\"]\n{WEB}")));
    let mut cluster = machines(3, says.into());
    let start =
        |number: u8, port, how| Patient::start(cluster.machine(number), "imagenow", port, how);
    let servers = [start(1, 6000, HEALTHY), start(2, 6000, ALSO_HEALTHY)];
    let spare = start(3, 6009, SPARE);
    let agent = |n: u8| {
        let name = format!("agent-{n}");
        servers::sample(cluster.machine(n), &name, "0.0.0.0", &[7200])
    };
    let agents = (1..=2).map(agent).collect();
    let page = include_str!("../../../../docs/applications/imagenow.md");
    let mut guide = Guide::of(page, &[MESH, farm::FARM].concat(), &looks.changes);
    let installed = guide.install(&mut cluster, &[1, 2]);
    installed.unwrap_or_else(|why| panic!("it cannot be installed as its page says: {why}"));
    let site = Site {
        to: cluster.address_on(6000),
        cluster,
        servers,
        agents,
        _spare: spare,
    };
    (site, guide)
}

pub(super) fn run(looks: &mut Looks) {
    let (mut site, guide) = build(looks);
    let to = site.to;
    looks.look("both work", "8 clients commit transactions", || {
        within(SOON, || all_up(&site.cluster, &[]))?;
        let client = site.cluster.topology().client(1);
        let by = (0..8).map(|n| hear(client, many::address(n), to, "commit"));
        let by = by.collect::<Result<std::collections::BTreeSet<_>, _>>()?;
        let both = by.len() == 2;
        both.then(|| "both servers acknowledge some".to_owned())
            .ok_or_else(|| format!("{by:?}"))
    });
    looks.look(
        "probe",
        "a server accepts connections and says that it has no database",
        || {
            site.servers[0].suffer(Fault::Does(ILL));
            let took = within(NOTICED, || {
                server_is(&site.cluster, "imagenow/server-1", "DOWN")
            })?;
            let client = site.cluster.topology().client(1);
            (0..20).try_for_each(|_| commit(client, to))?;
            site.servers[0].suffer(Fault::Does(HEALTHY));
            within(SOON, || all_up(&site.cluster, &[]))?;
            Ok(format!(
                "it gets nobody after {} ms, and clients again when it is well",
                took.as_millis()
            ))
        },
    );
    site.servers[0].suffer(Fault::Does(HEALTHY));
    within(SOON, || all_up(&site.cluster, &[])).expect("all is well again");
    farm::look(looks, &mut site, &guide);
    looks.look(
        "message agents",
        "nobody accepts on port 7200 of a server any more",
        || {
            site.agents.truncate(1);
            within(Duration::from_secs(40), || {
                let reported = site.cluster.cli(&["connectivity"])?;
                let is_seen = reported.contains("7200: ");
                if is_seen { Ok(()) } else { Err(reported) }
            })?;
            let warned = within(SOON, || {
                let status = site.cluster.cli(&["status"])?;
                if status.contains("connectivity check message-agents") {
                    Ok(())
                } else {
                    Err("no warning".to_owned())
                }
            });
            warned.map(|_| "`connectivity` shows the path, `status` warns".to_owned())
        },
    );
    let list = site
        .cluster
        .cli(&["endpoints", "imagenow"])
        .unwrap_or_default();
    let same_database = looks.suffers("the database was on the machine that dies");
    if same_database {
        for server in &mut site.servers {
            server.suffer(Fault::Does(ILL));
        }
    }
    looks.look(
        "transactions",
        "a server loses power while a client commits",
        || {
            let owner = site.cluster.owner().ok_or("nobody holds")?;
            site.cluster.kill_machine(owner);
            let (client, mut longest) = (site.cluster.topology().client(1), Duration::ZERO);
            for _ in 0..50 {
                let began = Instant::now();
                within(SOON, || commit(client, to))?;
                longest = longest.max(began.elapsed());
            }
            if longest > super::TAKEOVER + LEAVES_DEAD_SERVER {
                return Err(format!(
                    "{}: a commit took {} ms",
                    super::TOO_SLOW,
                    longest.as_millis()
                ));
            }
            Ok(format!(
                "50 of 50 are acknowledged, the slowest after {} ms",
                longest.as_millis()
            ))
        },
    );
    if same_database {
        for server in &mut site.servers {
            server.suffer(Fault::Does(HEALTHY));
        }
    }
    looks.look(
        "addresses in order",
        "nobody holds the address any more, and an agent tries its list",
        || {
            for number in 1..=2 {
                site.cluster.stop_agent(number);
            }
            let list: serde_json::Value =
                serde_json::from_str(&list).map_err(|e| format!("{e}: {list}"))?;
            let places = list["endpoints"].as_array().cloned().unwrap_or_default();
            let client = site.cluster.topology().client(1);
            let mut tried = Vec::new();
            for place in &places {
                let ip = place["address"]
                    .as_str()
                    .and_then(|ip| ip.parse().ok())
                    .ok_or("no address")?;
                tried.push(ip);
                if commit(client, SocketAddr::new(ip, 6000)).is_ok() {
                    return Ok(format!("after {tried:?} it has found a server"));
                }
            }
            Err(format!("none of {tried:?} answers"))
        },
    );
}
