//! Released bytes never change, and the decoders accept exactly what the encoders write.

use std::ops::Bound;
use std::time::Duration;

use dynamo_datatypes::*;
use dynamo_types::golden;
use proptest::prelude::*;

use crate::histories::History;
use crate::words::*;

/// The state after three processes have run one list of commands each. The last one folds.
fn state(updates: [&[Command]; 3]) -> Bytes {
    let (mut state, mut settled) = (State::default(), DotSet::new());
    for (number, commands) in (1..).zip(updates) {
        let dot = Dot::new(ActorId(0x0a00 + number), 300);
        let mut writer = Writer::new(dot, Hlc::at(at(number)), at(number));
        (writer.settled, writer.folds_above) = (Some(&settled), usize::from(number < 3));
        state.update(writer, commands);
        settled.insert(dot);
    }
    state.encode()
}

/// A hash, followed by a patch that adds something and one that removes something.
fn patched_hash() -> Bytes {
    let mut bytes =
        State::decode(&state([&[hset("f", "v")], &[], &[]])).unwrap().encode_patchable();
    let mut hash = Collection::decode(&bytes).unwrap();
    for (number, commands) in
        (4..).zip([[hincr("n", 2), expire(9)], [remove(Kind::Hash, "f"), Command::Read]])
    {
        let mut writer =
            Writer::new(Dot::new(ActorId(0x0b00), number), Hlc::at(at(number)), at(number));
        writer.patches_above = 0;
        let (_, version) = hash.update(&bytes, writer, &commands, |_| true).unwrap();
        let NextBytes::Patch(patch) = version.unwrap().bytes else { panic!("no patch") };
        assert_eq!(State::patches_add_nothing(&patch), number == 5);
        bytes = [bytes, patch].concat().into();
    }
    bytes
}

fn commands() -> Vec<Command> {
    let (text, score) = (Bytes::from("v"), Score::from(2));
    let (only_if, comparison) = (Some(Presence::Present), Some(Comparison::Greater));
    let replace = |contents| Command::Replace { contents, expiry: Expiry::At(at(9)), only_if };
    let guard = |condition| Command::If { condition, commands: 1 };
    let scores = Range::Scores { min: Bound::Included(score), max: Bound::Unbounded };
    let names = Range::Members { min: Bound::Excluded(text.clone()), max: Bound::Unbounded };
    vec![
        Command::Describe,
        Command::Read,
        replace(Contents::String(text.clone())),
        replace(Contents::Set(words("a b"))),
        replace(Contents::Hash(vec![("f".into(), text.clone())])),
        replace(Contents::SortedSet(vec![("m".into(), score)])),
        Command::Delete,
        Command::Expire { expiry: after(5), only_if, comparison: Some(Comparison::Less) },
        guard(Condition::Key(Presence::Absent)),
        guard(Condition::NeverExpires),
        guard(Condition::Equals(text.clone())),
        guard(Condition::Succeeded),
        Command::Length { kind: Kind::String },
        Command::Get,
        Command::GetAndDelete,
        Command::GetAndExpire { expiry: Expiry::Never },
        Command::GetRange { start: 1, end: -2 },
        Command::Set { value: text.clone(), expiry: None, only_if, returns_old: true },
        Command::Append { value: text.clone() },
        Command::SetRange { offset: 300, value: text.clone() },
        incr(i64::MIN),
        Command::IncrementFloat { by: "0.5".into() },
        Command::Members { kind: Kind::Set },
        Command::Contains { kind: Kind::Hash, members: words("a") },
        remove(Kind::SortedSet, "a"),
        sadd("a b"),
        Command::PopMembers { count: 1, seed: 2 },
        Command::RandomMembers { count: -1, seed: 2 },
        Command::Fields,
        Command::GetFields { fields: words("f") },
        hset("f", "v"),
        hincr("f", 3),
        Command::IncrementFieldFloat { field: "f".into(), by: "1".into() },
        Command::RandomFields { count: 4, seed: 5 },
        Command::GetScores { members: words("m") },
        Command::SetScores {
            members: vec![("m".into(), score)],
            only_if: None,
            comparison,
            counts_changed: true,
        },
        Command::IncrementScore { member: "m".into(), by: score, only_if, comparison: None },
        Command::Rank { member: "m".into(), reverse: true },
        Command::Range { range: names, reverse: false, offset: 1, limit: Some(2) },
        Command::CountRange { range: scores },
        Command::RemoveRange { range: Range::Ranks { start: 0, stop: -1 } },
    ]
}

fn outcomes() -> Vec<Outcome> {
    use CommandError::*;
    let (expires_at, score) = (Some(at(9)), Score::from(-1));
    let summary = Summary { kind: Kind::Set, expires_at, expires_in: Some(Duration::from_secs(2)) };
    let errors = [
        WrongKind,
        NotInteger,
        FieldNotInteger,
        Overflow,
        NotFloat,
        FieldNotFloat,
        AmountNotFinite,
        SumNotFinite,
        ScoreNotNumber,
        TooLarge,
        ResultTooLarge,
        Postponed,
        Unavailable,
        ResultLost,
    ];
    let results = [
        Outcome::Flag(true),
        Outcome::Flags(vec![false]),
        Outcome::Integer(-300),
        value("v"),
        Outcome::Values(vec![None]),
        Outcome::Members(words("a")),
        Outcome::Fields(vec![("f".into(), "v".into())]),
        Outcome::Score(Some(score)),
        Outcome::Scores(vec![None]),
        Outcome::Scored(vec![("m".into(), score)]),
        Outcome::Rank(Some(3)),
        Outcome::Summary(Some(summary)),
        Outcome::Snapshot(Some(Snapshot { contents: Contents::Set(words("a")), expires_at })),
        Outcome::Skipped,
    ];
    results.into_iter().chain(errors.map(Outcome::Failed)).collect()
}

