//! The Windows checks against invented machines.

use super::*;
use crate::preflight::Verdict;
use ha_config::{AgentConfig, parse_cluster};

const ALLOW: &str = "v2.26|Action=Allow|Active=TRUE|Dir=In|Protocol=6|LPort=7400|Name=ha-agent|";

/// A Server 2016 with nothing to complain about.
fn machine() -> WindowsFacts {
    let profile = |name| FirewallProfile {
        name,
        enabled: true,
        allows_by_default: false,
        blocks_all: false,
        uses_local_rules: true,
    };
    WindowsFacts {
        release: "10.0.14393".to_owned(),
        is_server: true,
        is_elevated: true,
        data_needs_elevation: true,
        domain: Ok(None),
        time_service_disabled: false,
        synchronised: Ok(true),
        firewall: FirewallSettings {
            service_disabled: false,
            profiles: ["Domain", "Private", "Public"].map(profile).to_vec(),
            local_rules: vec![ALLOW.to_owned()],
            policy_rules: Vec::new(),
            program: r"C:\Program Files\ha-agent\ha-agent.exe".to_owned(),
        },
        shares_printers: false,
        names: NameChecking::default(),
    }
}

fn judged(facts: &WindowsFacts, stage: PreflightStage, listeners: Option<&str>) -> Vec<Finding> {
    let agent = "name = \"n\"\ndata_dir = \"/data\"\nlisten = \"10.0.0.1:7400\"\n";
    let cluster = listeners.map(|listeners| {
        let text = format!(
            "[[virtual_ip]]\nname = \"v\"\naddress = \"10.0.0.100/24\"\n[[frontend]]\nname = \"f\"\nvirtual_ip = \"v\"\nlisteners = {listeners}\nbackend = \"b\"\n[[backend]]\nname = \"b\"\ncheck = {{ tcp = 445 }}\n[[backend.server]]\nname = \"s\"\naddress = \"10.0.0.11\"\n"
        );
        parse_cluster("cluster.toml", &text).unwrap().config
    });
    let context = PreflightContext {
        config: &AgentConfig::parse("agent.toml", agent).unwrap(),
        cluster: cluster.as_ref(),
        failover_timeout: None,
        member: None,
        authority: None,
        stage,
    };
    let mut findings = judge(facts, &context);
    findings.retain(|f| f.verdict >= Verdict::Warning);
    findings
}

/// The only complaint about a joining machine after `change`, as it is printed.
fn complaint(change: impl FnOnce(&mut WindowsFacts)) -> String {
    let mut facts = machine();
    change(&mut facts);
    let findings = judged(&facts, PreflightStage::Joining, None);
    assert!(findings.len() <= 1, "{findings:?}");
    findings.iter().map(ToString::to_string).collect()
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{text:?}");
}

#[test]
fn a_prepared_machine_gets_no_warning() {
    assert_eq!(complaint(|_| {}), "");
    let findings = judged(&machine(), PreflightStage::Creating, Some("[515]"));
    assert_eq!(findings, []);
}

#[test]
fn version_edition_elevation_and_time_are_judged() {
    assert_has(
        &complaint(|f| f.release = "6.3.9600".into()),
        &["WARN", "Server 2016"],
    );
    assert_has(
        &complaint(|f| f.is_server = false),
        &["WARN", "client edition"],
    );
    assert_has(
        &complaint(|f| f.is_elevated = false),
        &["FAIL", "Run as administrator"],
    );
    assert_eq!(
        complaint(|f| (f.is_elevated, f.data_needs_elevation) = (false, false)),
        ""
    );
    assert_has(
        &complaint(|f| f.synchronised = Ok(false)),
        &["WARN", "w32tm /resync"],
    );
    let disabled =
        complaint(|f| (f.time_service_disabled, f.synchronised) = (true, Err("?".into())));
    assert_has(&disabled, &["WARN", "Set-Service W32Time"]);
}

#[test]
fn only_a_matching_rule_opens_the_port() {
    for (from, to, opens) in [
        ("LPort=7400", "LPort=80|LPort2_10=7000-7400", true),
        (
            "Protocol=6|LPort=7400",
            r"App=c:\program files\ha-agent\HA-AGENT.exe",
            true,
        ),
        (
            "LPort=7400",
            "Svc=ha-agent|Profile=Domain|RA4=LocalSubnet",
            true,
        ),
        ("LPort=7400", "LPort=74000|LPort=740|LPort=RPC", false),
        ("Active=TRUE", "Active=FALSE", false),
        ("Dir=In", "Dir=Out", false),
        ("Protocol=6", "Protocol=17", false),
        ("LPort=7400", "App=System", false),
        ("LPort=7400", "Svc=Spooler", false),
        ("Protocol=6|LPort=7400", "AppPkgId=S-1-15-2-1", false),
    ] {
        let text = complaint(|f| f.firewall.local_rules = vec![ALLOW.replace(from, to)]);
        assert_eq!(text.is_empty(), opens, "{to}: {text}");
        assert!(opens || text.contains("New-NetFirewallRule") && text.contains("-LocalPort 7400"));
    }
}

