//! A running cluster with an observer and a client that connects every 5 ms.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use crate::client::{Attempt, Gap, GapClient, History, Outcome, Pace};
use crate::cluster::{Cluster, Plan};
use crate::observer::{Observer, Report};
use crate::system::System;

/// A bound for what should take a second or two.
pub const SOON: Duration = Duration::from_secs(15);
const STEADY: usize = 50;

pub struct Watched {
    pub cluster: Cluster,
    pub observer: Observer,
    /// On `client-1`, at the first port of the plan.
    pub client: GapClient,
    vip: IpAddr,
}

pub struct Seen {
    pub history: History,
    pub report: Report,
    pub vip: IpAddr,
}

impl Watched {
    pub fn start(plan: Plan) -> Watched {
        Watched::over(Cluster::start(plan))
    }

    /// Like [`Watched::start`], with a client that waits `patience` for a reply, as a printer does.
    pub fn patient(plan: Plan, patience: Duration) -> Watched {
        Watched::with(Cluster::start(plan), patience)
    }

    pub fn over(cluster: Cluster) -> Watched {
        Watched::with(cluster, Pace::default().bound)
    }

    fn with(cluster: Cluster, bound: Duration) -> Watched {
        let vip = cluster.address().ip();
        let observer = Observer::start(cluster.topology(), &[vip]);
        let pace = Pace {
            bound,
            ..Pace::default()
        };
        let machine = cluster.topology().client(1);
        let client = GapClient::start_with(machine, None, cluster.address(), pace);
        client.wait_for_service(STEADY, SOON);
        Watched {
            cluster,
            observer,
            client,
            vip,
        }
    }

    #[track_caller]
    pub fn owner(&self) -> u8 {
        self.cluster.wait_for_agreed_owner(SOON)
    }

    /// Asserts that the VIP has not moved away from this node. This is a timing assertion.
    #[track_caller]
    pub fn assert_still_owner(&self, node: u8) {
        let now = self.owner();
        crate::assert_timing!(
            Stability,
            now == node,
            "the VIP moved from node-{node} to node-{now}"
        );
    }

    /// Asserts that a failover has taken no longer than the cluster's timing allows.
    #[track_caller]
    pub fn assert_failover_gap(&self, gap: &Gap) {
        let downtime_max = self.cluster.plan.config.timing.downtime_max();
        assert_gap(gap, downtime_max, &self.client.history());
    }

    /// A node that neither owns the VIP nor serves the client.
    #[track_caller]
    pub fn bystander(&self, owner: u8) -> u8 {
        let servers = self.client.history().servers();
        let served = servers.into_keys().next().expect("the client is served");
        (1..=3)
            .find(|&node| node != owner && served != format!("server-{node}"))
            .expect("three nodes")
    }

    #[track_caller]
    pub fn served_again(&self) {
        self.client.wait_for_service(STEADY, SOON);
    }

    /// Waits for a takeover. Returns the new owner and the client's downtime since `fault`.
    #[track_caller]
    pub fn taken_over(&self, old: u8, fault: Instant) -> (u8, Gap) {
        let new = self.cluster.wait_for_other_owner(old, SOON);
        self.served_again();
        (
            new,
            self.client.history().gap_between(fault, Instant::now()),
        )
    }

    /// Waits for service, and returns the client's downtime since `from`.
    #[track_caller]
    pub fn noticed_since(&self, from: Instant) -> Gap {
        self.served_again();
        self.client.history().gap_between(from, Instant::now())
    }

    pub fn phase(&self, name: &str) {
        self.observer.phase(name);
    }

    pub fn on(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.vip, port)
    }

    /// Stops the client and the observer. Panics on a split brain.
    #[track_caller]
    pub fn finish(self) -> Seen {
        let report = self.observer.finish();
        let history = self.client.finish();
        println!("{history}\n{report}");
        report.assert_single_owner();
        // The logs are deleted before the caller judges the result.
        self.cluster.print_logs();
        Seen {
            history,
            report,
            vip: self.vip,
        }
    }
}

impl Seen {
    #[track_caller]
    pub fn assert_changes_of_hand(&self, expected: usize) -> &Seen {
        self.report.assert_changes_of_hand(self.vip, expected);
        self
    }

    /// For cases in which several numbers of owner changes are valid.
    #[track_caller]
    pub fn assert_changes_of_hand_within(&self, allowed: std::ops::RangeInclusive<usize>) -> &Seen {
        self.report.assert_owner_changes(self.vip, allowed);
        self
    }

    #[track_caller]
    pub fn assert_nothing_failed(&self) -> &Seen {
        self.assert_failures(<[Attempt]>::is_empty)
    }

    /// Each move may lose at most one SYN. Nothing else may fail.
    #[track_caller]
    pub fn assert_no_session_cut(&self, moves: usize) -> &Seen {
        self.assert_failures(|failed| {
            failed.len() <= moves && failed.iter().all(|a| a.outcome == Outcome::TimedOut)
        })
    }

    /// Each move may reset a few open sessions and lose at most one SYN. Nothing else may fail.
    #[track_caller]
    pub fn assert_no_connect_failed(&self, moves: usize) -> &Seen {
        self.assert_failures(|failed| {
            let count = |outcome| failed.iter().filter(|a| a.outcome == outcome).count();
            let reset = count(Outcome::Reset);
            let late = count(Outcome::TimedOut);
            reset + late == failed.len() && reset <= 3 * moves && late <= moves
        })
    }

    /// The test is retried only if a stall of the machine explains each failure that is not allowed.
    #[track_caller]
    fn assert_failures(&self, are_allowed: impl Fn(&[Attempt]) -> bool) -> &Seen {
        let mut failed = self.history.attempts.clone();
        failed.retain(|attempt| !matches!(attempt.outcome, Outcome::Answered(_)));
        let span_of = |attempt: &Attempt| attempt.started..=attempt.ended;
        let message = format!("connections failed: {}", self.history);
        ha_test_support::assert_failures(failed, span_of, are_allowed, &message);
        self
    }
}

/// Asserts that the downtime is at most `promised`, plus the client's own pauses.
#[track_caller]
pub fn assert_gap(gap: &Gap, downtime_max: Duration, history: &History) {
    let allowed = downtime_max + history.own_pause;
    crate::assert_timing!(
        Downtime,
        gap.gap <= allowed,
        "the client was without service for {:?}; promised {downtime_max:?}; {history}",
        gap.gap
    );
}
