//! Compares what a node's overview said with what requests at that node met.
//!
//! An overview may lag behind a fault, and a busy machine may fail single requests. So a
//! disagreement counts only if every sample shows it for longer than [`TOLERANCE`].
//!
//! An overview is wrong if it says `ok` while the node refuses the put or the same read for lack of
//! replicas. It is also wrong if it calls all partitions readable while the node refuses the same read,
//! or calls more partitions unreadable than the reads show. The scenario `lost-disks` continues until
//! reads have failed at every node for longer than the tolerance.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_types::{Instant, PartitionId};

use crate::verdict::Judgement;

/// The name of the promise.
pub const NAME: &str = "health_tells_the_truth";
/// The name under which a report counts the overviews that were compared with failing requests.
pub const OF_FAILURES: &str = "health_beside_failures";

/// A link times out after three seconds, and a node reuses an overview for two more.
const TOLERANCE: Duration = Duration::from_secs(6);
/// If the whole machine stalls, much time passes between few samples.
const SAMPLES_MIN: usize = 5;

/// One round of probes at a node, and the overview that the node gave right afterwards.
#[derive(Debug, Clone)]
pub struct Sample {
    /// When the probes were sent.
    pub began: Instant,
    /// When the overview arrived.
    pub ended: Instant,
    /// The outcome of a get in each partition.
    pub gets: BTreeMap<PartitionId, Probed>,
    /// The outcome of a put.
    pub put: Probed,
    /// None if the node gave no overview.
    pub said: Option<Said>,
}

/// The outcome of one probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probed {
    /// The request succeeded.
    Served,
    /// The node answered that it has too few replicas.
    Failed,
    /// Any other outcome, such as no answer. It contradicts no overview.
    Unclear,
}

/// What an overview says of buckets with the default settings.
#[derive(Debug, Clone)]
pub struct Said {
    /// Whether the level of the verdict is `ok`.
    pub is_ok: bool,
    /// The title of the verdict.
    pub title: String,
    /// How many partitions cannot be read.
    pub unreadable_partitions: usize,
}

/// The samples of each node, in order.
pub type Samples = BTreeMap<HostIndex, Vec<Sample>>;

impl Sample {
    fn partitions(&self, outcome: Probed) -> impl Iterator<Item = PartitionId> {
        self.gets.iter().filter(move |(_, probed)| **probed == outcome).map(|(id, _)| *id)
    }

    fn has_failure(&self) -> bool {
        self.put == Probed::Failed || self.partitions(Probed::Failed).next().is_some()
    }

    /// Describes each way in which the sample contradicts its overview.
    fn disagreements(&self) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        let Some(said) = &self.said else { return found };
        let but_gets_fail = |claim: &'static str| {
            let failed = self.partitions(Probed::Failed);
            failed.map(move |id| format!("says {claim} while gets of partition {id} fail"))
        };
        if said.is_ok {
            found.extend(but_gets_fail("ok"));
            found.extend((self.put == Probed::Failed).then(|| "says ok while puts fail".into()));
        }
        // Another finding may spoil the verdict, and still hide that keys cannot be read.
        if said.unreadable_partitions == 0 {
            found.extend(but_gets_fail("that all keys can be read"));
        }
        if said.unreadable_partitions + self.partitions(Probed::Served).count() > self.gets.len() {
            found.insert("says that keys cannot be read while they can".into());
        }
        found
    }
}

/// Judges the samples of all nodes, and counts the overviews that it has compared.
pub fn judge(samples: &Samples, judgement: &mut Judgement) {
    let compared = || samples.values().flatten().filter(|sample| sample.said.is_some());
    judgement.count(NAME, compared().count() as u64);
    judgement.count(OF_FAILURES, compared().filter(|sample| sample.has_failure()).count() as u64);
    for (node, samples) in samples {
        if let Some((disagreement, streak)) = first_lasting(samples, Sample::disagreements) {
            let history: String = streak.iter().map(describe).collect();
            judgement.violation(NAME, format!("{node} {disagreement}"), history);
        }
    }
    if compared().next().is_none() {
        judgement.gap(format!("{NAME} found nothing to look at"));
    }
}

/// Whether a node gave overviews during failures of gets that lasted so long that [`judge`] would
/// notice an overview which hides them.
#[must_use]
pub fn has_lasting_failure(samples: &[Sample]) -> bool {
    let failed = |sample: &Sample| {
        sample.partitions(Probed::Failed).filter(|_| sample.said.is_some()).collect()
    };
    first_lasting(samples, failed).is_some()
}

