//! The command line of `ha-agent setup`. The doc comments become the help and the man page.

use super::error::OptionError;
use ha_config::VipMode;
use ha_core::model::{OnQuorumLoss, Timing};
use ha_trust::token::Token;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

/// The port of `listen`, unless the user names another.
pub(super) const CLUSTER_PORT: u16 = 7400;

const VIP_MODES: [VipMode; 4] = [
    VipMode::Kernel,
    VipMode::Packet,
    VipMode::Native,
    VipMode::None,
];

const EXAMPLES: &str = "Examples:
  # On the first server. The second command prints the one for the others.
  ha-agent setup --profile paragon --virtual-ip 10.0.0.100/24
  ha-cli token create
  # On each other server:
  ha-agent setup --join 10.0.0.1:7400 --token TOKEN --profile paragon
  # With an imported or saved configuration:
  ha-agent setup --profile paragon --cluster cluster.toml
  # After losing all servers:
  ha-agent setup --restore FILE --profile paragon";

// No `Debug`, which would print the token.
#[derive(clap::Args, Default)]
#[command(after_help = EXAMPLES)]
pub struct Options {
    /// The application's profile; see `ha-cli profile list`. With --cluster, it gives only this
    /// node's labels, files and actions.
    #[arg(long)]
    pub(super) profile: Option<String>,
    /// Create a cluster with this virtual IP and prefix length, such as 10.0.0.100/24.
    #[arg(long, value_name = "IP/LENGTH", conflicts_with_all = ["join", "cluster"])]
    pub(super) virtual_ip: Option<String>,
    /// A router or a cloud's load balancer brings the virtual IP to its owner, so the nodes may be
    /// in any subnets.
    #[arg(long, conflicts_with_all = ["join", "cluster"])]
    pub(super) routed: bool,
    /// With --routed, answer the health probes of a load balancer from these addresses and networks,
    /// separated by commas [default: ask; `none` with --yes or without a terminal].
    #[arg(long, value_name = "NETWORKS", num_args = 1.., requires = "routed", conflicts_with_all = ["join", "cluster"])]
    pub(super) probe_allow: Option<Vec<String>>,
    /// The port that the load balancer probes [default: 7401].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..), requires = "probe_allow", conflicts_with_all = ["join", "cluster"])]
    pub(super) probe_port: Option<u16>,
    /// How the load balancer probes. `tcp` needs Linux nodes with nftables [default: http].
    #[arg(long, value_name = "PROTOCOL", value_parser = ["http", "tcp"], requires = "probe_allow", conflicts_with_all = ["join", "cluster"])]
    pub(super) probe_protocol: Option<String>,
    /// Whether the last running server keeps serving when the new cluster has lost quorum. Without
    /// it, setup takes the policy in the --cluster file, or asks. With --yes it does not ask
    /// [default: stop].
    #[arg(long, value_name = "POLICY", value_parser = ["stop", "serve"], conflicts_with = "join")]
    pub(super) on_quorum_loss: Option<String>,
    /// Admit only these addresses and networks, separated by commas, to the new cluster's services,
    /// or `all` [default: ask if this machine's firewall limits their ports].
    #[arg(long, value_name = "NETWORKS", num_args = 1.., conflicts_with_all = ["join", "restore", "update"])]
    pub(super) allow: Option<Vec<String>>,
    /// Create a cluster with the services in your own cluster.toml.
    #[arg(long, value_name = "FILE", conflicts_with = "join")]
    pub(super) cluster: Option<PathBuf>,
    /// The new cluster's timing: wan, or lan or fast for physical machines at one site [default: the
    /// value in the --cluster file or the backup, else wan].
    #[arg(long, value_parser = parse_timing, conflicts_with = "join")]
    pub(super) timing: Option<Timing>,
    /// Join the cluster of the member that has this `listen` address. A node with the name of a
    /// lost member replaces it, with its labels, role and servers.
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) join: Option<String>,
    /// Rebuild a lost cluster from this backup. Power off all its nodes first. A node with the name
    /// of a lost member takes its labels and servers; files and actions come from --profile.
    #[arg(long, value_name = "FILE", conflicts_with_all = [
        "join", "replace", "role", "cluster", "virtual_ip", "routed", "probe_allow", "probe_port",
        "probe_protocol", "on_quorum_loss", "failover_only", "web_allow", "web_port",
    ])]
    pub(super) restore: Option<PathBuf>,
    /// Read the backup's passphrase from this file [default: HA_PASSPHRASE, else ask].
    #[arg(long, value_name = "FILE", requires = "restore")]
    pub(super) passphrase_file: Option<PathBuf>,
    /// Take the place of the lost member that has this node's name. A machine that still has its
    /// agent.toml keeps that file and rejoins. A new machine needs this option only with --yes.
    #[arg(long, requires = "join")]
    pub(super) replace: bool,
    /// A join token from `ha-cli token create`.
    #[arg(long, env = "HA_TOKEN", hide_env_values = true)]
    pub(super) token: Option<String>,
    /// This node's role, which must match the token's [default: server].
    #[arg(long, requires = "join", value_parser = ["server", "witness"])]
    pub(super) role: Option<String>,
    /// How this node serves the virtual IP. On Windows, `packet` balances and needs Npcap, and
    /// `native` (experimental) implies --failover-only and needs no driver. With `none` the node
    /// never owns the address [default: kernel on Linux; packet on Windows, or native in a
    /// failover-only cluster].
    #[arg(long, visible_alias = "vip", value_name = "MODE", value_parser = VIP_MODES.map(VipMode::word))]
    pub(super) vip_mode: Option<String>,
    /// Do not balance: the VIP owner serves all clients, and the other servers stand by.
    #[arg(long, conflicts_with_all = ["join", "cluster"])]
    pub(super) failover_only: bool,
    /// What this server runs, as labels separated by commas, or `none` for a node that only
    /// balances [default: the profile's application; see `ha-cli profile show`].
    #[arg(long, value_name = "LABELS", value_delimiter = ',', value_parser = ha_core::base::list::item)]
    pub(super) labels: Option<Vec<String>>,
    /// Set a setting of the profile or of a label. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = ha_config_profiles::assignment)]
    pub(super) set: Vec<(String, String)>,
    /// This node's name [default: the host name].
    #[arg(long)]
    pub(super) name: Option<String>,
    /// The address at which other nodes reach this one [default: the address that leads to the
    /// virtual IP or the member, and port 7400].
    #[arg(long, value_name = "IP[:PORT]", value_parser = listen_address)]
    pub(super) listen: Option<SocketAddr>,
    /// Serve the new cluster's web UI to these addresses and networks, separated by commas, and
    /// print a first sign-in [default: ask; `none` with --yes or without a terminal].
    #[arg(long, value_name = "NETWORKS", num_args = 1.., conflicts_with = "join")]
    pub(super) web_allow: Option<Vec<String>>,
    /// The web UI's HTTPS port [default: 8404].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..), conflicts_with = "join")]
    pub(super) web_port: Option<u16>,
    /// On a node that is set up, add the service actions and repairs that its labels now have, and
    /// restart the agent.
    #[arg(long, conflicts_with_all = ["join", "restore", "cluster", "virtual_ip", "labels", "profile"])]
    pub(super) update: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(super) yes: bool,
    /// Show the plan and the files, and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not run the preflight checks.
    #[arg(long)]
    pub(super) skip_preflight: bool,
    /// Do not open any port in Windows Firewall, firewalld or ufw.
    #[arg(long)]
    pub(super) skip_firewall: bool,
    /// On Windows, disable receive segment coalescing (RSC) on the adapter of the virtual IP. This
    /// restarts the adapter, which interrupts its traffic for a few seconds.
    #[arg(long)]
    pub(super) disable_rsc: bool,
}

