//! A typed value on its way into a bucket: what `import` and `restore` write, and `verify` expects.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use dynamo_client::{Contents, Expiry, Snapshot, WallTime};

use crate::clock;

/// What a member or a field costs in memory besides its bytes.
const ENTRY_OVERHEAD_BYTES: usize = 64;
/// A cluster keeps deadlines in whole milliseconds.
const DEADLINE_PRECISION: Duration = Duration::from_millis(1);
/// A time to live that was measured twice, over a network, may differ by this much.
const MEASUREMENT_PRECISION: Duration = Duration::from_secs(1);

/// Contents and a deadline, without the history that belongs to one cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TypedValue {
    /// In the order in which a cluster returns them, so that equal contents compare equal.
    contents: Contents,
    deadline: Deadline,
}

/// When a value expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deadline {
    /// The value does not expire.
    Never,
    /// An absolute time, as exports and backups store it.
    At(WallTime),
    /// The end of a time to live. It is written as the time that is left, so that no difference
    /// between the clocks of the source, this machine and the cluster can move it.
    Measured(Instant),
}

impl From<Snapshot> for TypedValue {
    fn from(Snapshot { contents, expires_at }: Snapshot) -> Self {
        Self::new(contents, expires_at.map_or(Deadline::Never, Deadline::At))
    }
}

impl TypedValue {
    /// Of members or fields with one name, the last counts.
    pub fn new(mut contents: Contents, deadline: Deadline) -> Self {
        fn distinct<K: Ord, V>(pairs: &mut Vec<(K, V)>) {
            let mut last = BTreeMap::new();
            last.extend(pairs.drain(..));
            pairs.extend(last);
        }
        match &mut contents {
            Contents::String(_) => {}
            Contents::Set(members) => {
                members.sort_unstable();
                members.dedup();
            }
            Contents::Hash(fields) => distinct(fields),
            Contents::SortedSet(members) => {
                distinct(members);
                members.sort_by_key(|(_, score)| *score);
            }
        }
        Self { contents, deadline }
    }

    /// The contents, sorted as a cluster returns them and without duplicates.
    pub fn contents(&self) -> &Contents {
        &self.contents
    }

    /// The expiry to write now; `None` if the deadline has passed.
    pub fn expiry(&self) -> Option<Expiry> {
        match self.deadline {
            Deadline::Never => Some(Expiry::Never),
            Deadline::At(moment) => (moment > clock::wall()).then_some(Expiry::At(moment)),
            Deadline::Measured(end) => {
                let left = end.saturating_duration_since(clock::now());
                (left >= DEADLINE_PRECISION).then_some(Expiry::After(left))
            }
        }
    }

    /// Whether a key that expires at this moment, or never, has the value's deadline.
    pub fn has_deadline(&self, expires_at: Option<WallTime>) -> bool {
        let apart = |one: WallTime, other: WallTime| Duration::from_micros(one.0.abs_diff(other.0));
        match (self.deadline, expires_at) {
            (Deadline::Never, found) => found.is_none(),
            (Deadline::At(_) | Deadline::Measured(_), None) => false,
            (Deadline::At(moment), Some(found)) => apart(moment, found) < DEADLINE_PRECISION,
            (Deadline::Measured(end), Some(found)) => {
                let left = Expiry::After(end.saturating_duration_since(clock::now()));
                left.moment(clock::wall())
                    .is_some_and(|at| apart(at, found) < MEASUREMENT_PRECISION)
            }
        }
    }

    /// Whether a key holds this value already.
    pub fn is_held_by(&self, found: &Snapshot) -> bool {
        self.contents == found.contents && self.has_deadline(found.expires_at)
    }
}

/// About how much memory contents take.
pub fn memory_of(contents: &Contents) -> usize {
    fn sum<T>(entries: &[T], bytes: impl Fn(&T) -> usize) -> usize {
        entries.iter().map(|entry| ENTRY_OVERHEAD_BYTES + bytes(entry)).sum()
    }
    match contents {
        Contents::String(bytes) => bytes.len(),
        Contents::Set(members) => sum(members, |member| member.len()),
        Contents::Hash(fields) => sum(fields, |(name, value)| name.len() + value.len()),
        Contents::SortedSet(members) => sum(members, |(member, _)| member.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contents_take_the_order_of_a_read_and_the_last_of_equal_names_counts() {
        let scored = |pairs: &[(&'static str, i32)]| {
            let pairs = pairs.iter().map(|(member, score)| ((*member).into(), (*score).into()));
            Contents::SortedSet(pairs.collect())
        };
        let given = scored(&[("c", 1), ("a", 0), ("b", 1), ("a", 2)]);
        let value = TypedValue::new(given, Deadline::Never);
        assert_eq!(value.contents, scored(&[("b", 1), ("c", 1), ("a", 2)]));
    }

    #[test]
    fn a_value_with_a_passed_deadline_has_no_expiry_to_write() {
        let expiry = |deadline| TypedValue::new(Contents::String("".into()), deadline).expiry();
        assert_eq!(expiry(Deadline::At(WallTime(1))), None);
        assert_eq!(expiry(Deadline::Measured(clock::now())), None);
        assert_eq!(expiry(Deadline::Never), Some(Expiry::Never));
    }
}
