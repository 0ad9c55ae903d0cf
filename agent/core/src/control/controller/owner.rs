//! Decides which node owns the VIP.
//!
//! Raft elects a leader, and only the leader can hold a lease. The controller therefore chooses an
//! owner by handing leadership over. The four lists below are the whole order of precedence.
//!
//! # 1. Whether the leader takes the VIP
//!
//! A leader with a lease takes the VIP, unless one of these rules holds it back:
//!
//! rule | decided in
//! ---|---
//! It is a witness, is fenced, or lacks the committed log or the table of direct mode. | `takeover`
//! It is ineligible, and another node can be elected. | `takeover`
//! A check of the VIP bars it, is pending, or fails while a better node may exist. | `takeover`
//! It won the election while warming up or out of service, and a better node may exist. | `application`
//! A survivor may be answering for the VIP. | `survival`
//!
//! # 2. Why the leader hands over
//!
//! In each step, the first handover that starts wins, and no later reason changes its target. Among
//! rows 4 to 9, only the first reason that applies is tried, even if it has no target.
//!
//! no. | reason | target | decided in
//! ---|---|---|---
//! 1 | A user asks, the agent stops, or a draining owner becomes idle. | the named node, or the first successor | the event's sender
//! 2 | The VIP is unreachable through the owner's fault. | a node that has not been tried | `vip_watch`
//! 3 | The drain of a failover-only owner is due. | the first successor, if it is ready | `drains`
//! 4 | The Raft log is stuck. | the first successor | `handover_policy`
//! 5 | No quorum grants the lease. | the first successor, if it is ready | `handover_policy`
//! 6 | The leader is a witness, is ineligible, or reaches no host. | the first successor, or else a better last resort | `handover_policy`
//! 7 | The leader is in maintenance. | the first successor, unless that is too | `handover_policy`
//! 8 | Its drain has expired, or it was elected while warming up or drained. | the first successor, if that serves better | `application`
//! 9 | Failback is due. | the preferred node | `handover_policy`
//!
//! # 3. Which node is the first successor
//!
//! `successor` ranks the servers that are reachable, electable and eligible. Each criterion only
//! breaks the ties of those before it:
//!
//! 1. It reaches a host on the segment, while the leader waits for such proof.
//! 2. It is ready rather than drained, and drained rather than in maintenance.
//! 3. Its link is stable, if the only vote must move to it.
//! 4. It has not recently given up an unreachable VIP.
//! 5. It is not warming up.
//! 6. It has the longest log, and then the lowest ID.
//!
//! `vip_watch` ranks the same servers by its own attempts, then by criterion 2 and the ID. A last
//! resort is a server that is ineligible only because of a check of the VIP or a full disk.
//!
//! # 4. What prevents a handover
//!
//! `Controller::start_handover` refuses while this node serves as a survivor, and for a target that
//! cannot get a vote. Unless the agent is stopping, it also refuses if the election might not
//! finish: the only vote would cross an unstable link, or too few voters can write (`disks`).

pub mod application;
pub mod disks;
pub mod handover;
pub mod handover_policy;
pub mod leader_history;
pub mod ownership;
pub mod successor;
pub mod takeover;
pub mod vip_watch;
