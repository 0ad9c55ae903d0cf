//! Completes the options: detects the name and the address, and asks for what is missing.

use super::error::{AddressError, OptionError, SetupError};
use super::mode::{self, Mode, Server, Site};
use super::node::{self, Layout, Membership, Request};
use super::options::{CLUSTER_PORT, Options, listen_address};
use super::routing::RoutingChoice;
use super::terminal::{Terminal, note};
use super::{allow, platform, quorum_loss, restore, survey, timing};
use ha_config::agent_file::is_name;
use ha_config::{AgentConfig, NodeNames, Problems, cluster_warnings, parse_cluster};
use ha_config_profiles::{NodeTemplate, Platform, Profile, Setting, SettingKind};
use ha_core::base::network::Network;
use ha_core::model::{OnQuorumLoss, Role, VirtualIp, native};
use ha_core::state::labels::NodeLabels;
use ha_proto::control::JoinPreview;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::path::Path;

/// The profile setting behind `--virtual-ip`.
const VIRTUAL_IP: &str = "virtual_ip";

const NO_SURVIVOR: &str = "the last server cannot serve without quorum in this mode: remove `--on-quorum-loss serve`, and give two servers a witness";

type Values = Vec<(String, String)>;

/// `existing` is the current `agent.toml`. Its name and address take the place of detection, which
/// would find the virtual IP on the VIP owner.
pub(super) async fn request(
    options: &Options,
    layout: &Layout,
    existing: Option<&str>,
    terminal: Terminal,
) -> Result<Request, SetupError> {
    let mut profile = profile(options, terminal)?;
    let earlier_source = existing.and_then(node::source);
    let existing = existing.and_then(|text| AgentConfig::parse("agent.toml", text).ok());
    let name = match options.name.as_ref().or(existing.as_ref().map(|c| &c.name)) {
        Some(name) => name.clone(),
        None => name(terminal)?,
    };
    let backup = restore::open(options)?;
    let preview = match &backup {
        Some(_) if survey::has_node(layout)? => None,
        Some(backup) => Some(Ok(restore::preview(backup, &name, profile)?)),
        None => super::replacement::ask(options, layout, &name).await?,
    };
    // A replacement has the defaults of its predecessor, also when the command is repeated.
    let joined = existing.as_ref().filter(|_| !options.creates_cluster());
    let mut before = joined.map(|config| (config.role.word(), config.node_labels.clone()));
    if let Some(Ok(preview)) = &preview
        && let Some(old) = preview.predecessor.clone()
    {
        profile = profile.or(ha_config_profiles::find(&preview.profile).ok());
        let labels = old.labels.into_iter().collect();
        let facts = old.facts.into_iter().collect();
        before = Some((&preview.role, NodeLabels { labels, facts }));
    }
    let (old_role, old) = before.unzip();
    let role = match options.role.as_deref().or(old_role) {
        Some("witness") => Role::Witness,
        _ => Role::Server,
    };
    let labels = match (options.labels.as_deref(), &old) {
        (None, Some(old)) => old.labels.iter().cloned().collect(),
        (given, _) => labels(given, profile, role)?,
    };
    let mut facts = old.unwrap_or_default().facts;
    let defined = profile.map_or(&[][..], |_| labels.as_slice());
    let template = NodeTemplate::new(defined, &layout.platform).with_services(|setting, action| {
        // A repeated command must find the file that it has written, perhaps in an earlier release.
        let is_planned = existing
            .as_ref()
            .is_none_or(|old| old.actions.iter().any(|a| a.name == action));
        let is_given = options.set.iter().any(|(name, _)| name == setting.name);
        is_given || (is_planned && survey::default_service(setting, layout).is_some())
    });
    let of_cluster = profile.filter(|_| options.creates_cluster() && options.cluster.is_none());
    let of_cluster = of_cluster.map_or_else(Vec::new, |p| p.settings_by_label());
    let all = [of_cluster.as_slice(), &template.settings()].concat();
    if backup.is_some() {
        // A backup must not choose the paths and services to which the agent gets access.
        facts.retain(|fact, _| {
            all.iter()
                .any(|s| s.name == fact && s.kind == SettingKind::Guid)
        });
    }
    let (cluster_values, mut settings): (Values, Values) = values(options, &all, &facts, terminal)?
        .into_iter()
        .partition(|(name, _)| of_cluster.iter().any(|s| s.name == name));
    if layout.platform != Platform::Linux {
        replace_display_names(&mut settings, &template.settings());
    }
    let mut membership = match backup {
        Some(backup) => Membership::Restore {
            timing: backup.timing().with(options.timing, None),
            backup,
        },
        None => membership(options, profile, cluster_values.clone(), false)?,
    };
    let routing = RoutingChoice::ask(options, &membership, terminal)?;
    routing.write(&mut membership);
    let known = preview.as_ref().and_then(|preview| preview.as_ref().ok());
    let application = profile.or_else(|| ha_config_profiles::find(&known?.profile).ok());
    // A Linux node may, even without labels, own the floating IP of a custom file.
    let is_bare =
        options.labels.is_some() && labels.is_empty() && layout.platform != Platform::Linux;
    let server = Server {
        is_windows: layout.platform != Platform::Linux,
        lacks_npcap: survey::lacks_npcap(),
        lacks_application: application.map_or(is_bare, |p| {
            labels
                .iter()
                .all(|label| Some(&label.as_str()) != p.default_labels().first())
        }),
        configured: existing.as_ref().map(|config| config.vip),
    };
    let mode = match role {
        Role::Witness => Mode {
            vip: options.vip_mode(),
            ..Mode::default()
        },
        Role::Server => {
            let site = site(options, &membership, known)?;
            mode::choose(options, &site, server, |choices| {
                terminal.choose(choices, "Enter 1, 2 or 3", |text| site.answer(text))
            })?
        }
    };
    if mode.is_failover_only && options.creates_cluster() {
        membership = self::membership(options, profile, cluster_values, true)?;
        routing.write(&mut membership);
    }
    let listen = match options.listen.or(existing.map(|config| config.listen)) {
        Some(listen) => listen,
        None => listen(&membership, terminal)?,
    };
    let mut request = Request {
        preview,
        existing: None,
        name,
        listen,
        role,
        mode,
        labels,
        template,
        settings,
        membership,
    };
    if options.creates_cluster() {
        request.membership = if survey::has_node(layout)? {
            as_created(request.membership, earlier_source, &request.mode, options)?
        } else {
            let node = node::describe(&request, layout)?;
            with_cluster_settings(
                request.membership,
                &node.config,
                &request.mode,
                options,
                terminal,
            )?
        };
    }
    Ok(request)
}

