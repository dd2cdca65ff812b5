//! Admission with the limits of a real node, in front of a cluster of one.

use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use dynamo_datatypes::{Command, Outcome, Summary};
use dynamo_messages::index::Index;
use dynamo_messages::{Mutation, ObjectReply, Options, RequestExtras, Update};
use dynamo_protocol::{Event, Genesis, GenesisMember, MemoryDisk, NodeConfig, Zone};
use dynamo_types::{
    Bucket, ClusterId, Format, Key, NodeId, ObjectName, PartitionCount, QuorumScope, Replication,
    RequestId, WallTime,
};
use dynamo_versioning::Content;

use super::*;

mod keyless;
mod pipelined;
mod tenants;

const NODE: NodeId = NodeId(1);
const SMALL: usize = 64 << 10;
/// Two objects of this size may be in progress at once.
const HALF: usize = 8 << 20;
const BUSY: Verdict = Verdict::Refuse(Refusal::Busy);
const NO_REPLICAS: Reply = Reply::Failed(Failure::NotEnoughReplicas { reached: 0, needed: 1 });

struct Shell {
    admission: Admission,
    node: Node,
    refused_reads: u64,
}

impl Shell {
    /// One turn may fill the whole room.
    fn new() -> Self {
        Self::with(Limits { turn_bytes_max: usize::MAX, ..real_limits() })
    }

    fn with(limits: Limits) -> Self {
        let member = GenesisMember {
            node: NODE,
            name: "only".into(),
            address: "localhost:7101".into(),
            http_address: "localhost:8101".into(),
            weight: 1,
            zone: Zone::default(),
        };
        let genesis = Genesis {
            cluster: ClusterId(1),
            replication: Replication::new(1).unwrap(),
            partition_count: PartitionCount::new(8).unwrap(),
            members: vec![member],
            ca_fingerprint: [0; 32],
        };
        let config = NodeConfig::new(NODE, &genesis, [7; 32], Format::NEWEST).unwrap();
        let node = Node::new(config, &MemoryDisk::default().recovered(), at(0), 42).unwrap();
        Self { admission: Admission::new(limits), node, refused_reads: 0 }
    }

    /// A request arrives at time 0.
    fn admit(&mut self, client: u64, request: Request) -> Verdict {
        self.admission.admit(&mut self.node, at(0), ClientId(client), request, self.refused_reads)
    }

    fn finish(&mut self, ms: u64, client: u64, reply: Reply) -> Option<Reply> {
        self.admission.finish(at(ms).monotonic, ClientId(client), reply, self.refused_reads)
    }

    /// The clients whose wait ends, each with the timeout that its request starts with, or with
    /// `None` if the request is refused.
    fn poll(&mut self, ms: u64) -> Vec<(u64, Option<u32>)> {
        let mut ended = Vec::new();
        while let Some((client, verdict)) = self.admission.poll(&mut self.node, at(ms)) {
            self.admission.check_invariants();
            ended.push((client.0, timeout_of(verdict)));
        }
        ended
    }

    /// Like [`poll`](Self::poll), with only whether each request starts.
    fn poll_starts(&mut self, ms: u64) -> Vec<(u64, bool)> {
        let ended = core::iter::from_fn(|| self.admission.poll(&mut self.node, at(ms)));
        let ended = ended.map(|(client, verdict)| (client.0, matches!(verdict, Verdict::Start(_))));
        let ended = ended.collect();
        self.admission.check_invariants();
        ended
    }

    fn wake_ms(&self) -> Option<u128> {
        self.admission.wake_at().map(|at| at.saturating_since(Instant::ZERO).as_millis())
    }
}

fn real_limits() -> Limits {
    Limits::new(Duration::from_secs(20), SMALL)
}

fn at(ms: u64) -> Now {
    Now { monotonic: Instant::ZERO + Duration::from_millis(ms), wall: WallTime(1 << 50) }
}

fn timeout_of(verdict: Verdict) -> Option<u32> {
    let Verdict::Start(mut request) = verdict else { return None };
    Access::of_kept(&mut request, &LargeKeys::new(Limits::new(PAUSE, 0))).options.timeout_ms
}

fn name() -> ObjectName {
    ObjectName { bucket: Bucket::new("b").unwrap(), key: Key::new("k").unwrap() }
}

fn get() -> Request {
    Request::Get {
        name: name(),
        options: Options { timeout_ms: Some(1_000), ..Options::default() },
    }
}

fn put(bytes: usize, timeout_ms: Option<u32>) -> Request {
    let content = Content::Value { bytes: vec![0; bytes].into(), content_type: "".into() };
    let options = Options { timeout_ms, ..Options::default() };
    Request::Mutate(Mutation { options, ..Mutation::new(name(), content, RequestId(1)) })
}

