//! Chooses the agents to connect to and dispatches each command to its module.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::CommandFactory;

use crate::args::{Cli, Command, ConfigCommand, ExplainCommand, MaintenanceArgs, ServiceCommand};
use crate::client::{Cluster, LOCAL};
use crate::clock;
use crate::context::{self, Context as ContextFile};
use crate::demo;
use crate::exit::{Exit, Failure};
use crate::output::{Output, note};
use ha_admin_client::names::Names;
use ha_os::ipc::{self, is_access_denied};
use ha_os::paths::control_sockets;
use ha_os::service::COMMANDS;

pub use status::report_unknown;

mod actions;
mod adjust;
mod audit;
mod bundle;
mod config;
mod confirm;
mod connectivity;
mod consistency;
mod direct;
mod drill;
mod edit;
mod editor;
mod events;
mod export;
mod failovers;
mod history;
mod hooks;
mod import;
mod input;
mod leader;
mod member;
mod names;
mod notify;
mod operation;
mod outages;
mod patch;
mod profile;
mod rebalance;
mod recover;
mod rolling;
mod run;
mod scheduled;
mod service;
mod sessions;
mod stale;
mod state;
mod status;
mod status_view;
mod trust;
mod ui;
mod ui_access;
mod wait;

/// The state shared by all commands.
#[derive(Debug)]
pub struct Context {
    pub cluster: Cluster,
    pub out: Output,
    /// The version of this program, with its commit.
    pub version: &'static str,
    /// The names for the output. It is empty unless a person reads that output.
    pub names: Names,
}

impl Context {
    /// Whether the output uses the web UI's words instead of identifiers and codes.
    fn is_for_person(&self) -> bool {
        self.out.is_terminal() && !self.out.is_json()
    }

    /// Prints a sentence that mentions servers or backends.
    fn say(&self, sentence: &str) -> Result<(), Failure> {
        self.out.line(&self.names.in_text(sentence))
    }
}

pub async fn run(cli: Cli, out: Output, version: &'static str) -> Result<Exit, Failure> {
    let is_plugin = matches!(cli.command, Command::Status { check: true, .. });
    match connect_and_run(cli, out, version).await {
        Err(failure) if is_plugin && !failure.quiet => report_unknown(&out, failure),
        done => done,
    }
}

async fn connect_and_run(
    mut cli: Cli,
    out: Output,
    version: &'static str,
) -> Result<Exit, Failure> {
    let offline = matches!(
        cli.command,
        Command::Demo(_)
            | Command::Version
            | Command::Profile(_)
            | Command::Completions { .. }
            | Command::Manual { .. }
            | Command::Import(_)
    ) || matches!(&cli.command, Command::Audit(audit) if !audit.files().is_empty());
    if let Command::Return(args) = &mut cli.command
        && cli.address.is_empty()
        && cli.context.is_none()
    {
        patch::local::await_socket(&out, args).await;
    }
    let (cluster, used) = if offline {
        (Cluster::new(Vec::new(), None, cli.timeout), None)
    } else {
        choose_cluster(cli.address, cli.context, cli.timeout)?
    };
    let mut ctx = Context {
        cluster,
        out,
        version,
        names: Names::default(),
    };
    let mut command = cli.command;
    if let Command::Return(args) = &mut command {
        patch::local::await_agent(&ctx, args).await?;
    }
    // A renewal needs the leader, for which a shutdown must not wait.
    let may_renew = !matches!(&command, Command::Patch(args) if args.for_reboot);
    names::prepare(&mut ctx, &mut command).await?;
    let mut done = dispatch(command, &mut ctx).await;
    if let Err(failure) = &mut done {
        failure.message = ctx.names.in_text(&failure.message);
    }
    if let Some((path, file)) = used
        && may_renew
        && done.is_ok()
        && file.is_due(clock::unix_ms(), ctx.cluster.peer_ca().as_deref())
    {
        // The command succeeded, and renewal is retried on the next run.
        if let Err(failure) = trust::user::renew(&mut ctx, &path, file).await {
            note(&format!(
                "cannot renew the certificate in {}: {failure}",
                path.display()
            ));
        }
    }
    done
}

/// Returns the accessible default sockets, and the first one that exists but is not accessible.
fn local_sockets() -> (Vec<&'static str>, Option<&'static str>) {
    let there = control_sockets()
        .into_iter()
        .filter(|s| ipc::exists(Path::new(s)));
    let (closed, open): (Vec<_>, Vec<_>) = there.partition(|s| is_access_denied(Path::new(s)));
    (open, closed.first().copied())
}

