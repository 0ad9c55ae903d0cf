//! A sample of the web UI's settings.

use super::*;
use ha_core::base::network::Network;
use ha_core::state::web_ui::{WebAuthority, WebCertificate, WebUiState};

pub(super) fn state(at: RecordVersion) -> Option<Arc<WebUiState>> {
    let names = vec!["print.example.com".to_owned()];
    let web = WebUiState {
        revision: 1,
        enabled: true,
        port: 8404,
        allow: vec![Network::of([10, 0, 5, 0].into(), 24)],
        authority: Some(WebAuthority {
            certificate: vec![0x30, 1],
            sealed_key: vec![7; 20],
            networks: vec![Network::of([10, 0, 0, 0].into(), 24)],
            names: names.clone(),
            expires: NOW,
        }),
        certificate: WebCertificate {
            chain: vec![vec![0x30, 2], vec![0x30, 1]],
            sealed_key: vec![8; 20],
            addresses: vec![[10, 0, 0, 100].into()],
            names,
            expires: NOW,
        },
    };
    (at >= RecordVersion(3)).then(|| Arc::new(web))
}
