//! The progress of refills and joins, on made-up facts.

use dynamo_membership::MemberStatus;
use dynamo_messages::TransferView;
use dynamo_types::{NodeId, PartitionId};

use super::{CopySizes, Fill, FillState, Gain, Size};
use crate::Overview;
use crate::facts::Facts;
use crate::figures::{Backlog, Figures};
use crate::testing::{cluster, kill};

/// The records of the whole cluster. Each has 1,024 bytes.
const RECORDS: u64 = 1_024_000;

fn size(copies: u64, records: u64) -> Size {
    Size { copies, records, bytes: records * 1024 }
}

fn figures(facts: &mut Facts, number: usize) -> &mut Figures {
    facts.members[number - 1].figures.as_mut().unwrap()
}

/// Three nodes that hold all data, and `nodes - 3` that hold nothing.
fn filled(nodes: u64, partitions: u16) -> Facts {
    let mut facts = cluster(nodes, partitions.into());
    facts.ring.replicas = [1, 2, 3].map(NodeId).repeat(partitions.into());
    for number in 1..=nodes as usize {
        let complete = if number <= 3 { size(partitions.into(), RECORDS) } else { size(0, 0) };
        figures(&mut facts, number).sizes = Some(CopySizes { complete, ..CopySizes::default() });
    }
    facts
}

/// Gives a node these first partitions as incomplete copies, which gain 1,000 records a second.
fn receive(facts: &mut Facts, number: usize, partitions: u16, records: u64) {
    let figures = figures(facts, number);
    let incomplete = size(partitions.into(), records);
    figures.sizes = Some(CopySizes { incomplete, ..CopySizes::default() });
    figures.gain = Some(Gain { size: size(0, 30_000), milliseconds: 30_000 });
    figures.incomplete_partitions.count = partitions.into();
    figures.incomplete_copies = Some((0..partitions).map(PartitionId).collect());
}

/// Node 3 has no complete copy, and holds this many records.
fn refill(partitions: u16, records: u64) -> Facts {
    let mut facts = filled(3, partitions);
    receive(&mut facts, 3, partitions, records);
    facts
}

/// Node 4 takes both partitions over from node 3. It has half of the first, and the second is only planned.
fn join() -> Facts {
    let mut facts = filled(4, 2);
    receive(&mut facts, 4, 1, RECORDS / 4);
    facts.transfers.extend([(0, "fenced"), (1, "planned")].map(|(id, stage)| TransferView {
        partition: PartitionId(id),
        stage: stage.into(),
        current: [1, 2, 3].map(NodeId).into(),
        next: [1, 2, 4].map(NodeId).into(),
        waiting: Vec::new(),
        records: None,
    }));
    facts.transfer_seconds_left = Some(5);
    facts
}

fn disconnect(facts: &mut Facts, number: usize) {
    kill(facts, number);
    for figures in facts.members.iter_mut().filter_map(|member| member.figures.as_mut()) {
        figures.unlinked.insert(number as u64, 0);
    }
}

fn only_fill(facts: Facts) -> Fill {
    let [fill] = Overview::of(facts).fills.try_into().unwrap();
    fill
}

#[test]
fn a_healthy_cluster_has_no_fills() {
    assert!(Overview::of(filled(4, 8)).fills.is_empty());
}

#[test]
fn the_share_follows_the_data_although_no_partition_is_complete() {
    for partitions in [2, 1_024] {
        let percents =
            [0, 1, 2, 3].map(|i| only_fill(refill(partitions, RECORDS * i / 10)).percent);
        assert_eq!(percents, [0, 10, 20, 30].map(Some), "{partitions} partitions");
    }
    let fill = only_fill(refill(2, RECORDS / 4));
    assert_eq!((fill.state, fill.seconds_left), (FillState::Copying, Some(769)));
    assert_eq!((fill.records_left, fill.bytes_left), (Some(768_000), Some(768_000 * 1024)));
    assert_eq!(
        fill.text,
        "node-3 has 25 % of its data, and receives 1.0 MB (1,000 records) per second; about 12 min left"
    );
}

#[test]
fn without_data_the_share_counts_partitions() {
    let mut facts = cluster(3, 8);
    let sizes = CopySizes { complete: size(6, 0), incomplete: size(2, 0) };
    figures(&mut facts, 3).sizes = Some(sizes);
    assert_eq!(only_fill(facts).percent, Some(75));
}

