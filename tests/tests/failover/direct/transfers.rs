//! Real programs finish their uploads although the VIP owner loses power. Neither client retries.

use std::fs;
use std::path::{Path, PathBuf};

use ha_tests::cluster::{Cluster, Config, Plan};
use ha_tests::netns::Family;
use ha_tests::process::must;
use ha_tests::scenario::SOON;
use ha_tests::servers::{cups, nginx::noise, samba};
use ha_tests::system::System as _;
use ha_tests::{require_root, wait};

use super::{client, plan};

const SMB: u16 = 445;
/// The first VIP owner is node 1, which has no server.
const SERVERS: [u8; 2] = [2, 3];
/// Each upload takes about 2.5 s at half of [`RATE`]. Samba writes 8 MiB at a time.
const SIZE: u64 = 32 << 20;
const RATE: &str = "220mbit";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn smb_and_cups_transfers_survive_the_loss_of_the_owner() {
    require_root!("smbd", "nmbd", "smbclient", "cupsd", "curl", "tc");
    let mut config = Config::direct(SMB, &SERVERS);
    config.frontends[0].listeners = format!("{SMB}, {}", cups::PORT);
    let mut cluster = Cluster::form(Plan {
        sample_servers: false,
        config,
        ..plan(Family::Four)
    });
    let _samba = SERVERS.map(|node| samba::start(cluster.machine(node)));
    let _cups = SERVERS.map(|node| cups::start_with_queue(cluster.machine(node)));
    cluster.wait_for_all_serving();
    cluster.make_owner(1, SOON);

    let (machine, vip) = (client(&cluster), cluster.plan.vip());
    let smbclient = format!("exec smbclient -s /dev/null -N -p {SMB} //{vip}/share -c");
    wait::until("the share to answer", SOON, || {
        let list = format!("{smbclient} ls");
        machine.run(&["sh", "-c", &list], SOON).ok()
    });
    let [file, document] = ["file", "document"].map(|name| machine.dir().join(name));
    fs::write(&file, noise(SIZE as usize, 1)).unwrap();
    fs::write(&document, noise(SIZE as usize, 2)).unwrap();
    let shape = format!("tc qdisc add dev eth0 root tbf rate {RATE} burst 128k latency 50ms");
    machine.sh(&shape);

    // The uploads are no sign of an owner, so the observer sees node 1 only if it is asked.
    let observer = cluster.observe();
    assert_eq!(cluster.topology().who_answers(vip, SOON), [1]);
    let _asking = cluster.topology().keep_asking(vip);
    let put = format!("{smbclient} 'put {} upload'", file.display());
    let mut clients = [
        machine.spawn("smbclient", "sh", &["-c", &put]),
        cups::print(machine, cluster.address_on(cups::PORT), &document),
    ];
    let shares = SERVERS.map(|node| samba::share(cluster.machine(node)));
    let spools = SERVERS.map(|node| cups::spool(cluster.machine(node)));
    let arrived = || [&shares, &spools].map(|dirs| largest(dirs).0);
    wait::until("both uploads to begin", SOON, || {
        let sizes = arrived();
        let have_begun = sizes.iter().all(|size| *size > SIZE / 16);
        have_begun.then_some(()).ok_or(format!("{sizes:?} bytes"))
    });
    assert_eq!(cluster.owner(), Some(1));
    cluster.kill_machine(1);
    let sizes = arrived();
    println!("{sizes:?} of {SIZE} bytes had arrived when the VIP owner died");
    ha_tests::assert_timing!(Coverage, sizes.iter().all(|size| *size < SIZE), "{sizes:?}");

    for client in &mut clients {
        let status = wait::until(&format!("{} to exit", client.name), SOON * 2, || {
            client.ended().ok_or(format!("{:?} bytes", arrived()))
        });
        assert!(status.success(), "{}: {}", client.name, client.tail());
    }
    assert_eq!(hash(&largest(&shares).1), hash(&file));
    // CUPS gives the document this name when it has accepted the job.
    let job = largest(&spools).1;
    assert!(job.ends_with("d00001-001"), "{}", job.display());
    assert_eq!(hash(&job), hash(&document));
    observer.finish().assert_changes_of_hand(vip, 1);
}

/// The size and the path of the largest file in these directories.
fn largest(dirs: &[PathBuf]) -> (u64, PathBuf) {
    let entries = dirs.iter().flat_map(|dir| fs::read_dir(dir).unwrap());
    let sized = |entry: fs::DirEntry| Some((entry.metadata().ok()?.len(), entry.path()));
    let files = entries.flatten().filter_map(sized);
    files.max().unwrap_or_default()
}

fn hash(file: &Path) -> String {
    must(&["sha256sum", &file.to_string_lossy()], "")[..64].to_owned()
}
