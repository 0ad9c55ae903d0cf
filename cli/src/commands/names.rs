//! Lets commands accept the names that they show.
//!
//! A terminal shows display names. A pipe, a file and JSON keep the identifiers, on which scripts
//! rely. Agents know only identifiers, so a name is replaced before the command runs.

use ha_admin_client::names::{Ambiguous, Catalogue, Names, is_server_title};
use ha_proto::control::StatusReply;

use super::{Context, choose_from};
use crate::args::edit::{CheckCommand, PortCommand, ServerCommand, ServiceEdit};
use crate::args::{Command, ExplainCommand, ServiceCommand};
use crate::exit::{Exit, Failure};

/// What an argument names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A server, `NODE/BACKEND`, or anything else that has no display name, such as a node.
    Server,
    Service,
    /// A backend, which `/SERVER` or `/*` may follow, or a server.
    Backend,
    VirtualIp,
    ServiceOrVirtualIp,
}

/// Replaces a name in the command by its identifier, and loads the names for its output.
pub(super) async fn prepare(ctx: &mut Context, command: &mut Command) -> Result<(), Failure> {
    let lists_servers = matches!(
        command,
        Command::Whereis(_)
            | Command::ClearSticky { .. }
            | Command::Failovers
            | Command::Explain(_)
            | Command::Rebalance(_)
    );
    let is_session_list = matches!(command, Command::Sessions { .. });
    // A change may wait longer than a lookup, so it can outlast a fault that ends the lookup.
    let begins_with_change = matches!(
        command,
        Command::Weight { .. }
            | Command::Override(_)
            | Command::Pin { .. }
            | Command::Unpin { .. }
            | Command::ClearSticky { .. }
            | Command::Rebalance(_)
    );
    let is_removal = matches!(
        command,
        Command::Service(ServiceCommand::Edit(ServiceEdit::Remove(_)))
            | Command::Server(ServerCommand::Remove { .. })
            | Command::Port(PortCommand::Remove(_))
            | Command::Check(CheckCommand::Remove { .. })
    );
    let argument = argument(command);
    let shows_names = ctx.is_for_person() && (lists_servers || argument.is_some());
    let argument = argument.filter(|(kind, text)| match kind {
        Kind::Server => is_server_title(text) || text.contains('/'),
        _ => !text.is_empty(),
    });
    if !shows_names && argument.is_none() {
        return Ok(());
    }
    let needs_leader = matches!(argument, Some((Kind::Server, _))) && !is_session_list;
    let is_display_name = argument.iter().any(|(_, text)| text.contains(' '));
    let status = match ctx.cluster.status().await {
        Ok(status) => status,
        Err(failure) if is_display_name => return Err(failure),
        Err(_) if begins_with_change => return Ok(()),
        Err(failure) if failure.exit == Exit::Unreachable => return Err(failure),
        // The lookup has used up the timeout, and the command would wait as long again.
        Err(failure) if failure.exit == Exit::NoMajority && needs_leader => return Err(failure),
        // With identifiers, the command may still work, and otherwise reports its own failure.
        Err(_) => return Ok(()),
    };
    let mut names = Names::of(&status);
    if is_removal {
        names = names.for_removal();
    }
    if let Some((kind, text)) = argument {
        *text = resolve(&status, &names, kind, text)?;
    }
    if shows_names {
        ctx.names = names;
    }
    Ok(())
}

