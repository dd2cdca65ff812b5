//! The rules of replication, how histories exercise them, and the mistake that leaves each one out.
//!
//! Numbers are those of the protocol rules. A mistake in `snake_case` lies inside this crate and is
//! a planted bug (`dynamo_types::planted`). A mistake in `CamelCase` lies in the callers of this
//! crate and is a [`LeftOut`]. Every mistake is caught within 20,000 random histories, or by a
//! written history (`played_histories.rs`) if random ones seldom bring its coincidence about.
//!
//! | rule | exercised by | mistake |
//! |---|---|---|
//! | 1 every process start is a new actor | `Crash`, fates of puts | `ActorReusedAfterRestart` |
//! | 1 only a process's own interval is extended, above the floor | puts that fail, rows that come back by a merge | `extend_after_restart`, `FloorKeptAfterFailedStore` |
//! | 1 fallbacks never extend | `PutAtFallback` for several members | `FallbackExtends` |
//! | 1 the floor rises when a record was found damaged | `Damage` | none: the row's note is gone with it, see below |
//! | 2 merge is the pure dotted join | every step | `lww_in_merge`, `tombstones_dropped_in_merge`, `merge_forgets_replaced`, `ExpiredDroppedOnStore` |
//! | 2 a context covers the whole record, not only its view | `Read` | `view_covers_what_it_shows` |
//! | 2 the newest wins: a put covers all that is held | `Put` with `newest_wins` | `NewestLeavesOthers` |
//! | 2 a version is later than what it covers | skewed clocks | `hlc_by_clock_alone` |
//! | 3 one slot for each key | `DeliverTwo` | `MergeWithoutSlot` |
//! | 3 the clock advances on `Stored` | `Deliver` that fails | `ClockAheadOfStore` |
//! | 3 a version is answered as obsolete when its replacement is synced; copies count when synced | disks that sync at steps of their own | `ObsoleteAnsweredUnsynced`, `AckBeforeSync` |
//! | 4 a clock takes in versions, not contexts | two keys that share counters | `clock_takes_contexts` |
//! | 4 obsolete needs proof; a lost version is taken back and noticed | `LoseSilently`, late messages | `delayed_believes_clock`, `LossNotNoticed` |
//! | 4 the dot of a rejected version leaves the message | the same | `delayed_filter_keeps_ctx` |
//! | 4 a message with one version claims exactly what that version replaced | siblings, messages lost | `claim_forgets_replaced`, `write_claims_whole_context` |
//! | 4 state needs the horizon test, and the sender's clock from before its records | `SendState`, sessions | `state_without_horizon_test`, `StateClockTakenLater` |
//! | 4 clocks and horizons are joined after a complete exchange, and only then | `EndSession`, `SendSomePieces` | `JoinAfterBrokenExchange`, `SessionOutlivesItsSides`, `HorizonNotJoined` |
//! | 4 an incomplete member forgets its dots and reports none | `Damage`, `Restore` | `IncompleteKeepsClock`, `IncompleteForgottenAtRestart` |
//! | 4 it keeps its horizon | the same | `IncompleteForgetsHorizon` |
//! | 4 it does not count for reads | `Read` | `IncompleteCountsForReads` |
//! | 4 it collects nothing | `Collect` | none: without its clock nothing is causally stable |
//! | 4 it offers its versions, and drops those that others refuse | `RecoverWith` | `IncompleteOffersNothing`, `IncompleteKeepsRefused` |
//! | 4 it judges messages by what it has learned, also those of other incomplete members | two members at a time | `IncompleteJudgesByNothing` |
//! | 4 it ends after an exchange with every other member, incomplete ones included | `RecoverWith` | `IncompleteEndsAfterOneExchange`, `IncompleteWaitsForComplete` |
//! | 4 a disk that was set back is noticed by the last report | `BackUp`, `Restore` | `RollbackUnnoticed`, `RollbackSeenByClock`, `ReportsNotTakenOver` |
//! | 4 reports carry the last synced checkpoint, which survives a restart | `Checkpoint`, `Report`, `Crash` | `ReportBeforeSync`, `ClockLostAtRestart`, `HorizonOnlyInMemory` |
//! | 4 a checkpoint is not ahead of the data | the same | `CheckpointAheadOfData` |
//! | 5 the causally stable set is what all members hold durably, the collector included | `Collect` | `StableWithoutReport`, `StableByOwnLiveClock` |
//! | 5 the whole context must be causally stable | the same | `collect_dots_only`, `prune_per_interval` |
//! | 5 the whole context joins the horizon, siblings' dots included | late copies | `HorizonNotKept`, `HorizonWithoutSiblings` |
//! | 5 a collection is synced before others see it | `Collect`, `Crash` | `CollectionSeenUnsynced` |
//! | 5 expired versions are collected only if they are causally stable | skewed clocks | `ExpiredRemovedByTime` |
//! | 5 a record that is collectable here is acknowledged and not stored; inside the horizon it is refused | the end of each history | `CollectableStoredAgain`, `CollectableBeforeHorizon` |
//! | 5 a number is void only if it was neither stored nor sent | fates of puts | `SentNumberDeclaredVoid` |
//! | 5 numbers are closed when no hint has them and the members have exchanged | `AskForHintsOf`, `CloseNumbers` | `ClosedWithHintsLeft`, `ClosedWithoutExchange`, `ClosingOutlivesLosses` |
//! | 6 records are equal if all their siblings are | `Exchange` | `TreeItemOfLivingDots` |
//! | 7 a put's reply covers what its client saw | `Put` | `put_reply_covers_too_much` |
//! | 7 only members can say that a key is missing | `Read` from fallbacks | `FallbackMissingCounts` |
//! | 7 a read checks hints and late answers with the members | `AnswerEarly`, `Read` | `ReadBelievesHints` |
//! | 7 read repair sends delayed | the same | `ReadRepairsAsState` |
//! | 7 a hint that counted is not dropped | `DropHints` | `AcknowledgingHintDropped` |
//! | 7 a hint is removed if it still equals what the member has synced | `OfferHints`, `HearOfHints` | `HintRemovedUncompared`, `AckBeforeSync` |
//!
//! Two sentences have no mistake, because breaking them changes nothing. A damaged row loses its
//! note too, so no put would extend an interval of it anyway. And without the clock of an
//! incomplete collector, the causally stable set is empty.
//!
//! Changes of the members, retries under a request id, quorums and deadlines belong to the crates
//! above. The simulator plays them.