#[test]
fn block_rules_and_group_policy_override_a_local_rule() {
    let block = "v2.26|Action=Block|Active=TRUE|Dir=In|Name=Lockdown|";
    assert_has(
        &complaint(|f| f.firewall.policy_rules.push(block.into())),
        &["\"Lockdown\""],
    );
    let one_host = format!("{block}RA4=192.0.2.1|");
    assert_eq!(complaint(|f| f.firewall.policy_rules.push(one_host)), "");
    let all = |change: fn(&mut FirewallProfile)| {
        complaint(|f| f.firewall.profiles.iter_mut().for_each(change))
    };
    assert_has(&all(|p| p.uses_local_rules = false), &["Group Policy"]);
    assert_has(
        &all(|p| p.blocks_all = true),
        &["Block all incoming connections"],
    );
    assert_eq!(all(|p| (p.blocks_all, p.enabled) = (true, false)), "");
    assert_eq!(
        all(|p| (p.uses_local_rules, p.allows_by_default) = (false, true)),
        ""
    );
}

#[test]
fn name_checking_matters_only_for_balanced_print_shares() {
    let count = |listeners| judged(&machine(), PreflightStage::Manual, Some(listeners)).len();
    assert_eq!(["[515]", "[445]", "[\"100-200\"]"].map(count), [0, 1, 1]);
    let sharing = |change: fn(&mut NameChecking)| {
        complaint(|f| {
            f.shares_printers = true;
            change(&mut f.names);
        })
    };
    assert_has(
        &sharing(|_| {}),
        &["DisableStrictNameChecking 1", r"Control\Print DnsOnWire 1"],
    );
    assert_has(
        &sharing(|n| n.optional_names.push("PRINT".into())),
        &["not set: DnsOnWire\n"],
    );
    assert_eq!(
        sharing(|n| (n.strict_checking_disabled, n.dns_on_wire) = (true, true)),
        ""
    );
}

const FLOATING: &str =
    "[[virtual_ip]]\nname = 'v'\naddress = '10.0.0.100/24'\nlocal_ports = ['5014-5019']";

#[test]
fn setup_opens_the_local_ports_that_no_rule_decides() {
    let vips = parse_cluster("c", FLOATING).unwrap().config.virtual_ips;
    for (rule, warns, opens) in [
        ("Allow|LPort2_10=5000-5019", false, ""),
        (
            "Allow|LPort2_10=5014-5016|LPort2_10=5018-5019",
            true,
            "5017",
        ),
        ("Allow|LPort2_10=5014-5019|App=a.exe", false, ""),
        ("Allow|App=a.exe", true, "5014-5019"),
        ("Allow|Protocol=17|LPort=5016", true, "5014-5019"),
        ("Allow|LA4=10.0.0.1", true, "5014-5019"),
        ("Allow|LA4=10.0.0.100", false, ""),
        ("Allow|LA4=10.0.0.0/255.255.255.0", false, ""),
        ("Allow|LA4=10.0.0.0/26", true, "5014-5019"),
        ("Allow|Profile=Domain", true, ""),
        ("Allow|RA4=LocalSubnet", true, ""),
        (
            "Allow|LPort2_10=5014-5016|RA4=10.1.0.0/16",
            true,
            "5017-5019",
        ),
        ("Block|LA4=10.0.0.100", true, ""),
        ("Block|LPort=5017", true, "5014-5016 5018-5019"),
    ] {
        let mut settings = machine().firewall;
        settings
            .local_rules
            .push(format!("v2.26|Active=TRUE|Dir=In|Action={rule}|"));
        let verdict = local_ports::check(&settings, &vips).0;
        assert_eq!(verdict == Verdict::Warning, warns, "{rule}");
        let opened = ports_without_rule(&settings, &vips)
            .into_iter()
            .map(|(_, ports)| ports.to_string());
        assert_eq!(Vec::from_iter(opened).join(" "), opens, "{rule}");
    }
}

#[test]
fn only_native_mode_needs_elevation_and_open_local_ports() {
    let agent = "name = 'n'\ndata_dir = '/data'\nlisten = '10.0.0.1:7400'";
    let cluster = parse_cluster("c", FLOATING).unwrap().config;
    let facts = WindowsFacts {
        is_elevated: false,
        data_needs_elevation: false,
        ..machine()
    };
    let complaints = |vip| -> String {
        let context = PreflightContext {
            config: &AgentConfig {
                vip,
                ..AgentConfig::parse("agent.toml", agent).unwrap()
            },
            cluster: Some(&cluster),
            failover_timeout: None,
            member: None,
            authority: None,
            stage: PreflightStage::Creating,
        };
        let findings = judge(&facts, &context).into_iter();
        findings
            .filter(|f| f.verdict >= Verdict::Warning)
            .map(|f| f.to_string())
            .collect()
    };
    assert_eq!(complaints(VipMode::None), "");
    assert_has(
        &complaints(VipMode::Native),
        &[
            "FAIL  privileges",
            "-Protocol TCP -LocalPort 5014-5019",
            "cannot measure the downtime",
        ],
    );
}

