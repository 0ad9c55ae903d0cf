//! A cluster of one Linux node in kernel mode and two Windows nodes that run the application.
//! Node-2 gets Npcap during the test, and node-3 has `vip = "none"`.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use ha_tests::client::{Session, connect_from, many};
use ha_tests::cluster::{Backend, Cluster};
use ha_tests::observer::Observer;
use ha_tests::sys;
use ha_tests::system::System as _;
use ha_tests::wine::{BOUND, SPOC, SPOC_CONF, Windows};

use crate::{eventually, has, is_ready, plan, setup_line, words};

const FIRST: &str = "# Spooler Controller\r\nlocalPort=5555\r\n\r\nserverGUID=guid-1\r\nserverPORT=6010\r\nserverIP=10.77.0.1\r\n";
const SECOND: &str = "serverGUID2=guid-4\r\nserverPORT2=6010\r\nserverIP2=10.77.0.4\r\n";
const HOOK: &str = "\n[[hook]]\nname = \"spoc\"\nof = \"management\"\nlabel = \"spoc\"\nfile = \"spoc\"\nthen = \"restart-spoc\"\n";

struct Site {
    // Declared first, so that a failure prints the Windows logs while they exist.
    windows: [Windows; 2],
    cluster: Cluster,
}

impl Site {
    fn windows(&self, node: u8) -> &Windows {
        &self.windows[usize::from(node) - 2]
    }

    fn wait_until_healthy(&self) {
        self.wait_until_healthy_with_owner("node-1");
        assert_eq!(self.cluster.wait_for_owner(BOUND), 1);
    }

