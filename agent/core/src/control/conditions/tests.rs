//! Tests of the conditions, their tracking and the log, on three nodes with one server each.

mod alerts;
mod direct;
mod full_disks;
mod hang_alerts;
mod owner_probe;
mod packet_loss;
mod survivors;

use super::*;
use crate::control::controller::HandoverReason;
use crate::control::revert_guard::SegmentProbe;
use crate::control::vip_probe::{ProbeFailure, ProbeFault, VipFault};
use crate::model::check::{CheckKind, HealthReason};
use crate::model::{Backend, Check, ClusterConfig, GroupMember, VirtualIp};
use crate::state::ClusterState;
use crate::state::command::{AdminTarget, Command};
use crate::state::events::rating::rated;
use crate::state::events::typed::TypedEvent;
use crate::testing::*;
use Severity::{Critical, Notice, Warning};

const FAILOVER_TIMEOUT: Duration = Duration::from_millis(300);

/// A cluster that node-1 leads.
struct Site {
    state: ClusterState,
    owns: bool,
    has_quorum: bool,
    follows: bool,
    has_closed_port: bool,
    can_commit: bool,
    confirmation: Confirmation,
    survivor: Option<NodeId>,
    probe: VipVerdict,
    overlay: Overlay,
    links: LinkLosses,
    unanswered_spares: BTreeMap<ServerId, String>,
    unreachable: BTreeSet<NodeId>,
    reports: BTreeMap<NodeId, NodeReport>,
    tracker: Tracker,
    /// Seconds since the test began.
    now: u64,
}

fn site_config(check: Check) -> ClusterConfig {
    let checked = Backend {
        check: Some(check),
        ..backend("b", (1..=3).map(server).collect())
    };
    ClusterConfig {
        virtual_ips: vec![VirtualIp {
            name: "v".into(),
            address: [10, 0, 0, 100].into(),
            prefix: 24,
            routing: Default::default(),
            floating: Default::default(),
        }],
        frontends: vec![frontend("f", "b", 515)],
        ..config(vec![checked])
    }
}

impl Site {
    fn new() -> Site {
        let eligible = NodeReport {
            eligible: true,
            ..NodeReport::default()
        };
        let mut site = Site {
            state: three_members(),
            owns: true,
            has_quorum: true,
            follows: false,
            has_closed_port: false,
            can_commit: true,
            confirmation: Confirmation::Confirmed,
            survivor: None,
            probe: VipVerdict::Reachable,
            overlay: Overlay::default(),
            links: LinkLosses::default(),
            unanswered_spares: BTreeMap::new(),
            unreachable: BTreeSet::new(),
            reports: (1..=3).map(|i| (node(i), eligible.clone())).collect(),
            tracker: Tracker::new("node-1", FAILOVER_TIMEOUT, at_ms(0)),
            now: 0,
        };
        site.apply(configure(site_config(check(CheckKind::Icmp))));
        site.apply(vip_owner(1, 1, "elected in term 1"));
        site
    }

    fn wall(&self) -> Timestamp {
        Timestamp(1_000_000 + self.now * 1000)
    }

    /// Returns the lines that the agents log.
    fn apply(&mut self, command: Command) -> Vec<String> {
        let (before, at) = (self.state.facts.clone(), self.wall());
        let after = apply_at(&mut self.state, at, command);
        let lines = log::changes(&before, &after, false).into_iter();
        lines.map(|(_, line)| line).collect()
    }

    fn health(&mut self, i: u8, up: bool, why: impl Into<HealthReason>) -> Vec<String> {
        let id = self.state.facts.server_id("b", &format!("s{i}")).unwrap();
        self.apply(Command::Health(vec![health_change(id, up, why)]))
    }

    fn admin(&mut self, i: u8, state: AdminState) -> Vec<String> {
        self.apply(set_admin(AdminTarget::Node(node(i)), state, true))
    }

    fn obstacle(&mut self, i: u8, why: &str) {
        let report = self.reports.get_mut(&node(i)).unwrap();
        (report.eligible, report.why_not) = (why.is_empty(), why.to_owned());
        report.obstacle = obstacle_kind(why);
    }

    fn restart_tracker(&mut self) {
        self.tracker = Tracker::new("node-1", FAILOVER_TIMEOUT, at_ms(self.now * 1000));
    }

