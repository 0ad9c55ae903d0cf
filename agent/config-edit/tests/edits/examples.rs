//! The exact text that each kind of edit writes, and the field that each error names.

use super::*;
use ha_config_edit::{ChannelKind, Input, Place};
use ha_core::model::{ForwardFor, Mode};

const SITE: &str = r#"# The site.
[[frontend]]
name = "lpd"
virtual_ip = "v"
listeners = [
  515, # LPD
  "9100-9103" # raw
]
backend = "b"

# Servers

# The only backend.
[[backend]]
name = "b"
check = { tcp = 515, close = "fin", probe_interval = "3s" } # vendor
default_server.backup = true
[[backend.server]]
name = "old"
address = "10.0.0.9"
backup_server = "10.0.0.8:515"
[[backend.pin]]
clients = "10.1.0.0/16"
server = "old"
[[backend.server]]
name = "s"
label = "app"
maxconn = 5

[[virtual_ip]]
name = "v"
address = "10.0.0.100/24"

[[notify]]
name = "chat"
webhook = "https://chat.example.org/S3CRET"
"#;

#[track_caller]
fn assert_replaces(job: Job, values: &[(&str, &str)], old: &str, new: &str) {
    assert!(SITE.contains(old));
    let expected = SITE.replacen(old, new, 1);
    let savers: [fn(&str) -> String; 3] = [
        str::to_owned,
        |text| text.replace('\n', "\r\n"),
        |text| text.replacen('\n', "\r\n", 1),
    ];
    for saved in savers {
        assert_eq!(
            edit(&saved(SITE), &job, values).unwrap().text,
            saved(&expected)
        );
    }
}

#[test]
fn ports_keep_their_comments() {
    let (add, remove) = (Job::AddPorts("lpd".into()), Job::RemovePorts("lpd".into()));
    assert_replaces(
        add,
        &[("ports", "515; UDP/161 – 162")],
        " # raw",
        ", # raw\n  \"udp/161-162\"",
    );
    assert_replaces(remove.clone(), &[("ports", "515")], "  515, # LPD\n", "");
    assert_replaces(
        remove,
        &[("ports", "9101")],
        "\"9100-9103\" # raw",
        "9100, # raw\n  \"9102-9103\"",
    );
}

#[test]
fn a_check_keeps_its_spelling_and_its_options() {
    let old = r#"tcp = 515, close = "fin", probe_interval = "3s""#;
    assert_replaces(
        check("b"),
        &[("interval", "9s"), ("fall", "2")],
        "\"3s\"",
        "\"9s\", fall = 2",
    );
    let both = r#"all = [{ tcp = 515, close = "fin" }, { tcp = 80, close = "fin" }], probe_interval = "3s""#;
    assert_replaces(check("b"), &[("ports", "515 80")], old, both);
    let http = [("kind", "http"), ("path", "/ok")];
    assert_replaces(
        check("b"),
        &http,
        old,
        r#"http = 515, probe_interval = "3s", path = "/ok""#,
    );
    assert!(edit(SITE, &check("b"), &http).unwrap().notes_with(&[])[0].contains("`close`"));
}

#[test]
fn one_server_of_a_label_is_changed_or_removed_alone() {
    let own = |n| {
        format!("\n[[backend.server]]\nname = \"s-node-{n}\"\nmaxconn = 5\nnode = \"node-{n}\"\n")
    };
    let label = "[[backend.server]]\nname = \"s\"\nlabel = \"app\"\nmaxconn = 5\n";
    let changed = format!("{label}{}backup = false\n", own(2));
    assert_replaces(
        change_server("b", "s-node-2"),
        &[("backup", "")],
        label,
        &changed,
    );
    assert_replaces(change_server("b", "s-node-2"), &[("backup", "1")], "", "");
    assert_replaces(
        remove_server("b", "s-node-2"),
        &[],
        label,
        &(own(1) + &own(3)),
    );
    let gone = edit(
        &SITE.replace(label, &changed),
        &remove_server("b", "s-node-2"),
        &[],
    );
    assert_eq!(gone.unwrap().text, SITE.replace(label, &(own(1) + &own(3))));
    assert_replaces(
        remove_server("b", "old.backup"),
        &[],
        "backup_server = \"10.0.0.8:515\"\n",
        "",
    );
}