fn site(
    options: &Options,
    membership: &Membership,
    preview: Option<&JoinPreview>,
) -> Result<Site, SetupError> {
    let mut site = Site::default();

    if let Membership::Create { source, text } = membership {
        let mut file = parse_cluster(source, text)?;
        for warning in ha_config::address_warnings(source, text, &file.config) {
            note(&format!("warning: {warning}"));
        }
        site.is_from_profile = options.cluster.is_none();
        if site.is_from_profile {
            // The failover-only form has none.
            file.config.frontends.clear();
        }
        if options.on_quorum_loss() == Some(OnQuorumLoss::Serve) {
            site.native_obstacles.push(NO_SURVIVOR.to_owned());
        }
        let unsupported = native::unsupported(&file.config, file.failover_timeout);
        site.native_obstacles
            .extend(unsupported.iter().map(ToString::to_string));
    } else if let Some(preview) = preview {
        site = Site::joined(preview);
    }
    Ok(site)
}

/// Writes the timing, `on_quorum_loss` and `allow` of a new cluster.
fn with_cluster_settings(
    membership: Membership,
    node: &AgentConfig,
    mode: &Mode,
    options: &Options,
    terminal: Terminal,
) -> Result<Membership, SetupError> {
    let membership = timing::choose(membership, options.timing)?;
    let membership = if mode.is_for_native {
        timing::for_native(membership)?
    } else {
        // `--yes` suppresses the question, because a script may run on a terminal.
        quorum_loss::choose(membership, options.on_quorum_loss(), |cluster| {
            !options.yes && quorum_loss::ask(node, cluster, terminal)
        })?
    };
    let membership = allow::choose(membership, options, terminal)?;
    if let (Some(file), Membership::Create { text, .. }) = (&options.cluster, &membership)
        && has_additions(file, text)?
    {
        let file = file.display();
        note(&format!(
            "note: setup adds settings that {file} lacks, so `ha-cli apply` may refuse that file: afterwards, run `ha-cli config show --output-file {file}`"
        ));
    }
    Ok(membership)
}

/// Whether `text` has settings or a profile that the user's `file` lacks. The timing does not count,
/// because a file without it keeps the cluster's.
fn has_additions(file: &Path, text: &str) -> Result<bool, Problems> {
    let own = ha_config::read(file)?;
    let name = file.display().to_string();
    let has_other_settings =
        parse_cluster(&name, &own)?.config != parse_cluster(&name, text)?.config;
    let has_profile = |text| ha_config_profiles::origin(text).is_some();
    Ok(has_other_settings || has_profile(&own) != has_profile(text))
}

