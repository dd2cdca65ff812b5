//! Each rule, on made-up facts.

use dynamo_membership::MemberStatus;
use dynamo_messages::TransferView;
use dynamo_types::{NodeId, PartitionId, Replication};

use crate::Overview;
use crate::advice::{Remedy, Tools};
use crate::facts::{Facts, Needs, Resizing};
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
fn sets_of_several_sizes_are_a_finding_unless_a_plan_changes_n() {
    let resizing = |planned| {
        six_nodes(|facts| {
            let mut sets: Vec<_> = facts.replica_sets().map(<[NodeId]>::to_vec).collect();
            sets[0].extend([NodeId(4), NodeId(5)]);
            facts.resizing = Some(Resizing { sets, planned });
        })
    };
    assert_eq!(titles(&resizing(None)), ["Keys have from 3 to 5 copies"]);
    let changing = resizing(Replication::new(5).ok());
    assert!(changing.findings.is_empty());
    assert!(changing.verdict.detail.contains("N is changing to 5: 1 of 60 partitions have it."));
}

#[test]
fn a_plan_that_only_another_member_knows_holds_up_a_wait() {
    let overview = six_nodes(|facts| figures(facts, 2).unsettled_partitions.count = 60);
    assert_eq!(overview.pending, ["transfers have yet to begin or end"]);
}

#[test]
fn several_nodes_with_one_copy_are_a_finding() {
    let with_one_copy = |nodes| {
        let mut facts = cluster(nodes, 60);
        facts.ring.replication = Replication::new(1).unwrap();
        facts.ring.replicas.truncate(60);
        Overview::of(facts).findings.iter().any(|finding| finding.kind == "one_copy")
    };
    assert_eq!([1, 2, 3].map(with_one_copy), [false, true, true]);
}

#[test]
fn a_single_copy_is_a_finding_while_running_nodes_wait_to_join() {
    let advice = |nodes, change: fn(&mut Facts)| {
        let mut facts = cluster(nodes, 60);
        facts.ring.replication = Replication::new(1).unwrap();
        facts.ring.replicas = vec![NodeId(1); 60];
        facts.members[1..].iter_mut().for_each(|member| member.status = MemberStatus::Joining);
        change(&mut facts);
        let finding = Overview::of(facts).findings.into_iter().find(|it| it.kind == "one_copy");
        finding.map(|finding| finding.commands[0].command.clone())
    };
    assert_eq!(
        advice(3, |_| {}).unwrap(),
        "dynamo cluster commit --join node-2 --join node-3 --replication 3"
    );
    assert_eq!(
        advice(3, |facts| kill(facts, 2)).unwrap(),
        "dynamo cluster commit --join node-3 --replication 2"
    );
    assert_eq!(advice(1, |_| {}), None);
    assert_eq!(advice(2, |facts| facts.members[1].status = MemberStatus::Removed), None);
    let growing = |facts: &mut Facts| {
        let (sets, planned) = (vec![vec![NodeId(1)]; 60], Replication::new(3).ok());
        facts.resizing = Some(Resizing { sets, planned });
    };
    assert_eq!(advice(3, growing), None);
}

#[test]
fn divergent_keys_are_named_once_and_only_the_first_ten() {
    let verdict = |keys: usize| {
        let keys: Vec<String> = (0..keys).map(|number| format!("carts/{number:02}")).collect();
        six_nodes(|facts| {
            (1..=2).for_each(|at| figures(facts, at).divergent_keys.clone_from(&keys))
        })
        .verdict
    };
    assert_eq!((verdict(2).level, verdict(2).kind), (Level::Act, "values_diverge"));
    assert!(verdict(2).detail.ends_with("delete the key: carts/00, carts/01."));
    assert!(verdict(11).detail.ends_with("carts/09. Then look for further keys."));
}

