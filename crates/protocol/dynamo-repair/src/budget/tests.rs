//! How the share follows the waiting times of requests, and how much work a share allows.

use super::*;

const WINDOW: Duration = Duration::from_millis(200);
const USUAL: Duration = Duration::from_millis(1);
const SLOW: Duration = Duration::from_millis(4);

fn learned() -> u32 {
    BudgetConfig::default().learned
}

/// A node that serves requests.
struct World {
    budget: Budget,
    now: Instant,
}

impl World {
    fn new() -> Self {
        let budget = Budget::new(BudgetConfig::default(), Instant::ZERO);
        Self { budget, now: Instant::ZERO }
    }

    /// A window with `requests` requests. One in four takes `slow`. If `works`, the node also does
    /// background work.
    fn window(&mut self, requests: u32, slow: Duration, works: bool) {
        for request in 0..requests {
            let took = if request % 4 == 0 { slow } else { USUAL };
            self.budget.waited(self.now, Waited::Store, took);
        }
        if works {
            self.budget.spend(self.now, Work::Exchange, 1);
        }
        self.now = self.now + WINDOW;
        self.budget.tick(self.now, None);
    }

    /// A node that has learned how long requests usually take.
    fn used() -> Self {
        let mut world = Self::new();
        for _ in 0..50 {
            world.window(40, USUAL, false);
        }
        world
    }

    fn share_after(&mut self, windows: u32, requests: u32, slow: Duration) -> u8 {
        for _ in 0..windows {
            self.window(requests, slow, true);
        }
        self.budget.share()
    }
}

#[test]
fn the_share_starts_small_and_grows_to_100_while_requests_stay_fast() {
    let mut world = World::used();
    assert_eq!(world.budget.share(), BudgetConfig::default().start);
    world.budget.spend(world.now, Work::Exchange, 1);
    let mut before = world.budget.share();
    for _ in 0..100 {
        let share = world.share_after(1, 40, USUAL);
        assert_eq!(share, (before + STEP).min(100));
        before = share;
    }
    assert_eq!(before, 100, "within twenty seconds");
}

#[test]
fn without_requests_the_share_doubles() {
    let mut world = World::used();
    world.budget.spend(world.now, Work::Exchange, 1);
    assert_eq!(world.share_after(6, 0, USUAL), 100);
}

#[test]
fn slower_requests_halve_the_share_but_never_to_nothing_and_it_grows_again_slowly() {
    let mut world = World::used();
    world.budget.spend(world.now, Work::Exchange, 1);
    assert_eq!(world.share_after(100, 40, USUAL), 100);
    assert_eq!(world.share_after(1, 40, SLOW), 50);
    assert_eq!(world.share_after(1, 40, SLOW), 25);
    assert_eq!(world.share_after(4, 40, SLOW), 1);
    assert_eq!(world.share_after(1, 40, USUAL), 1 + STEP);
    assert_eq!(world.share_after(100, 40, USUAL), 100);
}

#[test]
fn a_node_that_starts_with_work_learns_the_usual_latency_before_the_share_grows() {
    let mut world = World::new();
    let start = world.budget.share();
    assert_eq!(world.share_after(learned() / 40, 40, SLOW), start);
    assert_eq!(world.share_after(100, 40, SLOW), 100, "slow is usual here");
}

#[test]
fn a_few_slow_requests_do_not_lower_the_share() {
    let mut world = World::used();
    world.budget.spend(world.now, Work::Exchange, 1);
    assert_eq!(world.share_after(100, 40, USUAL), 100);
    assert_eq!(world.share_after(10, SAMPLES_MIN - 1, SLOW), 100, "too few to tell");
    for _ in 0..20 {
        world.budget.waited(world.now, Waited::Read, USUAL);
    }
    world.budget.waited(world.now, Waited::Read, SLOW);
    assert_eq!(world.share_after(1, 0, USUAL), 100, "one of 21 took long");
}