    fn conditions(&self) -> Vec<Condition> {
        let (facts, overlay) = (&self.state.facts, self.overlay.clone());
        let live = &facts.members.keys().copied().collect() - &self.unreachable;
        let tolerance = FaultTolerance {
            deaths: live.len().saturating_sub(2),
            critical: live,
            ..FaultTolerance::default()
        };
        let situation = Situation {
            me: node(1),
            wall: self.wall(),
            facts,
            overlay: &overlay,
            routes: &Routes::from_facts(facts, &overlay),
            serving: &Serving::default(),
            owns: self.owns,
            survivor: self.survivor,
            awaited_to_stop: &Vec::from_iter(self.unreachable.iter().copied()),
            confirmation: self.confirmation,
            probe: &self.probe,
            links: &self.links,
            unanswered_spares: &self.unanswered_spares,
            unreachable: &self.unreachable,
            reports: &self.reports,
            tolerance: Some(&tolerance),
        };
        if !self.has_quorum {
            return situation.without_quorum("node-1", "no quorum: start node-2");
        }
        let none = BTreeSet::new();
        [
            situation.conditions(),
            node_conditions(facts, (&none, &none), &self.reports),
        ]
        .concat()
    }

    fn found(&self) -> Vec<(&'static str, Severity)> {
        let conditions = self.conditions().into_iter();
        conditions.map(|c| (c.kind.word(), c.severity)).collect()
    }

    fn text(&self, kind: ConditionKind) -> Option<String> {
        let mut conditions = self.conditions().into_iter();
        conditions.find(|c| c.kind == kind).map(|c| c.text)
    }

    /// Runs the tracker. Returns each change as `SECOND NAME SEVERITY`, counting from 0.
    fn run(&mut self, seconds: u64) -> Vec<String> {
        self.run_with(seconds, Site::conditions)
    }

    fn run_with(&mut self, seconds: u64, observe: impl Fn(&Site) -> Vec<Condition>) -> Vec<String> {
        let mut all = Vec::new();
        for second in 0..seconds {
            let (time, facts) = (
                (at_ms(self.now * 1000), self.wall()),
                self.state.facts.clone(),
            );
            let (viewpoint, conditions) = match self.has_quorum {
                true if self.follows => {
                    let has_closed_port = self.has_closed_port;
                    (Viewpoint::Follower { has_closed_port }, Vec::new())
                }
                true if !self.can_commit => (Viewpoint::LeaderWithoutLog, observe(self)),
                true => (Viewpoint::Leader, observe(self)),
                false if self.survivor == Some(node(1)) => (Viewpoint::Survivor, observe(self)),
                false => (Viewpoint::Stale, observe(self)),
            };
            for change in self.tracker.step(time, &facts, viewpoint, conditions) {
                if !self.can_commit && matches!(change, Change::Record(_)) {
                    continue;
                }
                let (Change::Record(what) | Change::Raise(what) | Change::Resolve(what)) = &change;
                let TypedEvent::Condition(note) = what else {
                    panic!("{what:?}");
                };
                all.push(format!("{second} {} {}", what.kind(), note.severity.word()));
                if let Change::Record(event) = change {
                    self.apply(Command::Record(event));
                }
            }
            self.now += 1;
        }
        all
    }

    /// Moves the VIP, and returns the severities of the events about the new owner.
    fn move_vip(&mut self, from: u8, to: u8, reason: Option<HandoverReason>) -> Vec<Severity> {
        if let Some(reason) = reason {
            self.apply(Command::Record(TypedEvent::Handover {
                from: format!("node-{from}"),
                to: format!("node-{to}"),
                cause: reason.cause(),
                reason: reason.to_string(),
            }));
        }
        self.now += 1;
        let before = self.state.facts.events.last_seq();
        self.apply(vip_owner(to, self.now + 1, "elected"));
        let new = rated(&self.state.facts).filter(|r| r.event.seq > before);
        new.map(|r| r.severity).collect()
    }
}

const NONE: [&str; 0] = [];