/// The first fact that holds in consecutive samples beyond the tolerance, and these samples.
fn first_lasting<Fact: Ord + Clone>(
    samples: &[Sample],
    facts_of: impl Fn(&Sample) -> BTreeSet<Fact>,
) -> Option<(Fact, &[Sample])> {
    let mut since: BTreeMap<Fact, usize> = BTreeMap::new();
    for (last, sample) in samples.iter().enumerate() {
        let first_of = |fact: Fact| (fact.clone(), since.get(&fact).copied().unwrap_or(last));
        since = facts_of(sample).into_iter().map(first_of).collect();
        for (fact, first) in &since {
            let streak = &samples[*first..=last];
            // Only the time between the first and the last sample is certain.
            let lasted = sample.began.saturating_since(streak[0].ended);
            if streak.len() >= SAMPLES_MIN && lasted > TOLERANCE {
                return Some((fact.clone(), streak));
            }
        }
    }
    None
}

fn describe(sample: &Sample) -> String {
    let at = sample.ended.saturating_since(Instant::ZERO).as_secs_f64();
    let [served, failed] = [Probed::Served, Probed::Failed].map(|of| sample.partitions(of).count());
    let said = sample.said.as_ref().map_or_else(String::new, |said| {
        format!("; {} partitions unreadable by \"{}\"", said.unreadable_partitions, said.title)
    });
    format!("{at:>8.3} s: {served} gets served, {failed} failed, put {:?}{said}\n", sample.put)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::Verdict;

    /// A sample of two partitions. `probes` are both gets and the put: `+` served, `-` failed,
    /// `?` unclear. `said` is whether the verdict is ok, and the number of unreadable partitions.
    fn sample(second: u64, probes: &str, said: Option<(bool, usize)>) -> Sample {
        let probed = |place: usize| match probes.as_bytes()[place] {
            b'+' => Probed::Served,
            b'-' => Probed::Failed,
            _ => Probed::Unclear,
        };
        let began = Instant::ZERO + Duration::from_secs(second);
        Sample {
            began,
            ended: began + Duration::from_millis(100),
            gets: [(PartitionId(0), probed(0)), (PartitionId(1), probed(1))].into(),
            put: probed(2),
            said: said.map(|(is_ok, unreadable_partitions)| Said {
                is_ok,
                title: "title".to_owned(),
                unreadable_partitions,
            }),
        }
    }

    fn steady(seconds: u64, probes: &str, said: (bool, usize)) -> Vec<Sample> {
        (0..seconds).map(|second| sample(second, probes, Some(said))).collect()
    }

    fn judgement(samples: Vec<Sample>) -> Judgement {
        let mut judgement = Judgement::default();
        judge(&[(HostIndex(0), samples)].into(), &mut judgement);
        judgement
    }

    fn verdict(samples: Vec<Sample>) -> Verdict {
        judgement(samples).verdict()
    }

    #[test]
    fn each_disagreement_breaks_the_promise_only_beyond_the_tolerance() {
        for (probes, said, expected) in [
            ("+-+", (true, 0), "says ok while gets of partition 1 fail"),
            ("+-+", (true, 1), "says ok while gets of partition 1 fail"),
            ("++-", (true, 0), "says ok while puts fail"),
            ("-++", (false, 0), "says that all keys can be read while gets of partition 0 fail"),
            ("+++", (false, 1), "says that keys cannot be read while they can"),
            ("+-+", (false, 2), "says that keys cannot be read while they can"),
        ] {
            assert_eq!(verdict(steady(7, probes, said)), Verdict::Held);
            let broken = verdict(steady(8, probes, said));
            assert!(broken.to_string().contains(expected), "{broken}");
        }
    }

    #[test]
    fn true_overviews_and_unclear_probes_break_nothing() {
        for (probes, said) in [
            ("+++", (true, 0)),
            ("+++", (false, 0)),
            ("+--", (false, 1)),
            ("???", (true, 0)),
            ("???", (false, 2)),
        ] {
            assert_eq!(verdict(steady(60, probes, said)), Verdict::Held, "{probes}");
        }
    }

    #[test]
    fn a_success_a_missing_overview_or_another_partition_ends_a_streak() {
        let ok = Some((true, 0));
        for (probes, said) in [("+++", ok), ("+-+", None), ("-++", ok)] {
            let mut samples = steady(14, "+-+", (true, 0));
            samples[7] = sample(7, probes, said);
            assert_eq!(verdict(samples), Verdict::Held, "{probes}");
        }
    }

    #[test]
    fn a_stalled_machine_raises_no_alarm() {
        let samples = [0, 20, 40, 60].map(|second| sample(second, "---", Some((true, 0))));
        assert!(!has_lasting_failure(&samples));
        assert_eq!(verdict(samples.into()), Verdict::Held);
    }

    #[test]
    fn only_samples_with_an_overview_count() {
        assert!(matches!(verdict(vec![sample(0, "+++", None)]), Verdict::Unknown(_)));
        let mut samples = steady(8, "+-+", (false, 1));
        assert!(has_lasting_failure(&samples));
        samples.extend([sample(8, "+++", Some((true, 0))), sample(9, "---", None)]);
        let checked = judgement(samples).checked;
        assert_eq!(checked, [(NAME, 9), (OF_FAILURES, 8)].into());
    }
}
