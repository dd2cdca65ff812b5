//! Limits a node's background work while requests take longer than usual (Paper §6.5).
//!
//! Work is counted in units of about the same cost: a record read or stored. The budget is a rate,
//! a percentage (the *share*) of [`BudgetConfig::units_per_second`]. At a share of 100 there is no
//! limit at all.
//!
//! - **Slow start.** Work after a rest starts at [`BudgetConfig::start`], and each window adds 1 to
//!   the share. Nobody knows beforehand how much work there is, so a rebalance of the whole ring
//!   starts as gently as a comparison of two roots. Faster growth overshoots: requests that queue
//!   for 0.1 s in 10 s are enough to set the 99th percentile.
//! - **Back off.** A window in which requests were slower than usual halves the share. A window
//!   without requests doubles it, since nobody waits.
//! - **Usual** is how long requests take with no background work, or next to none. Unlike a fixed
//!   bound, this suits a disk that syncs in 0.3 ms as well as one that takes 10 ms. A node that
//!   starts with background work, such as a joining node, learns it during that work. Until it is
//!   known, the share grows only in windows without requests.
//! - **Least share.** The share never falls below 1: repair continues under any load.
//! - **Floor for transfers.** Operators add nodes because requests are slow, and a partition that is being
//!   refilled has one copy too few. So by default, transfers and refills get at least [`TRANSFER_SHARE_MIN`].
//! - **Configured rates.** An operator can raise or lower that floor, and [limit](crate::rate_limit) the bytes
//!   of all repair traffic: see [`RepairRates`].

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, NodeId};

use crate::rate_limit::RateLimit;

/// The full rate of background work, and how quickly the share adapts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BudgetConfig {
    /// Work at a share of 100, in units a second.
    pub units_per_second: u32,
    /// The share with which work starts after a rest, in percent.
    pub start: u8,
    /// How often the share is adjusted.
    pub window: Duration,
    /// How long without work counts as a rest.
    pub rest: Duration,
    /// The number of samples after which the usual wait for a store, or for a read, is known.
    pub learned: u32,
}

impl Default for BudgetConfig {
    /// 10,000 units a second are about half of what two cores can do when they do nothing else. The
    /// share grows by 1 a window: with steps of 2, requests notice the last step.
    fn default() -> Self {
        Self {
            units_per_second: 10_000,
            start: 2,
            window: Duration::from_millis(200),
            rest: Duration::from_secs(2),
            learned: 256,
        }
    }
}

/// An operator's limits on the rate of repair. By default there are none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct RepairRates {
    /// The rate that transfers and refills keep even if requests slow down. Each record counts as its
    /// size plus [`BYTES_PER_UNIT`], because small records cost processor time rather than bandwidth.
    /// `None` means [`TRANSFER_SHARE_MIN`] percent of [`BudgetConfig::units_per_second`].
    pub bytes_per_second_min: Option<u64>,
    /// The most bytes of records per second that repair reads from this node's disk or stores on it, including
    /// hints, read repairs, transfers and refills. It also applies on an idle node, and overrides the minimum.
    pub bytes_per_second_max: Option<u64>,
}

/// What a request waited for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Waited {
    /// A store of this node.
    Store,
    /// A replica's answer to a read.
    Read,
}

/// Kinds of background work. Each kind may use the whole rate, so none can starve another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// Changes of replica sets, and the exchanges that transfer or refill a partition.
    Transfer,
    /// Other exchanges of anti-entropy.
    Exchange,
    /// Everything else: hints, orphaned data, the scrub.
    Upkeep,
}

/// The least share of [`Work::Transfer`], in percent, unless a minimum rate is configured (decision 13).
pub const TRANSFER_SHARE_MIN: u8 = 50;

/// Bytes of a record that cost one more unit.
pub const BYTES_PER_UNIT: usize = 4096;

/// Returns `share` percent of `most`, rounded up: at least one unless the share is 0.
#[must_use]
pub fn part_of(most: usize, share: u8) -> usize {
    (most * usize::from(share.min(100))).div_ceil(100)
}

