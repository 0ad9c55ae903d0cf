//! Decides which node owns the VIP.
//!
//! Only the Raft leader can hold a lease. The controller therefore chooses an owner by timing the
//! campaigns after a failure, and otherwise by handing leadership over. Without quorum, the rules
//! for a [survivor](crate::control::survivor) apply in place of the lists below.
//!
//! # Who campaigns when the leader fails
//!
//! `campaign` gives turns to the voting servers with the best administrative state: first the
//! preferred node, then the others by ID. An ineligible node lets its turn pass. If none of them
//! wins, Raft's own timer lets any voter campaign.
//!
//! # Whether the leader takes the VIP
//!
//! A leader with a lease takes the VIP, unless one of these rules holds it back:
//!
//! rule | decided in
//! ---|---
//! It is a witness, is fenced, is a sole voter with an unconfirmed log, or lacks the committed log or the table of direct mode. | `takeover`
//! It is ineligible, and another node can be elected. | `takeover`
//! A check of the VIP bars it, is pending, or fails while a better node may exist. | `takeover`
//! It won the election while warming up or out of service, and a better node may exist. | `application`
//! Survivors are possible, and one may be answering for the VIP, or no host answers. | `survival`
//! No interface with a VIP has a carrier. | `leader`
//!
//! # Why the leader hands over
//!
//! In each step, the first handover that starts wins, and no later reason changes its target. Rows 6
//! to 10 wait until the leader has applied an entry of its term, and until an elected survivor has
//! announced itself as the owner.
//! A witness, an ineligible leader and
//! one in maintenance try no later row, even if they find no target.
//!
//! no. | reason | target | decided in
//! ---|---|---|---
//! 1 | A user asks. | the named node, or the first successor if it is ready | the API
//! 1 | The agent stops. | the first successor, or else any last resort | `successor`
//! 1 | A draining failover-only owner becomes idle. | the drain successor, unless it is warming up | `leader`
//! 2 | The VIP is unreachable through the owner's fault. | an untried node, or else one that may be tried again | `vip_watch`
//! 3 | The drain of such an owner expires, and `ready` follows it. | the drain successor | `drains`
//! 4 | The Raft log is stuck. | the first successor | `handover_policy`
//! 5 | No quorum grants the lease. | the first successor, if it is ready | `handover_policy`
//! 6 | A survivor serves, has the log and can write. | the survivor | `successor`
//! 7 | The leader is a witness, is ineligible, or reaches no host. | the first successor, or else a better last resort | `handover_policy`
//! 7 | The owner has run out of sockets, and no owner has moved for that within an hour. Until then it counts as eligible here. | the first successor | `shortage`
//! 8 | The leader is in maintenance. | the first successor, unless it is also in maintenance | `handover_policy`
//! 9 | The leader is draining for maintenance, and its connections would survive the move. | the drain successor | `handover_policy`
//! 9 | The drain of a failover-only owner has expired. | the drain successor | `application`
//! 9 | The leader was elected while warming up or drained. | the first successor, if that serves better | `application`
//! 10 | Failback is due. | the preferred node | `handover_policy`
//!
//! # Which node is the first successor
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
//! The drain successor is the first successor, if that is ready and would keep the VIP. A last resort
//! is a server that is ineligible only because of a check of the VIP, a full disk or a lack of
//! sockets. `vip_watch` leaves out nodes in maintenance, and ranks by its own attempts, then by
//! criterion 2 and the ID.
//!
//! # What prevents a handover
//!
//! `Controller::start_handover` refuses while this node serves as a survivor, and for a target that
//! cannot get a vote. Unless the agent is stopping, it also refuses if the election might not
//! finish: the only vote would cross an unstable link, too few voters can write, or the owner's
//! disk has just failed. The last two do not hold back a witness or a barred leader (`disks`).

pub mod application;
pub mod disks;
pub mod handover;
pub mod handover_policy;
pub mod leader_history;
pub mod ownership;
pub mod pause;
pub mod shortage;
pub mod successor;
pub mod takeover;
pub mod vip_watch;