#[test]
fn the_usual_latency_is_learned_at_rest_or_at_the_least_share() {
    // If requests become slower while there is no background work, the slower time becomes the
    // usual one.
    let mut world = World::used();
    for _ in 0..100 {
        world.window(40, SLOW, false);
    }
    world.budget.spend(world.now, Work::Exchange, 1);
    assert_eq!(world.share_after(100, 40, SLOW), 100);
    // The same holds if they stay slow with next to no background work.
    let mut world = World::used();
    world.budget.spend(world.now, Work::Exchange, 1);
    assert_eq!(world.share_after(3, 40, SLOW), 1);
    assert_eq!(world.share_after(200, 40, SLOW), 100);
    // But requests that are slow only with more background work keep limiting it.
    let mut world = World::used();
    let mut shares = 0;
    for _ in 0..200 {
        let slow = if world.budget.share() > 20 { SLOW } else { USUAL };
        shares += u32::from(world.share_after(1, 40, slow));
    }
    assert!((10..25).contains(&(shares / 200)), "about 20 in a hundred: {}", shares / 200);
}

#[test]
fn the_share_keeps_growing_while_work_waits_after_a_large_record() {
    let mut world = World::used();
    let largest_record = u32::try_from((16 << 20) / BYTES_PER_UNIT).unwrap();
    world.budget.spend(world.now, Work::Exchange, largest_record);
    let mut windows = 0;
    while !world.budget.has_room(world.now, Work::Exchange) {
        let before = world.budget.share();
        world.window(40, USUAL, false);
        windows += 1;
        assert_eq!(world.budget.share(), before + STEP, "in window {windows}");
    }
    let BudgetConfig { rest, start, .. } = BudgetConfig::default();
    assert!(WINDOW * windows > rest, "the wait was as long as a rest");

    let rested_at = world.now + rest;
    while world.now < rested_at {
        world.window(40, USUAL, false);
    }
    assert_eq!(world.budget.share(), start, "the rest begins when the debt is paid");
}

#[test]
fn the_debt_of_a_large_handoff_does_not_bypass_the_slow_start() {
    let mut world = World::used();
    world.budget.spend(world.now, Work::Upkeep, 100_000);
    for _ in 0..100 {
        world.window(40, USUAL, false);
    }
    assert!(!world.budget.has_room(world.now, Work::Upkeep));
    assert_eq!(world.budget.share(), BudgetConfig::default().start);
}

#[test]
fn after_a_rest_work_begins_anew() {
    let mut world = World::used();
    world.budget.spend(world.now, Work::Exchange, 1);
    assert_eq!(world.share_after(100, 40, USUAL), 100);
    for _ in 0..8 {
        world.window(40, USUAL, false);
        assert_eq!(world.budget.share(), 100);
    }
    world.window(40, USUAL, false);
    world.window(40, USUAL, false);
    assert_eq!(world.budget.share(), BudgetConfig::default().start);
}

/// How many units of work begin within a second at this share, in pieces of `piece` units.
fn units_in_a_second(share: u8, piece: u32) -> u32 {
    let config = BudgetConfig { start: share, ..BudgetConfig::default() };
    let mut budget = Budget::new(config, Instant::ZERO);
    let mut now = Instant::ZERO;
    let mut done = 0;
    while now < Instant::ZERO + Duration::from_secs(1) {
        if budget.has_room(now, Work::Exchange) {
            budget.spend(now, Work::Exchange, piece);
            done += piece;
            assert!(done < 1_000_000, "no bound");
        } else {
            let next = budget.next_room(Work::Exchange);
            assert!(next > now, "time goes on");
            now = next;
            assert!(budget.has_room(now, Work::Exchange), "there is room when it was promised");
        }
    }
    done
}

#[test]
fn a_share_is_a_rate_whatever_the_pieces() {
    for share in [1, 5, 50, 99] {
        for piece in [1, 7, 64] {
            let most = BudgetConfig::default().units_per_second / 100 * u32::from(share);
            let done = units_in_a_second(share, piece);
            let kept = (most / 50).max(16);
            assert!(done >= most - piece && done <= most + kept + piece * 2, "{share}: {done}");
        }
    }
}

#[test]
fn the_full_share_has_no_limit_and_leaves_no_debt() {
    let config = BudgetConfig { start: 100, ..BudgetConfig::default() };
    let mut budget = Budget::new(config, Instant::ZERO);
    for _ in 0..100_000 {
        assert!(budget.has_room(Instant::ZERO, Work::Exchange));
        budget.spend(Instant::ZERO, Work::Exchange, 100);
    }
    for took in [USUAL, SLOW] {
        for _ in 0..learned() {
            budget.waited(Instant::ZERO, Waited::Read, took);
        }
    }
    budget.tick(Instant::ZERO + WINDOW, None);
    assert_eq!(budget.share(), 50);
    assert!(budget.has_room(Instant::ZERO + WINDOW, Work::Exchange));
}

