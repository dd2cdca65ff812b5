//! The buckets with an SLA: the members' counts added up, and the findings about misses.

use dynamo_json::SlaBody;
use dynamo_json::latencies::Latencies;
use dynamo_json::measurements::{Tally, Window, Windows};
use dynamo_json::sla_status::milliseconds;
pub use dynamo_json::sla_status::{Attainment, SlaStatus, TradeOffs, Verdict, figure};
use dynamo_types::Sla;

use crate::facts::{Facts, is_linearizable};
use crate::figures::BucketFigures;
use crate::findings::{Finding, Judge, Level};
use crate::words::{count, list, number};

/// The kind of the finding about the last minute.
pub(crate) const MISSED: &str = "sla_missed";
/// A finding has a command for as many buckets as its title names.
const COMMANDS_MAX: usize = 3;

pub(crate) fn of(facts: &Facts) -> Vec<SlaStatus> {
    let status = |(bucket, sla): (&String, &Sla)| {
        let reports = facts.reports().filter_map(|(_, figures)| figures.buckets.get(bucket));
        let reports: Vec<&BucketFigures> = reports.collect();
        SlaStatus {
            bucket: bucket.clone(),
            sla: SlaBody(*sla),
            minute: attainment(*sla, &reports, |windows| &windows.minute),
            hour: attainment(*sla, &reports, |windows| &windows.hour),
            trade_offs: trade_offs(&reports),
        }
    };
    facts.slas.iter().map(status).collect()
}

fn attainment(sla: Sla, reports: &[&BucketFigures], window: fn(&Windows) -> &Window) -> Attainment {
    let mut total = Tally::default();
    // A member that has not heard of a change of the SLA counts against another time.
    for report in reports.iter().filter(|report| report.requests.within_us == sla.microseconds()) {
        total.add(&window(&report.requests).total());
    }
    Attainment::of(sla, &total)
}

fn trade_offs(reports: &[&BucketFigures]) -> TradeOffs {
    let sum = |count: fn(&BucketFigures) -> u64| {
        reports.iter().map(|report| count(report)).fold(0, u64::saturating_add)
    };
    // Rounding up keeps a rare event from showing as none.
    let percent = |part: u64, all: u64| {
        (all > 0).then(|| (u128::from(part) * 10_000).div_ceil(all.into()) as f64 / 100.0)
    };
    let mut spread = Latencies::default();
    reports.iter().for_each(|report| spread.add(&report.spread));
    TradeOffs {
        stale_gets_percent: percent(sum(|r| r.gets_stale), sum(|r| r.gets_compared)),
        gets_with_siblings_percent: percent(sum(|r| r.gets_with_siblings), sum(|r| r.gets)),
        spread_p50_ms: spread.bound_without(spread.count() / 2).map(milliseconds),
        spread_p99_ms: spread.bound_without(spread.count() / 100).map(milliseconds),
        writes_incomplete: sum(|r| r.writes_incomplete),
    }
}