/// On a node that is set up, setup asks nothing about the cluster, and keeps the first run's
/// answers. `earlier` is that run's source.
fn as_created(
    membership: Membership,
    earlier: Option<&str>,
    mode: &Mode,
    options: &Options,
) -> Result<Membership, SetupError> {
    if options.allow.is_some() {
        note("note: --allow does not change an existing cluster: use `ha-cli config edit`");
    }
    match (membership, earlier) {
        // The file and the cluster's configuration may both have changed since.
        (Membership::Create { text, .. }, Some(source)) if options.cluster.is_some() => {
            note("note: --cluster does not change an existing cluster: use `ha-cli apply`");
            let source = source.to_owned();
            Ok(Membership::Create { source, text })
        }
        (membership, _) => {
            let membership = timing::choose(membership, options.timing)?;
            if mode.is_for_native {
                return Ok(timing::for_native(membership)?);
            }
            let served = earlier.is_some_and(quorum_loss::was_serve_chosen);
            Ok(quorum_loss::choose(
                membership,
                options.on_quorum_loss(),
                |_| served,
            )?)
        }
    }
}

fn profile(options: &Options, terminal: Terminal) -> Result<Option<Profile>, SetupError> {
    if let Some(name) = &options.profile {
        return Ok(Some(ha_config_profiles::find(name)?));
    }
    if !options.creates_cluster() || options.cluster.is_some() {
        return Ok(None);
    }
    let names: Vec<&str> = ha_config_profiles::all().iter().map(|p| p.name).collect();
    let names = names.join(", ");
    let question = format!(
        "To join a cluster, press Ctrl+C and run `ha-cli token create` on a member.\nTo rebuild a lost cluster, press Ctrl+C and add --restore FILE.\nProfile of the new cluster ({names})"
    );
    let profile = terminal.ask(&question, ha_config_profiles::find);
    Ok(Some(profile.ok_or(OptionError::NoCluster { names })?))
}

fn labels(
    given: Option<&[String]>,
    profile: Option<Profile>,
    role: Role,
) -> Result<Vec<String>, OptionError> {
    let mut labels: Vec<String> = match (given, profile) {
        (Some([only]), _) if only == "none" => Vec::new(),
        (Some(given), _) => given.to_vec(),
        (None, Some(profile)) if role == Role::Server => {
            let default = profile.default_labels();
            default.into_iter().map(str::to_owned).collect()
        }
        (None, _) => Vec::new(),
    };
    labels.sort();
    labels.dedup();
    if let Some(profile) = profile
        && let Some(unknown) = labels
            .iter()
            .find(|l| !profile.labels().contains(&l.as_str()))
    {
        return Err(OptionError::UnknownLabel {
            profile: profile.name,
            unknown: unknown.clone(),
            known: profile.labels().join(", "),
        });
    }
    Ok(labels)
}

/// The given values, and for other required settings the node's earlier fact or the user's answer.
fn values(
    options: &Options,
    settings: &[Setting],
    facts: &BTreeMap<String, String>,
    terminal: Terminal,
) -> Result<Values, OptionError> {
    let mut values = options.set.clone();
    values.extend(
        options
            .virtual_ip
            .clone()
            .map(|v| (VIRTUAL_IP.to_owned(), v)),
    );
    let is_known = |name: &str| settings.iter().any(|setting| setting.name == name);
    if let Some((unknown, _)) = values.iter().find(|(name, _)| !is_known(name)) {
        let known: Vec<&str> = settings.iter().map(|setting| setting.name).collect();
        return Err(OptionError::UnknownSetting {
            unknown: unknown.clone(),
            known,
        });
    }
    let mut missing = Vec::new();
    for setting in settings.iter().filter(|setting| setting.default.is_none()) {
        let Setting {
            name,
            example,
            meaning,
            ..
        } = *setting;
        if values.iter().any(|(given, _)| given == name) {
            continue;
        }
        let question = format!("Enter {meaning}, for example {example}");
        let ask = || terminal.ask(&question, |answer| setting.value(Some(answer)));
        let confirm = |old: &String| {
            let parse =
                |answer: &str| setting.value(Some(if answer.is_empty() { old } else { answer }));
            let answer =
                (!options.yes).then(|| terminal.ask(&format!("Enter {meaning} [{old}]"), parse));
            answer.flatten().unwrap_or_else(|| old.clone())
        };
        match facts.get(name).map(confirm).or_else(ask) {
            Some(answer) => values.push((name.to_owned(), answer)),
            None if name == VIRTUAL_IP => {
                missing.push(format!("--virtual-ip {example}: {meaning}"))
            }
            None => missing.push(format!("--set {name}={example}: {meaning}")),
        }
    }
    if missing.is_empty() {
        return Ok(values);
    }
    Err(OptionError::MissingSettings { missing })
}

