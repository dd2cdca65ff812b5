//! Planted bugs: known mistakes that the checks switch on to prove that they would find them.
//!
//! They exist only under `--cfg planted_bugs`, which `cargo xtask simulate` sets in a target
//! directory of its own. In every other build [`planted`] is a constant `false`, so the compiler
//! leaves the mistakes out of the program.
//!
//! A bug is planted to prove a random search or a model, or to guard a rule of Paxos. Any other
//! scripted test needs none: see it fail once, before the code that makes it pass.
//!
//! Write each switch as a statement of its own: `if planted(..) { .. }`, with no other condition
//! and no `else`. A reader who skips that statement then reads the real rule.

/// The check that must find a planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finder {
    /// The simulator, within a few hundred seeds.
    Simulator,
    /// The tests of dynamo-repair. They play histories of a few steps that depend on the mistake.
    RepairTests,
    /// The model of dynamo-versioning, within 20,000 histories.
    Model,
    /// A script of the simulator in lockstep, which delays single messages of Paxos.
    MachineTests,
    /// A scripted history of the simulator. The bug needs a coincidence that random runs do not
    /// meet.
    Scripts,
    /// The model check of dynamo-register.
    RegisterModel,
    /// The random histories of dynamo-datatypes.
    DatatypeTests,
    /// The simulator's long lives.
    LongLives,
    /// The simulator's seeds that have followers of feeds.
    Followers,
    /// The simulator's seeds whose clients write sessions in last-write-wins buckets.
    Sessions,
    /// The simulator's seeds in which operators keep changing N while replicas lag.
    Resizing,
    /// The simulator's seeds whose clients send commits and snapshots.
    Transactions,
    /// The simulator's seeds whose clients query secondary indexes.
    Indexes,
}