fn absent() -> Reply {
    Reply::Object(ObjectReply { siblings: Vec::new(), context: String::new() })
}

fn failed() -> Reply {
    Reply::Failed(Failure::StorageFull)
}

#[test]
fn a_put_waits_until_another_is_answered_or_overdue_but_only_for_half_its_timeout() {
    let mut shell = Shell::new();
    for client in [0, 1] {
        assert_eq!(timeout_of(shell.admit(client, put(HALF, None))), Some(20_000));
    }
    for (client, timeout_ms) in [(2, None), (3, None), (4, Some(600))] {
        assert!(shell.admit(client, put(HALF, timeout_ms)) == Verdict::Wait);
    }
    assert_eq!(shell.poll(0), []);
    assert_eq!(shell.finish(100, 1, failed()), Some(failed()));
    assert_eq!((shell.poll(100), shell.wake_ms()), (vec![(2, Some(19_900))], Some(300)));
    assert_eq!((shell.poll(300), shell.wake_ms()), (vec![(4, None)], Some(8_000)));
    assert_eq!((shell.poll(8_000), shell.wake_ms()), (vec![(3, Some(12_000))], None));
}

#[test]
fn a_turn_starts_only_its_share_even_if_the_requests_are_answered_at_once() {
    for request in [get(), put(600 << 10, Some(1_000))] {
        let mut shell = Shell::with(real_limits());
        shell.admission.keys.note_write(&name(), 600 << 10);
        let waits = (0..5).map(|client| shell.admit(client, request.clone()) == Verdict::Wait);
        assert_eq!(Vec::from_iter(waits), [false, false, true, true, true]);
        for client in [0, 1] {
            shell.finish(0, client, failed());
        }
        assert_eq!((shell.poll(0), shell.wake_ms()), (vec![], Some(0)));
        assert_eq!(shell.poll(1), [(2, Some(999)), (3, Some(999))]);
        assert_eq!((shell.poll(2), shell.wake_ms()), (vec![(4, Some(998))], None));
    }
}

#[test]
fn small_updates_of_a_large_collection_start_together_unless_they_list_it() {
    let add = Command::AddMembers { members: vec!["m".into()] };
    for (commands, does_wait) in [(vec![add.clone()], false), (vec![add, Command::Read], true)] {
        let mut shell = Shell::with(real_limits());
        shell.admission.keys.note_write(&name(), HALF);
        let update = Request::Update(Update::new(name(), commands, RequestId(2)));
        let waits = [0, 1, 2].map(|client| shell.admit(client, update.clone()) == Verdict::Wait);
        assert_eq!(waits, [false, does_wait, true]);
    }
}

#[test]
fn reads_of_a_large_field_take_their_share_of_a_turn() {
    let mut shell = Shell::with(real_limits());
    shell.admission.keys.note_write(&name(), HALF);
    let commands = vec![Command::GetFields { fields: vec!["f".into()] }];
    let read = Request::Update(Update::new(name(), commands, RequestId(2)));
    let waits = [0, 1].map(|client| shell.admit(client, read.clone()) == Verdict::Wait);
    assert_eq!(waits, [false, true]);
}

#[test]
fn small_puts_and_invalid_timeouts_never_wait() {
    let mut shell = Shell::new();
    assert!(matches!(shell.admit(0, put(2 * HALF, None)), Verdict::Start(_)));
    assert!(shell.admit(1, put(SMALL + 1, None)) == Verdict::Wait);
    for (client, request) in [(2, put(SMALL, None)), (3, put(SMALL + 1, Some(0)))] {
        assert!(shell.admit(client, request.clone()) == Verdict::Start(request));
    }
}

#[test]
fn a_short_command_for_a_large_value_waits_and_keeps_its_extras() {
    let mut shell = Shell::new();
    let mut extras = RequestExtras::default();
    extras.quorum = Some(QuorumScope::Local);
    let mut update = Update::new(name(), vec![Command::Delete], RequestId(2));
    shell.admit(0, put(2 * HALF, None));
    assert_eq!(shell.admit(1, Request::Update(update.clone()).with(extras)), Verdict::Wait);
    shell.finish(100, 0, failed());
    update.options.timeout_ms = Some(19_900);
    let started = Verdict::Start(Request::Update(update).with(extras));
    assert_eq!(shell.admission.poll(&mut shell.node, at(100)), Some((ClientId(1), started)));
}