#[test]
fn one_kind_of_work_takes_nothing_from_the_other() {
    let mut budget = Budget::new(BudgetConfig::default(), Instant::ZERO);
    budget.spend(Instant::ZERO, Work::Exchange, 1_000_000);
    assert!(!budget.has_room(Instant::ZERO, Work::Exchange));
    assert!(budget.has_room(Instant::ZERO, Work::Upkeep));
    budget.spend(Instant::ZERO, Work::Upkeep, 1_000);
    assert!(!budget.has_room(Instant::ZERO, Work::Upkeep));
    assert!(budget.next_room(Work::Upkeep) < budget.next_room(Work::Exchange));
}

#[test]
fn a_hanging_disk_does_not_count_as_idle() {
    let mut world = World::used();
    let mut left = None;
    for _ in 0..10 {
        world.budget.spend(world.now, Work::Exchange, 1);
        let since = *left.get_or_insert(world.now);
        world.now = world.now + WINDOW;
        world.budget.tick(world.now, Some(since));
        assert!(world.budget.share() <= BudgetConfig::default().start, "{}", world.budget.share());
    }
    assert_eq!(world.budget.share(), 1);
}

#[test]
fn the_delays_of_a_transfer_never_become_usual() {
    let mut world = World::used();
    for _ in 0..200 {
        world.budget.spend(world.now, Work::Transfer, 1);
        world.window(40, SLOW, false);
        assert_eq!(world.budget.share(), SHARE_MIN);
    }
}

#[test]
fn transfers_keep_their_floor_and_pay_no_debts_of_repairs() {
    let World { mut budget, now } = World::new();
    let floor = BudgetConfig::default().units_per_second / 100 * u32::from(TRANSFER_SHARE_MIN);
    budget.spend(now, Work::Exchange, floor);
    budget.spend(now, Work::Transfer, floor);
    assert!(!budget.has_room(now + Duration::from_millis(900), Work::Transfer));
    assert!(budget.has_room(now + Duration::from_secs(1), Work::Transfer));
    assert!(!budget.has_room(now + Duration::from_secs(1), Work::Exchange));
}

#[test]
fn a_configured_maximum_holds_on_an_idle_node_and_a_new_one_applies_immediately() {
    let mut world = World::new();
    let rates = |max| RepairRates { bytes_per_second_max: max, ..RepairRates::default() };
    world.budget.set_rates(world.now, rates(Some(1_000_000)));
    let mut bytes = 0;
    while world.now < Instant::ZERO + Duration::from_secs(10) {
        world.budget.limit.count_anti_entropy(world.now, 50_000);
        bytes += 50_000;
        world.now = world.budget.limit.anti_entropy_paused_until(world.now).unwrap();
    }
    assert_eq!(bytes, 10_000_000);
    world.now = world.now + Duration::from_secs(3600);
    world.budget.limit.count_anti_entropy(world.now, 1_250_000);
    let paid_at = world.now + Duration::from_secs(1);
    assert_eq!(
        world.budget.limit.anti_entropy_paused_until(world.now),
        Some(paid_at),
        "a rest earns little"
    );
    world.budget.set_rates(world.now, rates(None));
    assert_eq!(world.budget.limit.anti_entropy_paused_until(world.now), None);
}

#[test]
fn a_configured_minimum_replaces_the_floor_of_transfers_only() {
    let mut budget = World::new().budget;
    let usual = [Work::Exchange, Work::Upkeep].map(|work| budget.rate(work));
    for units in [1_000, 25_000] {
        let min = Some(units * BYTES_PER_UNIT as u64);
        budget
            .set_rates(Instant::ZERO, RepairRates { bytes_per_second_min: min, ..budget.rates() });
        assert_eq!(budget.rate(Work::Transfer), units);
        assert_eq!([Work::Exchange, Work::Upkeep].map(|work| budget.rate(work)), usual);
    }
}
