//! The model catches every mistake, in this crate and in its callers.

use std::fmt;

use dynamo_types::planted::{Finder, PlantedBug, plant};

use crate::model::left_out::LeftOut;
use crate::model::{Failure, Rules, first_failure};
use crate::random_histories::seeds;

/// The number of histories within which each mistake must be caught.
const CAUGHT_WITHIN: u64 = 20_000;

/// Planted bugs of this crate that have another finder, and that the model must find too.
const ALSO_OURS: [PlantedBug; 5] = [
    PlantedBug::ExtendAfterRestart,
    PlantedBug::LwwInMerge,
    PlantedBug::PutReplyCoversTooMuch,
    PlantedBug::DelayedFilterKeepsContext,
    PlantedBug::CollectDotsOnly,
];

/// This is one test because a planted bug is switched on for the whole process.
#[test]
fn the_model_catches_every_mistake_and_nothing_else() {
    let models = PlantedBug::ALL.iter().filter(|bug| bug.finder() == Finder::Model);
    for bug in models.chain(&ALSO_OURS) {
        plant(Some(*bug));
        let search = Search::for_mistake(Rules::KEPT);
        plant(None);
        println!("{}: {search}", bug.name());
        assert!(search.by_laws.is_some(), "{} was not caught", bug.name());
    }
    for rule in LeftOut::ALL.iter().filter(|rule| !LeftOut::ONLY_PLAYED.contains(rule)) {
        let search = Search::for_mistake(Rules::without(*rule));
        println!("{rule:?}: {search}");
        assert!(search.by_laws.is_some(), "{rule:?} was not caught");
    }
    let failure = first_failure(seeds(), Rules::KEPT);
    assert!(failure.is_none(), "{}", failure.unwrap().explained(Rules::KEPT));
}

/// Where a mistake was caught.
struct Search {
    by_laws: Option<Failure>,
    /// The first failure that clients would notice, if `DYNAMO_MODEL_PROMISES` asks for it. This
    /// search takes minutes and only informs.
    by_promises: Option<Option<Failure>>,
}

impl Search {
    fn for_mistake(rules: Rules) -> Self {
        let by_laws = first_failure(0..CAUGHT_WITHIN, rules);
        // That search checked the promises too, so all earlier histories keep them.
        let from = by_laws.as_ref().map_or(CAUGHT_WITHIN, |failure| failure.seed);
        let by_promises = std::env::var_os("DYNAMO_MODEL_PROMISES")
            .map(|_| first_failure(from..CAUGHT_WITHIN, rules.by_promises()));
        Self { by_laws, by_promises }
    }
}

impl fmt::Display for Search {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let by_promises = self.by_promises.iter().map(|failure| ("promises alone", failure));
        for (by, failure) in [("laws", &self.by_laws)].into_iter().chain(by_promises) {
            match failure {
                Some(Failure { seed, violation }) => {
                    write!(f, "\n  by {by} in history {seed}: {violation}")?;
                }
                None => write!(f, "\n  not by {by}")?,
            }
        }
        Ok(())
    }
}
