//! Tests of the web UI's settings, its certificate and its port.

use super::settings::{due_certificate, enabled, port_problem};
use super::{WebListeners, coverage_warning, describe};
use crate::test_cluster::TestCluster;
use crate::test_state::{add_member, configure};
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::dns::Lookups;
use ha_core::control::web_ui::expiry_warning;
use ha_core::model::{ClusterConfig, Role};
use ha_core::state::command::{Command, Rejection};
use ha_core::state::trust::TrustCommand;
use ha_core::state::{ClusterState, Facts};
use ha_node::environment::Boxed;
use ha_proto::control as pb;
use ha_trust::seal::SealKey;
use std::sync::Arc;
use std::time::Duration;

const SITE: &str = r#"
virtual_ip = [{ name = "print", address = "10.0.0.100/24" }]
frontend = [{ name = "raw", virtual_ip = "print", listeners = [9100], backend = "app" }]
backend = [{ name = "app", server = [{ name = "a", address = "10.0.1.1" }] }]
"#;
const NOW: Timestamp = Timestamp(1_800_000_000_000);
const SEAL: SealKey = SealKey([1; 32]);

fn config(text: &str) -> ClusterConfig {
    ha_config::parse_cluster("cluster.toml", text)
        .expect(text)
        .config
}

fn request(change: fn(&mut pb::EnableWebUiRequest)) -> pb::EnableWebUiRequest {
    let mut request = pb::EnableWebUiRequest {
        allow: vec!["10.0.5.0/24".to_owned()],
        ..Default::default()
    };
    change(&mut request);
    request
}

/// One node at 10.0.0.9, with the web UI enabled.
fn facts() -> Facts {
    let mut state = ClusterState::default();
    add_member(&mut state, "one", Role::Server);
    configure(&mut state, config(SITE));
    let mut facts = (*state.facts).clone();
    let web = enabled(&facts, &request(|_| {}), &SEAL, NOW).unwrap();
    Arc::make_mut(&mut facts.trust).web_ui = Some(Arc::new(web));
    facts
}

#[test]
fn bad_requests_name_their_cause() {
    let mut facts = facts();
    for (request, cause) in [
        (
            request(|r| r.allow = vec!["10.0.5.1/24".into()]),
            "the network is 10.0.5.0/24",
        ),
        (
            request(|r| r.allow = vec!["10.0.5.1".into(); 257]),
            "1 to 256 networks",
        ),
        (request(|r| r.port = 65_536), "invalid port"),
        (request(|r| r.port = 7400), "`listen` of one uses"),
        (request(|r| r.port = 9100), "frontend raw uses"),
        (
            request(|r| r.names = vec!["*.example.com".into()]),
            "not a DNS name",
        ),
        (request(|r| r.names = vec![String::new()]), "not a DNS name"),
        (
            request(|r| r.names = vec!["10.0.0.1".into()]),
            "not a DNS name",
        ),
        (request(|r| r.names = vec!["print".into()]), "--new-ca"),
        (request(|r| r.key = vec![1]), "no certificate"),
    ] {
        let error = enabled(&facts, &request, &SEAL, NOW).unwrap_err().text;
        assert!(error.contains(cause), "{cause}: {error}");
    }
    let nothing = pb::EnableWebUiRequest::default();
    let same = enabled(&facts, &nothing, &SEAL, NOW).ok();
    assert_eq!(same.as_ref(), facts.trust.enabled_web_ui());
    facts.trust = Arc::default();
    assert!(
        enabled(&facts, &nothing, &SEAL, NOW)
            .unwrap_err()
            .text
            .contains("--allow")
    );
}

#[test]
fn the_certificate_is_renewed_in_time_and_ca_expiry_is_announced() {
    let facts = facts();
    let web = facts.trust.enabled_web_ui().unwrap();
    let day = |number: u64| NOW + Duration::from_secs(number * 86_400);
    let due = |number| due_certificate(&facts, web, &SEAL, day(number)).unwrap();
    assert_eq!(due(304), None);
    assert_eq!(due(305).unwrap().expires, day(670));
    assert_eq!(expiry_warning(web, day(3619)), None);
    assert!(expiry_warning(web, day(3620)).unwrap().contains("--new-ca"));
    assert!(ha_trust::web::server(&web.certificate, &SealKey([2; 32])).is_err());
}