impl Judge<'_> {
    pub(crate) fn sla_missed(&self) -> Option<Finding> {
        let verbs = ["misses its SLA", "miss their SLAs"];
        self.misses(Level::Act, MISSED, verbs, "minute", |status| Some(status.minute))
    }

    /// The trouble is over, or the bucket has too few requests to show it within a minute.
    pub(crate) fn sla_missed_in_hour(&self) -> Option<Finding> {
        let verbs = ["missed its SLA in the last hour", "missed their SLAs in the last hour"];
        self.misses(Level::Look, "sla_missed_in_hour", verbs, "hour", |status| {
            (status.minute.verdict != Verdict::Missed).then_some(status.hour)
        })
    }

    /// The finding about the buckets that miss their SLA in a window. It has the figures of the first.
    fn misses(
        &self,
        level: Level,
        kind: &'static str,
        [singular, plural]: [&str; 2],
        span: &str,
        window: fn(&SlaStatus) -> Option<Attainment>,
    ) -> Option<Finding> {
        let missed = |status: &SlaStatus| window(status).filter(|w| w.verdict == Verdict::Missed);
        let named = self.summary.slas.iter().filter_map(|status| Some((status, missed(status)?)));
        let named: Vec<(&SlaStatus, Attainment)> = named.collect();
        let hidden = self.summary.hidden_slas.iter().filter_map(missed).count();
        let names: Vec<&str> = named.iter().map(|(status, _)| status.bucket.as_str()).collect();
        let others = count(hidden as u64, "other bucket");
        let subject = match (names.len(), hidden) {
            (0, 0) => return None,
            (0, _) => others,
            (1, 0) => format!("Bucket {}", list(&names)),
            (_, 0) => format!("Buckets {}", list(&names)),
            (_, _) => format!("{}, and {others},", list(&names)),
        };
        let detail = match named.first() {
            None => "A token for all buckets shows the details.".to_owned(),
            Some((SlaStatus { bucket, sla, .. }, window)) => format!(
                "The target of {bucket} is {}. In the last {span} it reached {}: of {}, {} took \
                 longer and {} failed.",
                sla.0,
                figure(window.in_time_percent, "%"),
                count(window.requests, "request"),
                number(window.slow),
                number(window.failed)
            ),
        };
        // A linearizable bucket has no settings that could make it faster.
        let tunable = names.iter().filter(|name| !is_linearizable(name));
        let commands = tunable.take(COMMANDS_MAX).map(|name| self.facts.tools.tune(name));
        Some(Finding {
            level,
            kind,
            title: format!(
                "{subject} {}",
                if names.len() + hidden == 1 { singular } else { plural }
            ),
            detail,
            since: None,
            commands: commands.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Overview;
    use crate::testing::{cluster, measure};

    fn titles(overview: &Overview) -> Vec<&str> {
        overview.findings.iter().map(|finding| finding.title.as_str()).collect()
    }

    #[test]
    fn the_verdict_is_that_of_all_nodes_that_count_against_the_same_time() {
        let mut facts = cluster(3, 8);
        measure(&mut facts, "carts", 1, [20, 20]);
        measure(&mut facts, "carts", 2, [0, 0]);
        measure(&mut facts, "carts", 3, [900, 900]).requests.within_us = 1;
        let overview = Overview::of(facts);
        let minute = overview.summary.slas[0].minute;
        assert_eq!((minute.requests, minute.in_words().as_str()), (2_000, "met: 99 %"));
        assert!(overview.findings.is_empty());
    }

    #[test]
    fn a_miss_names_its_bucket_and_the_command_but_holds_no_restart_up() {
        let mut facts = cluster(3, 8);
        measure(&mut facts, "carts", 1, [11, 11]);
        measure(&mut facts, "sessions", 2, [0, 11]);
        let overview = Overview::of(facts);
        assert_eq!(
            titles(&overview),
            ["Bucket carts misses its SLA", "Bucket sessions missed its SLA in the last hour"]
        );
        assert_eq!(
            overview.verdict.detail,
            "The target of carts is 99 % within 5 ms. In the last minute it reached 98.9 %: of \
             1,000 requests, 11 took longer and 0 failed."
        );
        assert_eq!(overview.verdict.commands[0].command, "dynamo bucket advise carts");
        assert_eq!((overview.verdict.level, overview.pending.len()), (Level::Act, 0));
    }

    #[test]
    fn a_limited_reader_learns_of_other_misses_but_not_of_their_buckets() {
        let mut facts = cluster(3, 8);
        measure(&mut facts, "carts", 1, [11, 11]);
        measure(&mut facts, "wages", 1, [11, 11]);
        let overview = Overview::of(facts);
        for (known, title) in [
            ("carts", "carts, and 1 other bucket, miss their SLAs"),
            ("none", "2 other buckets miss their SLAs"),
        ] {
            let limited = overview.naming_only(|bucket| bucket == known);
            assert_eq!(titles(&limited), [title]);
            assert!(!serde_json::to_string(&limited).unwrap().contains("wages"));
        }
    }

    #[test]
    fn trade_offs_weigh_each_node_by_its_requests() {
        let mut facts = cluster(3, 8);
        for (number, gets, stale, milliseconds) in [(1, 900, 0, 2), (2, 100, 25, 40)] {
            let figures = measure(&mut facts, "carts", number, [0, 0]);
            (figures.gets, figures.gets_compared, figures.gets_stale) = (gets, gets, stale);
            figures.spread = (0..gets).map(|_| Duration::from_millis(milliseconds)).collect();
        }
        let expected = TradeOffs {
            stale_gets_percent: Some(2.5),
            gets_with_siblings_percent: Some(0.0),
            spread_p50_ms: Some(2.0),
            spread_p99_ms: Some(40.0),
            writes_incomplete: 0,
        };
        assert_eq!(of(&facts)[0].trade_offs, expected);
    }
}