impl Options {
    /// Whether the cluster gets a new configuration, which a join and a restore do not give it.
    pub(super) fn creates_cluster(&self) -> bool {
        self.join.is_none() && self.restore.is_none()
    }

    pub(super) fn join_token(&self) -> Result<Token, OptionError> {
        let text = self.token.as_deref().ok_or(OptionError::NoToken)?;
        text.parse().map_err(OptionError::Token)
    }

    pub(super) fn on_quorum_loss(&self) -> Option<OnQuorumLoss> {
        let word = self.on_quorum_loss.as_deref()?;
        let policies = [OnQuorumLoss::Stop, OnQuorumLoss::Serve];
        policies.into_iter().find(|policy| policy.word() == word)
    }

    pub(super) fn vip_mode(&self) -> Option<VipMode> {
        let word = self.vip_mode.as_deref()?;
        VIP_MODES.into_iter().find(|mode| mode.word() == word)
    }
}

pub(super) fn listen_address(text: &str) -> Result<SocketAddr, OptionError> {
    let with_default_port = |ip: IpAddr| SocketAddr::new(ip, CLUSTER_PORT);
    let parsed = text
        .parse()
        .map(with_default_port)
        .or_else(|_| text.parse());
    let usable = |at: &SocketAddr| !at.ip().is_unspecified() && at.port() != 0;
    parsed.ok().filter(usable).ok_or(OptionError::InvalidListen)
}

/// Parses the value of a `--timing` option.
pub fn parse_timing(word: &str) -> Result<Timing, OptionError> {
    Timing::from_word(word).ok_or(OptionError::UnknownTiming)
}
