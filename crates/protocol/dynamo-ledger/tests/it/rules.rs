//! Single rules, with one replica that stands for a majority.

use bytes::Bytes;
use dynamo_ledger::{
    Fate, ForcedPlan, LedgerNames, Proposer, Quorum, Round, Verdict, Won, unpublished,
};
use dynamo_types::{NodeId, PartitionCount, Position};
use dynamo_versioning::{Content, Dot, Record};

use crate::{NOW, UNFORCED, name, proposer, set, value, vote, write};

/// Plays a round to its end. A home that is outbid takes over again.
fn win(home: &mut Proposer, ledger: &mut Record, force: ForcedPlan, mut round: Round) -> Fate {
    loop {
        let report = vote(ledger, round.proposal());
        if round.judge(&report, false).unwrap() == Verdict::Outbid {
            home.resign(&round);
            round = home.take_over(force, NOW);
            continue;
        }
        match home.won(round, NOW) {
            Won::Promise(next) => round = next,
            Won::Lead(fate) => return fate,
        }
    }
}

fn leader(process: u64, ledger: &mut Record, force: ForcedPlan) -> Proposer {
    let mut home = proposer(process);
    let round = home.take_over(force, NOW);
    win(&mut home, ledger, force, round);
    home
}

fn decide(home: &mut Proposer, ledger: &mut Record, key: u8, content: Content) -> Dot {
    let dot = write(home, key, 1, content);
    let round = home.propose(NOW);
    assert_eq!(win(home, ledger, UNFORCED, round), Fate::Decided);
    dot
}

#[test]
fn an_outbid_home_learns_the_fate_of_its_batch_unless_four_others_have_written() {
    for (has_arrived, rivals, fate) in
        [(true, 3, Fate::Decided), (false, 3, Fate::Lost), (true, 4, Fate::Unknown)]
    {
        let ledger = &mut Record::new();
        let mut home = leader(1, ledger, UNFORCED);
        decide(&mut home, ledger, 0, value(1));
        write(&mut home, 0, 2, value(1));
        let round = home.propose(NOW);
        if has_arrived {
            vote(ledger, round.proposal());
        }
        for rival in 0..rivals {
            decide(&mut leader(2 + rival, ledger, UNFORCED), ledger, 0, value(1));
        }
        assert_eq!(win(&mut home, ledger, UNFORCED, round), fate);
    }
}

#[test]
fn a_ledger_at_rest_has_one_version_and_no_values() {
    let ledger = &mut Record::new();
    let dot = decide(&mut leader(1, ledger, UNFORCED), ledger, 0, value(1000));
    let mut home = leader(2, ledger, UNFORCED);
    assert!(unpublished(ledger).unwrap().contains(dot));
    home.published(&name(0), dot);
    let round = home.propose_entry(NOW);
    win(&mut home, ledger, UNFORCED, round);
    assert!(unpublished(ledger).unwrap().is_empty());
    assert_eq!(ledger.siblings().len(), 1);
    assert!(ledger.value_bytes() < 100);
}

#[test]
fn the_promises_of_a_home_without_a_majority_do_not_pile_up() {
    let ledger = &mut Record::new();
    let mut home = leader(1, ledger, UNFORCED);
    let dot = decide(&mut home, ledger, 0, value(1));
    for _ in 0..10 {
        vote(ledger, home.take_over(UNFORCED, NOW).proposal());
    }
    assert_eq!(ledger.siblings().len(), 2);
    assert!(unpublished(ledger).unwrap().contains(dot));
}

#[test]
fn a_full_entry_takes_tombstones_and_no_values() {
    let ledger = &mut Record::new();
    let mut home = leader(1, ledger, UNFORCED);
    let dot = decide(&mut home, ledger, 0, value(1 << 20));
    assert!(home.has_room_for(&Content::Tombstone) && !home.has_room_for(&value(1)));
    home.published(&name(0), dot);
    assert!(home.has_room_for(&value(1)));
}

#[test]
fn a_batch_keeps_only_the_last_value_of_a_key() {
    let ledger = &mut Record::new();
    let mut home = leader(1, ledger, UNFORCED);
    decide(&mut home, ledger, 0, value(1));
    write(&mut home, 0, 2, value(2));
    write(&mut home, 1, 3, value(3));
    decide(&mut home, ledger, 0, value(4));
    let sizes: Vec<_> = home.unpublished().iter().map(|v| v.sibling().value_bytes()).collect();
    assert_eq!(sizes, [1, 0, 3, 4]);
}

#[test]
fn a_forced_plan_keeps_the_entry_and_begins_a_series_of_greater_numbers() {
    let ledger = &mut Record::new();
    let old = decide(&mut leader(1, ledger, UNFORCED), ledger, 0, value(1));
    let home = leader(2, ledger, ForcedPlan::new(1, 77));
    assert_eq!(home.unpublished()[0].dot(), old);
    assert_ne!(home.next_dot().actor, old.actor);
    assert!(home.next_dot().counter > 1 << 40);
}

