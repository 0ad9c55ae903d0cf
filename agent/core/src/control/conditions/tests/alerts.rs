//! Tests of the whole path from a fault to a receiver that keeps a list of open alerts.

use super::*;
use crate::base::hash::mix;
use crate::control::notify::{
    DeliveryAttempt, Failure, FailureKind, Notifier, NotifyAction, NotifyContext, Receipt,
};
use crate::model::{Destination, EventFilter, NotifyChannel, Rate};
use crate::state::events::EVENTS_MAX;

/// A site with one channel. Backend `b` has a server on each node, and `spare` has one on node-1.
struct Paged {
    site: Site,
    config: ClusterConfig,
    notifiers: [Notifier; 3],
    leader: usize,
    /// Each message with its sender and the second at which the receiver gets it.
    under_way: Vec<(usize, u64, DeliveryAttempt)>,
    latency: u64,
    is_receiver_down: bool,
    open: BTreeSet<String>,
    /// The changes in each received message, such as `+node-down/node-2`.
    received: Vec<Vec<String>>,
}

impl Paged {
    /// The frontend uses a group of both backends. The channel sends one message in `per` seconds.
    fn new(from: Severity, per: u64) -> Paged {
        let (mut site, mut config) = (Site::new(), site_config(check(CheckKind::Icmp)));
        config.backends.push(Backend {
            name: "spare".into(),
            servers: vec![server(1)],
            ..config.backends[0].clone()
        });
        let members = ["b", "spare"].map(|name| GroupMember {
            backend: name.into(),
            ..GroupMember::default()
        });
        config.groups = vec![Group {
            name: "g".into(),
            members: members.into(),
            ..Group::default()
        }];
        config.frontends[0].backend = "g".into();
        config.notifies = vec![NotifyChannel {
            name: "pager".into(),
            to: Destination::Webhook {
                url: "http://pager/".into(),
            },
            wants: EventFilter::From(from),
            at_most: Some(Rate {
                count: 1,
                per: Duration::from_secs(per),
            }),
            hours: None,
            secret: None,
            options: Default::default(),
        }];
        site.apply(configure(config.clone()));
        Paged {
            site,
            config,
            notifiers: Default::default(),
            leader: 0,
            under_way: Vec::new(),
            latency: 0,
            is_receiver_down: false,
            open: BTreeSet::new(),
            received: Vec::new(),
        }
    }

    fn reconfigure(&mut self, change: impl FnOnce(&mut ClusterConfig)) {
        change(&mut self.config);
        self.site.apply(configure(self.config.clone()));
    }

    fn health(&mut self, backend: &str, servers: impl IntoIterator<Item = u8>, up: bool) {
        let facts = self.site.state.facts.clone();
        let ids = servers
            .into_iter()
            .filter_map(|i| facts.server_id(backend, &format!("s{i}")));
        self.site.apply(Command::Health(
            ids.map(|id| health_change(id, up, "L4CON")).collect(),
        ));
    }

    /// Pushes every earlier event out of the log.
    fn flood(&mut self) {
        let (kind, text) = ("journal".to_owned(), String::new());
        let note = Command::Note { kind, text }.stamp(self.site.wall(), "");
        (0..EVENTS_MAX + 200).for_each(|_| assert!(self.site.state.apply(&note).is_ok()));
    }

    fn change_leader(&mut self) {
        self.leader = (self.leader + 1) % 3;
        self.site.restart_tracker();
    }

    fn with<T>(&mut self, n: usize, f: impl FnOnce(&mut Notifier, &NotifyContext<'_>) -> T) -> T {
        let context = NotifyContext {
            now: at_ms(self.site.now * 1000),
            wall: self.site.wall(),
            me: node(n as u8 + 1),
            leads: n == self.leader,
            facts: &self.site.state.facts,
            faults: &self.site.tracker.faults(&self.site.state.facts),
            lost: &BTreeSet::new(),
            awaits_condition: self.site.tracker.awaits_condition(&self.site.state.facts),
            minute: &|_| None,
        };
        f(&mut self.notifiers[n], &context)
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.site.run(1);
            for n in [0, 1, 2, self.leader] {
                for action in self.with(n, |notifier, m| notifier.step(m)) {
                    match action {
                        NotifyAction::Propose(step) => {
                            drop(apply(&mut self.site.state, Command::Notify(step)))
                        }
                        NotifyAction::Test(name) => panic!("{name} has no periodic test"),
                        NotifyAction::Send(attempt) => {
                            self.under_way
                                .push((n, self.site.now + self.latency, attempt))
                        }
                        NotifyAction::Report {
                            key,
                            up_to,
                            delivered,
                        } => self.with(self.leader, |leader, m| {
                            leader.on_peer_result(key, up_to, delivered, m.now)
                        }),
                    }
                }
            }
            let now = self.site.now;
            for (n, _, attempt) in
                Vec::from_iter(self.under_way.extract_if(.., |(_, at, _)| *at <= now))
            {
                let outcome = self.receive(&attempt);
                self.with(n, |notifier, m| notifier.ended(&attempt, outcome, m));
            }
        }
    }

