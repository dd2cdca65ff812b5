//! Golden bytes of a node: its database rows, the encoded values inside its messages, and the
//! digests that nodes compare. All must stay as they were released.
//!
//! `dynamo-messages` has the golden bytes of the messages themselves.

use bytes::Bytes;
use dynamo_ledger::{ForcedPlan, LedgerNames, Proposer, Won};
use dynamo_membership::{
    BucketEntry, BucketTable, Genesis, GenesisMember, Gossip, GossipConfig, GossipEffect,
    GossipEvent, Member, MemberStatus, Members, WantedLayout,
};
use dynamo_merkle::iblt::{Encoder, ItemId, ItemSet, Salt};
use dynamo_merkle::{ItemDigest, Sum, SumTree, TreeKey};
use dynamo_protocol::Column;
use dynamo_protocol::rows::{
    self, CheckpointNames, JournalEntry, JournalRow, RecordChange, Report,
};
use dynamo_register::acceptor::Memory;
use dynamo_register::{AcceptorState, Answer, Ballot, Register, Request, Stage, Vote};
use dynamo_ring::{ReplicaSet, Zone};
use dynamo_types::{
    ActorId, Bucket, BucketSettings, CheckpointName, ClusterId, Instant, Key, NodeId, ObjectName,
    PartitionCount, PartitionId, Position, Profile, Replication, RequestId, WallTime, golden,
};
use dynamo_versioning::{
    BodyDigest, ClientContext, Content, ContextKey, Dot, DotClock, DotMint, DotSet, Hlc,
    HybridClock, OwnWrite, Put, Record, Sibling, StoredRecord, apply_renewal,
};

/// The seals of the released files, from format 1 on. Format 5 has no samples in this crate.
const SEALS: [&str; 6] = [
    "f68195b7d71a66cd1047ac8894daecc3",
    "0451b000122b557b3eae4157ac28b005",
    "0a0a489cdc6eddedc476c6407db090b7",
    "dfa19c35bd281294e77c27417e65f39f",
    "missing",
    "e1d59301f4828d5d87b12f8a815458dc",
];

#[test]
fn rows_values_and_digests_keep_their_released_bytes() {
    let samples = [rows(), registers(), ledgers(), memberships(), digests()].concat();
    let formats = golden::check(env!("CARGO_MANIFEST_DIR"), &SEALS, &samples);
    for (name, bytes) in rows() {
        let found = match name {
            "object_key" | "hint_key" => continue,
            "index_head" => rows::format_of(Column::Meta, &[rows::INDEX], &bytes),
            _ if name.ends_with("_key") => rows::format_of(Column::Meta, &bytes, &Bytes::new()),
            _ if name.starts_with("object") => rows::format_of(Column::Objects, b"", &bytes),
            _ if name.starts_with("hint") => rows::format_of(Column::Hints, b"", &bytes),
            _ => continue,
        };
        assert_eq!(found, Some(formats[name]), "the format of {name} in `rows::format_of`");
    }
    for (sample, bytes) in samples.iter().filter(|s| ["bucket", "bucket_removal"].contains(&s.0)) {
        let found = rows::format_of(Column::Meta, &rows::bucket_key(&name().bucket), bytes);
        assert_eq!(found, Some(formats[*sample]), "the format of {sample} in `rows::format_of`");
    }
}

