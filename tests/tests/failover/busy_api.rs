//! Expensive API requests do not move the VIP.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ha_tests::cluster::Plan;
use ha_tests::require_root;
use ha_tests::scenario::Watched;
use ha_tests::system::System;

/// Invalid lines, as many as are validated individually.
const BROKEN: usize = 4000;
/// Users per node, more than there are threads for them.
const OPERATORS: usize = 6;
const SPAN: Duration = Duration::from_secs(15);
/// The timeout of one request. Most requests reach it.
const PATIENCE: Duration = Duration::from_secs(10);

/// Validating such a file takes seconds of CPU time, and there are more requests than CPUs.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn files_that_take_long_to_read_do_not_move_the_address() {
    require_root!();
    let run = Watched::start(Plan::default());
    let owner = run.owner();
    let file = run.cluster.topology().dir().join("broken.toml");
    std::fs::write(&file, broken()).expect("a file");
    let words = ["diff", file.to_str().expect("a temporary path is text")];
    let (stop, asked) = (AtomicBool::new(false), AtomicUsize::new(0));
    let from = Instant::now();
    std::thread::scope(|operators| {
        for node in [1, 2, 3].repeat(OPERATORS) {
            let (cluster, stop, asked) = (&run.cluster, &stop, &asked);
            operators.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    cluster.cli_at(node, &words, PATIENCE);
                    asked.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let stayed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            run.cluster.assert_vip_stays(owner, SPAN);
        }));
        stop.store(true, Ordering::Relaxed);
        stayed.unwrap_or_else(|why| std::panic::resume_unwind(why));
    });
    let asked = asked.load(Ordering::Relaxed);
    let gap = run.noticed_since(from);
    println!("{asked} questions were answered or given up; the client noticed {gap:?}");
    run.assert_still_owner(owner);
    run.finish().assert_changes_of_hand(0);
}

fn broken() -> String {
    let mut text = String::from(
        "[[virtual_ip]]\nname = \"print\"\naddress = \"10.77.0.100/24\"\n\
         [[frontend]]\nname = \"f\"\nvirtual_ip = \"print\"\nbackend = \"b\"\nlisteners = [\n",
    );
    for _ in 0..BROKEN {
        let _ = writeln!(text, "0,");
    }
    text + "]\n"
}
