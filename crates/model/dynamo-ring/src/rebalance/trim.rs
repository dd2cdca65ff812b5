//! Cuts the rows of a table to a smaller N.

use alloc::vec;
use alloc::vec::Vec;

use super::zones::Zones;
use crate::member::RingMember;

/// Rows of `from` places, cut to `to` places each. A row drops its vacancies first, then copies in crowded
/// zones, then those of the members that are fullest for their weight.
pub(super) fn trimmed(
    rows: &[u16],
    (from, to): (usize, usize),
    members: &[RingMember],
    zones: &Zones,
) -> Vec<u16> {
    if from == to {
        return rows.to_vec();
    }
    let zone_of = |member: u16| zones.of_member.get(usize::from(member));
    // Counts only the rows that are done, so that every member keeps its share from the first row on.
    let mut kept = vec![0u64; members.len() + 1];
    let mut places = Vec::with_capacity(rows.len() / from * to);
    for row in rows.chunks(from) {
        let mut row = row.to_vec();
        while row.len() > to {
            let urgency = |place: &usize| {
                let member = usize::from(row[*place]);
                let Some(RingMember { weight, .. }) = members.get(member) else { return (2, 0) };
                let in_zone = row.iter().filter(|other| zone_of(**other) == zone_of(row[*place]));
                let fullness = ((kept[member] + 1) << 32) / u64::from(*weight);
                (u8::from(in_zone.count() > zones.cap), fullness)
            };
            let dropped = (0..row.len()).max_by_key(urgency).expect("the row is not empty");
            row.remove(dropped);
        }
        row.iter().for_each(|member| kept[usize::from(*member)] += 1);
        places.extend(row);
    }
    places
}
