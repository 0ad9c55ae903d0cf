//! Enables the web UI of a new cluster, and opens its port on every node.

use super::cluster::Client;
use super::error::{OptionError, PlanError, SetupError, SystemError};
use super::firewall::{self, Reversible};
use super::node::{Layout, Membership, Request};
use super::options::Options;
use super::plan::{Action, Step};
use super::terminal::Terminal;
use ha_config::{AgentConfig, VipMode, parse_cluster};
use ha_core::base::list;
use ha_core::base::network::{Network, StrayNetmask};
use ha_core::base::text::printable_lines;
use ha_core::base::time::Timestamp;
use ha_core::control::web_ui::port_conflicts;
use ha_core::state::Facts;
use ha_core::state::web_ui::{ALLOW_MAX, DEFAULT_PORT};
use ha_proto::control::{EnableWebUiRequest, WebUiStatusReply};
use serde_json::{Value, json};

const FIRST_USER: &str = "admin";
const QUESTION: &str = "Which networks may sign in to the web UI? Enter the addresses or networks of your administrators' PCs, such as 10.0.5.0/24, or `none`";
const HOW_TO_ENABLE: &str = "To turn on the web UI, add a user and allow the network of your administrators' PCs, such as 10.0.5.0/24:
  ha-cli user add admin --role admin --history --web
  ha-cli ui enable --allow NETWORK";

/// What setup does about the web UI.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WebSetup {
    /// Empty if the node only follows the cluster's settings.
    allow: Vec<Network>,
    port: u16,
    opens_firewall: bool,
}

/// No `Debug`, which would print the password.
#[derive(Default)]
pub(super) struct WebOutcome {
    status: WebUiStatusReply,
    password: Option<String>,
    errors: Vec<String>,
    /// In packet mode, the URL for a browser on this machine.
    local_url: Option<String>,
}

/// The last step of the plan. Without an answer the web UI stays off, so that an unattended run
/// opens no port and prints no password unless it asks for that.
pub(super) fn step(
    options: &Options,
    request: &Request,
    has_node: bool,
    terminal: Terminal,
) -> Result<Option<Step>, SetupError> {
    let (port, opens_firewall) = (
        options.web_port.unwrap_or(DEFAULT_PORT),
        !options.skip_firewall,
    );
    let step = |text: String, allow| {
        Some(Step::new(
            text,
            Action::Web(WebSetup {
                allow,
                port,
                opens_firewall,
            }),
        ))
    };
    let firewall = if opens_firewall {
        ", and allow its port in the firewall"
    } else {
        ""
    };
    let (source, text) = match &request.membership {
        Membership::Create { source, text } if !has_node || options.web_allow.is_some() => {
            (source, text)
        }
        _ => {
            let text = format!("serve the web UI if the cluster has it enabled{firewall}");
            return Ok(step(text, Vec::new()));
        }
    };
    let cluster = parse_cluster(source, text)
        .map_err(PlanError::Cluster)?
        .config;
    let allow = match &options.web_allow {
        Some(words) => networks(&words.join(","))
            .map_err(|why| OptionError::WebAllow { why: Box::new(why) })?,
        None if options.yes => Vec::new(),
        // No default: the VIP's subnet may contain the printers, and lack the administrators.
        None => terminal.ask(QUESTION, networks).unwrap_or_default(),
    };
    if allow.is_empty() {
        return Ok(None);
    }
    let services = port_conflicts(&Facts::default(), &cluster, port).into_values();
    let agent = (request.listen.port() == port).then(|| "--listen".to_owned());
    if let Some(user) = services.chain(agent).next() {
        return Err(OptionError::WebPortInUse { user, port }.into());
    }
    let from = Vec::from_iter(allow.iter().map(Network::to_string)).join(", ");
    Ok(step(
        format!("serve the web UI on port {port} to {from}, with the user {FIRST_USER}{firewall}"),
        allow,
    ))
}

pub(super) fn networks(text: &str) -> Result<Vec<Network>, OptionError> {
    if text.eq_ignore_ascii_case("none") {
        return Ok(Vec::new());
    }
    let words = Vec::from_iter(list::words(text));
    if !(1..=ALLOW_MAX).contains(&words.len()) {
        return Err(OptionError::NetworkCount);
    }
    let parse = |word: &&str| {
        word.parse::<Network>()
            .map_err(|why| OptionError::InvalidNetwork {
                word: (*word).to_owned(),
                why,
            })
    };
    let found = words.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    StrayNetmask::check(&found).map_err(OptionError::StrayNetmask)?;
    Ok(found)
}

