//! A recap gives an update's outcomes back exactly, or says that they are lost.

use dynamo_datatypes::Outcome::{Failed, Flag, Integer, Skipped, Value};
use dynamo_datatypes::{Command, CommandError, Outcome, Recap};
use proptest::prelude::*;

const LOST: Outcome = Failed(CommandError::ResultLost);

fn any_step() -> impl Strategy<Value = (Command, Outcome)> {
    let increment = |sum| (Command::Increment { by: 1 }, Integer(sum));
    let read = |length| (Command::Get, Value(Some(vec![0x80; length].into())));
    prop_oneof![
        Just((Command::set("v"), Flag(true))),
        Just((Command::set("v"), Failed(CommandError::TooLarge))),
        Just((Command::Delete, Skipped)),
        any::<bool>().prop_map(|existed| (Command::Delete, Flag(existed))),
        prop_oneof![-2..130_i64, any::<i64>()].prop_map(increment),
        (0..12_usize).prop_map(read),
    ]
}

fn recalled(steps: &[(Command, Outcome)]) -> Vec<Outcome> {
    let (commands, outcomes): (Vec<_>, Vec<_>) = steps.iter().cloned().unzip();
    let bits = Recap::of(&commands, &outcomes).to_bits();
    Recap::from_bits(bits).unwrap().outcomes(&commands, false)
}

proptest! {
    #[test]
    fn no_outcome_is_ever_guessed(steps in prop::collection::vec(any_step(), 1..20)) {
        let outcomes = recalled(&steps);
        prop_assert_eq!(outcomes.len(), steps.len());
        for (told, (_, outcome)) in outcomes.iter().zip(&steps) {
            prop_assert!(told == outcome || *told == LOST, "{told:?} for {outcome:?}");
        }
    }
}

#[test]
fn nine_flags_any_number_of_sets_and_one_number_of_any_size_fit() {
    let mut steps = vec![(Command::set("v"), Flag(true)); 200];
    steps.extend(vec![(Command::Delete, Flag(false)); 9]);
    let alone = |outcome| vec![(Command::Increment { by: 1 }, outcome)];
    let score = Outcome::Score(dynamo_datatypes::Score::new(0.1));
    for steps in [steps, alone(Integer(1 << 53)), alone(Integer(i64::MIN)), alone(score)] {
        assert!(recalled(&steps).iter().eq(steps.iter().map(|(_, outcome)| outcome)));
    }
}

#[test]
fn a_version_without_a_recap_proves_only_that_a_lone_set_has_succeeded() {
    let (none, set) = (Recap::from_bits(0).unwrap(), Command::set("v"));
    assert_eq!(none.outcomes(core::slice::from_ref(&set), false), [Flag(true)]);
    assert_eq!(none.outcomes(&[set.clone(), Command::Delete], true), [Flag(true), LOST]);
    assert_eq!(none.outcomes(&[set, Command::Delete], false), [LOST, LOST]);
    assert_eq!(Recap::from_bits(1 << Recap::BITS), None);
}
