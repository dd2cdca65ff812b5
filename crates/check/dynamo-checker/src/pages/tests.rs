//! Pages that the check must accept, and pages that it must reject.

use core::time::Duration;

use dynamo_datatypes::{Command, State, Writer};
use dynamo_messages::range::Order;
use dynamo_types::{RequestId, WallTime};
use dynamo_versioning::DotSet;

use super::*;
use crate::history::WriteId;
use crate::invariants::examples::{Example, dot, hlc};
use crate::linearizability::{Condition, Shown};
use crate::typed::{Run, Step, TypedKey};

fn at(second: u64) -> Instant {
    Duration::from_secs(second).into()
}

fn key(text: &'static str) -> Key {
    Key::new(text).unwrap()
}

fn alice() -> ObjectName {
    Example::new().history.keys.remove(0).name
}

/// The only page of an ascending listing, long after all writes.
fn page(keys: &[&'static str]) -> Page {
    let query = Query {
        bucket: alice().bucket,
        range: KeyRange::default(),
        is_ring_order: false,
        limit: 2,
        client: 1,
        host: HostIndex(0),
        r: 2,
        invoked: at(100),
    };
    let keys = keys.iter().copied().map(key).collect();
    Page { query, keys, next: None, ended: at(101), knows_settings: true }
}

/// Whether the check accepts a page without the key, and a page with it.
fn accepts(mut evidence: Evidence, change: fn(&mut Page)) -> [bool; 2] {
    [page(&[]), page(&["alice"])].map(|mut page| {
        change(&mut page);
        evidence.pages = vec![page];
        check(&evidence).is_ok()
    })
}

fn after_put() -> Evidence {
    let mut example = Example::new();
    example.acknowledged(&[]);
    example.evidence(&[])
}

#[test]
fn a_page_must_list_a_put_if_a_get_must_show_it() {
    assert_eq!(accepts(Example::new().evidence(&[]), |_| {}), [true, false]);
    assert_eq!(accepts(after_put(), |_| {}), [false, true]);
    assert_eq!(accepts(after_put(), |page| page.query.r = 1), [true, true]);
    assert_eq!(accepts(after_put(), |page| page.query.invoked = at(1)), [true, true]);
}

#[test]
fn a_page_covers_exactly_the_keys_of_its_range_up_to_next() {
    let inside: [fn(&mut Page); 3] = [
        |page| page.next = Some(key("alice")),
        |page| page.query.range.from = Some(key("alice")),
        |page| (page.query.range.order, page.next) = (Order::Descending, Some(key("a"))),
    ];
    let outside: [fn(&mut Page); 4] = [
        |page| page.next = Some(key("a")),
        |page| page.query.range.below = Some(key("alice")),
        |page| page.query.range.after = Some(key("alice")),
        |page| page.query.range.prefix = "b".into(),
    ];
    assert_eq!(inside.map(|change| accepts(after_put(), change)), [[false, true]; 3]);
    assert_eq!(outside.map(|change| accepts(after_put(), change)), [[true, false]; 4]);
}

#[test]
fn a_delete_removes_a_key_only_if_it_covers_every_put() {
    for (covered, expected) in [(1, [false, true]), (2, [true, false])] {
        let mut example = Example::new();
        let puts = [example.acknowledged(&[]), example.acknowledged(&[])];
        example.deleted(&puts[..covered]);
        assert_eq!(accepts(example.evidence(&[]), |_| {}), expected);
    }
}

#[test]
fn malformed_pages_are_found() {
    let mut stuck = page(&[]);
    (stuck.query.range.after, stuck.next) = (Some(key("b")), Some(key("b")));
    for (page, finding) in [
        (page(&["a", "b", "c"]), "exceeds its limit"),
        (page(&["alice", "alice"]), "strict order"),
        (page(&["alice", "bob"]), "nobody wrote"),
        (stuck, "does not advance"),
    ] {
        let found = check(&Evidence { pages: vec![page], ..after_put() }).unwrap_err();
        assert!(found.detail.contains(finding), "{found}");
    }
}

#[test]
fn a_linearizable_put_is_listed_unless_a_delete_may_follow_it() {
    let done = |second| End::done(at(second), Shown::Nothing);
    let call =
        |second, action, end| Call { end, ..Call::new(1, at(second), action, Condition::Always) };
    for (end, may_omit) in
        [(done(2), false), (End::Refused, false), (done(5), true), (End::Unknown, true)]
    {
        let calls =
            vec![call(1, Action::Delete, end), call(3, Action::Put(1, Life::Endless), done(4))];
        let evidence =
            Evidence { linearizable_keys: vec![(alice(), calls)], ..Evidence::default() };
        assert_eq!(accepts(evidence, |_| {}), [may_omit, true], "{end:?}");
    }
}

/// A typed key with one acknowledged version for each command.
fn after_commands(commands: &[Command]) -> Evidence {
    let (mut key, mut state) = (TypedKey::new(alice(), Duration::ZERO), State::default());
    for (number, command) in (1..).zip(commands) {
        let (id, now, commands) = (WriteId(number), WallTime(1), vec![command.clone()]);
        let outcomes = state.update(Writer::new(dot(id), hlc(id), now), &commands).outcomes;
        let (request, version) =
            (RequestId(number.into()), Some((dot(id), hlc(id), state.clone())));
        let run =
            Run { request: Some(request), commands, now, has_read_quorum: true, outcomes, version };
        let (base, settled) = (vec![dot(WriteId(number - 1))], DotSet::new());
        key.steps.push(Step {
            at: at(1),
            wall: now,
            base,
            settled,
            is_complete: true,
            run: Some(run),
        });
        key.on_majority_at.insert(request, at(2));
    }
    Evidence { typed_keys: vec![key], ..Evidence::default() }
}

#[test]
fn a_typed_key_follows_its_only_latest_version() {
    let commands = [Command::set("v"), Command::Delete];
    assert_eq!(accepts(after_commands(&commands[..1]), |_| {}), [false, true]);
    assert_eq!(accepts(after_commands(&commands), |_| {}), [true, false]);
    assert_eq!(accepts(after_commands(&commands), |page| page.query.invoked = at(1)), [true, true]);
    let mut concurrent = after_commands(&commands);
    concurrent.typed_keys[0].steps[1].base.clear();
    assert_eq!(accepts(concurrent, |_| {}), [true, true]);
}