    fn receive(&mut self, attempt: &DeliveryAttempt) -> Result<Receipt, Failure> {
        if self.is_receiver_down {
            let (kind, why) = (
                FailureKind::Temporary { retry_after: None },
                "503".to_owned(),
            );
            return Err(Failure { kind, why });
        }
        let mut changes = Vec::new();
        for (key, has_ended) in attempt.events.iter().filter_map(|e| e.condition.clone()) {
            changes.push(format!("{}{key}", if has_ended { '-' } else { '+' }));
            match has_ended {
                true => self.open.remove(&key),
                false => self.open.insert(key),
            };
        }
        self.received.push(changes);
        Ok(Receipt::default())
    }

    #[track_caller]
    fn assert_agrees(&self, from: Severity, when: &str) {
        let conditions = self
            .site
            .conditions()
            .into_iter()
            .filter(|c| c.severity >= from);
        let mut status: BTreeSet<String> = conditions
            .map(|c| format!("{}/{}", c.kind.word(), c.subject))
            .collect();
        // No message may call the redundancy restored while a service has no server.
        if self.site.found().contains(&("backend-down", Critical)) {
            status.extend(self.open.get("redundancy-lost/").cloned());
        }
        assert_eq!(self.open, status, "{when}: {:?}", self.received);
    }

    fn disturb(&mut self, mut below: impl FnMut(u64) -> u64) {
        let (i, is_healthy) = (below(3) as u8 + 1, below(2) == 0);
        let fault = if is_healthy { "" } else { "a fault" };
        match below(14) {
            0 | 1 => self.health("b", [i], is_healthy),
            2 | 3 => self.health("b", 1..=3, is_healthy),
            4 | 5 => self.health("spare", [1], is_healthy),
            6 => self.site.unreachable = BTreeSet::from_iter((!is_healthy).then(|| node(3))),
            7 if i < 3 => self.site.obstacle(i, fault),
            7 => self.site.reports.get_mut(&node(2)).unwrap().disk = fault.to_owned(),
            8 => {
                let verdict = [VipVerdict::Doubtful, VipVerdict::Unreachable, |_| {
                    VipVerdict::Reachable
                }][i as usize - 1];
                self.site.probe = verdict(probe_fault(ProbeFault::NoAnswer));
            }
            9 => self.reconfigure(|c| c.backends[0].servers = (1..=i).map(server).collect()),
            10 => self.reconfigure(|c| {
                c.frontends[0].backend = ["g", "b", "spare"][i as usize - 1].into()
            }),
            11 => drop(self.site.admin(
                3,
                [AdminState::Maintenance, AdminState::Ready][usize::from(is_healthy)],
            )),
            12 if below(20) == 0 => self.flood(),
            12 => self.is_receiver_down = !is_healthy,
            _ => self.change_leader(),
        }
        self.latency = [0, 0, 3, 14][below(4) as usize];
        self.run([0, 1, 3, 12][below(4) as usize]);
    }
}

#[test]
fn after_random_faults_the_open_alerts_are_the_conditions() {
    let seeds = if std::env::var_os("HA_FULL").is_some() {
        3000
    } else {
        100
    };
    // In the last two, the leader changes while an urgent event overtakes a slow message.
    for seed in (0..seeds).chain([758, 1763]) {
        let mut draws = seed << 32;
        let mut below = |limit| {
            draws += 1;
            mix(draws) % limit
        };
        let from = [Warning, Warning, Critical][below(3) as usize];
        let mut paged = Paged::new(from, [1, 20, 90][below(3) as usize]);
        for round in 0..3 {
            (0..20).for_each(|_| paged.disturb(&mut below));
            // An alert stays open while its subject cannot be observed, or is in maintenance.
            paged.site.obstacle(1, "");
            paged.site.admin(3, AdminState::Ready);
            paged.is_receiver_down = false;
            paged.run(400);
            paged.assert_agrees(from, &format!("seed {seed}, round {round}"));
        }
    }
}

#[test]
fn a_delayed_end_does_not_close_a_newer_alert() {
    // The end waits for the rate limit, or is under way on this leader or on the one before.
    for (per, latency, leader_changes) in [(60, 0, false), (1, 14, false), (1, 14, true)] {
        let mut paged = Paged::new(Warning, per);
        paged.health("b", 1..=3, false);
        paged.run(10);
        paged.latency = latency;
        paged.health("b", 1..=3, true);
        paged.run(6);
        paged.latency = 0;
        if leader_changes {
            paged.change_leader();
        }
        paged.health("b", 1..=3, false);
        paged.health("spare", [1], false);
        paged.run(150);
        assert!(
            paged.open.contains("backend-down/b"),
            "{:?}",
            paged.received
        );
        paged.assert_agrees(Warning, "at the end");
    }
}