/// The rate that a kind of work gets at this share, including its floor. It is never zero.
pub(crate) fn units_per_second(
    config: &BudgetConfig,
    rates: RepairRates,
    work: Work,
    share: u8,
) -> u64 {
    let at = |share: u8| u64::from(config.units_per_second) * u64::from(share) / 100;
    let floor = match (work, rates.bytes_per_second_min) {
        (Work::Transfer, Some(bytes)) => bytes / BYTES_PER_UNIT as u64,
        (Work::Transfer, None) => at(TRANSFER_SHARE_MIN),
        (Work::Exchange | Work::Upkeep, _) => 0,
    };
    at(share).max(floor).max(1)
}

/// Requests were slow in a window if more than one in this many took long.
const LONG_ONE_IN: u32 = 20;
/// A window with fewer samples never counts as slow.
const SAMPLES_MIN: u32 = 8;
/// The least share, in percent. If requests are slow even so, background work is not the cause.
pub(crate) const SHARE_MIN: u8 = 1;
/// What a window adds to the share if its requests were not slow, in percent.
const STEP: u8 = 1;
/// How long unused allowance accumulates, so that small pieces of work need not wait for each
/// other. Requests wait for the work of a burst.
const BURST: Duration = Duration::from_millis(2);
/// At least this many units accumulate: otherwise no work could begin at a low share.
const BURST_UNITS_MIN: i64 = 16;
/// Parts in a unit. At a rate of one unit a second, each nanosecond earns one part.
const UNIT: i64 = 1_000_000_000;

/// The waits for stores, or for reads: their usual length, and the counts of the present window.
#[derive(Debug, Clone, Default)]
struct Waits {
    usual: Usual,
    samples: u32,
    long: u32,
}

/// A running estimate of the 95th percentile of the samples. It moves in small steps, so that one
/// burst of slow requests does not become usual.
///
/// A longer sample raises the estimate by 19 parts, any other lowers it by one part. So it settles
/// where one sample in twenty is longer. A part is a fraction of the estimate itself.
#[derive(Debug, Clone, Default)]
struct Usual {
    nanoseconds: u64,
    samples: u32,
}

impl Usual {
    /// The number of parts in the estimate. With this many, it follows a change by half within some
    /// hundred samples.
    const PARTS: u64 = 512;

    fn learn(&mut self, took: u64) {
        self.samples = self.samples.saturating_add(1);
        let part = (self.nanoseconds / Self::PARTS).max(1);
        if self.nanoseconds == 0 {
            self.nanoseconds = took.max(1);
        } else if took > self.nanoseconds {
            self.nanoseconds = self.nanoseconds.saturating_add(part * 19).min(took);
        } else {
            self.nanoseconds = self.nanoseconds.saturating_sub(part).max(1);
        }
    }
}

impl Waits {
    fn record(&mut self, took: Duration, learned: u32, learns: bool) {
        let is_known = self.is_known(learned);
        self.samples += 1;
        self.long += u32::from(self.is_long(took) && is_known);
        if learns || !is_known {
            let took = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
            self.usual.learn(took);
        }
    }

    /// Whether a wait took over a quarter longer than usual, plus 0.2 ms by which a timer may be
    /// off.
    fn is_long(&self, took: Duration) -> bool {
        let usual = Duration::from_nanos(self.usual.nanoseconds);
        took > usual + usual / 4 + Duration::from_micros(200)
    }

    fn is_known(&self, learned: u32) -> bool {
        self.usual.samples >= learned
    }

    fn is_slow(&self) -> bool {
        self.samples >= SAMPLES_MIN && self.long > 1 && self.long * LONG_ONE_IN > self.samples
    }
}

/// The budget of one node.
#[derive(Debug, Clone)]
pub struct Budget {
    config: BudgetConfig,
    share: u8,
    stores: Waits,
    reads: Waits,
    window_began: Instant,
    worked_at: Option<Instant>,
    transferred_at: Option<Instant>,
    /// The end of the last window in which repair had to wait for its allowance.
    indebted_at: Option<Instant>,
    /// One for each kind of [`Work`].
    allowances: [Allowance; 3],
    rates: RepairRates,
    /// Enforces [`RepairRates::bytes_per_second_max`].
    pub limit: RateLimit,
}

