//! The median of clocks, with some of them wrong or unknown.

use super::*;
use alloc::vec;
use proptest::prelude::*;
use std::format;

/// What a right clock shows when the monotonic clock begins, in microseconds.
const EPOCH: i64 = 1_700_000_000_000_000;
const SECOND: i64 = 1_000_000;
const HOUR: i64 = 3600 * SECOND;
const DAY: i64 = 24 * HOUR;

/// What a clock shows that is off by so many microseconds.
fn shows(off: i64, at: Instant) -> WallTime {
    shown_by(EPOCH + off, at)
}

fn now(off: i64, at: Instant) -> Now {
    Now { monotonic: at, wall: shows(off, at) }
}

fn seconds(count: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(count)
}

/// Node 0 in a cluster of `members`, its own clock off by so much, five seconds after its start.
fn started(members: u64, own: i64, last_known: Option<WallTime>) -> ClusterClock {
    let mut clock = ClusterClock::new(NodeId(0), now(own, seconds(0)), last_known);
    clock.set_members(&(0..members).map(NodeId).collect());
    clock
}

/// The same, after it has read the clocks of the others.
fn informed(offs: &[i64]) -> ClusterClock {
    let mut clock = started(offs.len() as u64, offs[0], None);
    for (member, off) in (0..).zip(offs).skip(1) {
        clock.heard(seconds(1), NodeId(member), shows(*off, seconds(1)), Some(Duration::ZERO));
    }
    clock
}

/// The errors of the three times, in microseconds.
fn offs(time: ClusterTime, at: Instant) -> [i64; 3] {
    [time.earliest, time.likely, time.latest].map(|wall| lead(wall, at) - EPOCH)
}

#[test]
fn the_median_counts_and_of_two_middle_clocks_the_safer_one() {
    for (clocks, median, later) in [
        (vec![HOUR], HOUR, HOUR),
        (vec![HOUR, 5], 5, HOUR),
        (vec![5, HOUR], 5, HOUR),
        (vec![DAY, 5, 7], 7, 7),
        (vec![-DAY, 5, 7], 5, 5),
        (vec![6, 5, 7], 6, 6),
        (vec![DAY, 5, 7, 8], 7, 8),
        (vec![5, DAY, -HOUR, 9, 7], 7, 7),
    ] {
        let mut clock = informed(&clocks);
        let time = clock.time(now(clocks[0], seconds(9)));
        assert_eq!(offs(time, seconds(9)), [median, median, later]);
        let offset = clock.offset(NodeId(0));
        assert_eq!(offset, Some(ClockOffset(clocks[0] - median)), "{clocks:?}");
        let last = clocks.len() - 1;
        let of_last = clock.offset(NodeId(last as u64));
        assert_eq!(of_last, Some(ClockOffset(clocks[last] - median)), "{clocks:?}");
    }
}

#[test]
fn nothing_has_expired_until_a_majority_is_known() {
    let mut clock = started(5, DAY, None);
    for member in 1..=2 {
        let time = clock.time(now(DAY, seconds(90)));
        assert_eq!(time.earliest, WallTime(0), "{member} of five clocks are known");
        assert_eq!(clock.offset(NodeId(0)), None);
        clock.heard(seconds(90), NodeId(member), shows(0, seconds(90)), Some(Duration::ZERO));
    }
    // The two clocks that are unknown may be behind all others, or ahead of them.
    assert_eq!(offs(clock.time(now(DAY, seconds(99))), seconds(99)), [0, 0, DAY]);
    for member in 3..=4 {
        clock.heard(seconds(99), NodeId(member), shows(0, seconds(99)), Some(Duration::ZERO));
    }
    assert_eq!(offs(clock.time(now(DAY, seconds(99))), seconds(99)), [0; 3]);
}

