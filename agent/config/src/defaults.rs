//! The model's defaults in the syntax of `cluster.toml`, for programs that compare files as text.

use ha_core::base::time::format_duration;
use ha_core::model::check::{CheckClose, HttpCheck};
use ha_core::model::{Backend, Check, Frontend, HttpMode, OnDown, Persistence, Server};
use std::time::Duration;

/// Returns the default of each frontend, backend, server, check and persistence key that has an
/// equivalent in HAProxy, without quotes. An empty list is `""`, and a zero duration is `"0"`.
///
/// Keys are not qualified by their table. `mode` is that of a frontend, and `mask` that of
/// `persistence`.
pub fn default_values() -> Vec<(&'static str, String)> {
    let (frontend, backend, server) = (Frontend::default(), Backend::default(), Server::default());
    let (check, http_check) = (Check::default(), HttpCheck::default());
    let (http, persistence) = (HttpMode::default(), Persistence::default());
    let duration = |value: Duration| match value {
        Duration::ZERO => "0".to_owned(),
        value => format_duration(value),
    };
    let statuses = http_check.status.iter();
    let statuses: Vec<String> = statuses.map(|(from, to)| format!("{from}-{to}")).collect();
    vec![
        ("accept_proxy", String::new()),
        ("allow", String::new()),
        ("backup", server.backup.to_string()),
        ("balance", backend.balance.word().into()),
        ("by", "client-ip".into()),
        ("client_fin_timeout", duration(frontend.client_fin_timeout)),
        ("client_timeout", duration(frontend.client_timeout)),
        ("close", CheckClose::default().word().into()),
        ("connect_timeout", duration(backend.connect_timeout)),
        ("deny", String::new()),
        ("down_for", duration(backend.down_for)),
        ("expire", duration(persistence.expire)),
        ("fall", check.fall.to_string()),
        ("forward", frontend.forward.word().into()),
        ("forwardfor", http.forwardfor.word().into()),
        ("fullconn", backend.fullconn.to_string()),
        ("http_request_timeout", duration(http.request_timeout)),
        ("init_state", server.init_state.word().into()),
        ("inter", duration(check.inter)),
        ("keepalive", duration(frontend.keepalive)),
        ("mask", persistence.mask_v4.to_string()),
        ("maxconn", frontend.maxconn.to_string()),
        ("maxqueue", backend.maxqueue.to_string()),
        ("method", http_check.method),
        ("minconn", server.minconn.to_string()),
        ("mode", frontend.mode.word().into()),
        ("on_down", OnDown::Finish.word().into()),
        ("on_up", backend.on_up.word().into()),
        ("path", http_check.path),
        ("redispatch", backend.redispatch.to_string()),
        ("retries", backend.retries.to_string()),
        ("rise", check.rise.to_string()),
        ("send_proxy", backend.send_proxy.word().into()),
        ("server_close", backend.server_close.to_string()),
        ("server_fin_timeout", duration(backend.server_fin_timeout)),
        ("server_timeout", duration(backend.server_timeout)),
        ("slowstart", duration(server.slowstart)),
        ("source", backend.source.word().into()),
        ("spread", format!("{}%", check.spread)),
        ("status", statuses.join(",")),
        ("udp_timeout", duration(frontend.udp_timeout)),
        ("warmup", duration(server.warmup)),
        ("weight", server.weight.to_string()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Existing files rely on these values: changing one changes running clusters.
    #[test]
    fn the_defaults_are_the_released_ones() {
        let values = default_values().into_iter();
        let values: Vec<String> = values.map(|(k, v)| format!("{k}={v}")).collect();
        assert_eq!(
            values.join(" "),
            "accept_proxy= allow= backup=false balance=roundrobin by=client-ip \
             client_fin_timeout=0 client_timeout=35m close=rst connect_timeout=5s deny= down_for=0 \
             expire=30m fall=3 forward=proxy \
             forwardfor=add fullconn=0 http_request_timeout=10s init_state=up \
             inter=2s keepalive=1m mask=32 maxconn=0 maxqueue=0 method=GET minconn=0 mode=tcp \
             on_down=finish on_up=keep path=/ redispatch=true retries=3 rise=2 send_proxy=off \
             server_close=false server_fin_timeout=0 server_timeout=35m slowstart=0 source=auto \
             spread=0% status=200-399 udp_timeout=30s warmup=0 weight=1"
        );
    }
}
