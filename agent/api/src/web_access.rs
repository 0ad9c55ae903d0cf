//! The web UI that every node serves over HTTPS: its settings, its status and its certificate.

pub(crate) mod settings;
#[cfg(test)]
mod tests;

use crate::context::Context;
use crate::error::RequestError;
use crate::member_client::Members;
use futures_util::future::join_all;
use ha_core::base::sync::lock;
use ha_core::base::text::printable;
use ha_core::control::web_ui::{addresses, certifiable, expiry_warning};
use ha_core::model::Member;
use ha_core::state::Facts;
use ha_core::state::web_ui::WebUiState;
use ha_node::environment::Boxed;
use ha_proto::control as pb;
use ha_trust::digest;
use ha_trust::web::{pem, thumbprint};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Below the default timeout of `ha-cli`, which is 5 s.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// Leaves time to answer without the result of a slow firewall check.
const FIREWALL_WITHIN: Duration = Duration::from_millis(2500);
const MONITOR_EVERY: Duration = Duration::from_secs(5);

/// This node's listeners.
pub trait WebListeners: Send + Sync {
    /// Waits until the listeners have this revision, and returns their faults.
    fn faults(self: Arc<Self>, revision: u64) -> Boxed<Vec<String>>;
    /// Describes the firewall rules that may block the port.
    fn check_firewall(self: Arc<Self>) -> Boxed<Vec<String>>;
}

/// Collects the state of all nodes' listeners.
pub struct WebAccess {
    cx: Arc<Context>,
    listeners: OnceLock<Arc<dyn WebListeners>>,
    members: Members,
    /// The faults of the last survey, and the revision that they refer to.
    faults: Mutex<(u64, Vec<String>)>,
}

/// The base URL of the web UI at `address`.
pub(crate) fn url(web: &WebUiState, address: IpAddr) -> String {
    format!("https://{}", SocketAddr::new(address, web.port))
}

/// Whether `from` may use the sign-in form and its sessions, also on the listener of `agent.toml`.
/// The list outlasts `ui disable`, which must not admit more clients.
pub(crate) fn may_sign_in(facts: &Facts, from: IpAddr) -> bool {
    let web = facts.trust.web_ui.as_ref();
    web.is_none_or(|web| web.allow.iter().any(|network| network.contains(from)))
}

impl WebAccess {
    pub(crate) fn new(cx: Arc<Context>) -> WebAccess {
        WebAccess {
            members: Members::new(cx.clone()),
            cx,
            listeners: OnceLock::new(),
            faults: Mutex::default(),
        }
    }

    /// Lets this node answer.
    pub fn attach(&self, listeners: Arc<dyn WebListeners>) {
        self.listeners.get_or_init(|| listeners);
    }

    /// The warnings for `ha-cli status` on the leader.
    pub(crate) fn advisories(&self, facts: &Facts) -> Vec<String> {
        let Some(web) = facts.trust.enabled_web_ui() else {
            return Vec::new();
        };
        let (revision, mut found) = lock(&self.faults).clone();
        found.retain(|_| revision == web.revision);
        found.extend(expiry_warning(web, self.cx.env.clock.wall()));
        found
    }

    /// On the leader, renews the certificate and watches the nodes.
    pub(crate) async fn monitor(self: Arc<Self>) {
        loop {
            self.cx.env.clock.rest(MONITOR_EVERY).await;
            let facts = self.cx.consensus.facts();
            let Some(web) = facts.trust.enabled_web_ui().filter(|_| self.cx.is_leader()) else {
                lock(&self.faults).1.clear();
                continue;
            };
            if let Err(error) = settings::renew(&self.cx, &facts, web).await {
                tracing::warn!(
                    error = error.text,
                    "web UI certificate not renewed; retrying"
                );
            }
            self.survey(&facts, web, false).await;
        }
    }

    pub(crate) async fn status(
        &self,
        r: pb::WebUiStatusRequest,
    ) -> Result<pb::WebUiStatusReply, RequestError> {
        let may_be_old = self.cx.staleness().await?;
        let facts = self.cx.consensus.facts();
        let mut reply = facts
            .trust
            .web_ui
            .as_deref()
            .map(describe)
            .unwrap_or_default();
        reply.may_be_old = may_be_old;
        if r.check_nodes
            && let Some(web) = &facts.trust.web_ui
        {
            (reply.nodes, reply.warnings) = self.survey(&facts, web, web.enabled).await;
        }
        let Some(web) = facts.trust.enabled_web_ui() else {
            reply.nodes.clear();
            return Ok(reply);
        };
        let names = web
            .certificate
            .names
            .iter()
            .map(|name| format!("https://{name}:{}", web.port));
        let vips = facts
            .config
            .virtual_ips
            .iter()
            .map(|vip| url(web, vip.address));
        reply.urls = names.chain(vips).collect();
        reply
            .warnings
            .extend(expiry_warning(web, self.cx.env.clock.wall()));
        reply.warnings.extend(coverage_warning(&facts, web));
        if facts
            .trust
            .users
            .values()
            .all(|user| user.password.is_none())
        {
            reply.warnings.push("no user has a sign-in password: run `ha-cli user add NAME --role admin --history --web`".to_owned());
        }
        Ok(reply)
    }

