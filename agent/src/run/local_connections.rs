//! Counts the connections to the local ports while this node drains in a failover-only cluster.
//! The controller moves the VIP when there are none. A stop waits only for the jobs among them.

use ha_api::context::Context;
use ha_core::control::controller::Event;
use ha_core::control::tickle::ClientConnection;
use ha_core::model::{AdminState, PortRange};
use ha_core::routing::jobs::LocalTraffic;
use ha_core::routing::view::View;
use ha_core::state::Facts;
use ha_node_host::platform::connections_to;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_millis(200);

/// `changes` wakes the task when the replicated state has changed.
pub(super) async fn run(cx: Arc<Context>, mut changes: watch::Receiver<Arc<View>>) {
    loop {
        let mut has_warned = false;
        while let Some(ports) = draining_ports(&cx, &cx.consensus.facts()) {
            let counted = tokio::task::spawn_blocking(move || connections_to(&ports)).await;
            let counted = counted.unwrap_or_else(|error| Err(error.into()));
            if let Err(error) = &counted
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(%error, "cannot count the connections to the local ports; only a deadline can end the drain");
            }
            let count = counted.ok().and_then(|open| u32::try_from(open.len()).ok());
            cx.driver.send(Event::LocalConnections(count));
            cx.env.clock.sleep(INTERVAL).await;
        }
        // The view also changes with every sticky session.
        cx.env.clock.sleep(INTERVAL).await;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

fn draining_ports(cx: &Context, facts: &Facts) -> Option<Vec<(IpAddr, Vec<PortRange>)>> {
    let me = cx.member.id;
    let is_draining = facts.config.is_failover_only()
        && facts.admin_of(me) == AdminState::Drain
        && facts.owner.as_ref()?.node == me;
    is_draining.then(|| local_ports(facts))
}

/// If the connections cannot be listed, a stop waits for none.
pub(super) fn list(facts: &Facts) -> Vec<(ClientConnection, Option<LocalTraffic>)> {
    connections_to(&local_ports(facts)).unwrap_or_default()
}

fn local_ports(facts: &Facts) -> Vec<(IpAddr, Vec<PortRange>)> {
    // With `"all"`, the browser that shows the drain would otherwise keep it from ending.
    let web_ui = facts
        .trust
        .enabled_web_ui()
        .map(|web| PortRange::tcp(web.port));
    let vips = facts.config.virtual_ips.iter();
    vips.map(|v| (v.address, v.floating.local_ports.ranges(web_ui.as_slice())))
        .collect()
}
