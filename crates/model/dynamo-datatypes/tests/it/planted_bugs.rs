//! The random histories find every planted bug of this crate.

use dynamo_types::planted::{Finder, PlantedBug, plant};

use crate::collections;
use crate::histories::History;

/// This is one test because a planted bug is switched on for the whole process.
#[test]
fn the_histories_find_every_planted_bug_and_nothing_else() {
    let first_failure = |seeds| {
        let failure_of = |seed| History::play(seed).err().or_else(|| collections::play(seed).err());
        (0..seeds).find_map(failure_of)
    };
    for bug in PlantedBug::ALL.iter().filter(|bug| bug.finder() == Finder::DatatypeTests) {
        plant(Some(*bug));
        let failure = first_failure(3_000);
        plant(None);
        assert!(failure.is_some(), "{} was not found", bug.name());
    }
    assert_eq!(first_failure(300), None);
}
