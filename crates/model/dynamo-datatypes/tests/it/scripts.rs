//! The time that an update gives its scripts, what they may call, and the digest of `WATCH`.

use std::time::Duration;

use dynamo_datatypes::CommandError::{NotAllowed, OutOfTime, Postponed, ResultTooLarge};
use dynamo_datatypes::Outcome::{Failed, Flag};
use dynamo_datatypes::*;

use crate::words::*;

/// Calls the commands in the text, and takes 6 ms. It replies with its first argument, or the outcomes.
#[derive(Debug)]
struct Slow {
    has_time: bool,
}

impl Interpreter for Slow {
    fn has_time(&self) -> bool {
        self.has_time
    }

    fn run(&self, script: &Script, key: &mut ScriptKey<'_>) -> ScriptRun {
        let outcomes = Outcome::encode_all(&key.call(Command::decode_all(&script.text).unwrap()));
        ScriptRun::ended(
            script.arguments.first().cloned().unwrap_or(outcomes),
            Duration::from_millis(6),
        )
    }
}

fn script_with(commands: &[Command], change: impl FnOnce(&mut Script)) -> Command {
    let mut script = Script::new(Command::encode_all(commands));
    change(&mut script);
    Command::Script(Box::new(script))
}

fn script(commands: &[Command]) -> Command {
    script_with(commands, |_| {})
}

fn reply(outcomes: &[Outcome]) -> Outcome {
    Outcome::Value(Some(Outcome::encode_all(outcomes)))
}

/// The outcomes of one update of an absent key, and the string afterwards.
fn run(interpreter: Option<&dyn Interpreter>, commands: &[Command]) -> (Vec<Outcome>, Outcome) {
    let mut writer = Writer::new(Dot::new(ActorId(1), 1), Hlc::at(at(1)), at(1));
    writer.interpreter = interpreter;
    let mut state = State::default();
    (state.update(writer, commands).outcomes, state.read(at(1), &[Command::Get]).remove(0))
}

const FREE: Option<&dyn Interpreter> = Some(&Slow { has_time: true });
const ABSENT: Outcome = Outcome::Value(None);

#[test]
fn after_ten_milliseconds_of_scripts_the_next_one_and_all_behind_it_wait() {
    let add = || script(&[incr(1)]);
    let (outcomes, after) = run(FREE, &[add(), add(), incr(10), add(), incr(100)]);
    assert_eq!(outcomes[2..], [Outcome::Integer(12), Failed(Postponed), Failed(Postponed)]);
    assert_eq!(after, value("12"));

    let guard = Command::If { condition: Condition::Key(Presence::Absent), commands: 3 };
    assert_eq!(run(FREE, &[guard, add(), add(), add()]).0[3], Failed(OutOfTime));
}

#[test]
fn without_time_for_scripts_no_command_of_their_update_runs() {
    let busy: Option<&dyn Interpreter> = Some(&Slow { has_time: false });
    assert_eq!(run(busy, &[incr(1), script(&[incr(1)])]), (vec![Failed(Postponed); 2], ABSENT));
    assert_eq!(run(busy, &[incr(1)]).1, value("1"));
}

#[test]
fn a_script_needs_an_interpreter_calls_no_script_and_writes_only_if_it_may() {
    assert_eq!(run(None, &[script(&[incr(1)])]), (vec![Failed(NotAllowed)], ABSENT));
    let reading = script_with(&[incr(1)], |script| script.is_read = true);
    let refused = vec![reply(&[Failed(NotAllowed)])];
    assert_eq!(State::default().read_with(at(1), std::slice::from_ref(&reading), FREE), refused);
    for command in [reading, script(&[script(&[incr(1)])])] {
        assert_eq!(run(FREE, &[command]), (refused.clone(), ABSENT));
    }
}

#[test]
fn a_script_whose_reply_fits_no_message_is_undone() {
    let large =
        script_with(&[incr(1)], |script| script.arguments.push(vec![0; BATCH_BYTES_MAX].into()));
    assert_eq!(run(FREE, &[large]), (vec![Failed(ResultTooLarge)], ABSENT));
}

#[test]
fn a_digest_changes_with_the_value_its_kind_and_its_deadline_and_with_nothing_else() {
    let holds_after = |commands: &[Command]| {
        let mut replica = Replica::new(ActorId(1));
        replica.run(at(1), Command::set("1"));
        let Outcome::Value(Some(digest)) = replica.run(at(1), Command::Digest) else {
            panic!("no digest")
        };
        replica.run_all(at(2), commands);
        replica.run(at(3), Command::If { condition: Condition::Unchanged(digest), commands: 0 })
    };
    for change in [&[incr(1)][..], &[expire(60)], &[Command::Delete], &[Command::Delete, sadd("1")]]
    {
        assert_eq!(holds_after(change), Flag(false), "{change:?}");
    }
    assert_eq!(holds_after(&[incr(1), incr(-1)]), Flag(true));
}