impl WebSetup {
    /// The node is healthy by now, so a failure is reported and undoes nothing. `run` runs the
    /// firewall's commands.
    pub(super) async fn apply(
        &self,
        config: &AgentConfig,
        layout: &Layout,
        run: impl FnOnce(&[Reversible]) -> Result<(), SystemError>,
    ) -> WebOutcome {
        let mut outcome = WebOutcome::default();
        let client = Client::new(&layout.data_dir, &config.listen.to_string());
        let Some(mut client) = outcome.note(client) else {
            return outcome;
        };
        let before = outcome.note(client.web_ui(false).await);
        let enabled = before.as_ref().filter(|status| status.enabled);
        let mut port = enabled.and_then(|status| u16::try_from(status.port).ok());
        // A repeated setup must not replace what the administrator has set since.
        if !self.allow.is_empty() && before.as_ref().is_some_and(|s| s.allow.is_empty()) {
            let by = format!("ha-agent setup on {}", config.name);
            let request = EnableWebUiRequest {
                by: by.clone(),
                allow: self.allow.iter().map(Network::to_string).collect(),
                port: self.port.into(),
                ..EnableWebUiRequest::default()
            };
            outcome.note(client.enable_web_ui(request).await);
            let added = client.add_web_admin(FIRST_USER, by).await;
            outcome.password = outcome.note(added).flatten();
            port = Some(self.port);
        }
        if let Some(port) = port.filter(|_| self.opens_firewall) {
            outcome.note(run(&firewall::open_agent_port(config, layout, "web", port)));
        }
        let after = outcome.note(client.web_ui(true).await);
        outcome.status = after.or(before).unwrap_or_default();
        if config.vip_mode() == VipMode::Packet {
            let own = outcome
                .status
                .nodes
                .iter()
                .find(|n| n.name == config.name.as_str());
            outcome.local_url = own.map(|node| node.url.clone());
        }
        outcome
    }
}

impl WebOutcome {
    /// Records a failure, so that the other steps still run.
    fn note<T>(&mut self, result: Result<T, impl ToString>) -> Option<T> {
        result.map_err(|why| self.errors.push(why.to_string())).ok()
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.errors.is_empty()
    }

    /// The end of setup's output.
    pub(super) fn text(&self) -> String {
        let mut lines = match self.status.enabled {
            true => self.status.lines(Timestamp),
            false => Vec::from_iter(self.hint().map(str::to_owned)),
        };
        if self.status.enabled
            && let Some(url) = &self.local_url
        {
            lines.push(format!("note: in packet mode, a browser on this server may not reach the virtual IP; open {url} instead, if the allowed networks include this server"));
        }
        lines.extend(self.errors.iter().map(|why| {
format!("error: the node is running, but the web UI's setup is incomplete: {why}; `ha-cli ui status` prints the remaining commands")
        }));
        lines.extend(self.password.iter().map(|password| format!("\nsign in as    {FIRST_USER}\npassword      {password}\nThe password is not shown again.")));
        printable_lines(&lines.join("\n")).into_owned()
    }

    /// The commands that turn the web UI on, if it is known to be off.
    pub(super) fn hint(&self) -> Option<&'static str> {
        (!self.status.enabled && self.errors.is_empty()).then_some(HOW_TO_ENABLE)
    }

    pub(super) fn json(&self) -> Value {
        let mut json = json!(self.status);
        json["user"] = json!(self.password.as_ref().map(|_| FIRST_USER));
        json["password"] = json!(self.password);
        json["error"] = json!((!self.errors.is_empty()).then(|| self.errors.join("; ")));
        json
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_netmask_needs_its_slash() {
        assert_eq!(networks("10.0.6.0/255.255.255.0; ::1").unwrap().len(), 2);
        let error = networks("10.0.6.0 255.255.255.0").unwrap_err();
        assert!(error.to_string().ends_with("10.0.6.0/24"), "{error}");
    }

    #[test]
    fn the_output_ends_with_a_way_to_sign_in() {
        let mut outcome = WebOutcome::default();
        assert!(outcome.text().ends_with("ha-cli ui enable --allow NETWORK"));
        assert!(outcome.json()["error"].is_null());
        assert!(!outcome.has_failed());
        outcome.password = Some("first-password".to_owned());
        outcome.note::<()>(Err("no leader".to_owned()));
        let text = outcome.text();
        assert!(text.contains("no leader") && text.contains("first-password"));
        assert_eq!(outcome.hint(), None);
        assert!(outcome.has_failed());
        assert!(networks("").is_err(), "Enter allows no network");
        outcome.status.enabled = true;
        outcome.local_url = Some("https://10.0.0.1:8404".to_owned());
        assert!(outcome.text().contains("open https://10.0.0.1:8404"));
    }
}