/// Vendors document the display names of their Windows services, but actions need service names.
fn replace_display_names(values: &mut Values, settings: &[Setting]) {
    for setting in settings.iter().filter(|s| s.kind == SettingKind::Service) {
        let given = values.iter().position(|(name, _)| name == setting.name);
        let shown = given.map(|at| values[at].1.as_str()).or(setting.default);
        match (given, shown.and_then(platform::service_name)) {
            (Some(at), Some(found)) => values[at].1 = found,
            (None, Some(found)) => values.push((setting.name.to_owned(), found)),
            (_, None) => {}
        }
    }
}

fn membership(
    options: &Options,
    profile: Option<Profile>,
    mut values: Values,
    is_failover_only: bool,
) -> Result<Membership, SetupError> {
    if let Some(address) = options.join.clone() {
        let token = Some(options.join_token()?);
        return Ok(Membership::Join { address, token });
    }
    let (source, text) = match (profile, &options.cluster) {
        (Some(profile), None) => {
            let text = profile
                .failover_only(is_failover_only)
                .write_by_label(&values)?;
            // Every user of the machine can read the source in agent.toml.
            let settings = profile.settings();
            values.retain(|(name, _)| {
                settings
                    .iter()
                    .any(|s| s.name == name && s.kind != SettingKind::Key)
            });
            values.sort();
            let values: String = values.iter().map(|(k, v)| format!(", {k}={v}")).collect();
            let form = if is_failover_only {
                ", failover only"
            } else {
                ""
            };
            (format!("profile {}{form}{values}", profile.name), text)
        }
        (_, Some(file)) => {
            let mut text = ha_config::read(file)?;
            let name = file.display().to_string();
            parse_cluster(&name, &text)?;
            for warning in cluster_warnings(&name, &text, &NodeNames::default()) {
                note(&format!("warning: {warning}"));
            }
            let digest = ha_trust::digest(text.as_bytes()).short();
            if let Some(profile) = profile {
                text = with_profile(&text, profile)?;
            }
            (format!("the file with digest {digest}"), text)
        }
        (None, None) => return Err(OptionError::NoConfiguration.into()),
    };
    Ok(Membership::Create { source, text })
}

/// Names the profile in the user's file, so that further nodes join with it.
fn with_profile(text: &str, profile: Profile) -> Result<String, OptionError> {
    match ha_config_profiles::origin(text) {
        Some(other) if other.name != profile.name => Err(OptionError::OtherProfile {
            profile: other.name,
        }),
        _ => Ok(profile.with_origin(text)),
    }
}

fn name(terminal: Terminal) -> Result<String, OptionError> {
    let host = ha_os::machine::hostname().unwrap_or_default();
    let checked = |name: &str| match is_name(name) {
        true => Ok(name.to_owned()),
        false => Err("use letters (A-Z, a-z), digits, `-`, `_` and `.`"),
    };
    name_of_host(&host)
        .or_else(|| terminal.ask("Enter a name for this node, for example node-1", checked))
        .ok_or_else(|| OptionError::NoName {
            host: host.trim().to_owned(),
        })
}

/// The host name without its domain, unless many machines may share it.
fn name_of_host(host: &str) -> Option<String> {
    let short = host.trim().split('.').next()?.to_lowercase();
    (is_name(&short) && short != "localhost").then_some(short)
}

fn listen(membership: &Membership, terminal: Terminal) -> Result<SocketAddr, SetupError> {
    let detected = match membership {
        Membership::Create { .. } | Membership::Restore { .. } => {
            let virtual_ips = membership.cluster()?.unwrap_or_default().virtual_ips;
            let first = virtual_ips.first();
            choose_address(first.and_then(|v| source_towards(v.address)), first)
        }
        Membership::Join { address, .. } => {
            let mut members =
                address
                    .to_socket_addrs()
                    .map_err(|why| OptionError::UnresolvedMember {
                        address: address.clone(),
                        why,
                    })?;
            choose_address(members.find_map(|m| source_towards(m.ip())), None)
        }
    };
    detected
        .map(|address| SocketAddr::new(address, CLUSTER_PORT))
        .or_else(|why| {
            let question = format!("Enter the address at which other nodes reach this one ({why})");
            let answer = terminal.ask(&question, listen_address);
            answer.ok_or_else(|| OptionError::NoListen { why }.into())
        })
}