/// Chooses addresses and credentials from the command line, or else from local defaults.
fn choose_cluster(
    mut addresses: Vec<String>,
    named: Option<String>,
    timeout: Duration,
) -> Result<(Cluster, Option<(PathBuf, ContextFile)>), Failure> {
    let by_network = |addresses: &[String]| addresses.iter().any(|a| !a.starts_with(LOCAL));
    let (sockets, closed) = if addresses.is_empty() && named.is_none() {
        local_sockets()
    } else {
        (Vec::new(), None)
    };
    let path = match named {
        Some(named) => Some(context::path_of(&named)),
        None if by_network(&addresses) => context::default_path(),
        None if addresses.is_empty() && !sockets.is_empty() => {
            addresses.extend(sockets.iter().map(|s| format!("{LOCAL}{s}")));
            None
        }
        None if addresses.is_empty() => Some(context::default_path().ok_or_else(|| {
            if let Some(socket) = closed {
                return Failure::new(
                    Exit::Usage,
                    format!("permission denied on the agent's socket {socket}"),
                )
                .remedy(format!(
                    "run {} or join the group ha-admin (then log in again), or pass a credentials file with --context FILE (an admin creates one with `ha-cli user add`)",
                    COMMANDS.admin
                ));
            }
            if let Some(failure) = crate::stopped_agent::must_rejoin(Exit::Usage) {
                return failure;
            }
            Failure::new(
                Exit::Usage,
                format!(
                    "no agent is running on this machine ({} not found), and no --context was \
             given",
                    control_sockets().join(" and ")
                ),
            )
            .remedy(format!(
                "start the agent (`{}`), use --address unix:DATA_DIR/control.sock, or connect to another node with --context FILE (an admin creates one with `ha-cli user add`)",
                COMMANDS.start
            ))
        })?),
        None => None,
    };
    let Some(path) = path else {
        if by_network(&addresses) {
            return Err(
                Failure::new(Exit::Usage, "a network address requires a credentials file").remedy(
                    "add --context FILE (an admin creates one with `ha-cli user add NAME \
                 --role ROLE`), or run on the node with --address \
                 unix:DATA_DIR/control.sock",
                ),
            );
        }
        return Ok((Cluster::new(addresses, None, timeout), None));
    };
    let file = ContextFile::load(&path)?;
    if addresses.is_empty() {
        addresses.clone_from(&file.endpoints);
    }
    // A local socket needs no certificate.
    if !addresses.iter().any(|a| a.starts_with(LOCAL)) {
        file.check_expiry(&path, clock::unix_ms())?;
    }
    Ok((
        Cluster::new(addresses, Some(file.credentials()?), timeout),
        Some((path, file)),
    ))
}