#[test]
fn an_icmp_check_needs_a_rule_for_echo_requests() {
    let text = format!(
        "{FLOATING}\n[[backend]]\nname = 'b'\ncheck = {{ icmp = true }}\n[[backend.server]]\nname = 's'\naddress = '10.0.0.1'"
    );
    let cluster = parse_cluster("c", &text).unwrap().config;
    for (own, rule, warns) in [
        ("10.0.0.1", "Protocol=1|ICMP4=8:*|RA4=LocalSubnet", false),
        ("10.0.0.1", "Protocol=1|App=System", false),
        ("10.0.0.1", "Protocol=1|ICMP4=3:4|App=System", true),
        ("10.0.1.1", "App=a.exe", true),
        ("[fd00::1]", "Protocol=1|ICMP4=8:*", true),
        ("[fd00::1]", "Protocol=58|ICMP6=128:*", false),
    ] {
        let agent = format!("name = 'n'\ndata_dir = '/data'\nlisten = '{own}:7400'");
        let context = PreflightContext {
            config: &AgentConfig::parse("agent.toml", &agent).unwrap(),
            cluster: Some(&cluster),
            failover_timeout: None,
            member: None,
            authority: None,
            stage: PreflightStage::Manual,
        };
        let mut settings = machine().firewall;
        settings
            .local_rules
            .push(format!("v2.26|Action=Allow|Active=TRUE|Dir=In|{rule}|"));
        let CheckOutcome(verdict, _, remedy) = ping::check(&settings, &context);
        assert_eq!(verdict == Verdict::Warning, warns, "{own} {rule}");
        assert_eq!(remedy.contains("-IcmpType"), warns, "{remedy}");
        let is_routed = own == "10.0.1.1";
        assert_eq!(remedy.contains(",10.0.0.0/24"), is_routed, "{remedy}");
    }
}

#[test]
fn the_remote_addresses_of_the_rules_limit_a_port() {
    use ha_core::control::source_scope::SourceScope::{Limited, Unknown, Unlimited};
    use ha_core::control::source_scope::{Arrival, SourceFilter as _};
    for (rules, is_in_domain, expected) in [
        ("Allow", None, Unlimited),
        ("Block", None, Unknown),
        ("Allow|RA4=DNS|RA4=10.9.0.1", None, Unknown),
        ("Allow Block|RA4=10.9.0.1", None, Unlimited),
        (
            "Allow|RA4=10.9.0.0/255.255.0.0",
            None,
            Limited(subnets("10.9.0.0/16")),
        ),
        (
            "Allow|RA4=10.9.0.4-10.9.0.7|RA6=fd00::/8",
            None,
            Limited(subnets("10.9.0.4/30")),
        ),
        (
            "Allow|RA4=LocalSubnet Block|RA4=10.0.0.0/25",
            None,
            Limited(subnets("10.0.0.128/25")),
        ),
        (
            "Allow|RA4=LocalSubnet Block|RA4=DHCP",
            None,
            Limited(subnets("10.0.0.0/24")),
        ),
        (
            "Allow|Profile=Domain|RA4=10.9.0.1 Allow|Profile=Public",
            None,
            Unlimited,
        ),
        (
            "Allow|Profile=Domain|RA4=10.9.0.1 Allow|Profile=Public",
            Some(true),
            Limited(subnets("10.9.0.1")),
        ),
        (
            "Allow|Profile=Domain Allow|Profile=Public|RA4=10.9.0.1",
            Some(false),
            Limited(subnets("10.9.0.1")),
        ),
    ] {
        let mut settings = machine().firewall;
        for rule in rules.split(' ') {
            let text = format!("v2.26|Action={rule}|Active=TRUE|Dir=In|Protocol=6|LPort=9100|");
            settings.local_rules.push(text);
        }
        let firewall = WindowsSources::new(settings, is_in_domain, subnets("10.0.0.0/24"));
        let arrival = Arrival {
            interface: "Ethernet",
            address: [10, 0, 0, 1].into(),
            protocol: Protocol::Tcp,
            port: 9100,
            is_tracked: true,
        };
        assert_eq!(firewall.scope(arrival), expected, "{rules}");
    }
}

fn subnets(text: &str) -> Vec<ha_core::base::network::Network> {
    vec![text.parse().unwrap()]
}