#[test]
fn a_removed_table_takes_only_its_own_comments() {
    let tables = &SITE[SITE.find("[[frontend").unwrap()..SITE.find("[[virtual_ip").unwrap()];
    assert_replaces(
        Job::RemoveService("lpd".into()),
        &[],
        tables,
        "\n# Servers\n\n",
    );
}

#[test]
fn every_profile_is_a_template() {
    for profile in ha_config_profiles::all() {
        let job = add_service(profile.name);
        let form = job.form(SITE, &members(SITE)).unwrap();
        let mut values = vec![("name", "new"), ("servers", "node-1, fd00::1 label:x")];
        for setting in profile.settings() {
            if form
                .fields
                .iter()
                .any(|f| f.name == setting.name && f.value.is_empty())
            {
                values.push((setting.name, "17000"));
            }
        }
        let new = config(&edit(SITE, &job, &values).expect(profile.name).text);
        assert_eq!(new.backends[0], config(SITE).backends[0]);
        assert!(new.backends.len() > 1);
        for backend in &new.backends[1..] {
            assert!(backend.check.is_some() && backend.servers.len() == 3);
            assert!(backend.persistence.is_some());
        }
        // The parser's default keeps a client's own header, so an HTTP template must write the key.
        for frontend in &new.frontends {
            let trusts_clients = matches!(&frontend.mode, Mode::Http(http) if http.forwardfor != ForwardFor::Replace);
            assert!(!trusts_clients, "{}", profile.name);
        }
    }
}

const MAIL: [(&str, &str); 3] = [
    ("to", "\"Doe, J\" <j@example.org>; k@example.org"),
    ("from", "ha@example.org"),
    ("mailer", "mail:587"),
];

#[test]
fn credentials_stay_out_of_the_file_and_the_difference() {
    let login = [&MAIL[..], &[("user", "ha"), ("password", " S3CRET ")]].concat();
    for (job, values, stored) in [
        (Job::AddChannel(ChannelKind::Email), &login[..], " S3CRET "),
        (
            Job::AddChannel(ChannelKind::PagerDuty),
            &[("key", "S3CRET")],
            "S3CRET",
        ),
        (
            Job::AddChannel(ChannelKind::Webhook),
            &[("url", "https://h?S3CRET")],
            "?S3CRET",
        ),
        (
            Job::ChangeChannel("chat".into()),
            &[("url", "https://h/a?b=S3CRET")],
            "a?b=S3CRET",
        ),
    ] {
        let edited = edit(SITE, &job, values).unwrap();
        let shown = format!(
            "{:?}{:?}{}",
            edited.lines,
            edited.summary,
            edited.text.replace("org/S3CRET", "")
        );
        assert!(!shown.contains("S3CRET"), "{shown}");
        let secret = edited.secrets.into_iter().next().unwrap();
        assert_eq!(secret.value, stored);
        assert_eq!(
            config(&edited.text).notifies.pop().unwrap().secret,
            Some(secret.name)
        );
    }
    let signed = format!("{SITE}secret = 'key'");
    assert!(
        edit(
            &signed,
            &Job::ChangeChannel("chat".into()),
            &[("url", "https://h/a")]
        )
        .is_err()
    );
}

