//! The finding about partitions that are larger than the supported size.

use std::collections::BTreeMap;

use dynamo_types::PartitionId;
use serde::{Deserialize, Serialize};

use crate::facts::Facts;
use crate::findings::{Finding, Level};
use crate::words::{byte_size, count, number};

/// The supported size of a partition. Repairs and transfers of larger ones are untested.
const RECORDS_MAX: u64 = 500_000;
const BYTES_MAX: u64 = 500_000_000;
/// The partitions that the finding lists. A member reports one more, which shows that the list is cut off.
const LISTED_MAX: usize = 5;

/// A member's copy of a partition that is larger than the supported size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LargeCopy {
    pub partition: u16,
    pub records: u64,
    pub bytes: u64,
}

impl LargeCopy {
    /// The copies that a member reports, given the records and bytes of all its copies in the order of their
    /// partitions. It takes the first ones, because the largest ones would keep changing the finding's title.
    pub fn among(copies: impl Iterator<Item = (PartitionId, (u64, u64))>) -> Vec<Self> {
        let all = copies.map(|(id, (records, bytes))| Self { partition: id.0, records, bytes });
        let large = all.filter(|copy| copy.records > RECORDS_MAX || copy.bytes > BYTES_MAX);
        large.take(LISTED_MAX + 1).collect()
    }
}

pub(crate) fn partition_too_large(facts: &Facts) -> Option<Finding> {
    let copies = facts.reports().flat_map(|(_, figures)| &figures.large_copies);
    let copies: BTreeMap<u16, _> = copies.map(|copy| (copy.partition, copy)).collect();
    let (first, _) = copies.first_key_value()?;
    let sizes = copies.values().take(LISTED_MAX).map(|LargeCopy { partition, records, bytes }| {
        let (records, bytes) = (count(*records, "record"), byte_size(*bytes as f64));
        format!("Partition {partition} holds {records} in {bytes}. ")
    });
    let sizes: String = sizes.collect();
    let more = if copies.len() > LISTED_MAX { "More partitions are too large. " } else { "" };
    Some(Finding {
        level: Level::Look,
        kind: "partition_too_large",
        title: match copies.len() {
            1 => format!("Partition {first} is larger than the supported size"),
            _ => format!("Partition {first} and others are larger than the supported size"),
        },
        detail: format!(
            "{sizes}{more}Above {} records or {}, repairs and transfers take longer. If a key group is the \
             cause, divide its keys among several groups; `dynamo explain` shows a key's partition. \
             Otherwise delete data, or restore a backup into a cluster with more partitions.",
            number(RECORDS_MAX),
            byte_size(BYTES_MAX as f64)
        ),
        since: None,
        commands: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Overview;
    use crate::testing::cluster;

    /// The findings if all three members hold copies of these sizes.
    fn findings(sizes: &[(u64, u64)]) -> Vec<Finding> {
        let mut facts = cluster(3, 8);
        for member in &mut facts.members {
            let copies = (0..8).map(PartitionId).zip(sizes.iter().copied());
            member.figures.as_mut().unwrap().large_copies = LargeCopy::among(copies);
        }
        Overview::of(facts).findings
    }

    #[test]
    fn a_partition_above_either_bound_is_reported_once() {
        let supported = (RECORDS_MAX, BYTES_MAX);
        assert!(findings(&[supported]).is_empty());
        for (size, words) in [
            ((500_001, 60_000_000), "500,001 records in 60.0 MB"),
            ((900, 600_000_000), "900 records in 600 MB"),
        ] {
            let [finding] = &findings(&[supported, size])[..] else { panic!("one finding") };
            assert_eq!(finding.title, "Partition 1 is larger than the supported size");
            assert!(finding.detail.starts_with(&format!("Partition 1 holds {words}. Above")));
        }
    }

    #[test]
    fn a_long_list_of_large_partitions_says_that_it_is_cut_off() {
        let detail = &findings(&[(600_000, 1); 8])[0].detail;
        assert_eq!(detail.matches(" holds ").count(), LISTED_MAX);
        assert!(detail.contains("More partitions are too large."), "{detail}");
    }
}
