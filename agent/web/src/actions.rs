//! The changes that users can make in the web UI: their confirmation text and their API requests.

use crate::Client;
use crate::form::{Form, encoded};
use crate::view::Confirmation;
use crate::view::fields::{Fields, hidden};
use ha_admin_client::cautions;
use ha_admin_client::maintenance::effects::{Effects, open_sessions};
use ha_admin_client::maintenance::{self, Action as Operation};
use ha_admin_client::names::Names;
use ha_core::base::units::{millis, parse_duration};
use ha_proto::control::adjust_request::What;
use ha_proto::control::{
    AdjustRequest, Asked, MaintainReply, MaintainRequest, MoveLeaderRequest, Override, StatusReply,
};
use maud::{Html, html};
use tonic::{Request, Status};

/// An action on a server or a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Empties a whole machine and puts it into maintenance.
    Patch,
    /// Returns a whole machine to service.
    Return,
    Drain,
    Ready,
    Maintenance,
    /// Forces a server UP, ignoring health checks.
    Up,
    /// Forces a server DOWN, ignoring health checks.
    Down,
    /// Clears an override.
    Checks,
    Weight,
    /// Moves leadership, and the virtual IPs with it.
    Lead,
}

const NAMES: [(&str, Action); 10] = [
    ("patch", Action::Patch),
    ("return", Action::Return),
    ("drain", Action::Drain),
    ("ready", Action::Ready),
    ("maint", Action::Maintenance),
    ("up", Action::Up),
    ("down", Action::Down),
    ("checks", Action::Checks),
    ("weight", Action::Weight),
    ("lead", Action::Lead),
];

const DEADLINES: [(&str, &str); 7] = [
    ("", "never"),
    ("1m", "1 minute"),
    ("5m", "5 minutes"),
    ("30m", "30 minutes"),
    ("1h", "1 hour"),
    ("4h", "4 hours"),
    ("12h", "12 hours"),
];

impl Action {
    /// Parses the name used in forms and URLs.
    pub fn parse(word: &str) -> Option<Action> {
        let found = NAMES.iter().find(|(w, _)| *w == word);
        found.map(|(_, action)| *action)
    }