#[test]
fn an_error_names_its_field() {
    use Place::{Field, Form, Target};
    let mail = |more| [&MAIL[..], &[more]].concat();
    let email = || Job::AddChannel(ChannelKind::Email);
    for (job, values, place) in [
        (
            add_service("custom"),
            vec![("name", "x"), ("ports", "9101")],
            Field("ports"),
        ),
        (
            add_service("custom"),
            vec![("name", "b"), ("ports", "1")],
            Field("name"),
        ),
        (
            add_service("phoenix"),
            vec![("servers", "node-9")],
            Field("servers"),
        ),
        (add_service("phoenix"), vec![("ports", "1")], Form),
        (add_server("b"), vec![("name", "x")], Field("node")),
        (
            add_server("b"),
            vec![("name", "s-node-1"), ("node", "node-2")],
            Field("name"),
        ),
        (
            change_server("b", "old"),
            vec![("host", "10.0.0.1:80")],
            Field("host"),
        ),
        (remove_server("b", "old"), vec![], Form),
        (remove_server("b", "s-node-9"), vec![], Target),
        (check("b"), vec![("interval", "5")], Field("interval")),
        (check("b"), vec![("path", "/")], Field("path")),
        (
            check("b"),
            vec![("kind", "service"), ("service", "Spooler")],
            Field("kind"),
        ),
        (email(), mail(("mailer", "mail:x")), Field("mailer")),
        (email(), mail(("user", "ha")), Field("password")),
        (email(), mail(("name", "chat")), Field("name")),
    ] {
        let errors = edit(SITE, &job, &values).err().unwrap_or_default();
        assert_eq!(
            Vec::from_iter(errors.iter().map(|e| e.place)),
            [place],
            "{values:?}: {errors:?}"
        );
    }
}

#[test]
fn hostile_text_is_refused_beside_its_field() {
    let long = "9".repeat(5000);
    for (job, valid) in [
        (add_service("custom"), &[("name", "x"), ("ports", "1")][..]),
        (add_service("papercut"), &[("health_key", "key-1")]),
        (Job::ChangeService("lpd".into()), &[]),
        (change_server("b", "old"), &[]),
        (check("b"), &[]),
        (Job::ChangeChannel("chat".into()), &[]),
    ] {
        let fields = job.form(SITE, &members(SITE)).unwrap().fields;
        for field in fields.iter().filter(|f| f.input != Input::Flag) {
            for text in ["\"\n[[hook]]", "'\"]}#é", "\u{202e}", ",", &long] {
                // A display name can have any visible characters.
                if matches!(
                    (field.name, text),
                    ("name" | "display_name", "'\"]}#é") | ("display_name", ",")
                ) {
                    continue;
                }
                let errors = edit(SITE, &job, &[valid, &[(field.name, text)]].concat()).err();
                let place = errors.as_ref().map(|errors| errors[0].place);
                assert_eq!(place, Some(Place::Field(field.name)), "{text}: {errors:?}");
            }
        }
    }
}

fn with_service(profile: &str, values: &[(&str, &str)]) -> String {
    edit(SITE, &add_service(profile), values).unwrap().text
}

#[test]
fn the_key_in_a_combined_check_is_changed_but_not_shown() {
    let part = "{ http = 80, path = \"/a?k=S3CRET\", status = [200] }";
    let old = with_service("windows-print", &[("rpc_port", "50000")]);
    let old = old.replace("{ tcp = 445 }", part);
    let new = edit(&old, &check("windows-print"), &[("path", "/a?k=S3CRET2")]).unwrap();
    assert!(
        new.text
            .contains("path = \"/a?k=S3CRET2\", status = [200] }")
    );
    let shown = format!("{:?}{:?}", new.lines, new.summary);
    assert!(!shown.contains("S3CRET") && shown.contains("/a?[hidden]") && shown.contains("# "));
}

