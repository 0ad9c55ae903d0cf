//! Lists the configuration's display names for the status.

use ha_core::model::DisplayNames;
use ha_proto::control as pb;

/// Clients look names up by binary search, so the order must stay: table, identifier, port.
pub(super) fn listed(names: &DisplayNames) -> Vec<pb::DisplayName> {
    let mut all = Vec::new();
    for (table, objects) in [
        ("frontend", &names.frontends),
        ("backend", &names.backends),
        ("virtual_ip", &names.virtual_ips),
    ] {
        for (name, naming) in objects {
            let own = naming.display_name.iter().map(|text| (&0_u16, text));
            all.extend(
                own.chain(&naming.port_names)
                    .map(|(port, text)| pb::DisplayName {
                        table: table.to_owned(),
                        name: name.clone(),
                        port: u32::from(*port),
                        text: text.clone(),
                    }),
            );
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::model::Naming;

    #[test]
    fn a_client_finds_every_listed_name() {
        let identifiers = ["b", "a-2", "a-10", "a"];
        let table = |kind: &str| {
            identifiers.map(|id| {
                let naming = Naming {
                    display_name: Some(format!("{kind} {id}")),
                    port_names: [(515, id.to_owned())].into(),
                };
                (id.to_owned(), naming)
            })
        };
        let names = DisplayNames {
            frontends: table("Service").into(),
            backends: table("Backend").into(),
            virtual_ips: table("VIP").into(),
        };
        let status = pb::StatusReply {
            display_names: listed(&names),
            ..pb::StatusReply::default()
        };
        for id in identifiers {
            assert_eq!(status.service_name(id), format!("Service {id}"));
            assert_eq!(status.backend_name(id), format!("Backend {id}"));
            assert_eq!(status.virtual_ip_name(id), format!("VIP {id}"));
            assert_eq!(status.port_name(id, 515), Some(id));
        }
    }
}
