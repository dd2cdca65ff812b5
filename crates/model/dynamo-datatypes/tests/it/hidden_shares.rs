//! The bound on the shares that restarts leave behind, and the way back from it.

use dynamo_datatypes::*;

const COUNTERS: u8 = 40;
const NAME_BYTES: usize = 100_000;

/// A hash of counters whose home restarts. All updates up to the last `settle` are settled.
#[derive(Default)]
struct Home {
    state: State,
    process: u64,
    updates: u64,
    previous: Option<Dot>,
    all: DotSet,
    settled: DotSet,
    counts: Vec<i64>,
}

impl Home {
    fn restart(&mut self) {
        (self.process, self.previous) = (self.process + 1, None);
    }

    fn settle(&mut self) {
        self.settled = self.all.clone();
    }

    fn run(&mut self, command: Command) -> Applied {
        self.updates += 1;
        let dot = Dot::new(ActorId(self.process), self.updates);
        let mut writer = Writer::new(dot, Hlc(self.updates), WallTime(0));
        (writer.previous, writer.settled) = (self.previous, Some(&self.settled));
        writer.collection_bytes_max = Some(16 << 20);
        let applied = self.state.update(writer, &[command]);
        if applied.has_changed {
            self.all.insert(dot);
            self.previous = Some(dot);
        }
        applied
    }

    fn add_plain_field(&mut self, bytes: usize) {
        let fields = vec![("plain".into(), vec![0; bytes].into())];
        assert!(self.run(Command::SetFields { fields, only_if: None }).has_changed);
    }

    /// Increments these counters, each by an update of its own. Returns how many were refused.
    fn count(&mut self, counters: std::ops::Range<u8>) -> usize {
        self.counts.resize(COUNTERS.into(), 0);
        let mut refused = 0;
        for counter in counters {
            let field = Bytes::from(vec![counter; NAME_BYTES]);
            let applied = self.run(Command::IncrementField { field, by: 1 });
            if applied.outcomes == [Outcome::Failed(CommandError::TooLarge)] {
                refused += 1;
                continue;
            }
            self.counts[usize::from(counter)] += 1;
            assert_eq!(applied.outcomes, [Outcome::Integer(self.counts[usize::from(counter)])]);
        }
        refused
    }

    fn filled() -> Self {
        let mut home = Self::default();
        let refused = [(); 8].map(|()| {
            home.restart();
            home.count(0..COUNTERS)
        });
        assert_eq!(refused, [0, 0, 0, 14, 40, 40, 40, 40]);
        home
    }
}

#[test]
fn a_full_hash_takes_all_increments_again_once_its_updates_settle() {
    let mut home = Home::filled();
    let rounds = (1..20).find(|_| {
        home.settle();
        let refused = home.count(0..COUNTERS);
        assert!(home.state.encode().len() < BATCH_BYTES_MAX);
        refused == 0
    });
    assert!(rounds.is_some_and(|rounds| rounds <= 8), "{rounds:?}");
}

#[test]
fn the_folds_of_counters_that_rest_do_not_keep_their_room() {
    let mut home = Home::filled();
    home.settle();
    assert!(home.count(0..20) > 0, "the folds have taken all the room");
    assert_eq!(home.count(39..40), 1);
    home.settle();
    assert_eq!(home.count(39..40), 0);
}

#[test]
fn a_hash_that_plain_fields_have_taken_beyond_the_bound_still_folds() {
    let mut home = Home::filled();
    home.add_plain_field(2200 << 10);
    assert!(home.state.encode().len() > 16 << 20);
    let rounds = (1..40).find(|_| {
        home.settle();
        let refused = home.count(0..COUNTERS);
        assert!(home.state.encode().len() < BATCH_BYTES_MAX);
        refused == 0
    });
    assert!(rounds.is_some());
}

#[test]
fn a_large_plain_hash_takes_increments_after_a_restart() {
    let mut home = Home::default();
    home.add_plain_field(15 << 20);
    let refused = [(); 3].map(|()| {
        home.restart();
        home.count(0..1)
    });
    assert_eq!(refused, [0, 0, 1], "only the hidden shares are bounded");
}

#[test]
fn the_error_at_the_bound_explains_the_counter_metadata() {
    let field = Bytes::from(vec![0; NAME_BYTES]);
    let applied = Home::filled().run(Command::IncrementField { field, by: 1 });
    let [Outcome::Failed(error)] = applied.outcomes[..] else { panic!("{applied:?}") };
    assert!(error.to_string().contains("metadata from recent restarts"), "{error}");
}
