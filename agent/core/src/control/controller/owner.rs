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
//! wins, Raft's own timer lets any voter campaign. After a pause in which a follower heard nobody,
//! the last leader comes before all of them (`first_turn`).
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
//! Survivors are possible, and one may be answering for the VIP, or no host or gateway answers. | `survival`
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
//! no. | reason | urgency | decided in
//! ---|---|---|---
//! 1 | A user asks. | the named node, or else `Forced`, within `may_take_over` | the API
//! 1 | The agent stops. | `SHUTDOWN` | the node
//! 1 | The machine shuts down, and its jobs have ended. | `Planned` | the node
//! 1 | A draining failover-only owner becomes idle, and its successor is not warming up. | `Planned` | `leader`
//! 2 | The VIP is unreachable through the owner's fault. | `Needed`, among the untried nodes | `vip_watch`
//! 3 | The drain of a failover-only owner expires, and `ready` follows it. | `Planned` | `drains`
//! 4 | The Raft log is stuck. | `Forced` | `handover_policy`
//! 5 | No quorum grants the lease. | `Advisable` | `handover_policy`
//! 6 | A survivor serves, has the log and can write, and did not claim during a handover. | `Forced`, to the survivor | `successor`
//! 7 | The leader is a witness, is ineligible, or reaches no host. | `Forced`, and later `LastResort` | `handover_policy`
//! 7 | The owner has run out of sockets, and no owner has moved for that within an hour. Until then it counts as eligible here. | `Forced` | `shortage`
//! 8 | The leader is in maintenance, and its successor has read a beacon. | `Needed` | `handover_policy`
//! 9 | The leader is emptying its machine, its connections would survive the move, and its successor has read a beacon. | `Planned` | `handover_policy`
//! 9 | The drain of a failover-only owner has expired, and its successor has read a beacon. | `Planned` | `application`
//! 9 | The leader was elected while warming up or drained, and its successor serves better. | `Forced` | `application`
//! 10 | Failback is due. | `Optional`, to the preferred node | `handover_policy`
//!
//! `candidate` ranks the nodes, and says which of them suit each urgency.
//!
//! # What prevents a handover
//!
//! `Controller::start_handover` refuses while this node serves as a survivor, and for a target that
//! cannot get a vote. Unless the agent is stopping, it also refuses if the election might not
//! finish: the only vote would cross an unstable link, too few voters can write, or the owner's
//! disk has just failed. The last two do not hold back a witness or a barred leader (`disks`).

pub mod application;
pub mod candidate;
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
