//! The changes that users can make in the web UI: their confirmation text and their API requests.

use crate::Client;
use crate::form::{Form, encoded};
use crate::view::Confirmation;
use crate::view::fields::{Fields, hidden};
use crate::view::patch::cut_off_note;
use ha_admin_client::cautions;
use ha_admin_client::names::Names;
use ha_admin_client::redundancy::Fallback;
use ha_core::base::units::{count, millis, parse_duration};
use ha_proto::ApplicationState;
use ha_proto::Machine;
use ha_proto::control::adjust_request::What;
use ha_proto::control::{
    AdjustRequest, Asked, MoveLeaderRequest, Override, ServerStatus, SetStateRequest, StatusReply,
};
use maud::{Markup, html};
use std::collections::BTreeSet;
use tonic::Status;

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

/// The number of servers listed by name. The rest are only counted.
const NAMES_MAX: usize = 6;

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

    /// Describes the effect on `target`. Returns `None` if there is no such target.
    pub fn confirmation(self, target: &str, s: &StatusReply, id: String) -> Option<Confirmation> {
        let machine = match self {
            Action::Patch | Action::Return => Some(Machine::find(s, target)?),
            _ => None,
        };
        let target = machine.as_ref().map_or(target, |machine| &machine.name);
        let is_node = s.nodes.iter().any(|n| n.name == target);
        let targets = Targets::of(s, |server| match &machine {
            Some(machine) => machine.servers.contains(&server),
            None => !target.is_empty() && (server.node == target || server.path() == target),
        });
        if !is_node && (targets.servers.is_empty() || self == Action::Lead) {
            return None;
        }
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
        let mut effects = self
            .effects_on_application(target, s)
            .unwrap_or_else(|| self.effects(target, s, &targets));
        let mut outages = Vec::from_iter(self.caution(target, s));
        let takes_owner_out =
            matches!(self, Action::Patch | Action::Maintenance) && target == s.holder;
        if self == Action::Lead || takes_owner_out {
            outages.extend(cautions::slow_disks(s).map(|text| format!("At present, {text}.")));
        }
        if matches!(
            self,
            Action::Patch | Action::Drain | Action::Maintenance | Action::Down
        ) && s.application_on(target).is_none()
        {
            targets.describe_loss(s, &mut effects, &mut outages);
        }
        match (self, &machine) {
            (Action::Return, Some(machine)) => {
                let parts = machine.return_requests().into_iter();
                effects.extend(parts.map(|part| format!("{} returns to service.", part.target)));
            }
            (Action::Patch, _) if !is_node => effects.push(format!("No node has the address {target}. If an agent runs on that machine, patch its node too.")),
            _ => {}
        }
        let names = Names::of(s);
        for line in effects.iter_mut().chain(&mut outages) {
            *line = names.in_text(line);
        }
        Some(Confirmation {
            word: self.word(),
            target: target.to_owned(),
            title: names.in_text(&title),
            button,
            effects,
            outages,
            is_disruptive: matches!(
                self,
                Action::Maintenance | Action::Up | Action::Down | Action::Lead
            ),
            can_schedule: self == Action::Patch,
            id,
            refused: self.refusal(target, s).unwrap_or_default(),
            ..Confirmation::default()
        })
    }

    fn caution(self, target: &str, s: &StatusReply) -> Option<String> {
        let caution = match self {
            Action::Patch | Action::Drain | Action::Maintenance => {
                cautions::before_drain(s, target)
            }
            Action::Lead => cautions::before_move(s, target),
            _ => None,
        };
        caution.map(|text| format!("{text}."))
    }

    /// Why this node must not send the request, although its agent would accept it.
    fn refusal(self, target: &str, s: &StatusReply) -> Option<String> {
        let why = s
            .return_refusal(target)
            .filter(|_| self == Action::Return)?;
        Some(cut_off_note(&why))
    }

    /// The effects on a node of a failover-only cluster, where they differ.
    fn effects_on_application(self, target: &str, s: &StatusReply) -> Option<Vec<String>> {
        let serves = s.application_on(target)?.serves;
        let effect = match self {
            Action::Patch | Action::Drain if serves => {
                "This is the active server. It serves all clients until no connection is open or the deadline passes. The virtual IP then moves to a standby."
            }
            Action::Maintenance if serves => {
                "This is the active server. The virtual IP moves at once, which resets the open connections."
            }
            Action::Patch | Action::Drain | Action::Maintenance => {
                "This server has no clients. It will take over only if no other node can."
            }
            Action::Return | Action::Ready => {
                "The server stands by once its check passes and any warm-up has ended."
            }
            Action::Lead => {
                "The open connections are reset, and clients reconnect to the new active server."
            }
            _ => return None,
        };
        let mut lines = vec![effect.to_owned()];
        let has_standby = s
            .applications()
            .any(|(_, a)| a.is(ApplicationState::Standby));
        if serves && !has_standby && !matches!(self, Action::Return | Action::Ready) {
            lines.push(
                "No standby is ready. The virtual IP may move to a server that is still warming up, and stays here if no other server passes its check."
                    .to_owned(),
            );
        }
        Some(lines)
    }

    fn effects(self, target: &str, s: &StatusReply, targets: &Targets<'_>) -> Vec<String> {
        let sessions = targets.sessions();
        let mut lines = match self {
            Action::Patch => vec![
                format!(
                    "{sessions} for {}. Open sessions can finish, and sticky clients move at their next connection.",
                    listed(&targets.servers)
                ),
                "The machine then enters maintenance, and stays there until you return it."
                    .to_owned(),
            ],
            Action::Drain => vec![format!(
                "{sessions}. Open sessions continue until they end or the deadline passes."
            )],
            Action::Maintenance => vec![
                format!(
                    "{sessions}. Open sessions are closed immediately, unless the backend has on_down = \"keep\"."
                ),
                "Health checks stop.".to_owned(),
            ],
            Action::Ready | Action::Return => vec![
                "Any drain or maintenance ends. New clients are accepted once health checks pass."
                    .to_owned(),
            ],
            Action::Up => {
                vec!["Clients are sent there even if the server cannot serve them.".to_owned()]
            }
            Action::Down => vec![format!(
                "{sessions}. By default, jobs in progress continue, and the other sessions are reset. Maintenance ends the jobs too."
            )],
            Action::Checks => vec!["Health checks decide the state again.".to_owned()],
            Action::Weight => {
                vec!["Weight 0 acts like a drain: only clients with a sticky session are sent there.".to_owned()]
            }
            Action::Lead => vec![
                self.effect_of_move(target, s),
                "Sticky sessions are preserved.".to_owned(),
            ],
        };
        let leaves = matches!(self, Action::Patch | Action::Drain | Action::Maintenance);
        if leaves && target == s.holder {
            lines.insert(0, self.effect_on_owner(s));
        }
        lines
    }

    fn effect_on_owner(self, s: &StatusReply) -> String {
        let owner = s.nodes.iter().find(|node| node.name == s.holder);
        let planned = owner.and_then(|node| node.planned_move.as_ref());
        let moves_first = planned.is_some_and(|m| m.keeps_connections && !m.patch_moves_last);
        let when = match self {
            Action::Drain => {
                return "This node remains the VIP owner: a drain does not move the virtual IPs."
                    .to_owned();
            }
            Action::Patch if moves_first => "first",
            _ => "when it enters maintenance",
        };
        let mover = if moves_first {
            self
        } else {
            Action::Maintenance
        };
        let effect = mover.effect_of_move(&s.holder, s);
        format!("This node is the VIP owner. The virtual IPs move to another node {when}. {effect}")
    }

    /// What becomes of the open connections when this action moves the virtual IPs.
    fn effect_of_move(self, target: &str, s: &StatusReply) -> String {
        let mut effect = match (s.resets_on_move(target), self) {
            (Some((open, why)), _) => format!(
                "The move resets {}, because {why}.",
                count(open, "open connection")
            ),
            (None, Action::Patch) => {
                "Open connections continue through this node until they end or the deadline passes."
                    .to_owned()
            }
            (None, Action::Maintenance) => {
                "Jobs to other servers can finish. The remaining connections are then reset."
                    .to_owned()
            }
            (None, _) => format!(
                "Open connections continue through {} until they end. After 1 hour, they are reset once no job is running.",
                s.leader
            ),
        };
        if s.has_direct_frontend() {
            effect += " The move does not affect direct connections.";
        }
        effect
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

    pub fn fields(self, s: &StatusReply, fields: Fields<'_>) -> Markup {
        let reason = fields.text("reason", "Reason", "Other users see it.");
        let close = "Close remaining sessions after";
        let sticky = [
            ("honour", "keep using this server"),
            ("move", "move at their next connection"),
        ];
        match self {
            Action::Patch => {
                html! { (fields.select("deadline", close, "", &DEADLINES[1..])) (reason) }
            }
            Action::Drain => html! {
                (fields.select("deadline", close, "", &DEADLINES))
                @if !s.failover_only { (fields.select("sticky", "Clients with a sticky session", "To empty the machine, use Patch instead.", &sticky)) }
                (reason)
            },
            Action::Maintenance => reason,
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

    /// Patches or returns a machine. The requests follow from its present state, so a repetition
    /// needs no idempotency key.
    async fn change_machine(
        self,
        client: &mut Client,
        status: &StatusReply,
        options: SetStateRequest,
    ) -> Result<String, Status> {
        let machine = Machine::find(status, &options.target)
            .ok_or_else(|| Status::not_found("The machine does not exist."))?;
        if let Some(why) = self.refusal(&machine.name, status) {
            return Err(Status::failed_precondition(why));
        }
        let changes = match self {
            Action::Patch => machine.patch_requests(options.deadline_ms),
            _ => machine.return_requests(),
        };
        for (accepted, change) in changes.into_iter().enumerate() {
            let change = SetStateRequest {
                reason: options.reason.clone(),
                yes: options.yes,
                force: options.force,
                expect_order: status.last_order(&change.target),
                ..change
            };
            let result = client.set_state(change).await;
            if result.is_err() && accepted > 0 && self == Action::Patch {
                for undo in machine.undo_requests() {
                    client.set_state(undo).await?;
                }
            }
            result?;
        }
        Ok(format!("/patch/{}", encoded(&machine.name)))
    }

    /// Sends the request to the agent and returns the path to redirect to.
    pub async fn execute(
        self,
        client: &mut Client,
        status: &StatusReply,
        form: &Form,
        asked: Option<Asked>,
    ) -> Result<String, Status> {
        let (target, reason) = (form.get("target").to_owned(), form.get("reason").to_owned());
        let after = match form.get("deadline") {
            "" => 0,
            text => {
                millis(parse_duration(text).map_err(|e| Status::invalid_argument(e.to_string()))?)
            }
        };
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
        let (yes, force) = (!form.get("yes").is_empty(), !form.get("force").is_empty());
        match self {
            Action::Patch | Action::Return => {
                let options = SetStateRequest {
                    target,
                    deadline_ms: after,
                    reason,
                    yes,
                    force,
                    ..SetStateRequest::default()
                };
                return self.change_machine(client, status, options).await;
            }
            Action::Drain | Action::Ready | Action::Maintenance => {
                let change = SetStateRequest {
                    target: target.clone(),
                    state: self.word().to_owned(),
                    deadline_ms: after,
                    sticky: form.get("sticky").to_owned(),
                    reason,
                    yes,
                    force,
                    asked,
                    ..SetStateRequest::default()
                };
                client.set_state(change).await?;
            }
            Action::Up => drop(client.adjust(adjust(forced(true))).await?),
            Action::Down => drop(client.adjust(adjust(forced(false))).await?),
            Action::Checks => drop(client.adjust(adjust(What::EndOverride(true))).await?),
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
        }
        Ok(match target.split_once('/') {
            Some((b, s)) => format!("/servers/{}/{}", encoded(b), encoded(s)),
            None => format!("/nodes/{}", encoded(&target)),
        })
    }
}

/// The servers that a target covers, and all others.
struct Targets<'a> {
    servers: Vec<&'a ServerStatus>,
    rest: Vec<&'a ServerStatus>,
}

impl<'a> Targets<'a> {
    fn of(s: &'a StatusReply, matches: impl Fn(&ServerStatus) -> bool) -> Targets<'a> {
        let (servers, rest): (Vec<_>, Vec<_>) = s.servers.iter().partition(|s| matches(s));
        Targets { servers, rest }
    }

    /// Says how many sessions are open.
    fn sessions(&self) -> String {
        let known = count(self.servers.iter().map(|s| s.sessions).sum(), "session");
        match self
            .servers
            .iter()
            .find_map(|s| Some((s.path(), s.uncounted()?)))
        {
            None => format!("{known} open"),
            Some((server, why)) => format!(
                "{known} counted, but the direct connections of {server} are unknown because {why}"
            ),
        }
    }

    /// Says for each backend where its clients go without these servers.
    fn describe_loss(
        &self,
        status: &StatusReply,
        effects: &mut Vec<String>,
        outages: &mut Vec<String>,
    ) {
        if self.servers.is_empty() {
            effects.push("This node has no servers.".to_owned());
        }
        let backends: BTreeSet<&str> = self.servers.iter().map(|s| s.backend.as_str()).collect();
        for backend in backends {
            let name = status.backend_name(backend);
            // A group can send the clients to a server of another backend.
            let server = |s: &ServerStatus| match s.backend == backend {
                true => status.server_name(s).to_owned(),
                false => format!(
                    "{} of {}",
                    status.server_name(s),
                    status.backend_name(&s.backend)
                ),
            };
            match Fallback::of(status, backend, &self.rest) {
                Fallback::Servers(others) => effects.push(format!("{name}: New clients go to {}.", listed_as(&others, server))),
                Fallback::Passive => effects.push(format!(
                    "{name}: No other server is active, so first stop only this backend's application here, and a passive server takes over."
                )),
                Fallback::Warming => outages.push(format!(
                    "{name}: No other server has finished its warm-up, so its clients might not be served."
                )),
                Fallback::Nothing => outages.push(format!(
                    "{name}: No other server is usable, so its clients would not be served."
                )),
            }
        }
    }
}

fn listed(servers: &[&ServerStatus]) -> String {
    listed_as(servers, ServerStatus::path)
}

fn listed_as(servers: &[&ServerStatus], name: impl Fn(&ServerStatus) -> String) -> String {
    match servers {
        [] => "this node".to_owned(),
        _ => ha_core::base::text::listed(servers.iter().copied().map(name), NAMES_MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::cluster;

    #[test]
    fn the_confirmation_distinguishes_direct_and_proxied_connections() {
        let status = crate::testing::direct_cluster();
        let lines = |action: Action, target: &str| {
            let confirmation = action.confirmation(target, &status, String::new());
            confirmation.unwrap().effects.join("\n")
        };
        let moved = lines(Action::Lead, "node-1");
        assert!(
            moved.starts_with("The move resets 1 open connection,"),
            "{moved}"
        );
        let drained = lines(Action::Drain, "node-2");
        assert!(drained.contains("ts/primary-2 are unknown"), "{drained}");
    }

    #[test]
    fn the_confirmation_says_whether_a_move_resets_connections() {
        let mut status = cluster();
        status.sessions = 5;
        status.flows = 2;
        for (keeps_connections, expected) in [
            (true, "Open connections continue through"),
            (false, "resets 3 open connections, because it is off."),
        ] {
            status.nodes[0].planned_move = Some(ha_proto::control::MoveEffect {
                patch_moves_last: false,
                keeps_connections,
                why_not: "it is off".into(),
            });
            for action in [Action::Patch, Action::Lead] {
                let confirmation = action.confirmation("node-1", &status, String::new());
                let effects = confirmation.unwrap().effects;
                assert!(effects[0].contains(expected), "{effects:?}");
            }
        }
    }

    #[test]
    fn only_an_action_that_moves_the_vip_warns_of_slow_disks() {
        let mut status = cluster();
        status.nodes[0].slow_disk = true;
        for (action, target, warns) in [
            (Action::Lead, "node-2", true),
            (Action::Patch, "node-1", true),
            (Action::Patch, "node-2", false),
            (Action::Drain, "node-1", false),
        ] {
            let confirmation = action.confirmation(target, &status, String::new());
            let text = confirmation.unwrap().outages.concat();
            assert_eq!(
                text.contains("slow on node-1"),
                warns,
                "{action:?} {target}"
            );
        }
    }

    #[test]
    fn a_drain_without_a_vip_says_that_it_stops_no_traffic() {
        let mut status = cluster();
        status.virtual_ips.clear();
        let confirmation = Action::Drain.confirmation("node-1", &status, String::new());
        assert!(confirmation.unwrap().outages[0].contains("none of the traffic of node-1"));
    }

    #[test]
    fn each_backend_gets_its_own_advice() {
        use ha_proto::control::{FrontendStatus, GroupMemberStatus, GroupStatus};
        let mut status = cluster();
        status.servers[1].status = "DOWN".into();
        status.servers.extend_from_within(..);
        for server in &mut status.servers[2..] {
            server.backend = "papercut".into();
            server.id += 2;
        }
        status.servers[3].role = "passive".into();
        let patch = |s: &StatusReply| {
            Action::Patch
                .confirmation("node-1", s, String::new())
                .unwrap()
        };
        let mixed = patch(&status);
        assert_eq!(
            mixed.outages,
            ["ts: No other server is usable, so its clients would not be served."]
        );
        let advice = Vec::from_iter(
            mixed
                .effects
                .iter()
                .filter(|line| line.contains("first stop")),
        );
        assert!(
            advice.len() == 1 && advice[0].starts_with("papercut: "),
            "{advice:?}"
        );

        status.nodes[1].state = "unreachable".into();
        assert_eq!(patch(&status).outages.len(), 2, "a lost spare");

        status.servers[3].status = "UP".into();
        let member = |backend: &str| GroupMemberStatus {
            backend: backend.into(),
            ..GroupMemberStatus::default()
        };
        status.groups = vec![GroupStatus {
            name: "all".into(),
            members: vec![member("ts"), member("papercut")],
            ..GroupStatus::default()
        }];
        status.frontends = vec![FrontendStatus {
            backend: "all".into(),
            ..FrontendStatus::default()
        }];
        assert!(patch(&status).outages.is_empty(), "the group takes over");
    }

    #[test]
    fn the_confirmation_describes_the_effects() {
        let status = cluster();
        let confirm =
            |action: Action, target: &str| action.confirmation(target, &status, String::new());
        let lines = |action, target| confirm(action, target).unwrap().effects.join("\n");
        let drained = lines(Action::Drain, "node-1");
        for part in [
            "2 sessions",
            "New clients go to node-2",
            "a drain does not move the virtual IPs",
        ] {
            assert!(drained.contains(part), "{part}: {drained}");
        }
        assert!(lines(Action::Maintenance, "node-1").contains("move to another node"));
        assert!(lines(Action::Maintenance, "ts/primary-2").contains("New clients go to node-1."));
        assert_eq!(
            confirm(Action::Lead, "node-1").unwrap().title,
            "Move the virtual IPs away from node-1?"
        );
        assert_eq!(
            confirm(Action::Lead, "node-2").unwrap().title,
            "Move the virtual IPs to node-2?"
        );
        for (action, wrong) in [
            (Action::Drain, "ts/nobody"),
            (Action::Drain, ""),
            (Action::Lead, "ts/primary-1"),
        ] {
            assert!(confirm(action, wrong).is_none(), "{wrong}");
        }
        for (word, action) in NAMES {
            assert_eq!((Action::parse(word), action.word()), (Some(action), word));
        }
    }
}