async fn dispatch(command: Command, ctx: &mut Context) -> Result<Exit, Failure> {
    let out = ctx.out;
    match command {
        Command::Status {
            watch: true, wide, ..
        } => status::watch(ctx, wide).await,
        Command::Status { check: true, .. } => status::check(ctx).await,
        Command::Status { wide, .. } => status::once(ctx, wide).await,
        Command::Patch(args) => patch::empty(ctx, args).await,
        Command::Return(args) => patch::put_back(ctx, args).await,
        Command::Rebalance(args) => rebalance::run(ctx, args).await,
        Command::Drain(args) => state::drain(ctx, args).await,
        Command::Drill(args) => drill::run(ctx, args).await,
        Command::Drills { number } => drill::stored(ctx, number).await,
        Command::RollingRestart(args) => {
            let work = rolling::Work::Command(args.command, args.command_within);
            rolling::run(ctx, work, args.steps).await
        }
        Command::Run(args) => run::run(ctx, args).await,
        Command::RunRolling(args) => run::rolling(ctx, args).await,
        Command::Service(ServiceCommand::List) => status::services(ctx).await,
        Command::Service(ServiceCommand::Control(command)) => service::run(ctx, command).await,
        Command::Service(ServiceCommand::Edit(command)) => edit::service(ctx, command).await,
        Command::Port(command) => edit::port(ctx, command).await,
        Command::Server(command) => edit::server(ctx, command).await,
        Command::Check(command) => edit::check(ctx, command).await,
        Command::Config(ConfigCommand::Edit(yes)) => editor::run(ctx, yes.yes).await,
        Command::Ready(args) => state::ready(ctx, args).await,
        Command::Override(args) => adjust::override_health(ctx, args).await,
        Command::Weight { target, weight } => adjust::weight(ctx, target, &weight).await,
        Command::ClearSticky { client, yes } => adjust::unbind(ctx, client, yes.yes).await,
        Command::Activate { server } => adjust::activate(ctx, server).await,
        Command::Pin { clients, server } => adjust::pin(ctx, clients, server).await,
        Command::Unpin { clients, backend } => adjust::unpin(ctx, clients, backend).await,
        Command::Maintenance(args) => maintenance(ctx, args).await,
        Command::Apply {
            file,
            yes,
            expect_version,
            force,
        } => config::apply(ctx, &file, yes.yes, expect_version, force).await,
        Command::Diff { file, exit_code } => config::diff(ctx, &file, exit_code).await,
        Command::Rollback { version, yes } => config::rollback(ctx, version, yes.yes).await,
        Command::Import(args) => import::run(ctx, &args),
        Command::Export(_) => export::run(ctx).await,
        Command::Config(ConfigCommand::History) => config::history(ctx).await,
        Command::Config(ConfigCommand::Show { version }) => config::show(ctx, version).await,
        Command::Member(command) => member::run(ctx, command).await,
        Command::Backup {
            file,
            passphrase_file,
        } => trust::backup::run(ctx, &file, passphrase_file.as_deref()).await,
        Command::ServeAlone { yes } => recover::serve_alone(ctx, yes.yes).await,
        Command::Recover { switched_off, yes } => recover::run(ctx, switched_off, yes.yes).await,
        Command::Hooks(command) => hooks::run(ctx, command).await,
        Command::Connectivity => connectivity::run(ctx).await,
        Command::Consistency { command } => consistency::run(ctx, command).await,
        Command::Actions { command } => actions::run(ctx, command).await,
        Command::Secret(command) => trust::secret::run(ctx, command).await,
        Command::Notify(command) => notify::run(ctx, command).await,
        Command::Audit(command) => audit::run(ctx, command).await,
        Command::SupportBundle { file } => bundle::run(ctx, file).await,
        Command::Profile(command) => profile::run(&out, command),
        Command::Token(command) => trust::token::run(ctx, command).await,
        Command::User(command) => trust::user::run(ctx, command).await,
        Command::Ca(command) => trust::ca::run(ctx, command).await,
        Command::MoveLeader { node, wait } => leader::transfer(ctx, node, wait).await,
        Command::Sessions {
            client,
            server,
            limit,
        } => sessions::list(ctx, client, server, limit).await,
        Command::Endpoints { frontend, format } => {
            sessions::endpoints(ctx, frontend, &format).await
        }
        Command::Whereis(args) => history::whereis(ctx, args).await,
        Command::History(args) => history::run(ctx, args).await,
        Command::Events {
            follow,
            since,
            grep,
            limit,
        } => {
            let filter = events::Filter { since, grep, limit };
            events::run(ctx, filter, follow).await
        }
        Command::Explain(ExplainCommand::Vip { name }) => status::explain(ctx, name).await,
        Command::Explain(ExplainCommand::Failover { number }) => {
            failovers::explain(ctx, number).await
        }
        Command::Failovers => failovers::list(ctx).await,
        Command::Outages(args) => outages::run(ctx, args).await,
        Command::Ui(args) => ui::run(ctx, args).await,
        Command::Demo(args) => demo::run(args, out.unfolded()).await,
        Command::Version => version(ctx),
        Command::Completions { shell } => completions(shell, &out),
        Command::Manual { directory } => manual(&directory),
    }
}

/// Schedules maintenance with `--at` and `--for`, otherwise starts it now.
async fn maintenance(ctx: &mut Context, args: MaintenanceArgs) -> Result<Exit, Failure> {
    match (args.at.clone(), args.lasts) {
        _ if args.cancel => scheduled::cancel(ctx, args.state.target).await,
        (Some(at), Some(lasts)) => scheduled::plan(ctx, args, &at, lasts).await,
        _ => state::maintenance(ctx, args).await,
    }
}

/// The remedy for an unknown name from cluster.toml.
fn choose_from(names: &[String]) -> String {
    match names {
        [] => "cluster.toml defines none".to_owned(),
        names => format!("use one of {}", names.join(", ")),
    }
}

fn version(ctx: &Context) -> Result<Exit, Failure> {
    if ctx.out.is_json() {
        ctx.out
            .json(&serde_json::json!({ "version": ctx.version }))?;
    } else {
        ctx.out.line(&format!("ha-cli {}", ctx.version))?;
    }
    Ok(Exit::Done)
}

fn manual(directory: &Path) -> Result<Exit, Failure> {
    std::fs::create_dir_all(directory)?;
    clap_mangen::generate_to(crate::args::with_examples(), directory)?;
    Ok(Exit::Done)
}

/// Generates into memory first, because clap_complete panics on a closed pipe.
fn completions(shell: clap_complete::Shell, out: &Output) -> Result<Exit, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "ha-cli", &mut script);
    let script = String::from_utf8(script).map_err(io::Error::other)?;
    out.text(&script)?;
    Ok(Exit::Done)
}
