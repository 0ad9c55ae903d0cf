//! `ha-agent selftest --vip native` and the tests of the IP Helper calls, through the stand-in.

use std::net::Ipv4Addr;
use std::time::Duration;

use ha_tests::netns::{Topology, VIP4};
use ha_tests::process::Finished;
use ha_tests::turn::Turn;
use ha_tests::wine::{AddressEvent, BOUND, Windows, program};
use serde_json::Value;

use crate::eventually;

/// The address of the tests that have no peer.
const SECOND_SPARE: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 90);

fn selftest(windows: &Windows, arguments: &str) -> Finished {
    let line = format!(
        r"C:\Download\ha-agent.exe selftest --vip native --output json --address {arguments}"
    );
    let done = windows.run_for(&Vec::from_iter(line.split(' ')), 5 * BOUND);
    println!("{line}: {:?}\n{}{}", done.took, done.stderr, done.text());
    done
}

#[track_caller]
fn expect(done: &Finished, code: i32, verdicts: &[(&str, &str)]) {
    let report: Value = serde_json::from_slice(&done.stdout).expect("JSON");
    let findings = report["findings"].as_array().expect("findings");
    for (check, verdict) in verdicts {
        let finding = findings.iter().find(|f| f["check"] == *check).expect(check);
        assert_eq!(finding["verdict"], *verdict, "{finding}");
    }
    assert_eq!(done.code, Some(code));
}

/// Only a removal can end the address, because its lifetime does not.
fn end_early(windows: &Windows, signal: i32) -> Finished {
    let stack = windows.ip_helper();
    stack.configure(|settings| settings.expiry_delay = Duration::from_secs(3600));
    let done = std::thread::scope(|scope| {
        let test = scope.spawn(|| selftest(windows, &SECOND_SPARE.to_string()));
        eventually("the address", || {
            stack.state(SECOND_SPARE).ok_or_else(String::new)
        });
        windows.signal_agent(signal);
        test.join().expect("the test ends")
    });
    expect_nothing_left(windows);
    done
}

#[track_caller]
fn expect_nothing_left(windows: &Windows) {
    eventually("the cleanup", || {
        match (
            windows.ip_helper().state(SECOND_SPARE),
            &windows.pids("ha-agent.exe")[..],
        ) {
            (None, []) => Ok(()),
            left => Err(format!("{left:?}")),
        }
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_verdict_follows_the_expiry_and_nothing_is_left_behind() {
    if !crate::is_ready() {
        return;
    }
    let net = Topology::new(3, 1, Turn::Alone);
    let boot = |number| {
        let variables = [("HA_SPARE_ADDRESS".to_owned(), SECOND_SPARE.to_string())];
        let windows = Windows::boot_with(net.node(number), &variables);
        windows.install_ip_helper();
        windows.unpack();
        windows
    };
    let (tester, peer, alone) = (boot(1), boot(2), boot(3));
    let (neighbour, [first, second]) = (net.client(1).ip(), [1, 2].map(|n| net.node(n).ip()));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let done = selftest(
                &tester,
                &format!("{VIP4} --peer {second} --neighbour {neighbour}"),
            );
            // A busy machine can turn the timed checks into warnings.
            expect(
                &done,
                0,
                &["renewal", "fence", "duplicate"].map(|check| (check, "ok")),
            );
            assert_eq!(
                done.text()
                    .matches(&format!("{neighbour} followed"))
                    .count(),
                2
            );
            assert!(
                tester
                    .ip_helper()
                    .events()
                    .contains(&AddressEvent::Duplicate)
            );
        });
        scope.spawn(|| {
            expect(
                &selftest(&peer, &neighbour.to_string()),
                1,
                &[("address", "failed"), ("expiry", "skipped")],
            );
            assert_eq!(peer.ip_helper().events(), []);
            assert_eq!(
                selftest(&peer, &format!("{VIP4} --peer-of {first}")).code,
                Some(0)
            );
        });

        alone.copy(&program("windows"), r"C:\tests\windows.exe");
        let printed = alone.must(&[r"C:\tests\windows.exe", "--ignored", "native::"]);
        assert!(!printed.contains("ok. 0 passed"), "{printed}");

        alone
            .ip_helper()
            .configure(|settings| settings.expiry_delay = Duration::from_secs(4));
        let late = selftest(&alone, &SECOND_SPARE.to_string());
        expect(
            &late,
            1,
            &[("expiry", "failed"), ("move", "skipped"), ("cleanup", "ok")],
        );
        assert!(late.text().contains("two nodes can answer"));
        // Without a peer, the selftest ends just after it has started a watchdog.
        expect_nothing_left(&alone);

        expect(
            &end_early(&alone, libc::SIGINT),
            3,
            &[("watchdog", "skipped"), ("cleanup", "ok")],
        );
        end_early(&alone, libc::SIGKILL);
    });
    assert_eq!(net.who_has(VIP4.parse().expect("an address")), [0; 0]);
}
