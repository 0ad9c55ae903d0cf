//! Arguments of `import` and `export`.

use std::path::PathBuf;

use clap::Args;
use ha_import::{Node, VirtualIp};

#[derive(Debug, Args)]
#[command(after_help = IMPORT_HELP)]
pub struct ImportArgs {
    /// HAProxy configuration files or a directory of *.cfg, as for `haproxy -f` (`-` for standard
    /// input)
    #[arg(long, value_name = "FILE", num_args = 1.., required_unless_present = "keepalived")]
    pub haproxy: Vec<PathBuf>,
    /// keepalived configuration files, for virtual IPs and virtual servers
    #[arg(long, value_name = "FILE", num_args = 1..)]
    pub keepalived: Vec<PathBuf>,
    /// Virtual IP for frontends that bind to all addresses: [NAME=]ADDRESS/LENGTH (repeatable)
    #[arg(long, value_name = "ADDRESS/LENGTH", value_parser = virtual_ip)]
    pub virtual_ip: Vec<VirtualIp>,
    /// A machine that will run an agent; servers at this address are assigned to it (repeatable)
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = node)]
    pub node: Vec<Node>,
    /// Give the application's services this profile's checks, balancing and hooks instead of
    /// HAProxy's; the report names the profile that fits
    #[arg(long, value_name = "NAME")]
    pub profile: Option<String>,
    /// Import only this section and those that it uses, such as its backends (repeatable)
    #[arg(long, value_name = "SECTION", value_delimiter = ',', value_parser = ha_core::base::list::item)]
    pub only: Vec<String>,
    /// Leave out this section and those that only it uses (repeatable)
    #[arg(long, value_name = "SECTION", value_delimiter = ',', value_parser = ha_core::base::list::item)]
    pub skip: Vec<String>,
    /// Print the result even if some lines cannot be converted; they are listed at the top
    #[arg(long)]
    pub partial: bool,
}

const IMPORT_HELP: &str = "\
Prints cluster.toml on standard output and the conversion report on standard error.

A SECTION is the name of an HAProxy section or a VRRP instance, or ADDRESS:PORT of a virtual server.
If several sections share a name, add the keyword: frontend/web.

Examples:
  ha-cli import --haproxy haproxy.cfg --keepalived keepalived.conf --output-file cluster.toml
  ha-cli import --haproxy haproxy.cfg --skip web --output-file cluster.toml

Exit codes:
  0  the result was printed, and `ha-agent check` accepts it
  2  usage error: invalid arguments or unreadable file
  8  some lines cannot be converted, so nothing was printed; see --skip and --partial";

#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Print an haproxy.cfg that `haproxy -c` and `ha-cli import` accept
    #[arg(long, required = true)]
    pub haproxy: bool,
}

fn virtual_ip(text: &str) -> Result<VirtualIp, String> {
    let wrong = || {
        format!("invalid virtual IP `{text}`: use for example 10.0.0.100/24 or print=10.0.0.100/24")
    };
    let (name, ip) = text.split_once('=').unwrap_or(("", text));
    let (address, prefix) = ha_core::base::network::address_and_prefix(ip).map_err(|_| wrong())?;
    Ok(VirtualIp {
        name: name.to_owned(),
        address,
        prefix,
    })
}

fn node(text: &str) -> Result<Node, String> {
    let parts = text.split_once('=');
    let node = parts.and_then(|(name, address)| Some((name, address.parse().ok()?)));
    let (name, address) = node.filter(|(name, _)| !name.is_empty()).ok_or_else(|| {
        format!("invalid node `{text}`: use NAME=ADDRESS, for example node-1=10.0.0.1")
    })?;
    Ok(Node {
        name: name.to_owned(),
        address,
    })
}
