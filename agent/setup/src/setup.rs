//! `ha-agent setup`: makes a machine a running cluster member in one command.
//!
//! ```text
//!   options --resolve--> Request --describe--> Node --+--plan--> steps --apply--> healthy node
//!           (asks)                                    |                    |
//!   machine --survey--> Machine ----------------------+                    +-- failure: undo
//! ```
//!
//! For a join on a member, and with `--replace`, `existing` takes the request and the node from the
//! `agent.toml` that is there.
//!
//! `mode`, `node`, `plan` and `grants` are pure. Nothing changes on the machine before `apply`.

mod allow;
mod apply;
mod change;
mod cluster;
pub mod error;
mod existing;
mod firewall;
mod grants;
mod mode;
mod node;
mod options;
mod plan;
mod platform;
mod quorum_loss;
mod record;
mod replacement;
mod resolve;
mod restarts;
mod restore;
mod routing;
mod rsc;
mod survey;
mod system;
mod terminal;
mod timing;
mod undefined;
mod undo;
mod unrecorded;
mod update;
mod web;

pub use options::{Options, parse_timing};
pub use record::{reapply, revert};

use error::SetupError;
use node::{Membership, Node, Request};
use plan::{Action, Plan, Step};
use serde_json::{Value, json};
use terminal::Terminal;

const NEXT: &str = "next: `ha-cli token create` prints the command for another server, and `ha-cli status` shows the cluster";

/// The result of a run, for people and for scripts.
pub struct Report {
    pub text: String,
    pub json: Value,
    /// The node is set up and stays, but its web UI is not.
    pub has_failed: bool,
}

