//! Disks refuse votes or publications, and later take them again.

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Commit, CommitOperation};
use dynamo_protocol::{Column, StoreWrite, rows};
use dynamo_types::PartitionCount;
use dynamo_versioning::StoredRecord;

use super::*;

const FULL: Reply = Reply::Failed(Failure::StorageFull);

/// A real disk that is full keeps a reserve for all other rows.
fn adds_value(write: &StoreWrite) -> bool {
    let StoreWrite::Put { column: Column::Objects, key, value } = write else { return false };
    !rows::bucket_of(Column::Objects, key).unwrap().holds_ledgers()
        && StoredRecord::decode(value).unwrap().record.value_bytes() > 0
}

/// All disks are full, so the acknowledged key "k" is only in the ledgers.
fn with_refused_publication() -> (Rig, [HostIndex; 3]) {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.lead(a);
    for at in [a, b, c] {
        rig.script.faults().refused_writes.insert(at, adds_value);
    }
    rig.write(b, put("k", "v"));
    rig.script.wait(10 * SECOND);
    assert_eq!(rig.holders("k"), []);
    assert_eq!(rig.send(b, put("refused", "v")), FULL);
    (rig, [a, b, c])
}

#[test]
fn full_disks_serve_reads_and_deletes_and_publish_once_they_have_room() -> Verdict {
    let (mut rig, [a, b, c]) = with_refused_publication();
    rig.shows(c, "k", Some("v"))?;
    rig.delete(c, "first");
    rig.wait_until("the tombstones", |rig| rig.holders("first").is_empty());
    rig.script.faults().refused_writes.clear();
    rig.await_rest();
    assert_eq!(rig.holders("k"), [a, b, c]);
    rig.write(b, create("refused", "v"));
    Ok(())
}

#[test]
fn a_large_value_that_waits_for_room_lets_the_removal_of_a_member_pass() {
    let (mut rig, hosts @ [a, b, _]) =
        Rig::with(|options| options.limits.value_bytes_max = 1 << 20);
    rig.write(a, update("set", Command::AddMembers { members: vec!["a".into(), "b".into()] }));
    rig.await_rest();
    rig.script
        .faults()
        .refused_writes
        .extend(hosts.map(|at| (at, adds_value as fn(&StoreWrite) -> bool)));
    rig.write(b, put("k", &"v".repeat(300_000)));
    rig.script.wait(10 * SECOND);
    let removal = Command::Remove { kind: dynamo_datatypes::Kind::Set, members: vec!["a".into()] };
    assert_eq!(outcome(&rig.send(b, update("set", removal))), Outcome::Integer(1));
}

#[test]
fn a_commit_of_deletes_that_waits_for_room_runs_once_the_disks_prove_full() {
    let (mut rig, hosts @ [a, _, _]) = Rig::with(|it| it.limits.value_bytes_max = 1 << 20);
    rig.lead(a);
    let full = hosts.map(|at| (at, adds_value as fn(&StoreWrite) -> bool));
    rig.script.faults().refused_writes.extend(full);
    rig.ask(a, put("k", &"v".repeat(300_000)));
    let name = ObjectName { bucket: Bucket::parse(":+a").unwrap(), key: Key::new("g/k").unwrap() };
    let operations = vec![CommitOperation::new(name, Some(Content::Tombstone))];
    let reply = rig.send(a, Request::Commit(Commit::new(operations, RequestId(1 << 64))));
    assert!(matches!(reply, Reply::Committed(_)), "{reply:?}");
}

#[test]
fn deleting_the_value_that_full_disks_refuse_puts_the_ledger_to_rest() -> Verdict {
    let (mut rig, [a, b, _]) = with_refused_publication();
    rig.delete(b, "k");
    rig.await_rest();
    rig.shows(a, "k", None)
}

#[test]
fn a_bucket_whose_only_value_full_disks_refuse_is_found_and_deleted() -> Verdict {
    let (mut rig, [a, b, c]) = with_refused_publication();
    rig.delete(a, "first");
    let reply = rig.send(b, Request::BucketSizes { after: None, options: Options::default() });
    let Reply::BucketSizes { sizes, next: None } = reply else { panic!("{reply:?}") };
    assert_eq!(
        Vec::from_iter(sizes.into_iter().map(|size| (size.bucket, size.keys))),
        [(bucket(), 1)]
    );
    let request =
        Request::DeleteKeys { bucket: bucket(), after: None, options: Options::default() };
    assert_eq!(rig.send(c, request), Reply::KeysDeleted { deleted: 1, next: None });
    rig.shows(a, "k", None)
}

#[test]
fn each_node_acknowledges_one_value_on_full_disks_however_many_partitions_it_has() -> Verdict {
    let (mut rig, hosts @ [a, ..]) =
        Rig::with::<3>(|options| options.partitions = PartitionCount::new(16).unwrap());
    rig.script
        .faults()
        .refused_writes
        .extend(hosts.map(|at| (at, adds_value as fn(&StoreWrite) -> bool)));
    let mut acknowledged = 0;
    for key in 0..60 {
        let reply = rig.send(a, put(&format!("key {key}"), "v"));
        assert!(is_stored(&reply) || reply == FULL, "{reply:?}");
        acknowledged += usize::from(is_stored(&reply));
        rig.script.wait(SECOND);
    }
    promised("the acknowledged values", acknowledged, hosts.len())?;

    rig.script.faults().refused_writes.clear();
    rig.script.wait(5 * SECOND);
    (0..60).for_each(|key| _ = rig.write(a, put(&format!("key {key}"), "w")));
    Ok(())
}

#[test]
fn a_home_whose_own_disk_refuses_everything_serves_with_the_others() {
    let (mut rig, [a, b, _]) = Rig::new();
    rig.write(a, increment("k"));
    rig.script.faults().full_disks.insert(a);
    for count in 2..5 {
        assert_eq!(outcome(&rig.send(b, increment("k"))), Outcome::Integer(count));
    }
    let is_equal = |rig: &Rig| {
        rig.record(a, &typed_name("k")).dots().eq(rig.record(b, &typed_name("k")).dots())
    };
    assert!(!is_equal(&rig));
    rig.script.faults().full_disks.clear();
    rig.wait_until("the repair", is_equal);
    rig.script.wait(30 * SECOND);
    let reads = rig.script.counters(a).ledger_quorum_reads;
    assert_eq!(outcome(&rig.send(b, increment("k"))), Outcome::Integer(5));
    assert_eq!(rig.script.counters(a).ledger_quorum_reads, reads, "a trusts its rows again");
}

#[test]
fn a_vote_that_full_queues_refuse_is_repeated_soon() {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.lead(a);
    rig.script.faults().full_queues.extend([b, c]);
    let asked = rig.ask(a, increment("k"));
    assert_eq!((rig.script.answer(asked), rig.unfinished()), (None, vec![a]));
    rig.script.faults().full_queues.clear();
    rig.script.wait(SECOND / 50);
    assert_eq!(rig.script.answer(asked).map(outcome), Some(Outcome::Integer(1)));
}

#[test]
fn a_write_whose_votes_are_refused_is_in_doubt_and_counts_once() {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.lead(a);
    rig.script.faults().full_disks.extend([b, c]);
    let reply = rig.send(b, increment("k"));
    assert!(is_unknown(&reply), "{reply:?}");
    rig.script.wait(10 * SECOND);
    rig.script.faults().full_disks.clear();
    rig.await_rest();
    assert_eq!(outcome(&rig.send(b, increment("k"))), Outcome::Integer(2));
}
