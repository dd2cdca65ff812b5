//! A [`Collection`] answers like a fresh decoding of each version, and its patches give the same states.

use std::ops::Bound;

use dynamo_datatypes::*;
use rand_core::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use crate::words::*;

const STEPS: u64 = 80;

struct Random(Xoshiro256PlusPlus);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0.next_u64() % bound
    }

    fn names(&mut self) -> Vec<Bytes> {
        let count = [1, 1, 2, 12][self.below(4) as usize];
        (0..count).map(|_| self.below(30).to_string().into()).collect()
    }

    fn range(&mut self) -> Range {
        let (low, high) = (self.below(6) as i32 - 1, self.below(6) as i32 - 1);
        match self.below(3) {
            0 => Range::Ranks { start: low.into(), stop: high.into() },
            1 => Range::Scores {
                min: Bound::Excluded(low.into()),
                max: Bound::Included(high.into()),
            },
            _ => Range::Members {
                min: Bound::Included(self.names().remove(0)),
                max: Bound::Unbounded,
            },
        }
    }

    fn write(&mut self, kind: Kind) -> Command {
        let (members, number) = (self.names(), self.below(4));
        let name = members[0].clone();
        match (kind, self.below(40)) {
            (_, 0) => Command::Delete,
            (_, 1) => expire(number * 20),
            (_, 2) => sadd("other"),
            (_, 3..10) => Command::Remove { kind, members },
            (Kind::Set, 10..14) => Command::PopMembers { count: number, seed: self.below(99) },
            (Kind::Hash, 10..25) => Command::IncrementField { field: name, by: 3 },
            (Kind::Hash, _) => {
                let fields = members.into_iter().map(|name| (name, number.to_string().into()));
                Command::SetFields { fields: fields.collect(), only_if: None }
            }
            (Kind::SortedSet, 10..12) => Command::RemoveRange { range: self.range() },
            (Kind::SortedSet, _) => {
                let members =
                    members.into_iter().map(|name| (name, (number as i32).into())).collect();
                Command::SetScores {
                    members,
                    only_if: None,
                    comparison: None,
                    counts_changed: false,
                }
            }
            (_, _) => Command::AddMembers { members },
        }
    }

    fn read(&mut self, kind: Kind) -> Command {
        let (reverse, count, seed) = (self.below(2) == 0, self.below(9) as i64 - 3, self.below(99));
        match (kind, self.below(7)) {
            (_, 0) => Command::Read,
            (_, 1) => Command::Length { kind },
            (_, 2) => Command::Contains { kind, members: self.names() },
            (Kind::SortedSet, 3) => Command::Rank { member: self.names().remove(0), reverse },
            (Kind::SortedSet, 4) => Command::CountRange { range: self.range() },
            (Kind::SortedSet, _) => Command::Range {
                range: self.range(),
                reverse,
                offset: seed % 3,
                limit: Some(seed % 7),
            },
            (Kind::Hash, _) => Command::RandomFields { count, seed },
            (_, _) => Command::RandomMembers { count, seed },
        }
    }
}

/// Plays random updates, and reads of earlier versions. Returns the number of patches, or the first
/// difference from a plain [`State`].
pub(crate) fn play(seed: u64) -> Result<usize, String> {
    let mut random = Random(Xoshiro256PlusPlus::seed_from_u64(seed));
    let kind = [Kind::Set, Kind::Hash, Kind::SortedSet][seed as usize % 3];
    let mut chain = vec![State::default().encode_patchable()];
    let mut collection = Collection::decode(&chain[0]).unwrap();
    let (mut settled, mut previous, mut patches) = (DotSet::new(), None, 0);
    for step in 1..STEPS {
        let (now, dot) = (at(step), Dot::new(ActorId(1 + step / 30), step));
        let old = &chain[random.below(chain.len() as u64) as usize];
        let reads = [random.read(kind), random.read(kind)];
        let answers = collection.read(old, now, &reads, None).unwrap();
        if answers != State::decode(old).unwrap().read(now, &reads) {
            return Err(format!("seed {seed}: {reads:?} gave {answers:?}"));
        }

        let commands = [random.write(kind), random.read(kind), random.write(kind)];
        let commands = &commands[..=random.below(3) as usize];
        let mut writer = Writer::new(dot, Hlc::at(now), now);
        (writer.previous, writer.settled, writer.patches_above) = (previous, Some(&settled), 0);
        let last = chain.last().unwrap().clone();
        let mut state = State::decode(&last).unwrap();
        let expected = state.update(writer, commands);
        let (applied, version) = collection.update(&last, writer, commands, |_| true).unwrap();
        if applied != expected || version.is_some() != expected.has_changed {
            return Err(format!("seed {seed}: {commands:?} gave {applied:?}, not {expected:?}"));
        }
        // A disk may refuse the version.
        let Some(version) = version.filter(|_| random.below(8) > 0) else { continue };
        match version.bytes {
            NextBytes::Patch(patch) => {
                patches += 1;
                chain.push([last, patch].concat().into());
            }
            NextBytes::Compacted(bytes, next) => (chain, collection) = (vec![bytes], *next),
            NextBytes::State(state) => {
                chain = vec![state.encode_patchable()];
                collection = Collection::decode(&chain[0]).unwrap();
            }
        }
        if State::decode(chain.last().unwrap()).as_ref() != Ok(&state)
            || version.expires_at != state.to_version(now).1
        {
            return Err(format!("seed {seed}: the version of {commands:?} is not {state:?}"));
        }
        previous = Some(dot);
        if random.below(4) == 0 {
            settled.insert_interval(dot.actor, 0, step);
        }
    }
    Ok(patches)
}

#[test]
fn a_collection_equals_the_states_of_its_versions() {
    let patches: usize = (0..90).map(|seed| play(seed).unwrap()).sum();
    assert!(patches > 2_000, "{patches} patches");
}

#[test]
fn a_discarded_increment_of_a_removed_counter_keeps_no_buffer_of_its_request() {
    let dot = |step| Dot::new(ActorId(1), step);
    let writer = |step| {
        let mut writer = Writer::new(dot(step), Hlc::at(at(step)), at(step));
        (writer.previous, writer.patches_above) = ((step > 1).then(|| dot(step - 1)), 0);
        writer
    };
    let mut state = State::default();
    for number in 0..100 {
        let command = Command::IncrementField { field: number.to_string().into(), by: 1 };
        assert!(state.update(writer(number + 1), &[command]).has_changed);
    }
    assert!(state.update(writer(101), &[remove(Kind::Hash, "7")]).has_changed);
    let bytes = state.encode_patchable();
    let mut collection = Collection::decode(&bytes).unwrap();
    // Only the second use builds the index.
    collection.read(&bytes, at(102), &[Command::Length { kind: Kind::Hash }], None).unwrap();

    let request = Bytes::from(b"7 and the rest of a long request".to_vec());
    let commands = [Command::IncrementField { field: request.slice(..1), by: 1 }];
    let (_, version) = collection.update(&bytes, writer(102), &commands, |_| true).unwrap();
    assert!(matches!(version.unwrap().bytes, NextBytes::Patch(_)));
    drop(commands);
    assert!(request.is_unique());
}
