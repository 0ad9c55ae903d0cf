//! Chooses `allow` for the frontends of a new cluster, because the virtual IP would bypass the
//! limits of the servers' firewalls.

use super::error::{OptionError, SetupError};
use super::node::Membership;
use super::options::Options;
use super::terminal::Terminal;
use super::web;
use crate::preflight::scope::{self, LostLimit};
use ha_config::{VipMode, parse_cluster};
use ha_core::base::network::Network;
use ha_core::model::ClusterConfig;
use std::collections::{BTreeMap, BTreeSet};
use toml_edit::{Array, DocumentMut, Item, TomlError};

const CHOICES: &str =
    "The firewall does not protect the virtual IP in this way. Who may connect to it?
  y:        Only those networks, on all ports of each frontend above. Check that
            they include every printer and PC, and not only the servers.
  NETWORKS: Only the networks that you enter, such as 10.0.0.0/16, on all frontends.
  all:      Everybody who can reach the virtual IP.";
const QUESTION: &str = "Enter y, networks or `all`";

#[derive(Debug, thiserror::Error)]
pub enum AllowError {
    #[error(
        "{limits}, but the virtual IP would admit other clients, so nothing was changed: add `--allow {networks}` if those are all your clients, or --allow with other networks, or `--allow all`"
    )]
    Unconfirmed { limits: String, networks: String },
    #[error("--allow: {0}")]
    Option(#[source] AnswerError),
    #[error(
        "--allow has no effect, because the cluster has no frontend without `allow`: remove the option"
    )]
    NoFrontend,
    #[error("cannot write `allow` into the configuration: {0}")]
    Edit(#[source] Box<TomlError>),
}

/// Why a text does not say which clients are admitted.
#[derive(Debug, thiserror::Error)]
pub enum AnswerError {
    #[error("name the clients' networks, such as 10.0.0.0/16, or `all`")]
    NoNetworks,
    #[error(transparent)]
    Invalid(Box<OptionError>),
}

/// The clients that the administrator admits.
#[derive(Debug, PartialEq, Eq)]
enum Clients {
    All,
    /// Each frontend gets the limits of its ports.
    AsFirewall,
    Only(Vec<Network>),
}

/// `allow` by the name of the frontend.
type Lists = BTreeMap<String, BTreeSet<Network>>;

/// `--yes` confirms no networks, because the firewall may admit only the servers.
pub(super) fn choose(
    membership: Membership,
    options: &Options,
    terminal: Terminal,
) -> Result<Membership, SetupError> {
    let Membership::Create { source, text } = &membership else {
        return Ok(membership);
    };
    let mut cluster = parse_cluster(source, text)?.config;
    cluster
        .frontends
        .retain(|frontend| frontend.allow.is_empty());
    let mut lost = Vec::new();
    let clients = match &options.allow {
        Some(words) => given(&words.join(",")).map_err(AllowError::Option)?,
        None => {
            lost = scope::compare(
                &cluster,
                vip_mode(options),
                options.listen.map(|at| at.ip()),
            )
            .lost;
            ask(&lost, options, terminal)?
        }
    };
    let lists = match clients {
        Clients::All => return Ok(membership),
        Clients::AsFirewall => of_firewall(&cluster, &lost),
        Clients::Only(_) if cluster.frontends.is_empty() => {
            return Err(AllowError::NoFrontend.into());
        }
        Clients::Only(networks) => {
            let names = cluster.frontends.into_iter().map(|frontend| frontend.name);
            names
                .map(|name| (name, networks.iter().copied().collect()))
                .collect()
        }
    };
    let text = write(text, &lists)?;
    parse_cluster(source, &text)?;
    Ok(Membership::Create {
        source: source.clone(),
        text,
    })
}

/// Setup may have asked for another mode on Windows, but each one with frontends bypasses the firewall.
fn vip_mode(options: &Options) -> VipMode {
    let usual = if ha_os::WINDOWS {
        VipMode::Packet
    } else {
        VipMode::Kernel
    };
    options.vip_mode().unwrap_or(usual)
}

fn ask(lost: &[LostLimit], options: &Options, terminal: Terminal) -> Result<Clients, AllowError> {
    if lost.is_empty() {
        return Ok(Clients::All);
    }
    let limits = Vec::from_iter(lost.iter().map(LostLimit::describe));
    let choices = format!("note: {}\n{CHOICES}", limits.join("\nnote: "));
    if !options.yes
        && let Some(clients) = terminal.choose(&choices, QUESTION, answer)
    {
        return Ok(clients);
    }
    let networks = BTreeSet::from_iter(lost.iter().flat_map(|limit| &limit.networks));
    Err(AllowError::Unconfirmed {
        limits: limits.join(", and "),
        networks: Vec::from_iter(networks.into_iter().map(Network::to_string)).join(","),
    })
}

/// There is no default, because a wrong list stops printing, and none exposes the servers.
fn answer(text: &str) -> Result<Clients, AnswerError> {
    match text.to_lowercase().as_str() {
        "y" | "yes" => Ok(Clients::AsFirewall),
        "n" | "no" => Err(AnswerError::NoNetworks),
        _ => given(text),
    }
}

