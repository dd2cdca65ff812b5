//! The load engine: begins visits by a schedule.
//!
//! A *visit* is what one user does, such as one put, or a get and then a put. Every benchmark, drill
//! and experiment supplies its visit, and leaves the timing to [`Load::play`].

use std::future::ready;
use std::iter::successors;
use std::time::{Duration, Instant};

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use rand::{RngExt as _, SeedableRng as _};
use rand_distr::Exp1;
use rand_xoshiro::Xoshiro256PlusPlus;

use crate::clock;
use crate::pacer::Pacer;

/// When visits are due, and how many may be under way.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    schedule: Schedule,
    at_once_max: usize,
}

#[derive(Debug, Clone, Copy)]
enum Schedule {
    Closed,
    Even { per_second: f64 },
    Poisson { per_second: f64, seed: u64 },
}

/// The place of one visit in its load.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Turn {
    /// Counts from zero, in the order in which visits begin.
    pub number: u64,
    /// When the visit was due. It begins later if too many visits are under way.
    pub due: Instant,
    /// The time from the beginning of the load until the visit was due.
    pub offset: Duration,
}

impl Turn {
    /// The time since the visit was due. A stall thus shows in every visit that it has delayed.
    #[must_use]
    pub fn latency(&self) -> Duration {
        clock::now() - self.due
    }
}

impl Load {
    /// A closed loop: a visit is due whenever one of the `callers` is free.
    #[must_use]
    pub fn closed(callers: usize) -> Self {
        Self::new(Schedule::Closed, callers)
    }

    /// An open loop with even intervals. At a rate of zero, no visit is ever due.
    #[must_use]
    pub fn even(per_second: f64, at_once_max: usize) -> Self {
        Self::new(Schedule::Even { per_second }, at_once_max)
    }

    /// An open loop whose visits arrive independently of each other, like those of many users. The
    /// same seed gives the same moments.
    #[must_use]
    pub fn poisson(per_second: f64, seed: u64, at_once_max: usize) -> Self {
        Self::new(Schedule::Poisson { per_second, seed }, at_once_max)
    }

    fn new(schedule: Schedule, at_once_max: usize) -> Self {
        assert!(at_once_max > 0, "a load needs room for one visit");
        Self { schedule, at_once_max }
    }

    /// Begins a visit at each turn until `goes_on` refuses one, and then waits for the visits under
    /// way. All visits run on the calling task, so they may borrow from it.
    ///
    /// # Errors
    /// The first error of a visit. It cancels the other visits.
    pub async fn play<E, Visit: Future<Output = Result<(), E>>>(
        self,
        mut goes_on: impl FnMut(Turn) -> bool,
        visit: impl FnMut(Turn) -> Visit,
    ) -> Result<(), E> {
        let began = clock::now();
        let turns = self.moments(began).enumerate().map(|(number, due)| Turn {
            number: number as u64,
            due,
            offset: due - began,
        });
        let turns = turns.take_while(move |turn| ready(goes_on(*turn)));
        turns.map(Ok).try_for_each_concurrent(self.at_once_max, visit).await
    }

    /// Yields each moment at which a visit is due, once it has come.
    fn moments(self, began: Instant) -> BoxStream<'static, Instant> {
        // The next moment is taken only when there is room for a visit. In a closed loop, that very
        // moment is the one at which the visit is due.
        let seconds: Box<dyn Iterator<Item = f64> + Send> = match self.schedule {
            Schedule::Closed => return stream::repeat_with(clock::now).boxed(),
            Schedule::Even { per_second } => Box::new(even_seconds(per_second)),
            Schedule::Poisson { per_second, seed } => Box::new(poisson_seconds(per_second, seed)),
        };
        let moment = move |seconds| began.checked_add(Duration::try_from_secs_f64(seconds).ok()?);
        let pacer = Pacer::start(seconds.map_while(moment));
        stream::unfold(pacer, |mut pacer| async { Some((pacer.due().await?, pacer)) }).boxed()
    }
}