#[test]
fn templates_keep_their_label_and_share_a_stick_table() {
    assert!(with_service("paragon-management", &[]).contains("label = \"management\""));
    let (old, job) = (
        with_service("paragon", &[]),
        Job::ChangeService("paragon".into()),
    );
    let off = edit(&old, &job, &[("sticky", "")]).unwrap();
    assert!(off.notes_with(&[])[0].contains("stick table devices"));
    let old = edit(
        &off.text,
        &job,
        &[("sticky", "30m"), ("stick_table", "devices")],
    )
    .unwrap()
    .text;
    for (servers, table) in [("node-1 node-2 node-3", "devices"), ("node-1", "phoenix")] {
        let new = edit(&old, &add_service("phoenix"), &[("servers", servers)]).unwrap();
        assert_eq!(
            config(&new.text).backends[2]
                .persistence
                .as_ref()
                .unwrap()
                .table,
            table
        );
    }
}

#[test]
fn a_server_begins_with_the_check_that_the_others_have() {
    let own = Job::ChangeCheck {
        backend: "b".into(),
        server: Some("s".into()),
    };
    let copy = "maxconn = 5\ncheck = { tcp = 515, close = \"fin\", probe_interval = \"1s\" }";
    assert_replaces(own.clone(), &[("interval", "1s")], "maxconn = 5", copy);
    assert_replaces(own, &[], "", "");
    for (second, is_copied) in [(80, true), (81, false)] {
        let old = format!(
            "[[backend]]\nname = 'b'\nserver = [{{ name = 'a', node = 'a', check.tcp = 80 }}, {{ name = 'b', node = 'b', check.tcp = {second} }}]"
        );
        let new = edit(&old, &add_server("b"), &[("name", "c"), ("node", "node-1")]).unwrap();
        assert_eq!(
            config(&new.text).backends[0].servers[2].check.is_some(),
            is_copied
        );
        assert_eq!(new.notes_with(&[]).is_empty(), is_copied);
    }
}

#[test]
fn a_check_of_another_host_is_not_copied() {
    for check in [
        "tcp = 80, addr = '10.0.0.41'",
        "all = [{ tcp = 81 }, { tcp = 80, addr = '10.0.0.41' }]",
    ] {
        let old = format!(
            "[[backend]]\nname = 'b'\nserver = [{{ name = 'a', node = 'a', check = {{ {check} }} }}]"
        );
        let new = edit(&old, &add_server("b"), &[("name", "c"), ("node", "node-1")]).unwrap();
        assert_eq!(config(&new.text).backends[0].servers[1].check, None);
    }
}

#[test]
fn an_empty_user_removes_the_login_of_the_sender() {
    let login = [&MAIL[..], &[("password", "x")]].concat();
    let old = edit(SITE, &Job::AddChannel(ChannelKind::Email), &login).unwrap();
    let new = edit(
        &old.text,
        &Job::ChangeChannel("email".into()),
        &[("user", "")],
    )
    .unwrap();
    assert_eq!(config(&new.text).notifies[1].secret, None);
}

#[test]
fn a_second_server_at_the_same_place_gets_a_note() {
    for (place, port, existing) in [
        (("node", "node-1"), "", Some("s-node-1")),
        (("host", "10.0.0.9"), "", Some("old")),
        (("label", "app"), "", Some("s")),
        (("node", "node-1"), "515", None),
        (("host", "10.0.0.7"), "", None),
    ] {
        let values = [("name", "new"), place, ("port", port)];
        let notes = edit(SITE, &add_server("b"), &values)
            .unwrap()
            .notes_with(&[]);
        assert_eq!(notes.len(), usize::from(existing.is_some()), "{place:?}");
        if let Some(name) = existing {
            assert!(notes[0].contains(&format!("b/{name} ")), "{notes:?}");
        }
    }
}