#[test]
fn slow_disks_refuse_puts_of_any_size_and_no_get() {
    let mut shell = Shell::new();
    shell.node.note_disk_delay(at(0), NODE, Duration::from_secs(60));
    for (client, bytes) in [(0, 1), (1, HALF)] {
        assert!(shell.admit(client, put(bytes, None)) == Verdict::Refuse(Refusal::SlowDisks));
    }
    assert!(shell.admission.is_idle());
    assert_eq!(shell.admit(2, get()), Verdict::Start(get()));
}

#[test]
fn gets_take_turns_while_their_key_is_known_to_be_large() {
    let mut shell = Shell::new();
    shell.admission.keys.note_write(&name(), HALF);
    let verdicts = [0, 1, 2, 3].map(|client| shell.admit(client, get()));
    assert_eq!(
        verdicts,
        [Verdict::Start(get()), Verdict::Start(get()), Verdict::Wait, Verdict::Wait]
    );
    shell.finish(100, 1, failed());
    assert_eq!((shell.poll(100), shell.wake_ms()), (vec![(2, Some(900))], Some(500)));
    assert_eq!(shell.poll(500), [(3, None)]);

    // This reply shows that the object is small again.
    shell.finish(600, 0, absent());
    assert!((4..8).all(|client| shell.admit(client, get()) == Verdict::Start(get())));
    for client in [2, 4, 5, 6, 7] {
        shell.finish(700, client, absent());
    }
    assert!(shell.admission.is_idle());
}

#[test]
fn a_short_result_does_not_make_a_long_string_count_as_small() {
    let kind = dynamo_datatypes::Kind::String;
    let summary = Summary { kind, expires_at: None, expires_in: None };
    for (command, outcome, known) in [
        (Command::Length { kind }, Outcome::Integer(HALF.try_into().unwrap()), HALF),
        (Command::Describe, Outcome::Summary(Some(summary)), HALF),
        (Command::GetRange { start: 0, end: 0 }, Outcome::Value(Some("v".into())), HALF),
        (Command::Fields, Outcome::Failed(dynamo_datatypes::CommandError::WrongKind), HALF),
        (Command::Length { kind }, Outcome::Integer(1), 0),
        (Command::Describe, Outcome::Summary(None), 0),
        (Command::Get, Outcome::Value(Some("v".into())), 0),
    ] {
        let mut shell = Shell::new();
        shell.admission.keys.note_write(&name(), HALF);
        shell.admit(0, Request::Update(Update::new(name(), vec![command.clone()], RequestId(1))));
        shell.finish(1, 0, Reply::Updated(dynamo_messages::Updated::new(vec![outcome], None)));
        assert_eq!(shell.admission.keys.size_of(&name()), known, "after {command:?}");
    }
}

#[test]
fn a_transaction_weighs_as_much_as_all_its_keys_and_leaves_their_own_sizes_alone() {
    use dynamo_messages::{Commit, CommitOperation, Invalid, Snapshot};
    let named = |key| ObjectName { key: Key::new(key).unwrap(), ..name() };
    let snapshot = |last| Request::Snapshot(Snapshot::new(vec![name(), named(last)]));
    let mut shell = Shell::new();
    shell.admit(0, snapshot("refused"));
    let (reason, detail) = (Invalid::ValueTooLarge, String::new());
    shell.finish(0, 0, Reply::Failed(Failure::Invalid { reason, detail }));
    assert_eq!(shell.admission.keys.size_of(&name()), 0);
    shell.admit(0, get());
    shell.finish(0, 0, absent());
    shell.admission.keys.note_write(&named("large"), HALF);
    let sizes = ["refused", "large", "small"].map(snapshot);
    assert_eq!(sizes.map(|it| shell.admission.keys.size_of_read(&it)), [OBJECT_BYTES_MAX, HALF, 0]);

    let checks = [name(), named("large")].map(|name| CommitOperation::new(name, None));
    let commit = Request::Commit(Commit::new(checks.into(), RequestId(1)));
    let waits = [1, 2, 3].map(|client| shell.admit(client, commit.clone()) == Verdict::Wait);
    assert_eq!(waits, [false, false, true]);
}

#[test]
fn a_get_beyond_the_bound_of_the_queue_is_refused_at_once() {
    let mut shell = Shell::new();
    shell.admission.keys.note_write(&name(), 2 * HALF);
    assert_eq!(shell.admit(0, get()), Verdict::Start(get()));
    assert!((1..=256).all(|client| shell.admit(client, get()) == Verdict::Wait));
    assert_eq!(shell.admit(257, get()), BUSY);
}

