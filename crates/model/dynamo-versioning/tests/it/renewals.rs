//! Renewals lengthen the life of one version, and lose against every write.

use dynamo_versioning::*;
use proptest::prelude::*;

#[derive(Debug)]
struct Replica {
    stored: StoredRecord,
    mint: DotMint,
    hlc: HybridClock,
    clock: DotClock,
}

fn put_of(content: Content, context: DotSet, until: u64) -> Put {
    Put {
        digest: BodyDigest(until.into()),
        context,
        context_hlc: Hlc::ZERO,
        content,
        expires_at: Some(WallTime(until)),
        request: RequestId(1),
        covers_all_held: false,
        may_extend: true,
    }
}

impl Replica {
    fn new(actor: u64) -> Self {
        let (mint, hlc) = (DotMint::new(ActorId(actor)), HybridClock::new());
        Self { stored: StoredRecord::default(), mint, hlc, clock: DotClock::new() }
    }

    fn record(&self) -> &Record {
        &self.stored.record
    }

    fn write(&mut self, content: Content, context: DotSet, until: u64) -> Applied {
        let put = put_of(content, context, until);
        apply_put(&mut self.stored, &mut self.mint, &mut self.hlc, WallTime(0), put, 100)
            .expect("there is room")
    }

    fn put(&mut self, context: DotSet, until: u64) -> Applied {
        self.write(Content::Value { bytes: "v".into(), content_type: Bytes::new() }, context, until)
    }

    fn renew(&mut self, version: Dot, until: u64) -> Record {
        let put = put_of(Content::Tombstone, self.record().context_of_renewal(version), until);
        let Self { stored, mint, hlc, clock } = self;
        apply_renewal(stored, mint, hlc, WallTime(0), put, version, clock).write
    }

    fn receive(&mut self, record: &Record) {
        receive_delayed(&mut self.stored, record, &self.clock);
    }

    /// The visible versions with their expiries, which must be the same in both kinds of buckets.
    fn shown(&self, wall: u64) -> Vec<(Dot, u64)> {
        let [siblings, newest] = [Reconciliation::Siblings, Reconciliation::LastWriteWins]
            .map(|reconciliation| View::of(self.record(), reconciliation, WallTime(wall)).visible);
        assert_eq!(siblings, newest);
        siblings
            .iter()
            .map(|s| (s.dot, self.record().expiry_of(s).expect("it expires").0))
            .collect()
    }
}

/// Two replicas with a value that expires at 10.
fn pair() -> (Replica, Replica, Dot) {
    let (mut a, mut b) = (Replica::new(1), Replica::new(2));
    let put = a.put(DotSet::new(), 10);
    b.receive(&put.write);
    (a, b, put.dot)
}

#[test]
fn a_renewal_only_lengthens_and_keeps_its_value_from_collection() {
    let (mut a, _, version) = pair();
    a.renew(version, 50);
    a.renew(version, 20);
    assert_eq!((a.shown(49), a.shown(50)), (vec![(version, 50)], vec![]));
    let stable = a.record().context();
    assert!(!collectable(a.record(), WallTime(49), stable));
    assert!(collectable(a.record(), WallTime(50), stable));
}

#[test]
fn a_renewal_counts_for_the_twin_of_its_value() {
    let (mut a, mut b) = (Replica::new(1), Replica::new(2));
    let (first, mut second) = (a.put(DotSet::new(), 10), b.put(DotSet::new(), 10));
    second.write.expect_twin(second.dot);
    a.renew(first.dot, 50);
    a.receive(&second.write);
    assert!(a.record().writes().all(|twin| a.record().expiry_of(twin) == Some(WallTime(50))));
}

#[test]
fn a_concurrent_put_or_delete_wins_against_a_later_renewal() {
    for deletes in [false, true] {
        let (mut a, mut b, version) = pair();
        let seen = a.record().context_of_reader();
        let write = if deletes { a.write(Content::Tombstone, seen, 5) } else { a.put(seen, 5) };
        b.renew(version, 40);
        a.receive(&b.renew(version, 50));
        b.receive(&write.write);
        assert_eq!(a.record(), b.record());
        assert_eq!(a.shown(0), if deletes { vec![] } else { vec![(write.dot, 5)] });
        assert!(collectable(a.record(), WallTime(5), a.record().context()), "the renewal is void");
    }
}

#[test]
fn a_renewal_that_overtakes_its_value_survives_collection_and_puts() {
    let (mut a, _, version) = pair();
    let mut c = Replica::new(3);
    c.receive(&a.renew(version, 50));
    assert!(!collectable(c.record(), WallTime(49), c.record().context()));
    assert!(collectable(c.record(), WallTime(50), c.record().context()));
    let seen = ClientContext::of_view(c.record(), None).dots;
    a.receive(&c.put(seen, 5).write);
    assert_eq!(View::of(a.record(), Reconciliation::Siblings, WallTime(49)).visible.len(), 1);
}

