//! The finding about backups that may lack buckets, because their command is too old to see them.

use crate::facts::Facts;
use crate::findings::{Finding, Level};

/// A daily backup keeps the finding raised, even if it starts a little late.
const SHOWN_SECONDS: u64 = 26 * 3600;

pub(crate) fn buckets_hidden(facts: &Facts) -> Option<Finding> {
    let ages = facts.reports().filter_map(|(member, it)| Some((it.hid_buckets_seconds?, member)));
    let (_, member) = ages.filter(|(age, _)| *age < SHOWN_SECONDS).min_by_key(|(age, _)| *age)?;
    Some(Finding {
        level: Level::Look,
        kind: "buckets_hidden",
        title: "Backups made with release 0.1.2 lack some buckets".to_owned(),
        detail: format!(
            "A client of that release has listed the buckets, but cannot see grouped or linearizable \
             ones. If it makes your backups, upgrade its `dynamo` command. The log of {} identifies \
             the client.",
            member.name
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

    #[test]
    fn the_finding_points_to_the_latest_listing_and_ends_after_a_day() {
        let findings = |ages: [u64; 3]| {
            let mut facts = cluster(3, 8);
            for (member, age) in facts.members.iter_mut().zip(ages) {
                member.figures.as_mut().unwrap().hid_buckets_seconds = Some(age);
            }
            Overview::of(facts).findings
        };
        assert!(findings([SHOWN_SECONDS; 3]).is_empty());
        let [finding] = &findings([SHOWN_SECONDS, 5, 60])[..] else { panic!("one is expected") };
        assert_eq!(finding.kind, "buckets_hidden");
        assert!(finding.detail.contains("The log of node-2 "), "{}", finding.detail);
    }
}