    fn word(self) -> &'static str {
        let found = NAMES.iter().find(|(_, action)| *action == self);
        found.map_or("", |(word, _)| word)
    }

    /// The request to the leader, if this action takes its target out or returns it.
    pub fn request(self, form: &Form) -> Result<Option<MaintainRequest>, Status> {
        let operation = match self {
            Action::Patch => Operation::Patch,
            Action::Return => Operation::Return,
            Action::Drain => Operation::Drain,
            Action::Ready => Operation::Ready,
            Action::Maintenance => Operation::Maintenance,
            _ => return Ok(None),
        };
        Ok(Some(MaintainRequest {
            deadline_ms: deadline_ms(form)?,
            sticky: form.get("sticky").to_owned(),
            now: !form.get("now").is_empty(),
            reason: form.get("reason").to_owned(),
            yes: !form.get("yes").is_empty(),
            force: !form.get("force").is_empty(),
            expect_order: form.get("order").parse().ok(),
            ..operation.on(form.get("target"))
        }))
    }

    /// The same answer as the leader's preview, for the other actions. Returns `None` if there is no
    /// such target.
    pub fn preview(self, target: &str, s: &StatusReply) -> Option<MaintainReply> {
        let is_node = s.nodes.iter().any(|n| n.name == target);
        let servers = s.servers.iter();
        let servers = Vec::from_iter(
            servers.filter(|s| !target.is_empty() && (s.node == target || s.path() == target)),
        );
        if !is_node && (servers.is_empty() || self == Action::Lead) {
            return None;
        }
        let mut all = Effects::default();
        match self {
            Action::Lead => describe_move(&mut all, target, s),
            Action::Down => {
                all.add(format!(
                    "{}. By default, jobs in progress continue, and the other sessions are reset.",
                    open_sessions(&servers)
                ));
                all.add_loss(s, &servers);
            }
            Action::Up => all.add("Clients are sent there even if the server cannot serve them."),
            Action::Weight => {
                all.add("With the weight 0, only clients with a sticky session are sent there.")
            }
            _ => all.add("Health checks decide the state again."),
        }
        Some(MaintainReply {
            target: target.to_owned(),
            effects: all.effects,
            risks: all.risks,
            ..MaintainReply::default()
        })
    }

    /// `target` is the one of the form, which may name only a part of the preview's machine.
    pub fn confirmation(
        self,
        target: &str,
        preview: &MaintainReply,
        s: &StatusReply,
        id: String,
    ) -> Confirmation {
        let posted = target.to_owned();
        let target = match self {
            Action::Return if target.contains('/') => target,
            _ => &preview.target,
        };
        let (title, button) = match self {
            Action::Patch => (format!("Empty {target} for patching?"), "Empty it"),
            Action::Return => (format!("Return {target} to service?"), "Return to service"),
            Action::Drain => (format!("Drain {target}?"), "Drain"),
            Action::Ready => (format!("Return {target} to service?"), "Ready"),
            Action::Maintenance => (format!("Put {target} into maintenance?"), "Maintenance"),
            Action::Up => (
                format!("Force {target} UP, ignoring health checks?"),
                "Force UP",
            ),
            Action::Down => (
                format!("Force {target} DOWN, ignoring health checks?"),
                "Force DOWN",
            ),
            Action::Checks => (format!("Clear the override on {target}?"), "Clear override"),
            Action::Weight => (format!("Change the weight of {target}?"), "Change"),
            Action::Lead if target == s.leader => {
                (format!("Move the virtual IPs away from {target}?"), "Move")
            }
            Action::Lead => (format!("Move the virtual IPs to {target}?"), "Move"),
        };
        let names = Names::of(s);
        let in_names = |lines: &[String]| lines.iter().map(|line| names.in_text(line)).collect();
        Confirmation {
            word: self.word(),
            target: posted,
            title: names.in_text(&title),
            button,
            effects: in_names(&preview.effects),
            outages: in_names(&preview.risks),
            is_disruptive: matches!(self, Action::Up | Action::Down | Action::Lead),
            can_schedule: self == Action::Patch,
            id,
            order: preview.order,
            ..Confirmation::default()
        }
    }

    /// The field to which a validation error of the agent belongs.
    pub fn text_field(self) -> &'static str {
        match self {
            Action::Weight => "weight",
            Action::Patch | Action::Drain | Action::Maintenance | Action::Up | Action::Down => {
                "reason"
            }
            Action::Return | Action::Ready | Action::Checks | Action::Lead => "",
        }
    }

    pub fn fields(self, s: &StatusReply, fields: Fields<'_>) -> Html {
        let reason = fields.text("reason", "Reason", "Other users see it.");
        let close = "Close remaining sessions after";
        let sticky = [
            ("move", "move at their next connection"),
            ("honour", "keep using this server"),
        ];
        match self {
            Action::Patch => {
                html! { (fields.select("deadline", close, "", &DEADLINES[1..])) (reason) }
            }
            Action::Drain => html! {
                (fields.select("deadline", close, "", &DEADLINES))
                @if !s.failover_only { (fields.select("sticky", "Clients with a sticky session", "", &sticky)) }
                (reason)
            },
            Action::Maintenance => html! {
                (fields.checkbox("now", "Cut the running jobs", "Their users must print again."))
                (reason)
            },
            Action::Up | Action::Down => {
                html! { (fields.select("deadline", "Override expires after", "", &DEADLINES)) (reason) }
            }
            Action::Weight => fields.text(
                "weight",
                "Weight",
                "0 to 256, a percentage such as 50%, or reset.",
            ),
            Action::Lead => {
                html! { (hidden("from", &s.leader)) (hidden("term", &s.term.to_string())) }
            }
            Action::Return | Action::Ready | Action::Checks => html! {},
        }
    }

    /// Sends the request to the agent and returns the path to redirect to.
    pub async fn execute(
        self,
        client: &mut Client,
        form: &Form,
        asked: Option<Asked>,
    ) -> Result<String, Status> {
        if let Some(request) = self.request(form)? {
            let request = MaintainRequest { asked, ..request };
            let reply = maintenance::call(client.clone(), Request::new(request.clone())).await?;
            return Ok(crate::view::patch::url(
                &request,
                &reply.into_inner().started.unwrap_or_default(),
            ));
        }
        let (target, reason) = (form.get("target").to_owned(), form.get("reason").to_owned());
        let after = deadline_ms(form)?;
        let adjust = |what| AdjustRequest {
            target: target.clone(),
            what: Some(what),
            asked: asked.clone(),
            ..AdjustRequest::default()
        };
        let forced = |up| {
            What::Override(Override {
                up,
                ends_after_ms: after,
                reason: reason.clone(),
            })
        };
        match self {
            Action::Up => drop(client.adjust(adjust(forced(true))).await?),
            Action::Down => drop(client.adjust(adjust(forced(false))).await?),
            Action::Weight => {
                let what = match form.get("weight") {
                    "reset" => What::EndWeight(true),
                    weight => What::Weight(weight.to_owned()),
                };
                client.adjust(adjust(what)).await?;
            }
            Action::Lead => {
                let from = form.get("from").to_owned();
                let change = MoveLeaderRequest {
                    to: if target == from {
                        String::new()
                    } else {
                        target
                    },
                    by: String::new(),
                    from,
                    expect_term: form.get("term").parse().unwrap_or(0),
                };
                client.move_leader(change).await?;
                return Ok("/".to_owned());
            }
            _ => drop(client.adjust(adjust(What::EndOverride(true))).await?),
        }
        Ok(match target.split_once('/') {
            Some((b, s)) => format!("/servers/{}/{}", encoded(b), encoded(s)),
            None => format!("/nodes/{}", encoded(&target)),
        })
    }
}

