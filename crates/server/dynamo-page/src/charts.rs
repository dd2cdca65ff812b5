//! Charts of the cluster's throughput, failures and latency, as inline SVG.

use std::time::Duration;

use dynamo_overview::timeline::{Point, Timeline};
use dynamo_overview::words::{decimal, duration};

use crate::html::{Html, all, html};

/// The time axis grows from this length to an hour, so that a new node's first points are visible.
const SPAN_MIN: Duration = Duration::from_mins(2);
/// The last bound of the latency histograms. Slower requests are drawn at this height.
const LATENCY_MS_MAX: f64 = 2_500.0;

/// The CSS class of a line, and its value at a point.
type Line = (&'static str, fn(&Point) -> Option<f64>);

pub(crate) fn section(timeline: &Timeline) -> Html {
    let latency =
        html!("Latency in ms: <span class=main>p99</span> and <span class=tail>p99.9</span>");
    let charts = [
        chart(
            timeline,
            &html!("Requests per second"),
            &[("main", |it| Some(it.requests_per_second))],
        ),
        chart(
            timeline,
            &html!("Failures per second"),
            &[("tail", |it| Some(it.failed_per_second))],
        ),
        chart(timeline, &latency, &[("tail", |it| it.p999_ms), ("main", |it| it.p99_ms)]),
    ];
    html!("<section class=charts>{}</section>", all(charts.into_iter().flatten()))
}

/// `None` before the first point. The vertical axis runs from 0 to the peak.
fn chart(timeline: &Timeline, title: &Html, lines: &[Line]) -> Option<Html> {
    let (start, end) = (timeline.points().next()?.at, timeline.points().next_back()?.at);
    let span = end.saturating_since(start).max(SPAN_MIN);
    let peak =
        lines.iter().flat_map(|(_, value)| timeline.points().filter_map(value)).fold(0.0, f64::max);
    let (over, top) = if peak.is_finite() { ("", peak) } else { ("over ", LATENCY_MS_MAX) };
    let paths = lines.iter().map(|(class, value)| {
        // A point without a value interrupts the line. `h0` makes an isolated point a visible dot.
        let mut is_drawing = false;
        let steps = timeline.points().filter_map(|point| {
            let continues = std::mem::replace(&mut is_drawing, value(point).is_some());
            let x = 720.0 * (1.0 - end.saturating_since(point.at).div_duration_f64(span));
            let y = 100.0 * (1.0 - value(point)?.min(top) / top.max(f64::MIN_POSITIVE));
            Some(if continues { format!("L{x:.0} {y:.0}") } else { format!("M{x:.0} {y:.0}h0") })
        });
        html!("<path class={} d='{}'/>", class, steps.collect::<String>())
    });
    Some(html!(
        "<div><p><span>{}</span><small>peak {}{}</small></p>\
         <svg viewBox='0 0 720 100' preserveAspectRatio=none aria-hidden=true>{}</svg>\
         <p><small>{} ago</small><small>now</small></p></div>",
        *title,
        over,
        decimal(top),
        all(paths),
        duration(span.as_secs())
    ))
}

#[cfg(test)]
mod tests {
    use dynamo_overview::figures::UNBOUNDED;
    use dynamo_overview::testing::cluster;
    use dynamo_types::Instant;

    use super::*;

    #[test]
    fn latency_has_a_gap_without_requests_and_stays_within_the_chart() {
        let (mut facts, mut timeline) = (cluster(3, 8), Timeline::default());
        assert!(!section(&timeline).0.contains("<svg"));
        for (minute, latency) in (0..).zip([(250_000, 1), (500, 0), (500_000, 1), (UNBOUNDED, 1)]) {
            facts.members[0].figures.as_mut().unwrap().traffic.latencies = [latency].into();
            facts.asked_at = Instant::ZERO + Duration::from_mins(minute);
            timeline.add(&facts);
        }
        let page = section(&timeline).0;
        assert!(
            page.contains("d='M0 90h0M480 80h0L720 0'") && page.contains("peak over"),
            "{page}"
        );
        assert!(page.contains("d='M0 100h0L240 100L480 100L720 100'"), "no failures: {page}");
    }
}