    fn wait_until_healthy_with_owner(&self, owner: &str) {
        eventually("three voters and all servers up", || {
            let status = self.cluster.status()?;
            let vote = ["node-1", "node-2", "node-3"].map(|name| status.votes(name));
            let are_up = status.servers.iter().all(|server| server.status == "UP");
            let is_healthy = vote == [true; 3] && are_up && status.owner.as_deref() == Some(owner);
            is_healthy.then_some(()).ok_or(format!("{status:?}"))
        });
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn windows_nodes_are_full_members() {
    if !is_ready() {
        return;
    }
    let mut site = build();
    services_decide_the_servers_state(&site);
    acknowledged_changes_survive_kills(&mut site);
    npcap_lets_a_running_node_own_the_vip(&site);
    clients_keep_their_server_across_platforms(&mut site);
    windows_has_measured_a_downtime(&site);
    a_new_management_server_reaches_every_spoc_conf(&mut site);
}

fn build() -> Site {
    let mut plan = plan(4);
    let back = &mut plan.config.backends[0];
    *back = Backend::on_nodes(
        "back",
        &(back.settings.clone() + "persistence = {}\n"),
        &[1, 2, 3],
    );
    let check = format!("check = {{ service = \"{SPOC}\", inter = \"1s\" }}\n");
    (plan.config.backends).push(Backend::on_nodes("spoc", &check, &[2, 3]));
    plan.config.further = HOOK.to_owned();
    for node in [1, 4] {
        let text = format!("labels = [\"management\"]\nfacts = {{ guid = \"guid-{node}\" }}\n");
        plan.agent_says.insert(node, text);
    }
    let mut cluster = Cluster::form(plan);
    [2, 3].into_iter().for_each(|n| cluster.start_server(n));
    // Unlike wine, Windows does not see the refusal of the unused port in time. Node 1 gets the
    // rule too, so that a Windows node must measure the downtime.
    for node in 1..=3 {
        cluster.machine(node).sh("nft 'add table ip slow; add chain ip slow in { type filter hook input priority 0; }; add rule ip slow in tcp sport 9 drop'");
    }
    let windows = [2, 3].map(|node| {
        let windows = Windows::boot(cluster.machine(node));
        windows.install_spooler_controller(FIRST);
        let token = eventually("a token", || cluster.token(1, &[]));
        // No hook restarts the second service, so one of wine's own stands in for it.
        let proxy = "proxy_service=BITS";
        let role = ["--profile", "dispatcher-suite", "--labels", "spoc"];
        let settings = ["--set", r"install_dir=C:\Paragon", "--set", proxy];
        let mut line = setup_line(&cluster, node, &token);
        if node == 3 {
            line.push("--vip-mode=none".to_owned());
        }
        windows.must(&words(windows.unpack(), &line, &[role, settings].concat()));
        windows
    });
    let site = Site { windows, cluster };
    site.wait_until_healthy();
    site
}

fn services_decide_the_servers_state(site: &Site) {
    let is = |server: &str, state: &str| {
        eventually(&format!("{server} to be {state}"), || {
            let mut status = site.cluster.status()?;
            status.servers.retain(|server| server.backend == "spoc");
            has(status.server(server).to_owned(), state)
        });
    };
    site.windows(2).must(&["net", "stop", SPOC]);
    is("server-2", "DOWN");
    is("server-3", "UP");

    let service = |verb: &str, target: &str| {
        let done = site.cluster.cli_at(1, &["service", verb, target], BOUND);
        done.ok().unwrap_or_else(|why| panic!("{verb}: {why}"))
    };
    let [second, third] = [2, 3].map(|node| format!("node-{node}/{SPOC}"));
    // A service that is still stopping is DOWN too.
    eventually("the service to have stopped", || {
        let status = site
            .cluster
            .cli_at(1, &["service", "status", &second], BOUND);
        let is_stopped = status.code == Some(1) && status.text().contains("is stopped");
        is_stopped
            .then_some(())
            .ok_or(status.text() + &status.stderr)
    });
    service("start", &second);
    is("server-2", "UP");
    assert!(service("status", &second).contains("\"runs\": true"));
    service("stop", &third);
    is("server-3", "DOWN");
    service("start", &third);
    site.wait_until_healthy();
}

/// The clients whose pins were acknowledged.
#[derive(Default)]
struct Acknowledged(Mutex<Vec<String>>);

impl Acknowledged {
    fn all(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock().expect("no writer has panicked")
    }

    /// Pins clients through `writer` from before `fault` until three more are acknowledged.
    fn write_during(&self, round: u8, writer: &Windows, fault: impl FnOnce()) {
        let done = AtomicBool::new(false);
        let wait_for_more = || {
            let wanted = self.all().len() + 3;
            ha_tests::wait::try_until(BOUND, || match self.all().len() {
                count if count >= wanted => Ok(()),
                count => Err(format!("{count} changes are acknowledged")),
            })
        };
        let result = std::thread::scope(|scope| {
            scope.spawn(|| {
                for n in (1..=250).take_while(|_| !done.load(Ordering::Relaxed)) {
                    let client = format!("10.9.{round}.{n}");
                    if writer.cli(&["pin", &client, "back/server-1"]).is_ok() {
                        self.all().push(client);
                    }
                }
            });
            let result = wait_for_more()
                .map(|()| fault())
                .and_then(|()| wait_for_more());
            done.store(true, Ordering::Relaxed);
            result
        });
        result.unwrap_or_else(|why| panic!("round {round}: {why}"));
    }
}

fn acknowledged_changes_survive_kills(site: &mut Site) {
    let acknowledged = Acknowledged::default();
    for (victim, writer) in [(2, 3), (3, 2)] {
        acknowledged.write_during(victim, site.windows(writer), || {
            site.windows(victim).kill_agent()
        });
        site.windows(victim).start_agent();
        site.wait_until_healthy();
    }

    // The last changes reach only the Windows nodes, which are then killed too.
    let Site { windows, cluster } = site;
    acknowledged.write_during(1, &windows[0], || {
        cluster.kill_process(1);
    });
    eventually("the lack of a VIP owner to be critical", || {
        let check = windows[0].run(&[ha_tests::wine::CLI, "status", "--check"]);
        has(check.text(), "CRITICAL")
    });
    windows.iter().for_each(Windows::kill_agent);
    windows.iter().for_each(Windows::start_agent);
    cluster.start_agent(1);
    site.wait_until_healthy();

    for client in acknowledged.all().iter() {
        let found = site.cluster.cli(&["whereis", client]).expect("whereis");
        assert!(found.contains("back/server-1"), "{client} is lost: {found}");
    }
}

fn npcap_lets_a_running_node_own_the_vip(site: &Site) {
    let warnings = || {
        let status = site.cluster.cli_json(&["status"])?;
        let all = status["warnings"].as_array().cloned().unwrap_or_default();
        let all = all.iter().map(ToString::to_string);
        Ok::<Vec<_>, String>(all.filter(|text| text.contains("Npcap")).collect())
    };
    let warning = eventually("one warning about Npcap", || match &warnings()?[..] {
        [one] => Ok(one.clone()),
        other => Err(format!("{other:?}")),
    });
    let says_what_to_do = warning.contains("node-2") && warning.contains("install Npcap 1.88");
    assert!(says_what_to_do && !warning.contains("node-3"), "{warning}");
    for node in [2, 3] {
        let moved = site.cluster.move_leader(Some(node));
        moved.expect_err("a node that cannot own the VIP is refused");
    }

    let running = site.windows(2).pids("ha-agent.exe");
    site.windows.iter().for_each(Windows::install_npcap);
    eventually("the warning to end", || match &warnings()?[..] {
        [] => Ok(()),
        left => Err(format!("{left:?}")),
    });
    assert_eq!(site.windows(2).pids("ha-agent.exe"), running);
}

fn clients_keep_their_server_across_platforms(site: &mut Site) {
    const CLIENTS: u32 = 6;
    let (address, cluster) = (site.cluster.address(), &site.cluster);
    let observer = Observer::start(cluster.topology(), &[address.ip()]);
    let server_of = |site: &Site, client: u32| {
        let namespace = site.cluster.topology().client(1).namespace();
        let connect = || connect_from(many::address(client).into(), address);
        eventually("a client to be served", || {
            let stream = sys::in_netns(namespace, connect).unwrap();
            let session = Session::over(stream.ok_or("no connection")?, Duration::from_secs(5));
            session.map(|s| s.server).map_err(|error| error.to_string())
        })
    };
    let mut homes: Vec<String> = Vec::new();
    let mut clients_return = |site: &Site, owner: u8| {
        let IpAddr::V4(vip) = address.ip() else {
            unreachable!("the plan is for IPv4");
        };
        eventually(&format!("node-{owner} to own the VIP"), || {
            let topology = site.cluster.topology();
            let owners = topology.who_answers(vip, Duration::from_secs(1));
            (owners == [owner])
                .then_some(())
                .ok_or(format!("{owners:?}"))
        });
        // Round robin would give other servers in the reverse order.
        for (client, home) in homes.iter().enumerate().rev() {
            assert_eq!(server_of(site, client as u32), *home, "client {client}");
        }
        let known = homes.len() as u32;
        homes.extend((known..known + CLIENTS).map(|client| server_of(site, client)));
        assert!(homes.iter().any(|home| *home != homes[0]), "{homes:?}");
    };

    clients_return(site, 1);
    site.cluster.kill_process(1);
    clients_return(site, 2);
    site.cluster.start_agent(1);
    site.wait_until_healthy_with_owner("node-2");

    observer.phase("back to Linux");
    site.windows(2).kill_agent();
    clients_return(site, 1);
    site.windows(2).start_agent();
    site.wait_until_healthy();
    observer.finish().assert_single_owner();
}

fn windows_has_measured_a_downtime(site: &Site) {
    eventually("a downtime that a Windows node measured", || {
        let reports = site.cluster.cli_json(&["failovers"])?.to_string();
        let is_by = |node| reports.contains(&format!(r#""gap_seen_by":"node-{node}""#));
        (is_by(2) || is_by(3)).then_some(()).ok_or(reports)
    });
}

fn a_new_management_server_reaches_every_spoc_conf(site: &mut Site) {
    let before = site.windows.each_ref().map(|w| w.pids("spoc.exe"));
    site.cluster.try_join(4, 1).expect("node-4 joins");
    let expected = format!("{FIRST}{SECOND}");
    for (windows, before) in site.windows.iter().zip(before) {
        eventually("the service to load the new file", || {
            has(windows.read(r"C:\Paragon\spoc.loaded"), &expected)
        });
        assert_eq!(windows.read(SPOC_CONF), expected);
        assert_ne!(windows.pids("spoc.exe"), before);
    }
}
