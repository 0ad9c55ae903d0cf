//! `member list | add | remove | promote`.

use ha_config_profiles::{JoinCommand, Profile, Shell};
use ha_proto::control::StatusReply;
use serde_json::json;

use super::status_view::{Detail, nodes};
use super::{Context, confirm};
use crate::args::MemberCommand;
use crate::exit::{Exit, Failure};

/// A command with valid values is the same in both shells.
pub(super) const SHELL: Shell = if ha_os::WINDOWS {
    Shell::PowerShell
} else {
    Shell::Posix
};

pub(super) async fn run(ctx: &mut Context, command: MemberCommand) -> Result<Exit, Failure> {
    match command {
        MemberCommand::List => list(ctx).await,
        MemberCommand::Add { name, listen, role } => add(ctx, &name, &listen, &role).await,
        MemberCommand::Remove { node, force, yes } => {
            let question = format!(
                "Remove {node}? This deletes its labels and their servers. To replace the machine, answer no and run `ha-cli token create --replace {node}`."
            );
            confirm::require(ctx, yes.yes, &question).await?;
            let message = ctx
                .cluster
                .remove_member(node.clone(), force)
                .await
                .map_err(with_list_hint)?;
            print_result(ctx, &node, "removed", message)
        }
        MemberCommand::Promote { node } => {
            let message = ctx
                .cluster
                .promote_member(node.clone())
                .await
                .map_err(with_list_hint)?;
            print_result(ctx, &node, "promoted", message)
        }
    }
}

async fn list(ctx: &mut Context) -> Result<Exit, Failure> {
    let status = ctx.cluster.status().await?;
    if ctx.out.is_json() {
        ctx.out.json(&json!({ "nodes": status.nodes }))?;
    } else {
        ctx.out.table(
            &nodes(&status, Detail::All, crate::clock::unix_ms()),
            "no nodes",
        )?;
    }
    Ok(Exit::Done)
}

/// Prints joining instructions. The join itself starts on the new node.
async fn add(ctx: &mut Context, name: &str, listen: &str, role: &str) -> Result<Exit, Failure> {
    let status = ctx.cluster.status().await?;
    if status.nodes.iter().any(|node| node.name == name) {
        return Err(
            Failure::new(Exit::Refused, format!("a node named {name} already exists"))
                .remedy(format!("choose another name, or replace that node with `ha-cli token create --replace {name}`")),
        );
    }
    let Some(member) = status.join_address() else {
        return Err(
            Failure::new(Exit::Unexpected, "no reachable node to join through")
                .remedy("run `ha-cli member list` to see the nodes' states"),
        );
    };
    let agent_toml = format!(
        "name = \"{name}\"\ndata_dir = \"/var/lib/ha-agent\"\nlisten = \"{listen}\"\nvip = \"kernel\"\nrole = \"{role}\"\n"
    );
    let token = if role == "server" {
        "ha-cli token create".to_owned()
    } else {
        format!("ha-cli token create --role {role}")
    };
    let join = format!("ha-agent join {member} --token TOKEN");
    let run = "systemctl enable --now ha-agent";
    let setup = JoinCommand {
        member,
        profile: profile(ctx, &status).await,
        is_witness: role == "witness",
        name,
        listen,
        token: "TOKEN",
        ..JoinCommand::default()
    };
    let setup = setup.setup(SHELL);
    if ctx.out.is_json() {
        ctx.out.json(&json!({ "setup": setup, "token": token, "join": join, "run": run, "agent_toml": agent_toml, "members": addresses(&status) }))?;
        return Ok(Exit::Done);
    }
    let indented: String = agent_toml
        .lines()
        .map(|line| format!("    {line}\n"))
        .collect();
    ctx.out.text(&format!(
        "A new node joins with a single-use token. On any existing node:

  1. create a token
    {token}

On the new machine (Windows or Linux), with ha-agent installed:

    {setup}

Or by hand, here for Linux:

  2. write /etc/ha-agent/agent.toml
{indented}
  3. join the cluster (the address of any node works)
    {join}

  4. start the agent (without the package: `ha-agent run`)
    {run}

The node starts as a learner and becomes a voter once it has caught up. One node of an even-sized
cluster stays a learner, as do nodes beyond seven voters. Check with `ha-cli member list`.
"
    ))?;
    Ok(Exit::Done)
}

/// The profile from which setup created the cluster.
pub(super) async fn profile(ctx: &mut Context, status: &StatusReply) -> Option<Profile> {
    let history = ctx
        .cluster
        .config_history(status.config_version)
        .await
        .ok()?;
    history
        .versions
        .iter()
        .find_map(|version| ha_config_profiles::origin(&version.text))
}

fn addresses(status: &StatusReply) -> Vec<&str> {
    status
        .nodes
        .iter()
        .map(|node| node.address.as_str())
        .collect()
}

/// Prints the cluster's message, or a default if it is empty.
fn print_result(ctx: &Context, node: &str, done: &str, message: String) -> Result<Exit, Failure> {
    let message = if message.is_empty() {
        format!("{node} is {done}")
    } else {
        message
    };
    if ctx.out.is_json() {
        ctx.out
            .json(&json!({ "node": node, "result": done, "message": message }))?;
    } else {
        ctx.out.line(&message)?;
    }
    Ok(Exit::Done)
}

fn with_list_hint(failure: Failure) -> Failure {
    match failure.exit {
        Exit::NotFound => failure.remedy("run `ha-cli member list` to list the names"),
        _ => failure,
    }
}
