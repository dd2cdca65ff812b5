//! The contents of a record, which its clones share (copy-on-write).
//!
//! One put passes its record through a slot, an operation, two messages and a write batch. With shared
//! contents, these steps move a pointer, and the encoded length is computed only once.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::sync::atomic::{AtomicUsize, Ordering};

use super::{Mark, Record, Twin};
use crate::dot::Dot;
use crate::dot_set::DotSet;
use crate::hybrid_clock::Hlc;
use crate::sibling::Sibling;

#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct Parts {
    pub(super) context: DotSet,
    pub(super) hlc_max: Hlc,
    pub(super) siblings: Vec<Sibling>,
    /// One claim per sibling, in the same order. A claim lies inside the context, and contains the
    /// sibling's own dot and no other sibling's. The list is empty if a single sibling claims the
    /// whole context.
    pub(super) claims: Vec<DotSet>,
    /// The dots of the few siblings that have a mark, each with its mark.
    pub(super) marks: BTreeMap<Dot, Mark>,
    /// The known versions of the few writes that may have several. Every piece carries all of them.
    pub(super) twins: BTreeSet<Twin>,
    pub(super) encoded_len: CachedLen,
}

/// The encoded length of the other fields, or 0 if it has not been computed. Comparisons ignore it.
#[derive(Default)]
pub(super) struct CachedLen(AtomicUsize);

impl CachedLen {
    pub(super) fn new(len: usize) -> Self {
        Self(AtomicUsize::new(len))
    }

    #[inline]
    pub(super) fn get_or(&self, compute: impl Fn() -> usize) -> usize {
        let mut len = self.0.load(Ordering::Relaxed);
        if len == 0 {
            len = compute();
            self.0.store(len, Ordering::Relaxed);
        }
        debug_assert_eq!(len, compute(), "every change resets the cached length");
        len
    }
}

impl Clone for CachedLen {
    /// Parts are copied only in order to change them, so the copy starts without a length.
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for CachedLen {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for CachedLen {}

impl Record {
    /// Gives write access to the contents, and first copies them if another record shares them.
    pub(super) fn edit(&mut self) -> &mut Parts {
        let parts = Arc::make_mut(&mut self.parts);
        parts.encoded_len = CachedLen::default();
        parts
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Parts { context, hlc_max, siblings, claims, marks, twins, .. } = &*self.parts;
        f.debug_struct("Record")
            .field("context", context)
            .field("hlc_max", hlc_max)
            .field("siblings", siblings)
            .field("claims", claims)
            .field("marks", marks)
            .field("twins", twins)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use dynamo_types::ActorId;
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{any_dot, any_record, version_of};

    /// A record whose versions replace everything in `old`. Its timestamp may be lower.
    fn overwrite(old: &Record, versions: u64, hlc: Hlc) -> Record {
        let dots = (1..=versions).map(|counter| Dot::new(ActorId(777), counter));
        let mut context = old.context().clone();
        context.union_with(&dots.clone().collect());
        let siblings = dots.map(|dot| Sibling { hlc, ..version_of(dot) }).collect();
        Record::from_parts(context, hlc, siblings).unwrap()
    }

    proptest! {
        #[test]
        fn a_merge_equals_its_general_case(
            mut old in any_record(),
            unrelated in any_record(),
            versions in 0..3_u64,
            hlc in 0..u64::MAX >> 6,
            twin in any_dot(),
            lists_twin: bool,
        ) {
            let first = old.dots().next();
            if let Some(sibling) = first.filter(|_| lists_twin) {
                old.add_twin(sibling, twin);
            }
            for other in [overwrite(&old, versions, Hlc(hlc)), unrelated] {
                let (mut merged, mut expected) = (old.clone(), old.clone());
                prop_assert_eq!(merged.merge(&other), expected.merge_parts(&other));
                expected.leave_out_lone_claim();
                prop_assert_eq!(merged.encode(), expected.encode());
            }
        }

        #[test]
        fn an_overwrite_copies_nothing(mut record in any_record()) {
            let new = overwrite(&record, 1, record.hlc_max());
            prop_assert!(record.merge(&new));
            prop_assert!(Arc::ptr_eq(&record.parts, &new.parts));
        }

        #[test]
        fn a_change_updates_the_length_and_spares_the_clones(
            record in any_record(),
            other in any_record(),
            dot in any_dot(),
        ) {
            let bytes = record.encode();
            let original = Record::decode(&bytes).unwrap();
            let mut changed = original.clone();
            changed.forget(dot);
            prop_assert_eq!(changed.encoded_len(), changed.encode().len());
            changed.merge(&other);
            prop_assert_eq!(changed.encoded_len(), changed.encode().len());
            prop_assert_eq!((original.encoded_len(), original.encode()), (bytes.len(), bytes));
        }
    }
}
