//! Validates and proposes changes of the web UI's settings and certificate.

use crate::context::Context;
use crate::error::{RequestError, trust_error};
use crate::trust::{message_reply, propose_trust};
use ha_config::Problem;
use ha_core::base::network::{Network, StrayNetmask};
use ha_core::base::time::Timestamp;
use ha_core::control::web_ui::{
    certifiable, needs_certificate, permitted_networks, port_conflicts,
};
use ha_core::model::ClusterConfig;
use ha_core::state::Facts;
use ha_core::state::trust::TrustCommand;
use ha_core::state::web_ui::{ALLOW_MAX, DEFAULT_PORT, WebCertificate, WebUiState};
use ha_proto::control as pb;
use ha_trust::seal::SealKey;
use ha_trust::web::{create_authority, import, is_dns_name, issue};
use ha_trust::{TrustError, digest};
use std::collections::BTreeSet;
use std::sync::Arc;
use zeroize::Zeroize as _;

const NAMES_MAX: usize = 32;
/// Limit on the bytes of a certificate chain or a key.
const PEM_MAX: usize = 32 << 10;
/// An event has room for this many networks.
const NETWORKS_LOGGED: usize = 16;

pub(crate) async fn enable(
    cx: &Context,
    mut r: pb::EnableWebUiRequest,
) -> Result<pb::TrustReply, RequestError> {
    let (facts, now) = (cx.consensus.facts(), cx.env.clock.wall());
    let done = message_reply("web UI enabled".to_owned());
    if let Some(before) = cx.earlier_result(now, r.asked.as_ref()) {
        return before.map(|_| done);
    }
    let web = enabled(&facts, &r, &cx.trust.live().keyring.seal, now);
    r.key.zeroize();
    let web = web?;
    let mut allow = Vec::from_iter(
        web.allow
            .iter()
            .take(NETWORKS_LOGGED)
            .map(Network::to_string),
    );
    if web.allow.len() > NETWORKS_LOGGED {
        allow.push(format!("and {} more", web.allow.len() - NETWORKS_LOGGED));
    }
    let summary = format!(
        "enabled on port {} for {}, with {}",
        web.port,
        allow.join(", "),
        credentials(&web)
    );
    propose_trust(cx, &r.by, r.asked.as_ref(), change(web, summary)).await?;
    Ok(done)
}

/// Keeps the CA, so that browsers still trust the web UI when it is enabled again.
pub(crate) async fn disable(
    cx: &Context,
    r: pb::DisableWebUiRequest,
) -> Result<pb::TrustReply, RequestError> {
    if let Some(web) = &cx.consensus.facts().trust.web_ui {
        let web = WebUiState {
            enabled: false,
            ..(**web).clone()
        };
        propose_trust(
            cx,
            &r.by,
            r.asked.as_ref(),
            change(web, "disabled".to_owned()),
        )
        .await?;
    }
    Ok(message_reply(
        "web UI disabled; `ha-cli ui` and `web` in agent.toml still work".to_owned(),
    ))
}

/// Replaces the certificate if it expires soon or lacks an address.
pub(super) async fn renew(
    cx: &Context,
    facts: &Facts,
    web: &WebUiState,
) -> Result<(), RequestError> {
    let due = due_certificate(
        facts,
        web,
        &cx.trust.live().keyring.seal,
        cx.env.clock.wall(),
    )?;
    let Some(certificate) = due else {
        return Ok(());
    };
    let web = WebUiState {
        certificate,
        ..web.clone()
    };
    let summary = format!("has the new {}", credentials(&web));
    propose_trust(cx, "", None, change(web, summary)).await
}

fn change(mut web: WebUiState, summary: String) -> TrustCommand {
    web.revision += 1;
    TrustCommand::SetWebUi {
        web: Arc::new(web),
        summary,
    }
}

fn credentials(web: &WebUiState) -> String {
    let first = web.certificate.chain.first().map(|der| digest(der).short());
    let issuer = web
        .authority
        .as_ref()
        .map(|ca| format!(" from CA {}", digest(&ca.certificate).short()));
    format!(
        "certificate {}{}",
        first.unwrap_or_default(),
        issuer.unwrap_or_default()
    )
}

pub(super) fn due_certificate(
    facts: &Facts,
    web: &WebUiState,
    seal: &SealKey,
    now: Timestamp,
) -> Result<Option<WebCertificate>, RequestError> {
    let authority = web
        .authority
        .as_ref()
        .filter(|_| needs_certificate(facts, web, now));
    let issued = authority.map(|ca| issue(ca, certifiable(facts, ca).0, seal, now));
    issued.transpose().map_err(trust_error)
}