#[test]
fn renewals_do_not_grow_a_record() {
    let (mut a, mut b, version) = pair();
    for round in 0..10_000 {
        // Both renew at once, and their counters also serve other keys.
        a.mint.next();
        let (left, right) = (a.renew(version, 20 + round), b.renew(version, 20 + round));
        a.receive(&right);
        b.receive(&left);
        assert!(a.record().siblings().len() == 3 && a.record().encoded_len() < 320, "{a:?}");
    }
    assert_eq!(b.shown(10_000), [(version, 10_019)]);
}

#[test]
fn renewals_between_puts_grow_neither_the_record_nor_a_chained_context() {
    let (mut a, _, mut version) = pair();
    let mut context = a.record().context_of_reader();
    for _ in 0..10_000 {
        a.renew(version, 50);
        let put = a.put(context, 10);
        (version, context) = (put.dot, put.reply_context);
        assert!(context.interval_count() == 1 && a.record().encoded_len() < 100, "{a:?}");
    }
}

#[test]
fn a_renewal_replaces_those_of_replaced_versions_even_in_a_shortened_context() {
    let (mut a, mut b, mut version) = pair();
    for round in 0..10 {
        a.renew(version, 50);
        let concurrent = b.put(DotSet::from_iter([version]), 10);
        a.receive(&concurrent.write);
        version = concurrent.dot;
        if round % 2 == 0 {
            let context = a.record().context().clone();
            assert!(shrink(&mut a.stored.record, &context));
            a.clock.dots.union_with(&context);
            a.clock.collected(&context);
        }
        assert_eq!(a.record().siblings().len(), 2);
    }
}

#[test]
fn a_lifetime_goes_wherever_its_value_goes_and_is_no_renewal() {
    let (mut a, mut b, _) = pair();
    let (put, lifetime) = (a.put(DotSet::new(), 10), core::time::Duration::from_micros(300));
    b.receive(&put.write.with_lifetime(put.dot, lifetime));
    let bytes = b.record().encode();
    assert_eq!(bytes.len(), b.record().encoded_len());
    let piece = Record::decode(&bytes).expect("a record").version(put.dot).expect("a sibling");
    assert_eq!(piece.lifetime_of(put.dot), Some(lifetime));
    assert!(!piece.has_renewals() && piece.writes().count() == 1);
    b.put(b.record().context().clone(), 10);
    assert!(!b.record().has_lifetimes());
}

#[test]
fn a_value_with_the_flag_of_a_renewal_is_refused() {
    let (mut a, _, version) = pair();
    let mut bytes = a.renew(version, 50).encode().to_vec();
    // The expiry, the request, the digest and the renewed dot follow the flags.
    let flags = bytes.len() - (8 + 16 + 16 + 9) - 1;
    assert_eq!(bytes[flags], 7);
    bytes[flags] = 6;
    assert_eq!(Record::decode(&bytes.into()), Err(DecodeRecordError::Flags(6)));
}

proptest! {
    #[test]
    fn replicas_agree_on_the_latest_expiry_of_each_version(
        steps in prop::collection::vec((0..3_usize, 0..6_u8, 1..100_u64), 1..40),
    ) {
        let mut replicas = [1, 2, 3].map(Replica::new);
        let (mut sent, mut expiries) = (Vec::new(), Vec::new());
        for (at, action, number) in steps {
            let replica = &mut replicas[at];
            match (action, replica.record().newest().map(|newest| newest.dot)) {
                (0, _) | (1 | 2, None) => {
                    let put = replica.put(replica.record().context_of_reader(), number);
                    expiries.push((put.dot, number));
                    sent.push(put.write);
                }
                (1 | 2, Some(version)) => {
                    expiries.push((version, number));
                    sent.push(replica.renew(version, number));
                }
                _ if sent.is_empty() => {}
                _ => replica.receive(&sent[usize::try_from(number).unwrap() % sent.len()]),
            }
            let record = replica.record();
            prop_assert_eq!(record.encode().len(), record.encoded_len());
            prop_assert_eq!(&Record::decode(&record.encode()).unwrap(), record);
            let mut joined = Record::new();
            record.pieces().for_each(|piece| _ = joined.merge(&piece));
            prop_assert_eq!(&joined, record);
        }
        for replica in &mut replicas {
            sent.iter().for_each(|message| replica.receive(message));
            sent.reverse();
        }
        let record = replicas[0].record();
        prop_assert!(replicas.iter().all(|replica| replica.record() == record));
        for version in record.writes() {
            let own = expiries.iter().filter(|(dot, _)| *dot == version.dot);
            prop_assert_eq!(record.expiry_of(version), own.map(|(_, at)| WallTime(*at)).max());
        }
    }
}