/// Members with an older release say only when their processes started.
#[test]
fn lower_bounds_suffice_to_remove_versions_that_expired_long_ago() {
    let mut clock = started(3, DAY, None);
    for member in 1..=2 {
        clock.heard(seconds(9), NodeId(member), shows(-HOUR, seconds(9)), None);
        // News that is older still changes nothing.
        clock.heard(seconds(9), NodeId(member), shows(-DAY, seconds(9)), None);
    }
    let at = seconds(100);
    assert_eq!(offs(clock.time(now(DAY, at)), at), [-HOUR, DAY, DAY]);
    // Perhaps the others were set back since. So nothing is removed that has not expired by this
    // node's clock.
    let mut clock = ClusterClock { own: EPOCH - DAY, ..clock };
    assert_eq!(offs(clock.time(now(-DAY, at)), at), [-DAY, -DAY, -HOUR]);
}

#[test]
fn a_slow_answer_gives_only_a_lower_bound() {
    let mut clock = started(2, 0, None);
    let at = seconds(20);
    clock.heard(at, NodeId(1), shows(-9 * SECOND, at), Some(Duration::from_secs(9)));
    assert_eq!(clock.offset(NodeId(1)), None);
    clock.heard(at, NodeId(1), shows(-SECOND / 4, at), Some(Duration::from_millis(500)));
    assert_eq!(clock.offset(NodeId(1)), Some(ClockOffset(0)));
}

/// A process that has just started hides nothing, and makes no versions that have expired already by
/// what its predecessor knew.
#[test]
fn a_process_that_knows_no_other_clock_hides_nothing_for_a_minute() {
    let last = shows(-5 * SECOND, seconds(0));
    for own in [-DAY, 0, DAY] {
        let mut clock = started(3, own, Some(last));
        let at = seconds(59);
        let [earliest, likely, latest] = offs(clock.time(now(own, at)), at);
        assert!(earliest < -DAY, "nothing may be removed");
        assert_eq!((likely, latest), (earliest, own.max(-5 * SECOND)));
        let at = seconds(60);
        let [_, likely, latest] = offs(clock.time(now(own, at)), at);
        assert_eq!((likely, latest), (own, own));
    }
}

/// The monotonic clock of a machine that is suspended stands still, so the clocks that were read
/// seem to be behind. A version that is written now must live as long as it should.
#[test]
fn a_machine_that_slept_makes_no_version_that_has_expired_already() {
    let mut clock = informed(&[0, 0, 0]);
    clock.time(now(0, seconds(100)));
    let at = seconds(101);
    let woken = now(8 * HOUR, at);
    assert_eq!(offs(clock.time(woken), at), [0, 0, 8 * HOUR]);
    for member in 1..=2 {
        clock.heard(at, NodeId(member), shows(8 * HOUR, at), Some(Duration::ZERO));
    }
    assert_eq!(offs(clock.time(woken), at), [8 * HOUR; 3]);
}

#[test]
fn the_clock_of_a_former_member_does_not_count() {
    let mut clock = informed(&[0, HOUR, HOUR]);
    clock.set_members(&[NodeId(0), NodeId(2)].into());
    assert_eq!(offs(clock.time(now(0, seconds(9))), seconds(9)), [0, 0, HOUR]);
    clock.heard(seconds(9), NodeId(1), shows(-DAY, seconds(9)), Some(Duration::ZERO));
    assert_eq!(offs(clock.time(now(0, seconds(9))), seconds(9)), [0, 0, HOUR]);
}

#[test]
fn an_offset_is_displayed_in_seconds() {
    let told = [-1_500_000, 0, 999, 86_400_000_000].map(|off| format!("{}", ClockOffset(off)));
    assert_eq!(told, ["-1.500", "0.000", "0.000", "86400.000"]);
}

/// How far right clocks may differ.
const SPREAD: i64 = SECOND / 2;

