//! The results of the scale benchmark and their limits.

use crate::changes::LeaseLoad;
use ha_bench::iterations::SlowestIterations;
use serde::Serialize;

#[derive(Serialize)]
pub struct Report {
    /// As counted by the VIP owner.
    pub bindings: u64,
    pub bindings_per_second: f64,
    /// This and the next two are `None` for a restored table.
    #[serde(rename = "holder_bytes_per_binding")]
    pub owner_bytes_per_binding: Option<f64>,
    pub follower_bytes_per_binding: Option<f64>,
    pub idle_rss_mib: Option<f64>,
    pub sessions: u32,
    pub bytes_per_session: Option<f64>,
    pub full_rss_mib: f64,
    pub gave_up: u32,
    pub longest_turns_ms: Vec<(String, SlowestIterations)>,
    /// The longest iteration on any node, without and with waits for a CPU.
    pub longest_own_ms: f64,
    pub longest_took_ms: f64,
    /// `None` with `--changes no`.
    pub load: Option<LeaseLoad>,
    pub lease_ms: u64,
    /// Until the leader reaches a restarted follower that has the whole table on disk.
    pub restart_ms: Option<f64>,
    /// Until a node with an empty disk has the whole table and votes. Both are `None` with
    /// `--rejoin no`.
    pub join_ms: Option<f64>,
    #[serde(rename = "gap_when_the_holder_is_lost_ms")]
    pub owner_loss_gap_ms: f64,
    pub gap_failed: usize,
}

impl Report {
    /// Whether no iteration used more than a tenth of the lease for its own work.
    pub fn turns_are_short(&self) -> bool {
        self.longest_own_ms <= self.lease_ms as f64 / 10.0
    }
}

pub fn print_table(r: &Report) {
    println!(
        "bindings                          {:>12} ({:.0} a second, {} clients gave up)",
        r.bindings, r.bindings_per_second, r.gave_up
    );
    println!("sessions                          {:>12}", r.sessions);
    for (of, size, unit) in [
        ("per binding, holder", r.owner_bytes_per_binding, "bytes"),
        (
            "per binding, follower",
            r.follower_bytes_per_binding,
            "bytes",
        ),
        ("per session", r.bytes_per_session, "bytes"),
        ("of the holder, idle", r.idle_rss_mib, "MiB"),
        ("of the holder, with all", Some(r.full_rss_mib), "MiB"),
    ] {
        if let Some(size) = size {
            println!("memory {of:<27}{size:>12.0} {unit}");
        }
    }
    for (of, turns) in &r.longest_turns_ms {
        let SlowestIterations { took, own } = turns;
        for (measure, (ms, what)) in [("its own doing", own), ("by the clock", took)] {
            println!("longest turn, {measure:<16}{ms:>16.2} ms  {what} ({of})");
        }
    }
    if let Some(load) = &r.load {
        for (phase, percent) in [
            ("steady", load.steady_percent),
            ("during changes", load.changing_percent),
        ] {
            println!("lease thread, {phase:<20}{percent:>12.1} % of a core");
        }
        println!(
            "status and stats requests         {:>12} ({} failed)",
            load.polls, load.failed_polls
        );
    }
    let verdict = if r.turns_are_short() {
        "well"
    } else {
        "TOO LONG"
    };
    println!(
        "turns, at most a tenth of the lease  {verdict} ({:.1} ms)",
        r.lease_ms as f64 / 10.0
    );
    if let (Some(restart), Some(join)) = (r.restart_ms, r.join_ms) {
        println!("restart of a follower, until heard {restart:>11.1} ms");
        println!("join with an empty disk, to a vote {join:>11.1} ms");
    }
    println!(
        "gap when the holder is lost       {:>12.1} ms, {} connections failed",
        r.owner_loss_gap_ms, r.gap_failed
    );
}