fn script_commands() -> Vec<Command> {
    let mut script = Script::new("return 1");
    (script.keys, script.arguments) = (words("k"), words("a b"));
    (script.seed, script.is_read, script.reply_format) = (300, true, 3);
    let guard = Command::If { condition: Condition::Unchanged("digest".into()), commands: 1 };
    vec![Command::Digest, guard, Command::Script(Box::new(script))]
}

/// Nodes of different releases compare each other's digests.
fn script_outcomes() -> Vec<Outcome> {
    let digest =
        Replica::new(ActorId(1)).run_all(at(1), &[set_for("milk", 60), Command::Digest]).pop();
    let errors = [CommandError::NotAllowed, CommandError::OutOfTime];
    digest.into_iter().chain(errors.map(Outcome::Failed)).collect()
}

fn samples() -> Vec<(&'static str, Bytes)> {
    vec![
        (
            "state_string",
            state([&[Command::set("old")], &[Command::Delete], &[set_for("milk", 60)]]),
        ),
        ("state_counter", state([&[incr(5)], &[incr(-7)], &[incr(1)]])),
        ("state_set", state([&[sadd("a b")], &[sadd("c")], &[remove(Kind::Set, "c")]])),
        ("state_hash", state([&[hset("f", "v")], &[hincr("n", 2)], &[remove(Kind::Hash, "n")]])),
        ("state_sorted_set", state([&[zadd("a", 1)], &[zadd("b", -2)], &[expire(9)]])),
        ("patched_hash", patched_hash()),
        ("commands", Command::encode_all(&commands())),
        ("outcomes", Outcome::encode_all(&outcomes())),
        ("commands_of_scripts", Command::encode_all(&script_commands())),
        ("outcomes_of_scripts", Outcome::encode_all(&script_outcomes())),
    ]
}

/// The seals of the released files, from format 1 on. Typed values begin with format 3, so the
/// earlier folders must be missing. Formats 5 and 6 have no samples in this crate either.
const SEALS: [&str; 6] = [
    "missing",
    "missing",
    "d7b4c40f1ec79c380d320378d72c48c4",
    "2ad3c66d6ce384788582587323b94c7b",
    "missing",
    "missing",
];

#[test]
fn states_commands_and_outcomes_have_their_golden_bytes() {
    golden::check(env!("CARGO_MANIFEST_DIR"), &SEALS, &samples());
    let commands = [commands(), script_commands()].concat();
    let outcomes = [outcomes(), script_outcomes()].concat();
    assert_eq!(Command::decode_all(&Command::encode_all(&commands)), Ok(commands));
    assert_eq!(Outcome::decode_all(&Outcome::encode_all(&outcomes)), Ok(outcomes));
}

#[test]
fn every_state_of_a_history_survives_a_round_trip() {
    for seed in 0..14 {
        for state in History::play(seed).unwrap().last_states() {
            assert_eq!(State::decode(&state.encode()).as_ref(), Ok(state));
        }
    }
}

#[test]
fn shortened_or_lengthened_bytes_are_refused() {
    for (_, bytes) in samples().into_iter().filter(|(name, _)| name.starts_with("state")) {
        assert!((0..bytes.len()).all(|length| State::decode(&bytes.slice(..length)).is_err()));
        assert_eq!(
            State::decode(&[&bytes[..], &[0]].concat().into()),
            Err(DecodeError::Trailing(1))
        );
    }
    let many = Bytes::from_static(&[1, 35, 0xff, 0xff, 0xff, 0x7f]);
    assert_eq!(Command::decode_all(&many), Err(DecodeError::TooManyElements));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1500))]

    #[test]
    fn changed_bytes_are_refused_or_canonical_and_never_panic(
        sample in prop::sample::select(samples()),
        changes in prop::collection::vec((any::<prop::sample::Index>(), prop_oneof![0..4u8, any::<u8>()]), 1..3),
    ) {
        let mut bytes = sample.1.to_vec();
        changes.into_iter().for_each(|(place, byte)| *place.get_mut(&mut bytes) = byte);
        let bytes = Bytes::from(bytes);
        if let Ok(mut state) = State::decode(&bytes) {
            // The same state may be reached by different patches.
            prop_assert!(State::is_patchable(&bytes) || state.encode() == bytes);
            prop_assert_eq!(&State::decode(&state.encode()), &Ok(state.clone()));
            let all: Vec<Command> = commands().into_iter().rev().collect();
            state.update(Writer::new(Dot::new(ActorId(1), 1), Hlc(u64::MAX), at(4)), &all);
        }
        if let Ok(commands) = Command::decode_all(&bytes) {
            prop_assert_eq!(&Command::encode_all(&commands), &bytes);
            Replica::new(ActorId(1)).run_all(at(4), &commands);
        }
        if let Ok(outcomes) = Outcome::decode_all(&bytes) {
            prop_assert_eq!(&Outcome::encode_all(&outcomes), &bytes);
        }
    }
}
