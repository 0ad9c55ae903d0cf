//! Deliberate bugs, injected through the world, the settings or the network, that test the
//! invariants.

mod table;

use super::plan::Theme;
use super::{LONG_FAILOVER_TIMEOUT, Run};

pub use table::ALL;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Planted {
    #[default]
    Nothing,
    /// The quick probes of a frozen machine mark its servers down.
    ProbesCountAsChecks,
    /// Only failed checks start a warm-up.
    RestartUnreported,
    /// A warming server takes no client, even if no other is left.
    NoLastResort,
    /// A client leaves its server as soon as one port closes.
    DivertsForOnePort,
    /// A client that moves keeps its sessions to its old server.
    MoveKeepsSessions,
    /// A short step of the wall clock expires the sticky sessions.
    ExpiresByWallClock,
    /// A node that boots in maintenance alerts its lack of quorum at once.
    PagesInMaintenance,
    /// A rebalancing takes a device for idle while its connection is open.
    MovesConnected,
    /// The status is OK while warming servers take the clients.
    StatusOmitsWarnings,
    /// The status becomes CRITICAL only when the checks have marked every server down.
    StatusAwaitsChecks,
    /// The status shows an outage in time, but its alert waits for the checks.
    AlertAwaitsChecks,
    /// One failed server causes a critical alert, although the others serve.
    PagesForOneServer,
    /// The rate limit holds the first mail about a problem.
    HoldsNewProblem,
    /// No mail reports the end of a problem.
    NeverResolves,
    /// The history dates an outage from its first timeout instead of its first failed connect.
    HistoryStartsLate,
    /// A new agent does not know which listeners its previous run saw.
    ForgetsListeners,
    /// A server that fails its checks loses its jobs, although it is only busy.
    DownCutsJobs,
    /// The warm-up after a restart of one service cuts the jobs of the others.
    WarmUpCutsJobs,
    /// One refused connection cuts the other jobs from that address.
    MoveCutsJobs,
    /// The first failure of an edited check marks its server down.
    EditForgetsHealth,
    /// An owner without source ports finds every server down, and keeps the VIP.
    ShortageFailsChecks,
    /// An owner that loses its lease resets its sessions, although it regains the VIP.
    PauseResetsJobs,
    /// The next owner resets the connections of a frozen one at once.
    TakeoverResetsJobs,
    /// A follower counts its own isolation as the leader's silence.
    NoFirstTurn,
    /// The VIP owner overlooks unanswered requests.
    OverlooksHang,
    /// The VIP owner stops hearing of replies, and takes each session for unanswered.
    InventsHang,
    /// A candidate waits less long for a vote than a slow disk takes to store it.
    IgnoresLateVotes,
    /// A planned move of the VIP resets the open connections.
    HandoverResetsJobs,
    /// A former owner takes the permit for its open connections for a lease.
    FormerOwnerAccepts,
    /// A former owner keeps sending although no owner's reply reaches it.
    OutlastsElement,
    /// The VIP completes handshakes while every server is down.
    AcceptsWithoutServer,
    /// An accepted job is reset after its retries.
    JobDoesNotWait,
    /// A session counts as idle as soon as its last block is answered.
    IdleBetweenBlocks,
    /// A shutdown waits for no job at its servers.
    ShutdownCutsJobs,
    /// An idle connection to an emptied machine stays open.
    KeepsIdleConnections,
    /// A shutdown waits for a moment at which no session is a job.
    ForgetsIdleSessions,
    /// The proxy tells nobody of its jobs.
    HidesCutJobs,
    /// A machine that shuts down keeps getting new jobs.
    ShutdownUnannounced,
    /// A sticky session expires under an open connection.
    ExpiresWhileConnected,
    /// A restarted voter does not wait out its earlier lease grant.
    NoWaitAfterRestart,
    /// The lease lasts 450 ms, but its grant only 300.
    LeaseTooLong,
    /// A handover reports the release before the VIP is gone.
    ReleasedBeforeAway,
    /// Writes are acknowledged before they are flushed.
    AcknowledgesBeforeFlush,
    /// A session is forwarded before its binding is committed.
    ForwardsBeforeCommit,
    /// A successful connection counts as failed, so a client leaves a usable server.
    RedispatchesUsable,
    /// The proxy ignores the lease.
    ProxyIgnoresLease,
    /// A node's clock stops while it is paused.
    ClockStopsInPause,
    /// Clocks are 30 % too slow or too fast.
    DriftBeyondMargin,
    /// A witness acts as a server.
    WitnessHolds,
    /// A voter grants every lease request.
    GrantsToTwo,
    /// Leadership is transferred before the release arrives.
    TransferBeforeRelease,
    /// A lease counts from the arrival of the grant.
    CountedFromArrival,
    /// A voter grants the lease to a leader of an earlier term.
    IgnoresLaterTerm,
    /// While the membership is joint, only its new half counts.
    HalfOfJoint,
    /// Grants are counted against the membership of a second ago.
    StaleMembership,
    /// A pre-vote is recorded as a vote.
    PreVoteWrittenDown,
    /// A user's command is acknowledged without being in the log.
    OrderOnOneNode,
    /// Check results are not replicated, so a new leader assumes that all servers are up.
    HealthForgotten,
    /// A snapshot leaves out the bindings.
    SnapshotWithoutBindings,
    /// The VIP owner counts no sessions, so a drain appears finished.
    SessionsNotCounted,
    /// The VIP owner never receives its session counts.
    DrainsNeverEnd,
    /// A drained VIP owner hands over at once.
    DrainMovesAddress,
    /// Wall clocks are 20 s ahead of the user's.
    WallClockAhead,
    /// The replicated state depends on the local clock.
    OwnClock,
    /// A leader writes its newest record version instead of the active one.
    WritesAtNewest,
    /// A version is activated before every member has reported support for it.
    Impersonates,
    /// One refused connection rebinds a client.
    LeavesAtFirstRefusal,
    /// A client whose server is suspect is bound elsewhere.
    SuspicionRebinds,
    /// A retry counts as a new request.
    RequestsForgotten,
    /// Changes apply regardless of the version that their author saw.
    ExpectedUnchecked,
    /// A leader answers reads without a valid lease.
    StaleReads,
    /// A binding expires too soon after its last use.
    DiesEarly,
    /// A voter accepts a release from any node.
    ReleasesFromAnyone,
    /// The proxy ignores an override that forces a server down.
    OverrideIgnored,
    /// The proxy ignores pins.
    PinIgnored,
    /// A recovered group member is held back a thousand times too long.
    SpillOverStays,
    /// New clients ignore the priority of group members.
    GroupIgnored,
    /// A client that could use any server queues for a single one.
    WaitsForOne,
    /// A voter votes despite its lease grant.
    VoteGuardOff,
    /// A snapshot omits the answers to requests.
    SnapshotWithoutAnswers,
    /// Only the leader applies a change of IP address.
    RelocationsLost,
    /// A leader counts its own grant even if it was refused.
    OwnLeaseCounts,
    /// Members are removed without checking for a quorum.
    RemovesUnasked,
    /// An agent starts on a disk with a failed flush.
    TrustsFailedFlush,
    /// The log is compacted before its snapshot is durable.
    SnapshotNotAwaited,
    /// A node with a missing log starts a new one and votes again.
    ForgetsInSilence,
    /// An upgrade keeps the snapshot and drops the log entries after it.
    UpgradeDropsTail,
    /// After a handover starts, only its target gets votes.
    VotesForTargetOnly,
    /// Lease requests wait for the state machine.
    LeaseWaitsForState,
    /// The kernel's VIP entry never expires.
    FenceWithoutLife,
    /// Large entries and snapshots get no extra time, so they are resent for ever.
    LargeInAHurry,
    /// A tracking server is always up.
    TrackIgnored,
    /// An action starts when it is proposed.
    BegunNotCommitted,
    /// The result of an action is never reported.
    DoneLost,
    /// Two runners execute the same turn.
    TwoRunners,
    /// A former member starts without asking its peers.
    ReturnsUnasked,
    /// A sole voter takes a silent network for a free one.
    ClaimsOnSilence,
    /// A sole voter replicates without comparing logs.
    HistoriesNotCompared,
    /// Diverged nodes meet only over the peer port.
    BeaconsLost,
    /// A fenced sole voter keeps its vote.
    VoteNotSurrendered,
    /// A node at a new address is accepted although its original answers.
    OriginalNotAsked,
    /// An unconfirmed sole voter ignores other claims.
    UnconfirmedDefends,
    /// A server becomes active before its node accepts packets.
    ActiveBeforeInstall,
    /// A stopped server becomes active while its node still resets connections.
    ReturnsWithoutJoining,
    /// A removed server is deleted while the VIP owner still sends it new clients.
    DeletedBeforeLeaving,
    /// A removed server is deleted although it has connections.
    DeletedWithConnections,
    /// A drain does not count direct connections.
    DrainIgnoresConnections,
    /// A node takes the VIP before its kernel has the current table.
    StaleTakeover,
    /// A search that cannot ask every server ends in a reset.
    PartialSearchResets,
    /// The VIP owner does not search other nodes for the socket of a returned packet.
    NoSearch,
    /// A restarted agent installs the old tables that it replays from its log.
    ReplayedTables,
    /// Sticky sessions do not reach the kernel.
    StickyNotMirrored,
    /// A phase of a timing change ends without waiting for the other members.
    PhaseEndsEarly,
    /// A node reports new timers before they are on its disk.
    TimersNotDurable,
    /// A starting voter waits only for the new, shorter failover timeout.
    WaitsForNewGrant,
    /// A shorter grant replaces a longer one that has not expired.
    GrantCutShort,
    /// The leader assumes that each grant has the configured length.
    GrantLengthAssumed,
    /// The leader uses the longer lease before all members give longer grants.
    LeaseGrowsFirst,
    /// An owner renews its fence although no host answers it.
    RenewsOnSilence,
    /// A leader takes a survivor's beacon for that of an owner with quorum.
    LeaderSkipsProbe,
    /// A leader probes although the VIP has just had an owner.
    LeaderAlwaysProbes,
    /// Candidates send no beacons.
    ClaimsUnannounced,
    /// A survivor ignores a leader that is ready to serve.
    SurvivorKeepsVip,
    /// Only beacons keep a candidate from claiming.
    ForeignAnswerIgnored,
    /// A survivor hands over without comparing the member's log.
    YieldsToAnyMember,
    /// An owner ignores another owner's beacons.
    RivalIgnored,
    /// No beacon goes through the gateway.
    RelayLost,
    /// Any host's answer counts as the gateway's.
    GuestProvesLink,
    /// A node that boots does not know that a gateway has answered before.
    ForgetsGateway,
    /// A leader offers its leadership to the survivor that has bridged its election.
    SurvivorUndoesMove,
    /// A candidate claims although a peer hears the owner.
    PeerIgnored,
    /// The change to `"stop"` does not wait for an absent member.
    StopsAtOnce,
    /// A survivor ignores the news of its removal.
    RemovalIgnored,
    /// A survivor ignores a recovered cluster.
    GenerationIgnored,
    /// `"serve"` is accepted although the servers are on different segments.
    ServesOnTwoSegments,
}

