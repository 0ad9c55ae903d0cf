//! Repeated or late removals, promotions and leader moves take effect only once.

use std::collections::BTreeSet;
use std::time::Duration;

use ha_core::base::id::NodeId;
use ha_core::model::Member;
use ha_core::state::command::Command;
use ha_node_transport::threads::control;
use ha_os::boot_now;
use ha_proto::control::control_client::ControlClient;
use ha_proto::control::{
    ApplyRequest, Asked, LockRequest, MoveLeaderRequest, PromoteMemberRequest, RemoveMemberRequest,
    SetStateRequest, StatusRequest,
};
use tonic::Code;
use tonic::transport::Channel;

use crate::wire::certificates::{Cluster, id};
use crate::wire::diffs::{connect, with_access};
use crate::wire::nodes::{Running, SOON, cluster, member, owner, stamped, until};

type Client = ControlClient<Channel>;

/// Retries while there is no leader, as `ha-cli` does, because the test machine may be busy.
async fn with_retries<T>(mut ask: impl AsyncFnMut() -> Result<T, Code>) -> Result<T, Code> {
    let began = boot_now();
    loop {
        match ask().await {
            Err(Code::Unavailable) if boot_now().saturating_since(began) < SOON => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            answer => return answer,
        }
    }
}

/// Waits for a VIP owner and returns its index.
fn who_holds(nodes: &[Running]) -> usize {
    until("a VIP owner", || owner(nodes).is_some());
    owner(nodes).expect("a VIP owner")
}

fn attempt(request: u128, age_ms: u64) -> Option<Asked> {
    let id = format!("{request:032x}");
    Some(Asked { id, age_ms })
}

async fn remove(client: &mut Client, node: &str, asked: Option<Asked>) -> Result<String, Code> {
    let question = RemoveMemberRequest {
        node: node.to_owned(),
        asked,
        ..RemoveMemberRequest::default()
    };
    with_retries(async || {
        let question = with_access(question.clone(), "admin");
        let answer = client.remove_member(question).await;
        answer.map(|a| a.into_inner().message).map_err(|s| s.code())
    })
    .await
}

async fn promote(client: &mut Client, node: &str, asked: Option<Asked>) -> Result<String, Code> {
    let question = PromoteMemberRequest {
        node: node.to_owned(),
        asked,
        ..PromoteMemberRequest::default()
    };
    with_retries(async || {
        let question = with_access(question.clone(), "admin");
        let answer = client.promote_member(question).await;
        answer.map(|a| a.into_inner().message).map_err(|s| s.code())
    })
    .await
}

/// Adds a member with this name that is not running.
async fn another_under_its_name(leader: &Running, id: NodeId, name: &str) {
    let member = Member {
        id,
        name: name.to_owned(),
        checks: BTreeSet::new(),
        ..member(0, ([127, 0, 0, 1], 1).into())
    };
    let stamped = stamped(Command::AddMember(member));
    let added = with_retries(async || {
        let added = leader.node.consensus.propose(stamped.clone()).await;
        added.map_err(|_| Code::Unavailable)
    });
    let added = added.await.expect("committed");
    added.expect("it is a member");
}

#[test]
fn a_late_retry_spares_a_new_node_of_the_same_name() {
    let nodes = cluster(&Cluster::new());
    let holds = who_holds(&nodes);
    let (goes, asks) = ((holds + 1) % 3, (holds + 2) % 3);
    let name = format!("node-{}", goes + 1);
    let test = control().expect("threads");
    test.block_on(async {
        let mut client = connect(&nodes, asks, holds);
        let first = remove(&mut client, &name, attempt(1, 0)).await;
        assert!(
            first.as_ref().is_ok_and(|m| m.contains("was removed")),
            "{first:?}"
        );
        let again = remove(&mut client, &name, attempt(1, 900)).await;
        assert_eq!(again, first, "a retry gets the same reply");
        let other = remove(&mut client, &name, attempt(2, 0)).await;
        assert_eq!(other, Err(Code::NotFound), "a new request is not a retry");

        another_under_its_name(&nodes[holds], id(13), &name).await;
        let late = remove(&mut client, &name, attempt(1, 2000)).await;
        assert_eq!(late, first);
        let facts = nodes[holds].node.consensus.facts();
        assert!(facts.members.contains_key(&id(13)), "the new member stays");
    });
}

#[test]
fn draining_a_second_server_needs_a_confirmation() {
    let nodes = cluster(&Cluster::new());
    let holds = who_holds(&nodes);
    let servers = [1, 2, 3].map(|n| format!("{{ name = 's{n}', address = '127.0.1.{n}' }}"));
    let apply = ApplyRequest {
        text: format!("[[backend]]\nname = 'b'\nserver = [{}]", servers.join(",")),
        ..ApplyRequest::default()
    };
    control().expect("threads").block_on(async {
        let mut client = connect(&nodes, (holds + 1) % 3, holds);
        let applied = with_retries(async || {
            let reply = client.apply(with_access(apply.clone(), "admin")).await;
            reply.map(|r| r.into_inner().problems).map_err(|s| s.code())
        });
        assert_eq!(applied.await, Ok(vec![]));
        for (target, yes, expected) in [
            ("b/s1", false, Ok(())),
            ("b/s2", false, Err(Code::FailedPrecondition)),
            ("b/s2", true, Ok(())),
            // The last usable server still needs `force`.
            ("b/s3", true, Err(Code::FailedPrecondition)),
        ] {
            let drain = SetStateRequest {
                target: target.to_owned(),
                state: "drain".to_owned(),
                yes,
                ..SetStateRequest::default()
            };
            let result = with_retries(async || {
                let reply = client.set_state(with_access(drain.clone(), "admin")).await;
                reply.map(drop).map_err(|s| s.code())
            });
            assert_eq!(result.await, expected, "{drain:?}");
        }
    });
}