/// Accepts the source address that the system chose, or says why the user must decide.
fn choose_address(
    source: Option<IpAddr>,
    virtual_ip: Option<&VirtualIp>,
) -> Result<IpAddr, AddressError> {
    let source = source.ok_or(AddressError::NoRoute)?;
    match virtual_ip {
        Some(v) if v.address == source => Err(AddressError::IsVirtualIp { address: source }),
        Some(v) if !v.is_routed() && !Network::of(v.address, v.prefix).contains(source) => {
            Err(AddressError::OtherSubnet {
                address: source,
                vip: v.address,
                prefix: v.prefix,
            })
        }
        _ if source.is_ipv6() => Err(AddressError::MaybeTemporary { address: source }),
        _ => Ok(source),
    }
}

/// The source address of the route to `target`. Connecting a UDP socket sends nothing.
fn source_towards(target: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = match target {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((target, CLUSTER_PORT)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::super::grants::words;
    use super::*;

    #[test]
    fn labels_default_to_the_profiles_application() {
        let profile = ha_config_profiles::find("dispatcher-suite").ok();
        let given = |list: &[&str]| labels(Some(&words(list)), profile, Role::Server);
        assert_eq!(
            labels(None, profile, Role::Server).unwrap(),
            ["dispatcher", "spoc"]
        );
        assert!(labels(None, profile, Role::Witness).unwrap().is_empty());
        assert!(given(&["none"]).unwrap().is_empty());
        assert!(
            given(&["managment"])
                .unwrap_err()
                .to_string()
                .contains("management")
        );
    }

    #[test]
    fn a_file_gets_the_profile_unless_it_has_another() {
        let paragon = ha_config_profiles::find("paragon").unwrap();
        let named = with_profile("[cluster]\n", paragon).unwrap();
        assert_eq!(ha_config_profiles::origin(&named).unwrap().name, "paragon");
        assert_eq!(with_profile(&named, paragon).unwrap(), named);
        let other = with_profile(&named, ha_config_profiles::find("phoenix").unwrap());
        assert!(other.unwrap_err().to_string().contains("--profile paragon"));
    }

    #[test]
    fn a_repeated_setup_keeps_the_first_runs_file_and_answer() {
        let repeated = |options: &Options, source: &str, earlier: &str| {
            let membership = Membership::Create {
                source: source.to_owned(),
                text: "virtual_ip = [{ name = 'a', address = '10.0.0.9/24' }]".to_owned(),
            };
            match as_created(membership, Some(earlier), &Mode::default(), options) {
                Ok(Membership::Create { source, .. }) => source,
                _ => panic!("{source} is refused"),
            }
        };
        let mut options = Options::default();
        let served = "profile a, on_quorum_loss=serve";
        assert_eq!(repeated(&options, "profile a", served), served);
        assert_ne!(repeated(&options, "profile b", served), served);
        options.on_quorum_loss = Some("stop".to_owned());
        assert_ne!(repeated(&options, "profile a", served), served);
        options.cluster = Some("cluster.toml".into());
        assert_eq!(repeated(&options, "new file", "old file"), "old file");
    }

    #[test]
    fn a_doubtful_name_or_address_is_not_guessed() {
        assert_eq!(name_of_host("PRINT-01.corp.example\n").unwrap(), "print-01");
        assert_eq!(name_of_host("localhost.localdomain"), None);
        let virtual_ip = VirtualIp {
            name: "v".to_owned(),
            address: "10.0.0.100".parse().unwrap(),
            prefix: 24,
            routing: Default::default(),
            floating: Default::default(),
        };
        let choose = |source: &str| choose_address(source.parse().ok(), Some(&virtual_ip));
        assert_eq!(choose("10.0.0.1").unwrap().to_string(), "10.0.0.1");
        for doubtful in ["10.0.0.100", "192.168.1.5", "no route"] {
            assert!(choose(doubtful).is_err(), "{doubtful}");
        }
        assert!(choose_address("fd00::1".parse().ok(), None).is_err());
        let mut routed = virtual_ip.clone();
        routed.routing.routed = true;
        assert!(choose_address("192.168.1.5".parse().ok(), Some(&routed)).is_ok());
    }
}
