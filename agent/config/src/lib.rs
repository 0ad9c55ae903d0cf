//! Parses and validates `agent.toml` and `cluster.toml`.
//!
//! ```text
//!   text --old_keys--> text --toml--> raw tables (with positions) --parse--> model, or Problems
//! ```
//!
//! All problems of a file are reported at once, each with its line, key and remedy. The defaults
//! of `cluster.toml` are defined in [`ha_core::model`].

mod address_faults;
pub mod agent_file;
mod backend_notes;
mod backup_schedule;
mod bounded_list;
pub mod cluster_file;
mod defaults;
mod document;
pub mod month;
mod old_keys;
mod problems;
mod redact;
mod secret_values;
pub mod time_text;
mod timing_text;
pub mod units;
mod validate;
mod values;
mod warnings;
pub mod zone;

pub use address_faults::{address_warnings, check_new_addresses, unusable_addresses};
pub use agent_file::{
    ActionConfig, AgentConfig, BackupConfig, FileConfig, LogConfig, RuntimeSocket, VipMode,
    WebConfig,
};
pub use backend_notes::backend_notes;
pub use cluster_file::{
    ClusterFile, direct_line, direct_owner_problem, leaving_serve_problems, parse_cluster,
};
pub use defaults::default_values;
pub use old_keys::{OLD_KEYS, with_current_keys};
pub use problems::{PROBLEMS_MAX, Problem, Problems};
pub use redact::{redact, refuse_masked};
pub use secret_values::extract_secrets;
pub use timing_text::{states_quorum_policy, with_quorum_policy, with_timing};
pub use validate::is_url;
pub use values::is_name;
pub use warnings::{NodeNames, agent_warnings, cluster_warnings};

use ha_core::model::native::{self, Unsupported};
use ha_core::model::node_address::NodeAddressClash;
use ha_core::model::{ClusterConfig, Role, exposed_ports, node_address};
use ha_os::text::{self, ReadError};
use std::net::IpAddr;
use std::path::Path;

/// Reads a configuration file as text.
///
/// # Errors
/// Returns one problem if the file is unreadable or too large, or its encoding is ambiguous.
pub fn read(path: &Path) -> Result<String, Problems> {
    text::read(path, cluster_file::FILE_MAX).map_err(|error| {
        let (line, found, remedy) = match error {
            ReadError::Io(error) => (0, error.to_string(), "give the path of a readable file"),
            ReadError::Content {
                line,
                found,
                remedy,
            } => (line, found, remedy),
        };
        Problems(vec![Problem {
            file: path.display().to_string(),
            line: u32::try_from(line).unwrap_or(u32::MAX),
            key: "file".to_owned(),
            found,
            remedy: remedy.to_owned(),
        }])
    })
}

/// Validates either file, or both and their combination, and returns the problems.
pub fn check(agent: Option<&Path>, cluster: Option<&Path>) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut get = |path: &Path| {
        let text = read(path);
        text.map_err(|p| problems.extend(p.0)).ok()
    };
    let texts = (agent.and_then(&mut get), cluster.and_then(&mut get));
    let named = |path: Option<&Path>| path.map_or_else(String::new, |p| p.display().to_string());
    let (agent_file, cluster_file) = (named(agent), named(cluster));
    let agent = texts.0.map(|text| AgentConfig::parse(&agent_file, &text));
    let parsed = (texts.1.as_ref()).map(|text| parse_cluster(&cluster_file, text));
    if let (Some(Ok(agent)), Some(Ok(parsed)), Some(text)) = (&agent, &parsed, &texts.1) {
        let own = agent.conflicting_virtual_ips(&parsed.config.virtual_ips);
        problems.extend(node_address_problems(&cluster_file, text, &own));
        let why = match agent.vip {
            VipMode::Packet => Some("it uses packet mode"),
            VipMode::Bind => Some("it has vip = \"bind\""),
            VipMode::Kernel | VipMode::Native | VipMode::None => None,
        };
        let why = why.filter(|_| agent.role == Role::Server && parsed.config.has_direct_frontend());
        let problem =
            |why| direct_owner_problem(&cluster_file, direct_line(text), &agent.name, why);
        problems.extend(why.map(problem));
        if agent.vip_mode() == VipMode::Native {
            problems.extend(native_problems(&cluster_file, text, parsed));
        }
    }
    problems.extend(agent.and_then(Result::err).into_iter().flat_map(|p| p.0));
    problems.extend(parsed.and_then(Result::err).into_iter().flat_map(|p| p.0));
    problems
}

/// A file without a timing keeps that of a running cluster, so only `init` can refuse it.
fn native_problems(file: &str, text: &str, parsed: &ClusterFile) -> Vec<Problem> {
    let text = &with_current_keys(text);
    let leaves = document::leaves(text);
    let problem = |setting: &Unsupported| {
        let is_cause = |value: &str| match setting {
            Unsupported::Ipv6(_) => value.contains(':'),
            Unsupported::Routed(_) => value == "true",
            _ => true,
        };
        let leaf = leaves.iter().find(|leaf| {
            setting.key().rsplit('.').next() == Some(&leaf.key) && is_cause(&leaf.value)
        });
        let line = leaf
            .and_then(|leaf| text.get(..leaf.span.start))
            .map_or(0, |before| before.split('\n').count());
        Problem {
            file: file.to_owned(),
            line: u32::try_from(line).unwrap_or(u32::MAX),
            key: setting.key().to_owned(),
            found: setting.found(),
            remedy: setting.remedy(),
        }
    };
    native::unsupported(&parsed.config, parsed.failover_timeout())
        .iter()
        .map(problem)
        .collect()
}

/// The agent port to assume without an `agent.toml`.
const AGENTS_PORT: u16 = 7400;

/// Returns warnings about frontends that expose the nodes' own services, such as SSH. Assumes that
/// all agents listen on the port of `agent`.
pub fn exposed_port_warnings(cluster: &ClusterConfig, agent: Option<&AgentConfig>) -> Vec<String> {
    let port = agent.map_or(AGENTS_PORT, |a| a.listen.port());
    exposed_ports::warnings(cluster, |s| Some((s.node.clone()?, port)))
}

/// Returns a problem for each virtual IP that is a node's own address.
pub fn node_address_problems(file: &str, text: &str, own: &[NodeAddressClash]) -> Vec<Problem> {
    let problem = |own: &NodeAddressClash| {
        virtual_ip_problem(
            file,
            text,
            own.address,
            &own.to_string(),
            node_address::REMEDY.to_owned(),
        )
    };
    own.iter().map(problem).collect()
}

/// Returns a problem located at the first line of `text` that contains `address`. `fault` is a
/// clause, such as "10.0.0.1 is in use".
pub fn virtual_ip_problem(
    file: &str,
    text: &str,
    address: IpAddr,
    fault: &str,
    remedy: String,
) -> Problem {
    let names = |line: &str| {
        let mut quoted = line.split('"').skip(1).step_by(2);
        quoted.any(|q| q.split('/').next().unwrap_or(q).parse() == Ok(address))
    };
    let line = text.lines().position(names).map_or(0, |n| n + 1);
    Problem {
        file: file.to_owned(),
        line: u32::try_from(line).unwrap_or(u32::MAX),
        key: "virtual_ip.address".to_owned(),
        found: format!("that {fault}"),
        remedy,
    }
}

#[cfg(test)]
mod tests;
