//! `run` and `run-rolling`: runs an action from a node's agent.toml on that node. The Raft log
//! records both the request and the result.

use std::time::Duration;

use ha_core::base::units::{millis, span};
use ha_core::state::incidents::START_TIMEOUT;
use ha_proto::control::adjust_request::What;
use ha_proto::control::{AdjustRequest, IncidentStatus, NodeOffers, Offer, StatusReply};

use super::Context;
use super::rolling::{self, Work};
use super::wait::wait;
use crate::args::{RunArgs, RunRollingArgs};
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::Progress;
use crate::paint::Tint;
use crate::table::{Cell, Table};
use ha_os::process::StopSignal;

/// Time allowed beyond the action's timeout for its result to reach the cluster.
const RESULT_GRACE: Duration = Duration::from_secs(20);

pub(super) async fn run(ctx: &mut Context, args: RunArgs) -> Result<Exit, Failure> {
    let nodes = ctx.cluster.offers().await?.nodes;
    let (Some(node), Some(action)) = (&args.node, &args.action) else {
        let of_all = || nodes.iter().collect();
        let shown = args.node.as_ref().map(|name| find_node(&nodes, name));
        let shown = shown.transpose()?.map_or_else(of_all, |n| vec![n]);
        return list(ctx, &shown);
    };
    let offer = find_action(&nodes, node, action)?;
    let within = Duration::from_millis(offer.timeout_ms);
    let mut stop = StopSignal::listen()?;
    let run = Run {
        node,
        action,
        within,
        interrupts: !offer.service.is_empty(),
        force: args.force,
        lock: "",
    };
    let ended = run.once(ctx, &mut stop).await?;
    print_result(ctx, &ended)
}

/// Prints the result of a successful action.
pub(super) fn print_result(ctx: &Context, ended: &IncidentStatus) -> Result<Exit, Failure> {
    if ctx.out.is_json() {
        ctx.out.json(ended)?;
    } else {
        let IncidentStatus {
            node, said: output, ..
        } = ended;
        let action = display_name(&ended.action);
        ctx.out
            .unfolded()
            .line(&format!("{node}: {action} succeeded: {output}"))?;
    }
    Ok(Exit::Done)
}

pub(super) async fn rolling(ctx: &mut Context, args: RunRollingArgs) -> Result<Exit, Failure> {
    let RunRollingArgs { action, mut steps } = args;
    let nodes = ctx.cluster.offers().await?.nodes;
    let leader_last = steps.node.is_empty();
    if leader_last {
        if let Some(silent) = nodes.iter().find(|n| !n.trouble.is_empty()) {
            return Err(unreachable_node(silent));
        }
        let has = |n: &&NodeOffers| n.offers.iter().any(|o| o.action == action);
        steps.node = nodes.iter().filter(has).map(|n| n.node.clone()).collect();
    }
    let mut within = Duration::ZERO;
    for node in &steps.node {
        let offer = find_action(&nodes, node, &action)?;
        within = within.max(Duration::from_millis(offer.timeout_ms));
    }
    if steps.node.is_empty() {
        let found =
            format!("no node has an [[action]] {action} in agent.toml that can be run manually");
        return Err(Failure::new(Exit::NotFound, found)
            .remedy("use `ha-cli run` to list the actions of each node"));
    }
    rolling::in_order(ctx, &Work::Action(action, within), &steps, leader_last).await
}

/// A request to run an action on one node.
pub(super) struct Run<'a> {
    pub(super) node: &'a str,
    pub(super) action: &'a str,
    /// The action's timeout, enforced by the agent.
    pub(super) within: Duration,
    /// Whether the node's servers may be briefly unavailable.
    pub(super) interrupts: bool,
    /// Proceed even if no other server is usable.
    pub(super) force: bool,
    /// The owner of the maintenance lock, if this process holds it.
    pub(super) lock: &'a str,
}