#[test]
fn a_lost_node_is_a_warning_and_its_return_ends_it() {
    let mut site = Site::new();
    assert_eq!((site.found(), site.run(20)), (vec![], vec![]));
    site.unreachable.insert(node(2));
    assert_eq!(
        site.found(),
        [("node-down", Warning), ("redundancy-lost", Warning)]
    );
    assert_eq!(
        site.run(60),
        ["8 node-down warning", "8 redundancy-lost warning"]
    );
    site.unreachable.clear();
    assert_eq!(
        site.run(60),
        ["1 node-up warning", "1 redundancy-restored warning"]
    );
}

#[test]
fn a_restart_and_a_failover_raise_nothing() {
    let mut site = Site::new();
    site.unreachable.insert(node(2));
    site.has_quorum = false;
    assert_eq!(site.run(4), NONE);
    (site.has_quorum, site.owns) = (true, false);
    assert_eq!(site.run(4), NONE);
    site.owns = true;
    assert_eq!(site.run(3), NONE);
    site.unreachable.clear();
    assert_eq!(site.run(30), NONE);
}

#[test]
fn a_restart_raises_nothing_with_the_longest_failover_timeout() {
    let mut site = Site::new();
    site.tracker.set_failover_timeout(Duration::from_secs(10));
    site.unreachable.insert(node(2));
    assert_eq!(site.run(11), NONE);
    site.unreachable.clear();
    assert_eq!(site.run(30), NONE);
    site.unreachable.insert(node(2));
    assert_eq!(site.run(13)[0], "12 node-down warning");
}

#[test]
fn a_new_leader_ends_what_its_predecessor_began_and_repeats_nothing() {
    let mut site = Site::new();
    site.obstacle(2, "no carrier");
    assert_eq!(site.run(10), ["8 node-ineligible warning"]);
    site.restart_tracker();
    // It has no reports at first.
    let reports = std::mem::take(&mut site.reports);
    assert_eq!(site.run(1), NONE);
    site.reports = reports;
    assert_eq!(site.run(30), NONE);
    site.unreachable.insert(node(2));
    assert!(
        !site.run(30).concat().contains("node-eligible"),
        "nobody knows"
    );
    site.unreachable.clear();
    site.obstacle(2, "");
    site.restart_tracker();
    assert!(site.run(10).contains(&"3 node-eligible warning".to_owned()));
}

#[test]
fn an_isolated_node_alerts_and_sends_the_end_after_a_restart() {
    let mut site = Site::new();
    site.has_quorum = false;
    let text = site.text(ConditionKind::QuorumLost).unwrap();
    assert!(
        text.contains("start node-2") && text.contains("only if other nodes still have quorum")
    );
    let events = site.state.facts.events.last_seq();
    assert_eq!(site.run(60), ["5 quorum-lost crit"]);
    let open = site.tracker.raised();
    site.restart_tracker();
    site.tracker.resume_raised(&open);
    site.has_quorum = true;
    assert_eq!(site.run(60), ["3 quorum-restored crit"]);
    assert_eq!(site.tracker.raised(), "");
    assert_eq!(site.state.facts.events.last_seq(), events);
}

#[test]
fn planned_maintenance_is_a_notice_until_the_node_is_due_back() {
    let mut site = Site::new();
    site.admin(2, AdminState::Maintenance);
    site.unreachable.insert(node(2));
    assert_eq!(
        site.found(),
        [("node-down", Notice), ("redundancy-lost", Notice)]
    );
    assert_eq!(
        site.run(60),
        ["8 node-down notice", "8 redundancy-lost notice"]
    );
    site.admin(2, AdminState::Ready);
    assert_eq!(
        site.run(60),
        ["8 node-down warning", "8 redundancy-lost warning"]
    );
}

#[test]
fn a_server_that_gets_clients_in_its_warm_up_after_maintenance_is_announced() {
    let mut site = Site::new();
    let server = site.state.facts.server_id("b", "s2").unwrap();
    let mut restart = health_change(server, false, "restarted");
    restart.warms = true;
    site.admin(2, AdminState::Maintenance);
    site.apply(Command::Health(vec![restart]));
    site.admin(2, AdminState::Ready);
    assert_eq!(site.run(30), [""; 0]);
    let as_last_resort = |_: &Site| vec![serves_early("b/s2")];
    assert_eq!(site.run_with(30, as_last_resort), ["8 server-down warning"]);
    site.health(2, true, "L4OK");
    assert_eq!(site.run(30), [""; 0]);
    assert!(site.state.facts.open_conditions().is_empty());
}

