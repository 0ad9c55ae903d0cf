//! Arguments of the commands that edit the active configuration. The structs that derive
//! `Serialize` name their options after the fields of `ha-config-edit`.

use clap::{ArgGroup, Args, Subcommand};
use serde::Serialize;

use super::Yes;

#[derive(Clone, Copy, Debug, Args)]
pub struct EditFlags {
    #[command(flatten)]
    pub yes: Yes,
    /// Show the difference without applying it
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Debug, Subcommand)]
pub enum ServiceEdit {
    /// Add a load-balanced service, with a health check and sticky sessions
    Add {
        #[command(flatten)]
        service: NewService,
        /// Template, from `profile list`
        #[arg(long, default_value = ha_config_edit::BLANK_PROFILE)]
        profile: String,
        /// A setting of the profile
        #[arg(long, value_name = "KEY=VALUE", value_parser = ha_config_profiles::assignment)]
        set: Vec<(String, String)>,
        #[command(flatten)]
        flags: EditFlags,
    },
    /// Change the ports, load balancing or sticky sessions of a load-balanced service
    Set {
        /// Frontend name
        name: String,
        #[command(flatten)]
        options: ServiceOptions,
        #[command(flatten)]
        flags: EditFlags,
    },
    /// Remove a load-balanced service, and its backend unless another service uses it
    Remove(Removal),
}

#[derive(Debug, Args)]
pub struct Removal {
    /// Its name in the configuration
    pub name: String,
    #[command(flatten)]
    pub flags: EditFlags,
}

#[derive(Debug, Args, Serialize)]
pub struct NewService {
    /// Name of the service; "Office printing" gets the identifier office-printing
    name: String,
    /// Ports, such as 515,9100-9102,udp/161; the health check uses the first TCP port
    #[arg(long)]
    ports: Option<String>,
    /// Node names, IP addresses, full DNS names or label:NAME [default: all nodes]
    #[arg(long)]
    servers: Option<String>,
    /// Name of the virtual IP [default: the first]
    #[arg(long, value_name = "NAME")]
    pub virtual_ip: Option<String>,
    /// Do not balance: add the ports and the health check to the virtual IP itself
    #[arg(long, conflicts_with = "servers")]
    failover_only: bool,
}

#[derive(Debug, Args, Serialize)]
#[group(required = true)]
pub struct ServiceOptions {
    /// Name that people see; the identifier stays
    #[arg(long, value_name = "TEXT")]
    display_name: Option<String>,
    /// All ports of the service, such as 515,9100-9102,udp/161
    #[arg(long)]
    ports: Option<String>,
    /// roundrobin, leastconn, source, first, random or active-passive
    #[arg(long)]
    balance: Option<String>,
    /// How long an idle client keeps its server; `--sticky=` turns sticky sessions off
    #[arg(long, value_name = "DURATION")]
    sticky: Option<String>,
    /// Services with the same table send a client to the same machine
    #[arg(long, value_name = "NAME")]
    stick_table: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum PortCommand {
    /// Add ports to a service
    Add(PortArgs),
    /// Remove ports from a service
    Remove(PortArgs),
}

#[derive(Debug, Args)]
pub struct PortArgs {
    /// Frontend name
    pub service: String,
    /// Ports, such as 515 9100-9102 udp/161
    #[arg(required = true)]
    pub ports: Vec<String>,
    #[command(flatten)]
    pub flags: EditFlags,
}

#[derive(Debug, Subcommand)]
pub enum ServerCommand {
    /// Add a server to a backend
    Add(ServerArgs),
    /// Change a server; an empty value, as in `--port=`, restores the default
    Set(ServerArgs),
    /// Remove a server from a backend
    Remove {
        /// BACKEND/SERVER
        #[arg(value_parser = server_name)]
        server: String,
        #[command(flatten)]
        flags: EditFlags,
    },
}

#[derive(Debug, Args)]
pub struct ServerArgs {
    /// BACKEND/SERVER
    #[arg(value_parser = server_name)]
    pub server: String,
    #[command(flatten)]
    pub options: ServerOptions,
    #[command(flatten)]
    pub flags: EditFlags,
}

fn server_name(text: &str) -> Result<String, &'static str> {
    if text.contains('/') || ha_admin_client::names::is_server_title(text) {
        return Ok(text.to_owned());
    }
    Err("use BACKEND/SERVER, or the name that `ha-cli status` shows")
}