/// The settings after the request. What it omits stays as it is.
pub(super) fn enabled(
    facts: &Facts,
    r: &pb::EnableWebUiRequest,
    seal: &SealKey,
    now: Timestamp,
) -> Result<WebUiState, RequestError> {
    let first = WebUiState {
        port: DEFAULT_PORT,
        ..WebUiState::default()
    };
    let mut web = facts.trust.web_ui.as_deref().cloned().unwrap_or(first);
    web.enabled = true;
    if !r.allow.is_empty() || web.allow.is_empty() {
        web.allow = networks(&r.allow)?;
        StrayNetmask::check(&web.allow)
            .map_err(|why| RequestError::invalid_argument(format!("--allow: {why}")))?;
    }
    // A conflict that arose later must not block a change of the networks.
    if r.port != 0 || facts.trust.enabled_web_ui().is_none() {
        web.port = free_port(facts, if r.port == 0 { web.port.into() } else { r.port })?;
    }
    let current = web
        .authority
        .as_ref()
        .map(|ca| ca.names.clone())
        .unwrap_or_default();
    let names = if r.names.is_empty() {
        current.clone()
    } else {
        names(&r.names)?
    };
    if !r.certificate.is_empty() || !r.key.is_empty() {
        (web.authority, web.certificate) = (None, supplied(r, seal, now)?);
    } else if r.new_ca || facts.trust.web_ui.is_none() {
        let authority = create_authority(permitted_networks(facts), names, seal, now);
        (web.authority, web.certificate) = (
            Some(authority.map_err(trust_error)?),
            WebCertificate::default(),
        );
    } else if names != current {
        return Err(RequestError::failed_precondition(
            "other names need a new web CA, which browsers must trust again: add --new-ca",
        ));
    }
    if let Some(certificate) = due_certificate(facts, &web, seal, now)? {
        web.certificate = certificate;
    }
    Ok(web)
}

fn networks(texts: &[String]) -> Result<Vec<Network>, RequestError> {
    if !(1..=ALLOW_MAX).contains(&texts.len()) {
        return Err(RequestError::invalid_argument(format!(
            "name 1 to {ALLOW_MAX} networks from which users may sign in, such as --allow 10.0.5.0/24"
        )));
    }
    let parse = |text: &String| {
        let invalid = |why| RequestError::invalid_argument(format!("--allow {text:.64} {why}"));
        text.parse().map_err(invalid)
    };
    let networks: Result<BTreeSet<Network>, _> = texts.iter().map(parse).collect();
    networks.map(Vec::from_iter)
}

fn names(texts: &[String]) -> Result<Vec<String>, RequestError> {
    if matches!(texts, [only] if only.eq_ignore_ascii_case("none")) {
        return Ok(Vec::new());
    }
    if texts.len() > NAMES_MAX {
        return Err(RequestError::invalid_argument(format!(
            "too many names: use at most {NAMES_MAX}"
        )));
    }
    if let Some(wrong) = texts.iter().find(|name| !is_dns_name(name)) {
        return Err(RequestError::invalid_argument(format!(
            "--name {wrong:.64} is not a DNS name: use one such as print.example.com; IP addresses are added automatically"
        )));
    }
    let names = BTreeSet::from_iter(texts.iter().map(|name| name.to_ascii_lowercase()));
    Ok(Vec::from_iter(names))
}

fn free_port(facts: &Facts, port: u32) -> Result<u16, RequestError> {
    let invalid =
        |_| RequestError::invalid_argument(format!("invalid port {port}: use 1 to 65535"));
    let port = u16::try_from(port).map_err(invalid)?;
    let agents = facts
        .members
        .values()
        .filter(|member| member.listen.port() == port);
    let agents = agents.map(|member| format!("`listen` of {}", member.name));
    match agents
        .chain(port_conflicts(facts, &facts.config, port).into_values())
        .next()
    {
        None => Ok(port),
        Some(user) => Err(RequestError::failed_precondition(format!(
            "{user} uses port {port}: choose another for the web UI with --port"
        ))),
    }
}

fn supplied(
    r: &pb::EnableWebUiRequest,
    seal: &SealKey,
    now: Timestamp,
) -> Result<WebCertificate, RequestError> {
    let unusable = |why: String| {
        RequestError::invalid_argument(format!("cannot use the certificate and key: {why}"))
    };
    if r.new_ca || !r.names.is_empty() {
        return Err(unusable(
            "omit --new-ca and --name, which are for the built-in CA".to_owned(),
        ));
    }
    if r.certificate.len().max(r.key.len()) > PEM_MAX {
        return Err(unusable(format!(
            "a file has more than {PEM_MAX} bytes; include only the server's chain"
        )));
    }
    match import(&r.certificate, &r.key, seal, now) {
        Ok(found) => Ok(found),
        Err(TrustError::Certificate(why)) => Err(unusable(why)),
        Err(error) => Err(unusable(error.to_string())),
    }
}

/// Refuses a configuration that would take the port from the web UI, and so lock its users out.
pub(crate) fn port_problem(
    (file, text): (&str, &str),
    facts: &Facts,
    config: &ClusterConfig,
) -> Option<Problem> {
    let port = facts.trust.enabled_web_ui()?.port;
    let before = port_conflicts(facts, &facts.config, port);
    let after = port_conflicts(facts, &facts.expand_labels(&Arc::new(config.clone())), port);
    let (address, user) = after
        .into_iter()
        .find(|(address, _)| !before.contains_key(address))?;
    let line = (1..)
        .zip(text.lines())
        .find(|(_, line)| mentions_port(line, port));
    Some(Problem {
        file: file.to_owned(),
        line: line.map_or(0, |(number, _)| number),
        key: "port".to_owned(),
        found: format!("{user} on port {port} of {address}, which the web UI uses"),
        remedy:
            "use another port, or first run `ha-cli ui enable --port PORT` or `ha-cli ui disable`"
                .to_owned(),
    })
}

/// Whether a line of TOML has this number, or a range that contains it, outside its comment.
fn mentions_port(line: &str, port: u16) -> bool {
    let code = line.split_once('#').map_or(line, |(code, _)| code);
    let mut words = code.split(|c: char| !c.is_alphanumeric() && c != '-');
    words.any(|word| {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        let range = first.parse::<u16>().ok().zip(last.parse().ok());
        range.is_some_and(|(first, last)| (first..=last).contains(&port))
    })
}
