//! Watches the machine under a drill, to tell its stalls from slow nodes.
//!
//! All nodes share one disk and a few processors. One pause of either delays every request under
//! way, and can decide a 99th percentile. Two probes, which do not involve the nodes, find such
//! pauses: a timer that should fire on time, and a small file that should sync at once.

use std::fmt;
use std::io::Write as _;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use dynamo_chaos::clock;
use tokio::time::Instant;

/// A probe that takes this long has met a stall. A healthy one takes about a millisecond.
const STALL_MIN: Duration = Duration::from_millis(8);
const TIMER_PERIOD: Duration = Duration::from_millis(2);
/// The probe adds at most 100 syncs a second to the nodes' several hundred.
const SYNC_PAUSE: Duration = Duration::from_millis(10);

/// The time from one moment to another.
pub(super) type Span = Range<Instant>;

fn length(span: &Span) -> Duration {
    span.end - span.start
}

pub(super) fn milliseconds(span: &Span) -> f64 {
    1000.0 * length(span).as_secs_f64()
}

/// The stalls during one load. Each lasts at least [`STALL_MIN`], so the load's time bounds them.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    processors: Vec<Span>,
    disk: Vec<Span>,
    busy_percent: f64,
}

impl Stalls {
    /// Probes the processors and the disk of `directory` until the load ends.
    pub(super) async fn during<T>(
        directory: &Path,
        load: impl Future<Output = T>,
    ) -> Result<(T, Self)> {
        let (mut processors, mut disk, ticks) = (Vec::new(), Vec::new(), Ticks::now()?);
        let outcome = tokio::select! {
            outcome = load => outcome,
            never = probe_processors(&mut processors) => match never {},
            Err(error) = probe_disk(directory, &mut disk) => return Err(error),
        };
        Ok((outcome, Self { processors, disk, busy_percent: ticks.busy_since()? }))
    }

    /// Says how many of these slow requests lost at least half of their time beyond `usual` to a
    /// stall. Busy processors also delay the sync of the probe, so they take the blame first.
    pub(super) fn explain<'a>(
        &self,
        slow: impl Iterator<Item = &'a Span>,
        usual: Duration,
    ) -> String {
        let (mut processors, mut disk, mut neither) = (0, 0, 0);
        for request in slow {
            let half = length(request).saturating_sub(usual) / 2;
            if overlap(&self.processors, request) > half {
                processors += 1;
            } else if overlap(&self.disk, request) > half {
                disk += 1;
            } else {
                neither += 1;
            }
        }
        format!("{processors} in stalls of the processors, {disk} of the disk, {neither} in none")
    }
}

impl fmt::Display for Stalls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the machine was {:.0} % busy", self.busy_percent)?;
        for (what, stalls) in [("processors", &self.processors), ("disk", &self.disk)] {
            let longest = stalls.iter().map(length).max().unwrap_or_default().as_millis();
            let all = stalls.iter().map(length).sum::<Duration>().as_millis();
            write!(f, "; {what}: {} stalls, {all} ms in all, at most {longest} ms", stalls.len())?;
        }
        Ok(())
    }
}

/// How much of a request's time these stalls cover.
fn overlap(stalls: &[Span], request: &Span) -> Duration {
    let common = |stall: &Span| {
        stall.end.min(request.end).saturating_duration_since(stall.start.max(request.start))
    };
    stalls.iter().map(common).sum()
}

async fn probe_processors(stalls: &mut Vec<Span>) -> std::convert::Infallible {
    loop {
        let due = clock::now() + TIMER_PERIOD;
        clock::pass(TIMER_PERIOD).await;
        stalls.extend(Some(due..clock::now()).filter(|late| length(late) >= STALL_MIN));
    }
}

/// Appends and syncs, as a node does with its log. Ends only with an error.
async fn probe_disk(directory: &Path, stalls: &mut Vec<Span>) -> Result<()> {
    let mut file = fs_err::File::create(directory.join("disk-probe"))?;
    loop {
        let append = move || {
            let began = clock::now();
            file.write_all(b".").and_then(|()| file.sync_data())?;
            anyhow::Ok((file, began..clock::now()))
        };
        let sync;
        (file, sync) = tokio::task::spawn_blocking(append).await??;
        stalls.extend(Some(sync).filter(|sync| length(sync) >= STALL_MIN));
        clock::pass(SYNC_PAUSE).await;
    }
}

/// The ticks of all processors since the machine started.
pub(super) struct Ticks {
    idle: f64,
    all: f64,
}

impl Ticks {
    pub(super) fn now() -> Result<Self> {
        let text = fs_err::read_to_string("/proc/stat")?;
        let ticks = text.split_whitespace().skip(1).take(8).map(str::parse);
        let ticks: Vec<f64> = ticks.collect::<Result<_, _>>().context("cannot read /proc/stat")?;
        // The fourth and fifth numbers are `idle` and `iowait` of proc_stat(5).
        Ok(Self { idle: ticks.iter().skip(3).take(2).sum(), all: ticks.iter().sum() })
    }

    /// How busy the processors have been since these ticks, in percent.
    pub(super) fn busy_since(&self) -> Result<f64> {
        let now = Self::now()?;
        Ok(100.0 * (1.0 - (now.idle - self.idle) / (now.all - self.all)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_explains_a_request_only_if_it_covers_half_of_the_delay() {
        let (began, ms) = (clock::now(), Duration::from_millis);
        let span = |from, to| began + ms(from)..began + ms(to);
        let (processors, disk) = (vec![span(0, 30)], vec![span(0, 30), span(100, 200)]);
        let stalls = Stalls { processors, disk, busy_percent: 0.0 };
        let slow = [span(0, 80), span(90, 240), span(150, 250), span(190, 290)];
        assert_eq!(
            stalls.explain(slow.iter(), ms(40)),
            "1 in stalls of the processors, 2 of the disk, 1 in none"
        );
    }
}