#[test]
fn a_rolling_restart_raises_no_warning() {
    let mut site = Site::new();
    let (owner, expires) = ("rolling".to_owned(), site.wall() + Duration::from_secs(600));
    let purpose = "rolling restart".to_owned();
    site.apply(Command::Lock {
        owner: owner.clone(),
        purpose,
        expires,
    });
    site.admin(2, AdminState::Drain);
    site.unreachable.insert(node(2));
    let before = site.state.facts.events.last_seq();
    site.health(2, false, "L4CON");
    site.run(30);
    assert!(site.found().iter().all(|(_, severity)| *severity == Notice));
    let new = rated(&site.state.facts).filter(|r| r.event.seq > before);
    assert_eq!(new.map(|r| r.severity).collect::<Vec<_>>(), [Notice; 3]);
    // The restart has failed and leaves the node drained.
    site.apply(Command::Unlock { owner });
    assert_eq!(site.found()[0], ("node-down", Warning));
}

#[test]
fn a_failing_owner_is_critical_only_without_a_successor() {
    let mut site = Site::new();
    site.obstacle(1, "the bridge needs a newer kernel");
    site.obstacle(2, "no carrier");
    assert_eq!(site.text(ConditionKind::VipDown), None);
    site.obstacle(3, "no carrier");
    assert_eq!(site.found()[0], ("vip-down", Critical));
    assert!(
        site.text(ConditionKind::VipDown)
            .unwrap()
            .ends_with("needs a newer kernel")
    );
    site.owns = false;
    assert!(
        site.text(ConditionKind::VipDown)
            .unwrap()
            .contains("node-3: no carrier")
    );
    assert_eq!(site.run(6), ["5 vip-down crit"]);
}

#[test]
fn a_failing_probe_is_critical_at_once() {
    let mut site = Site::new();
    site.run(10);
    let fault = VipFault {
        owner: "node-1".into(),
        observers: vec!["node-2".into()],
        failures: Vec::new(),
        is_unanimous: true,
        is_listening: None,
        pause: None,
        route: None,
    };
    site.probe = VipVerdict::Doubtful(fault.clone());
    assert_eq!(site.run(5), ["0 vip-unreachable warning"]);
    site.probe = VipVerdict::Unreachable(fault);
    assert_eq!(site.run(5), ["0 vip-unreachable crit"]);
    site.probe = VipVerdict::Reachable;
    assert_eq!(site.run(5), ["1 vip-reachable crit"]);
}

#[test]
fn a_vip_outside_the_owners_subnet_warns_until_probes_prove_the_outage() {
    let mut site = Site::new();
    let mut config = site_config(check(CheckKind::Icmp));
    let vip = [192, 0, 2, 100].into();
    config.virtual_ips[0].address = vip;
    site.apply(configure(config));
    let mut worst_after = |i, is_confirmed| {
        let segment = &mut site.reports.get_mut(&node(i)).unwrap().vip_probe.segment;
        segment.confirmed.insert(vip, is_confirmed);
        segment.hears.insert(node(3 - i), false);
        site.conditions().remove(0)
    };
    assert!(worst_after(1, false).text.contains("may be mistyped"));
    assert_eq!(worst_after(2, true).kind, ConditionKind::SegmentFault);
    site.probe = VipVerdict::Unreachable(VipFault::default());
    assert_eq!(site.conditions()[0].kind, ConditionKind::VipDown);
}

fn probe_fault(fault: ProbeFault) -> VipFault {
    VipFault {
        owner: "node-1".into(),
        observers: vec!["node-2".into()],
        failures: vec![ProbeFailure {
            at: ([10, 0, 0, 100], 515).into(),
            fault,
            epoch: crate::base::id::Epoch(1),
        }],
        is_unanimous: true,
        is_listening: None,
        pause: None,
        route: None,
    }
}

#[test]
fn a_new_owner_announces_an_inherited_failure_only_if_it_lasts() {
    let mut site = Site::new();
    let inherited = VipVerdict::Unreachable(probe_fault(ProbeFault::NoAnswer));
    site.probe = inherited.clone();
    assert_eq!(site.run(2), NONE);
    site.probe = VipVerdict::Reachable;
    assert_eq!(site.run(10), NONE);

    site.restart_tracker();
    site.probe = inherited;
    assert_eq!(site.run(5), ["2 vip-unreachable crit"]);
}