/// Plans the setup, asks for confirmation and carries it out. With `json` it never asks.
///
/// # Errors
/// An option is missing or invalid, the node is set up differently, or a step failed. The message
/// lists whatever could not be undone.
pub async fn run(options: Options, json: bool) -> Result<Report, SetupError> {
    let terminal = Terminal::new(json);
    let mut layout = survey::layout();
    if !options.dry_run && !platform::is_administrator() {
        return Err(SetupError::NotAdministrator);
    }
    let agent_toml = survey::read_if_exists(&layout.config)?;
    if options.update {
        return update::run(&options, &layout, agent_toml, terminal);
    }
    let (request, node) = match existing::keep(&options, &layout, agent_toml.as_deref()).await? {
        Some((request, node)) => {
            layout.data_dir.clone_from(&node.config.data_dir);
            (request, node)
        }
        None => {
            let request =
                resolve::request(&options, &layout, agent_toml.as_deref(), terminal).await?;
            let node = node::describe(&request, &layout)?;
            (request, node)
        }
    };
    let mut machine = survey::machine(&request, &node.config, &layout, agent_toml)?;
    if !options.skip_firewall {
        machine.firewall = survey::firewall(&request, &node.config)?;
        machine.closed_local_ports = survey::closed_local_ports(&request, &node.config)?;
        machine.needs_firewall_rule = survey::needs_firewall_rule(&node.config, &layout);
    }
    let mut declined = Vec::new();
    if options.disable_rsc || !machine.is_running() {
        let adapters = survey::rsc_adapters(&request, &node.config)?.into_iter();
        let ask = |question: &str| terminal.agrees(question);
        (machine.rsc_adapters, declined) =
            adapters.partition(|a| rsc::is_wanted(&a.name, &options, ask));
    }
    if options.disable_rsc && request.mode.is_for_native {
        terminal::note("--disable-rsc is ignored, because native mode works with RSC");
    } else if options.disable_rsc && machine.rsc_adapters.is_empty() {
        terminal::note(
            "--disable-rsc found no adapter with RSC enabled; for a Windows team or virtual switch, check `Get-NetAdapterRsc`",
        );
    }
    let mut plan = plan::plan(&request, &node, &layout, &machine)?;
    plan.notes
        .extend(declined.iter().map(|a| rsc::note(&a.name)));
    if !machine.is_running() {
        if !options.skip_firewall && survey::may_block_probe(&request, &node.config, &machine)? {
            let text = "allow the port of the owner probe in the firewall, if the cluster has one";
            plan.steps.push(Step::new(text, Action::OpenProbePort));
        }
        plan.steps
            .extend(web::step(&options, &request, machine.has_node, terminal)?);
    } else if options.web_allow.is_some() {
        terminal::note("--web-allow does not change a running cluster: use `ha-cli ui enable`");
    }
    let name = &request.name;
    let report = |result: &str, text: String| Report {
        text,
        json: to_json(result, &request, &node, &plan),
        has_failed: false,
    };
    if plan.steps.is_empty() {
        let text = format!("{name} is already set up and running; nothing was changed");
        return Ok(report("unchanged", text));
    }
    let summary = summary(&request, &plan);
    if options.dry_run {
        let files: String = plan
            .files()
            .map(|(path, text)| format!("\n--- {}\n{text}", path.display()))
            .collect();
        let text = format!("{summary}{files}\ndry run: nothing was changed");
        // The plan can contain text from other machines.
        return Ok(report(
            "planned",
            ha_core::base::text::printable_lines(&text).to_string(),
        ));
    }
    if !json {
        terminal::note(&summary);
    }
    if !options.yes {
        terminal.confirm()?;
    }
    let work = apply::Work {
        request: &request,
        node: &node,
        layout: &layout,
        cluster_file: options.cluster.as_deref(),
        skip_preflight: options.skip_preflight,
        disables_rsc: !machine.rsc_adapters.is_empty(),
    };
    let (status, web) = work.apply(&plan).await?;
    let owner = match status.holder.as_str() {
        "" => "none",
        owner => owner,
    };
    let next = match &request.membership {
        Membership::Restore { backup, .. } => {
            restore::next_steps(&backup.facts, &node.config, &layout.config)
        }
        Membership::Create { .. } | Membership::Join { .. } => NEXT.to_owned(),
    };
    let text = format!(
        "{name} is set up and running in cluster {} (members: {}; VIP owner: {owner})\n\n{next}\n\n{}",
        status.cluster,
        status.nodes.len(),
        web.text()
    );
    if json && let Some(hint) = web.hint() {
        terminal::note(hint);
    }
    let mut report = report("done", text);
    report.json["cluster"] = status.cluster.into();
    report.json["vip_owner"] = status.holder.into();
    report.json["web_ui"] = web.json();
    report.has_failed = web.has_failed();
    Ok(report)
}

fn summary(request: &Request, plan: &Plan) -> String {
    let labels = match request.labels.as_slice() {
        [] => "none".to_owned(),
        labels => labels.join(", "),
    };
    let mut text = format!(
        "name     {}\nlisten   {}\nrole     {}\nlabels   {labels}\n\n",
        request.name,
        request.listen,
        request.role.word()
    );
    for (step, number) in plan.steps.iter().zip(1..) {
        text += &format!("{number:>2}. {}\n", step.text);
    }
    for note in &plan.notes {
        text += &format!("note: {note}\n");
    }
    text
}

fn to_json(result: &str, request: &Request, node: &Node, plan: &Plan) -> Value {
    let cluster_toml = match &request.membership {
        Membership::Create { text, .. } => Some(text),
        Membership::Join { .. } | Membership::Restore { .. } => None,
    };
    let steps: Vec<&str> = plan.steps.iter().map(|step| step.text.as_str()).collect();
    let files = plan.files();
    let files = files.map(|(path, text)| json!({ "path": path, "text": text }));
    json!({
        "result": result,
        "changed": result == "done",
        "name": node.config.name,
        "listen": request.listen,
        "role": request.role.word(),
        "labels": request.labels,
        "vip_mode": node.config.vip_mode().word(),
        "replaces": request.predecessor().is_some(),
        "steps": steps,
        "files": files.collect::<Vec<_>>(),
        "cluster_toml": cluster_toml,
        "notes": plan.notes,
    })
}
