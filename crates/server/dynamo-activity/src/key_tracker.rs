//! Finds the hottest keys, the largest values and the most siblings in a node's client traffic.

use std::time::Duration;

use dynamo_messages::datatypes::{Command, Outcome};
use dynamo_messages::{Failure, Invalid, Mutation, Reply, Request};
use dynamo_types::{Instant, ObjectName};
use dynamo_versioning::Content;

use crate::hot_keys::HotKeys;
use crate::report::KEYS_MAX;
use crate::window::Window;
use crate::{Activity, ConflictedKey, LargeValue, ReportedKey};

/// Sizes and siblings stay long enough for an operator to follow up on an alert.
const PERIOD: Duration = Duration::from_mins(5);
/// Smaller values count only in sampled requests, which keeps the common request cheap.
const ALWAYS_COUNTED_BYTES: usize = 4 << 10;
/// How long a put that was rejected for its siblings affects the cluster's health.
const REJECTION_MATTERS_FOR: Duration = Duration::from_mins(1);

/// Sees each request for a key, and its reply. With the longest keys, its tables take about 1.6 MiB.
#[derive(Debug)]
pub struct KeyTracker {
    hot: HotKeys,
    sizes: Window<u64>,
    conflicts: Window<Conflict>,
    last_rejection: Option<Instant>,
}

/// What the tracker must remember of a request until its reply.
#[derive(Debug)]
pub struct TrackedRequest {
    name: ObjectName,
    written_bytes: usize,
    is_sampled: bool,
    /// The writes that were counted for scripts. Only the reply shows whether a script has written.
    script_writes: u64,
}

#[derive(Debug, Default)]
struct Conflict {
    siblings: u64,
    rejected_puts: u64,
}

impl Default for KeyTracker {
    fn default() -> Self {
        let rank = |it: &Conflict| if it.rejected_puts > 0 { u64::MAX } else { it.siblings };
        Self {
            hot: HotKeys::new(),
            sizes: Window::new(PERIOD, 2 * KEYS_MAX, |bytes| *bytes),
            conflicts: Window::new(PERIOD, 2 * KEYS_MAX, rank),
            last_rejection: None,
        }
    }
}

impl KeyTracker {
    /// Counts a request. Returns `None` unless it reads or writes one key. A commit or a snapshot counts
    /// for its first key.
    #[inline]
    pub fn begin(&mut self, now: Instant, request: &Request) -> Option<TrackedRequest> {
        let request = request.plain();
        let name = request.object()?;
        let written_bytes = match request {
            Request::Mutate(Mutation { content: Content::Value { bytes, .. }, .. }) => bytes.len(),
            Request::Update(update) => {
                let writes = update.commands.iter().filter(|command| !command.is_read());
                writes.map(Command::size).max().unwrap_or(0)
            }
            _ => 0,
        };
        let weight = self.hot.count(now, name, request);
        let scripts = match request {
            Request::Update(update) if weight > 0 => {
                update.commands.iter().filter(|it| it.is_script() && !it.is_read()).count()
            }
            _ => 0,
        };
        let (is_sampled, script_writes) = (weight > 0, weight * scripts as u64);
        Some(TrackedRequest { name: name.clone(), written_bytes, is_sampled, script_writes })
    }

    /// Notes what the reply shows about the key.
    #[inline]
    pub fn end(&mut self, now: Instant, request: &TrackedRequest, reply: &Reply) {
        let TrackedRequest { name, written_bytes, is_sampled, script_writes } = request;
        let bytes = match reply.plain() {
            Reply::Object(object) => {
                if object.siblings.len() > 1 {
                    self.note_siblings(now, name, object.siblings.len() as u64);
                }
                reply.value_bytes()
            }
            Reply::Stored { .. } => *written_bytes,
            Reply::Updated(updated) => {
                if *script_writes > 0 && updated.receipt.is_none() && !updated.is_repeat {
                    self.hot.correct_to_reads(name, *script_writes);
                }
                updated.outcomes.iter().map(Outcome::size).fold(*written_bytes, usize::max)
            }
            Reply::Failed(Failure::Invalid { reason: Invalid::TooManySiblings, .. }) => {
                return self.note_rejection(now, name);
            }
            _ => return,
        };
        if *is_sampled || bytes >= ALWAYS_COUNTED_BYTES {
            self.note_size(now, name, bytes as u64);
        }
    }

    fn note_size(&mut self, now: Instant, name: &ObjectName, bytes: u64) {
        self.sizes.advance(now);
        if self.sizes.admits(bytes) {
            self.sizes.update(name, |largest| *largest = bytes.max(*largest));
        }
    }

    fn note_siblings(&mut self, now: Instant, name: &ObjectName, siblings: u64) {
        self.conflicts.advance(now);
        if self.conflicts.admits(siblings) {
            self.conflicts.update(name, |it| it.siblings = siblings.max(it.siblings));
        }
    }

    fn note_rejection(&mut self, now: Instant, name: &ObjectName) {
        self.last_rejection = Some(now);
        self.conflicts.advance(now);
        self.conflicts.update(name, |it| it.rejected_puts += 1);
    }

    /// Whether a put was rejected in the last minute because its key has too many siblings.
    #[must_use]
    pub fn has_hit_sibling_limit(&self, now: Instant) -> bool {
        self.last_rejection.is_some_and(|at| now < at + REJECTION_MATTERS_FOR)
    }

    /// A report with the three lists of keys.
    pub fn report(&mut self, now: Instant) -> Activity {
        self.sizes.advance(now);
        self.conflicts.advance(now);
        let largest = self.sizes.iter().map(|(name, bytes)| LargeValue {
            bucket: name.bucket.to_string(),
            key: ReportedKey(name.key.clone()),
            bytes: *bytes,
        });
        let most_siblings = self.conflicts.iter().map(|(name, conflict)| ConflictedKey {
            bucket: name.bucket.to_string(),
            key: ReportedKey(name.key.clone()),
            siblings: (conflict.siblings > 0).then_some(conflict.siblings),
            rejected_puts: conflict.rejected_puts,
        });
        Activity::merged(vec![Activity {
            hottest: self.hot.report(now),
            largest: largest.collect(),
            most_siblings: most_siblings.collect(),
            ..Activity::default()
        }])
    }
}