macro_rules! mistakes {
    ($($(#[$doc:meta])* $mistake:ident,)*) => {
        /// A rule that the model's members and fallbacks leave out.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum LeftOut { $($(#[$doc])* $mistake,)* }

        #[cfg(planted_bugs)]
        impl LeftOut {
            pub(crate) const ALL: &[Self] = &[$(Self::$mistake,)*];
        }
    };
}

mistakes! {
    /// A new process continues under its node's former actor, and counts from the start.
    ActorReusedAfterRestart,
    /// A failed store of a put that was already sent does not raise the floor.
    FloorKeptAfterFailedStore,
    /// A fallback extends its own intervals like a member.
    FallbackExtends,
    /// Versions that have expired by the local clock are dropped from every record that is stored.
    ExpiredDroppedOnStore,
    /// Where the last write wins, a put replaces only what its client saw.
    NewestLeavesOthers,
    /// Two messages of one turn are both merged into the record from before the turn.
    MergeWithoutSlot,
    /// The clock takes in a version before its store has ended, and the store fails.
    ClockAheadOfStore,
    /// A version counts as obsolete, and so as acknowledged, before the version that replaced it is
    /// synced.
    ObsoleteAnsweredUnsynced,
    /// A copy counts before it is synced, also where a hint is removed because of it.
    AckBeforeSync,
    /// A version that the clock has and the store has lost is taken in, and the loss is not
    /// noticed.
    LossNotNoticed,
    /// Clocks are joined although the exchange broke off.
    JoinAfterBrokenExchange,
    /// An exchange goes on although one side restarted or became incomplete meanwhile.
    SessionOutlivesItsSides,
    /// State carries the sender's clock from its arrival, not from before the sender read its
    /// records.
    StateClockTakenLater,
    /// A complete exchange joins clocks but not horizons.
    HorizonNotJoined,
    /// An incomplete member keeps its clock and goes on reporting it.
    IncompleteKeepsClock,
    /// An incomplete member forgets its horizon with its clock.
    IncompleteForgetsHorizon,
    /// An incomplete member's answers count in reads.
    IncompleteCountsForReads,
    /// An incomplete member takes the others' records, and offers none of its own.
    IncompleteOffersNothing,
    /// An incomplete member keeps what the others refuse as collected.
    IncompleteKeepsRefused,
    /// An incomplete member judges messages by an empty clock, not by the clocks that it has
    /// learned since.
    IncompleteJudgesByNothing,
    /// Incomplete mode ends with the first exchange.
    IncompleteEndsAfterOneExchange,
    /// Incomplete mode ends only after exchanges with members that are complete themselves.
    IncompleteWaitsForComplete,
    /// The mark of incomplete mode is only in memory.
    IncompleteForgottenAtRestart,
    /// No member compares another's disk with its last report.
    RollbackUnnoticed,
    /// A disk counts as set back only if its clock lacks anything of its last report.
    RollbackSeenByClock,
    /// An incomplete member learns the others' horizons, but not whose reports these rest on.
    ReportsNotTakenOver,
    /// The live clock is reported.
    ReportBeforeSync,
    /// A process starts with an empty clock.
    ClockLostAtRestart,
    /// A clock checkpoint is synced ahead of the data.
    CheckpointAheadOfData,
    /// The horizon is only in memory.
    HorizonOnlyInMemory,
    /// A member that has not reported counts as holding everything.
    StableWithoutReport,
    /// The collector counts its own live clock towards the causally stable set.
    StableByOwnLiveClock,
    /// Collected and shortened contexts do not join the horizon.
    HorizonNotKept,
    /// The horizon takes in shortened contexts without the siblings' dots.
    HorizonWithoutSiblings,
    /// Other members see the result of a collection before it is synced.
    CollectionSeenUnsynced,
    /// A member removes versions that have expired by its own clock, without a causally stable set
    /// and without a horizon.
    ExpiredRemovedByTime,
    /// A record that is collectable here is stored again if another member still has it.
    CollectableStoredAgain,
    /// A record that is collectable here is acknowledged before it is compared with the horizon.
    CollectableBeforeHorizon,
    /// `void_lease_gap`: a number whose local store failed counts as void although it was sent.
    SentNumberDeclaredVoid,
    /// The numbers of an ended process are closed while hints or messages still contain them.
    ClosedWithHintsLeft,
    /// The numbers of an ended process are closed before all members have exchanged.
    ClosedWithoutExchange,
    /// The exchanges that precede the closing of numbers count although a member has lost something
    /// since.
    ClosingOutlivesLosses,
    /// Records count as equal if their living siblings are.
    TreeItemOfLivingDots,
    /// A full hint space drops hints that were acknowledged.
    AcknowledgingHintDropped,
    /// A hint that was handed over is removed although it has changed since.
    HintRemovedUncompared,
    /// A read shows the content of a hint or a late reply without asking a member about it.
    ReadBelievesHints,
    /// Read repair sends members the missing versions as state, not as delayed messages.
    ReadRepairsAsState,
    /// A fallback without a hint answers that the key is missing, and that counts.
    FallbackMissingCounts,
}

#[cfg(planted_bugs)]
impl LeftOut {
    /// The mistakes that only written histories show, because random ones seldom bring their
    /// coincidence about.
    pub(crate) const ONLY_PLAYED: &[Self] = &[
        Self::SessionOutlivesItsSides,
        Self::IncompleteEndsAfterOneExchange,
        Self::ReportsNotTakenOver,
        Self::StableByOwnLiveClock,
        Self::CollectionSeenUnsynced,
        Self::ClosingOutlivesLosses,
    ];
}
