//! What the simulator's clients share with those of real nodes: their buckets, what they remember of
//! each key, and their mix of operations.

use std::collections::VecDeque;

use dynamo_types::{
    Bucket, BucketPolicy, BucketSettings, Durability, Expiry, Profile, Replication,
};

use crate::history::WriteId;
use crate::random::Stream;

/// How many contexts a client remembers per key: enough to use stale ones.
const REMEMBERED: usize = 4;

/// A bucket of the workload.
#[derive(Debug, Clone)]
pub struct WorkloadBucket {
    /// Its name.
    pub bucket: Bucket,
    /// Its settings.
    pub settings: BucketSettings,
    /// Its policy.
    pub policy: BucketPolicy,
    /// The expiry that every put names, in place of the bucket's.
    pub put_expiry: Option<Expiry>,
    /// Whether the run puts these settings; otherwise the bucket has the defaults.
    pub declared: bool,
    /// How many operations in a hundred use this bucket.
    pub share: u64,
}

/// The buckets: every profile with both durabilities, and one without settings of its own.
#[must_use]
pub fn buckets(n: Replication, random: &mut Stream) -> Vec<WorkloadBucket> {
    let plan = [
        ("plain", Profile::BusinessLogic, Durability::Synced, false, 30),
        ("carts", Profile::BusinessLogic, Durability::Synced, true, 20),
        ("carts.b", Profile::BusinessLogic, Durability::Buffered, true, 14),
        ("sessions", Profile::Timestamp, Durability::Synced, true, 14),
        ("sessions.b", Profile::Timestamp, Durability::Buffered, true, 6),
        ("catalogue", Profile::ReadEngine, Durability::Synced, true, 10),
        ("catalogue.b", Profile::ReadEngine, Durability::Buffered, true, 6),
    ];
    plan.into_iter()
        .map(|(name, profile, durability, declared, share)| {
            let mut settings = BucketSettings::of_profile(profile, n);
            settings.durability = durability;
            if declared && random.chance(300) {
                let most = u64::from(n.get());
                settings.r = u8::try_from(random.between(1, most)).expect("at most n");
                settings.w = u8::try_from(random.between(1, most)).expect("at most n");
            }
            let bucket = Bucket::new(name).expect("names above are good");
            let policy = BucketPolicy::default();
            WorkloadBucket { bucket, settings, policy, put_expiry: None, declared, share }
        })
        .collect()
}

/// A context, and the writes that its client had seen when it got the context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Known {
    /// The sealed context, as the node sent it.
    pub context: String,
    /// The writes that the reply showed.
    pub parents: Vec<WriteId>,
}

/// What a client remembers of a key.
#[derive(Debug, Clone, Default)]
pub struct KeyMemory {
    /// The contexts of the latest reads, oldest first.
    pub reads: VecDeque<Known>,
    /// The context of the latest put.
    pub put: Option<Known>,
}

impl KeyMemory {
    /// Remembers a read's context.
    pub fn remember(&mut self, known: Known) {
        if self.reads.len() == REMEMBERED {
            self.reads.pop_front();
        }
        self.reads.push_back(known);
    }
}

/// What follows a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Then {
    /// Nothing.
    Nothing,
    /// A value that replaces what was read.
    Put,
    /// A tombstone that replaces what was read.
    Delete,
}

/// What a client wants to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    /// Read, and then do what [`Then`] says.
    Read(Then),
    /// Put without a context.
    BlindPut,
    /// Put with a remembered context that may be old.
    StalePut,
    /// Put with the context of the latest put.
    ChainedPut,
    /// Put with two remembered contexts.
    TwoContextPut,
    /// Delete without a context.
    UnseenDelete,
    /// List the bucket.
    List,
}

/// Draws what a client does next.
pub fn draw_intent(random: &mut Stream) -> Intent {
    match random.below(100) {
        0..22 => Intent::Read(Then::Nothing),
        22..52 => Intent::Read(Then::Put),
        52..66 => Intent::BlindPut,
        66..75 => Intent::StalePut,
        75..85 => Intent::ChainedPut,
        85..89 => Intent::TwoContextPut,
        89..94 => Intent::Read(Then::Delete),
        94..97 => Intent::UnseenDelete,
        _ => Intent::List,
    }
}
