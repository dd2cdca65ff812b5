//! Tests of listings: order, merging, and continuing where replicas stopped.

use alloc::{format, vec};

use bytes::Bytes;
use dynamo_messages::OperationId;
use dynamo_types::{ActorId, RequestId};
use dynamo_versioning::{BodyDigest, Content, Dot, DotSet, Hlc, Sibling};

use super::*;

const END: Position = Position(u128::MAX);
pub(super) const DEADLINE: Instant = Instant(1_000);

fn bucket() -> Bucket {
    Bucket::new("b").unwrap()
}

pub(super) fn position(key: &Key) -> Position {
    Position::of(&bucket(), key)
}

/// Keys in ring order.
fn names(count: usize) -> Vec<Key> {
    let mut keys: Vec<Key> = (0..count).map(|i| Key::new(format!("k{i}")).unwrap()).collect();
    keys.sort_by_key(position);
    keys
}

pub(super) fn plan(partitions: u32, limit: u32) -> ListPlan {
    let count = PartitionCount::new(partitions).unwrap();
    ListPlan {
        bucket: bucket(),
        reconciliation: Reconciliation::Siblings,
        after: None,
        count,
        partitions: count.partitions().map(|id| (id, (1..=3).map(NodeId).collect())).collect(),
        older_nodes: BTreeSet::new(),
        needed: 2,
        limit,
        wall: WallTime(1),
        deadline: DEADLINE,
    }
}

pub(super) fn key(name: &Key, counter: u64, deleted: bool) -> ScannedKey {
    let dot = Dot::new(ActorId(1), counter);
    let mut context = DotSet::new();
    context.insert_interval(ActorId(1), 0, counter);
    let content = if deleted {
        Content::Tombstone
    } else {
        Content::Value { bytes: Bytes::new(), content_type: Bytes::new() }
    };
    let sibling = Sibling {
        dot,
        hlc: Hlc(1),
        content,
        expires_at: None,
        request: RequestId(1),
        digest: BodyDigest(1),
    };
    ScannedKey {
        key: name.clone(),
        record: Record::from_parts(context, Hlc(1), vec![sibling]).unwrap(),
    }
}

fn reply(keys: Vec<ScannedKey>, reached: Position) -> BucketScanReply {
    BucketScanReply { operation: OperationId(0), keys, reached, refused: Vec::new() }
}

fn questions(list: &mut List) -> Vec<Question> {
    let question = |effect| match effect {
        ListEffect::Ask(question) => question,
        other => panic!("{other:?}"),
    };
    core::iter::from_fn(|| list.poll_effect()).map(question).collect()
}

