//! Counts rare events, so that a batch that never took a rare path is noticed.

use core::fmt;

macro_rules! markers {
    ($($(#[$doc:meta])* $name:ident = $text:literal, at_least $least:literal;)*) => {
        /// An event that only some runs contain.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Marker { $($(#[$doc])* $name,)* }

        impl Marker {
            /// All markers, in the order of the summary.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The name in the summary.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }

            /// How often a batch of a thousand runs must hit the marker.
            #[must_use]
            pub fn least_per_thousand_runs(self) -> u64 {
                match self { $(Self::$name => $least,)* }
            }
        }
    };
}

markers! {
    /// A process was killed and started again.
    Crashed = "crash", at_least 500;
    /// A get or a put completed with a local quorum.
    LocalQuorum = "local quorum", at_least 2000;
    /// A get or a put completed below its quorum.
    DegradedAnswer = "degraded answer", at_least 20;
    /// A get was answered on its short path.
    EqualRows = "get from equal rows", at_least 2000;
    /// A home did without the get of an update.
    EntryAnswer = "entry node's answer", at_least 20;
    /// A process died between two effects of one turn.
    CrashedMidTurn = "crash between effects", at_least 200;
    /// One machine lost power.
    PowerLost = "power cut of one", at_least 200;
    /// All machines lost power at once.
    PowerLostAll = "power cut of all", at_least 200;
    /// A machine was paused.
    Paused = "pause", at_least 200;
    /// A wall clock jumped.
    ClockJumped = "clock jump", at_least 200;
    /// Values expired, and one node's clock was wrong during the whole run.
    WrongClock = "wrong clock beside values that expire", at_least 50;
    /// Links were cut in both directions.
    LinksCut = "links cut", at_least 200;
    /// A link was cut in one direction.
    LinkCutOneWay = "one-way cut", at_least 200;
    /// Two groups of nodes were cut off from each other, and one node reached both.
    GroupsSplit = "groups split around a bridge", at_least 200;
    /// A link held messages back, though its connection stood.
    LinkClogged = "clogged link", at_least 200;
    /// A node started with a program that does not know the newest format.
    OldProgram = "start of an old program", at_least 200;
    /// A node began to use a newer format.
    FormatRaised = "format raised", at_least 200;
    /// A node refused an old program, because its cluster uses a newer format.
    ProgramRefused = "old program refused", at_least 20;
    /// A message was held back by a clogged link.
    MessageClogged = "message held back", at_least 1000;
    /// A disk was slow for a while.
    DiskSlow = "slow disk", at_least 200;
    /// A disk was full for a while.
    DiskFull = "full disk", at_least 200;
    /// Reads of a disk failed for a while.
    ReadsFailed = "failing reads", at_least 100;
    /// A sync failed.
    SyncFailed = "failed sync", at_least 50;
    /// A row was damaged.
    RowDamaged = "damaged row", at_least 50;
    /// A hint was damaged.
    HintDamaged = "damaged hint", at_least 50;
    /// A row vanished without a trace.
    RowVanished = "vanished row", at_least 50;
    /// A checkpoint, a journal row or a report was damaged.
    MetaDamaged = "damaged row of meta", at_least 100;
    /// A disk was lost.
    DiskLost = "lost disk", at_least 100;
    /// A disk was lost together with the run marker.
    MarkerLost = "lost disk and run marker", at_least 20;
    /// A disk was set back to an earlier state.
    DiskRolledBack = "older disk", at_least 50;
    /// A store was refused because the disk was full.
    StoreRefused = "store refused", at_least 50;
    /// A load found a damaged row.
    DamageRead = "damage read", at_least 10;
    /// A message was lost by a harsh network.
    MessageLost = "message lost", at_least 1000;
    /// A datagram was lost, or met a cut link or a dead process.
    DatagramLost = "datagram lost", at_least 1000;
    /// A node came up with another address.
    RestartedElsewhere = "restart elsewhere", at_least 200;
    /// An operator set a bucket in the storm.
    BucketSet = "bucket set", at_least 200;
    /// A client relied on quorums that an operator had raised during the run.
    RaisedQuorumUsed = "raised quorum used", at_least 500;
    /// An operator changed all settings of a bucket in use.
    SettingsInUseChanged = "settings in use changed", at_least 1000;
    /// A request reached a node that had restarted on its own disk, and had not tried its peers yet.
    AskedAtStart = "request at a start", at_least 2000;
    /// The same on a disk that was set back.
    AskedOnOldDisk = "request at a start on an old disk", at_least 50;
    /// The same on an empty disk.
    AskedOnNewDisk = "request at a start on a new disk", at_least 100;
    /// The same at a node that the members had removed.
    AskedAfterRemoval = "request at a start after a removal", at_least 10;
    /// A second disk was lost in one run.
    SecondDiskLost = "second lost disk", at_least 10;
    /// A client sent a retry after the retry window.
    RetriedLate = "retry after its window", at_least 100;
    /// A cluster healed while its clients went on.
    HealedUnderLoad = "healed under load", at_least 40;
    /// A message arrived twice.
    MessageDoubled = "message doubled", at_least 1000;
    /// A message was lost because its lane was full.
    LaneFull = "lane full", at_least 0;
    /// A message was lost with its connection.
    LostWithConnection = "message lost with its connection", at_least 100;
    /// A node sent to a peer without a connection.
    SentWithoutConnection = "send without connection", at_least 0;
    /// A connection heard nothing for too long.
    ConnectionTimedOut = "connection timed out", at_least 100;
    /// An operator committed a change of the members.
    ChangeCommitted = "change of members committed", at_least 100;
    /// A larger replica set was decided.
    SetGrown = "replica set grown", at_least 20;
    /// A smaller one was decided.
    SetShrunk = "replica set shrunk", at_least 20;
    /// An operator cancelled all transfers.
    MovesCancelled = "moves cancelled", at_least 20;
    /// An operator forced transfers that no majority could decide any more.
    Forced = "moves forced", at_least 0;
    /// A node deleted its copy of a partition that it no longer holds.
    CopyWiped = "copy wiped", at_least 100;
    /// A partition got its next replica set.
    SetChanged = "set changed", at_least 100;
    /// A client's reply was lost.
    ReplyLost = "reply lost", at_least 200;
    /// A client sent a request to a second node before the first had answered.
    RequestDoubled = "request doubled", at_least 200;
    /// A native client's request was delayed for about as long as the client waits, or longer.
    RequestDelayed = "request delayed", at_least 200;
    /// A client tried again under the same request id.
    Retried = "retry", at_least 500;
    /// A fallback stored a hint.
    HintKept = "hint kept", at_least 1000;
    /// A fallback removed a hint because the target has its data.
    HintHandedOver = "hint handed over", at_least 500;
    /// A record was garbage-collected.
    RecordCollected = "record collected", at_least 500;
    /// A renewal was acknowledged.
    Renewed = "renewal", at_least 1000;
    /// A replica collected an expired value, so its settled point had advanced.
    ExpiredCollected = "expired value collected", at_least 200;
    /// A write was minted more than once.
    MintedTwice = "write minted twice", at_least 0;
    /// A put used a context that was not the latest.
    StaleContext = "put with a stale context", at_least 1000;
    /// A put carried two contexts.
    TwoContexts = "put with two contexts", at_least 100;
    /// A put used the context of an earlier put.
    ChainedPut = "put chained on a put", at_least 1000;
    /// A delete was sent without a context.
    UnseenDelete = "delete without context", at_least 200;
    /// A reply showed several siblings.
    Siblings = "reply with siblings", at_least 1000;
    /// A put was refused because its key held too many siblings.
    TooManySiblings = "too many siblings", at_least 0;
    /// A buffered write was acknowledged without any synced copy.
    AckedUnsynced = "acknowledged unsynced", at_least 0;
    /// After healing, nodes repaired rows without any request.
    RepairedAfterHealing = "repair after healing", at_least 100;
    /// A message went through its encoding and came out equal.
    Encoded = "message encoded and decoded", at_least 1000;
    /// Commands for a typed value were answered.
    Updated = "update", at_least 10000;
    /// A repeated update was answered without running again.
    UpdateRecognised = "update recognised", at_least 50;
    /// Commands ran on concurrent versions of a typed value.
    StatesMerged = "states merged", at_least 20;
    /// A version of a collection travelled as a patch.
    Patched = "patch", at_least 200;
    /// Commands ran as long work.
    LongWorkRan = "long work ran", at_least 2000;
    /// A holder lacked the base of a patch.
    PatchRefused = "patch refused", at_least 20;
    /// A replica answered a read with a patch.
    ReadAsPatch = "read as patch", at_least 20;
    /// A listing was answered.
    Listed = "listing", at_least 200;
    /// A listing in ring order had a prefix.
    ListedByPrefix = "listing with a prefix", at_least 2000;
    /// A page of an ascending range was answered.
    AscendingPage = "ascending page", at_least 2000;
    /// A page of a descending range was answered.
    DescendingPage = "descending page", at_least 2000;
    /// A sorted page continued from a cursor.
    RangeContinued = "sorted page after a cursor", at_least 1000;
    /// A node answered with a sorted page while it knew of a transfer.
    RangeDuringTransfer = "sorted page during a transfer", at_least 20;
    /// A range was refused because sorted indexes were incomplete.
    IndexBuilding = "range refused during an index build", at_least 0;
    /// A row of a sorted index was damaged.
    SortedIndexDamaged = "damaged sorted index", at_least 20;
    /// A page had to reflect a write to a plain key.
    PlainKeyPaged = "plain key checked in a page", at_least 5000;
    /// A page had to reflect an update of a typed key.
    TypedKeyPaged = "typed key checked in a page", at_least 100;
    /// A coordinator stalled right after running a forwarded update.
    CoordinatorStalled = "coordinator stalled after an update", at_least 50;
    /// A request waited for its turn.
    WaitedForAdmission = "wait for admission", at_least 200;
    /// Admission refused a request that found no room in time.
    RefusedAsBusy = "refused as busy", at_least 50;
    /// Admission refused a put because of slow disks.
    RefusedForSlowDisks = "refused for slow disks", at_least 10;
    /// A get that met refused reads waited for a second attempt.
    GetRepeated = "second attempt of a get", at_least 10;
    /// Requests were refused for overload.
    Overloaded = "overload", at_least 0;
    /// A node answered that too few replicas could be reached.
    NotEnoughReplicas = "not enough replicas", at_least 100;
    /// A node answered that the outcome is unknown.
    OutcomeUnknown = "outcome unknown", at_least 100;
    /// A seed had the theme of linearizable buckets. The markers below count per thousand such seeds.
    LinearizableSeed = "seed with linearizable buckets", at_least 0;
    /// The whole history of a key was judged. A seed has six keys.
    HistoryJudged = "linearizable: whole history judged", at_least 5700;
    /// A history was judged only up to a forced plan.
    HistoryExcused = "linearizable: history excused after a forced plan", at_least 0;
    /// Nothing was left of a deleted or expired key.
    KeyForgotten = "linearizable: key forgotten", at_least 5400;
    /// A tombstone stayed, because a number had vanished from all clocks.
    TombstoneExcused = "linearizable: tombstone excused by a lost number", at_least 0;
    /// The last value of a key expired, and no request found it.
    LeftToExpire = "linearizable: key left to expire", at_least 200;
    /// A write on condition of a version or a value took effect.
    Swapped = "linearizable: compare-and-set", at_least 5000;
    /// A condition did not hold.
    ConditionFailed = "linearizable: condition failed", at_least 10000;
    /// A value was renewed.
    LinearizableRenewed = "linearizable: renewal", at_least 1000;
    /// A request was refused for lack of a majority.
    NoMajority = "linearizable: no majority", at_least 2000;
    /// A node answered that the outcome of a write is unknown.
    LinearizableUnknown = "linearizable: outcome unknown", at_least 1000;
    /// A write took effect although its client never learned so.
    UnknownApplied = "linearizable: unknown outcome applied", at_least 500;
    /// A request was refused because a node used an older format.
    LinearizableTooEarly = "linearizable: refused by an old format", at_least 100;
    /// A home met a higher ballot.
    Outbid = "linearizable: home outbid", at_least 500;
    /// A home could not trust its own row.
    HomeReadOthers = "linearizable: quorum read of a home", at_least 200;
    /// A client was answered after its partition had got another epoch.
    AnsweredAfterTransfer = "linearizable: answer after a transfer", at_least 200;
    /// A client was answered while a copy of its partition was incomplete.
    AnsweredBesideRefill = "linearizable: answer beside an incomplete copy", at_least 200;
    /// A page had to list a key.
    LinearizableKeyPaged = "linearizable: key checked in a page", at_least 1000;
    /// A ledger was damaged.
    LedgerDamaged = "linearizable: damaged ledger", at_least 50;
    /// The row of a linearizable key was damaged.
    LinearizableDamaged = "linearizable: damaged row", at_least 50;
    /// A seed had the theme of transactions. The markers below count per thousand such seeds.
    TransactionsSeed = "seed with transactions", at_least 0;
    /// The whole history of the group was judged.
    GroupJudged = "transactions: whole history judged", at_least 900;
    /// A commit succeeded.
    Committed = "transactions: commit", at_least 30000;
    /// A commit succeeded when it was sent again.
    CommitResent = "transactions: resent commit", at_least 2000;
    /// A condition of a commit did not hold.
    CommitRejected = "transactions: rejected commit", at_least 30000;
    /// The outcome of a commit was unknown.
    CommitUnknown = "transactions: outcome unknown", at_least 3000;
    /// A snapshot was answered.
    Snapshot = "transactions: snapshot", at_least 30000;
    /// A seed had the theme of a long life. The markers below count per thousand such seeds.
    LongLifeSeed = "seed with a long life", at_least 0;
    /// A cluster came to rest after an episode, and served every key.
    EpisodeHealed = "long life: episode healed", at_least 10000;
    /// A member lost power while the cluster healed from an episode.
    HealingDisturbed = "long life: healing disturbed", at_least 1000;
    /// A member left, and a new node took its place.
    RunningNodeReplaced = "long life: running node replaced", at_least 2000;
    /// A dead member was removed, and a new node took its place.
    DeadNodeReplaced = "long life: dead node replaced", at_least 1000;
    /// A node was added when no first member was at its address any more.
    JoinedBySeedsAlone = "long life: join by seeds alone", at_least 2000;
    /// A new node got the name of a removed one.
    NameReused = "long life: name used again", at_least 1000;
    /// A node got the address of another one.
    AddressReused = "long life: address used again", at_least 1000;
    /// A member moved to another address.
    MemberMoved = "long life: member moved", at_least 200;
    /// A removed node started, and did not know of its removal.
    ReturnedUnaware = "long life: return without knowing of the removal", at_least 200;
    /// One of three replicas lost its disk.
    LifeDiskLost = "long life: lost disk", at_least 600;
    /// A disk was set back while all members ran.
    LifeDiskSetBack = "long life: older disk", at_least 600;
    /// A disk was set back while another member was down.
    SetBackDuringOutage = "long life: older disk during an outage", at_least 600;
    /// The operator changed N.
    LifeResized = "long life: N changed", at_least 300;
    /// A lone replica ran without its disk, and got it back.
    OnlyCopyReturned = "long life: only copy returned", at_least 150;
    /// A lone replica lost its disk, and the operator forced.
    OnlyCopyGivenUp = "long life: only copy given up", at_least 100;
    /// A typed update ran on an outdated copy without a majority read, and made no version.
    OutdatedCopyRead = "update that only reads an outdated copy", at_least 0;
    /// A seed had secondary indexes. The markers below count per thousand such seeds.
    IndexSeed = "seed with indexes", at_least 0;
    /// A query returned a page.
    QueryAnswered = "indexes: page", at_least 10000;
    /// A node returned a page while it knew of a transfer.
    QueryDuringTransfer = "indexes: page during a transfer", at_least 20;
    /// A query was refused because replicas were building the index.
    QueryDuringBuild = "indexes: query refused during a build", at_least 50;
    /// A get showed that a candidate no longer had its term.
    StaleCandidate = "indexes: stale candidate", at_least 500;
    /// An operator dropped an index.
    IndexDropped = "indexes: drop", at_least 500;
    /// A row of a secondary index was damaged.
    TermDamaged = "indexes: damaged row", at_least 20;
    /// A page had a result that it had to have.
    ResultChecked = "indexes: result checked", at_least 5000;
}

/// Among fewer seeds of a theme, one odd seed could fail a batch.
const THEMED_RUNS_MIN: u64 = 30;

/// How often each marker was hit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Markers(Vec<u64>);

impl Default for Markers {
    fn default() -> Self {
        Self(vec![0; Marker::ALL.len()])
    }
}

impl Markers {
    /// Counts one more event.
    pub fn hit(&mut self, marker: Marker) {
        self.hit_times(marker, 1);
    }

    pub(crate) fn hit_if(&mut self, marker: Marker, has_happened: bool) {
        self.hit_times(marker, has_happened.into());
    }

    pub(crate) fn hit_times(&mut self, marker: Marker, times: u64) {
        self.0[marker as usize] += times;
    }

    /// Forgets the markers before this one.
    pub(crate) fn keep_from(&mut self, first: Marker) {
        self.0[..first as usize].fill(0);
    }

    /// How often a marker was hit.
    #[must_use]
    pub fn count(&self, marker: Marker) -> u64 {
        self.0[marker as usize]
    }

    /// Adds another run's counts.
    pub fn add(&mut self, other: &Self) {
        for (mine, theirs) in self.0.iter_mut().zip(&other.0) {
            *mine += theirs;
        }
    }

    /// The markers that a batch of this many runs hit too rarely, each with its count and the
    /// required count. Small batches prove nothing about rare paths, so requirements below ten are
    /// waived.
    pub fn too_rare(&self, runs: u64) -> impl Iterator<Item = (Marker, u64, u64)> + '_ {
        Marker::ALL.iter().filter_map(move |marker| {
            let themes = [
                Marker::IndexSeed,
                Marker::LongLifeSeed,
                Marker::TransactionsSeed,
                Marker::LinearizableSeed,
            ];
            let theme = themes.into_iter().find(|theme| theme < marker);
            let runs = match theme.map(|theme| self.count(theme)) {
                None => runs,
                Some(..THEMED_RUNS_MIN) => 0,
                Some(themed) => themed,
            };
            let least = marker.least_per_thousand_runs() * runs / 1000;
            let found = self.count(*marker);
            (least >= 10 && found < least).then_some((*marker, found, least))
        })
    }
}

impl fmt::Display for Markers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for marker in Marker::ALL {
            writeln!(f, "  {:>12}  {}", self.count(*marker), marker.name())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_that_excuses_many_histories_is_reported() {
        let mut markers = Markers::default();
        let is_short = |markers: &Markers| {
            markers.too_rare(0).any(|(marker, ..)| marker == Marker::HistoryJudged)
        };
        markers.hit_times(Marker::LinearizableSeed, 100);
        markers.hit_times(Marker::HistoryJudged, 500);
        assert!(is_short(&markers));
        markers.hit_times(Marker::HistoryJudged, 100);
        assert!(!is_short(&markers));
    }

    #[test]
    fn a_path_that_a_batch_misses_is_reported() {
        let mut markers = Markers::default();
        assert!(markers.too_rare(10).all(|(_, _, least)| least >= 10));
        assert!(markers.too_rare(1000).any(|(marker, ..)| marker == Marker::Crashed));
        for _ in 0..500 {
            markers.hit(Marker::Crashed);
        }
        assert!(!markers.too_rare(1000).any(|(marker, ..)| marker == Marker::Crashed));
    }
}