#[test]
fn a_check_that_stays_on_the_former_port_gets_a_note() {
    for (common, checked, port, has_note) in [
        ("port = 7", 7, "9107", true),
        ("port = 7", 7, "", true),
        ("port = 7", 7, "7", false),
        ("port = 7", 8080, "9107", false),
        ("port = 7", 9107, "9107", false),
        ("", 515, "9107", true),
        ("", 515, "515", false),
    ] {
        let old = SITE
            .replace("tcp = 515", &format!("tcp = {checked}"))
            .replace("backup_server = \"10.0.0.8:515\"", common)
            .replace("maxconn = 5", common);
        let values = [("port", port), ("name", "new"), ("host", "10.0.0.7")];
        for (job, values) in [
            (add_server("b"), &values[..]),
            (change_server("b", "old"), &values[..1]),
            (change_server("b", "s-node-2"), &values[..1]),
        ] {
            let notes = edit(&old, &job, values).unwrap().notes_with(&[]).concat();
            let found = notes.contains(&format!("still uses port {checked},"));
            assert_eq!(found, has_note, "{job:?} {common} {checked} {port}");
        }
    }
}

#[test]
fn the_summary_states_what_the_user_asked_for() {
    let service = || Job::ChangeService("lpd".into());
    for (job, values, line) in [
        (
            service(),
            vec![("ports", "515 9100-9103 80 81")],
            "+ ports 80 and 81 to lpd",
        ),
        (
            service(),
            vec![("ports", "9100-9103")],
            "- port 515 from lpd",
        ),
        (
            service(),
            vec![("display_name", "Line printing")],
            "~ “Name” from lpd to Line printing",
        ),
        (
            remove_server("b", "s-node-2"),
            vec![],
            "- server b/s-node-2",
        ),
        (
            change_server("b", "s-node-2"),
            vec![("weight", "4")],
            "~ “Weight” to 4",
        ),
    ] {
        assert_eq!(edit(SITE, &job, &values).unwrap().summary, [line]);
    }
}

#[test]
fn a_typed_name_gives_the_identifier_and_the_display_name() {
    for (profile, typed, identifier, shown) in [
        ("phoenix", "phoenix", "phoenix", "Phoenix"),
        ("phoenix", "East", "East", "East"),
        ("phoenix", "Scans \"A\" #1", "scans-a-1", "Scans \"A\" #1"),
        ("phoenix", "印刷", "service-1", "印刷"),
        (
            "dispatcher-suite",
            "Site 2",
            "site-2-auth",
            "Site 2: Paragon sign-in",
        ),
    ] {
        let new = config(&with_service(profile, &[("name", typed)]));
        assert_eq!(new.frontends[1].name, identifier);
        assert_eq!(new.display_names.service_name(identifier), shown);
    }
}

#[test]
fn an_edit_of_an_old_file_leaves_only_current_names() {
    let old = "[cluster]\r\npromise = '5s' # backups\r\njournal.keep = '7d'\r\n";
    let job = Job::ChangeSetting(ha_config_edit::Setting::Timing);
    assert_eq!(edit(old, &job, &[]).unwrap().text, old);
    assert_eq!(
        edit(old, &job, &[("failover_timeout", "6s")]).unwrap().text,
        "[cluster]\r\nfailover_timeout = \"6s\" # backups\r\nhistory.retention = '7d'\r\n"
    );
}

#[test]
fn a_mail_server_gets_the_usual_port() {
    for (typed, password, stored) in [
        ("10.0.0.25", "", "10.0.0.25:25"),
        ("mail", "x", "mail:587"),
        ("mail:465", "x", "mail:465"),
        ("fd00::5", "", "[fd00::5]:25"),
        ("[fd00::5]", "", "[fd00::5]:25"),
    ] {
        let values = [MAIL[0], MAIL[1], ("mailer", typed), ("password", password)];
        let new = edit(SITE, &Job::AddChannel(ChannelKind::Email), &values).unwrap();
        assert!(
            new.text.contains(&format!("mailer = {stored:?}")),
            "{typed}"
        );
    }
}

