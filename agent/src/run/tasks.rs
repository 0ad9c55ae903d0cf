//! Starts the background tasks of a running node.

use super::owner_probe::OwnerProbeTask;
use super::services::Services;
use super::tickle::Tickler;
use super::vip_actions::VipActions;
use super::vip_events::VipEventHandler;
use super::{
    actions, cross_checks, data_plane, dead_hosts, direct, drill, hooks, local_connections,
    routed_arp, stalls, vip_probe,
};
use ha_api::Api;
use ha_config::VipMode;
use ha_node::driver::DriverHandle;
use ha_node::environment::{Addresses, Environment};
use ha_node_host::environment::Node;
use ha_node_host::vip::VipEvents;
use ha_proxy::ProxyEvent;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Passes the events of the machine, the proxy and the network to the node.
pub(super) fn start_event_handlers(
    services: &Services,
    node: &Node,
    proxy_events: mpsc::Receiver<ProxyEvent>,
    vip_events: VipEvents,
) {
    let (consensus, driver) = (node.consensus.clone(), node.driver.clone());
    let record = stalls::record_stalls(services.env.clone(), consensus, driver.clone());
    services.spawn("stalls", record);
    // VIP events are handled on the lease thread. Proxy events are not, because clients cause them.
    let handle = data_plane::handle_proxy_events(proxy_events, driver);
    services.spawn("proxy-events", handle);
    if let Some(events) = vip_events {
        let handle = Box::pin(VipEventHandler::new(services, node).run(events));
        services.lease_env.tasks.spawn("vip-events", handle);
    }
}

/// Watches the other nodes, and the ports, connections and files of the local applications.
pub(super) fn start_monitors(services: &Services, api: &Api) {
    let config = &services.config;
    let (cx, details) = (|| api.cx.clone(), || services.details.clone());
    let connectivity = cross_checks::check_connectivity(cx(), details());
    services.spawn("connectivity", connectivity);
    data_plane::ask_agents(&services.proxy, &api.closed_ports);
    let closed_ports = api.closed_ports.clone();
    let watch = closed_ports.watch_listeners(ha_node_host::platform::tcp_listeners);
    services.spawn("listeners", watch);
    services.spawn("drain", local_connections::run(cx(), services.view.clone()));
    let checks = api.cross_checks.clone();
    let consistency = cross_checks::check_consistency(config.clone(), cx(), checks, details());
    services.spawn("consistency", consistency);
    let files = hooks::ManagedFiles::new(config, cx(), details());
    services.spawn("files", files.run());
}

/// Starts the VIP probe and the tasks of this node's `vip` mode.
pub(super) fn start_vip_tasks(services: &Services, api: &Api) {
    let Services { config, vips, .. } = services;
    let cx = || api.cx.clone();
    let (proxy, results) = (services.proxy.clone(), services.probe_results.clone());
    let drill_host = drill::Host::new(config, cx(), vips.addresses(), results.subscribe());
    api.drills.attach(drill_host);
    let probe = vip_probe::run(config.clone(), cx(), proxy, vips.clone(), results);
    services.spawn("vip-probe", probe);
    if config.vip_mode() != VipMode::None {
        let probe =
            OwnerProbeTask::new(services).run(api.cx.consensus.clone(), services.env.clock.clone());
        services.spawn("owner-probe", probe);
        let arp = routed_arp::run(vips.clone(), api.cx.consensus.clone(), services.env.clone());
        services.spawn("routed-arp", arp);
    }
    if vips.sends_tickles() {
        api.tickles.enable();
        services.spawn("tickle", Tickler::new(services, api).run());
    }
    if vips.forwarding().is_ok() {
        services.spawn("direct", direct::watch(config.clone(), cx()));
    }
}

/// Starts the tasks that act on triggers, on a move of the VIP, and for hosts that are down.
pub(super) fn start_actions(
    services: &Services,
    node: &Node,
    api: &Api,
    stop: &CancellationToken,
) -> VipActions {
    let Services { config, env, .. } = services;
    actions::start(&services.action_runs, node, env, services.view.clone());
    let vip_actions = VipActions::start(config, api.cx.clone(), services.vips.gate(), stop);
    let answer = dead_hosts::answer_for_dead(config.clone(), api.cx.clone());
    services.spawn("dead-hosts", answer);
    vip_actions
}

/// Reports readiness to the service manager and starts the watchdog.
pub(super) fn notify_service_manager(env: &Environment, driver: &DriverHandle) {
    crate::service_manager::ready();
    let (clock, driver) = (env.clock.clone(), driver.clone());
    let notifying =
        async move { crate::service_manager::report_until_stopped(&*clock, driver).await };
    env.tasks.spawn("manager", Box::pin(notifying));
}