fn argument(command: &mut Command) -> Option<(Kind, &mut String)> {
    use Kind::*;
    Some(match command {
        Command::Patch(args) => (Server, args.target.as_mut()?),
        Command::Return(args) => (Server, args.target.as_mut()?),
        Command::Drain(args) => (Server, &mut args.state.target),
        Command::Ready(args) => (Server, &mut args.state.target),
        Command::Maintenance(args) => (Server, &mut args.state.target),
        Command::Override(args) => (Server, &mut args.target),
        Command::Weight { target, .. } => (Server, target),
        Command::Activate { server }
        | Command::Pin { server, .. }
        | Command::Sessions { server, .. } => (Server, server),
        Command::History(args) => (Backend, &mut args.server),
        Command::Unpin { backend, .. } => (Backend, backend),
        Command::Rebalance(args) => (Backend, args.backend.as_mut()?),
        Command::Check(CheckCommand::Set { target, .. } | CheckCommand::Remove { target, .. }) => {
            (Backend, target)
        }
        Command::Server(ServerCommand::Add(args) | ServerCommand::Set(args)) => {
            (Backend, &mut args.server)
        }
        Command::Server(ServerCommand::Remove { server, .. }) => (Backend, server),
        Command::Service(ServiceCommand::Edit(edit)) => match edit {
            ServiceEdit::Add { service, .. } => (VirtualIp, service.virtual_ip.as_mut()?),
            ServiceEdit::Set { name, .. } => (Service, name),
            ServiceEdit::Remove(args) => (Service, &mut args.name),
        },
        Command::Port(PortCommand::Add(args) | PortCommand::Remove(args)) => {
            (Service, &mut args.service)
        }
        Command::Endpoints { frontend, .. } => (Service, frontend),
        Command::Outages(args) => (ServiceOrVirtualIp, args.service.as_mut()?),
        Command::Explain(ExplainCommand::Vip { name }) => (VirtualIp, name),
        _ => return None,
    })
}

fn resolve(status: &StatusReply, names: &Names, kind: Kind, text: &str) -> Result<String, Failure> {
    match kind {
        Kind::Server => target(status, names, text),
        Kind::Service => identifier(&names.services, text),
        Kind::VirtualIp => identifier(&names.virtual_ips, text),
        Kind::ServiceOrVirtualIp => identifier(&reported_services(status), text),
        Kind::Backend => {
            // A display name can itself contain a slash, or read like the title of a server.
            let whole = identifier(&names.backends, text)?;
            let is_path = status.servers.iter().any(|server| server.path() == text);
            match text.rsplit_once('/') {
                _ if is_path => Ok(text.to_owned()),
                _ if whole != text => Ok(whole),
                Some((backend, rest)) if !rest.contains(' ') => {
                    Ok(format!("{}/{rest}", identifier(&names.backends, backend)?))
                }
                _ => server(names, text),
            }
        }
    }
}

/// The availability report has the frontends, and the virtual IPs that no frontend uses.
fn reported_services(status: &StatusReply) -> Catalogue {
    let mut all = Catalogue::default();
    for frontend in &status.frontends {
        all.add(&frontend.name, status.service_name(&frontend.name));
    }
    for vip in &status.virtual_ips {
        let mut used = status
            .frontends
            .iter()
            .flat_map(|f| f.virtual_ip.split(','));
        if !used.any(|name| name == vip.name) {
            all.add(&vip.name, status.virtual_ip_name(&vip.name));
        }
    }
    all
}

/// `BACKEND/SERVER` wins over `NODE/BACKEND`, as it does in the agent.
fn target(status: &StatusReply, names: &Names, text: &str) -> Result<String, Failure> {
    let has_server = |backend: &str, name: &str| {
        let mut servers = status.servers.iter();
        servers.any(|s| s.backend == backend && s.server == name)
    };
    // A display name can contain a slash, but the name of a node or a server cannot.
    if let Some((node, name)) = text.split_once('/')
        && !has_server(node, name)
        && status.servers.iter().any(|s| s.node == node)
    {
        return Ok(format!("{node}/{}", identifier(&names.backends, name)?));
    }
    if let Some((name, member)) = text.rsplit_once('/') {
        let backend = identifier(&names.backends, name)?;
        if has_server(&backend, member) {
            return Ok(format!("{backend}/{member}"));
        }
    }
    server(names, text)
}

fn server(names: &Names, text: &str) -> Result<String, Failure> {
    let path = identifier(&names.servers, text)?;
    if is_server_title(&path) {
        let failure = Failure::new(Exit::NotFound, format!("unknown server \"{text}\""));
        return Err(failure.remedy("write its name as `ha-cli status` shows it"));
    }
    Ok(path)
}

fn identifier(catalogue: &Catalogue, text: &str) -> Result<String, Failure> {
    match catalogue.identifier(text) {
        Ok(identifier) => Ok(identifier.to_owned()),
        Err(Ambiguous(identifiers)) => {
            let failure = Failure::usage(format!("the name \"{text}\" is ambiguous"));
            Err(failure.remedy(choose_from(&identifiers)))
        }
    }
}
