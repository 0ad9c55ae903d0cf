//! How soon the page at the virtual IP shows a failover and a total outage.

use std::time::Instant;

use ha_tests::cluster::{Cluster, Plan};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;

use super::WebUi;

/// Records when the page last turned stale or current. `ticks` is a clock that stands still while
/// the browser gets no CPU time, so that a limit on it also holds on a loaded machine.
const RECORD: &str = "
    let ticks = 0, state = 'current';
    setInterval(() => ticks += 250, 250);
    window.times = {};
    window.mark = name => { times[name] = [performance.now(), ticks]; };
    mark(state);
    new MutationObserver(() => {
        const now = document.body.classList.contains('offline') ? 'stale' : 'current';
        if (now !== state) mark(state = now);
    }).observe(document.body, { attributes: true });";

#[test]
fn the_page_at_the_vip_follows_a_failover_and_turns_stale_in_an_outage() {
    require_root!("chromium", "chromedriver", "curl");
    let mut cluster = Cluster::start(Plan::beside_others());
    let ui = WebUi::start(&cluster);
    ui.sign_in("viewer");
    ui.run(RECORD);

    let first = cluster.wait_for_agreed_owner(SOON);
    let cut = cluster.kill_machine(first);
    ui.wait_until_served(&cluster);
    let (failover, served) = (cut.elapsed(), Instant::now());
    // The page knows of the dead node only from its successor.
    ui.wait_for("#verdict:not(.unknown) li[data-kind=node-down]", "");
    println!(
        "failover: the VIP answered after {failover:.1?}, and the page reported the lost node {:.1?} later",
        served.elapsed()
    );
    ui.wait_for("#new-owner", "acquired the virtual IP");
    println!(
        "failover: the page was stale for {} ms",
        ui.run("return times.stale ? Math.round(times.current[0] - times.stale[0]) : 0")
    );

    let second = cluster.wait_for_other_owner(first, SOON);
    let last = cluster.other_than(second);
    // Both lose power, so that nothing answers at the VIP, whichever of them owns it by now.
    let cut = cluster.kill_machine(second);
    cluster.kill_machine(last);
    ui.run("mark('cut')");
    let late = cut.elapsed();
    ui.wait_for("#verdict", "Connection lost");
    let times = ui.run("return times.stale.map((ms, n) => ms - times.cut[n])");
    let [real, running] = [0_usize, 1].map(|n| times[n].as_f64().expect("a time") / 1000.0);
    println!(
        "outage: the page was stale after {:.1}s",
        late.as_secs_f64() + real
    );
    assert!(running <= 3.0, "the page stayed current for {running}s");
    for node in 1..=3 {
        let url = format!("https://{}:8404", cluster.machine(node).ip4());
        ui.wait_for(
            &format!("#connection a[href='{url}']"),
            &format!("node-{node}"),
        );
    }
}
