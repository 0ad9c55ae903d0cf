//! Tests the pure parts of setup: `agent.toml`, the steps and the grants.

use super::super::existing::Existing;
use super::super::grants::{DROP_IN, POLKIT_RULE, words};
use super::*;
use ha_config_profiles::NodeTemplate;
use ha_core::state::trust::Digest;
use ha_proto::control::{JoinHook, JoinPreview, Predecessor};
use ha_trust::token::Token;

const CONFIG: &str = "/etc/ha-agent/agent.toml";
const MODULES: &str = "/opt/paragon/SPOC/conf/modules";
const IMS: &str = "/opt/paragon/SPOC/ims";

fn pairs(values: &[(&str, &str)]) -> Vec<(String, String)> {
    let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    values.iter().map(owned).collect()
}

fn create(virtual_ip: &str) -> Membership {
    let profile = ha_config_profiles::find("dispatcher-suite").unwrap();
    let text = profile.write_by_label(&pairs(&[("virtual_ip", virtual_ip)]));
    Membership::Create {
        source: format!("profile dispatcher-suite, virtual_ip={virtual_ip}"),
        text: text.unwrap(),
    }
}

struct Case {
    request: Request,
    layout: Layout,
    machine: Machine,
}

impl Case {
    /// A Spooler Controller with the package installed, whose files belong to the user paragon.
    fn new(membership: Membership) -> Case {
        let labels = words(&["dispatcher", "spoc"]);
        let request = Request {
            preview: None,
            existing: None,
            name: "node-1".to_owned(),
            listen: "10.0.0.1:7400".parse().unwrap(),
            role: Role::Server,
            mode: Default::default(),
            template: NodeTemplate::new(&labels, &Platform::Linux),
            labels,
            settings: pairs(&[
                ("install_dir", "/opt/paragon"),
                ("spoc_service", "spoc"),
                ("proxy_service", "ims"),
            ]),
            membership,
        };
        let files = [
            format!("{MODULES}/spoc.conf"),
            format!("{IMS}/application.properties"),
        ];
        let machine = Machine {
            files: BTreeMap::new(),
            has_node: false,
            service: Some(Status::Stopped),
            paths: files.iter().map(|f| (f.into(), f.into())).collect(),
            services: pairs(&[("spoc", "spoc.service"), ("ims", "ims.service")])
                .into_iter()
                .collect(),
            access: BTreeMap::new(),
            has_polkit: true,
            needs_firewall_rule: true,
            closed_local_ports: None,
            rsc_adapters: Vec::new(),
            firewall: None,
        };
        let layout = Layout {
            platform: Platform::Linux,
            config: CONFIG.into(),
            data_dir: "/var/lib/ha-agent".into(),
        };
        let mut case = Case {
            request,
            layout,
            machine,
        };
        case.own(MODULES, "paragon", 990, 0o775);
        case.own(IMS, "paragon", 990, 0o775);
        case
    }

    fn own(&mut self, path: &str, owner: &str, gid: u32, mode: u32) {
        let access = Access {
            owner: owner.to_owned(),
            group: owner.to_owned(),
            gid,
            mode,
        };
        self.machine.access.insert(path.into(), access);
    }

    fn plan(&self) -> Result<Plan, PlanError> {
        let node = node::describe(&self.request, &self.layout)?;
        plan(&self.request, &node, &self.layout, &self.machine)
    }

    /// Leaves the machine as a successful run does.
    fn finish(&mut self) {
        let plan = self.plan().unwrap();
        let files = plan
            .files()
            .map(|(p, text)| (p.to_owned(), text.to_owned()));
        self.machine.files.extend(files);
        self.machine.has_node = true;
        self.machine.service = Some(Status::Running);
    }

    /// The first word of each step.
    fn verbs(&self) -> String {
        let plan = self.plan().unwrap();
        let verbs = plan.steps.iter().filter_map(|s| s.text.split(' ').next());
        verbs.collect::<Vec<_>>().join(" ")
    }

    fn commands(&self) -> Vec<String> {
        let steps = self.plan().unwrap().steps.into_iter();
        let both = |step: Step| match step.action {
            Action::Run { command, undo } => Some([command.join(" "), undo.join(" ")]),
            Action::Grant(change) => Some(change.lines()),
            _ => None,
        };
        steps.filter_map(both).flatten().collect()
    }

    #[track_caller]
    fn is_refused(&self, reason: &str) {
        let message = self.plan().unwrap_err().to_string();
        assert!(message.contains(reason), "{message}");
    }
}