/// Otherwise maintenance would be blocked until the lock expires.
#[test]
fn a_late_retry_does_not_reacquire_a_released_lock() {
    let nodes = cluster(&Cluster::new());
    let holds = who_holds(&nodes);
    let locked = || {
        let facts = nodes[holds].node.consensus.facts();
        facts.maintenance.as_ref().map(|lock| lock.owner.clone())
    };
    let test = control().expect("threads");
    test.block_on(async {
        let mut client = connect(&nodes, (holds + 1) % 3, holds);
        let mut ask = async |release, asked: Option<Asked>| {
            let question = LockRequest {
                owner: "me".to_owned(),
                ttl_ms: 60_000,
                release,
                asked,
                ..LockRequest::default()
            };
            let client = &mut client;
            with_retries(async || {
                let answer = client.lock(with_access(question.clone(), "admin")).await;
                answer.map(|a| a.into_inner()).map_err(|s| s.code())
            })
            .await
            .expect("the request succeeds")
        };
        ask(false, attempt(1, 0)).await;
        assert_eq!(locked().as_deref(), Some("me"));
        ask(true, attempt(2, 0)).await;
        ask(false, attempt(1, 900)).await;
        assert_eq!(locked(), None, "the late copy changes nothing");
        ask(false, attempt(3, 0)).await;
        assert_eq!(
            locked().as_deref(),
            Some("me"),
            "a new request is not a retry"
        );
        ask(true, attempt(2, 1800)).await;
        assert_eq!(
            locked().as_deref(),
            Some("me"),
            "a late release changes nothing"
        );
    });
}

#[test]
fn a_retried_promotion_gets_the_same_reply() {
    let nodes = cluster(&Cluster::new());
    let holds = who_holds(&nodes);
    let (learner, asks) = ((holds + 1) % 3, (holds + 2) % 3);
    let name = format!("node-{}", learner + 1);
    let leader = &nodes[holds].node.consensus;
    let node = id(learner as u128 + 1);
    let test = control().expect("threads");
    test.block_on(async {
        let mut client = connect(&nodes, asks, holds);
        let demoted = with_retries(async || {
            let voters = leader.raft_status().voters;
            let voters: BTreeSet<_> = voters.into_iter().flatten().collect();
            let rest = voters.iter().copied().filter(|n| *n != node).collect();
            let demoted = leader.set_voters(&voters, rest).await;
            demoted.map_err(|_| Code::Unavailable)
        });
        demoted.await.expect("it is a learner");
        let first = promote(&mut client, &name, attempt(1, 0)).await;
        assert_eq!(first, Ok(format!("{name} is now a voter")));
        assert!(leader.raft_status().votes(node));
        let again = promote(&mut client, &name, attempt(1, 900)).await;
        assert_eq!(again, first);
        let other = promote(&mut client, &name, attempt(2, 0)).await;
        assert_eq!(other, Ok(format!("{name} is already a voter")));
    });
}

#[test]
fn a_retried_move_does_not_move_the_new_leader() {
    let nodes = cluster(&Cluster::new());
    let holds = who_holds(&nodes);
    let test = control().expect("threads");
    test.block_on(async {
        let mut client = connect(&nodes, (holds + 1) % 3, holds);
        let status = client.status(with_access(StatusRequest {}, "viewer")).await;
        let status = status.expect("a status").into_inner();
        let away = MoveLeaderRequest {
            from: status.leader.clone(),
            expect_term: status.term,
            ..MoveLeaderRequest::default()
        };
        let moved = client.move_leader(with_access(away.clone(), "admin")).await;
        let moved = moved.expect("moved").into_inner();
        assert_eq!(moved.from, status.leader);
        assert_ne!(moved.to, status.leader);
        let leads = nodes.iter().position(|n| {
            let names = n.node.consensus.facts();
            names.node_name(n.node.consensus.me()) == moved.to
        });
        let leads = leads.expect("one of them");
        until("the new leader to own the VIP", || {
            owner(&nodes) == Some(leads)
        });
        let term = nodes[leads].node.consensus.raft_status().term;

        let mut client = connect(&nodes, (holds + 1) % 3, leads);
        let again = client.move_leader(with_access(away.clone(), "admin")).await;
        let again = again.expect("the retry succeeds").into_inner();
        assert_eq!((&again.from, &again.to), (&moved.from, &moved.to));
        // A late request for another target is refused.
        let third = (0..3)
            .find(|n| ![holds, leads].contains(n))
            .expect("a third");
        let late = MoveLeaderRequest {
            to: format!("node-{}", third + 1),
            ..away
        };
        let late = client.move_leader(with_access(late, "admin")).await;
        let refused = late.expect_err("nothing is moved");
        assert_eq!(refused.code(), Code::Aborted, "{refused:?}");
        assert_eq!(
            nodes[leads].node.consensus.raft_status().term,
            term,
            "no election took place"
        );
        assert_eq!(owner(&nodes), Some(leads));
    });
}
