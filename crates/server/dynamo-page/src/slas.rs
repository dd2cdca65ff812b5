//! The table of the buckets with an SLA.

use dynamo_overview::slas::{Attainment, SlaStatus, Verdict, figure};
use dynamo_overview::words::{count, number};

use crate::html::{Html, all, html};

/// More rows would push the nodes off the screen. The others are in a closed list.
const OPEN_ROWS_MAX: usize = 5;

/// The buckets that miss their SLA come first. The section is empty if no bucket has one.
pub(crate) fn section(slas: &[SlaStatus]) -> Html {
    let mut sorted: Vec<&SlaStatus> = slas.iter().collect();
    sorted.sort_by_key(|status| [status.minute, status.hour].map(|w| w.verdict != Verdict::Missed));
    let (first, others) = sorted.split_at(sorted.len().min(OPEN_ROWS_MAX));
    let others = (!others.is_empty()).then(|| {
        let summary = count(others.len() as u64, "more SLA");
        html!("<details><summary>{}</summary>{}</details>", summary, table(others))
    });
    let first = (!first.is_empty()).then(|| table(first));
    html!("<section class=slas>{}{}</section>", all(first), all(others))
}

fn table(slas: &[&SlaStatus]) -> Html {
    html!(
        "<table><thead><tr><th>Bucket and SLA<th>Last minute<th>Last hour\
         <th class='number trade'>Stale gets<th class='number trade'>Gets with<br>siblings\
         <th class='number trade'>A write reaches<br>all replicas in</thead><tbody>{}</table>",
        all(slas.iter().copied().map(row))
    )
}

fn row(status: &SlaStatus) -> Html {
    let trade_offs = &status.trade_offs;
    let tail = match (trade_offs.writes_incomplete, trade_offs.spread_p99_ms) {
        (0, None) => String::new(),
        (0, Some(ms)) => format!("99 % in {ms} ms"),
        (incomplete, _) => format!("{} missed a replica", count(incomplete, "write")),
    };
    html!(
        "<tr class='{}'><th scope=row>{}<small>{}</small>{}{}<td class='number trade'>{}\
         <td class='number trade'>{}<td class='number trade'>{}<small>{}</small></tr>",
        if status.minute.verdict == Verdict::Missed { "away" } else { "" },
        status.bucket,
        unbroken(&status.sla.0.to_string()),
        window(status, &status.minute),
        window(status, &status.hour),
        figure(trade_offs.stale_gets_percent, "%"),
        figure(trade_offs.gets_with_siblings_percent, "%"),
        figure(trade_offs.spread_p50_ms, "ms"),
        tail
    )
}

fn window(status: &SlaStatus, window: &Attainment) -> Html {
    let shape = match window.verdict {
        Verdict::Idle => return html!("<td>{}", window.in_words()),
        Verdict::Met => "up",
        Verdict::Undecided => "changing",
        Verdict::Missed => "down",
    };
    let mut parts = vec![count(window.requests, "request")];
    parts.extend((window.failed > 0).then(|| format!("{} failed", number(window.failed))));
    parts.extend(
        window.percentile_ms.map(|ms| format!("{} % in {ms} ms", status.sla.0.percentile())),
    );
    html!(
        "<td class='state {}'>{}<small>{}</small>",
        shape,
        unbroken(&window.in_words()),
        unbroken(&parts.join(", "))
    )
}

/// Keeps each unit on the line of its number.
fn unbroken(text: &str) -> String {
    text.replace(" %", "\u{a0}%").replace(" ms", "\u{a0}ms")
}

#[cfg(test)]
mod tests {
    use dynamo_overview::Overview;
    use dynamo_overview::testing::{cluster, measure};

    use super::*;

    #[test]
    fn a_missed_sla_comes_first_with_its_target_and_its_figures() {
        let mut facts = cluster(3, 8);
        for bucket in ["a", "b", "c", "d", "e", "f"] {
            measure(&mut facts, bucket, 1, [0, 0]);
        }
        let figures = measure(&mut facts, "z", 1, [11, 0]);
        (figures.gets_compared, figures.gets_stale) = (200, 3);
        let text = section(&Overview::of(facts).summary.slas).0.replace('\u{a0}', " ");
        let first = "<tbody><tr class='away'><th scope=row>z<small>99 % within 5 ms</small>\
                     <td class='state down'>missed: 98.9 %<small>1,000 requests, 99 % in 20 ms</small>\
                     <td class='state up'>met: 100 %";
        for expected in [first, ">1.5 %<", "<summary>2 more SLAs"] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        assert_eq!(section(&[]).0, "<section class=slas></section>");
    }
}