#[test]
fn failing_requests_name_the_busiest_client_only_to_readers_of_all_buckets() {
    let overview = six_nodes(|facts| {
        for (number, other) in [(1, "shop"), (2, "mail")] {
            let figures = figures(facts, number);
            figures.traffic.problems = [("overloaded".into(), 9)].into();
            figures.failing_seconds = 10;
            figures.busiest_clients = [("crawler".into(), 600.0), (other.into(), 700.0)].into();
        }
    });
    assert!(overview.verdict.detail.contains("was crawler, with 1,200 requests a second"));
    let limited = overview.naming_only(|bucket| bucket == "carts");
    assert_eq!(limited.verdict.detail, "They fail on node-1 and node-2.");
}

#[test]
fn divergent_keys_are_shown_only_to_readers_of_their_bucket() {
    let keys = ["carts/alice", "wages/bob"];
    let overview =
        six_nodes(|facts| figures(facts, 1).divergent_keys = keys.map(String::from).into());
    for shows_keys in [true, false] {
        let verdict = overview.restricted(|bucket| bucket == "carts", shows_keys, false).verdict;
        assert_eq!(verdict.kind, "values_diverge");
        assert_eq!(keys.map(|key| verdict.detail.contains(key)), [shows_keys, false]);
    }
}

#[test]
fn health_names_the_bucket_whose_writes_need_every_node() {
    let detail = |nodes| {
        let mut facts = cluster(nodes, 8);
        facts.buckets.insert(Needs { r: 1, w: 3, is_local: false }, vec!["catalogue".into()]);
        Overview::of(facts).verdict.detail
    };
    assert!(detail(3).ends_with("fail. A write in bucket catalogue needs all 3 copies."));
    assert!(detail(4).ends_with("reads and writes go on."));
}

#[test]
fn silent_members_make_keys_unreadable_only_once_their_links_are_gone() {
    for (unlinked, is_readable) in [(vec![], true), (vec![(2, 0), (3, 0)], false)] {
        let overview = six_nodes(|facts| {
            facts.members[1..3].iter_mut().for_each(|member| member.figures = None);
            figures(facts, 1).unlinked = unlinked.into_iter().collect();
        });
        assert_eq!(overview.summary.quorums[0].unreadable_partitions == 0, is_readable);
        assert_eq!(overview.verdict.level, if is_readable { Level::Look } else { Level::Act });
    }
}