#[derive(Debug, Args, Serialize)]
#[group(required = true)]
pub struct ServerOptions {
    /// The node on which the server runs
    #[arg(long, conflicts_with_all = ["host", "label"])]
    node: Option<String>,
    /// The IP address or DNS name of a server that is not on a node
    #[arg(long, conflicts_with = "label")]
    host: Option<String>,
    /// Create a server on each node with this label
    #[arg(long)]
    label: Option<String>,
    /// The server's port [default: the port that the client connected to]
    #[arg(long)]
    port: Option<String>,
    /// Relative share of new clients, 0 to 256
    #[arg(long)]
    weight: Option<String>,
    /// Use this server only while no other is usable
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    backup: Option<bool>,
}

#[derive(Debug, Subcommand)]
pub enum CheckCommand {
    /// Add or change a health check
    Set {
        /// BACKEND, or BACKEND/SERVER for a server's own check
        target: String,
        #[command(flatten)]
        options: CheckOptions,
        #[command(flatten)]
        flags: EditFlags,
    },
    /// Remove a health check; a server then uses its backend's check, or else counts as up
    Remove {
        /// BACKEND, or BACKEND/SERVER for a server's own check
        target: String,
        #[command(flatten)]
        flags: EditFlags,
    },
}

#[derive(Debug, Args, Serialize)]
#[group(required = true)]
pub struct CheckOptions {
    /// tcp, http, https, tls, icmp or service
    #[arg(long)]
    kind: Option<String>,
    /// Port to check; a TCP check can have several, which must all answer
    #[arg(long, visible_alias = "port")]
    ports: Option<String>,
    /// Path of an HTTP or HTTPS check
    #[arg(long)]
    path: Option<String>,
    /// Name of the Windows or systemd service
    #[arg(long)]
    service: Option<String>,
    /// Time between checks
    #[arg(long, value_name = "DURATION")]
    interval: Option<String>,
    /// Consecutive failures until a server is down
    #[arg(long)]
    fall: Option<String>,
    /// Consecutive successes until it is up again
    #[arg(long)]
    rise: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum ChannelEdit {
    /// Add a channel for email (--to), Microsoft 365 (--to, --tenant), a webhook (--url) or PagerDuty (--key)
    #[command(group(ArgGroup::new("destination").args(["to", "url", "key"]).required(true)))]
    Add(Box<ChannelArgs>),
    /// Change a channel; `--user=` removes the SMTP login
    Set(Box<ChannelArgs>),
    /// Remove a channel
    Remove(Removal),
}

#[derive(Debug, Args)]
pub struct ChannelArgs {
    /// Channel name
    pub name: String,
    #[command(flatten)]
    pub options: ChannelOptions,
    /// Read the SMTP password or OAuth client secret from a prompt or standard input
    #[arg(long, group = "secret")]
    pub password: bool,
    /// Read the webhook's URL from a prompt or standard input
    #[arg(long, group = "secret")]
    pub url: bool,
    /// Read the PagerDuty integration key from a prompt or standard input
    #[arg(long, group = "secret")]
    pub key: bool,
    /// Read the proxy's password from a prompt, or from standard input after any other secret
    #[arg(long)]
    pub proxy_password: bool,
    #[command(flatten)]
    pub flags: EditFlags,
}

#[derive(Debug, Args, Serialize)]
pub struct ChannelOptions {
    /// Email recipients, separated by commas
    #[arg(long, value_name = "ADDRESSES")]
    to: Option<String>,
    /// Email sender
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// SMTP server
    #[arg(long, value_name = "HOST:PORT")]
    mailer: Option<String>,
    /// SMTP login
    #[arg(long)]
    user: Option<String>,
    /// Directory (tenant) ID for an OAuth login to Microsoft 365
    #[arg(long, value_name = "ID")]
    pub tenant: Option<String>,
    /// Application (client) ID for an OAuth login to Microsoft 365
    #[arg(long, value_name = "ID")]
    pub client_id: Option<String>,
    /// PagerDuty service region: us or eu
    #[arg(long)]
    region: Option<String>,
    /// HTTP proxy for a webhook, PagerDuty or the OAuth token; `--proxy=` removes it
    #[arg(long, value_name = "HOST:PORT")]
    proxy: Option<String>,
    /// User name for the proxy
    #[arg(long, value_name = "USER")]
    proxy_user: Option<String>,
    /// Body of a webhook: json, teams or slack
    #[arg(long)]
    format: Option<String>,
    /// Lowest severity to send: info, notice, warning or crit
    #[arg(long)]
    severity: Option<String>,
    /// Periodic test: 1d, 7d or off. A new email channel gets 1d, and a new Teams channel 7d
    #[arg(long, value_name = "INTERVAL")]
    test_interval: Option<String>,
}
