//! Digests by which two nodes find the parts of a table in which they differ.

/// The number of groups. Their digests fit one small message, and a set of groups fits a `u64`.
pub const GROUPS: usize = 64;

/// One digest for each group of a table's entries: the sum of the entries' digests. A change
/// therefore costs the same however large the table is. An entry's number, modulo [`GROUPS`], decides
/// its group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDigests(pub [u128; GROUPS]);

impl GroupDigests {
    /// The digests of an empty table.
    pub const EMPTY: Self = Self([0; GROUPS]);

    /// Replaces the digest of an entry. An absent entry has the digest 0.
    pub fn replace(&mut self, number: usize, before: u128, after: u128) {
        let group = &mut self.0[number % GROUPS];
        *group = group.wrapping_sub(before).wrapping_add(after);
    }

    /// The set of groups in which another table differs, as one bit each.
    #[must_use]
    pub fn differing(&self, theirs: &[u128; GROUPS]) -> u64 {
        let differing = (0..GROUPS).filter(|group| self.0[*group] != theirs[*group]);
        differing.fold(0, |set, group| set | 1 << group)
    }
}

/// Whether a set of groups contains the entry with this number.
#[must_use]
pub fn is_in_groups(number: usize, groups: u64) -> bool {
    groups >> (number % GROUPS) & 1 == 1
}
