//! **At rest, one node orders the updates of a key** (protocol rule 10). Without faults and changes
//! of the members, no two increments get the same reply, and one conditional `SET` of a new key wins.
//!
//! Exempt is a race in which a request failed, or took so long that a node may have given up on the
//! key's home. The promise counts both as faults.

use dynamo_datatypes::{Command, Outcome};

use super::Violation;
use crate::evidence::Evidence;
use crate::typed::Race;

/// The check's name.
pub const NAME: &str = "one_home_at_rest";

/// Compares the replies of each race with those of its commands in some order.
///
/// # Errors
/// The first race whose replies no order explains.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    let mut checked = 0;
    for Race { command, outcomes, took, hop_timeout } in &evidence.races {
        if took >= hop_timeout || outcomes.contains(&None) {
            continue;
        }
        let mut unexplained: Vec<&Outcome> = outcomes.iter().flatten().collect();
        for (turn, _) in (1..).zip(outcomes) {
            let wanted = if matches!(command, Command::Increment { .. }) {
                Outcome::Integer(turn)
            } else {
                Outcome::Flag(turn == 1)
            };
            let Some(place) = unexplained.iter().position(|found| **found == wanted) else {
                let detail = format!("at rest, the nodes answer {command:?} with {outcomes:?}");
                return Err(Violation { invariant: NAME, key: None, detail });
            };
            unexplained.swap_remove(place);
            checked += 1;
        }
    }
    Ok(checked)
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use dynamo_datatypes::Outcome::{Flag, Integer};

    use super::*;

    fn verdict(command: Command, outcomes: [Outcome; 3], seconds: u64) -> Option<u64> {
        let (took, hop_timeout) = (Duration::from_secs(seconds), Duration::from_secs(2));
        let race = Race { command, outcomes: outcomes.map(Some).into(), took, hop_timeout };
        check(&Evidence { races: vec![race], ..Evidence::default() }).ok()
    }

    #[test]
    fn equal_counts_are_found_unless_the_home_was_slow() {
        let increment = || Command::Increment { by: 1 };
        assert_eq!(verdict(increment(), [2, 3, 1].map(Integer), 1), Some(3));
        assert_eq!(verdict(increment(), [1, 2, 2].map(Integer), 1), None);
        assert_eq!(verdict(increment(), [1, 2, 2].map(Integer), 2), Some(0));
    }

    #[test]
    fn a_condition_has_exactly_one_winner() {
        assert_eq!(verdict(Command::set("x"), [false, true, false].map(Flag), 1), Some(3));
        assert_eq!(verdict(Command::set("x"), [true, true, false].map(Flag), 1), None);
        assert_eq!(verdict(Command::set("x"), [false; 3].map(Flag), 1), None);
    }
}