fn page(list: &mut List) -> (Vec<Key>, Option<Key>) {
    match list.poll_effect() {
        Some(ListEffect::Page { keys, next }) => (keys.into_iter().map(|k| k.key).collect(), next),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_page_with_enough_keys_counts_neither_tombstones_nor_later_empty_answers() {
    let (mut list, names) = (List::new(plan(1, 100)), names(5));
    let asked = questions(&mut list);
    let keys = names.iter().enumerate().map(|(index, name)| key(name, 1, index < 2)).collect();
    list.answered_with_enough(&asked[0], reply(keys, position(&names[4])));
    assert_eq!(questions(&mut list), []);
    list.answered_with_enough(&asked[1], reply(Vec::new(), END));
    for again in questions(&mut list) {
        list.answered_with_enough(
            &again,
            reply(names[2..].iter().map(|it| key(it, 1, false)).collect(), END),
        );
    }
    assert_eq!(page(&mut list), (names[2..].to_vec(), Some(names[4].clone())));
}

#[test]
fn a_page_with_enough_keys_counts_those_that_it_reads_again() {
    let (mut list, names) = (List::new(plan(1, 100)), names(3));
    let all = || reply(names.iter().map(|it| key(it, 1, false)).collect(), END);
    let [holder, stale] = questions(&mut list).try_into().unwrap();
    list.answered_with_enough(&holder, all());
    list.answered_with_enough(&stale, reply(Vec::new(), END));
    let [holder, stale] = questions(&mut list).try_into().unwrap();
    list.answered_with_enough(&stale, reply(Vec::new(), END));
    list.answered_with_enough(&holder, all());
    assert_eq!(page(&mut list).0, names);
}

#[test]
fn one_question_to_r_nodes_lists_what_a_get_would_find() {
    let mut list = List::new(plan(1024, 10));
    let [stale, alive] = names(2).try_into().unwrap();
    let [first, second] = questions(&mut list).try_into().unwrap();
    assert_eq!((first.partitions.len(), second.partitions.len()), (1024, 1024));
    list.answered(&first, reply(vec![key(&stale, 1, false), key(&alive, 1, false)], END));
    assert_eq!(list.poll_effect(), None);
    list.answered(&second, reply(vec![key(&stale, 2, true), key(&alive, 1, false)], END));
    assert_eq!(page(&mut list), (vec![alive], None));
}

#[test]
fn history_170_a_key_that_one_replica_lacks_is_listed_only_if_a_second_read_finds_it() {
    let mut list = List::new(plan(1, 10));
    let [common, new, collected, lagging] = names(4).try_into().unwrap();
    let live = |names: &[&Key]| reply(names.iter().map(|it| key(it, 1, false)).collect(), END);
    let [first, second] = questions(&mut list).try_into().unwrap();
    list.answered(&first, live(&[&common, &collected, &lagging]));
    list.answered(&second, live(&[&common]));
    let [first, second] = questions(&mut list).try_into().unwrap();
    assert!(first.after > Some(position(&new)), "the second read begins at the doubtful key");
    list.answered(&first, live(&[&lagging]));
    list.answered(&second, live(&[]));
    assert_eq!(page(&mut list), (vec![common, lagging], None));
}

#[test]
fn a_second_read_ignores_new_keys_earlier_questions_and_lost_nodes() {
    let mut list = List::new(plan(1, 10));
    let [collected, new] = names(2).try_into().unwrap();
    let live = |name| reply(vec![key(name, 1, false)], END);
    let [first, slow] = questions(&mut list).try_into().unwrap();
    list.answered(&first, live(&collected));
    list.hedge([slow.node]);
    let [spare] = questions(&mut list).try_into().unwrap();
    list.lost(first.node);
    list.answered(&spare, reply(vec![], END));
    let [again] = questions(&mut list).try_into().unwrap();
    assert_eq!(again.node, spare.node);
    list.answered(&again, live(&new));
    list.answered(&slow, live(&collected));
    let [again] = questions(&mut list).try_into().unwrap();
    list.answered(&again, reply(vec![], END));
    assert_eq!(page(&mut list), (vec![], None));
}

#[test]
fn a_node_that_turns_out_to_be_older_is_asked_about_each_partition_separately() {
    let mut list = List::new(plan(4, 10));
    let [first, unsent] = questions(&mut list).try_into().unwrap();
    list.ask_as_older(&unsent);
    let singles = questions(&mut list);
    let asked: Vec<_> = singles.iter().map(|it| (it.node, it.partitions.clone())).collect();
    assert_eq!(asked, [0, 1, 2, 3].map(|id| (unsent.node, vec![PartitionId(id)])));
    let [name] = names(1).try_into().unwrap();
    list.answered(&first, reply(vec![key(&name, 1, false)], END));
    for question in &singles {
        list.answered(question, reply(vec![key(&name, 1, false)], END));
    }
    assert_eq!(page(&mut list), (vec![name], None));
}

#[test]
fn only_refused_partitions_go_to_another_replica() {
    let mut list = List::new(plan(8, 10));
    let [first, second] = questions(&mut list).try_into().unwrap();
    let refused = vec![PartitionId(2), PartitionId(5)];
    list.answered(&first, reply(vec![], END));
    list.answered(&second, BucketScanReply { refused: refused.clone(), ..reply(vec![], END) });
    let [third] = questions(&mut list).try_into().unwrap();
    assert_eq!((third.node, &third.partitions), (NodeId(3), &refused));
    list.answered(&third, reply(vec![], END));
    assert_eq!(page(&mut list), (vec![], None));
}

#[test]
fn after_a_hedge_any_r_replicas_finish_the_page() {
    for slow_node_wins in [false, true] {
        let mut list = List::new(plan(8, 10));
        let [deleted, alive] = names(2).try_into().unwrap();
        let [first, slow] = questions(&mut list).try_into().unwrap();
        list.answered(&first, reply(vec![key(&deleted, 1, false), key(&alive, 1, false)], END));
        list.hedge([slow.node]);
        let [spare] = questions(&mut list).try_into().unwrap();
        let winner = if slow_node_wins { slow } else { spare };
        list.answered(&winner, reply(vec![key(&deleted, 2, true), key(&alive, 1, false)], END));
        assert_eq!(page(&mut list), (vec![alive], None));
    }
}

#[test]
fn answers_from_before_a_restart_do_not_count_towards_its_quorum() {
    let mut list = List::new(plan(1, 10));
    let [first, mut second] = questions(&mut list).try_into().unwrap();
    list.answered(&first, reply(vec![], END));
    list.restart(PartitionId(0), (1..=5).map(NodeId).collect(), 3);
    second.partitions.clear();
    list.answered(&second, reply(vec![], END));
    let again: [Question; 3] = questions(&mut list).try_into().unwrap();
    for question in again {
        assert_eq!(list.poll_effect(), None);
        list.answered(&question, reply(vec![], END));
    }
    assert_eq!(page(&mut list), (vec![], None));
}

#[test]
fn a_lost_replica_is_replaced_and_without_a_quorum_the_listing_fails() {
    let mut list = List::new(plan(1, 10));
    questions(&mut list);
    list.lost(NodeId(1));
    assert!(matches!(questions(&mut list)[..], [Question { node: NodeId(3), .. }]));
    list.lost(NodeId(2));
    assert_eq!(list.poll_effect(), Some(ListEffect::Failed { reached: 1, needed: 2 }));
}

#[test]
fn a_page_that_runs_out_of_time_says_how_far_it_came() {
    let listed = names(1);
    let (after, reached) = (Position(1), Position(position(&listed[0]).0 + (1 << 118)));
    for keys in [vec![], vec![key(&listed[0], 1, false)]] {
        let mut list = List::new(ListPlan { after: Some(after), ..plan(8, 10) });
        for question in questions(&mut list) {
            list.answered(&question, reply(keys.clone(), reached));
        }
        assert!(questions(&mut list).iter().all(|again| again.after == Some(reached)));
        list.handle_timeout(DEADLINE);
        let (page, Some(next)) = page(&mut list) else { panic!("the page is not the last") };
        assert_eq!(page, listed[..keys.len()]);
        assert!(page.last().is_none_or(|last| *last == next));
        assert!((reached.0 / 2..=reached.0).contains(&position(&next).0));
    }
}

#[test]
fn a_page_without_progress_fails_at_its_deadline() {
    let mut list = List::new(plan(8, 10));
    let asked = questions(&mut list);
    list.answered(&asked[0], reply(vec![], END));
    list.handle_timeout(DEADLINE);
    assert_eq!(list.poll_effect(), Some(ListEffect::Failed { reached: 1, needed: 2 }));
}

/// Five nodes, each of which stops after another number of keys. Node 0 is older, and node 1 refuses.
#[test]
fn pages_add_up_to_the_bucket_wherever_the_nodes_stop() {
    let all = names(300);
    let is_deleted = |name: &Key| position(name).0.is_multiple_of(3);
    let expected: Vec<Key> = all.iter().filter(|name| !is_deleted(name)).cloned().collect();
    for (partitions, limit) in [(1, 7), (8, 1), (64, 50), (64, 1000)] {
        let (mut listed, mut after) = (Vec::new(), None);
        loop {
            let mut plan = ListPlan { after, ..plan(partitions, limit) };
            let count = plan.count;
            plan.older_nodes.insert(NodeId(0));
            plan.partitions.retain(|(id, _)| Some(count.last_position(*id)) >= after);
            for (id, replicas) in &mut plan.partitions {
                *replicas = (0..3).map(|i| NodeId((u64::from(id.0) + i) % 5)).collect();
            }
            let mut list = List::new(plan);
            let mut open = Vec::new();
            let (keys, next) = loop {
                match list.poll_effect() {
                    Some(ListEffect::Ask(question)) => open.push(question),
                    Some(ListEffect::Page { keys, next }) => break (keys, next),
                    Some(failed) => panic!("{failed:?}"),
                    None => {
                        let question = open.pop().expect("the listing waits for a question");
                        let Question { node, partitions, after, .. } = &question;
                        assert!(node.0 > 0 || partitions.len() == 1);
                        let mut held = all.iter().filter(|name| {
                            let at = position(name);
                            Some(at) > *after && partitions.contains(&count.partition_of(at))
                        });
                        let sent = held.by_ref().take(1 + usize::try_from(node.0).unwrap() * 3);
                        let keys: Vec<_> = sent.map(|k| key(k, 1, is_deleted(k))).collect();
                        let reached = held.next().map_or(END, |k| Position(position(k).0 - 1));
                        let refused = if node.0 == 1 { partitions.clone() } else { vec![] };
                        list.answered(
                            &question,
                            BucketScanReply { refused, ..reply(keys, reached) },
                        );
                    }
                }
            };
            assert!(keys.len() <= limit as usize);
            listed.extend(keys.into_iter().map(|listed| listed.key));
            let Some(next) = next else { break };
            after = Some(position(&next));
        }
        assert_eq!(listed, expected, "{partitions} partitions, pages of {limit}");
    }
}