#[test]
fn a_certificate_that_starts_in_the_future_is_reissued() {
    let facts = facts();
    let mut web = facts.trust.enabled_web_ui().unwrap().clone();
    let day = |number: u64| NOW + Duration::from_secs(number * 86_400);
    let mut renew = |now: Timestamp| {
        web.certificate = due_certificate(&facts, &web, &SEAL, now).unwrap()?;
        Some(web.certificate.expires)
    };
    assert_eq!(renew(day(400)), Some(day(765)), "the clock is ahead");
    assert_eq!(renew(day(1)), Some(day(366)), "the clock is corrected");
    assert_eq!(renew(day(1)), None);
    let slightly_behind = Timestamp(day(1).0 - 60_000);
    assert_eq!(renew(slightly_behind), None);
    let before_the_ca = Timestamp(NOW.0 - 30 * 86_400_000);
    assert_eq!(renew(before_the_ca), None);
}

#[test]
fn a_configuration_cannot_take_the_port_or_forward_to_it() {
    let (facts, server) = (facts(), "address = \"10.0.1.1\"");
    for (old, new, is_refused) in [
        ("[9100]", "[\"8000-9000\"]", true),
        ("[9100]", "[\"udp/8404\"]", false),
        ("/24\"", "/24\", local_ports = [8404]", true),
        ("/24\"", "/24\", local_ports = \"all\"", false),
        (server, "node = \"one\", port = 8404", true),
        (server, "address = \"10.0.0.9\", port = 8404", true),
        (server, "node = \"one\"", false),
        (server, "address = \"10.0.1.1\", port = 8404", false),
    ] {
        let text = SITE.replace(old, new);
        let problem = port_problem(("cluster.toml", &text), &facts, &config(&text));
        assert_eq!(problem.is_some(), is_refused, "{new}: {problem:?}");
    }
}

#[test]
fn a_change_from_outdated_settings_is_rejected() {
    let mut web = facts().trust.web_ui.clone().unwrap();
    Arc::make_mut(&mut web).revision = 1;
    let command = Command::Trust(TrustCommand::SetWebUi {
        web,
        summary: String::new(),
    });
    let command = crate::context::internal_command(NOW, command);
    let mut state = ClusterState::default();
    state.apply(&command).unwrap();
    assert_eq!(state.apply(&command).err(), Some(Rejection::WebUiMoved));
}

#[tokio::test(start_paused = true)]
async fn new_addresses_are_certified_within_the_constraints_and_a_rollback_changes_nothing() {
    let cluster = TestCluster::start(3, SITE).await;
    let web = || cluster.consensus(1).facts().trust.web_ui.clone().unwrap();
    let has = |address: &str| {
        web()
            .certificate
            .addresses
            .contains(&address.parse().unwrap())
    };
    let mut admin = cluster.admin(2);
    admin.enable_web_ui(request(|_| {})).await.unwrap();
    let more = r#"/24" }, { name = "near", address = "10.0.0.101/24" }, { name = "far", address = "10.9.0.1/24" }"#;
    let text = SITE.replace("/24\" }", more);
    admin
        .apply(pb::ApplyRequest {
            text,
            ..Default::default()
        })
        .await
        .unwrap();
    cluster
        .wait_for_event(1, "web UI has the new certificate")
        .await;
    assert!(has("10.0.0.101") && !has("10.9.0.1"));
    let status = admin.web_ui_status(pb::WebUiStatusRequest::default()).await;
    let warnings = status.unwrap().into_inner().warnings;
    assert!(
        matches!(&warnings[..], [far, users] if far.contains("10.9.0.1") && users.contains("user add")),
        "{warnings:?}"
    );
    admin
        .enable_web_ui(request(|r| r.new_ca = true))
        .await
        .unwrap();
    assert!(has("10.9.0.1"));

    let before = web();
    let back = admin
        .rollback(pb::RollbackRequest::default())
        .await
        .unwrap();
    assert_eq!(back.into_inner().version, 3);
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(web(), before);
}

#[test]
fn a_port_conflict_names_its_line() {
    let text = SITE.replace("[9100]", "[ # not 8404\n18404,\n\"8000-9000\"]");
    let problem = port_problem(("cluster.toml", &text), &facts(), &config(&text));
    assert_eq!(problem.unwrap().line, 5);
}

