//! Each profile generates a valid configuration that meets its vendor's requirements.

use super::*;
use std::collections::BTreeMap;
use std::time::Duration;

fn written(name: &str) -> ClusterFile {
    let profile = ha_config_profiles::find(name).unwrap();
    let owned = |s: ha_config_profiles::Setting| (s.name.to_owned(), s.example.to_owned());
    let examples: Vec<_> = profile.settings().into_iter().map(owned).collect();
    parse_cluster(name, &profile.write(&examples).unwrap()).unwrap_or_else(|why| panic!("{why}"))
}

#[test]
fn all_profiles_are_valid() {
    for profile in ha_config_profiles::all() {
        let file = written(profile.name);
        for backend in &file.config.backends {
            assert!(
                backend.check.is_some(),
                "{}: {}",
                profile.name,
                backend.name
            );
            assert!(backend.avoid_hung, "{}", profile.name);
            assert!(backend.persistence.is_some(), "{}", profile.name);
        }
    }
}

/// From "Requirements for third-party load balancer": a check every 5 s, down after 3 failures, a
/// warm-up, and sticky sessions of at least 30 minutes.
#[test]
fn paragon_meets_its_vendors_requirements() {
    let file = written("paragon");
    let backend = &file.config.backends[0];
    let check = backend.check.as_ref().unwrap();
    assert_eq!((check.inter, check.fall), (Duration::from_secs(5), 3));
    let expire = backend.persistence.as_ref().unwrap().expire;
    assert!(expire >= Duration::from_secs(30 * 60));
    assert!(backend.servers.iter().all(|s| s.warmup > Duration::ZERO));
}

#[test]
fn dispatcher_suite_backends_share_sticky_sessions() {
    let file = written("dispatcher-suite");
    let tables = file.config.backends.iter();
    let tables: Vec<_> = tables
        .map(|b| &b.persistence.as_ref().unwrap().table)
        .collect();
    assert_eq!(tables.len(), 2);
    assert_eq!(tables[0], tables[1]);
}

#[test]
fn both_forms_of_every_profile_agree() {
    let by_label = |profile: ha_config_profiles::Profile| {
        let settings = profile.settings_by_label().into_iter();
        let examples = Vec::from_iter(settings.map(|s| (s.name.into(), s.example.into())));
        let text = profile.write_by_label(&examples).unwrap();
        assert_eq!(
            ha_config_profiles::origin(&text).unwrap().name,
            profile.name
        );
        parse_cluster(profile.name, &text).expect(&text).config
    };
    for profile in ha_config_profiles::all() {
        let name = profile.name;
        let [mut balancing, failover] =
            [false, true].map(|only| by_label(profile.failover_only(only)));
        let floating = &failover.virtual_ips[0].floating;
        let mut ports = Vec::from_iter(balancing.frontends.drain(..).flat_map(|f| f.listeners));
        ports.sort();
        assert_eq!(floating.local_ports.ranges(&[]), ports, "{name}");

        let backends = std::mem::take(&mut balancing.backends);
        let (combined, mut probes) = (floating.check.as_ref().unwrap(), Vec::new());
        for backend in &backends {
            let check = backend.check.as_ref().unwrap();
            probes.extend(check.kind.leaves());
            let mut schedule = check.clone();
            schedule.kind = combined.kind.clone();
            assert_eq!(schedule, *combined, "{name}");
            assert_eq!(floating.expected_up, backend.expected_up, "{name}");
        }
        assert_eq!(combined.kind.leaves(), probes, "{name}");
        let warmups = backends.iter().flat_map(|b| &b.servers).map(|s| s.warmup);
        assert_eq!(Some(floating.warmup), warmups.max(), "{name}");

        let [of_backends, of_vip] = [
            &balancing.display_names.backends,
            &failover.display_names.virtual_ips,
        ]
        .map(|all| BTreeMap::from_iter(all.values().flat_map(|n| n.port_names.clone())));
        assert_eq!(of_vip, of_backends, "{name}");
        assert_eq!(of_vip.is_empty(), name == "custom", "{name}");
        for port in of_vip.keys() {
            assert!(probes.iter().any(|p| p.port() == Some(*port)), "{name}");
        }

        balancing.display_names = failover.display_names.clone();
        balancing.virtual_ips[0].floating = floating.clone();
        assert_eq!(failover, balancing, "{name}: hooks and other settings stay");
    }
}