#[test]
fn an_eased_condition_restarts_so_that_a_relapse_is_announced() {
    let mut site = Site::new();
    site.run(10);
    let fault = probe_fault(ProbeFault::NoAnswer);
    site.probe = VipVerdict::Unreachable(fault.clone());
    assert_eq!(site.run(30), ["0 vip-unreachable crit"]);
    site.probe = VipVerdict::Doubtful(fault.clone());
    assert_eq!(
        site.run(60),
        ["15 vip-reachable crit", "16 vip-unreachable warning"]
    );
    site.probe = VipVerdict::Unreachable(fault);
    assert_eq!(site.run(5), ["0 vip-unreachable crit"]);
}

#[test]
fn a_failed_probe_stays_critical_while_no_standby_can_repeat_it() {
    let mut site = Site::new();
    site.probe = VipVerdict::Unobserved;
    assert_eq!(site.run(10), NONE);
    site.probe = VipVerdict::Unreachable(probe_fault(ProbeFault::NoAnswer));
    assert_eq!(site.run(5), ["0 vip-unreachable crit"]);
    site.probe = VipVerdict::Unobserved;
    site.restart_tracker();
    assert_eq!(site.run(60), NONE);
    assert_eq!(site.found(), [("vip-unreachable", Critical)]);
    site.probe = VipVerdict::Unknown;
    assert_eq!(site.run(5), ["1 vip-reachable crit"]);

    // The owner checks its routes itself.
    site.probe = VipVerdict::Unreachable(probe_fault(ProbeFault::NoReturnRoute));
    assert_eq!(site.run(5), ["0 vip-unreachable crit"]);
    site.probe = VipVerdict::Unobserved;
    assert_eq!(site.run(5), ["1 vip-reachable crit"]);
}

/// The text should point to the shared database, not to each server.
#[test]
fn a_backend_without_a_server_is_critical_and_names_a_common_cause() {
    let mut site = Site::new();
    site.apply(configure(site_config(Check {
        addr: Some([10, 0, 0, 40].into()),
        ..check(CheckKind::Icmp)
    })));
    let timeout = |ms| HealthReason {
        took: Duration::from_millis(ms),
        ..HealthReason::from("L4TOUT")
    };
    site.health(1, false, timeout(2000));
    site.health(2, false, timeout(2001));
    let down = ("server-down", Warning);
    assert_eq!(site.found(), [down, down, ("redundancy-lost", Warning)]);
    site.health(3, false, timeout(2002));
    assert_eq!(site.found()[0], ("backend-down", Critical));
    let text = "backend b: no server is available: all servers are checked at 10.0.0.40, and that check fails: connection timed out (L4TOUT)";
    assert_eq!(site.text(ConditionKind::BackendDown).unwrap(), text);
    assert_eq!(site.run(30), NONE, "the state machine has recorded it");
    site.health(3, true, "L4OK");
    assert_eq!(
        site.run(30),
        ["1 backend-up crit", "8 redundancy-lost warning"]
    );
}

#[test]
fn the_loss_of_the_last_server_restores_no_redundancy() {
    let has = |events: &[String], name: &str| events.iter().any(|event| event.contains(name));
    let mut site = Site::new();
    site.health(1, false, "refused");
    site.health(2, false, "refused");
    assert!(has(&site.run(30), "redundancy-lost"));
    site.health(3, false, "refused");
    assert!(!has(&site.run(30), "redundancy-restored"));
    site.health(2, true, "L4OK");
    site.health(3, true, "L4OK");
    assert!(has(&site.run(30), "redundancy-restored"));
}

#[test]
fn a_backend_that_a_user_emptied_is_critical_too() {
    let mut site = Site::new();
    (1..=3).for_each(|i| drop(site.admin(i, AdminState::Maintenance)));
    assert!(
        site.text(ConditionKind::BackendDown)
            .unwrap()
            .contains("`ha-cli ready`")
    );
    assert_eq!(site.run(30), ["2 backend-down crit"]);
}

