//! Each rule, on made-up facts.

use dynamo_membership::MemberStatus;
use dynamo_messages::TransferView;
use dynamo_types::{NodeId, PartitionId};

use crate::Overview;
use crate::advice::Tools;
use crate::facts::Facts;
use crate::figures::{Backlog, Figures, Traffic};
use crate::findings::Level;
use crate::testing::{cluster, kill};

fn figures(facts: &mut Facts, number: usize) -> &mut Figures {
    facts.members[number - 1].figures.as_mut().unwrap()
}

fn six_nodes(change: impl FnOnce(&mut Facts)) -> Overview {
    let mut facts = cluster(6, 60);
    change(&mut facts);
    Overview::of(facts)
}

fn titles(overview: &Overview) -> Vec<&str> {
    overview.findings.iter().map(|finding| finding.title.as_str()).collect()
}

#[test]
fn in_a_healthy_cluster_any_node_may_stop() {
    let overview = six_nodes(|_| {});
    assert_eq!(overview.verdict.title, "All 6 nodes are up");
    assert!(overview.verdict.detail.contains("Any one node may stop"));
    assert!(overview.findings.is_empty() && overview.pending.is_empty());
}

#[test]
fn a_node_may_stop_exactly_if_no_key_becomes_unreadable() {
    let one_down = six_nodes(|facts| kill(facts, 2));
    assert_eq!((one_down.verdict.level, titles(&one_down)), (Level::Look, vec!["node-2 is down"]));
    assert!(one_down.verdict.detail.ends_with("Only node-5 may stop."));
    for second in 3..=6 {
        let two_down = six_nodes(|facts| [2, second].into_iter().for_each(|n| kill(facts, n)));
        let is_hurt = two_down.verdict.level == Level::Act;
        assert_eq!(one_down.summary.nodes[second - 1].may_stop, !is_hurt, "node-{second}");
    }
    let two_down = six_nodes(|facts| (2..=3).for_each(|number| kill(facts, number)));
    assert_eq!(
        titles(&two_down),
        ["33 % of all keys cannot be read", "node-2 and node-3 are down"]
    );
}

#[test]
fn each_rule_applies_from_its_threshold_on() {
    fn backlog(stalled_seconds: u64) -> Backlog {
        Backlog { count: 12, stalled_seconds }
    }
    let check = |title: &str, threshold: u64, set: fn(&mut Figures, u64)| {
        assert_eq!(titles(&six_nodes(|facts| set(figures(facts, 4), threshold - 1))), [""; 0]);
        assert_eq!(titles(&six_nodes(|facts| set(figures(facts, 4), threshold))), [title]);
    };
    check("7 of 100 requests fail: overloaded", 10, |f, seconds| {
        let problems = [("overloaded".into(), 10), ("storage full".into(), 4)].into();
        f.traffic = Traffic { latencies: [(500, 200)].into(), problems };
        f.failing_seconds = seconds;
    });
    check("node-4 takes no writes: its disk failed", 1, |f, n| f.storage_stopped = n == 1);
    check("node-4 stores no puts: its disk is full", 1, |f, n| f.disk_full = n == 1);
    check("node-4 refuses puts: disks are too slow", 1, |f, n| f.refuses_puts = n == 1);
    check("node-4 writes too slowly", 1, |f, n| f.disk_behind = n == 1);
    check("node-4 cannot reach node-5; others can", 10, |f, s| f.unlinked = [(5, s)].into());
    check("Room for kept writes is over half full on node-4", 51, |f, bytes| {
        (f.hint_bytes, f.hint_bytes_max) = (bytes, 100);
    });
    check("node-2 is up but does not take its 12 writes", 60, |f, seconds| {
        f.hints = [(2, backlog(seconds))].into();
    });
    check("Transfers stand still", 30, |f, s| f.unsettled_partitions = backlog(s));
    check("node-4 soon refuses writes: 0.5 GB left", 250_000_001, |f, min| {
        (f.free_bytes, f.free_bytes_min) = (Some(500_000_000), min);
    });
    check("node-4 still fills 12 partitions", 600, |f, s| f.incomplete_partitions = backlog(s));
}

#[test]
fn silence_is_a_finding_unless_the_release_cannot_answer() {
    let without_figures = |change: fn(&mut Facts)| {
        six_nodes(|facts| {
            facts.members[1].figures = None;
            change(facts);
        })
    };
    assert_eq!(titles(&without_figures(|_| {})), ["node-2 does not answer"]);
    assert_eq!(titles(&without_figures(|facts| facts.members[1].is_too_old = true)), [""; 0]);
    let cut = without_figures(|facts| figures(facts, 1).unlinked = [(2, 10)].into());
    assert_eq!(titles(&cut), ["node-1 cannot reach node-2; others can"]);
    let removed = without_figures(|facts| facts.members[1].status = MemberStatus::Removed);
    assert_eq!(removed.verdict.title, "All 5 nodes are up");
    assert!(removed.verdict.detail.starts_with("Some keys wait for a new copy"));
}

#[test]
fn work_in_progress_is_no_finding_but_holds_up_a_rolling_restart() {
    let overview = six_nodes(|facts| {
        figures(facts, 2).unlinked = [(6, 1)].into();
        figures(facts, 3).hints = [(6, Backlog { count: 4, stalled_seconds: 1 })].into();
        figures(facts, 6).incomplete_partitions.count = 9;
        facts.transfers.push(TransferView {
            partition: PartitionId(0),
            stage: "fenced".into(),
            current: [1, 2, 3].map(NodeId).into(),
            next: [1, 2, 4].map(NodeId).into(),
            waiting: Vec::new(),
            records: None,
        });
    });
    assert_eq!(overview.verdict.level, Level::Ok);
    assert_eq!(overview.summary.names(|node| node.may_stop), ["node-3", "node-6"]);
    assert_eq!(
        overview.pending.join("; "),
        "node-6 lacks a link; node-3 keeps writes for others; node-6 still fills partitions; \
         1 partition in transfer"
    );
    let transfer = &overview.summary.transfers[0];
    assert_eq!((&*transfer.from.concat(), &*transfer.to), ("node-3", "node-4"));
}

#[test]
fn the_percentile_is_that_of_all_requests_and_not_of_the_slowest_node() {
    for (slow, expected) in [(10, 0.5), (11, 50.0)] {
        let overview = six_nodes(|facts| {
            figures(facts, 1).traffic.latencies = [(500, 990)].into();
            figures(facts, 2).traffic.latencies = [(50_000, slow), (100_000, 0)].into();
        });
        assert_eq!(overview.summary.totals.p99_ms, Some(expected));
    }
}

#[test]
fn figures_of_another_release_are_read_as_far_as_they_are_known() {
    let figures: Figures = serde_json::from_str(r#"{"unlinked":{"5":12},"later":[1]}"#).unwrap();
    assert_eq!(figures, Figures { unlinked: [(5, 12)].into(), ..Figures::default() });
}

#[test]
fn a_name_stays_one_word_in_a_command() {
    let command = Tools::Installed.dynamo("", &["get", "a'; echo $b\n"]).command;
    assert_eq!(command, r"dynamo get 'a'\''; echo $b?'");
}