#[test]
fn a_first_node_gets_its_files_grants_and_cluster() {
    let mut case = Case::new(create("10.0.0.100/24"));
    assert_eq!(case.verbs(), "check write let let create start wait");
    let plan = case.plan().unwrap();
    let files: BTreeMap<&Path, &str> = plan.files().collect();
    for (file, expected) in [
        (CONFIG, "labels = [\"dispatcher\", \"spoc\"]"),
        (DROP_IN, "ReadWritePaths=\"-/opt/paragon/SPOC/ims\"\n"),
        (DROP_IN, "SupplementaryGroups=990\n"),
        (POLKIT_RULE, r#"["ims.service","spoc.service"].indexOf"#),
    ] {
        let text = files[Path::new(file)];
        assert!(text.contains(expected), "{expected}: {text}");
    }
    let drop_in = files[Path::new(DROP_IN)];
    assert!(!drop_in.contains("Capabilit") && !drop_in.contains("spoc.conf"));
    case.machine.service = Some(Status::NotInstalled);
    assert!(case.verbs().starts_with("check install write"));
    case.own(&format!("{MODULES}/spoc.conf"), "paragon", 990, 0o644);
    assert_eq!(
        case.commands()[0],
        format!("chmod g+w -- {MODULES}/spoc.conf")
    );
}

#[test]
fn the_token_is_in_no_file_and_no_step() {
    let token = Token::generate(Digest([7; 32])).unwrap();
    let (secret, address) = (token.to_string(), "10.0.0.2:7400".to_owned());
    let case = Case::new(Membership::Join {
        address,
        token: Some(token),
    });
    assert_eq!(case.verbs(), "check write let let join start wait");
    let everything = format!("{:?}", case.plan().unwrap());
    assert!(!everything.contains("ha1-") && !everything.contains(&secret[50..]));
}

#[test]
fn a_repeat_changes_nothing_and_finishes_a_stopped_node() {
    let mut case = Case::new(create("10.0.0.100/24"));
    case.finish();
    assert_eq!(case.verbs(), "");
    let file = case.machine.files.get_mut(Path::new(CONFIG)).unwrap();
    *file += "[[action]]\nname = \"own\"\ncommand = [\"/bin/true\"]\n";
    assert_eq!(case.verbs(), "");
    case.machine.service = Some(Status::Stopped);
    assert_eq!(case.verbs(), "start wait");
}

#[test]
fn a_node_that_rejoins_is_stopped_and_keeps_its_files() {
    let mut case = Case::new(create("10.0.0.100/24"));
    case.finish();
    *case.machine.files.get_mut(Path::new(DROP_IN)).unwrap() += "# Edited.\n";
    case.request.membership = Membership::Join {
        address: "10.0.0.2:7400".to_owned(),
        token: Some(Token::generate(Digest([7; 32])).unwrap()),
    };
    case.request.existing = Some(Existing::Rejoins);
    case.machine.has_node = false;
    assert_eq!(case.verbs(), "stop check rejoin start wait");
    case.layout.platform = Platform::Windows {
        system_dir: r"C:\Windows\System32".to_owned(),
    };
    case.machine.needs_firewall_rule = false;
    assert_eq!(case.verbs(), "stop check configure rejoin start wait");
}

#[test]
fn another_plan_is_refused_on_a_configured_node() {
    let changed = |change: fn(&mut Case)| {
        let mut case = Case::new(create("10.0.0.100/24"));
        case.finish();
        change(&mut case);
        case
    };
    changed(|c| c.request.name = "b".to_owned()).is_refused("`name` is node-1, not b");
    changed(|c| c.request.membership = create("10.0.0.101/24")).is_refused("10.0.0.101/24");
    changed(|c| c.request.settings[0].1 = "/srv".to_owned()).is_refused("[[file]] spoc differs");
    changed(|c| c.request.settings[1].1 = "x".to_owned()).is_refused("restart-spoc differs");
    changed(|c| c.machine.files.clear()).is_refused("contains a node's data");
    changed(|c| c.machine.files = [(CONFIG.into(), "name = \"a\"".to_owned())].into())
        .is_refused("did not write it");
}

#[test]
fn mistakes_are_found_before_any_change() {
    let changed = |change: fn(&mut Case)| {
        let mut case = Case::new(create("10.0.0.100/24"));
        change(&mut case);
        case
    };
    changed(|c| c.machine.paths.clear()).is_refused("modules/spoc.conf");
    changed(|c| c.machine.services.clear()).is_refused("the service \"spoc\"");
    changed(|c| c.machine.has_polkit = false).is_refused("install the package polkitd");
    changed(|c| c.request.membership = create("10.0.0.1/24")).is_refused("virtual_ip devices");
    changed(|c| c.request.name = "a\"\nrole = \"witness".to_owned()).is_refused("check --name");
    changed(|c| {
        c.machine
            .paths
            .values_mut()
            .for_each(|p| *p = "/home/a/f".into())
    })
    .is_refused("hides /home/a/f");
}

#[test]
fn the_service_gets_access_through_a_group_but_never_through_root() {
    let mut case = Case::new(create("10.0.0.100/24"));
    case.own("/opt", "root", 0, 0o755);
    case.own("/opt/paragon", "paragon", 990, 0o750);
    assert!(case.commands().is_empty());
    case.own(MODULES, "paragon", 990, 0o755);
    case.own(IMS, "root", 0, 0o700);
    assert_eq!(
        case.commands(),
        [
            format!("chmod g+w -- {MODULES}"),
            format!("chmod g-w -- {MODULES}"),
            format!("chgrp ha-agent -- {IMS}"),
            format!("chgrp 0 -- {IMS}"),
            format!("chmod g+rwx -- {IMS}"),
            format!("chmod g-rwx -- {IMS}"),
        ]
    );
}

#[test]
fn windows_opens_the_port_before_preflight_and_needs_no_grants() {
    let mut case = Case::new(create("10.0.0.100/24"));
    case.layout.platform = Platform::Windows {
        system_dir: r"C:\Windows\System32".to_owned(),
    };
    assert_eq!(
        case.verbs(),
        "allow allow check configure write create start wait"
    );
    let netsh = r"C:\Windows\System32\netsh.exe advfirewall firewall";
    assert_eq!(
        case.commands(),
        [
            format!(
                "{netsh} add rule name=ha-agent-cluster-7400 dir=in action=allow protocol=TCP localport=7400"
            ),
            format!("{netsh} delete rule name=ha-agent-cluster-7400"),
        ]
    );
    assert!(case.plan().unwrap().notes[0].contains("needs Npcap"));
    case.request.mode.vip = Some(VipMode::None);
    assert!(
        case.plan()
            .unwrap()
            .notes
            .iter()
            .all(|n| !n.contains("Npcap"))
    );
    case.machine.needs_firewall_rule = false;
    assert!(case.commands().is_empty());
}

#[test]
fn windows_opens_local_ports_only_on_the_virtual_ip() {
    let mut case = Case::new(create("10.0.0.100/24"));
    case.layout.platform = Platform::Windows {
        system_dir: String::new(),
    };
    let ports = PortRange {
        last: 138,
        ..PortRange::one(ha_core::model::Protocol::Udp, 137)
    };
    case.machine.closed_local_ports = Some(vec![([10, 0, 0, 100].into(), ports)]);
    let Action::RunEach(rules) = case.plan().unwrap().steps.remove(1).action else {
        panic!("the ports must be open before preflight");
    };
    let rule = "rule name=ha-agent-vip-10.0.0.100-udp-137-138";
    let filter = "dir=in action=allow protocol=udp localip=10.0.0.100 localport=137-138";
    assert_eq!(rules[0].0[3..].join(" "), format!("add {rule} {filter}"));
    assert_eq!(rules[0].1[3..].join(" "), format!("delete {rule}"));
    let (token, address) = (Token::generate(Digest([7; 32])).unwrap(), "a:1".to_owned());
    case.request.membership = Membership::Join {
        address,
        token: Some(token),
    };
    assert!(case.verbs().ends_with("join start wait allow"));
}

#[test]
fn rsc_is_disabled_before_the_node_starts_or_on_a_running_node() {
    let mut case = Case::new(create("10.0.0.100/24"));
    case.layout.platform = Platform::Windows {
        system_dir: r"C:\Windows\System32".to_owned(),
    };
    case.machine.rsc_adapters = vec![rsc::Adapter {
        name: "LAN".to_owned(),
        remedy: "Disable-NetAdapterRsc LAN".to_owned(),
    }];
    assert!(case.verbs().ends_with("write disable create start wait"));
    case.finish();
    assert_eq!(case.verbs(), "disable wait");
    let Action::DisableRsc(command) = case.plan().unwrap().steps.remove(0).action else {
        panic!("the step must wait for the adapter");
    };
    assert!(command[4].ends_with("'Stop'; Disable-NetAdapterRsc LAN"));
}

#[test]
fn every_profile_works_with_all_its_labels() {
    for profile in ha_config_profiles::all() {
        let examples = |settings: Vec<ha_config_profiles::Setting>| {
            pairs(
                &settings
                    .iter()
                    .map(|s| (s.name, s.example))
                    .collect::<Vec<_>>(),
            )
        };
        let text = profile.write_by_label(&examples(profile.settings_by_label()));
        let cluster = parse_cluster(profile.name, &text.unwrap()).unwrap().config;
        let mut case = Case::new(create("10.0.0.100/24"));
        case.request.labels = words(&profile.labels());
        case.request.template = NodeTemplate::new(&case.request.labels, &Platform::Linux);
        case.request.settings = examples(case.request.template.settings());
        let config = node::describe(&case.request, &case.layout).unwrap().config;
        for server in cluster.backends.iter().flat_map(|b| &b.servers) {
            assert_eq!(server.label.as_deref(), Some(profile.default_labels()[0]));
        }
        for hook in &cluster.hooks {
            assert!(config.files.iter().any(|f| f.name == hook.file));
            assert!(
                config
                    .actions
                    .iter()
                    .any(|a| Some(&a.name) == hook.then.as_ref())
            );
        }
    }
}

#[test]
fn an_added_vip_key_contradicts_only_an_explicit_mode() {
    use crate::setup::node::{describe, differences};
    let mut case = Case::new(create("10.0.0.100/24"));
    let planned = describe(&case.request, &case.layout).unwrap();
    let edited = format!("vip = \"none\"\n{}", planned.text);
    assert_eq!(differences(&edited, &planned), [""; 0]);
    case.request.mode.vip = Some(VipMode::Kernel);
    let planned = describe(&case.request, &case.layout).unwrap();
    assert_eq!(
        differences(&edited, &planned),
        ["`vip` is none, not kernel"]
    );
}

#[test]
fn the_plan_names_each_service_that_a_hook_restarts() {
    let notes = Case::new(create("10.0.0.100/24"))
        .plan()
        .unwrap()
        .notes
        .join("\n");
    for expected in [
        "spoc.conf and RESTART the service spoc ",
        "properties and RESTART the service ims ",
    ] {
        assert!(notes.contains(expected), "{notes}");
    }
}

#[test]
fn the_plan_names_the_profile_that_a_files_hooks_need() {
    let mut case = Case::new(create("10.0.0.100/24"));
    let notes = |case: &Case| case.plan().unwrap().notes.join("\n");
    assert!(!notes(&case).contains("will lack"));
    case.request.template = NodeTemplate::new(&[], &Platform::Linux);
    case.request.settings.clear();
    for expected in ["the [[file]] spoc", "--profile dispatcher-suite"] {
        assert!(notes(&case).contains(expected), "{}", notes(&case));
    }
}

#[test]
fn the_plan_lists_the_effects_of_a_replacement() {
    let (token, address) = (Token::generate(Digest([7; 32])).unwrap(), "a:1".to_owned());
    let mut case = Case::new(Membership::Join {
        address,
        token: Some(token),
    });
    let servers = pairs(&[("a/1", "dispatcher"), ("b/1", ""), ("c/1", "management")]);
    case.request.preview = Some(Ok(JoinPreview {
        predecessor: Some(Predecessor {
            labels: words(&["dispatcher", "management"]),
            facts: pairs(&[("rack", "r1")]).into_iter().collect(),
            servers: servers.into_iter().collect(),
            ..Predecessor::default()
        }),
        hooks: vec![JoinHook {
            of: "management".to_owned(),
            then: "restart-spoc".to_owned(),
            nodes: words(&["node-2"]),
            ..JoinHook::default()
        }],
        ..JoinPreview::default()
    }));
    let plan = format!("{:?}", case.plan().unwrap());
    for expected in [
        "replace the lost member node-1",
        "keep its servers a/1, b/1\"",
        "LOSES the labels management and the servers c/1",
        "keeps the fact rack = r1",
        "RESTART the service spoc on node-2",
    ] {
        assert!(plan.contains(expected), "{expected}: {plan}");
    }
}

#[test]
fn windows_allows_ping_from_the_subnets_of_the_nodes() {
    let rules = |step: Step| {
        let Action::RunEach(rules) = step.action else {
            panic!("{}", step.text);
        };
        for (add, undo) in &rules {
            assert_eq!(undo[3..], ["delete", "rule", add[5].as_str()]);
        }
        Vec::from_iter(rules.iter().map(|(add, _)| add[8..].join(" ")))
    };
    let mut case = Case::new(create("10.0.0.100/24"));
    case.layout.platform = Platform::Windows {
        system_dir: String::new(),
    };
    assert_eq!(
        rules(case.plan().unwrap().steps.remove(1)),
        [
            "protocol=icmpv4:8,any remoteip=localsubnet",
            "protocol=icmpv6:128,any remoteip=localsubnet"
        ]
    );
    case.request.mode.vip = Some(VipMode::None);
    assert!(case.verbs().ends_with("wait allow"));
    case.machine.needs_firewall_rule = false;
    assert!(!case.verbs().contains("allow"));

    let text = "[[virtual_ip]]\nname = 'v'\naddress = '10.0.0.100/24'\nlocal_ports = [515]";
    let vips = parse_cluster("c", text).unwrap().config.virtual_ips;
    let routed = |own: [u8; 4]| firewall::routed_ping_step("", own.into(), &vips);
    assert!(routed([10, 0, 0, 1]).is_none());
    assert_eq!(
        rules(routed([10, 0, 1, 1]).unwrap()),
        ["protocol=icmpv4:8,any remoteip=10.0.0.0/24"]
    );
}