fn even_seconds(per_second: f64) -> impl Iterator<Item = f64> {
    (0_u64..).map(move |number| number as f64 / per_second)
}

/// A Poisson process: the gaps between arrivals are distributed exponentially.
fn poisson_seconds(per_second: f64, seed: u64) -> impl Iterator<Item = f64> {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    successors(Some(0.0), move |last| Some(last + random.sample::<f64, _>(Exp1) / per_second))
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::convert::Infallible;

    use tokio::sync::Barrier;

    use super::*;

    const STALL: Duration = Duration::from_millis(300);

    /// The latencies of twenty visits, of which the first stalls.
    async fn latencies_around_a_stall(load: Load) -> Vec<Duration> {
        let latencies = RefCell::new(Vec::new());
        let visit = async |turn: Turn| {
            if turn.number == 0 {
                tokio::time::sleep(STALL).await;
            }
            latencies.borrow_mut().push(turn.latency());
            Ok::<_, Infallible>(())
        };
        let Ok(()) = load.play(|turn| turn.number < 20, &visit).await;
        assert_eq!(latencies.borrow().len(), 20);
        latencies.take()
    }

    #[tokio::test]
    async fn in_open_loop_a_stall_shows_in_all_operations_that_were_due_meanwhile() {
        // One visit is due every 5 ms. The first holds all others up, and the last of the twenty is
        // due 95 ms after it.
        let latencies = latencies_around_a_stall(Load::even(200.0, 1)).await;
        let least = STALL - Duration::from_millis(100);
        assert!(latencies.iter().all(|latency| *latency >= least), "{latencies:?}");
    }

    #[tokio::test]
    async fn in_closed_loop_the_operation_that_stalls_shows_it() {
        let latencies = latencies_around_a_stall(Load::closed(1)).await;
        assert!(latencies[0] >= STALL, "{latencies:?}");
    }

    #[test]
    fn arrivals_have_their_rate_and_exponential_gaps() {
        let of_seed = |seed| poisson_seconds(1000.0, seed).take_while(|second| *second < 10.0);
        let seconds: Vec<f64> = of_seed(1).collect();
        assert!((9600..10_400).contains(&seconds.len()), "{}", seconds.len());
        // A share of 1/e of the gaps is longer than the mean.
        let long = seconds.windows(2).filter(|pair| pair[1] - pair[0] > 0.001);
        assert!((3500..3900).contains(&long.count()));
        assert!(of_seed(1).eq(seconds.clone()) && of_seed(2).ne(seconds));
    }

    #[tokio::test]
    async fn requests_begin_although_no_earlier_one_has_ended() {
        let (all_begun, ended) = (Barrier::new(20), Cell::new(0));
        let visit = async |_| {
            all_begun.wait().await;
            ended.set(ended.get() + 1);
            Ok::<_, Infallible>(())
        };
        let played = Load::poisson(2000.0, 1, 20).play(|turn| turn.number < 20, &visit);
        let Ok(()) = tokio::time::timeout(Duration::from_secs(60), played).await.unwrap();
        assert_eq!(ended.get(), 20);
    }

    #[tokio::test]
    async fn a_closed_loop_keeps_all_callers_busy_until_the_first_error() {
        let (under_way, most) = (Cell::new(0), Cell::new(0));
        let visit = async |turn: Turn| {
            under_way.set(under_way.get() + 1);
            most.set(most.get().max(under_way.get()));
            tokio::task::yield_now().await;
            under_way.set(under_way.get() - 1);
            if turn.number == 50 { Err(turn.number) } else { Ok(()) }
        };
        assert_eq!(Load::closed(4).play(|_| true, &visit).await, Err(50));
        assert_eq!(most.get(), 4);
    }

    #[tokio::test]
    async fn at_a_rate_of_zero_no_visit_is_due() {
        assert_eq!(Load::even(0.0, 1).play(|_| true, |_| ready(Err("a visit"))).await, Ok(()));
    }
}
