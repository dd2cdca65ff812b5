//! The table of concurrent commands in the README.

use dynamo_datatypes::Command::Delete;
use dynamo_datatypes::*;

use crate::words::*;

/// Both replicas have seen `before`, at second 10. One runs `earlier` then, and the other runs `later`
/// at second 11. Returns the merged key at `second`.
fn race(
    before: &[Command],
    earlier: &[Command],
    later: &[Command],
    second: u64,
) -> Option<Snapshot> {
    let (mut left, mut right) = (Replica::new(ActorId(1)), Replica::new(ActorId(2)));
    left.run_all(at(10), before);
    right.merge(left.state());
    left.run_all(at(10), earlier);
    right.run_all(at(11), later);
    let sent = left.state().clone();
    left.merge(right.state());
    right.merge(&sent);
    assert_eq!(left.state(), right.state());
    let Outcome::Snapshot(snapshot) = left.run(at(second), Command::Read) else { panic!() };
    snapshot
}

fn key(contents: Contents, until: Option<u64>) -> Option<Snapshot> {
    Some(Snapshot { contents, expires_at: until.map(at) })
}

fn string(text: &'static str, until: Option<u64>) -> Option<Snapshot> {
    key(Contents::String(text.into()), until)
}

#[test]
fn increments_count_unless_a_write_has_seen_them() {
    assert_eq!(race(&[incr(5)], &[incr(7)], &[incr(3)], 11), string("15", None));
    assert_eq!(race(&[incr(5)], &[incr(1)], &[Delete], 11), string("1", None));
    assert_eq!(race(&[incr(5)], &[incr(1)], &[Command::set("10")], 11), string("11", None));
    assert_eq!(race(&[incr(5)], &[Command::set("x")], &[incr(1)], 11), string("x", None));
    let beyond = string("18446744073709551614", None);
    assert_eq!(race(&[], &[incr(i64::MAX)], &[incr(i64::MAX)], 11), beyond);
}

#[test]
fn the_later_set_or_delete_wins() {
    let [a, b] = ["a", "b"].map(|text| [Command::set(text)]);
    assert_eq!(race(&[], &a, &b, 11), string("b", None));
    assert_eq!(race(&[], &a, &[set_for("b", 1)], 16), None);
    assert_eq!(race(&[], &a, &[Delete], 11), None);
    assert_eq!(race(&a, &[Delete], &b, 11), string("b", None));
}

#[test]
fn a_new_deadline_never_brings_a_value_back() {
    assert_eq!(race(&[set_for("a", 50)], &[Delete], &[expire(90)], 11), None);
    assert_eq!(
        race(&[set_for("a", 50)], &[set_for("b", 20)], &[expire(90)], 11),
        string("b", Some(30))
    );
}

#[test]
fn the_later_deadline_wins_unless_the_other_is_a_shortening() {
    assert_eq!(race(&[set_for("a", 5)], &[expire(50)], &[expire(10)], 11), string("a", Some(60)));
    assert_eq!(race(&[set_for("a", 50)], &[expire(5)], &[expire(90)], 11), string("a", Some(15)));
    assert_eq!(race(&[set_for("a", 5)], &[], &[expire(90)], 41), string("a", Some(101)));
    assert_eq!(race(&[incr(1)], &[expire(5)], &[incr(1)], 11), string("2", Some(15)));
}

#[test]
fn a_write_after_the_expiry_removes_what_another_replica_has_renewed() {
    assert_eq!(
        race(&[sadd("a"), expire(1)], &[expire(90)], &[sadd("b")], 11),
        key(Contents::Set(words("b")), None)
    );
}

#[test]
fn an_addition_survives_a_removal_and_keeps_its_deadline() {
    let set = |members| key(Contents::Set(words(members)), None);
    assert_eq!(race(&[sadd("a")], &[sadd("a")], &[remove(Kind::Set, "a")], 11), set("a"));
    let persist = [Command::expire(Expiry::Never)];
    assert_eq!(race(&[sadd("a"), expire(5)], &[sadd("b")], &persist, 41), set("a b"));
    let only_b = key(Contents::Hash(vec![("b".into(), "2".into())]), Some(60));
    assert_eq!(race(&[hset("a", "1"), expire(50)], &[hset("b", "2")], &[Delete], 11), only_b);
}

#[test]
fn the_later_value_of_a_field_or_score_wins() {
    let hash = key(Contents::Hash(vec![("f".into(), "2".into())]), None);
    assert_eq!(race(&[], &[hset("f", "1")], &[hset("f", "2")], 11), hash);
    let sorted = key(Contents::SortedSet(vec![("m".into(), 3.into())]), None);
    assert_eq!(race(&[], &[zadd("m", 9)], &[zadd("m", 3)], 11), sorted);
}

#[test]
fn two_windows_of_a_limiter_add_up_and_end_apart() {
    let (three, two) = ([incr(3), expire_once(60)], [incr(2), expire_once(60)]);
    assert_eq!(race(&[], &three, &two, 11), string("5", Some(71)));
    assert_eq!(race(&[], &three, &two, 70), string("2", Some(71)));
}

#[test]
fn the_kind_with_the_newest_write_wins() {
    assert_eq!(
        race(&[], &[Command::set("a")], &[sadd("m")], 11),
        key(Contents::Set(words("m")), None)
    );
    assert_eq!(race(&[], &[sadd("m")], &[Command::set("a")], 11), string("a", None));
}

#[test]
fn what_has_lost_does_not_return_when_the_winner_expires() {
    let text = [set_for("x", 5)];
    for (before, loser) in [(vec![], sadd("m")), (vec![], hset("f", "1")), (vec![incr(5)], incr(1))]
    {
        let loser = [loser];
        assert_eq!(race(&before, &loser, &text, 11), string("x", Some(16)));
        assert_eq!(race(&before, &loser, &text, 16), None);
    }
    assert_eq!(race(&[], &text, &[incr(1)], 15), None, "text also hides a later increment");
    assert_eq!(race(&[], &[Command::set("a")], &[sadd("m"), expire(5)], 16), None);
    assert_eq!(race(&[], &[zadd("m", 9)], &[zadd("m", 3), expire(5)], 16), None);
    let only_g = key(Contents::Hash(vec![("g".into(), "1".into())]), None);
    assert_eq!(
        race(&[], &[hset("f", "1"), hset("g", "1")], &[hset("f", "2"), expire(5)], 16),
        only_g
    );
}

#[test]
fn an_expired_value_takes_along_nothing_that_it_has_not_beaten() {
    assert_eq!(race(&[], &[incr(1)], &[set_for("10", 5)], 16), string("1", None));
    assert_eq!(race(&[], &[set_for("x", 1)], &[incr(1)], 11), string("1", None));
    let set = key(Contents::Set(words("m")), None);
    assert_eq!(race(&[], &[set_for("x", 5)], &[sadd("m")], 16), set);
    assert_eq!(race(&[], &[sadd("m")], &[sadd("m"), expire(5)], 16), set);
}