type Samples = Vec<(&'static str, Bytes)>;

const SECRET: [u8; 32] = [7; 32];
const PARTITION: PartitionId = PartitionId(513);

fn name() -> ObjectName {
    ObjectName { bucket: Bucket::new("carts").unwrap(), key: Key::new("customer/42").unwrap() }
}

fn fields() -> dynamo_terms::Definition {
    dynamo_terms::Definition::new(["address.city", "tags[]"]).unwrap()
}

fn dot(actor: u64, counter: u64) -> Dot {
    Dot::new(ActorId(actor), counter)
}

fn dots() -> DotSet {
    let mut dots: DotSet = [dot(1, 1), dot(0xaaaa_bbbb_cccc_dddd, 300)].into_iter().collect();
    dots.insert_interval(ActorId(1), 4, 9);
    dots
}

fn checkpoint_name() -> CheckpointName {
    CheckpointName { process: ActorId(0xaaaa_bbbb_cccc_dddd), number: 7 }
}

fn value() -> Content {
    Content::Value { bytes: "milk".into(), content_type: "text/plain".into() }
}

/// A record of one version that replaced `replaced` others of its actor.
fn version(actor: u64, replaced: u64, content: Content, expires_at: Option<WallTime>) -> Record {
    let mut context = DotSet::new();
    context.insert_interval(ActorId(actor), 0, replaced + 1);
    let sibling = Sibling {
        dot: dot(actor, replaced + 1),
        hlc: Hlc(0x1111),
        content,
        expires_at,
        request: RequestId(0x2222),
        digest: BodyDigest(0x3333),
    };
    Record::from_parts(context, Hlc(0x4444), vec![sibling]).unwrap()
}

/// Two siblings, a value that expires and a delete, each with the versions that it replaced.
fn siblings() -> Record {
    let mut record = version(1, 200, value(), Some(WallTime(99)));
    record.merge(&version(2, 1, Content::Tombstone, None));
    record
}

/// A value with a renewal.
fn renewed() -> StoredRecord {
    let mut stored = StoredRecord { record: version(2, 0, value(), Some(WallTime(99))), own: None };
    let put = Put {
        context: DotSet::new(),
        context_hlc: Hlc::ZERO,
        content: Content::Tombstone,
        expires_at: Some(WallTime(0x0506)),
        request: RequestId(0x5555),
        digest: BodyDigest(0x6666),
        covers_all_held: false,
        may_extend: false,
    };
    let (mint, clock) = (&mut DotMint::new(ActorId(3)), &mut HybridClock::new());
    apply_renewal(&mut stored, mint, clock, WallTime(0), put, dot(2, 1), &DotClock::new());
    stored
}

fn rows() -> Samples {
    let position = Position::of_object(&name());
    let own = OwnWrite { actor: ActorId(1), counter: 201 };
    let object = StoredRecord { record: siblings(), own: Some(own) };
    let hint = StoredRecord { record: version(2, 0, value(), None), own: None };
    let mut names = CheckpointNames::of_process(ActorId(5));
    names.take();
    let names = CheckpointNames::of_process(ActorId(6)).after(names);
    let large = Content::Value { bytes: vec![0; 4096].into(), content_type: "text/plain".into() };
    let head = rows::Head::of(&version(2, 1, large, Some(WallTime(99))), 0x0708).unwrap();
    let report = Report { dots: dots(), checkpoints: vec![checkpoint_name()] };
    vec![
        ("object_key", rows::object_key(&name())),
        ("object", object.encode()),
        ("object_renewed", renewed().encode()),
        ("hint_renewed", rows::encode_hint(true, &renewed())),
        ("hint_key", rows::hint_key(NodeId(0x0b0b), position, &name())),
        ("hint_acknowledging", rows::encode_hint(true, &hint)),
        ("hint_best_effort", rows::encode_hint(false, &hint)),
        ("hint_minted", rows::Hint { acknowledging: true, minted: dots(), stored: hint }.encode()),
        ("bucket_key", rows::bucket_key(&name().bucket)),
        ("members_key", rows::members_key()),
        ("register_key", rows::register_key(PARTITION)),
        ("leftover_key", rows::leftover_key(PARTITION)),
        ("wanted_layout_key", rows::wanted_layout_key()),
        ("settings_known_key", rows::settings_known_key()),
        ("unfinished_key", rows::unfinished_key(PARTITION)),
        ("lost_votes_key", rows::lost_votes_key(PARTITION)),
        ("time_key", rows::time_key()),
        ("time", rows::TimeRow(WallTime(0x0506)).encode()),
        ("index_key", rows::index_key(&name().bucket, Position::of_object(&name()), &name().key)),
        ("index_build_key", rows::index_build_key()),
        ("index_build_under_way", rows::IndexBuild::Before(rows::object_key(&name())).encode()),
        ("index_build_complete", rows::IndexBuild::Complete.encode()),
        ("sorted_index_key", rows::sorted_index_key(&name().bucket, &name().key)),
        ("sorted_index_build_key", rows::sorted_index_build_key()),
        ("index_purge_key", rows::index_purge_key()),
        ("index_head", head.encode()),
        ("head_stamp_key", rows::head_stamp_key(PARTITION)),
        ("head_fill_key", rows::head_fill_key()),
        ("definitions_key", rows::definitions_key(&name().bucket)),
        (
            "term_key",
            dynamo_replica::IndexId::of(&name().bucket, &fields()).row_key(&[b"term", b"key"]),
        ),
        ("journal_key", rows::journal_key(0x0102)),
        ("journal", journal().encode(WallTime(0x0506))),
        ("checkpoint_names_key", rows::names_key()),
        ("checkpoint_names", names.encode()),
        ("report_key", rows::report_key(PARTITION, NodeId(0x0b0b))),
        ("report", report.encode()),
        ("checkpoint_key", rows::checkpoint_key(PARTITION)),
        ("checkpoint", checkpoint().encode()),
    ]
}

fn journal() -> JournalRow {
    let entry = JournalEntry {
        hint: false,
        partition: PARTITION,
        dot: dot(9, 3),
        position: Position(1 << 100),
        request: RequestId(0x2222),
        digest: BodyDigest(0x3333),
    };
    let change =
        RecordChange { position: Position(1 << 100), sum: Sum(5), records: -1, bytes: -300 };
    JournalRow {
        entries: vec![entry, JournalEntry { hint: true, ..entry }],
        changes: vec![change],
        collected: vec![(PARTITION, dots())],
    }
}

fn checkpoint() -> rows::Checkpoint {
    let items = [1, 2].map(|place| (Position(place << 120), ItemDigest(place << 64 | 9)));
    rows::Checkpoint {
        journal: 5,
        records: 2,
        bytes: 700,
        clock: DotClock { dots: dots(), horizon: [dot(1, 1)].into_iter().collect() },
        tree: SumTree::of(PartitionCount::new(8).unwrap(), 1, items),
        incomplete: true,
        adopted: vec![checkpoint_name()],
    }
}

fn set(nodes: [u64; 3]) -> ReplicaSet {
    ReplicaSet::new(&nodes.map(NodeId)).unwrap()
}

/// Partition configurations at each stage, what acceptors store and answer about them, and the
/// target layout.
fn registers() -> Samples {
    let first = Register::first(set([3, 1, 2]));
    let fenced = first.propose(4, set([3, 1, 4])).unwrap();
    let at = |stage| {
        let movement = fenced.movement.map(|movement| dynamo_register::Move { stage, ..movement });
        Register { movement, ..fenced }
    };
    let adopting = at(Stage::Synced).propose(5, set([3, 1, 4])).unwrap();
    let given_up = [NodeId(2)].into_iter().collect();
    let forced = Register::force(&[first], set([3, 1, 4]), &given_up).unwrap().register;
    let ballot: Ballot = fenced.movement.unwrap().ballot;
    let state = |register, promised, may_vote, memory| {
        AcceptorState { register, promised, may_vote, memory }.encode()
    };
    let asking = Memory::Asking { told: [NodeId(1), NodeId(2)].into_iter().collect() };
    let answer = |vote| Answer { vote, register: fenced, promised: Some(ballot) }.encode();
    let wanted = WantedLayout::after(None, NodeId(7), Some(vec![set([3, 1, 2]), set([9, 2, 3])]));
    let (tag, digest) = adopting.tag_and_digest();
    vec![
        ("register", first.encode()),
        ("register_fenced", fenced.encode()),
        ("register_synced", at(Stage::Synced).encode()),
        ("register_decided", at(Stage::Decided).encode()),
        ("register_committed", at(Stage::Committed).encode()),
        ("register_adopting", adopting.encode()),
        ("register_forced", forced.encode()),
        ("register_tag", Bytes::copy_from_slice(&tag.0.get().to_be_bytes())),
        ("register_digest", number(digest)),
        ("acceptor", state(fenced, Some(ballot), true, Memory::Whole)),
        ("acceptor_asking", state(first, None, false, asking)),
        ("acceptor_abstaining", state(first, None, false, Memory::Abstains { through: 3 })),
        ("request_promise", Request::Promise(fenced).encode()),
        ("request_accept", Request::Accept(fenced).encode()),
        ("request_learn", Request::Learn(fenced).encode()),
        ("answer", answer(None)),
        ("answer_promised", answer(Some(Vote::Promised(ballot)))),
        ("answer_accepted", answer(Some(Vote::Accepted(ballot)))),
        ("answer_barred", answer(Some(Vote::Barred(ballot)))),
        ("wanted_layout", wanted.encode()),
        ("wanted_layout_cancelled", WantedLayout::after(Some(&wanted), NodeId(8), None).encode()),
    ]
}

/// A ledger's name, its versions, and a replica's report of it.
fn ledgers() -> Samples {
    let (mut home, hlc) = (Proposer::new(NodeId(1), ActorId(0x0c0d)), Hlc(0x1111));
    let round = home.take_over(ForcedPlan::new(2, 5 << 80), hlc);
    let promise = round.proposal().clone();
    let Won::Promise(round) = home.won(round, hlc) else { panic!("a takeover has two rounds") };
    home.won(round, hlc);
    let (dot, request, digest) = (home.next_dot(), RequestId(0x2222), BodyDigest(0x3333));
    let sibling = Sibling { dot, hlc, content: value(), expires_at: None, request, digest };
    let lock = ObjectName { bucket: Bucket::parse(":locks").unwrap(), ..name() };
    home.write(&lock, sibling, &Record::new());
    let entry = home.propose(hlc).proposal().clone();
    let ledger = LedgerNames::new(PartitionCount::new(1024).unwrap()).of(PARTITION);
    vec![
        ("ledger_key", rows::object_key(&ledger)),
        ("ledger_promise", promise.encode()),
        ("ledger_entry", entry.encode()),
        ("ledger_report", dynamo_ledger::Report::of(&entry, &promise).unwrap().encode()),
    ]
}

fn genesis() -> Genesis {
    let member = |node: u64| GenesisMember {
        node: NodeId(node),
        name: format!("node-{node}"),
        address: format!("10.0.0.{node}:7100"),
        http_address: format!("10.0.0.{node}:8100"),
        weight: u32::try_from(node).unwrap(),
        zone: Zone::new(format!("z{}", node % 3)),
    };
    Genesis {
        cluster: ClusterId(77),
        replication: Replication::new(3).unwrap(),
        partition_count: PartitionCount::new(64).unwrap(),
        members: (1..=5).map(member).collect(),
        ca_fingerprint: [9; 32],
    }
}

/// The genesis, members and bucket settings, and how two nodes compare what they know of them.
fn memberships() -> Samples {
    let genesis = genesis();
    let members = Members::of_genesis(&genesis);
    let mut more = members.clone();
    let fifth: &Member = members.get(NodeId(5)).unwrap();
    more.merge_member(NodeId(5), &Member { status: MemberStatus::Leaving, ..fifth.clone() });
    let mut gossips = [members, more.clone()]
        .map(|members| Gossip::new(Instant::ZERO, GossipConfig::new(NodeId(1)), members, 1));
    // The second node sends a digest, the first one a summary, and the second one what differs.
    let mut say = |at: usize, event| {
        gossips[at].handle(Instant::ZERO, event);
        match gossips[at].poll_effect() {
            Some(GossipEffect::Send { bytes, .. }) => bytes,
            other => panic!("{other:?}"),
        }
    };
    let from = NodeId(2);
    let digest = say(1, GossipEvent::Connected(from));
    let summary = say(0, GossipEvent::Received { from, bytes: digest.clone() });
    let entries = say(1, GossipEvent::Received { from, bytes: summary.clone() });

    let mut table = BucketTable::new(genesis.replication);
    let settings = BucketSettings::of_profile(Profile::Timestamp, genesis.replication);
    let bucket: BucketEntry = table.set(&name().bucket, settings).unwrap();
    let mut revoked = dynamo_membership::RevocationList::default();
    let (key, holder) = ([7; 32], "shop.client.dynamo".into());
    revoked.merge([dynamo_messages::Revocation { key, revoked_at: WallTime(99), holder }]);
    let mut indexed = table.clone();
    indexed.create_index(&name().bucket, ("by-city", &fields()), WallTime(0x0506)).unwrap();
    let groups = table.groups().iter().flat_map(|group| group.to_be_bytes());
    vec![
        ("genesis_fingerprint", Bytes::copy_from_slice(&genesis.fingerprint())),
        ("genesis_layout_digest", Bytes::copy_from_slice(&genesis.layout().digest())),
        ("members", more.encode()),
        ("gossip_digest", digest),
        ("gossip_summary", summary),
        ("gossip_entries", entries),
        ("bucket", bucket.encode()),
        ("bucket_removal", table.clone().remove(&name().bucket).unwrap().encode()),
        ("bucket_indexes", BucketTable::encode_indexes(indexed.indexes(&name().bucket).unwrap())),
        ("buckets_fingerprint_with_indexes", number(indexed.fingerprint())),
        ("revocations", revoked.encode()),
        ("revocations_fingerprint", number(revoked.fingerprint())),
        ("bucket_groups", groups.collect()),
        ("buckets_fingerprint", number(table.fingerprint())),
    ]
}

/// Digests that all nodes must compute alike, and contexts, which clients carry from one node to
/// another.
fn digests() -> Samples {
    let tree_key = TreeKey::derive(&SECRET);
    let item = |name: &[u8]| ItemDigest::of(&tree_key, name, b"dots");
    let items = [1, 2, 3].map(|byte| ItemId::of(Salt(4), item(&[byte])));
    let mut symbols = Vec::new();
    let row = Encoder::new(ItemSet::new(items).unwrap()).batch(8);
    (0..).zip(row).for_each(|(place, symbol)| symbol.write(place, 3, &mut symbols));
    let context = ClientContext { dots: dots(), hlc_max: Hlc(5), fastest: Some(NodeId(3)) };
    let context = context.seal(&ContextKey::derive(&SECRET), ClusterId(77), &name()).unwrap();
    vec![
        ("versions_digest", number(siblings().versions_digest().0)),
        ("body_digest", number(BodyDigest::of(&value(), Some(WallTime(99)), &dots()).0)),
        ("tree_item_digest", number(item(b"short").0)),
        ("tree_item_digest_of_long_name", number(item(&[5; 200]).0)),
        ("difference_symbols", symbols.into()),
        ("client_context", context.into()),
    ]
}

fn number(number: u128) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}
