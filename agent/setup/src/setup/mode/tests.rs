//! The mode for each platform, cluster and answer.

use super::*;

const WINDOWS: Server = Server {
    is_windows: true,
    lacks_npcap: true,
    lacks_application: false,
    configured: None,
};

fn new_site() -> Site {
    Site {
        is_from_profile: true,
        ..Site::default()
    }
}

fn flag(mode: &str) -> Options {
    Options {
        vip_mode: Some(mode.to_owned()),
        ..Options::default()
    }
}

fn unasked(options: &Options, site: &Site, server: Server) -> Result<Mode, ModeError> {
    choose(options, site, server, |_| panic!("setup must not ask"))
}

#[test]
fn a_user_without_npcap_chooses_once() {
    let (options, site) = (Options::default(), new_site());
    for (answer, vip) in [
        ("1", VipMode::Native),
        ("2", VipMode::Packet),
        ("3", VipMode::None),
    ] {
        let mode = choose(&options, &site, WINDOWS, |_| site.answer(answer).ok()).unwrap();
        assert_eq!(
            (mode.vip, mode.is_failover_only),
            (Some(vip), answer == "1")
        );
        let again = unasked(
            &options,
            &site,
            Server {
                configured: Some(vip),
                ..WINDOWS
            },
        );
        assert_eq!(again.unwrap().is_failover_only, answer == "1");
    }
    assert!(site.answer("").is_err());
    let with_npcap = unasked(
        &options,
        &site,
        Server {
            lacks_npcap: false,
            ..WINDOWS
        },
    )
    .unwrap();
    assert!(with_npcap.vip.is_none() && with_npcap.notes.is_empty());
}

#[test]
fn an_unattended_run_keeps_the_default_and_lists_the_flags() {
    let options = Options {
        yes: true,
        ..Options::default()
    };
    let mode = unasked(&options, &new_site(), WINDOWS).unwrap();
    assert!(mode.vip.is_none() && !mode.is_failover_only && !mode.is_for_native);
    for word in ["--vip native", "--vip packet", "--vip none"] {
        assert!(mode.notes[0].contains(word), "{mode:?}");
    }
}

#[test]
fn a_failover_only_cluster_decides_the_mode_of_its_nodes() {
    let creating = (
        Options {
            failover_only: true,
            ..Options::default()
        },
        new_site(),
    );
    let joining = (
        Options::default(),
        Site {
            joins_failover_only: true,
            ..Site::default()
        },
    );
    for (options, site) in [creating, joining] {
        let vip = |server| unasked(&options, &site, server).unwrap().vip;
        assert_eq!(vip(WINDOWS), Some(VipMode::Native));
        assert_eq!(
            vip(Server {
                lacks_npcap: false,
                ..WINDOWS
            }),
            Some(VipMode::Native)
        );
        assert_eq!(vip(Server::default()), None);
        for server in [WINDOWS, Server::default()] {
            assert_eq!(
                vip(Server {
                    lacks_application: true,
                    ..server
                }),
                Some(VipMode::None)
            );
        }
    }
}

#[test]
fn a_mode_that_cannot_work_is_neither_chosen_nor_accepted() {
    let site = Site {
        joins_failover_only: true,
        native_obstacles: vec!["too fast".to_owned()],
        ..Site::default()
    };
    let mode = unasked(&Options::default(), &site, WINDOWS).unwrap();
    assert!(mode.vip.is_none() && mode.notes[0].contains("too fast"));
    assert!(site.answer("1").is_err() && site.choices().contains("Not available"));
    let packet = Options {
        failover_only: true,
        ..flag("packet")
    };
    for (options, server, reason) in [
        (flag("native"), WINDOWS, "too fast"),
        (flag("native"), Server::default(), "only for Windows"),
        (packet, WINDOWS, "remove --vip packet"),
    ] {
        let error = unasked(&options, &site, server).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn a_join_stops_before_it_adds_a_standby_that_cannot_take_over() {
    let site = Site::joined(&JoinPreview {
        profile: "paragon".to_owned(),
        failover_only: true,
        native_obstacles: vec!["too fast".to_owned()],
        ..JoinPreview::default()
    });
    let error = unasked(&Options::default(), &site, WINDOWS)
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("too fast") && error.contains("--vip none"),
        "{error}"
    );
    for (word, suits) in [("native", false), ("packet", false), ("none", true)] {
        let unaware = unasked(&flag(word), &Site::default(), WINDOWS).unwrap();
        assert_eq!(unaware.recheck(&site).is_ok(), suits, "{word}");
    }
}
