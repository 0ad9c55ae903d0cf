//! Blueprint checks for data centres, the group's DNS name and the job list.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::Site;
use crate::acceptance::simulated::visit;
use crate::acceptance::{Looks, SOON, all_up, server_is, within};
use crate::client::many;
use crate::cluster::Cluster;
use crate::netns::Machine;
use crate::process::Process;
use crate::servers;
use crate::system::System as _;

pub(super) const TIERS: &str = include_str!("tiers.toml");
/// The Windows connect timeout for a dead machine, according to the vendor.
const TRIES: Duration = Duration::from_secs(21);
/// The index of the first client with an American address.
const AMERICAN: u32 = 8 * 256;

/// Actions on the job list, a shared file that replaces the database.
pub(super) const FORGETS_JOBS: &str = r#"[[action]]
name = "forget-jobs"
command = ['/bin/sh', '-c', 'cd {dir}/jobs && grep -v "^$HA_SERVER " list > rest; mv rest list']
[[action]]
name = "forget-nothing"
command = ["/bin/true"]
"#;

fn jobs(cluster: &Cluster) -> PathBuf {
    cluster.machine(1).dir().join("jobs")
}

pub(super) fn share_jobs(cluster: &Cluster) {
    let shared = jobs(cluster);
    std::fs::create_dir(&shared).expect("a directory that is shared");
    let list = "collector-1 eve.pdf\ncollector-2 bob.pdf\ncollector-3 eve.doc\n";
    std::fs::write(shared.join("list"), list).expect("a list");
    std::os::unix::fs::symlink(&shared, cluster.machine(2).dir().join("jobs"))
        .expect("the same on another machine");
}

pub(super) fn name_server(machine: &Machine, vip: &str) -> Process {
    let says = format!("--address=/print.test/{vip}");
    servers::dns(machine, &[&says])
}

/// Queries every Collector that has jobs. Returns the time taken and the number of replies.
fn list_jobs(site: &Site) -> Result<(Duration, usize), String> {
    let list = std::fs::read_to_string(jobs(&site.cluster).join("list"));
    let list = list.map_err(|e| e.to_string())?;
    let began = Instant::now();
    let has_answered = |line: &&str| {
        let number = line.split([' ', '-']).nth(1).and_then(|n| n.parse().ok());
        let collector = site.cluster.machine(number.expect("collector-N"));
        let to = SocketAddr::new(collector.ip(), 443);
        site.cluster.machine(1).connect(to, TRIES).is_ok()
    };
    let answered = list.lines().filter(has_answered).count();
    Ok((began.elapsed(), answered))
}

pub(super) fn look(looks: &mut Looks, site: &mut Site) {
    looks.look(
        "centres",
        "terminals in America and in Europe ask; then America is in maintenance",
        || {
            let met = |devices: std::ops::Range<u32>| {
                let ask = |n| visit(site.client(), many::address(n), site.on(8081), false);
                devices.map(ask).collect::<Result<Vec<_>, _>>()
            };
            let [america, europe] = [met(AMERICAN..AMERICAN + 4)?, met(0..4)?];
            if america.iter().any(|by| by != "node-3") || europe.contains(&"node-3".to_owned()) {
                return Err(format!("America is at {america:?}, Europe at {europe:?}"));
            }
            let order = |word: &str| site.cluster.cli(&[word, "america/america-1"]);
            order("maintenance")?;
            let others = met(AMERICAN + 10..AMERICAN + 14);
            order("ready")?;
            let others = others?;
            if others.contains(&"node-3".to_owned()) {
                return Err("the one in maintenance gets somebody".to_owned());
            }
            Ok("each is at home; then America is served in Europe".to_owned())
        },
    );
    looks.look(
        "heartbeat",
        "a service of node-2 that speaks UDP stops; its web server goes on",
        || {
            site.names.truncate(1);
            let udp = within(SOON, || server_is(&site.cluster, "names/names-2", "DOWN"))?;
            server_is(&site.cluster, "collectors/collector-2", "UP")?;
            let again = name_server(site.cluster.machine(2), &site.vip().to_string());
            site.names.push(again);
            within(SOON, || all_up(&site.cluster, &[]))?;
            Ok(format!(
                "seen after {} ms, and when it is back",
                udp.as_millis()
            ))
        },
    );
    looks.look(
        "a name",
        "a Tracker looks up the group's name, comes twice, and rests for two seconds",
        || {
            let asked = format!("dig +short +time=2 @{} print.test", site.vip());
            let reported = site.client().run(&["sh", "-c", &asked], SOON).ok()?;
            let found: SocketAddr = format!("{}:8082", reported.trim())
                .parse()
                .map_err(|e| format!("{e}: {reported}"))?;
            let device = many::address(50);
            let first = visit(site.client(), device, found, false)?;
            let again = visit(site.client(), device, found, false)?;
            if first != again {
                return Err(format!("it was at {first}, and then at {again}"));
            }
            let rested = within(Duration::from_secs(10), || {
                let words = ["whereis", &device.to_string()];
                let output = site.cluster.cli_at(1, &words, SOON);
                match output.text() {
                    text if text.contains("tracker-") => Err(text),
                    _ => Ok(()),
                }
            })?;
            Ok(format!(
                "it stays at {first}, and is free to go elsewhere after {} ms",
                rested.as_millis()
            ))
        },
    );
    looks.look(
        "a reboot",
        "the Collector of node-2 stops, and is back after a moment",
        || {
            site.webs[1].stop();
            let path = "collectors/collector-2";
            let down = within(SOON, || server_is(&site.cluster, path, "DOWN"));
            site.webs[1].begin(site.cluster.machine(2));
            down?;
            within(SOON, || all_up(&site.cluster, &[]))?;
            let (_, answered) = list_jobs(site)?;
            let all = answered == 3;
            all.then(|| "its jobs are listed as before".to_owned())
                .ok_or_else(|| format!("{answered} of 3 are asked for their jobs"))
        },
    );
}

pub(super) fn death(looks: &mut Looks, site: &mut Site) {
    looks.look(
        "a dead Collector",
        "the machine node-3 loses power, and terminals list jobs",
        || {
            site.cluster.kill_machine(3);
            let (first, _) = list_jobs(site)?;
            let took = within(SOON, || match list_jobs(site)? {
                (took, 1..) if took < Duration::from_secs(1) => Ok(()),
                (took, n) => Err(format!("{n} answer, after {} ms", took.as_millis())),
            })?;
            Ok(format!(
                "the first list takes {} ms; {} ms later nobody waits for it any more",
                first.as_millis(),
                took.as_millis()
            ))
        },
    );
}
