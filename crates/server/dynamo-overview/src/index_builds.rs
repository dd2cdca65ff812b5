//! The finding about secondary indexes that members are still building.

use std::collections::{BTreeMap, BTreeSet};

use dynamo_types::Bucket;
use serde::{Deserialize, Serialize};

use crate::facts::Facts;
use crate::findings::{Finding, Level};
use crate::words::count;

/// The builds that a member reports, and that the finding lists. Further ones appear as these end.
const LISTED_MAX: usize = 8;

/// A member's unfinished build of a secondary index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IndexBuild {
    pub bucket: String,
    pub name: String,
    /// The share of the ring that the build has passed.
    pub percent: u8,
}

impl IndexBuild {
    /// The builds that a member reports, given all its builds in the order of their names.
    pub fn among<'a>(builds: impl Iterator<Item = (&'a Bucket, &'a str, u8)>) -> Vec<Self> {
        let all = builds.map(|(bucket, name, percent)| Self {
            bucket: bucket.to_string(),
            name: name.into(),
            percent,
        });
        all.take(LISTED_MAX).collect()
    }
}

pub(crate) fn index_building(facts: &Facts, hidden_buckets: &BTreeSet<String>) -> Option<Finding> {
    let mut percentages: BTreeMap<_, Vec<u8>> = BTreeMap::new();
    let builds = facts.reports().flat_map(|(_, figures)| &figures.index_builds);
    for build in builds.filter(|build| !hidden_buckets.contains(&build.bucket)) {
        percentages.entry((&build.bucket, &build.name)).or_default().push(build.percent);
    }
    let ((bucket, name), _) = percentages.first_key_value()?;
    let progress = percentages.iter().take(LISTED_MAX).map(|((bucket, name), all)| {
        let (nodes, least) = (count(all.len() as u64, "node"), all.iter().min().unwrap_or(&0));
        format!("{name} of {bucket} is unfinished on {nodes}; the slowest is at {least}%. ")
    });
    Some(Finding {
        level: Level::Look,
        kind: "index_building",
        title: match percentages.len() {
            1 => format!("The index {name} of {bucket} is being built"),
            _ => format!("The index {name} of {bucket} and others are being built"),
        },
        detail: format!(
            "{}Queries fail until r replicas of each partition have finished. A build waits while its \
             disk is full.",
            String::from_iter(progress)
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
    fn a_build_is_reported_once_with_its_slowest_node() {
        let (mut facts, users) = (cluster(3, 8), Bucket::new("users").unwrap());
        for (member, percent) in facts.members.iter_mut().zip([70, 20]) {
            let builds = IndexBuild::among([(&users, "by-city", percent)].into_iter());
            member.figures.as_mut().unwrap().index_builds = builds;
        }
        let overview = Overview::of(facts);
        assert!(overview.restricted(|bucket| bucket != "users", true, false).findings.is_empty());
        assert_eq!(overview.pending, ["node-1 and node-2 still build indexes"]);
        let [finding] = &overview.findings[..] else { panic!("one finding") };
        assert_eq!(finding.title, "The index by-city of users is being built");
        assert!(finding.detail.contains("on 2 nodes; the slowest is at 20%"), "{}", finding.detail);
    }
}
