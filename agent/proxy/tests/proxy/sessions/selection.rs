//! Tests pinned clients, backup servers and failback with real connections.

use crate::lab::*;
use ha_core::base::id::ServerId;
use ha_core::base::network::Network;
use ha_core::model::{Balance, BindingMode};
use ha_core::routing::view::{CutReason, Substitute};
use std::net::IpAddr;
use std::sync::Arc;

#[tokio::test]
async fn a_pinned_client_gets_its_server_or_none_and_others_are_balanced() {
    let (a, b) = (echo_server("a").await, echo_server("b").await);
    let mut two = backend("b", vec![server(1, a), server(2, b)]);
    two.balance = Balance::First;
    two.persistence = sticky(BindingMode::Commit);
    let device: IpAddr = [127, 0, 0, 66].into();
    two.pins = Arc::new([(Network::of(device, 32), 1)].into_iter().collect());
    let (lab, at) = Lab::tcp(2, two).await;
    for _ in 0..20 {
        assert_eq!(name_of(&mut connect_from(device, at).await).await, 'b');
    }
    assert_eq!(name_of(&mut connect(at).await).await, 'a');
    assert_eq!(
        lab.binder.bound_servers().len(),
        1,
        "only the unpinned client"
    );
    lab.change(|_, b| b.servers[1].up = false);
    expect_refused_from(device, at).await;
    assert_eq!(name_of(&mut connect(at).await).await, 'a');
    lab.change(|_, b| b.servers[1].up = true);
    assert_eq!(name_of(&mut connect_from(device, at).await).await, 'b');
}

#[tokio::test]
async fn a_backup_server_uses_its_own_port_and_can_be_cut() {
    let (a, c) = (echo_server("a").await, echo_server("c").await);
    let mut two = backend("b", vec![server(1, a), server(2, c)]);
    two.persistence = sticky(BindingMode::Commit);
    two.servers[0].up = false;
    two.servers[1].substitute = Some(Substitute { of: 0, now: true });
    let (lab, at) = Lab::tcp(2, two).await;
    let mut client = connect(at).await;
    assert_eq!(name_of(&mut client).await, 'c');
    let bound = lab.binder.bound_servers();
    assert_eq!(bound, [ServerId(1)], "sticky to the primary server");
    lab.change(|_, b| {
        b.servers[0].up = true;
        b.servers[1].substitute = Some(Substitute { of: 0, now: false });
    });
    echoes(&mut client).await;
    assert_eq!(name_of(&mut connect(at).await).await, 'a');
    lab.change(|_, b| b.servers[1].cut = Some(CutReason::ActiveUp));
    expect_reset(&mut client).await;
}