/// The work that may begin now, in parts of a unit. Negative after a large piece of work.
#[derive(Debug, Clone, Copy)]
struct Allowance {
    parts: i64,
    filled_at: Instant,
}

impl Allowance {
    /// Adds what was earned since the last call. `rate` is in parts a nanosecond.
    fn fill(&mut self, now: Instant, rate: u64) {
        let elapsed = now.saturating_since(self.filled_at).min(Duration::from_secs(3600));
        self.filled_at = self.filled_at.max(now);
        let burst = u64::try_from(BURST.as_nanos()).unwrap_or(0).saturating_mul(rate);
        let burst = i64::try_from(burst).unwrap_or(i64::MAX).max(BURST_UNITS_MIN * UNIT);
        let elapsed = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        let earned = i64::try_from(elapsed.saturating_mul(rate)).unwrap_or(i64::MAX);
        self.parts = self.parts.saturating_add(earned).min(burst);
    }

    /// When work may begin again: a little later than possible, so that several pieces begin
    /// together.
    fn next(&self, rate: u64) -> Instant {
        let missing = self.parts.min(0).unsigned_abs();
        let wanted =
            missing.saturating_add(BURST_UNITS_MIN.unsigned_abs() / 2 * UNIT.unsigned_abs());
        self.filled_at + Duration::from_nanos(wanted / rate)
    }
}

impl Budget {
    /// Creates a budget whose share is [`BudgetConfig::start`].
    #[must_use]
    pub fn new(config: BudgetConfig, now: Instant) -> Self {
        Self {
            config,
            share: config.start.clamp(SHARE_MIN, 100),
            stores: Waits::default(),
            reads: Waits::default(),
            window_began: now,
            worked_at: None,
            transferred_at: None,
            indebted_at: None,
            allowances: [Allowance { parts: BURST_UNITS_MIN * UNIT, filled_at: now }; 3],
            rates: RepairRates::default(),
            limit: RateLimit::new(now),
        }
    }

    /// Replaces the configured rates. Bytes counted under an earlier maximum no longer delay work.
    pub fn set_rates(&mut self, now: Instant, rates: RepairRates) {
        self.replace_rates(now, rates);
    }

    /// Like [`set_rates`](Self::set_rates). Returns the peers that [`RateLimit::set`] returns.
    pub fn replace_rates(&mut self, now: Instant, rates: RepairRates) -> Vec<NodeId> {
        self.fill(now);
        self.rates = rates;
        self.limit.set(now, rates.bytes_per_second_max)
    }

    /// The configured rates.
    #[must_use]
    pub fn rates(&self) -> RepairRates {
        self.rates
    }

    /// Counts bytes of records that anti-entropy reads or stores.
    pub fn count_bytes(&mut self, now: Instant, bytes: u64) {
        self.limit.count_anti_entropy(now, bytes);
    }

    /// Until when the configured maximum delays the reads and stores of anti-entropy, if it does.
    #[must_use]
    pub fn capped_until(&self, now: Instant) -> Option<Instant> {
        self.limit.anti_entropy_paused_until(now)
    }

    /// The share, from 1 to 100 percent.
    #[must_use]
    pub fn share(&self) -> u8 {
        self.share
    }

    /// Records how long a request waited for an answer.
    pub fn waited(&mut self, now: Instant, what: Waited, took: Duration) {
        let learned = self.config.learned;
        if planted(PlantedBug::RepairWaitsForQuiet) {
            self.share = SHARE_MIN;
            let postponed = Allowance { parts: 0, filled_at: now + Duration::from_secs(10) };
            self.allowances[Work::Exchange as usize] = postponed;
            self.allowances[Work::Transfer as usize] = postponed;
        }
        // Even at the least share, transfers run at their floor. The delays that they cause must
        // not count as usual.
        let works_little = self.share <= SHARE_MIN && self.has_rested(now, self.transferred_at);
        let learns = self.has_rested(now, self.worked_at) || works_little;
        match what {
            Waited::Store => self.stores.record(took, learned, learns),
            Waited::Read => self.reads.record(took, learned, learns),
        }
    }

