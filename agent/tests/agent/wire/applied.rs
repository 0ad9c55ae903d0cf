//! How a node acts on the entries in its Raft log.

use std::net::IpAddr;
use std::time::Duration;

use ha_core::base::id::ServerId;
use ha_core::model::{ClusterConfig, Member, Timing, VirtualIp};
use ha_core::routing::dispatch::RecentBinding;
use ha_core::state::command::Command;
use ha_core::state::stick::{StickEntry, StickKey};
use ha_os::wall_now;

use crate::wire::certificates::Cluster;
use crate::wire::nodes::{SOON, cluster_of, member, until};

/// Binder and view share locks with the data plane, for which the lease must not wait.
#[test]
fn a_binding_reaches_log_and_view_without_the_thread_of_the_lease() {
    let issuer = Cluster::new();
    let only = cluster_of(1, Timing::Wan, &issuer).remove(0);
    let (stands, has_stopped) = std::sync::mpsc::channel();
    let (_until_the_end, goes_on) = std::sync::mpsc::channel::<()>();
    let stand_still = async move {
        stands.send(()).ok();
        goes_on.recv().ok();
    };
    only.threads().lease.spawn(stand_still);
    has_stopped
        .recv_timeout(SOON)
        .expect("the lease thread is blocked");

    let (client, now) = (IpAddr::from([192, 0, 2, 1]), wall_now());
    let key = StickKey {
        table: "t".into(),
        client,
    };
    let entry = StickEntry {
        server: ServerId(1),
        host: client,
        bound_at: now,
        used_at: now,
        expire: Duration::from_secs(600),
    };
    let mut binding = only.binder.bind(key.clone(), entry, RecentBinding::Reuse);
    until("the commit", || binding.committed.try_recv().is_ok());
    assert_eq!(only.view.borrow().stick.get(&key, now), Some(&entry));
}

/// An agent without the address check could have committed this configuration.
#[test]
fn a_virtual_ip_that_is_a_members_address_is_skipped_and_reported() {
    let issuer = Cluster::new();
    let only = cluster_of(1, Timing::Wan, &issuer).remove(0);
    let [own, free] = [2, 100].map(|host| VirtualIp {
        name: format!("vip-{host}"),
        address: [192, 0, 2, host].into(),
        prefix: 24,
        routing: Default::default(),
        floating: Default::default(),
    });
    let other = Member {
        address: own.address,
        ..member(2, ([127, 0, 0, 1], 1).into())
    };
    let config = ClusterConfig {
        virtual_ips: vec![own, free.clone()],
        ..ClusterConfig::default()
    };
    let configure = Command::Configure {
        config,
        text: String::new(),
        expect: None,
    };
    for command in [Command::AddMember(other), configure] {
        only.commit(command);
    }
    until("addresses", || !only.addresses.configured().is_empty());
    assert_eq!(only.addresses.configured(), [free]);
    until("the node to report why it is ineligible", || {
        let driver = &only.node.driver;
        let asking = driver.ask(|c| Some(c.report_of(c.me())?.why_not.clone()));
        let why = only.others.block_on(asking).flatten();
        why.is_some_and(|why| why.contains("192.0.2.2 is node-2's own address"))
    });
}
