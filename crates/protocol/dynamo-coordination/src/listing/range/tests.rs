//! Compares range reads with a sorted list, while replicas are stale, slow or refuse.

use alloc::{format, vec};

use dynamo_messages::OperationId;

use super::*;
use crate::listing::tests::{DEADLINE, key, plan, position};

fn name(number: usize) -> Key {
    Key::new(format!("k{number:04}")).unwrap()
}

/// Groups the plan's partitions by their replicas, and asks two of each.
fn start(mut plan: ListPlan, range: KeyRange) -> RangeList {
    let groups = PartitionGroups::new(plan.partitions.clone());
    let replicas = |id: PartitionId| plan.partitions[usize::from(id.0)].clone();
    plan.partitions = groups.representatives().map(replicas).collect();
    RangeList::of_groups(plan, Arc::new(groups), range, |_| 2)
}

fn ascending(limit: u32) -> RangeList {
    start(plan(8, limit), KeyRange::new(Order::Ascending))
}

fn reply(keys: Vec<ScannedKey>, stopped_at: Option<Key>) -> RangeScanReply {
    RangeScanReply::new(OperationId(0), keys, stopped_at)
}

fn question(list: &mut RangeList) -> Question {
    match list.poll_effect() {
        Some(ListEffect::Ask(question)) => question,
        other => panic!("{other:?}"),
    }
}

/// A repeatable choice among `count` alternatives.
fn roll(state: &mut u64, count: usize) -> usize {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
    usize::try_from(*state >> 33).unwrap() % count
}

const KEYS: usize = 60;

/// Every third key is deleted. Of five nodes, one has missed each key's last write.
fn held(node: NodeId, number: usize) -> Option<ScannedKey> {
    match (number.is_multiple_of(3), node.0 == number as u64 % 5) {
        (false, true) => None,
        (true, false) => Some(key(&name(number), 2, true)),
        (false, false) | (true, true) => Some(key(&name(number), 1, false)),
    }
}

fn replicas(id: PartitionId) -> Vec<NodeId> {
    (0..3).map(|i| NodeId((u64::from(id.0) + i) % 5)).collect()
}

fn random_page(dice: &mut u64, range: &KeyRange) -> (Vec<ScannedKey>, Option<Key>) {
    let mut plan = plan(8, [1, 7, 1000][roll(dice, 3)]);
    let count = plan.count;
    plan.partitions = count.partitions().map(|id| (id, replicas(id))).collect();
    let mut list = start(plan, range.clone());
    list.ahead_bytes_max = [1, 2000, AHEAD_BYTES_MAX][roll(dice, 3)];
    let mut open: Vec<(Question, KeyRange)> = Vec::new();
    for _ in 0..100_000 {
        match (list.poll_effect(), roll(dice, 40)) {
            (Some(ListEffect::Ask(question)), _) => open.push((question, list.remaining())),
            (Some(ListEffect::Page { keys, next }), _) => return (keys, next),
            (Some(failed), _) => panic!("{failed:?}"),
            (None, _) if open.is_empty() => {
                assert!(list.blocking_refusals().next().is_some(), "the page is stuck");
                list.retry();
            }
            (None, 0) => list.hedge([open[0].0.node]),
            (None, 1) if list.frontier.is_some() => list.handle_timeout(DEADLINE),
            (None, 2) => {
                let id = count.partitions().nth(roll(dice, 8)).unwrap();
                open.iter_mut().for_each(|(it, _)| it.partitions.retain(|other| *other != id));
                list.restart(id, replicas(id), 2);
                list.retry();
            }
            (None, _) => {
                assert!(list.ahead_bytes <= list.ahead_bytes_max || list.ahead.len() == 1);
                let (question, range) = open.swap_remove(roll(dice, open.len()));
                let (mut refused, served): (Vec<_>, Vec<_>) =
                    question.partitions.iter().partition(|_| roll(dice, 6) == 0);
                refused.sort_unstable();
                let mut keys: Vec<_> = (0..KEYS).filter_map(|n| held(question.node, n)).collect();
                keys.retain(|it| range.contains(&it.key));
                keys.retain(|it| served.contains(&count.partition_of(position(&it.key))));
                keys.sort_by(|a, b| range.order.compare(&a.key, &b.key));
                let last = roll(dice, 12);
                keys.truncate(last + 1);
                let stopped_at = keys.get(last).map(|it| it.key.clone());
                let mut reply = reply(keys, stopped_at);
                reply.refused = refused;
                list.answered(&question, reply);
            }
        }
    }
    panic!("the page never ends");
}