    pub(crate) async fn on_node(
        &self,
        r: pb::WebUiOnNodeRequest,
    ) -> Result<pb::WebUiOnNodeReply, RequestError> {
        let not_yet =
            || RequestError::unavailable("this node does not have the web UI's settings yet");
        let listeners = self.listeners.get().ok_or_else(not_yet)?;
        let too_slow = sleep(FIREWALL_WITHIN);
        let faults = timeout(ANSWER_WITHIN, listeners.clone().faults(r.revision)).await;
        let mut reply = pb::WebUiOnNodeReply {
            faults: faults.map_err(|_| not_yet())?,
            ..Default::default()
        };
        if r.check_firewall {
            tokio::select! {
                notes = listeners.clone().check_firewall() => {
                    (reply.notes, reply.firewall_checked) = (notes, true);
                }
                () = too_slow => {}
            }
        }
        Ok(reply)
    }

    /// Asks every node, and returns their states and the warnings.
    async fn survey(
        &self,
        facts: &Facts,
        web: &WebUiState,
        check_firewall: bool,
    ) -> (Vec<pb::WebUiNode>, Vec<String>) {
        let request = pb::WebUiOnNodeRequest {
            revision: web.revision,
            check_firewall,
        };
        let mut members = Vec::from_iter(facts.members.values());
        members.sort_by_key(|member| &member.name);
        let replies = join_all(members.iter().map(|member| self.ask(member, request))).await;
        let (mut nodes, mut faults, mut others) = (Vec::new(), Vec::new(), Vec::new());
        for (member, reply) in members.into_iter().zip(replies) {
            let name = member.name.clone();
            let about = |text: &String| format!("web UI on {name}: {}", printable(text));
            let state = match &reply {
                None => "unknown",
                Some(reply) if !reply.faults.is_empty() => "failed",
                Some(reply) if !reply.notes.is_empty() => "blocked",
                Some(_) => "listening",
            };
            match reply {
                Some(reply) => {
                    faults.extend(reply.faults.iter().map(about));
                    others.extend(reply.notes.iter().map(about));
                    if check_firewall && !reply.firewall_checked {
                        others.push(format!("the firewall check on {name} timed out: try again"));
                    }
                }
                None if !web.enabled => others.push(format!(
                    "{name} did not answer; it may still serve the web UI until it reaches the leader or its agent is stopped"
                )),
                None => others.push(format!(
                    "{name} did not answer; it keeps its earlier web UI settings until it reaches the leader"
                )),
            }
            nodes.push(pb::WebUiNode {
                name,
                url: url(web, member.address),
                state: state.to_owned(),
            });
        }
        let mut last = lock(&self.faults);
        if last.0 <= web.revision {
            *last = (web.revision, faults.clone());
        }
        (nodes, [faults, others].concat())
    }

    async fn ask(
        &self,
        member: &Member,
        request: pb::WebUiOnNodeRequest,
    ) -> Option<pb::WebUiOnNodeReply> {
        if member.id == self.cx.member.id {
            return self.on_node(request).await.ok();
        }
        self.members
            .call(member.id, "WebUiOnNode", request, ANSWER_WITHIN)
            .await
            .ok()
    }
}

/// Names the cluster's addresses for which the certificate is invalid, and will stay so.
fn coverage_warning(facts: &Facts, web: &WebUiState) -> Option<String> {
    let (missing, remedy) = match &web.authority {
        Some(ca) => (
            certifiable(facts, ca).1,
            "outside the web CA's networks: run `ha-cli ui enable --new-ca`, and trust the new CA",
        ),
        None => {
            let mut all = Vec::from_iter(addresses(facts, &facts.config));
            all.retain(|address| !web.certificate.addresses.contains(address));
            (
                all,
                "which your certificate does not cover: use its DNS names instead, and make sure that it has a name or an address for each node, because the virtual IP may be down in an outage",
            )
        }
    };
    let list = Vec::from_iter(missing.iter().map(IpAddr::to_string)).join(", ");
    (!missing.is_empty())
        .then(|| format!("browsers show a certificate warning at {list}, {remedy}"))
}

fn describe(web: &WebUiState) -> pb::WebUiStatusReply {
    let first = web.certificate.chain.first();
    let mut reply = pb::WebUiStatusReply {
        enabled: web.enabled,
        port: web.port.into(),
        allow: web.allow.iter().map(ToString::to_string).collect(),
        certificate_fingerprint: first.map(|der| digest(der).to_string()).unwrap_or_default(),
        certificate_expires_ms: web.certificate.expires.0,
        ..pb::WebUiStatusReply::default()
    };
    if let Some(ca) = &web.authority {
        reply.ca_certificate = pem(&ca.certificate);
        reply.ca_fingerprint = digest(&ca.certificate).to_string();
        reply.ca_thumbprint = thumbprint(&ca.certificate);
        let networks = ca.networks.iter().map(ToString::to_string);
        reply.ca_constraints = networks.chain(ca.names.clone()).collect();
    }
    reply
}
