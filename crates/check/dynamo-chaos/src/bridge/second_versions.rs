//! Finds puts with a second version that a client saw, but whose dot no answer named.
//!
//! Such a version excuses a finding only if its application has sent the put again.
//! An HTTP answer with one value does not name its dot, but the answer's
//! context covers it.
//!
//! If such an answer shows a replaced value that its client has sent again, and its context has a dot
//! that no write accounts for, the value counts as the second version of that put, unless a replica
//! still holds it at the end.

use std::collections::{BTreeMap, BTreeSet};

use dynamo_checker::evidence::Minted;
use dynamo_checker::history::{KeyIndex, WriteId};
use dynamo_versioning::DotSet;

use crate::observations::Observations;

type Versions = BTreeMap<WriteId, Vec<Minted>>;

/// `held` are the writes on the disks at the end. The audit names their dots, so no guess excuses them.
pub(super) fn find(
    observations: &Observations,
    minted: &Versions,
    held: &BTreeSet<WriteId>,
) -> BTreeSet<WriteId> {
    let mut found = seen_first(observations, minted);
    found.extend(seen_last(observations).difference(held));
    found
}

/// A client has replaced a value, but its context covers none of the value's known dots. Another
/// version exists only if that context covers a dot that is neither known nor older than the value.
/// Otherwise the context itself is wrong.
fn seen_first(observations: &Observations, minted: &Versions) -> BTreeSet<WriteId> {
    let is_unseen = |(covered, parent): &(&DotSet, WriteId)| {
        let versions = minted.get(parent).map_or(&[][..], Vec::as_slice);
        if versions.is_empty() || versions.iter().any(|version| covered.contains(version.dot)) {
            return false;
        }
        let mut beyond = (*covered).clone();
        if let Some(older) = observations.contexts.get(parent) {
            beyond.subtract(older);
        }
        let of_key = observations.history.writes_to(observations.history.write(*parent).key);
        let known = of_key.filter_map(|(id, _)| minted.get(&id)).flatten();
        beyond.subtract(&known.map(|version| version.dot).collect());
        !beyond.is_empty()
    };
    let over = observations.contexts.iter().flat_map(|(write, covered)| {
        let parents = &observations.history.write(*write).parents;
        parents.iter().map(move |parent| (covered, *parent))
    });
    over.filter(is_unseen).map(|(_, parent)| parent).collect()
}

/// A read shows a value that a client has already replaced. If it shows the replaced version, the
/// requests and acknowledgements of the writes so far cover all of its context. A further dot is
/// taken for another version of the value.
///
/// This misses one kind of fault: a replaced version that returns beside a new tombstone whose
/// acknowledgement was lost, and is replaced again before the audit.
fn seen_last(observations: &Observations) -> BTreeSet<WriteId> {
    let history = &observations.history;
    let mut writes = (0u32..).map(WriteId).zip(&history.writes).peekable();
    let mut explained: BTreeMap<KeyIndex, DotSet> = BTreeMap::new();
    let (mut replaced, mut found) = (BTreeSet::new(), BTreeSet::new());
    for read in &observations.shown_alone {
        while let Some((id, write)) = writes.next_if(|(id, _)| id.index() < read.writes_before) {
            let acknowledged = observations.acknowledged.get(&id).map(|(covered, _)| covered);
            for covered in observations.contexts.get(&id).into_iter().chain(acknowledged) {
                explained.entry(write.key).or_default().union_with(covered);
            }
            replaced.extend(write.parents.iter().copied());
        }
        // Where the last write wins, a context also covers the values that lost.
        if replaced.contains(&read.value) && !history.key(read.key).last_write_wins {
            let mut beyond = read.covered.clone();
            beyond.subtract(explained.entry(read.key).or_default());
            if !beyond.is_empty() {
                found.insert(read.value);
            }
        }
    }
    found
}
