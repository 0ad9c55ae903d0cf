//! The subcommands of `ui`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use ha_core::base::list::words;
use ha_core::base::network::{Network, ParseNetworkError};

use super::help::examples;

#[derive(Debug, Subcommand)]
pub enum UiCommand {
    /// Serve the web UI over HTTPS on every node and virtual IP, or change its settings
    #[command(after_help = examples![
        "ha-cli ui enable --allow 10.0.5.0/24",
        "ha-cli ui enable --new-ca --name print.example.com",
        "ha-cli ui enable --certificate chain.pem --key key.pem"
    ])]
    Enable(EnableUiArgs),
    /// Stop serving the web UI on the nodes, and keep its settings
    Disable,
    /// Show the web UI's addresses, allowed networks, certificate and faults
    Status,
    /// Print the certificate of the web UI's CA, for browsers to trust
    #[command(after_help = examples!["ha-cli ui ca --output-file ha-web-ca.crt"])]
    Ca,
}

/// The networks in one argument. The alias keeps clap from grouping the values by occurrence.
type Networks = Vec<Network>;

fn networks(text: &str) -> Result<Networks, ParseNetworkError> {
    words(text).map(str::parse).collect()
}

#[derive(Debug, Args)]
pub struct EnableUiArgs {
    /// The addresses and networks that may connect. Replaces the list; required the first time
    #[arg(long, value_name = "NETWORK", num_args = 1.., value_parser = networks)]
    pub allow: Vec<Networks>,
    /// The HTTPS port [default: the current one, at first 8404]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// DNS names for the certificate, besides the IP addresses, or `none`. A change needs --new-ca
    #[arg(long, num_args = 1.., value_delimiter = ',')]
    pub name: Vec<String>,
    /// Create a new CA for the cluster's current subnets. Browsers must trust it again
    #[arg(long)]
    pub new_ca: bool,
    /// Use your own PFX file or certificate chain instead of the built-in CA
    #[arg(long, value_name = "FILE", conflicts_with_all = ["name", "new_ca"])]
    pub certificate: Option<PathBuf>,
    /// The private key of a certificate chain (PEM, without a password)
    #[arg(long, value_name = "FILE", requires = "certificate")]
    pub key: Option<PathBuf>,
    /// Read the PFX file's password from the first line of FILE [default: a prompt]
    #[arg(
        long,
        value_name = "FILE",
        requires = "certificate",
        conflicts_with = "key"
    )]
    pub password_file: Option<PathBuf>,
}
