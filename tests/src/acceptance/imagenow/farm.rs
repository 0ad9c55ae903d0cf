//! ImageNow checks for connection limits, purge, backup servers, tracking and failback.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use super::{ALSO_HEALTHY, HEALTHY, ILL, NOTICED, SPARE, Site, commit};
use crate::acceptance::guide::Guide;
use crate::acceptance::{Looks, SOON, all_up, figure, server_is, within};
use crate::client::Session;
use crate::servers::patient::Fault;
use crate::system::System as _;

pub(super) const FARM: &str = include_str!("farm.toml");
const FARM_PORT: u16 = 6001;
const PRIMARY_PORT: u16 = 6002;
const A_MOMENT: Duration = Duration::from_millis(300);

/// An open connection on which the server is still waiting for the request.
struct Held(TcpStream);

impl Held {
    fn open(site: &Site, port: u16) -> Result<Held, String> {
        let client = site.cluster.topology().client(1);
        let to = SocketAddr::new(site.to.ip(), port);
        let stream = client.connect(to, SOON).map_err(|e| e.to_string())?;
        Ok(Held(stream))
    }

    fn ends(&mut self, within: Duration) -> Result<&'static str, String> {
        self.0.write_all(b"commit").map_err(|e| e.to_string())?;
        self.answer(within)
    }

    fn answer(&mut self, within: Duration) -> Result<&'static str, String> {
        let mut output = String::new();
        let reported = self
            .0
            .set_read_timeout(Some(within))
            .and_then(|()| self.0.read_to_string(&mut output));
        match reported {
            Ok(_) if output == super::says(HEALTHY) => Ok("server-1"),
            Ok(_) if output == super::says(ALSO_HEALTHY) => Ok("server-2"),
            Ok(_) if output == super::says(SPARE) => Ok("its backup"),
            Ok(_) => Err(format!("it heard {output:?}")),
            Err(error) => Err(error.to_string()),
        }
    }

    fn has_ended(&mut self) -> bool {
        let heard = self
            .0
            .set_read_timeout(Some(Duration::from_millis(10)))
            .and_then(|()| self.0.read(&mut [0; 64]));
        !matches!(heard, Err(e) if [ErrorKind::WouldBlock, ErrorKind::TimedOut].contains(&e.kind()))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        // Shut down, so that the server notices immediately.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

fn farm_has(site: &Site, wanted: u64) -> Result<(), String> {
    let status = site.cluster.status()?;
    let of_farm = status.servers.iter().filter(|s| s.backend == "farm");
    let sessions: u64 = of_farm.map(|s| s.sessions).sum();
    let is_so = sessions == wanted;
    is_so
        .then_some(())
        .ok_or_else(|| format!("{sessions} sessions in place of {wanted}"))
}

pub(super) fn look(looks: &mut Looks, site: &mut Site, guide: &Guide) {
    address(looks, site);
    balance(looks, site);
    illness(looks, site);
    let other_is_ill = looks.suffers("the other server is ill");
    if other_is_ill {
        site.servers[1].suffer(Fault::Does(ILL));
    }
    looks.look(
        "offline",
        "a server is taken out for its maintenance, and clients commit",
        || {
            let words = ["maintenance", "imagenow/server-1"];
            site.cluster.cli(&words)?;
            let client = site.cluster.topology().client(1);
            (0..20).try_for_each(|_| commit(client, site.to))?;
            Ok("20 of 20 are acknowledged by the other one".to_owned())
        },
    );
    site.servers[1].suffer(Fault::Does(ALSO_HEALTHY));
    let ready = site.cluster.cli(&["ready", "imagenow/server-1"]);
    ready.expect("it can be had back");
    within(SOON, || all_up(&site.cluster, &[])).expect("all is well again");
    names(looks, site, guide);
}

fn address(looks: &mut Looks, site: &Site) {
    let vip = site.to.ip();
    let words = format!("{vip}/32");
    let somebody = |what: &str| {
        let spare = site.cluster.machine(3);
        let done = spare.run(&["ip", "address", what, &words, "dev", "lo"], SOON);
        done.ok().expect("an address of its own");
    };
    let has_it_too = looks.suffers("another machine has the address too");
    looks.look(
        "address",
        "somebody looks who has the virtual address, before and after it moves",
        || {
            for to in [1, 2] {
                within(SOON, || site.cluster.move_leader(Some(to)).map(drop))?;
                if has_it_too {
                    somebody("add");
                }
                let has = || site.cluster.topology().who_has(vip);
                let alone = within(SOON, || match has() {
                    who if who == [to] => Ok(()),
                    who => Err(format!("the machines {who:?} have it")),
                });
                if has_it_too {
                    somebody("del");
                }
                alone?;
            }
            Ok(
                "it is on an interface of node-1, then on one of node-2, and nowhere else"
                    .to_owned(),
            )
        },
    );
}

fn balance(looks: &mut Looks, site: &Site) {
    looks.look(
        "the best",
        "a client keeps its connection, and others come and go",
        || {
            within(SOON, || farm_has(site, 0))?;
            let mut kept = Held::open(site, FARM_PORT)?;
            let mut others = BTreeSet::new();
            for _ in 0..6 {
                within(SOON, || farm_has(site, 1))?;
                others.insert(Held::open(site, FARM_PORT)?.ends(SOON)?);
            }
            let busy = kept.ends(SOON)?;
            let best = others.len() == 1 && !others.contains(busy);
            best.then(|| format!("all 6 are at {others:?}, which has nobody else"))
                .ok_or_else(|| format!("they are at {others:?}, and {busy} is busy"))
        },
    );
    looks.look(
        "limits",
        "five clients come to servers that take two connections each",
        || {
            within(SOON, || farm_has(site, 0))?;
            let four = (0..4).map(|_| Held::open(site, FARM_PORT));
            let mut four = four.collect::<Result<Vec<_>, _>>()?;
            within(SOON, || farm_has(site, 4))?;
            let mut fifth = Held::open(site, FARM_PORT)?;
            if let Ok(by) = fifth.ends(A_MOMENT) {
                return Err(format!("{by} takes a third one"));
            }
            four.pop();
            // The server closes after one request, so a second one could cause a reset.
            let by = fifth.answer(SOON)?;
            Ok(format!("the fifth waits until one ends, then {by} answers"))
        },
    );
}

fn illness(looks: &mut Looks, site: &mut Site) {
    looks.look("counts", "a server stops for a while", || {
        let path = "imagenow/server-1";
        let failed = || figure(&site.cluster, "imagenow", "server-1", "chkfail");
        let before = failed()?;
        site.servers[0].suffer(Fault::Killed);
        within(NOTICED, || server_is(&site.cluster, path, "DOWN"))?;
        let counted = within(Duration::from_secs(3), || match failed()? - before {
            2 => Ok(()),
            n => Err(format!("it is down after {n} probes that failed")),
        });
        site.servers[0].suffer(Fault::Started);
        let took = within(NOTICED, || server_is(&site.cluster, path, "UP"))?;
        counted?;
        // Two successful probes are one interval apart.
        if took < Duration::from_millis(500) {
            return Err(format!("it is up again after {} ms", took.as_millis()));
        }
        Ok("it is down after two probes that fail, and up after two that succeed".to_owned())
    });
    looks.look(
        "agents follow",
        "a server stops; its message agent still accepts",
        || {
            site.servers[0].suffer(Fault::Killed);
            let client = site.cluster.topology().client(1);
            let to = SocketAddr::new(site.to.ip(), 7200);
            let took = within(NOTICED, || {
                let by = (0..6).map(|_| Session::open(client, to, SOON).map(|s| s.server));
                let by = by.collect::<Result<BTreeSet<_>, _>>();
                let by = by.map_err(|e| e.to_string())?;
                let is_so = by.len() == 1 && by.contains("agent-2");
                is_so.then_some(()).ok_or_else(|| format!("{by:?}"))
            });
            site.servers[0].suffer(Fault::Started);
            Ok(format!(
                "after {} ms all clients are at the other agent",
                took?.as_millis()
            ))
        },
    );
    within(SOON, || all_up(&site.cluster, &[])).expect("all is well again");
    looks.look(
        "primary",
        "the primary server has no database for a while",
        || {
            let mut took = Vec::new();
            for (how, wanted) in [
                (HEALTHY, "server-1"),
                (ILL, "server-2"),
                (HEALTHY, "server-1"),
            ] {
                site.servers[0].suffer(Fault::Does(how));
                took.push(within(NOTICED, || {
                    match Held::open(site, PRIMARY_PORT)?.ends(SOON)? {
                        by if by == wanted => Ok(()),
                        by => Err(format!("its client is at {by} in place of {wanted}")),
                    }
                })?);
            }
            Ok(format!(
                "its client is at the other one after {} ms, and reclaimed after {} ms",
                took[1].as_millis(),
                took[2].as_millis()
            ))
        },
    );
    within(SOON, || all_up(&site.cluster, &[])).expect("all is well again");
    looks.look(
        "purge",
        "a server with connected clients has no database",
        || {
            within(SOON, || farm_has(site, 0))?;
            // Each session is balanced before the next opens, so that each server gets two.
            // That is their limit, so it holds with any algorithm.
            let open = |count| -> Result<Held, String> {
                let held = Held::open(site, FARM_PORT)?;
                within(SOON, || farm_has(site, count)).map(|_| held)
            };
            let mut kept = [open(1)?, open(2)?, open(3)?, open(4)?];
            site.servers[0].suffer(Fault::Does(ILL));
            within(NOTICED, || server_is(&site.cluster, "farm/server-1", "DOWN"))?;
            within(Duration::from_secs(1), || {
                let ended = kept.iter_mut().map(Held::has_ended).filter(|e| *e).count();
                let is_so = ended == 2;
                is_so
                    .then_some(())
                    .ok_or_else(|| format!("{ended} of four sessions have ended"))
            })?;
            within(SOON, || match Held::open(site, FARM_PORT)?.ends(SOON)? {
                "its backup" => Ok(()),
                by => Err(format!("{by} answers")),
            })?;
            Ok("its sessions are ended, the others go on; its backup on another port takes its place".to_owned())
        },
    );
    site.servers[0].suffer(Fault::Does(HEALTHY));
    within(SOON, || all_up(&site.cluster, &[])).expect("all is well again");
}

fn names(looks: &mut Looks, site: &Site, guide: &Guide) {
    let right = guide.configuration(&site.cluster);
    let name = if looks.suffers("a second instance has another name") {
        "server-3"
    } else {
        "server-2"
    };
    let again = format!("{right}[[backend.server]]\nname = {name:?}\naddress = \"10.77.0.1\"\n");
    looks.look(
        "names",
        "somebody configures a second instance of that name",
        || {
            let applied = guide.apply(&site.cluster, &again);
            let why = applied.err().ok_or("it is taken")?;
            let line = why.lines().find(|line| line.contains("server-2"));
            line.map(|line| line.trim().to_owned()).ok_or(why)
        },
    );
    let back = guide.apply(&site.cluster, &right);
    back.expect("what was there before can be applied");
}