#[test]
fn an_alert_ends_although_its_events_have_expired() {
    let mut paged = Paged::new(Warning, 1);
    paged.health("b", [2, 3], false);
    paged.run(10);
    paged.flood();
    paged.run(20);
    assert_eq!(
        paged.received.concat(),
        [
            "+server-down/b/s2",
            "+server-down/b/s3",
            "+redundancy-lost/"
        ]
    );
    paged.is_receiver_down = true;
    paged.health("b", [2], true);
    paged.reconfigure(|c| c.backends[0].servers.truncate(2));
    paged.run(10);
    paged.flood();
    paged.is_receiver_down = false;
    paged.run(60);
    assert_eq!(paged.open, [].into());
    paged.flood();
    assert_eq!(*paged.site.state.facts.expired_changes, []);
}

#[test]
fn a_critical_alert_ends_when_its_backend_loses_its_frontend() {
    for is_flooded in [false, true] {
        let mut paged = Paged::new(Critical, 1);
        paged.reconfigure(|c| c.frontends[0].backend = "b".into());
        paged.health("b", 1..=3, false);
        paged.run(10);
        paged.reconfigure(|c| c.frontends[0].backend = "spare".into());
        if is_flooded {
            paged.flood();
        }
        paged.run(30);
        assert_eq!(
            paged.received.concat(),
            ["+backend-down/b", "-backend-down/b"]
        );
    }
}

#[test]
fn the_removal_of_an_isolated_node_ends_its_own_alert() {
    let mut paged = Paged::new(Critical, 1);
    paged.site.unreachable.insert(node(3));
    paged.open.insert("quorum-lost/node-3".to_owned());
    paged.run(20);
    paged.site.apply(Command::RemoveMember(node(3)));
    paged.site.unreachable.clear();
    paged.run(10);
    assert_eq!(paged.open, [].into());
}

#[test]
fn a_rate_limit_merges_messages_but_does_not_delay_a_lost_node() {
    let mut paged = Paged::new(Warning, 3600);
    for up in [false, true] {
        paged.health("b", [1], up);
        paged.run(20);
    }
    assert_eq!(paged.received.len(), 1);
    paged.site.unreachable.insert(node(3));
    paged.run(12);
    assert_eq!(
        paged.received[1..],
        [[
            "-server-down/b/s1",
            "+node-down/node-3",
            "+redundancy-lost/"
        ]]
    );
}

#[test]
fn a_lost_node_and_its_server_share_one_message() {
    let mut paged = Paged::new(Warning, 1);
    paged.site.unreachable.insert(node(3));
    paged.health("b", [3], false);
    paged.run(12);
    assert_eq!(
        paged.received,
        [[
            "+server-down/b/s3",
            "+node-down/node-3",
            "+redundancy-lost/"
        ]]
    );
}

#[test]
fn an_unreachable_vip_is_not_resolved_when_only_its_cause_changes() {
    let mut paged = Paged::new(Warning, 1);
    for fault in [ProbeFault::NoAnswer, ProbeFault::NoReturnRoute] {
        paged.site.probe = VipVerdict::Unreachable(probe_fault(fault));
        paged.run(20);
    }
    assert_eq!(
        paged.received,
        [["+vip-unreachable/"], ["+vip-unreachable/routes"]]
    );
    paged.site.probe = VipVerdict::Reachable;
    paged.run(10);
    assert_eq!(paged.open, [].into());
}

#[test]
fn a_lasting_failure_of_the_application_does_not_wait_for_a_failover() {
    use crate::model::OnQuorumLoss;
    for on_quorum_loss in [OnQuorumLoss::Stop, OnQuorumLoss::Serve] {
        let mut site = Site::new();
        site.apply(configure(ClusterConfig {
            on_quorum_loss,
            ..site_config(check(CheckKind::Icmp))
        }));
        let wall = site.wall();
        let outage = Condition {
            began: Some(wall),
            owner: crate::control::conditions::VipOwner::Failing,
            ..Condition::new(ConditionKind::VipDown, "", Critical, String::new())
        };
        let announced = [0, 1000, 2000].map(|ms| {
            let time = (at_ms(ms), wall);
            let found = vec![outage.clone()];
            let facts = &site.state.facts;
            let changes = site.tracker.step(time, facts, Viewpoint::Leader, found);
            changes.len()
        });
        assert_eq!(announced, [0, 0, 1]);
    }
}
