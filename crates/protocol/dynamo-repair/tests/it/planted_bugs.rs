//! The laws notice the bugs that are planted in this crate.

use dynamo_types::planted::{PlantedBug, plant};

use crate::histories::play;

/// This is one test because a planted bug is on for the whole process.
#[test]
fn the_laws_catch_every_planted_bug_and_nothing_else() {
    for bug in [PlantedBug::PartialExchangeJoinsClocks, PlantedBug::SumFromBeforeOpeningCounts] {
        plant(Some(bug));
        let failure = (0..200).find_map(|seed| Some((seed, play(seed).err()?)));
        plant(None);
        let (seed, failure) = failure.unwrap_or_else(|| panic!("{} was not caught", bug.name()));
        println!("{} caught by seed {seed}: {failure}", bug.name());
        assert!(failure.starts_with("the clock of member"), "{failure}");
    }
    assert_eq!((0..50).find_map(|seed| play(seed).err()), None);
}
