//! What the agents log about changes of the replicated state.

use super::usability::set_state;
use super::*;
use std::cell::RefCell;
use std::io::{self, Write};

thread_local! {
    /// The log of all agents of the test that runs on this thread.
    static LOG: RefCell<String> = const { RefCell::new(String::new()) };
}

struct ThreadLog;

impl Write for ThreadLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LOG.with_borrow_mut(|log| log.push_str(&String::from_utf8_lossy(line)));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn times_logged(text: &str) -> usize {
    LOG.with_borrow(|log| log.matches(text).count())
}

#[tokio::test(start_paused = true)]
async fn a_started_agent_logs_the_next_change_and_no_earlier_one() {
    // The subscriber is global, because tracing disables a line for all threads if the first
    // thread that reaches it has no subscriber.
    tracing_subscriber::fmt()
        .with_env_filter("ha_api::conditions=info")
        .with_writer(|| ThreadLog)
        .init();
    let mut cluster = TestCluster::start(3, SITE).await;
    sleep(Duration::from_secs(5)).await;
    cluster.kill(3).await;
    set_state(&cluster, "app/a", "drain").await;

    cluster.start_agent(3).await;
    sleep(Duration::from_millis(700)).await;
    set_state(&cluster, "app/a", "maint").await;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(times_logged("app/a is going DOWN for maintenance"), 3);
    assert_eq!(times_logged("app/a enters drain state"), 2);
}