macro_rules! planted_bugs {
    ($($(#[$doc:meta])* $bug:ident = $name:literal by $finder:ident,)*) => {
        /// A mistake that can be switched on. The type is internal: any release may add or remove variants.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum PlantedBug { $($(#[$doc])* $bug,)* }

        impl PlantedBug {
            /// All planted bugs.
            pub const ALL: &'static [Self] = &[$(Self::$bug,)*];

            /// The name on the command line.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$bug => $name,)* }
            }

            /// The check that must find the bug.
            #[must_use]
            pub fn finder(self) -> Finder {
                match self { $(Self::$bug => Finder::$finder,)* }
            }
        }
    };
}

planted_bugs! {
    /// A replica acknowledges a write before its store is synced.
    AckBeforeSync = "ack_before_sync" by Simulator,
    /// A coordinator extends an interval of an earlier process, or of a record that was lost.
    ExtendAfterRestart = "extend_after_restart" by Simulator,
    /// Merge keeps only the last write.
    LwwInMerge = "lww_in_merge" by Simulator,
    /// A replica write is merged outside the key's slot.
    MergeWithoutSlot = "merge_without_slot" by Simulator,
    /// The context in a put's reply covers everything that the coordinator holds, even versions
    /// that the client has not seen.
    PutReplyCoversTooMuch = "put_reply_covers_too_much" by Simulator,
    /// A retry mints a second version.
    RetryMintsAgain = "retry_mints_again" by Simulator,
    /// A version stays although its twin was replaced.
    TwinSurvives = "twin_survives" by Simulator,
    /// A replica cancels an update whose coordinator it has already answered.
    CancelsAnswered = "cancels_answered" by Simulator,
    /// A replica leaves deleted keys out of its answer to a range scan.
    RangeOmitsTombstones = "range_omits_tombstones" by Simulator,
    /// A range read counts a refusal as an answer without keys.
    RangeRefusalIsEmpty = "range_refusal_is_empty" by Simulator,
    /// A range read judges a key as soon as one replica has scanned past it.
    RangeFrontierOfOne = "range_frontier_of_one" by Simulator,
    /// A full page of a range continues from the frontier instead of its last key.
    RangeResumesAtFrontier = "range_resumes_at_frontier" by Simulator,
    /// A short get takes differing answers for equal ones.
    ShortGetIgnoresDifference = "short_get_ignores_difference" by Simulator,
    /// A home relies on an entry node's answer, however long that has travelled.
    EntryAnswerNeverAges = "entry_answer_never_ages" by Scripts,
    /// The rule for delayed messages drops an obsolete version but keeps its dot in the message's
    /// context.
    DelayedFilterKeepsContext = "delayed_filter_keeps_ctx" by Simulator,
    /// A put that was sent and timed out is reported as certainly not applied.
    TimeoutIsFailure = "timeout_is_failure" by Simulator,
    /// A recovered node starts its counters again under its old actor.
    ActorReusedAfterRestart = "actor_reused_after_restart" by Simulator,
    /// A member's copy and the hint for that member count as two copies.
    HintAndOwnCopyCountTwice = "hint_and_own_copy_count_twice" by Simulator,
    /// A fallback removes a hint that its replica has stored, although the hint has changed
    /// meanwhile.
    HintRemovedUnseen = "hint_removed_unseen" by Simulator,
    /// A replica collects deleted records without waiting for the clock reports of the other
    /// members.
    CollectWithoutReports = "collect_without_reports" by Simulator,
    /// A deleted record is collected once its tombstone is causally stable, even if the versions
    /// that it replaced are not.
    CollectDotsOnly = "collect_dots_only" by Scripts,
    /// A replica that may have lost data goes on as if its copy were complete.
    DamageLeavesComplete = "damage_leaves_complete" by Simulator,
    /// Two members join their clocks after an exchange that left something out.
    PartialExchangeJoinsClocks = "partial_exchange_joins_clocks" by RepairTests,
    /// A leaf counts as verified by a sum that one side had before the session began.
    SumFromBeforeOpeningCounts = "sum_from_before_opening_counts" by RepairTests,
    /// A merge drops tombstones if the record also has living versions.
    TombstonesDroppedInMerge = "tombstones_dropped_in_merge" by Model,
    /// A merge keeps the versions of both records, but forgets what those had replaced.
    MergeForgetsReplaced = "merge_forgets_replaced" by Model,
    /// The context of a view covers only the versions that the view shows.
    ViewCoversWhatItShows = "view_covers_what_it_shows" by Model,
    /// A new version takes its timestamp from the node's clock alone, not also from the versions
    /// that it replaces.
    HlcByClockAlone = "hlc_by_clock_alone" by Model,
    /// The claim of a new version lacks what the versions that it replaces had replaced.
    ClaimForgetsReplaced = "claim_forgets_replaced" by Model,
    /// A message with one version claims everything that its record knows to be replaced.
    WriteClaimsWholeContext = "write_claims_whole_context" by Model,
    /// The rule for delayed messages takes every dot in the clock for a deleted version, even if
    /// the dot is not in the horizon.
    DelayedBelievesClock = "delayed_believes_clock" by Model,
    /// A record from an exchange merges normally, although its sender has not incorporated
    /// everything that was collected here.
    StateWithoutHorizonTest = "state_without_horizon_test" by Model,
    /// A dot clock takes in whole contexts, whose intervals also span the counters of other keys.
    ClockTakesContexts = "clock_takes_contexts" by Model,
    /// A record loses single intervals of its context that are causally stable and cover none of
    /// its versions, although the rest of the context is not stable.
    PrunePerInterval = "prune_per_interval" by Model,
    /// Gossip keeps the older of two sets of details about a member.
    GossipKeepsOlderDetails = "gossip_keeps_older_details" by Simulator,
    /// A member that was declared down stays down, although it has refuted that.
    DownStaysDown = "down_stays_down" by Simulator,
    /// The next replica set votes on a reconfiguration, instead of the current one.
    NextSetVotes = "next_set_votes" by RegisterModel,
    /// A node votes for a ballot though it has promised a higher one.
    VotesBelowPromise = "votes_below_promise" by RegisterModel,
    /// A replica accepts a request from a coordinator whose partition configuration is stale.
    AcceptsOneStageBehind = "accepts_one_stage_behind" by RegisterModel,
    /// A joining node counts as filled after an exchange with one member instead of a majority.
    JoinsFromOneSource = "joins_from_one_source" by RegisterModel,
    /// Gets ask the next replica set before it is decided.
    ReadsSwitchWhenSynced = "reads_switch_when_synced" by RegisterModel,
    /// A reconfiguration counts as committed once one member knows the decision, instead of a
    /// majority.
    CommitsWhenOneRecorded = "commits_when_one_recorded" by RegisterModel,
    /// After forgetting its votes, a node votes again in the same epoch, as soon as a majority has
    /// told it the partition's configuration.
    ForgetfulVotesOnceTold = "forgetful_votes_once_told" by RegisterModel,
    /// During a transfer, w copies in both sets together are enough.
    SetsCountTogether = "sets_count_together" by Simulator,
    /// Hints for a former member wait for it to return.
    HintsWaitForFormerMembers = "hints_wait_for_former_members" by Simulator,
    /// Under load the share of background work falls to zero, and cannot grow again from there.
    BudgetRunsDry = "budget_runs_dry" by Simulator,
    /// A node sends `FormatInUse` to peers whose release does not know that message.
    FormatToldToOldPrograms = "format_told_to_old_programs" by Simulator,
    /// A node begins to use a newer format without waiting for members that run an old program.
    FormatRisesAlone = "format_rises_alone" by Simulator,
    /// A node stores a row of a newer format than its cluster's.
    RowOfLaterFormat = "row_of_later_format" by Simulator,
    /// A node judges expiry by its own wall clock alone.
    ExpiryByOwnClock = "expiry_by_own_clock" by Simulator,
    /// A record whose context was shortened still counts with its earlier size.
    CutsChangeNoSize = "cuts_change_no_size" by Simulator,
    /// A refused retry is reported as not applied, although an earlier attempt may have been.
    RetryFailsForCertain = "retry_fails_for_certain" by Simulator,
    /// Journal rows stay after the retry window.
    JournalKept = "journal_kept" by Simulator,
    /// Each deletion of journal rows begins at row 0, so the deleted ranges overlap.
    JournalTrimmedFromZero = "journal_trimmed_from_zero" by Simulator,
    /// A deleted key leaves the index of names, and a later put does not bring it back.
    TombstonesLeaveIndex = "tombstones_leave_index" by Simulator,
    /// Each request postpones all exchanges, so nothing heals while clients work.
    RepairWaitsForQuiet = "repair_waits_for_quiet" by Simulator,
    /// Coordinators do not apply a w that an operator has raised.
    RaisedQuorumIgnored = "raised_quorum_ignored" by Simulator,
    /// A starting node answers from its own state before it has tried its peers.
    StartAnswersAlone = "start_answers_alone" by Simulator,
    /// A starting node runs updates before it can know whether its disk was set back.
    UpdatesSkipStart = "updates_skip_start" by Simulator,
    /// A coordinator acknowledges a version that it made under settings that have changed.
    OldSettingsAcknowledged = "old_settings_acknowledged" by Simulator,
    /// A node without any link refuses puts, even if it is the whole cluster.
    LoneNodeRefusesPuts = "lone_node_refuses_puts" by Simulator,
    /// A typed value's run is named by its process alone.
    RunNamedByActor = "run_named_by_actor" by DatatypeTests,
    /// A process continues a run that need not end at its last own write.
    RunContinuesBlindly = "run_continues_blindly" by DatatypeTests,
    /// A share of a counter is named by its run alone.
    ShareNamedByRun = "share_named_by_run" by DatatypeTests,
    /// A removal drops the shares of a counter instead of resetting them.
    ResetDropsShare = "reset_drops_share" by DatatypeTests,
    /// An increment moves an idle share into its own in one step.
    FoldInOneStep = "fold_in_one_step" by DatatypeTests,
    /// The second step of a fold does not wait until the first is settled.
    FoldEndsUnsettled = "fold_ends_unsettled" by DatatypeTests,
    /// An update forgets what was removed, although the removal is not settled.
    ForgetsUnsettled = "forgets_unsettled" by DatatypeTests,
    /// An addition to a typed value does not write its deadline again.
    AdditionKeepsDeadline = "addition_keeps_deadline" by DatatypeTests,
    /// Each replica runs the updates of its own clients.
    EveryReplicaIsHome = "every_replica_is_home" by Simulator,
    /// The cache keeps a record that a repair or a collection has replaced, and serves it.
    CacheServesStaleRecord = "cache_serves_stale_record" by Simulator,
    /// A put is sent to five replicas at most.
    FiveCopiesAtMost = "five_copies_at_most" by Simulator,
    /// A forwarded put loses its own expiry.
    ForwardDropsExpiry = "forward_drops_expiry" by Simulator,
    /// One replica makes a local quorum, however many the zone has.
    LocalQuorumOfOne = "local_quorum_of_one" by Simulator,
    /// A request that admission refuses after its wait stays in the queue, and starts later.
    RefusedRequestStarts = "refused_request_starts" by Simulator,
    /// An answered request keeps its room in admission.
    AnsweredRequestKeepsRoom = "answered_request_keeps_room" by Simulator,
    /// A request of bulk work that has yielded for too long is refused, instead of started.
    LateBulkRequestRefused = "late_bulk_request_refused" by Simulator,
    /// A replica answers a vote before its ledger is synced.
    AnswersBeforeSync = "answers_before_sync" by MachineTests,
    /// During a reconfiguration, a round needs only a majority of the read set.
    OneSetSuffices = "one_set_suffices" by MachineTests,
    /// A vote counts although its replica has promised a higher ballot.
    IgnoresHigherBallot = "ignores_higher_ballot" by MachineTests,
    /// A ballot is a plain counter with the node's id, so the node's next process uses it again.
    BallotNamesNode = "ballot_names_node" by MachineTests,
    /// A new home adopts the entry of its own replica, and not the highest one.
    AdoptsOwnEntry = "adopts_own_entry" by MachineTests,
    /// A new home treats the entry that it adopts as decided.
    PublishesUndecided = "publishes_undecided" by MachineTests,
    /// A home answers a batch without writes at once.
    ReadsWithoutRound = "reads_without_round" by MachineTests,
    /// A patch leaves out the parts that its update has removed.
    PatchOmitsRemoval = "patch_omits_removal" by DatatypeTests,
    /// A decoded collection answers for a stored version with a later one, which may never be stored.
    ReadSeesLaterVersion = "read_sees_later_version" by DatatypeTests,
    /// A replica that lacks the base of a patch appends it to the last version that it has.
    PatchJoinsAnotherBase = "patch_joins_another_base" by Simulator,
    /// A patch follows the last bytes of its chain, even those of an update that was refused.
    CacheKeepsRefusedUpdate = "cache_keeps_refused_update" by Simulator,
    /// A get takes the newest cached collection for a version that it has not seen.
    ReadIgnoresNewerDots = "read_ignores_newer_dots" by Simulator,
    /// A cached head answers a read without its value.
    HeadTravelsAsValue = "head_travels_as_value" by Simulator,
    /// A whole row leaves the tails of the row that it replaces.
    RewriteLeavesTails = "rewrite_leaves_tails" by Simulator,
    /// While N changes, the smaller w counts for both replica sets.
    SmallerQuorumForBothSets = "smaller_quorum_for_both_sets" by Simulator,
    /// r and w keep their numbers when N changes.
    QuorumsKeepTheirNumbers = "quorums_keep_their_numbers" by Simulator,
    /// A replica set shrinks although the members that stay have copied nothing.
    ShrinksWithoutCopying = "shrinks_without_copying" by Resizing,
    /// A node that has lost its disk believes the genesis, in which it is the only replica.
    LoneReplicaAsksNoMember = "lone_replica_asks_no_member" by LongLives,
    /// A replica does not log the versions that hints and repairs bring.
    FeedOmitsRepairs = "feed_omits_repairs" by Followers,
    /// Only the coordinator of a put logs its key.
    FeedLogsAtCoordinator = "feed_logs_at_coordinator" by Followers,
    /// A log keeps its epochs although its node has lost data.
    FeedSurvivesLoss = "feed_survives_loss" by Scripts,
    /// A cursor goes on after it has lost the logs of a majority.
    FeedToleratesMajority = "feed_tolerates_majority" by Followers,
    /// A cursor forgives its losses before anti-entropy has made up for them.
    FeedForgivesUnverified = "feed_forgives_unverified" by Scripts,
    /// A write that cannot be retried is sent to its primary replica without a probe.
    SkipsProbe = "skips_probe" by Scripts,
    /// A forwarded write counts as new when it arrives, however long it was delayed.
    LateAttemptIsFresh = "late_attempt_is_fresh" by Scripts,
    /// A last-write-wins bucket collects a tombstone while an older put may still be in a hint.
    TombstoneSkipsWatermark = "tombstone_skips_watermark" by Sessions,
    /// A coordinator ignores the time limit of a native client's attempt.
    TimeLimitIgnored = "time_limit_ignored" by Sessions,
    /// A leader proposes the first write of a commit, and queues the others as requests of their own.
    CommitIsSplit = "commit_is_split" by Transactions,
    /// A snapshot is made of separate gets.
    SnapshotOfSeparateGets = "snapshot_of_separate_gets" by Transactions,
    /// A transaction reads all but its first key from their records, and misses unpublished versions.
    TransactionIgnoresUnpublished = "transaction_ignores_unpublished" by Transactions,
    /// A leader answers a snapshot without the round that confirms its lead.
    SnapshotWithoutRound = "snapshot_without_round" by Transactions,
    /// A commit whose outcome is unknown runs again as a new one.
    UnknownCommitRunsAgain = "unknown_commit_runs_again" by Transactions,
    /// A query returns its candidates without checking their values.
    QuerySkipsCheck = "query_skips_check" by Indexes,
    /// A query confirms a candidate if its object has any term that matches.
    QueryAcceptsAnyTerm = "query_accepts_any_term" by Indexes,
    /// A query asks one replica of each partition.
    QueryAsksOneReplica = "query_asks_one_replica" by Indexes,
    /// A replica does not index a value that has expired.
    IndexSkipsExpired = "index_skips_expired" by Indexes,
    /// A replica indexes only the sibling with the latest timestamp.
    IndexHoldsOnlyWinner = "index_holds_only_winner" by Indexes,
    /// A replica deletes the rows of a replaced value, although a surviving sibling has the same terms.
    IndexIgnoresSurvivors = "index_ignores_survivors" by Indexes,
    /// A replica stops maintaining an index as soon as gossip reports the drop, before its marker is stored.
    IndexFollowsGossip = "index_follows_gossip" by Indexes,
    /// A build passes over a key whose slot is busy, and relies on that slot's write to index it.
    BuildSkipsBusySlots = "build_skips_busy_slots" by Indexes,
}

#[cfg(planted_bugs)]
mod switch {
    use core::sync::atomic::{AtomicU8, Ordering};

    use super::PlantedBug;

    /// The bug that is switched on, as its index in `ALL` plus one; 0 for none.
    static ON: AtomicU8 = AtomicU8::new(0);

    /// Switches one bug on for the whole process, or all bugs off.
    pub fn plant(bug: Option<PlantedBug>) {
        let place = bug.and_then(|bug| PlantedBug::ALL.iter().position(|b| *b == bug));
        let number = place.map_or(0, |p| u8::try_from(p + 1).expect("a short list"));
        ON.store(number, Ordering::SeqCst);
    }

    /// Whether this bug is switched on in this process.
    #[must_use]
    pub fn planted(bug: PlantedBug) -> bool {
        let on = ON.load(Ordering::Relaxed);
        on > 0 && PlantedBug::ALL.get(usize::from(on) - 1) == Some(&bug)
    }
}

#[cfg(planted_bugs)]
pub use switch::{plant, planted};

/// Whether this bug is switched on: never, in this build.
#[cfg(not(planted_bugs))]
#[must_use]
pub const fn planted(_bug: PlantedBug) -> bool {
    false
}