#[test]
fn numbers_grow_with_each_forced_plan_although_every_ledger_is_lost() {
    let first =
        |lamport| leader(1, &mut Record::new(), ForcedPlan::new(lamport, 7)).next_dot().counter;
    assert_eq!([first(1), first(2)], [(1 << 40) + 1, (2 << 40) + 1]);
}

#[test]
fn a_home_outbids_the_ballot_of_a_forced_plan_that_has_lost() {
    let ledger = &mut Record::new();
    let lost = leader(1, ledger, ForcedPlan::new(2, 7)).next_dot();
    assert!(leader(2, ledger, ForcedPlan::new(1, 7)).next_dot().counter > lost.counter);
}

#[test]
fn a_home_that_was_reverted_to_a_snapshot_wins_no_round() {
    for (forgotten, writes) in [(1, false), (1, true), (2, true)] {
        let ledger = &mut Record::new();
        let mut home = leader(1, ledger, UNFORCED);
        let mut snapshot = home.clone();
        (0..forgotten).for_each(|_| _ = decide(&mut home, ledger, 0, value(1)));
        if writes {
            write(&mut snapshot, 0, 2, value(2));
        }
        let mut round = snapshot.propose(NOW);
        let report = vote(ledger, round.proposal());
        assert_eq!(round.judge(&report, false), Ok(Verdict::Reverted), "{forgotten}, {writes}");
    }
}

#[test]
fn the_successor_of_a_reverted_process_adopts_the_entry_of_the_other_replicas() {
    for own_comes_first in [true, false] {
        let mut other = Record::new();
        let mut home = leader(1, &mut other, UNFORCED);
        let (mut snapshot, mut own) = (home.clone(), other.clone());
        decide(&mut home, &mut other, 0, value(1));
        write(&mut snapshot, 0, 2, value(2));
        vote(&mut own, snapshot.propose(NOW).proposal());

        let mut next = proposer(2);
        let mut round = next.take_over(UNFORCED, NOW);
        for is_own in [own_comes_first, !own_comes_first] {
            let report = vote(if is_own { &mut own } else { &mut other }, round.proposal());
            assert_eq!(round.judge(&report, is_own), Ok(Verdict::Agrees));
        }
        let Won::Promise(round) = next.won(round, NOW) else { panic!("a takeover has two rounds") };
        win(&mut next, &mut other, UNFORCED, round);
        assert_eq!(next.unpublished()[0].sibling().content, value(1));
    }
}

#[test]
fn unpublished_values_leave_room_for_tombstones() {
    let ledger = &mut Record::new();
    let mut home = leader(1, ledger, UNFORCED);
    let mut count = |content: Content| {
        let fits = |_: &usize| {
            home.has_room_for(&content) && write(&mut home, 0, 1, content.clone()).counter > 0
        };
        (0..).take_while(fits).count()
    };
    assert_eq!([count(value(1)), count(Content::Tombstone)], [512, 512]);
}

#[test]
fn a_quorum_needs_both_write_sets_and_complete_copies_of_the_read_set() {
    let (current, next) = (set([1, 2, 3]), set([3, 4, 5]));
    let with = |answers: &[(u64, bool)]| {
        let mut quorum = Quorum::new(current, vec![current, next]);
        answers.iter().for_each(|(node, is_complete)| quorum.stored(NodeId(*node), *is_complete));
        quorum
    };
    assert!(with(&[(1, true), (3, true), (4, false)]).is_met());
    assert!(!with(&[(1, true), (2, true), (3, true)]).is_met());
    assert!(!with(&[(3, true), (3, true), (4, true)]).is_met());
    let mut quorum = with(&[(1, false), (3, true), (4, true)]);
    assert!(!quorum.is_met() && quorum.is_possible());
    quorum.refused(NodeId(2));
    assert!(!quorum.is_possible());
}

#[test]
fn a_damaged_report_causes_no_panic_and_a_truncated_entry_is_refused() {
    let ledger = &mut Record::new();
    decide(&mut leader(1, ledger, UNFORCED), ledger, 0, value(3));
    let round = proposer(2).take_over(UNFORCED, NOW);
    let report = vote(ledger, round.proposal());
    let judge = |bytes: Bytes| round.clone().judge(&bytes, false);
    assert_eq!(judge(report.clone()), Ok(Verdict::Agrees));
    let accepted = (0..report.len()).filter(|length| judge(report.slice(..length)).is_ok());
    assert_eq!(accepted.count(), 1, "only the report without any entry is valid");
    for bit in 0..report.len() * 8 {
        let mut damaged = report.to_vec();
        damaged[bit / 8] ^= 1 << (bit % 8);
        _ = judge(damaged.into());
    }
}

#[test]
fn each_ledger_lies_in_its_partition_whichever_is_asked_for_first() {
    let count = PartitionCount::new(64).unwrap();
    let mut names = LedgerNames::new(count);
    for partition in count.partitions() {
        let name = names.of(partition);
        assert_eq!(count.partition_of(Position::of_object(&name)), partition);
        assert_eq!(LedgerNames::new(count).of(partition), name);
    }
}