    /// Adjusts the share at the end of a window. Returns whether it changed.
    ///
    /// `store_since` is when the oldest store began that a request still waits for. It reveals a
    /// disk that hangs: such a disk ends no store, so there are no samples.
    pub fn tick(&mut self, now: Instant, store_since: Option<Instant>) -> bool {
        let mut is_due = now.saturating_since(self.window_began) >= self.config.window;
        if planted(PlantedBug::BudgetRunsDry) {
            is_due &= self.share > 0;
        }
        if !is_due {
            return false;
        }
        self.fill(now);
        let before = self.share;
        let learned = self.config.learned;
        let disk_hangs = store_since.is_some_and(|since| {
            let waited = now.saturating_since(since);
            waited >= self.config.window && self.stores.is_long(waited)
        });
        let is_slow = self.stores.is_slow() || self.reads.is_slow() || disk_hangs;
        let samples = self.stores.samples + self.reads.samples;
        let is_idle = samples < SAMPLES_MIN && store_since.is_none();
        let is_known = self.stores.is_known(learned) || self.reads.is_known(learned);
        if self.is_repair_in_debt() {
            self.indebted_at = Some(now);
        }
        // The wait after a large record can last longer than a rest. Counting it as one would keep
        // the repair of large records at the starting share.
        if self.has_rested(now, self.worked_at.max(self.indebted_at)) {
            self.share = self.config.start.clamp(SHARE_MIN, 100);
        } else if is_slow {
            self.share = (before / 2).max(SHARE_MIN);
            if planted(PlantedBug::BudgetRunsDry) {
                self.share = before / 2;
            }
        } else if is_idle || is_known {
            let more = if is_idle { self.share } else { STEP };
            self.share = (self.share + more).min(100);
        }
        for waits in [&mut self.stores, &mut self.reads] {
            (waits.samples, waits.long) = (0, 0);
        }
        self.window_began = now;
        self.share != before
    }

    /// Raises the share to [`TRANSFER_SHARE_MIN`] for all kinds of work. The node itself does not need this,
    /// because refills count as [`Work::Transfer`].
    pub fn hurry(&mut self, now: Instant) {
        self.fill(now);
        self.share = self.share.max(TRANSFER_SHARE_MIN);
    }

    /// Whether another piece of work of this kind may begin now.
    pub fn has_room(&mut self, now: Instant, work: Work) -> bool {
        self.fill(now);
        self.share == 100 || self.allowances[work as usize].parts > 0
    }

    /// Counts a piece of work that begins, or turns out to be larger than counted.
    pub fn spend(&mut self, now: Instant, work: Work, units: u32) {
        self.fill(now);
        self.worked_at = Some(now);
        if work == Work::Transfer {
            self.transferred_at = Some(now);
        }
        let is_bounded = self.share < 100;
        let parts = &mut self.allowances[work as usize].parts;
        *parts = parts.saturating_sub(i64::from(units).saturating_mul(UNIT));
        if !is_bounded {
            // Work that had no limit leaves no debt.
            *parts = (*parts).max(0);
        }
    }

    /// When another piece of work may begin, if the share stays as it is.
    #[must_use]
    pub fn next_room(&self, work: Work) -> Instant {
        self.allowances[work as usize].next(self.rate(work))
    }

    /// Ignores [`Work::Upkeep`]: hints are charged without waiting for room, so their debt has no
    /// bound, and the share could reach 100 while no work runs.
    fn is_repair_in_debt(&self) -> bool {
        [Work::Transfer, Work::Exchange]
            .into_iter()
            .any(|work| self.allowances[work as usize].parts < 0)
    }

    fn has_rested(&self, now: Instant, since: Option<Instant>) -> bool {
        since.is_none_or(|at| now.saturating_since(at) >= self.config.rest)
    }

    /// The rate, in parts of a unit a nanosecond.
    fn rate(&self, work: Work) -> u64 {
        units_per_second(&self.config, self.rates, work, self.share)
    }

    fn fill(&mut self, now: Instant) {
        for work in [Work::Transfer, Work::Exchange, Work::Upkeep] {
            let rate = self.rate(work);
            self.allowances[work as usize].fill(now, rate);
        }
    }
}

#[cfg(test)]
mod tests;