fn deadline_ms(form: &Form) -> Result<u64, Status> {
    match form.get("deadline") {
        "" => Ok(0),
        text => parse_duration(text)
            .map(millis)
            .map_err(|e| Status::invalid_argument(e.to_string())),
    }
}

/// The effects of a move of the VIP to `node`, or away from it.
fn describe_move(all: &mut Effects, node: &str, s: &StatusReply) {
    if s.application_on(node).is_some() {
        all.risks.push(
            "The open connections are reset, and clients reconnect to the new active server."
                .to_owned(),
        );
    } else {
        let continued = format!(
            "Open connections continue through {} until they end. After 1 hour, they are reset once no job is running.",
            s.leader
        );
        all.add_move(s, node, &continued);
        all.add("Sticky sessions are preserved.");
    }
    all.risks
        .extend(cautions::before_move(s, node).map(|text| format!("{text}.")));
    all.add_slow_disks(s);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::cluster;

    fn confirm(action: Action, target: &str, status: &StatusReply) -> Option<Confirmation> {
        let preview = action.preview(target, status)?;
        Some(action.confirmation(target, &preview, status, String::new()))
    }

    #[test]
    fn a_move_that_resets_connections_or_meets_a_slow_disk_is_a_risk() {
        let mut status = crate::testing::direct_cluster();
        status.nodes[0].slow_disk = true;
        let risks = confirm(Action::Lead, "node-1", &status).unwrap().outages;
        assert!(
            risks[0].starts_with("The move resets 1 open connection,"),
            "{risks:?}"
        );
        assert!(risks[1].contains("slow on node-1"), "{risks:?}");
    }

    #[test]
    fn a_confirmation_needs_a_target_that_fits_its_action() {
        let status = cluster();
        let title = |target| confirm(Action::Lead, target, &status).unwrap().title;
        assert_eq!(title("node-1"), "Move the virtual IPs away from node-1?");
        assert_eq!(title("node-2"), "Move the virtual IPs to node-2?");
        for (action, wrong) in [
            (Action::Down, "ts/nobody"),
            (Action::Down, ""),
            (Action::Lead, "ts/primary-1"),
        ] {
            assert!(confirm(action, wrong, &status).is_none(), "{wrong}");
        }
        for (word, action) in NAMES {
            assert_eq!((Action::parse(word), action.word()), (Some(action), word));
        }
    }
}