impl Run<'_> {
    /// Runs the action and waits for it to finish.
    ///
    /// # Errors
    /// The action was refused, did not run, failed, or has an unknown outcome.
    pub(super) async fn once(
        &self,
        ctx: &mut Context,
        stop: &mut StopSignal,
    ) -> Result<IncidentStatus, Failure> {
        let Run { node, action, .. } = self;
        let change = AdjustRequest {
            target: (*node).to_owned(),
            what: Some(What::RunAction((*action).to_owned())),
            interrupts: self.interrupts,
            force: self.force,
            lock: self.lock.to_owned(),
            ..AdjustRequest::default()
        };
        let number = ctx.cluster.adjust(change).await?.incident;
        let began = clock::now();
        let mut progress = Progress::new(&ctx.out);
        let shown = display_name(action);
        let look = |status: &StatusReply, _: u64| {
            let found = status.incidents.iter().find(|i| i.number == number);
            let line = format!("{node}: {shown}");
            let runs_for = span(millis(began.elapsed()));
            progress.show(&line, &format!("{line}, {runs_for}"));
            let is_over = |i: &&IncidentStatus| !["waits", "runs"].contains(&i.state.as_str());
            found.filter(is_over).cloned()
        };
        let limit = START_TIMEOUT + self.within + RESULT_GRACE;
        let ended = wait(ctx, stop, limit, look).await;
        progress.clear();
        let ended = ended.map_err(|why| {
            why.failure(
                &format!("{shown} continues on {node}"),
                &format!("run `ha-cli events --grep 'incident {number}'` to see the result"),
            )
        })?;
        let what = match ended.state.as_str() {
            "done" => return Ok(ended),
            "failed" => "failed",
            "dropped" => "was not run",
            _ => "has an unknown outcome",
        };
        let text = format!("{node}: {shown} {what}: {}", ended.said);
        Err(Failure::new(Exit::Unexpected, text))
    }
}

/// `restart of spoc` for `spoc:restart`.
fn display_name(action: &str) -> String {
    let service = action.split_once(':');
    service.map_or_else(|| action.to_owned(), |(of, verb)| format!("{verb} of {of}"))
}

pub(super) fn find_node<'a>(
    nodes: &'a [NodeOffers],
    name: &str,
) -> Result<&'a NodeOffers, Failure> {
    nodes.iter().find(|n| n.node == name).ok_or_else(|| {
        let names: Vec<&str> = nodes.iter().map(|n| n.node.as_str()).collect();
        let text = format!("node {name} not found; the nodes are {}", names.join(", "));
        Failure::new(Exit::NotFound, text)
    })
}

fn find_action<'a>(
    nodes: &'a [NodeOffers],
    node: &str,
    action: &str,
) -> Result<&'a Offer, Failure> {
    let of_node = find_node(nodes, node)?;
    if !of_node.trouble.is_empty() {
        return Err(unreachable_node(of_node));
    }
    let mut offers = of_node.offers.iter();
    offers.find(|o| o.action == action).ok_or_else(|| {
        let names: Vec<&str> = of_node.offers.iter().map(|o| o.action.as_str()).collect();
        let known = match names.as_slice() {
            [] => "none is defined".to_owned(),
            names => format!("available: {}", names.join(", ")),
        };
        let text = format!(
            "{node} has no [[action]] {action} in agent.toml that can be run manually; {known}"
        );
        Failure::new(Exit::NotFound, text)
    })
}

pub(super) fn unreachable_node(node: &NodeOffers) -> Failure {
    let text = format!("{}: {}", node.node, node.trouble);
    Failure::new(Exit::Refused, text).remedy("nothing was run")
}

fn list(ctx: &Context, nodes: &[&NodeOffers]) -> Result<Exit, Failure> {
    if ctx.out.is_json() {
        ctx.out.json(&nodes)?;
        return Ok(Exit::Done);
    }
    let mut table = Table::new(&["NODE", "ACTION", "COMMAND", "TIMEOUT"]);
    for node in nodes {
        if !node.trouble.is_empty() {
            let problem = Cell::tinted(node.trouble.as_str(), Tint::Bad);
            table.row([
                node.node.as_str().into(),
                Cell::default(),
                problem,
                Cell::default(),
            ]);
        }
        for offer in &node.offers {
            let what = match offer.service.as_str() {
                "" => offer.program.clone(),
                service => format!("restarts {service}"),
            };
            table.row([
                node.node.as_str().into(),
                offer.action.as_str().into(),
                what.into(),
                span(offer.timeout_ms).into(),
            ]);
        }
    }
    let none = "no actions can be run manually: add an [[action]] with `service` or `manual = \
     true` to agent.toml";
    ctx.out.table(&table, none)?;
    Ok(Exit::Done)
}