#[test]
fn pages_add_up_to_the_live_keys_whatever_the_replicas_do() {
    for seed in 0..300 {
        let dice = &mut { seed };
        let order = [Order::Ascending, Order::Descending][roll(dice, 2)];
        let mut expected: Vec<Key> = (0..KEYS).filter(|n| n % 3 > 0).map(name).collect();
        expected.sort_by(|a, b| order.compare(a, b));
        let (mut range, mut listed) = (KeyRange::new(order), Vec::new());
        loop {
            let (keys, next) = random_page(dice, &range);
            listed.extend(keys.into_iter().map(|it| it.key));
            let Some(next) = next else { break };
            assert!(range.contains(&next), "seed {seed} makes no progress");
            range.after = Some(next);
        }
        assert_eq!(listed, expected, "seed {seed}");
    }
}

#[test]
fn the_work_of_a_page_depends_on_the_replica_sets_and_not_on_the_partitions() {
    for partitions in [64, 4096, 65_536] {
        let mut plan = plan(partitions, 10);
        plan.partitions.iter_mut().for_each(|(id, nodes)| *nodes = replicas(*id));
        let mut list = start(plan, KeyRange::new(Order::Ascending));
        assert_eq!(list.scans.len(), 5);
        let mut asked = 0;
        while let Some(ListEffect::Ask(question)) = list.poll_effect() {
            assert!(question.partitions.len() <= SCANNED_PARTITIONS_MAX);
            asked += question.partitions.len();
            list.answered(&question, reply(vec![], None));
        }
        assert_eq!((list.frontier, asked), (Some(Place::End), 2 * partitions as usize));
    }
}

#[test]
fn a_range_in_one_partition_asks_its_replicas_for_whole_pages_and_survives_a_restart() {
    let mut plan = plan(1024, 100);
    let id = plan.count.partition_of(position(&name(1)));
    plan.partitions = vec![(id, replicas(id))];
    let (groups, range) = (Arc::new(PartitionGroups::only(id)), KeyRange::new(Order::Ascending));
    let mut list = RangeList::of_groups(plan, groups, range, |_| 2);
    let [first, second] = [question(&mut list), question(&mut list)];
    assert_eq!((&first.partitions[..], first.limit, list.poll_effect()), (&[id][..], 100, None));
    list.restart(id, vec![NodeId(9)], 1);
    list.answered(&Question { partitions: vec![], ..second }, reply(vec![], None));
    list.retry();
    let (moved, keys) = (question(&mut list), vec![key(&name(1), 1, false)]);
    assert_eq!(moved.node, NodeId(9));
    list.answered(&moved, reply(keys.clone(), None));
    assert_eq!(list.poll_effect(), Some(ListEffect::Page { keys, next: None }));
}

#[test]
fn two_replicas_may_refuse_different_partitions_of_one_group() {
    let mut list = ascending(10);
    for refused in [3, 5].map(PartitionId) {
        let (question, mut reply) = (question(&mut list), reply(vec![], None));
        reply.refused = vec![refused];
        list.answered(&question, reply);
    }
    for refused in [3, 5].map(PartitionId) {
        let spare = question(&mut list);
        assert_eq!((spare.node, &spare.partitions[..]), (NodeId(3), &[refused][..]));
        list.answered(&spare, reply(vec![], None));
    }
    assert_eq!(list.poll_effect(), Some(ListEffect::Page { keys: vec![], next: None }));
}

