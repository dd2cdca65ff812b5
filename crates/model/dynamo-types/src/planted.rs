//! Planted bugs: known mistakes that the checks switch on to prove that they would find them.
//!
//! They exist only under `--cfg planted_bugs`, which `cargo xtask simulate` sets in a target
//! directory of its own. In every other build [`planted`] is a constant `false`, so the compiler
//! leaves the mistakes out of the program.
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
    /// A script of the simulator in lockstep, which delays single messages or replaces a disk.
    MachineTests,
    /// A scripted history of the simulator. The bug needs a coincidence that random runs do not
    /// meet.
    Scripts,
    /// The model check of dynamo-register.
    RegisterModel,
    /// The random histories of dynamo-datatypes.
    DatatypeTests,
}

macro_rules! planted_bugs {
    ($($(#[$doc:meta])* $bug:ident = $name:literal by $finder:ident,)*) => {
        /// A mistake that can be switched on.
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
    /// A replica takes a sync to cover the buffered writes that were applied while it ran.
    SyncCoversLaterWrites = "sync_covers_later_writes" by MachineTests,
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
    /// The rule for delayed messages drops an obsolete version but keeps its dot in the message's
    /// context.
    DelayedFilterKeepsContext = "delayed_filter_keeps_ctx" by Simulator,
    /// A put that was sent and timed out is reported as certainly not applied.
    TimeoutIsFailure = "timeout_is_failure" by Simulator,
    /// A recovered node starts its counters again under its old actor.
    ActorReusedAfterRestart = "actor_reused_after_restart" by Simulator,
    /// A member's copy and the hint for that member count as two copies.
    HintAndOwnCopyCountTwice = "hint_and_own_copy_count_twice" by Simulator,
    /// A get shows a version that only one replica or hint has, without asking the other replicas
    /// whether they have garbage-collected it.
    HintsReadWithoutAsking = "hints_read_without_asking" by Scripts,
    /// A fallback removes a hint that its replica has stored, although the hint has changed
    /// meanwhile.
    HintRemovedUnseen = "hint_removed_unseen" by Simulator,
    /// A replica collects deleted records without waiting for the clock reports of the other
    /// members.
    CollectWithoutReports = "collect_without_reports" by Simulator,
    /// A deleted record is collected once its tombstone is causally stable, even if the versions
    /// that it replaced are not.
    CollectDotsOnly = "collect_dots_only" by Scripts,
    /// A replica reports its live clock instead of the clock of its last synced checkpoint.
    ReportBeforeSync = "report_before_sync" by Scripts,
    /// A clock report that arrives after a later one replaces it.
    OvertakenReportCounts = "overtaken_report_counts" by MachineTests,
    /// A node does not compare checkpoints, so it does not notice that its disk was rolled back.
    RollbackUnnoticed = "rollback_unnoticed" by MachineTests,
    /// A replica that may have lost data goes on as if its copy were complete.
    DamageLeavesComplete = "damage_leaves_complete" by Simulator,
    /// Two members join their clocks after an exchange that left something out.
    PartialExchangeJoinsClocks = "partial_exchange_joins_clocks" by RepairTests,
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
    /// Replicas accept writes whose sender has another partition configuration.
    StaleWritesTaken = "stale_writes_taken" by Scripts,
    /// A former member of a partition answers reads from a coordinator with a stale configuration.
    FormerMemberAnswers = "former_member_answers" by Scripts,
    /// When the partition's configuration changes during a put, the coordinator sends the version
    /// again but still counts copies in the old sets.
    PutKeepsItsSets = "put_keeps_its_sets" by Scripts,
    /// During a transfer, w copies in both sets together are enough.
    SetsCountTogether = "sets_count_together" by Simulator,
    /// A joining node's copy counts as complete at once, and as filled after its first exchange.
    JoinerCompleteAtOnce = "joiner_complete_at_once" by Scripts,
    /// A node deletes its orphaned data without offering it to the partition's members.
    LeftoversNotOffered = "leftovers_not_offered" by Scripts,
    /// A node deletes its orphaned data as soon as one member has taken it.
    LeftoversTakenByOne = "leftovers_taken_by_one" by Scripts,
    /// A leaving node deletes its copy once one new member has compared with it.
    LeaverWipedAfterOne = "leaver_wiped_after_one" by Scripts,
    /// A leaving node does not send records of which a new member has some version.
    LeaverKeepsWhatBothHold = "leaver_keeps_what_both_hold" by Scripts,
    /// Hints for a former member wait for it to return.
    HintsWaitForFormerMembers = "hints_wait_for_former_members" by Simulator,
    /// If a hint's intended node is away or has left the replica set, the fallback hands the hint
    /// to just one member, which may have the version already.
    HintsTakenByOne = "hints_taken_by_one" by Scripts,
    /// When a copy becomes complete, its clock does not regain the dots that it had collected.
    CollectedForgotten = "collected_forgotten" by Scripts,
    /// A node that holds a partition after a forced change forgets what it had learned about
    /// deletes.
    ForceForgetsDeletes = "force_forgets_deletes" by Scripts,
    /// Under load the share of background work falls to zero, and cannot grow again from there.
    BudgetRunsDry = "budget_runs_dry" by Simulator,
    /// Transfers get no more than the share of other background work.
    TransfersWithoutFloor = "transfers_without_floor" by Scripts,
    /// An empty copy is filled leaf by leaf, however few records each leaf has.
    TreeNotFolded = "tree_not_folded" by Scripts,
    /// A transfer whose exchange was refused waits as long as a repair does.
    RefusedTransferWaits = "refused_transfer_waits" by Scripts,
    /// Under load, transfers run as few sessions as repairs do.
    TransfersLimitedAsRepairs = "transfers_limited_as_repairs" by Scripts,
    /// A node sends `FormatInUse` to peers whose release does not know that message.
    FormatToldToOldPrograms = "format_told_to_old_programs" by Simulator,
    /// A node begins to use a newer format without waiting for members that run an old program.
    FormatRisesAlone = "format_rises_alone" by Simulator,
    /// A node stores a row of a newer format than its cluster's.
    RowOfLaterFormat = "row_of_later_format" by Simulator,
    /// Where copies count by zone, the nodes of one machine count as several zones.
    EachNodeIsAZone = "each_node_is_a_zone" by Scripts,
    /// Where copies count by zone, a hint counts only in the zone of its fallback, although the
    /// fallback will hand it over to another zone.
    HintsStayInTheirZone = "hints_stay_in_their_zone" by Scripts,
    /// A node judges expiry by its own wall clock alone.
    ExpiryByOwnClock = "expiry_by_own_clock" by Simulator,
    /// A record whose context was shortened still counts with its earlier size.
    CutsChangeNoSize = "cuts_change_no_size" by Simulator,
    /// The pieces of a large record are all sent at once, and the lane drops those that exceed it.
    SentWithoutWindow = "sent_without_window" by Scripts,
    /// A fallback does not name the versions that it minted and that were replaced in its hint.
    ReplacedNotNamed = "replaced_not_named" by Scripts,
    /// A version that arrives after its replacement does not enter the dot clock.
    LateVersionsStayOpen = "late_versions_stay_open" by Scripts,
    /// A node whose clock is behind does not store the cluster's time.
    TimeNotStored = "time_not_stored" by MachineTests,
    /// After a restart, a jump of the clock between two journal rows counts towards their age.
    JumpsAgeJournal = "jumps_age_journal" by MachineTests,
    /// Settings of buckets that a full disk refused are not stored later.
    RefusedSettingsForgotten = "refused_settings_forgotten" by MachineTests,
    /// When a later plan supersedes a plan, the joining nodes of that plan lose their admission.
    AdmissionLostWithPlan = "admission_lost_with_plan" by Scripts,
    /// A process whose memory was reverted goes on under its old actor.
    RevertedProcessGoesOn = "reverted_process_goes_on" by Scripts,
    /// A member with an empty disk is complete after one exchange, even with another empty disk.
    RefilledFromOne = "refilled_from_one" by Scripts,
    /// A refused retry is reported as not applied, although an earlier attempt may have been.
    RetryFailsForCertain = "retry_fails_for_certain" by Simulator,
    /// A retry is reported as not applied, although some nodes were not asked about its attempts.
    UnaskedNodesIgnored = "unasked_nodes_ignored" by MachineTests,
    /// A node whose disk has failed denies having stored an earlier attempt of a put.
    FailedDiskDeniesAttempt = "failed_disk_denies_attempt" by MachineTests,
    /// A node forgets a put that it holds when its disk refuses a second copy.
    RefusedCopyForgetsPut = "refused_copy_forgets_put" by MachineTests,
    /// A fallback passes a hint on although no member can hear of the versions replaced in it.
    ReplacedLostOnTheWay = "replaced_lost_on_the_way" by Scripts,
    /// A removed node confirms membership changes, although the other nodes ignore them.
    RemovedNodeDecides = "removed_node_decides" by MachineTests,
    /// Members merge what a removed node says about members.
    RemovedNodeGossips = "removed_node_gossips" by MachineTests,
    /// A removed node still reads and changes settings and revocations.
    RemovedNodeServes = "removed_node_serves" by MachineTests,
    /// A revocation reaches only the members that are connected when it is made.
    RevocationsSentOnce = "revocations_sent_once" by MachineTests,
    /// A member confirms a revocation that its disk has refused.
    RevocationConfirmedUnstored = "revocation_confirmed_unstored" by MachineTests,
    /// A node that reaches no majority of the members removes one without force.
    MinorityRemoves = "minority_removes" by Scripts,
    /// Force overlooks the partitions of which other replicas have forgotten their promises.
    ForceOverlooksForgetful = "force_overlooks_forgetful" by Scripts,
    /// Journal rows stay after the retry window.
    JournalKept = "journal_kept" by Simulator,
    /// Each deletion of journal rows begins at row 0, so the deleted ranges overlap.
    JournalTrimmedFromZero = "journal_trimmed_from_zero" by Simulator,
    /// Journal rows stay for the whole retry window, however many later puts there are.
    JournalGrowsWithRate = "journal_grows_with_rate" by MachineTests,
    /// A deleted key leaves the index of names, and a later put does not bring it back.
    TombstonesLeaveIndex = "tombstones_leave_index" by Simulator,
    /// A value that lost against a delete stays on the disks.
    LostValuesStay = "lost_values_stay" by Scripts,
    /// Each request postpones all exchanges, so nothing heals while clients work.
    RepairWaitsForQuiet = "repair_waits_for_quiet" by Simulator,
    /// Coordinators do not apply a w that an operator has raised.
    RaisedQuorumIgnored = "raised_quorum_ignored" by Simulator,
    /// A starting node answers from its own state before it has tried its peers.
    StartAnswersAlone = "start_answers_alone" by Simulator,
    /// A starting node runs updates before it can know whether its disk was set back.
    UpdatesSkipStart = "updates_skip_start" by Simulator,
    /// After a long pause, a node answers from its own state before its links are up again.
    ResumedNodeAnswersAlone = "resumed_node_answers_alone" by MachineTests,
    /// After a long pause, answers that have waited since before it end the start.
    BacklogBriefs = "backlog_briefs" by MachineTests,
    /// A starting node answers its peers' reads before it can know whether its disk was set back.
    UncheckedCopyAnswers = "unchecked_copy_answers" by MachineTests,
    /// A disk does not introduce itself, so its loss goes unnoticed if the run marker is lost too.
    DiskStaysUnknown = "disk_stays_unknown" by MachineTests,
    /// A node that has never had the cluster's settings serves the buckets of Redis degraded.
    EmptyDiskServesDegraded = "empty_disk_serves_degraded" by MachineTests,
    /// A coordinator acknowledges a version that it made under settings that have changed.
    OldSettingsAcknowledged = "old_settings_acknowledged" by Simulator,
    /// A retry acknowledges a version whose expiry comes from settings that have changed.
    RetryAcknowledgesOldExpiry = "retry_acknowledges_old_expiry" by MachineTests,
    /// A forwarded put does not carry the settings that its entry node knows.
    ForwardDropsSettings = "forward_drops_settings" by MachineTests,
    /// A node without any link refuses puts, even if it is the whole cluster.
    LoneNodeRefusesPuts = "lone_node_refuses_puts" by Simulator,
    /// A typed value's run is named by its process alone.
    RunNamedByActor = "run_named_by_actor" by DatatypeTests,
    /// A process continues a run that need not end at its last own write.
    RunContinuesBlindly = "run_continues_blindly" by DatatypeTests,
    /// A process continues a run after a failed store.
    RunContinuesBelowFloor = "run_continues_below_floor" by MachineTests,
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
    /// The delete of a typed value is a tombstone, which does not say what it has removed.
    DeleteForgetsState = "delete_forgets_state" by MachineTests,
    /// An incomplete copy or a hint builds an update on its whole row.
    UpdateTrustsAnyRow = "update_trusts_any_row" by MachineTests,
    /// The get of an update does not ask whether the replicas know its request.
    GetIgnoresRequestId = "get_ignores_request_id" by MachineTests,
    /// An increment is forwarded again although its silent coordinator may have applied it.
    IncrementForwardedAgain = "increment_forwarded_again" by MachineTests,
    /// A write to a partition makes the scrub read its page again.
    WritesVoidScrubPage = "writes_void_scrub_page" by MachineTests,
    /// The scrub believes a page's row although the row was written while the page was read.
    ScrubTrustsWrittenRow = "scrub_trusts_written_row" by MachineTests,
    /// The scrub misses a write to a row that it has read, in a leaf that it has not finished.
    ScrubMissesPassedRow = "scrub_misses_passed_row" by MachineTests,
    /// A replica that has forgotten its promises counts exchanges towards its refill.
    RefillsInOldEpoch = "refills_in_old_epoch" by MachineTests,
    /// An incomplete copy stops waiting for a member that left, and never asks its successor.
    RefillSkipsNewMembers = "refill_skips_new_members" by MachineTests,
    /// An update that changes nothing is answered from a record that is not stored yet.
    AnswersFromUnstoredRecord = "answers_from_unstored_record" by MachineTests,
    /// A fallback reserves no numbers for a busy key, so the key's context grows with each version.
    FallbackScattersDots = "fallback_scatters_dots" by MachineTests,
    /// A key's former home runs an update although it knows its successor.
    FormerHomeGoesOn = "former_home_goes_on" by MachineTests,
    /// Each replica runs the updates of its own clients.
    EveryReplicaIsHome = "every_replica_is_home" by Simulator,
    /// The cache keeps a record that a repair or a collection has replaced, and serves it.
    CacheServesStaleRecord = "cache_serves_stale_record" by Simulator,
    /// A put is sent to five replicas at most.
    FiveCopiesAtMost = "five_copies_at_most" by Simulator,
    /// A forwarded put loses its own expiry.
    ForwardDropsExpiry = "forward_drops_expiry" by Simulator,
    /// Expired versions are collected by the causally stable set and the present time.
    CollectsUnsettled = "collects_unsettled" by MachineTests,
    /// A note becomes the settled point without an exchange with the other replicas.
    SettlesWithoutExchange = "settles_without_exchange" by MachineTests,
    /// The settled point does not wait for nodes outside the replica set, so collection ignores a
    /// renewal in their hints.
    DistantRenewalIgnored = "distant_renewal_ignored" by MachineTests,
    /// The settled point advances although the replica's disk has refused a renewal.
    SettlesPastRefusal = "settles_past_refusal" by MachineTests,
    /// A replica ignores the later settled point of another replica.
    SettledPointNotAdopted = "settled_point_not_adopted" by MachineTests,
    /// A renewal puts the value again, with a later expiry.
    RenewalCopiesValue = "renewal_copies_value" by MachineTests,
    /// Removals of bucket settings are forgotten although a member lacks them.
    RemovalForgottenEarly = "removal_forgotten_early" by MachineTests,
    /// One replica makes a local quorum, however many the zone has.
    LocalQuorumOfOne = "local_quorum_of_one" by Simulator,
    /// Hints and copies in other zones count towards a local quorum.
    AnyCopyIsLocal = "any_copy_is_local" by MachineTests,
    /// A put whose coordinator is in another zone says `local` for that zone.
    LocalAtCoordinator = "local_at_coordinator" by MachineTests,
    /// A degraded delete without a context is content with a hint.
    DegradedDeleteTrustsHints = "degraded_delete_trusts_hints" by MachineTests,
    /// A request that admission refuses after its wait stays in the queue, and starts later.
    RefusedRequestStarts = "refused_request_starts" by Simulator,
    /// An answered request keeps its room in admission.
    AnsweredRequestKeepsRoom = "answered_request_keeps_room" by Simulator,
    /// A request of bulk work that has yielded for too long is refused, instead of started.
    LateBulkRequestRefused = "late_bulk_request_refused" by Simulator,
    /// Exchanges and transfers do not deliver a partition's ledger.
    LedgerStaysBehind = "ledger_stays_behind" by MachineTests,
    /// A linearizable write goes to a second home although the first may have applied it.
    ForwardsAgain = "forwards_again" by MachineTests,
    /// A replica answers a vote before its ledger is synced.
    AnswersBeforeSync = "answers_before_sync" by MachineTests,
    /// During a reconfiguration, a round needs only a majority of the read set.
    OneSetSuffices = "one_set_suffices" by MachineTests,
    /// A replica takes votes and publications under another partition configuration.
    TakesStaleTag = "takes_stale_tag" by MachineTests,
    /// The vote of an incomplete copy counts like that of a complete one.
    IncompleteCopyCounts = "incomplete_copy_counts" by MachineTests,
    /// A vote counts although its replica has promised a higher ballot.
    IgnoresHigherBallot = "ignores_higher_ballot" by MachineTests,
    /// A ballot is a plain counter with the node's id, so the node's next process uses it again.
    BallotNamesNode = "ballot_names_node" by MachineTests,
    /// A new home adopts the entry of its own replica, and not the highest one.
    AdoptsOwnEntry = "adopts_own_entry" by MachineTests,
    /// A new home treats the entry that it adopts as decided.
    PublishesUndecided = "publishes_undecided" by MachineTests,
    /// A home reads its own row although its clock lacks published versions.
    TrustsOwnRow = "trusts_own_row" by MachineTests,
    /// A home's get keeps a version that a replica has collected.
    SkipsCollectionCheck = "skips_collection_check" by MachineTests,
    /// A home answers a batch without writes at once.
    ReadsWithoutRound = "reads_without_round" by MachineTests,
    /// A new entry leaves out the decided versions that are not published yet.
    OverwritesUnpublished = "overwrites_unpublished" by MachineTests,
    /// A replica takes a late copy of a linearizable version that it has collected.
    IgnoresHorizon = "ignores_horizon" by MachineTests,
    /// A home that is outbid takes its batch for lost.
    OutbidMeansFailed = "outbid_means_failed" by MachineTests,
    /// A home that is outbid takes over again at once.
    NoPause = "no_pause" by MachineTests,
    /// A request that finds an expired linearizable value writes no tombstone.
    ExpiresWithoutTombstone = "expires_without_tombstone" by MachineTests,
    /// Replicas collect expired linearizable values without a vote.
    CollectsWithoutTombstone = "collects_without_tombstone" by MachineTests,
    /// No home finishes an entry unless a request comes.
    NeverFinishes = "never_finishes" by MachineTests,
    /// A copy that has lost a ledger or a linearizable row is refilled under the same configuration.
    DamageKeepsVotes = "damage_keeps_votes" by MachineTests,
    /// A restart makes a copy forget that it has lost votes, once a new row has replaced the corrupt one.
    RestartForgetsLostVotes = "restart_forgets_lost_votes" by MachineTests,
    /// A vote counts once any one member has checked the voter's disk for a rollback.
    OneRollbackCheckSuffices = "one_rollback_check_suffices" by MachineTests,
    /// A replica lists a linearizable bucket without waiting for the versions in its ledgers.
    ListsBeforePublication = "lists_before_publication" by MachineTests,
    /// After a forced plan, a home continues the numbers of the entry that it finds.
    ForceKeepsSeries = "force_keeps_series" by MachineTests,
    /// A ballot does not name the forced plan, so the entry of a side that was given up can outrank it.
    BallotIgnoresForce = "ballot_ignores_force" by MachineTests,
    /// Of a key's versions from both sides of a forced plan, the one with the later timestamp counts.
    LatestByTimestamp = "latest_by_timestamp" by MachineTests,
    /// A home publishes old versions again without a round that confirms its lead.
    PublishesWithoutRound = "publishes_without_round" by MachineTests,
    /// A home refuses values only if full disks have refused a publication of the same partition.
    FullDisksPerPartition = "full_disks_per_partition" by MachineTests,
    /// A lone replica continues a series of which its clock has lost numbers.
    LoneReplicaKeepsSeries = "lone_replica_keeps_series" by MachineTests,
    /// A listing leaves out the keys that only ledgers hold.
    ListsWithoutLedgers = "lists_without_ledgers" by MachineTests,
    /// A node that does not know all nodes of the target layout plans again without them.
    PlansWithoutUnknownMembers = "plans_without_unknown_members" by MachineTests,

    // Scripts and `WATCH`.
    /// A script whose coordinator stays silent runs again at the next replica.
    ScriptRunsTwice = "script_runs_twice" by MachineTests,
    /// The writes of a script stay, although the interpreter has refused to go on.
    RefusedScriptKeepsWrites = "refused_script_keeps_writes" by MachineTests,
    /// A lifetime that a script sets counts from a clock that may be far behind.
    ScriptLifetimeNotLengthened = "script_lifetime_not_lengthened" by MachineTests,
    /// A recognised retry says of every watched transaction in its update that it has run.
    RepeatedWatchSucceeds = "repeated_watch_succeeds" by MachineTests,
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