#[test]
fn a_witness_need_not_be_able_to_own_the_vip() {
    let mut site = Site::new();
    site.apply(Command::AddMember(crate::model::Member {
        role: crate::model::Role::Witness,
        ..member(4)
    }));
    site.reports.insert(node(4), NodeReport::default());
    assert_eq!(site.found(), []);
}

#[test]
fn the_warning_about_two_failovers_ends_after_ten_minutes() {
    let mut site = Site::new();
    site.apply(vip_owner(2, 2, "elected"));
    assert!(site.run(20).is_empty());
    site.apply(vip_owner(1, 3, "elected"));
    assert_eq!(site.run(590), ["2 vip-flapping warning"]);
    assert!(site.run(20).concat().contains("vip-steady"));
    assert!(site.found().is_empty());
}

#[test]
fn planned_moves_are_notices_and_do_not_count_as_flapping() {
    let mut site = Site::new();
    let maintenance = HandoverReason::Administrative {
        who: "alice".into(),
        node: "node-1".into(),
    };
    assert_eq!(site.move_vip(1, 2, Some(maintenance)), [Notice]);
    assert_eq!(
        site.move_vip(2, 3, Some(HandoverReason::Shutdown)),
        [Notice; 2]
    );
    assert_eq!(
        site.move_vip(3, 1, Some(HandoverReason::Failback)),
        [Notice; 2]
    );
    let asked = || Some(HandoverReason::Operator("alice".into()));
    assert_eq!(site.move_vip(1, 2, asked()), [Notice; 2]);
    let fault = HandoverReason::NotEligible("no carrier".into());
    assert_eq!(site.move_vip(2, 3, Some(fault)), [Warning, Notice]);
    assert_eq!(site.move_vip(3, 1, None), [Warning, Critical]);
    site.now += 100;
    assert_eq!(
        site.move_vip(2, 3, asked()),
        [Warning],
        "the owner was lost first"
    );
}

/// The expected lines follow `server.c` and `backend.c` of HAProxy.
#[test]
fn the_log_uses_the_wording_of_haproxy() {
    let mut site = Site::new();
    let status = HealthReason {
        text: "wanted 200".into(),
        took: Duration::from_millis(2),
        ..HealthReason::from("L7STS/503")
    };
    let down = "Server b/s1 is DOWN, reason: Layer7 wrong status, code: 503, info: \"wanted 200\", check duration: 2ms. 2 active and 0 backup servers left.";
    assert_eq!(site.health(1, false, status), [down]);
    let drains = "Server b/s2 enters drain state. 1 active and 0 backup servers online.";
    assert_eq!(
        site.admin(2, AdminState::Drain),
        ["node-2 set to drain", drains]
    );
    let maintenance =
        "Server b/s2 is going DOWN for maintenance. 1 active and 0 backup servers left.";
    assert_eq!(site.admin(2, AdminState::Maintenance)[1], maintenance);
    assert_eq!(
        site.health(3, false, "L4CON")[1],
        "backend b has no server available!"
    );
    let ready = "Server b/s2 is UP/READY (leaving forced maintenance).";
    assert_eq!(site.admin(2, AdminState::Ready)[1], ready);
    let up = "Server b/s3 is UP, reason: Layer4 check passed, check duration: 0ms. 2 active and 0 backup servers online.";
    assert_eq!(site.health(3, true, "L4OK"), [up]);

    // A failure between two polls is logged too.
    let before = site.state.facts.clone();
    site.health(3, false, "L4TOUT");
    site.health(3, true, "L4OK");
    let lines = log::changes(&before, &site.state.facts, false);
    assert!(
        lines[0]
            .1
            .starts_with("Server b/s3 is DOWN, reason: Layer4 timeout")
    );
    assert_eq!(lines[1..], [(Notice, up.to_owned())]);
    assert_eq!(
        log::changes(&site.state.facts, &site.state.facts, false),
        []
    );
}

#[test]
fn full_disks_on_every_node_are_no_outage() {
    let mut site = Site::new();
    for report in site.reports.values_mut() {
        (report.eligible, report.cannot_write, report.obstacle) = (false, true, ObstacleKind::Disk);
        report.disk = "its disk is full".to_owned();
    }
    assert_eq!(site.found(), [("disk-fault", Warning); 3]);
}

