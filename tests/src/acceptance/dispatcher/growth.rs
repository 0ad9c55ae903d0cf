//! Dispatcher checks for adding a Management Server and keeping shared files consistent.

use std::collections::BTreeSet;
use std::time::Duration;

use super::NOTICED;
use super::site::{SECOND, SPOC, Site};
use crate::acceptance::guide::Guide;
use crate::acceptance::simulated::hear;
use crate::acceptance::{Looks, SOON, all_up, within};
use crate::client::many;
use crate::system::System as _;

/// A rollout restarts the nodes in turn and waits for their checks.
const ROUND: Duration = Duration::from_secs(90);

pub(super) fn look(looks: &mut Looks, site: &mut Site, guide: &Guide) {
    looks.look(
        "another Management Server",
        "node-4 joins; nobody touches a file",
        || {
            let pids = |site: &Site| {
                [1, 2, 3]
                    .map(|n| std::fs::read_to_string(site.spoc(n, "spoc.pid")).unwrap_or_default())
            };
            let before = pids(site);
            site.cluster.try_join(4, 1)?;
            let took = within(ROUND, || {
                for number in 1..=3 {
                    let read = |file: &str| {
                        std::fs::read_to_string(site.spoc(number, file)).unwrap_or_default()
                    };
                    let (known, conf, list) = (
                        read("spoc.known"),
                        read("spoc.conf"),
                        read("application.properties"),
                    );
                    if known != "guid-1\nguid-4" {
                        return Err(format!(
                            "the Spooler Controller of node-{number} knows {known:?}"
                        ));
                    }
                    if conf != format!("{SPOC}{SECOND}") {
                        return Err(format!("spoc.conf of node-{number} is {conf:?}"));
                    }
                    if list != "ims.port=7348\ninfrastructureServiceAddresses=10.77.0.1,10.77.0.4\n"
                    {
                        return Err(format!(
                            "application.properties of node-{number} is {list:?}"
                        ));
                    }
                }
                Ok(())
            })?;
            let after = pids(site);
            if before.iter().zip(&after).any(|(b, a)| b == a) {
                return Err("a Spooler Controller was not restarted".to_owned());
            }
            Ok(format!(
                "all three Spooler Controllers know it after {} s; three lines more in each file",
                took.as_secs()
            ))
        },
    );
    looks.look(
        "repository",
        "the share of node-4 is not mounted any more",
        || {
            within(SOON, || repository_is(site, ""))?;
            let mounted = site.spoc(4, "repository");
            let shared = std::fs::read_link(&mounted).map_err(|e| e.to_string())?;
            std::fs::remove_file(&mounted).map_err(|e| e.to_string())?;
            std::fs::create_dir(&mounted).map_err(|e| e.to_string())?;
            let took = within(SOON, || repository_is(site, "node-4"))?;
            std::fs::remove_dir_all(&mounted).map_err(|e| e.to_string())?;
            std::os::unix::fs::symlink(shared, &mounted).map_err(|e| e.to_string())?;
            within(SOON, || repository_is(site, ""))?;
            Ok(format!(
                "`status` warns after {} ms, until it is",
                took.as_millis()
            ))
        },
    );
    guide.breaks_before(&site.cluster, "changed by hand");
    looks.look(
        "changed by hand",
        "somebody takes the line of a Management Server out of a file",
        || {
            std::fs::write(site.spoc(2, "spoc.conf"), SPOC).map_err(|e| e.to_string())?;
            let reported = within(ROUND, || {
                let events = site
                    .cluster
                    .cli(&["events", "--grep", "hook", "--since", "1m"])?;
                let conf = std::fs::read_to_string(site.spoc(2, "spoc.conf")).unwrap_or_default();
                let is_right = conf == format!("{SPOC}{SECOND}") && events.contains("node-2");
                if is_right { Ok(()) } else { Err(conf) }
            })?;
            within(ROUND, || all_up(&site.cluster, &[]))?;
            Ok(format!(
                "it is there again after {} s, and an event says so",
                reported.as_secs()
            ))
        },
    );
}

pub(super) fn management(looks: &mut Looks, site: &Site, guide: &Guide, profile: &str) {
    let (from, to) = (profile.find("\n[[frontend]]"), profile.find("\n[[mesh]]"));
    let interface = from.zip(to).map_or("", |(from, to)| &profile[from..to]);
    let interface = interface.replace("virtual_ip = \"management\"", "virtual_ip = \"devices\"");
    let text = guide.configuration(&site.cluster) + &interface;
    let applied = guide.apply(&site.cluster, &text);
    applied.expect("a frontend and its backend");
    let meets = |guid: &str| {
        let client = site.cluster.topology().client(1);
        let ask = |n| hear(client, many::address(n), site.on(80), "");
        within(NOTICED, || {
            let met = (500..512).map(ask).collect::<Result<BTreeSet<_>, _>>()?;
            let is_met = met.contains(guid);
            is_met
                .then_some(())
                .ok_or_else(|| format!("administrators are at {met:?}"))
        })
    };
    guide.breaks_before(&site.cluster, "both parts");
    looks.look(
        "both parts",
        "devices and administrators come to node-1",
        || {
            site.device_of("node-1")?;
            meets("guid-1")?;
            Ok("it serves both".to_owned())
        },
    );
    guide.breaks_before(&site.cluster, "servers of their own");
    looks.look(
        "servers of their own",
        "node-4 is a Management Server and nothing else",
        || {
            meets("guid-4")?;
            let devices = site.servers_of(520..532, 5022)?;
            let is_alone = devices.len() == 3 && !devices.contains_key("node-4");
            is_alone
                .then(|| "administrators come there, devices to the other three".to_owned())
                .ok_or_else(|| format!("{devices:?}"))
        },
    );
}

/// Checks that `status` warns about that node's repository, or about none if `wrong_on` is empty.
fn repository_is(site: &Site, wrong_on: &str) -> Result<(), String> {
    let status = site.cluster.cli_json(&["status"])?;
    let warnings = status["warnings"].as_array().cloned().unwrap_or_default();
    let of_it: Vec<_> = warnings
        .iter()
        .filter(|w| w.to_string().contains("repository"))
        .collect();
    let is_so = match wrong_on {
        "" => of_it.is_empty(),
        node => of_it.iter().any(|w| w.to_string().contains(node)),
    };
    is_so.then_some(()).ok_or_else(|| format!("{of_it:?}"))
}
