//! The disaster recovery commands: `restore`, `export`, `recover` and `rejoin`.

use super::super::args::{ExportArgs, Output, RecoverArgs, RejoinArgs, RestoreArgs};
use super::create::{format_notes, require_preflight};
use super::{print_result, read_agent, start_command};
use ha_agent::BoxError;
use ha_config::AgentConfig;
use ha_core::base::text::printable;
use ha_core::base::units::count;
use ha_core::control::recovery_guards;
use ha_core::model::ClusterConfig;
use ha_os::wall_now;
use ha_setup::preflight::{PreflightContext, PreflightStage};
use ha_setup_bootstrap::identity::Identity;
use ha_setup_bootstrap::preview::{self, PreviewError};
use ha_setup_bootstrap::recover::StoppedNode;
use ha_setup_bootstrap::{JoinOutcome, staging};
use ha_trust::passphrase;
use ha_trust::token::Token;
use std::collections::BTreeSet;
use std::io::{self, BufRead as _, IsTerminal as _, Write as _};
use std::time::Duration;

/// The checks for a cluster that replaces another, which must no longer answer for the virtual IPs.
fn replacement_checks<'a>(
    config: &'a AgentConfig,
    cluster: &'a ClusterConfig,
    failover_timeout: Duration,
) -> PreflightContext<'a> {
    PreflightContext {
        config,
        cluster: Some(cluster),
        failover_timeout: Some(failover_timeout),
        member: None,
        authority: None,
        stage: PreflightStage::Creating,
    }
}

pub async fn restore(args: RestoreArgs, output: Output) -> Result<(), BoxError> {
    let RestoreArgs {
        file,
        config,
        passphrase_file,
        id,
        timing,
        skip_preflight,
    } = args;
    let agent = read_agent(&config).map_err(|mut problems| {
        if let (Ok(false), [problem]) = (config.try_exists(), problems.0.as_mut_slice()) {
            problem.remedy = format!(
                "run `ha-agent setup --restore {}`, which writes this file",
                file.display()
            );
        }
        problems
    })?;
    Identity::check_unclaimed(&agent.data_dir)?;
    let encrypted =
        ha_setup_migrate::read_backup(&file).map_err(|e| format!("{}: {e}", file.display()))?;
    let describe = |e| format!("{}: {e}", file.display());
    let passphrase = passphrase::ask(passphrase_file.as_deref(), false)?;
    let backup = ha_setup_migrate::open_backup(&passphrase, &encrypted).map_err(describe)?;
    let failover_timeout = backup.timing().with(timing, None).failover_timeout;
    let context = replacement_checks(&agent, &backup.facts.config, failover_timeout);
    require_preflight(&context, skip_preflight).await?;
    let cluster = backup.facts.config.name.clone();
    let operators: Vec<String> = backup.facts.trust.users.keys().cloned().collect();
    let hours = wall_now().saturating_since(backup.made).as_secs() / 3600;
    let identity = ha_setup_bootstrap::restore(&agent, backup, id, timing).await?;
    let users = if operators.is_empty() {
        "It contains no users".to_owned()
    } else {
        format!(
            "Its users have access again, even if they were deleted later: {}. To revoke access, \
             run `ha-cli user remove`, `ha-cli ca rotate` and `ha-cli ca retire`",
            operators.join(", ")
        )
    };
    let message = format!(
        "restored cluster {cluster} ({}); this node is {} ({})\nthe backup is {hours} h old. {users}\nnext: {}\nthen bring back each other node: `ha-cli token create --replace NAME` prints the command for its old machine or a new one",
        identity.cluster_id,
        agent.name,
        identity.node_id,
        start_command(&config)
    );
    let json = serde_json::json!({
        "cluster": cluster, "cluster_id": identity.cluster_id, "node_id": identity.node_id, "name": agent.name, "hours_old": hours, "operators": operators,
    });
    print_result(output, &message, &json);
    Ok(())
}