#[test]
fn new_email_and_teams_channels_are_tested() {
    let url = ("url", "https://h/a");
    let teams = [url, ("format", "teams"), ("test_interval", "off")];
    for (kind, values, days) in [
        (ChannelKind::Email, &MAIL[..], Some(1)),
        (ChannelKind::Webhook, &teams[..1], None),
        (ChannelKind::Webhook, &teams[..2], Some(7)),
        (ChannelKind::Webhook, &teams[..], None),
        (ChannelKind::PagerDuty, &[("key", "k")], None),
    ] {
        let values = values.iter().map(|(k, v)| (k.to_string(), v.to_string()));
        let cluster = crate::members(SITE);
        let new = Job::AddChannel(kind).edit(SITE, &cluster, &values.collect(), 7);
        let channel = config(&new.unwrap().text).notifies.pop().unwrap();
        let interval = channel.options.test_interval;
        assert_eq!(interval.map(|d| d.as_secs() / 86_400), days, "{kind:?}");
    }
}

#[test]
fn an_edit_keeps_oauth_the_region_and_the_proxy_login() {
    let proxy = [
        ("name", "new"),
        ("proxy", "p:3128"),
        ("proxy_user", "ha"),
        ("proxy_password", "Xq7zzK"),
    ];
    let microsoft = [
        MAIL[0],
        MAIL[1],
        ("tenant", "t-1"),
        ("client_id", "app"),
        ("password", "x"),
    ];
    let last = |edited: &Edited| config(&edited.text).notifies.pop().unwrap();
    for (kind, values, url) in [
        (
            ChannelKind::Microsoft365,
            &microsoft[..],
            "https://login.microsoftonline.com/t-1/oauth2/v2.0/token",
        ),
        (
            ChannelKind::PagerDuty,
            &[("key", "x"), ("region", "eu")],
            "https://events.eu.pagerduty.com/v2/enqueue",
        ),
    ] {
        let added = edit(SITE, &Job::AddChannel(kind), &[values, &proxy[..]].concat()).unwrap();
        assert!(added.text.contains(url) && !added.text.contains("Xq7zzK"));
        let old = last(&added);
        let stored = |name: &String| {
            added
                .secrets
                .iter()
                .find(|s| s.name == *name)
                .unwrap()
                .value
                .clone()
        };
        assert_eq!(Vec::from_iter(old.secrets().map(stored)), ["x", "Xq7zzK"]);

        let job = Job::ChangeChannel("new".into());
        let mut new = last(&edit(&added.text, &job, &[("severity", "crit")]).unwrap());
        new.wants = old.wants.clone();
        assert_eq!(new, old);
        let direct = last(&edit(&added.text, &job, &[("proxy", "")]).unwrap());
        assert_eq!(
            (direct.secret, direct.options.proxy_secret),
            (old.secret, None)
        );
    }
}

#[test]
fn the_form_of_a_new_service_names_the_hooks_that_the_cluster_lacks() {
    let notes = |profile: &str, text: &str| {
        let job = Job::AddService {
            profile: profile.into(),
        };
        job.form(text, &Default::default()).unwrap().notes.concat()
    };
    for profile in ["dispatcher-suite", "paragon-management"] {
        assert!(notes(profile, SITE).contains("spoc-knows-management"));
    }
    assert_eq!(notes("phoenix", SITE), "");
    let suite = ha_config_profiles::find("dispatcher-suite").unwrap();
    let address = ("virtual_ip".to_owned(), "10.0.0.100/24".to_owned());
    let after_setup = suite.write_by_label(&[address]).unwrap();
    assert_eq!(notes("paragon-management", &after_setup), "");
}

#[test]
fn a_warm_up_replaces_the_default_and_needs_a_unit() {
    let text = "[[backend]]\nname = 'b'\ndefault_server = { warmup = '2m' }\n[[backend.server]]\nname = 's'\nnode = 'node-1'\nwarmup = '1s'\n";
    let job = change_server("b", "s");
    for (input, seconds) in [("90s", 90), ("0", 0), ("", 120)] {
        let edited = edit(text, &job, &[("warmup", input)]).unwrap();
        let warmup = config(&edited.text).backends[0].servers[0].warmup;
        assert_eq!(warmup.as_secs(), seconds);
    }
    assert!(edit(text, &job, &[("warmup", "90")]).is_err());
}