#[test]
fn drill_events_are_marked_and_do_not_count_as_flapping() {
    let mut site = Site::new();
    let (owner, expires) = ("drill".to_owned(), site.wall() + Duration::from_secs(600));
    site.apply(Command::Lock {
        owner: owner.clone(),
        purpose: "a drill".to_owned(),
        expires,
    });
    site.health(1, false, "L4CON");
    site.apply(Command::Record(TypedEvent::Drill {
        step: "a step".to_owned(),
    }));
    site.health(2, false, "L4CON");
    assert_eq!(site.move_vip(1, 2, None), [Warning]);
    assert_eq!(site.move_vip(2, 3, None), [Warning, Notice]);
    site.apply(Command::Unlock { owner });
    assert_eq!(site.move_vip(3, 1, None), [Warning, Notice]);
    assert_eq!(site.move_vip(1, 2, None), [Warning, Critical]);
    site.health(1, true, "L4OK");
    site.health(2, true, "L4OK");
    site.health(2, false, "L4CON");
    let changes = rated(&site.state.facts).filter(|r| r.change.is_some());
    assert_eq!(
        Vec::from_iter(changes.map(|r| r.is_during_drill)),
        [false, true, false, true, false]
    );
}

#[test]
fn a_passive_server_has_an_alert_only_while_it_does_not_answer() {
    let mut site = Site::new();
    let mut config = site_config(check(CheckKind::Icmp));
    config.backends[0].expected_up = 2;
    site.apply(configure(config));
    site.health(3, false, "L7STS");
    assert!(site.run(30).concat().contains("server-up"));
    let server = site.state.facts.server_id("b", "s3").unwrap();
    site.unanswered_spares.insert(server, "L4CON".to_owned());
    assert_eq!(site.run(60), ["8 server-down warning"]);
    site.unanswered_spares.clear();
    assert!(site.run(30).concat().contains("server-up"));
}

#[test]
fn passive_servers_are_no_warning_while_the_expected_ones_are_up() {
    let mut site = Site::new();
    let mut config = site_config(check(CheckKind::Icmp));
    config.backends[0].expected_up = 2;
    site.apply(configure(config));
    site.health(3, false, HealthReason::from_text("refused"));
    assert_eq!(site.found(), [("server-down", Notice)]);
    site.health(2, false, HealthReason::from_text("refused"));
    let down = ("server-down", Warning);
    assert_eq!(site.found(), [down, down, ("redundancy-lost", Warning)]);
}

#[test]
fn an_eligible_owner_without_its_address_is_an_outage() {
    let mut site = Site::new();
    for report in site.reports.values_mut() {
        report.vip_probe.native.get_or_insert_default().outage = Some("duplicate".to_owned());
    }
    assert_eq!(site.found(), [("vip-down", Severity::Critical)]);
}

#[test]
fn a_node_that_boots_in_maintenance_alerts_if_the_vip_has_no_owner() {
    let mut site = Site::new();
    site.admin(1, AdminState::Maintenance);
    site.has_quorum = false;
    for result in [
        SegmentProbe::Silent,
        SegmentProbe::NoSegment,
        SegmentProbe::Claimed,
        SegmentProbe::Free,
    ] {
        assert_eq!(site.run(6), [""; 0]);
        let now = at_ms((site.now - 1) * 1000);
        assert!(site.tracker.needs_survey(now, &site.state.facts));
        site.tracker.on_survey(now, result);
    }
    assert_eq!(site.run(1).len(), 1);
}

#[test]
fn a_node_that_boots_in_maintenance_waits_for_its_switch_port() {
    let mut site = Site::new();
    site.admin(1, AdminState::Maintenance);
    site.has_quorum = false;
    assert_eq!(site.run(90), [""; 0]);
    assert_eq!(site.run(1).len(), 1);
}

#[test]
fn missing_beacons_are_critical_only_with_failed_probes() {
    let mut site = Site::new();
    let own = &mut site.reports.get_mut(&node(1)).unwrap().vip_probe.segment;
    own.confirmed.insert([10, 0, 0, 100].into(), false);
    own.hears.insert(node(2), false);
    assert_eq!(site.conditions()[0].severity, Warning);
    site.probe = VipVerdict::Unreachable(VipFault::default());
    assert_eq!(site.conditions()[0].kind, ConditionKind::VipDown);
}