/// Each member's clock, and whether it is right. Fewer than half are wrong.
fn clocks() -> impl Strategy<Value = Vec<(i64, bool)>> {
    let all = prop::collection::vec((0..SPREAD, -10 * DAY..10 * DAY), 1..8);
    (all, 0..8usize, 0..8usize).prop_map(|(clocks, wrong, first)| {
        let count = clocks.len();
        let wrong = wrong.min((count - 1) / 2);
        let is_wrong = |place: usize| (place + count - first % count) % count < wrong;
        let of = |(place, (right, off)): (usize, &(i64, i64))| {
            if is_wrong(place) { (*off, false) } else { (*right, true) }
        };
        clocks.iter().enumerate().map(of).collect()
    })
}

/// A message from a member, or another time for a wrong clock.
#[derive(Debug, Clone)]
enum Step {
    Answers { member: usize, after_ms: u64 },
    Tells { member: usize, late_ms: u64 },
    IsSet { member: usize, off: i64 },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0..8usize, 0..1500u64).prop_map(|(member, after_ms)| Step::Answers { member, after_ms }),
        (0..8usize, 0..9_000_000u64).prop_map(|(member, late_ms)| Step::Tells { member, late_ms }),
        (0..8usize, -10 * DAY..10 * DAY).prop_map(|(member, off)| Step::IsSet { member, off }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// History 150: equal clocks give their own time, however a round trip is divided. Only the first
    /// answers must come within half a second.
    #[test]
    fn slow_answers_of_equal_clocks_do_not_move_the_time(
        first in prop::collection::vec((0..250_000u64, 0..250_000u64), 1..7),
        later in prop::collection::vec((0..900_000u64, 0..900_000u64), 0..30),
    ) {
        let others = first.len() as u64;
        let mut clock = started(others + 1, 0, None);
        for (answer, (there, back)) in (0..).zip(first.into_iter().chain(later)) {
            let at = seconds(5 + answer);
            let [back, trip] = [back, there + back].map(Duration::from_micros);
            clock.heard(at, NodeId(1 + answer % others), shows(0, at - back), Some(trip));
            if answer >= others - 1 {
                prop_assert_eq!(offs(clock.time(now(0, at)), at), [0; 3]);
            }
        }
    }

    /// Nothing is removed before its time, whatever is known and whatever wrong clocks show. Once a
    /// majority was read, no new version lives shorter than it should. Once all were read, the time
    /// lies between right clocks. So it never goes back by more than these differ, and the error of
    /// a reading, which is half a round trip.
    #[test]
    fn wrong_clocks_move_the_time_by_no_more_than_right_clocks_differ(
        mut clocks in clocks(), steps in prop::collection::vec(step(), 0..60),
    ) {
        let reading_error = SECOND / 2;
        let count = clocks.len();
        let mut clock = started(count as u64, clocks[0].0, None);
        let mut before = None;
        for (step, second) in steps.into_iter().zip(10_000..) {
            let at = seconds(second);
            match step {
                Step::Answers { member, after_ms } if member % count != 0 => {
                    let member = member % count;
                    // The member answered at some moment of the round trip, here the first one.
                    let trip = Duration::from_millis(after_ms);
                    let wall = shows(clocks[member].0, at - trip);
                    clock.heard(at, NodeId(member as u64), wall, Some(trip));
                }
                Step::Tells { member, late_ms } => {
                    let member = member % count;
                    let wall = shows(clocks[member].0, at - Duration::from_millis(late_ms));
                    clock.heard(at, NodeId(member as u64), wall, None);
                }
                Step::IsSet { member, off } if !clocks[member % count].1 => {
                    clocks[member % count].0 = off;
                }
                Step::Answers { .. } | Step::IsSet { .. } => {}
            }
            let time = clock.time(now(clocks[0].0, at));
            prop_assert!(time.earliest <= time.likely && time.likely <= time.latest);
            let [earliest, likely, latest] = offs(time, at);
            prop_assert!(earliest <= SPREAD + reading_error, "{earliest}");
            if clock.offset(NodeId(0)).is_some() {
                prop_assert!(latest >= -reading_error, "{latest}");
            }
            if earliest == latest {
                let went_back = before.map_or(0, |before: i64| before - likely);
                prop_assert!(went_back <= SPREAD + 2 * reading_error);
                before = Some(likely);
            }
        }
    }
}
