//! Bugs that are put in on purpose, through the world, the settings or the wire, to see that an invariant finds them.

mod bug;
mod table;

pub use bug::Bug;
pub use table::ALL;

/// One of them, or none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Planted {
    /// The product as it is.
    #[default]
    Nothing,
    /// A voter that restarts does not wait out what it may have promised.
    NoWaitAfterRestart,
    /// A lease of 450 ms under a promise of 300.
    LeaseTooLong,
    /// A handover says that the address is away before it is.
    ReleasedBeforeAway,
    /// Writes are acknowledged before they are flushed.
    AcknowledgesBeforeFlush,
    /// A binding is forwarded before it is committed.
    ForwardsBeforeCommit,
    /// A connect that worked counts as failed: a client is sent away from a server that is usable.
    RedispatchesUsable,
    /// The proxy does not look at the lease.
    ProxyIgnoresLease,
    /// A node's clock stands still while it is paused.
    ClockStopsInPause,
    /// Clocks are 30 % too slow or too fast.
    DriftBeyondMargin,
    /// A witness that believes to be a server.
    WitnessHolds,
    /// A voter promises itself to whoever asks.
    PromisesToTwo,
    /// Leadership is handed over before the release is heard.
    TransferBeforeRelease,
    /// A hold counts from when the answer to a lease arrives.
    CountedFromArrival,
    /// A voter promises itself to a leader of an earlier term than it knows.
    IgnoresLaterTerm,
    /// While the membership is joint, only its new half counts.
    HalfOfJoint,
    /// Promises are counted by the membership of a second ago.
    StaleMembership,
    /// A pre-vote is written down as if it were a vote.
    PreVoteWrittenDown,
    /// An operator's order is acknowledged and not in the log.
    OrderOnOneNode,
    /// What the checks found does not reach the other nodes: a new leader begins as if all servers were up.
    HealthForgotten,
    /// A snapshot leaves out the bindings.
    SnapshotWithoutBindings,
    /// The holder does not count its sessions: a drain with sessions seems to have none.
    SessionsNotCounted,
    /// The holder is never told of its sessions.
    DrainsNeverEnd,
    /// A holder that is drained hands over at once.
    DrainMovesAddress,
    /// Wall clocks are 20 s ahead of the operator's.
    WallClockAhead,
    /// The state depends on when a node applies, by its own clock.
    OwnClock,
    /// A leader writes entries at the newest version that its program has, whatever is active.
    WritesAtNewest,
    /// A version is activated without having heard from every member that it speaks it.
    SpeaksForOthers,
    /// One refused connect sends a bound client elsewhere for good.
    LeavesAtFirstRefusal,
    /// A client whose server is suspect is bound elsewhere.
    SuspicionRebinds,
    /// An operator's request that is asked for again is a new one.
    RequestsForgotten,
    /// Orders and configurations are taken whatever their giver saw.
    ExpectedUnchecked,
    /// Who believes that it leads answers, whether or not a majority is promised to it.
    StaleReads,
    /// A binding lives no longer than `expire` after the use that was recorded last.
    DiesEarly,
    /// A voter takes the end of a hold from whoever says it.
    ReleasesFromAnyone,
    /// The proxy goes by the checks of a server that is forced down.
    OverrideIgnored,
    /// A pinned client goes where its balance leads.
    PinIgnored,
    /// A member of a group that has come back is held back for a thousand times as long.
    SpillOverStays,
    /// Newcomers of a group go to a member that is usable, whichever it is.
    GroupIgnored,
    /// A client whom any server would do waits for a slot of one of them.
    WaitsForOne,
    /// A voter votes for whoever asks, to whom it is promised notwithstanding.
    VoteGuardOff,
    /// A snapshot leaves out what was answered to requests.
    SnapshotWithoutAnswers,
    /// That a machine came to another address is heard by who leads and by nobody else.
    RelocationsLost,
    /// A leader does not ask itself: it counts as promised, to whomever it is.
    OwnLeaseCounts,
    /// Members are taken out whoever lives.
    RemovesUnasked,
    /// An agent goes on with a disk that has failed to write since the machine was started.
    TrustsFailedFlush,
    /// A snapshot is not waited for before the log that it covers is taken away.
    SnapshotNotAwaited,
    /// A node whose log is missing begins a new one, and votes as if it never had.
    ForgetsInSilence,
    /// Once the address was to go to a node, votes are kept for that one.
    VotesForTargetOnly,
    /// Promises are answered when the state can be read.
    LeaseWaitsForState,
    /// A kernel answers until it is told otherwise.
    FenceWithoutLife,
    /// Entries and snapshots get no more time when they are large: they are given up and sent again.
    LargeInAHurry,
    /// A server that tracks another is up whatever that one is.
    TrackIgnored,
    /// An action for the cluster begins with the proposal.
    BegunNotCommitted,
    /// Nobody hears what came of an action.
    DoneLost,
    /// Two programs take the same turn for theirs.
    TwoRunners,
    /// Who was given up starts again without asking anybody.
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
}

impl Planted {
    /// The one with that word.
    pub fn named(word: &str) -> Option<Bug> {
        ALL.iter().find(|bug| bug.word == word).copied()
    }

    /// Its word; `None` when nothing is planted.
    pub fn word(self) -> Option<&'static str> {
        ALL.iter()
            .find(|bug| bug.planted == self)
            .map(|bug| bug.word)
    }
}