fn given(text: &str) -> Result<Clients, AnswerError> {
    if text.eq_ignore_ascii_case("all") {
        return Ok(Clients::All);
    }
    match web::networks(text) {
        Ok(networks) if !networks.is_empty() => Ok(Clients::Only(networks)),
        // An empty `allow` would admit everybody.
        Ok(_) | Err(OptionError::NetworkCount) => Err(AnswerError::NoNetworks),
        Err(why) => Err(AnswerError::Invalid(Box::new(why))),
    }
}

fn of_firewall(cluster: &ClusterConfig, lost: &[LostLimit]) -> Lists {
    let mut lists = Lists::new();
    for limit in lost {
        lists
            .entry(limit.frontend.clone())
            .or_default()
            .extend(&limit.networks);
    }
    for frontend in &cluster.frontends {
        let Some(list) = lists.get_mut(&frontend.name) else {
            continue;
        };
        // A limit for one IP version must not shut out the clients of the other.
        let vips = cluster.virtual_ips.iter();
        for vip in vips.filter(|vip| frontend.virtual_ips.contains(&vip.name)) {
            if list
                .iter()
                .all(|n| n.address.is_ipv4() != vip.address.is_ipv4())
            {
                list.insert(Network::of(vip.address, 0));
            }
        }
    }
    lists
}

fn write(text: &str, lists: &Lists) -> Result<String, AllowError> {
    let mut document: DocumentMut = text
        .parse()
        .map_err(|why| AllowError::Edit(Box::new(why)))?;
    let mut at: usize = 0;
    // An index reaches both `[[frontend]]` and the elements of an inline list.
    while let Some(frontend) = document.get_mut("frontend").and_then(|all| all.get_mut(at)) {
        let name = frontend.get("name").and_then(Item::as_str);
        if let Some(list) = name.and_then(|name| lists.get(name)) {
            frontend["allow"] =
                toml_edit::value(Array::from_iter(list.iter().map(Network::to_string)));
        }
        at += 1;
    }
    Ok(document.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::model::PortRange;

    const TWO_SERVICES: &str = "
        virtual_ip = [{ name = 'v4', address = '10.0.0.100/24' }, { name = 'v6', address = 'fd00::100/64' }]
        frontend = [
            { name = 'raw', virtual_ip = ['v4', 'v6'], listeners = [9100], backend = 'b' },
            { name = 'lpd', virtual_ip = 'v4', listeners = [515], backend = 'b' },
        ]
        backend = [{ name = 'b', server = [{ name = 's', address = '10.0.0.1' }] }]";

    fn lost() -> [LostLimit; 1] {
        [LostLimit {
            frontend: "raw".to_owned(),
            ports: [PortRange::tcp(9100)].into(),
            networks: vec!["10.9.0.0/16".parse().unwrap()],
        }]
    }

    fn allowed(text: &str) -> Vec<String> {
        let frontends = parse_cluster("c", text).unwrap().config.frontends;
        let lists = frontends
            .iter()
            .map(|f| f.allow.iter().map(Network::to_string));
        lists.map(|list| Vec::from_iter(list).join(" ")).collect()
    }

    #[test]
    fn without_an_answer_setup_stops_and_names_the_option() {
        let (options, terminal) = (Options::default(), Terminal::new(true));
        assert_eq!(ask(&[], &options, terminal).unwrap(), Clients::All);
        let error = ask(&lost(), &options, terminal).unwrap_err().to_string();
        assert!(error.contains("`--allow 10.9.0.0/16`"), "{error}");
    }

    #[test]
    fn only_a_clear_answer_counts() {
        assert_eq!(answer("Y").unwrap(), Clients::AsFirewall);
        assert_eq!(answer("all").unwrap(), Clients::All);
        assert!(matches!(answer("10.0.0.0/8, ::1"), Ok(Clients::Only(list)) if list.len() == 2));
        for unclear in ["", "n", "none", "10.0.0.1/8"] {
            assert!(answer(unclear).is_err(), "{unclear}");
        }
        assert!(given("y").is_err());
    }

    #[test]
    fn a_confirmed_limit_concerns_only_its_frontend_and_ip_version() {
        let cluster = parse_cluster("c", TWO_SERVICES).unwrap().config;
        let text = write(TWO_SERVICES, &of_firewall(&cluster, &lost())).unwrap();
        assert_eq!(allowed(&text), ["10.9.0.0/16 ::/0", ""]);
    }

    #[test]
    fn every_profile_takes_a_list() {
        for profile in ha_config_profiles::all() {
            let settings = profile.settings_by_label().into_iter();
            let values =
                Vec::from_iter(settings.map(|s| (s.name.to_owned(), s.example.to_owned())));
            let text = profile.write_by_label(&values).unwrap();
            let frontends = parse_cluster("c", &text).unwrap().config.frontends;
            let list = BTreeSet::from(["10.9.0.0/16".parse().unwrap()]);
            let lists = frontends
                .iter()
                .map(|f| (f.name.clone(), list.clone()))
                .collect();
            let written = write(&text, &lists).unwrap();
            assert_eq!(allowed(&written), vec!["10.9.0.0/16"; frontends.len()]);
        }
    }
}