pub fn export(args: &ExportArgs, output: Output) -> Result<(), BoxError> {
    let agent = read_agent(&args.config)?;
    staging::finish(&agent.data_dir)?;
    ha_setup_migrate::upgrade_data_dir(&agent.data_dir)?;
    let stopped = StoppedNode::open(&agent)?;
    if args.file.exists() {
        return Err(format!(
            "{} already exists: choose another file name",
            args.file.display()
        )
        .into());
    }
    let passphrase = passphrase::ask(args.passphrase_file.as_deref(), true)?;
    let bindings = ha_setup_bootstrap::export::export(&stopped, &args.file, &passphrase)?;
    let sessions = count(bindings as u64, "sticky session");
    let end = stopped.disk.end();
    let message = format!(
        "wrote {} from the data of {}, with {sessions}: {end}. Later changes on other nodes are not included",
        args.file.display(),
        agent.name
    );
    let last = stopped.disk.last.map(|l| l.index);
    let json = serde_json::json!({ "file": args.file, "bindings": bindings, "last_index": last, "last_ms": stopped.disk.last_at.0 });
    print_result(output, &message, &json);
    Ok(())
}

pub async fn recover(args: RecoverArgs, output: Output) -> Result<(), BoxError> {
    let RecoverArgs {
        alone,
        switched_off,
        config,
        id,
        skip_preflight,
    } = args;
    if !alone {
        return Err("recovery removes all other nodes from the cluster: confirm with --alone. If you can restore quorum by starting the other machines, do that instead".into());
    }
    let agent = read_agent(&config)?;
    if let Some(kept) = staging::finish(&agent.data_dir)? {
        let message = format!(
            "completed an interrupted recover or rejoin; the previous data is in {}\nnext: {}",
            kept.display(),
            start_command(&config)
        );
        print_result(output, &message, &serde_json::json!({ "kept": kept }));
        return Ok(());
    }
    ha_setup_migrate::upgrade_data_dir(&agent.data_dir)?;
    let stopped = StoppedNode::open(&agent)?;
    stopped.check_recoverable(&agent)?;
    let (disk, others) = (&stopped.disk, stopped.others());
    let (index, at) = (disk.last.map_or(0, |l| l.index), disk.last_at);
    let generation = stopped
        .identity
        .generation
        .max(disk.state.facts.generation());
    eprintln!(
        "{} (cluster generation {generation}): {}\nchanges made after {at} (Raft log index {index}) will be lost",
        agent.name,
        disk.end()
    );
    for (peer, why) in stopped.check_others_unreachable().await? {
        eprintln!("{} at {} is unreachable: {why}", peer.name, peer.listen);
    }
    confirm(&others, switched_off)?;
    let failover_timeout = stopped.timing().failover_timeout;
    let context = replacement_checks(&agent, &disk.state.facts.config, failover_timeout);
    require_preflight(&context, skip_preflight).await?;
    let cluster = disk.state.facts.config.name.clone();
    let done = stopped.recover(&agent, id).await?;
    let others: Vec<String> = others.into_iter().collect();
    let mut message = format!(
        "recovered cluster {cluster} as generation {}, with {} ({}) as its only member and {}\nchanges made after {at} (Raft log index {index}) are lost\nthe previous data is in {}\nnext: {}\nthen bring back {}: `ha-cli token create --replace NAME` prints the command for the old machine or a new one\nwarning: until they have rejoined, do not start their agents while this node is off or unreachable, or they could cause a split brain",
        done.identity.generation,
        agent.name,
        done.identity.node_id,
        count(done.bindings as u64, "sticky session"),
        done.kept.display(),
        start_command(&config),
        others.join(", ")
    );
    if done.dropped_events > 0 {
        message += &format!(
            "\nthe {} oldest events did not fit into the new Raft log; they remain in the previous data",
            done.dropped_events
        );
    }
    let json = serde_json::json!({
        "cluster": cluster, "cluster_id": done.identity.cluster_id, "node_id": done.identity.node_id, "name": agent.name,
        "generation": done.identity.generation, "last_index": index, "last_ms": at.0, "bindings": done.bindings,
        "kept": done.kept, "events_left_out": done.dropped_events, "switched_off": others,
    });
    print_result(output, &message, &json);
    Ok(())
}