#[test]
fn a_stale_replica_passes_a_long_run_of_deleted_keys_in_few_rounds() {
    let mut list = ascending(1);
    let current = question(&mut list);
    list.answered(&current, reply((0..2000).map(|n| key(&name(n), 2, true)).collect(), None));
    let (mut sent, mut rounds) = (0, 0);
    while sent < 2000 {
        let stale = question(&mut list);
        let end = (sent + stale.limit as usize).min(2000);
        let keys = (sent..end).map(|n| key(&name(n), 1, false)).collect();
        list.answered(&stale, reply(keys, Some(name(end - 1))));
        (sent, rounds) = (end, rounds + 1);
    }
    assert_eq!(rounds, 11);
}

#[test]
fn history_170_a_second_read_drops_collected_keys_and_ignores_new_keys_and_earlier_questions() {
    let mut list = start(plan(1, 10), KeyRange::new(Order::Ascending));
    let live = |all: &[usize]| reply(all.iter().map(|n| key(&name(*n), 1, false)).collect(), None);
    let [first, slow] = [question(&mut list), question(&mut list)];
    list.answered(&first, live(&[1, 3, 4]));
    list.hedge([slow.node]);
    let spare = question(&mut list);
    list.answered(&spare, live(&[1]));
    let [first, spare] = [question(&mut list), question(&mut list)];
    assert_eq!(list.remaining().after, Some(name(1)));
    list.answered(&slow, live(&[1, 3, 4]));
    question(&mut list);
    list.answered(&first, live(&[2, 4]));
    list.answered(&spare, live(&[]));
    let keys = [1, 4].map(|n| key(&name(n), 1, false)).to_vec();
    assert_eq!(list.poll_effect(), Some(ListEffect::Page { keys, next: None }));
}

#[test]
fn a_second_read_asks_a_spare_that_the_first_read_did_not_need() {
    let mut plan = plan(2, 10);
    let (count, ahead) = (plan.count, PartitionId(1));
    plan.partitions[0].1 = [2, 4].map(NodeId).to_vec();
    let mut names = (1..).map(name).filter(|it| count.partition_of(position(it)) == ahead);
    let [doubtful, last] = [(); 2].map(|()| names.next().unwrap());
    let mut list = start(plan, KeyRange::new(Order::Ascending));
    let [holder, stale, other] = [(); 3].map(|()| question(&mut list));
    list.answered(&holder, reply(vec![key(&doubtful, 1, false)], Some(last)));
    list.answered(&stale, reply(vec![], None));
    list.hedge([holder.node]);
    list.answered(&other, reply(vec![], None));
    let asked = [(); 3].map(|()| question(&mut list).node);
    assert_eq!(asked, [1, 2, 3].map(NodeId));
}

#[test]
fn a_page_without_a_quorum_fails() {
    let failed = Some(ListEffect::Failed { reached: 1, needed: 2 });
    let mut silent = ascending(10);
    let [first, _] = [question(&mut silent), question(&mut silent)];
    silent.answered(&first, reply(vec![key(&name(1), 1, false)], None));
    silent.handle_timeout(DEADLINE);
    assert_eq!(silent.poll_effect(), failed);

    let mut unreachable = ascending(10);
    unreachable.lost(NodeId(1));
    unreachable.lost(NodeId(2));
    assert_eq!(unreachable.effects.pop_back(), failed);
}

#[test]
fn a_page_fails_before_its_deadline_while_all_indexes_are_being_built() {
    let mut list = ascending(10);
    for _ in 0..100 {
        match list.poll_effect() {
            Some(ListEffect::Ask(question)) => {
                let mut reply = reply(vec![], None);
                (reply.refused, reply.lacks_index) = (question.partitions.clone(), true);
                list.answered(&question, reply);
            }
            Some(ListEffect::Failed { .. }) => {
                return assert_eq!(list.nodes_without_index().count(), 3);
            }
            Some(page) => panic!("{page:?}"),
            None => list.retry(),
        }
    }
    panic!("the page keeps retrying");
}

#[test]
fn contradictory_bounds_give_an_empty_last_page_without_asking() {
    let mut range = KeyRange::new(Order::Descending);
    (range.from, range.below) = (Some(name(2)), Some(name(2)));
    let list = start(plan(8, 10), range);
    assert_eq!(list.effects, [ListEffect::Page { keys: vec![], next: None }]);
}
