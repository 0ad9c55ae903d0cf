//! The periodic work of the [`HistoryGuard`]: comparisons, surveys and beacons. In a cluster with
//! several voters, only a node at a new address sends anything.

use crate::consensus::Consensus;
use crate::consensus::revert_guard::{COMPARE_TIMEOUT, HistoryGuard};
use crate::consensus::types::Runtime;
use crate::driver::DriverHandle;
use crate::environment::Environment;
use futures_util::future::{join, join_all};
use ha_core::control::controller::Event;
use ha_core::control::lineage::StaleReason;
use ha_core::control::revert_guard::Confirmation;
use std::net::SocketAddr;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(500);
const INTERVAL_WHILE_STARTING: Duration = Duration::from_millis(50);
/// A moved node that no member has accepted looks for its original in this many rounds.
const ORIGINAL_ROUNDS: u64 = 600;

/// Runs until the node ends. `previous` is the node's logged address, if it started elsewhere.
pub(crate) async fn run<R: Runtime>(
    consensus: Consensus<R>,
    env: Environment,
    driver: DriverHandle,
    listen: SocketAddr,
    mut previous: Option<SocketAddr>,
) {
    let guard = consensus.history();
    let rounds = async {
        for round in 0..=u64::MAX {
            if let Some(original) = previous.filter(|_| round < ORIGINAL_ROUNDS)
                && guard.answers_at(consensus.me(), original, listen).await
            {
                guard.fence(StaleReason::Cloned { original });
            }
            let before = guard.confirmation();
            let everyone = before != Confirmation::Confirmed || round.is_multiple_of(2);
            if guard.must_compare() {
                if any_member_agrees(guard, everyone).await {
                    guard.confirm();
                    previous = None;
                } else if !guard.confirmation().may_claim() {
                    guard.observe(guard.survey().await);
                }
            } else if before == Confirmation::Confirmed {
                // A quorum has committed the new address.
                previous = None;
                // A sole voter that does not lead may have been reverted to before it got the vote.
                if consensus.granted_to().is_none() && guard.has_sole_voter() {
                    any_member_agrees(guard, true).await;
                }
            }
            let after = guard.confirmation();
            if after != before {
                driver.send(Event::Tick);
            }
            match after {
                Confirmation::Starting => env.clock.sleep(INTERVAL_WHILE_STARTING).await,
                _ => env.clock.rest(INTERVAL).await,
            }
        }
    };
    let beacons = async {
        loop {
            env.clock.rest(INTERVAL).await;
            if !guard.unverified_members().is_empty() {
                guard.send_beacon();
            }
        }
    };
    join(rounds, beacons).await;
}

/// Waits for all members, so that one that lags cannot outrun one that would object.
async fn any_member_agrees<R: Runtime>(guard: &HistoryGuard<R>, everyone: bool) -> bool {
    let members = guard.members();
    let asked = members
        .iter()
        .filter(|m| everyone || !guard.is_verified(m.node));
    let results = join_all(asked.map(|member| guard.compare(member, COMPARE_TIMEOUT))).await;
    results.iter().any(Result::is_ok)
}
