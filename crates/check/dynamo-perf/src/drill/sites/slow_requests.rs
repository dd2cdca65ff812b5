//! Tells the causes of slow requests apart: detours of the protocol, and stalls of the machine.
//!
//! A first attempt of a put crosses sites once for its copies, or never with a local quorum. A
//! coordinator in another site adds one trip. No path has more, so a longer put has waited.

use anyhow::Result;

use super::Layout;
use super::shoppers::Tally;
use crate::drill::machine::{Span, Stalls};
use crate::drill::timings::Request;
use crate::drill::{Drill, say};

/// The nodes' counters of everything that adds a step to a request.
const DETOURS: [&str; 7] = [
    "puts_forwarded",
    "gets_that_differed",
    "hedges_sent",
    "stand_ins_asked",
    "retries_recognised",
    "requests_stale",
    "peers_lost",
];

impl Layout<'_> {
    /// The sums of [`DETOURS`] over all members.
    pub(super) async fn detours(&self) -> Result<[f64; DETOURS.len()]> {
        let (Drill { cluster, http, .. }, mut sums) = (&self.drill, [0.0; DETOURS.len()]);
        for node in cluster.members() {
            let metrics = http.metrics(cluster.address(node)?).await?;
            for (sum, counter) in sums.iter_mut().zip(DETOURS) {
                *sum += metrics.total(&format!("dynamo_{counter}_total"))?;
            }
        }
        Ok(sums)
    }

    pub(super) async fn report_detours(&self, before: [f64; DETOURS.len()]) -> Result<()> {
        let counts = DETOURS.iter().zip(self.detours().await?).zip(before);
        let counts =
            counts.map(|((counter, after), before)| format!("{counter} {}", after - before));
        say!("  {}", counts.collect::<Vec<_>>().join(", "));
        Ok(())
    }
}

/// Prints what the requests of one kind that took at least `bound_ms` have in common.
pub(super) fn explain(tally: &Tally, kinds: &[Request], bound_ms: f64, stalls: &Stalls) {
    let Tally { timings, sent_far } = tally;
    let slow = timings.slow(kinds, bound_ms);
    if slow.is_empty() {
        return;
    }
    say!(
        "  {} of {} took {bound_ms:.0} ms or more, in {} bursts; {} had a coordinator in another \
         site; {}",
        slow.len(),
        timings.spans(kinds).len(),
        bursts(&slow),
        slow.iter().filter(|span| sent_far.borrow().contains(&span.start)).count(),
        stalls.explain(slow.iter(), timings.usual(kinds))
    );
}

/// Counts the groups of overlapping requests, which must be sorted by their start. A stall makes one
/// large group, and detours make many small ones.
fn bursts(requests: &[Span]) -> usize {
    let mut ended = None;
    let begins_burst = |request: &&Span| {
        let is_first = ended < Some(request.start);
        ended = ended.max(Some(request.end));
        is_first
    };
    requests.iter().filter(begins_burst).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_that_overlap_are_one_burst() {
        let (began, ms) = (dynamo_chaos::clock::now(), std::time::Duration::from_millis);
        let spans = [(0, 90), (10, 20), (80, 100), (200, 210)];
        let spans = spans.map(|(from, to)| began + ms(from)..began + ms(to));
        assert_eq!(bursts(&spans), 2);
    }
}