#[test]
fn a_stalled_refill_has_no_remaining_time() {
    let mut facts = refill(2, RECORDS / 2);
    figures(&mut facts, 3).gain = None;
    let fill = only_fill(facts);
    assert_eq!((fill.state, fill.seconds_left), (FillState::Stalled, None));
    assert_eq!(fill.text, "node-3 has 50 % of its data; no data is arriving");
}

#[test]
fn a_refill_that_adds_no_records_is_measured_in_bytes_or_is_comparing() {
    let outlook = |bytes| {
        let mut facts = refill(2, RECORDS / 2);
        let size = Size { bytes, ..Size::default() };
        figures(&mut facts, 3).gain = Some(Gain { size, milliseconds: 30_000 });
        let fill = only_fill(facts);
        (fill.state, fill.seconds_left.is_some())
    };
    assert_eq!(outlook(30 << 20), (FillState::Copying, true));
    assert_eq!(outlook(0), (FillState::Comparing, false));
}

#[test]
fn a_refill_that_needs_a_dead_member_names_it_instead_of_a_time() {
    for records in [RECORDS / 2, RECORDS] {
        let mut facts = refill(2, records);
        disconnect(&mut facts, 2);
        let fill = only_fill(facts);
        assert_eq!((fill.state, fill.seconds_left), (FillState::Waiting, None));
        assert!(fill.text.ends_with("; it waits for node-2"), "{}", fill.text);
    }
}

#[test]
fn a_refill_does_not_wait_for_a_member_of_other_partitions() {
    let mut facts = filled(4, 2);
    receive(&mut facts, 3, 2, RECORDS / 2);
    disconnect(&mut facts, 4);
    assert_eq!(only_fill(facts).state, FillState::Copying);
}

#[test]
fn the_size_of_an_old_disk_is_not_reported_as_progress() {
    for records in [RECORDS - 100, RECORDS, RECORDS * 2] {
        let fill = only_fill(refill(2, records));
        assert_eq!(
            (fill.state, fill.percent, fill.seconds_left),
            (FillState::Comparing, None, None)
        );
    }
}

#[test]
fn members_of_release_0_1_4_report_no_sizes() {
    let without_sizes = |numbers: &[usize]| {
        let mut facts = refill(2, RECORDS / 2);
        for number in numbers {
            let figures = figures(&mut facts, *number);
            (figures.sizes, figures.gain) = (None, None);
        }
        only_fill(facts)
    };
    assert_eq!(without_sizes(&[1]).percent, Some(50));
    let sources = without_sizes(&[1, 2]);
    assert_eq!((sources.state, sources.records_per_second), (FillState::Unknown, Some(1_000.0)));
    assert_eq!(
        without_sizes(&[3]).text,
        "node-3 has 2 partitions to complete; the remaining time is unknown"
    );
}

#[test]
fn a_join_includes_the_transfers_that_have_not_begun() {
    let overview = Overview::of(join());
    let fill = &overview.fills[0];
    assert_eq!((&*fill.node, fill.partitions, fill.percent), ("node-4", 2, Some(25)));
    assert_eq!([fill.seconds_left, overview.transfer_seconds_left], [Some(769); 2]);
}

#[test]
fn transfers_have_a_remaining_time_only_if_they_can_end() {
    let left = |change: fn(&mut Facts)| {
        let mut facts = join();
        change(&mut facts);
        Overview::of(facts).transfer_seconds_left
    };
    assert_eq!(left(|facts| disconnect(facts, 4)), None, "the receiver");
    assert_eq!(left(|facts| disconnect(facts, 3)), None, "the leaving node");
    assert_eq!(left(|facts| figures(facts, 4).gain = None), None, "a stall");
    assert_eq!(left(|facts| figures(facts, 4).sizes = None), Some(5), "an old release");
    let replaced = left(|facts| {
        disconnect(facts, 3);
        facts.members[2].status = MemberStatus::Removed;
    });
    assert_eq!(replaced, Some(769));
}