#[test]
fn a_get_that_finds_no_memory_has_one_more_attempt_after_a_pause() {
    let mut shell = Shell::new();
    shell.admit(0, get());
    assert_eq!(shell.finish(0, 0, NO_REPLICAS), Some(NO_REPLICAS), "no read was refused");

    assert_eq!(shell.admit(1, get()), Verdict::Start(get()));
    shell.refused_reads += 1;
    assert_eq!(shell.finish(10, 1, NO_REPLICAS), None);
    assert_eq!((shell.poll(10), shell.wake_ms()), (vec![], Some(60)));
    assert_eq!(shell.poll(60), [(1, Some(940))]);
    assert_eq!(shell.finish(70, 1, NO_REPLICAS), Some(Refusal::Busy.reply()));
    assert!(shell.admission.is_idle());
}

#[test]
fn bulk_work_takes_turns_only_while_other_clients_ask_and_never_fails_for_that() {
    let mut shell = Shell::new();
    let starts = |shell: &mut Shell, ms, client| {
        let request = if client % 2 == 0 { get() } else { put(1, Some(1_000)) };
        let Shell { admission, node, .. } = shell;
        matches!(
            admission.admit_bulk(node, at(ms), ClientId(client), request, 0),
            Verdict::Start(_)
        )
    };
    assert!((100..200).all(|client| starts(&mut shell, 0, client)));
    assert!((3..67).all(|client| shell.admit(client, get()) == Verdict::Start(get())));
    assert_eq!((200..219).filter(|client| starts(&mut shell, 0, *client)).count(), 16);
    assert_eq!(shell.admit(2, get()), Verdict::Start(get()), "other clients never wait");

    shell.finish(10, 200, absent());
    assert_eq!(shell.poll(10), [(216, Some(990))]);
    assert_eq!(shell.wake_ms(), Some(250));
    assert_eq!(shell.poll(250), [(217, Some(750)), (218, Some(750))]);
    assert!(
        !starts(&mut shell, 999, 300) && (301..400).all(|client| starts(&mut shell, 1_000, client))
    );
}

#[test]
fn bulk_work_yields_in_proportion_to_the_recent_rate_of_other_clients() {
    // Each phase is a second, with this many evenly spaced requests.
    for (rates, expected) in [
        (&[4, 4, 4][..], 256),
        (&[16, 16], 64),
        (&[4, 500], 16),
        (&[500, 4], 16),
        (&[500, 4, 4], 256),
        (&[500, 0, 4], 256),
    ] {
        let Shell { admission, node, .. } = &mut Shell::new();
        let (mut clients, mut now) = ((1..).map(ClientId), at(0));
        for (second, rate) in (0..).zip(rates) {
            for number in 0..*rate {
                now = at(1_000 * second + 1_000 * number / rate);
                admission.admit(node, now, clients.next().unwrap(), get(), 0);
            }
        }
        let verdicts =
            clients.take(300).map(|client| admission.admit_bulk(node, now, client, get(), 0));
        assert_eq!(verdicts.filter(|it| *it != Verdict::Wait).count(), expected, "{rates:?}");
        admission.check_invariants();
    }
}

fn indexing_shell() -> Shell {
    let (mut shell, mut disk) = (Shell::new(), MemoryDisk::default());
    let index = Request::PutIndex(Index::new(name().bucket, "i".into(), vec!["a[]".into()]));
    shell.node.handle(at(0), Event::Requested { client: ClientId(0), request: index });
    while disk.poll_effect(&mut shell.node, at(0)).is_some() {}
    shell
}

#[test]
fn a_small_write_waits_like_a_large_one_if_it_may_have_many_index_rows() {
    let write = |content| Request::Mutate(Mutation::new(name(), content, RequestId(1)));
    let tagged = |elements| {
        let value = alloc::format!(r#"{{"a": {:?}}}"#, vec![0; elements]);
        write(Content::Value { bytes: value.into(), content_type: "".into() })
    };
    for (request, in_progress) in [
        (tagged(3), 1000),
        (put(4000, None), 1000),
        (tagged(256), 125),
        (write(Content::Tombstone), 1000),
    ] {
        let mut shell = indexing_shell();
        let starts =
            |client: &u64| matches!(shell.admit(*client, request.clone()), Verdict::Start(_));
        assert_eq!((1..=1000).filter(starts).count(), in_progress);
    }
}

#[test]
fn small_writes_that_wait_for_indexing_have_a_bound_on_their_memory() {
    let mut shell = indexing_shell();
    let value = alloc::format!(r#"{{"a": "{}"}}"#, " ".repeat(60_000));
    let content = Content::Value { bytes: value.into(), content_type: "".into() };
    let request = Request::Mutate(Mutation::new(name(), content, RequestId(1)));
    let waits = |client: &u64| matches!(shell.admit(*client, request.clone()), Verdict::Wait);
    let waiting = (1..=2000).filter(waits).count();
    assert!((200..(32 << 20) / 60_000).contains(&waiting), "{waiting}");
}