#[test]
fn a_new_ca_keeps_the_names_until_they_are_cleared() {
    let mut facts = facts();
    for (name, count) in [(Some("example.com"), 1), (None, 1), (Some("none"), 0)] {
        let mut request = request(|r| r.new_ca = true);
        request.names.extend(name.map(str::to_owned));
        let web = enabled(&facts, &request, &SEAL, NOW).unwrap();
        assert_eq!(web.authority.as_ref().unwrap().names.len(), count);
        Arc::make_mut(&mut facts.trust).web_ui = Some(Arc::new(web));
    }
}

#[test]
fn the_status_describes_a_supplied_certificate_and_what_it_lacks() {
    let facts = facts();
    let mut web = facts.trust.enabled_web_ui().unwrap().clone();
    web.authority = None;
    assert_eq!(coverage_warning(&facts, &web), None);
    web.certificate.addresses = vec![[10, 0, 0, 100].into()];
    let warning = coverage_warning(&facts, &web).unwrap();
    assert!(warning.contains("at 10.0.0.9, which"), "{warning}");
    let status = describe(&web);
    let text = status.lines(Timestamp).join("\n");
    assert!(text.contains(&status.certificate_fingerprint), "{text}");
    assert!(
        text.contains(&web.certificate.expires.to_string()),
        "{text}"
    );
}

/// Listeners without faults, behind this firewall.
enum Firewall {
    Open,
    Closed,
    Slow,
}

impl WebListeners for Firewall {
    fn faults(self: Arc<Self>, _: u64) -> Boxed<Vec<String>> {
        Box::pin(async { Vec::new() })
    }
    fn check_firewall(self: Arc<Self>) -> Boxed<Vec<String>> {
        Box::pin(async move {
            match *self {
                Firewall::Open => Vec::new(),
                Firewall::Closed => vec!["the port is closed".to_owned()],
                Firewall::Slow => std::future::pending().await,
            }
        })
    }
}

#[tokio::test(start_paused = true)]
async fn the_status_reports_firewalls_and_a_node_that_missed_the_disabling() {
    let cluster = TestCluster::start(3, SITE).await;
    for (node, firewall) in (1..).zip([Firewall::Open, Firewall::Closed, Firewall::Slow]) {
        cluster.attach_web(node, Arc::new(firewall));
    }
    let status = async || {
        let request = pb::WebUiStatusRequest { check_nodes: true };
        let reply = cluster.admin(1).web_ui_status(request).await;
        reply.unwrap().into_inner()
    };
    let mut admin = cluster.admin(1);
    admin.enable_web_ui(request(|_| {})).await.unwrap();
    let found = status().await;
    let states = Vec::from_iter(found.nodes.iter().map(|node| &node.state));
    assert_eq!(states, ["listening", "blocked", "listening"]);
    assert!(found.warnings[1].contains("firewall check on node-3 timed out"));

    cluster.isolate(3);
    admin
        .disable_web_ui(pb::DisableWebUiRequest::default())
        .await
        .unwrap();
    let lines = status().await.lines(Timestamp);
    assert!(
        matches!(&lines[..], [_, one] if one.contains("node-3 did not answer; it may still")),
        "{lines:?}"
    );
}

#[test]
fn a_dns_name_cannot_lead_to_the_web_port() {
    const NAME: &str = "one.example.org";
    let mut facts = facts();
    for (host, port, is_usable) in [(9, 8404, false), (9, 8405, true), (8, 8404, true)] {
        let text = SITE.replace("\"10.0.1.1\"", &format!("\"{NAME}\", port = {port}"));
        facts.config = Arc::new(config(&text));
        let mut lookups = Lookups::default();
        assert_eq!(lookups.due(Instant::ZERO, &facts), [NAME]);
        let found = Ok::<_, &str>(vec![std::net::Ipv4Addr::new(10, 0, 0, host).into()]);
        let answer = lookups
            .answered(Instant::ZERO, NAME, found, &facts)
            .unwrap();
        assert_eq!(answer.address.is_some(), is_usable, "{host} {port}");
        assert_eq!(answer.why.contains("web UI"), !is_usable);
    }
}