#[test]
fn linked_members_that_answer_no_request_make_keys_unreadable() {
    let unreadable = |is_silent: bool| {
        let overview = six_nodes(|facts| {
            let silent = facts.members[1..3].iter_mut().filter(|_| is_silent);
            silent.for_each(|member| member.figures = None);
            figures(facts, 1).unanswering = [2, 3].into();
        });
        overview.summary.quorums[0].unreadable_partitions
    };
    assert!(unreadable(true) > 0);
    assert_eq!(unreadable(false), 0, "their figures show that they answer again");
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
fn linearizable_buckets_in_use_need_a_majority_where_fallbacks_serve_the_others() {
    let with_full_disk = |requests, dead: &[usize]| {
        six_nodes(|facts| {
            figures(facts, 1).linearizable_requests = requests;
            figures(facts, 2).disk_full = true;
            dead.iter().for_each(|number| kill(facts, *number));
        })
    };
    assert!(with_full_disk(0, &[]).summary.nodes[2].may_stop);
    assert!(!with_full_disk(1, &[]).summary.nodes[2].may_stop);
    assert_eq!(with_full_disk(0, &[3]).verdict.kind, "disk_full");
    let verdict = with_full_disk(1, &[3]).verdict;
    assert_eq!(verdict.title, "33 % of the keys in linearizable buckets lack a majority");
    assert!(verdict.detail.ends_with("node-3 is out of reach. node-2 stores no puts."));
}

fn commands(overview: &Overview) -> Vec<&str> {
    overview.verdict.commands.iter().map(|command| command.command.as_str()).collect()
}

fn of_nodes(nodes: u64, change: impl FnOnce(&mut Facts)) -> Overview {
    let mut facts = cluster(nodes, 60);
    change(&mut facts);
    Overview::of(facts)
}

#[test]
fn nodes_that_vanish_together_are_a_cut_and_none_is_to_be_removed() {
    let zone = six_nodes(|facts| [2, 5].into_iter().for_each(|n| kill(facts, n)));
    assert_eq!(
        titles(&zone),
        ["The network may be cut: no answer from zone zone-2 (node-2 and node-5)"]
    );
    assert!(zone.verdict.detail.contains("4 of 6 members, which is a majority"));
    let half = of_nodes(4, |facts| (3..=4).for_each(|n| kill(facts, n)));
    assert!(half.findings[1].detail.contains("side is node-1 and node-2: 2 of 4 members"));
    for finding in zone.findings.iter().chain(&half.findings) {
        let remedies: Vec<_> = finding.commands.iter().filter_map(|c| c.remedy).collect();
        assert_eq!(remedies, [Remedy::Wait, Remedy::Start]);
    }
}

#[test]
fn the_advice_for_dead_nodes_is_what_the_cluster_accepts() {
    let advice = |nodes, dead: &[usize]| {
        let overview = of_nodes(nodes, |facts| {
            facts.tools = Tools::Package;
            dead.iter().for_each(|number| kill(facts, *number));
            facts.members[1].since = facts.time.before(600);
        });
        assert_eq!(commands(&overview)[0], "systemctl restart dynamo");
        commands(&overview)[1].replace('\'', "")
    };
    assert_eq!(advice(3, &[2]), "dynamo cluster commit --replace node-2=NEW");
    assert_eq!(advice(5, &[2, 3]), "dynamo cluster force --given-up node-2 node-3");
    assert_eq!(advice(3, &[2, 3]), "dynamo cluster commit --join NEW1 --join NEW2");
}

#[test]
fn only_complete_copies_that_remember_their_votes_count() {
    let first = |partitions| (0..partitions).map(PartitionId).collect();
    let filling = of_nodes(3, |facts| {
        figures(facts, 2).incomplete_copies = Some(first(45));
        figures(facts, 3).incomplete_copies = Some(first(30));
    });
    assert_eq!(titles(&filling), ["50 % of all keys cannot be read"]);
    assert!(commands(&filling).is_empty(), "the refill needs no operator");
    let of_old_release = of_nodes(3, |facts| {
        (2..=3).for_each(|n| figures(facts, n).incomplete_partitions.count = 60);
    });
    assert_eq!(titles(&of_old_release), ["100 % of all keys cannot be read"]);
    let forgot = of_nodes(3, |facts| {
        for number in 2..=3 {
            let lost = figures(facts, number);
            (lost.forgotten_promises, lost.incomplete_copies) = (first(6), Some(first(6)));
            (lost.incomplete_partitions.count, lost.incomplete_partitions.stalled_seconds) =
                (6, 900);
        }
    });
    assert_eq!(
        titles(&forgot),
        [
            "10 % of all keys cannot be read",
            "10 % of all keys cannot be written",
            "6 partitions cannot recover without force"
        ]
    );
    assert_eq!(commands(&forgot), ["dynamo cluster force"]);
}

#[test]
fn each_bucket_is_judged_by_its_own_quorum() {
    let verdict = |nodes, (r, w), dead: &[usize]| {
        let overview = of_nodes(nodes, |facts| {
            facts.buckets.insert(Needs { r, w, is_local: false }, vec!["carts".into()]);
            dead.iter().for_each(|number| kill(facts, *number));
        });
        let last = overview.findings.iter().rfind(|finding| finding.title.contains("keys"));
        (overview.verdict.level, last.map(|finding| finding.title.clone()).unwrap_or_default())
    };
    let act = |title: &str| (Level::Act, title.to_owned());
    assert_eq!(verdict(3, (3, 1), &[2]), act("100 % of the keys in bucket carts cannot be read"));
    assert_eq!(
        verdict(3, (1, 3), &[2]),
        act("100 % of the keys in bucket carts cannot be written")
    );
    assert_eq!(verdict(4, (1, 3), &[2]), (Level::Look, String::new()), "a fallback stands in");
    let defaults = "100 % of the keys in buckets without settings cannot be read";
    assert_eq!(verdict(3, (1, 1), &[2, 3]), (Level::Look, defaults.to_owned()));

    let all_needed = of_nodes(3, |facts| {
        drop(facts.buckets.insert(Needs { r: 1, w: 3, is_local: false }, vec!["b".into()]))
    });
    assert!(all_needed.summary.names(|node| node.may_stop).is_empty());
}

#[test]
fn a_reader_of_some_buckets_gets_the_same_verdict_without_the_names_of_the_others() {
    let overview = of_nodes(3, |facts| {
        let needs = |r| Needs { r, w: 1, is_local: false };
        facts.buckets.insert(needs(1), vec!["carts".into(), "bonuses".into()]);
        facts.buckets.insert(needs(3), vec!["wages".into()]);
        kill(facts, 2);
    });
    let limited = overview.naming_only(|bucket| bucket == "carts");
    assert_eq!(limited.verdict.title, "100 % of the keys in 1 bucket cannot be read");
    let json = serde_json::to_string(&limited).unwrap();
    assert!(!json.contains("wages") && !json.contains("bonuses"), "{json}");
    let quorums = limited.summary.quorums.iter().map(|q| (q.bucket_count, q.buckets.join(" ")));
    assert_eq!(quorums.collect::<Vec<_>>(), [(0, String::new()), (1, "carts".to_owned())]);
}

#[test]
fn a_bucket_with_a_local_quorum_is_served_by_one_zone() {
    let overview = of_nodes(3, |facts| {
        facts.buckets.insert(Needs { r: 2, w: 2, is_local: true }, vec!["carts".into()]);
        (2..=3).for_each(|number| kill(facts, number));
    });
    let met: Vec<bool> = overview.summary.quorums.iter().map(|quorum| quorum.is_met()).collect();
    assert_eq!(met, [false, true]);
}

#[test]
fn no_local_quorum_counts_during_a_transfer_or_where_copies_count_by_zone() {
    let unserved = |stage: &str, counts_copies_by_zone| {
        let overview = of_nodes(3, |facts| {
            facts.buckets.insert(Needs { r: 2, w: 2, is_local: true }, vec!["carts".into()]);
            (2..=3).for_each(|number| kill(facts, number));
            facts.counts_copies_by_zone = counts_copies_by_zone;
            facts.transfers.push(TransferView {
                partition: PartitionId(7),
                stage: stage.into(),
                current: [1, 2, 3].map(NodeId).into(),
                next: [1, 2, 4].map(NodeId).into(),
                waiting: Vec::new(),
                records: None,
            });
        });
        let local = &overview.summary.quorums[1];
        (local.unreadable_partitions, local.unwritable_partitions)
    };
    assert_eq!(unserved("planned", false), (0, 0));
    assert_eq!(unserved("fenced", false), (1, 1));
    assert_eq!(unserved("planned", true), (60, 60));
}

#[test]
fn where_copies_count_by_zone_one_zone_takes_no_writes() {
    let overview = six_nodes(|facts| {
        facts.counts_copies_by_zone = true;
        [2, 3, 5, 6].into_iter().for_each(|number| kill(facts, number));
    });
    assert_eq!(overview.summary.quorums[0].unwritable_partitions, 60);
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
        f.traffic = Traffic { latencies: [(500, 150)].into(), problems, others: 50 };
        f.failing_seconds = seconds;
    });
    check("node-4 takes no writes: its disk failed", 1, |f, n| f.storage_stopped = n == 1);
    check("node-4 stores no puts: its disk is full", 1, |f, n| f.disk_full = n == 1);
    check("node-4 refuses puts: disks are too slow", 1, |f, n| f.refuses_puts = n == 1);
    check("node-4 has a corrupt database file", 1, |f, n| f.has_damaged_files = n == 1);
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
fn restarting_transfers_are_a_finding_whose_remedy_depends_on_the_cause() {
    let remedy = |cause: fn(&mut Facts)| {
        let overview = six_nodes(|facts| {
            figures(facts, 2).restarting_transfers = 32;
            cause(facts);
        });
        let finding = overview.findings.iter().find(|it| it.kind == "transfer_restarts").unwrap();
        assert_eq!(finding.title, "node-2 keeps restarting the transfer of 32 partitions");
        finding.commands[0].remedy
    };
    assert_eq!(remedy(|_| {}), Some(Remedy::Wait));
    assert_eq!(remedy(|facts| kill(facts, 5)), Some(Remedy::Start));
    let refill = |facts: &mut Facts| figures(facts, 2).incomplete_partitions.count = 32;
    assert_eq!(remedy(refill), Some(Remedy::Replace));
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
        figures(facts, 4).has_unverified_feeds = true;
        figures(facts, 5).uncompared_partitions = 1;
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
         node-4 and node-5 still compare their copies; 1 partition in transfer"
    );
    let transfer = &overview.summary.transfers[0];
    assert_eq!((&*transfer.from.concat(), &*transfer.to), ("node-3", "node-4"));
}