/// 200 values of 100 kB in 1,024 partitions, of which node 3 gains 4 a second.
fn sparse(held: CopySizes) -> Facts {
    let mut facts = cluster(3, 1_024);
    for number in [1, 2] {
        let (source, complete) = (figures(&mut facts, number), large(1_024, 200));
        source.sizes = Some(CopySizes { complete, ..CopySizes::default() });
        source.shared_sizes = [(3 - number as u64, complete), (3, complete)].into();
    }
    let receiver = figures(&mut facts, 3);
    (receiver.sizes, receiver.incomplete_partitions.count) = (Some(held), held.incomplete.copies);
    receiver.gain = Some(Gain { size: large(held.complete.copies, 80), milliseconds: 20_000 });
    facts
}

fn large(copies: u64, records: u64) -> Size {
    Size { copies, records, bytes: records * 102_400 }
}

#[test]
fn empty_partitions_that_finish_first_are_no_progress() {
    let held = CopySizes { complete: large(920, 80), incomplete: large(104, 0) };
    let fill = only_fill(sparse(held));
    assert_eq!((fill.percent, fill.seconds_left), (Some(40), Some(30)));
    assert_eq!(fill.bytes_left, Some(120 * 102_400));

    let mut facts = sparse(CopySizes { complete: large(800, 0), incomplete: large(224, 0) });
    figures(&mut facts, 3).gain = Some(Gain { size: large(800, 0), milliseconds: 2_000 });
    let fill = only_fill(facts);
    assert_eq!((fill.percent, fill.seconds_left), (Some(0), None));
}

#[test]
fn a_catch_up_has_progress_and_withholds_the_claim_that_all_copies_exist() {
    let returned = |change: fn(&mut Facts)| {
        let mut facts = sparse(CopySizes { complete: large(1_024, 80), ..CopySizes::default() });
        figures(&mut facts, 3).gain = Some(Gain { size: large(0, 80), milliseconds: 20_000 });
        (1..=3).for_each(|number| figures(&mut facts, number).uncompared_partitions = 110);
        change(&mut facts);
        let Overview { verdict, fills, .. } = Overview::of(facts);
        let texts: Vec<String> = fills.into_iter().map(|fill| fill.text).collect();
        (verdict.detail.split_once('.').unwrap().0.to_owned(), texts.concat())
    };
    let (verdict, progress) = returned(|_| {});
    assert_eq!(verdict, "node-3 is catching up, so some keys lack a copy");
    assert_eq!(
        progress,
        "node-3 is catching up: it has 40 % of its data, and receives 410 kB (4.0 records) per second; \
         about 30 s left"
    );
    let (verdict, progress) = returned(|facts| figures(facts, 3).gain = None);
    assert!(verdict.ends_with("some keys may lack a copy") && progress.is_empty(), "{verdict}");

    let (verdict, progress) = returned(|facts| {
        (1..=3).for_each(|number| figures(facts, number).uncompared_partitions = 0);
        (figures(facts, 3).gain, figures(facts, 3).sizes) = (None, None);
        figures(facts, 1).hints = [(3, Backlog { count: 9, stalled_seconds: 0 })].into();
    });
    assert!(verdict.starts_with("node-3 is catching up"), "{verdict}");
    assert_eq!(progress, "node-3 is catching up on missed writes; the remaining time is unknown");
}

/// Node 3 has complete copies with this many of the 200 values, and is still comparing some of them.
fn comparing(records: u64) -> Facts {
    let mut facts = sparse(CopySizes { complete: large(1_024, records), ..CopySizes::default() });
    figures(&mut facts, 3).uncompared_partitions = 110;
    facts
}

#[test]
fn a_node_that_has_all_its_data_is_not_catching_up() {
    for gained in [0, 3] {
        let mut facts = comparing(200);
        figures(&mut facts, 3).gain = Some(Gain { size: large(0, gained), milliseconds: 20_000 });
        let Overview { verdict, fills, .. } = Overview::of(facts);
        assert!(fills.is_empty(), "{fills:?}");
        assert!(verdict.detail.starts_with("Replicas are still comparing"), "{}", verdict.detail);
    }
}

#[test]
fn a_catch_up_with_hints_has_no_remaining_time() {
    let mut facts = comparing(80);
    figures(&mut facts, 1).hints = [(3, Backlog { count: 9, stalled_seconds: 0 })].into();
    let fill = only_fill(facts);
    assert_eq!((fill.state, fill.percent, fill.seconds_left), (FillState::Unknown, Some(40), None));
}