impl Planted {
    pub fn named(word: &str) -> Option<Bug> {
        ALL.iter().find(|bug| bug.word == word).copied()
    }

    /// The name for `--planted`, or `None` if no bug is planted.
    pub fn word(self) -> Option<&'static str> {
        ALL.iter()
            .find(|bug| bug.planted == self)
            .map(|bug| bug.word)
    }
}

/// A planted bug, with the conditions for detecting it.
#[derive(Clone, Copy, Debug)]
pub struct Bug {
    pub word: &'static str,
    pub planted: Planted,
    /// The theme that exposes it.
    pub theme: Theme,
    /// The prefixes of the violations that count as detecting it.
    pub found_by: &'static [&'static str],
    /// The tests leave it to `--planted`, because it may take many seeds.
    pub is_slow: bool,
}

impl Bug {
    const fn slow(self) -> Bug {
        Bug {
            is_slow: true,
            ..self
        }
    }

    pub fn run(&self, seed: u64, length: u64) -> Run {
        let mut run = Run {
            planted: self.planted,
            scenario: super::site::Scenario::ROUTINE,
            ..Run::themed(seed, length, self.theme)
        };
        // A broken grant matters only if another leader is elected during the lease.
        if let Planted::NoWaitAfterRestart | Planted::ReleasesFromAnyone = self.planted {
            run.failover_timeout = LONG_FAILOVER_TIMEOUT;
        }
        match (self.planted, run.nodes) {
            // This bug needs a witness.
            (Planted::WitnessHolds, _) => Run {
                nodes: 3,
                witness: true,
                ..run
            },
            // A single node has no peer to conflict with, and an absence is played with three.
            (_, 1) | (Planted::IdleBetweenBlocks | Planted::HidesCutJobs, _) => Run {
                nodes: 3,
                witness: false,
                ..run
            },
            _ => run,
        }
    }

    pub fn is_found_by(&self, violation: &str) -> bool {
        self.found_by
            .iter()
            .any(|beginning| violation.starts_with(beginning))
    }
}

const fn bug(
    word: &'static str,
    planted: Planted,
    theme: Theme,
    found_by: &'static [&'static str],
) -> Bug {
    Bug {
        word,
        planted,
        theme,
        found_by,
        is_slow: false,
    }
}