#[test]
fn a_wait_lasts_until_a_member_sees_the_leaving_node_removed() {
    let pending = |number: usize, status| {
        let mut facts = cluster(5, 2);
        facts.ring.replicas = [2, 3, 4, 2, 3, 4].map(NodeId).into();
        facts.members[number - 1].status = status;
        Overview::of(facts).pending
    };
    assert_eq!(pending(5, MemberStatus::Leaving), ["node-5 is still leaving"]);
    assert_eq!(pending(5, MemberStatus::Removed), [""; 0]);
    assert_eq!(pending(1, MemberStatus::Removed), ["node-1 was removed, so a member must answer"]);
}

#[test]
fn a_settled_point_that_is_an_hour_late_is_a_finding() {
    let late = |seconds| six_nodes(|facts| figures(facts, 2).settling_overdue_seconds = seconds);
    assert_eq!(titles(&late(3599)), [""; 0]);
    assert_eq!(titles(&late(3600)), ["Expired data stays on node-2"]);
}

#[test]
fn a_rolling_restart_waits_while_clients_are_hurt() {
    let overview = six_nodes(|facts| figures(facts, 2).refuses_puts = true);
    assert_eq!(overview.pending, ["node-2 refuses puts: disks are too slow"]);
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

#[test]
fn a_full_disk_is_said_to_take_deletes_only_if_it_does() {
    for (refuses_deletes, start) in
        [(false, "Gets and deletes still work."), (true, "node-4 refuses deletes too.")]
    {
        let overview = six_nodes(|facts| {
            let figures = figures(facts, 4);
            (figures.disk_full, figures.refuses_deletes) = (true, refuses_deletes);
        });
        assert!(overview.findings[0].detail.starts_with(start), "{:?}", overview.findings);
    }
}

#[test]
fn a_cluster_warns_before_it_takes_no_more_nodes() {
    let titles = |ever: u64| -> Vec<String> {
        let mut facts = cluster(3, 8);
        let mut removed = cluster(ever, 8).members.split_off(3);
        for member in &mut removed {
            (member.status, member.figures) = (MemberStatus::Removed, None);
        }
        facts.members.extend(removed);
        Overview::of(facts).findings.into_iter().map(|finding| finding.title).collect()
    };
    assert!(titles(3499).is_empty());
    assert_eq!(titles(3500), ["Only 500 further nodes can join"]);
    assert_eq!(titles(4096), ["No further node can join"]);
}