/// Checks the names of the members that are powered off, and asks for them on a terminal.
fn confirm(others: &BTreeSet<String>, mut named: Vec<String>) -> Result<(), BoxError> {
    if named.is_empty() && io::stdin().is_terminal() {
        let all = Vec::from_iter(others.iter().map(String::as_str)).join(", ");
        eprint!(
            "A node that is still running would cause a split brain. Power off {all}, then type their names to confirm: "
        );
        io::stderr().flush()?;
        let mut line = String::new();
        io::stdin().lock().read_line(&mut line)?;
        let words = line.split(|c: char| c.is_whitespace() || c == ',');
        named = words.filter(|w| !w.is_empty()).map(str::to_owned).collect();
    }
    Ok(recovery_guards::check_named(others, &named)?)
}

/// Says what the node would lose, compared with the stopped member that has its name.
async fn lost_labels(
    agent: &AgentConfig,
    address: &str,
    token: &Token,
) -> Result<Option<String>, PreviewError> {
    let old = preview::ask(
        address,
        token,
        &agent.name,
        ha_setup_bootstrap::JOIN_TIMEOUT,
    )
    .await?
    .predecessor;
    Ok(old.and_then(|old| {
        let lost = preview::losses(&old, &agent.node_labels.labels)?;
        Some(format!(
            "{} would lose {lost}: to keep them, set `labels = {:?}` in agent.toml",
            agent.name, old.labels
        ))
    }))
}

pub async fn rejoin(args: RejoinArgs, output: Output) -> Result<(), BoxError> {
    let RejoinArgs {
        drop_labels,
        address,
        token,
        config,
        id,
        skip_preflight,
    } = args;
    let agent = read_agent(&config)?;
    staging::finish(&agent.data_dir)?;
    ha_setup_bootstrap::check_stopped(&agent.data_dir)?;
    let token = token.ok_or("a join token is required: run `ha-cli token create` on any member, and pass the token with --token or HA_TOKEN")?;
    let token: Token = token.parse()?;
    let context = PreflightContext {
        config: &agent,
        cluster: None,
        failover_timeout: None,
        member: Some(&address),
        authority: Some(token.authority),
        stage: PreflightStage::Joining,
    };
    require_preflight(&context, skip_preflight).await?;
    match lost_labels(&agent, &address, &token).await? {
        None => {}
        Some(loss) if drop_labels => eprintln!("warning: {}", printable(&loss)),
        Some(loss) => return Err(format!("{loss}. On a new machine, remove that file and run the command that `ha-cli token create --replace {}` prints. To accept the loss, add --drop-labels. Nothing was changed", agent.name).into()),
    }
    let admitted = ha_setup_bootstrap::rejoin(&agent, &address, &token, id).await?;
    let done = admitted.commit()?;
    let JoinOutcome {
        identity,
        cluster,
        notes,
    } = done.joined;
    let message = format!(
        "{} ({}) rejoined cluster {cluster}{}\n{}next: {}",
        agent.name,
        identity.node_id,
        if done.kept.exists() {
            format!("; the previous data is in {}", done.kept.display())
        } else {
            String::new()
        },
        format_notes(&notes),
        start_command(&config)
    );
    let json = serde_json::json!({
        "cluster": cluster, "cluster_id": identity.cluster_id, "node_id": identity.node_id, "name": agent.name, "kept": done.kept, "notes": notes,
    });
    print_result(output, &message, &json);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confirmation_must_name_exactly_the_other_members() {
        let others = BTreeSet::from(["node-2".to_owned(), "node-3".to_owned()]);
        let named = |names: &[&str]| {
            let names = names.iter().map(|n| (*n).to_owned()).collect();
            confirm(&others, names).map_err(|e| e.to_string())
        };
        named(&["node-3", "node-2"]).unwrap();
        let missing = named(&["node-2"]).unwrap_err();
        assert!(missing.contains("node-3 was not named"), "{missing}");
        let error = named(&["node-2", "node-3", "node-1"]).unwrap_err();
        assert!(
            error.contains("node-1 is not one of the other members")
                && error.contains("node-2, node-3"),
            "{error}"
        );
    }
}
