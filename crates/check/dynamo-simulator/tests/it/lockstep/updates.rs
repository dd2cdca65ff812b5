//! Updates of typed values (protocol rule 10).

mod bad_nodes;
mod collections;
pub(crate) mod entry_answers;
mod hidden_shares;
mod long_work;
mod scripts;
mod starts;
mod takeovers;
mod void_records;

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_datatypes::Outcome::{Failed, Flag, Integer};
use dynamo_datatypes::{Command, CommandError, Kind, Outcome, Presence, State};
use dynamo_messages::{
    Failure, Invalid, ListedKey, Mutation, Options, PeerMessage, Reply, Request, RequestExtras,
    Update, Updated,
};
use dynamo_protocol::{Column, rows};
use dynamo_simulator::network::Sites;
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::{Asked, Script, join, leave};
use dynamo_types::{
    Bucket, BucketSettings, Degraded, Expiry, Format, Key, ObjectName, PartitionCount, PartitionId,
    Position, Profile, QuorumMet, QuorumScope, RequestId,
};
use dynamo_versioning::{Content, Record, StoredRecord};

use super::{MINUTE, SECOND, is_invalid, is_unknown, messages, node, settings_of};
use crate::steps::committed;

const INCR: Command = Command::Increment { by: 1 };

fn name(key: &str) -> ObjectName {
    ObjectName { bucket: Bucket::redis(0), key: Key::new(key.to_owned()).unwrap() }
}

fn add(member: &'static str) -> Command {
    Command::AddMembers { members: vec![member.into()] }
}

fn set_if_absent(value: &'static str) -> Command {
    let only_if = Some(Presence::Absent);
    Command::Set { value: value.into(), expiry: None, only_if, returns_old: false }
}

fn value(text: &'static str) -> Outcome {
    Outcome::Value(Some(text.into()))
}

fn members(names: &[&'static str]) -> Outcome {
    Outcome::Members(names.iter().map(|name| (*name).into()).collect())
}

/// A cluster with the key "k" of a Redis bucket.
struct Typed {
    script: Script,
    /// The key's replicas, its home first.
    replicas: Vec<HostIndex>,
    others: Vec<HostIndex>,
    requests: u128,
}

impl Typed {
    fn new(nodes: u8) -> Self {
        Self::of(Script::lockstep_with(nodes, 3, |options| options.settling_period = 10 * SECOND))
    }

    fn of(mut script: Script) -> Self {
        let layout = script.config().layout.clone();
        let (_, set) = layout.replicas_of(Position::of_object(&name("k")));
        let replicas: Vec<HostIndex> = set.iter().map(|id| script.host_of(id)).collect();
        let others = script.hosts().into_iter().filter(|at| !replicas.contains(at)).collect();
        Self { script, replicas, others, requests: 0 }
    }

    fn three(&self) -> [HostIndex; 3] {
        self.replicas[..].try_into().unwrap()
    }

    fn update(&mut self, commands: &[Command]) -> Update {
        self.requests += 1;
        Update::new(name("k"), commands.to_vec(), RequestId(self.requests))
    }

    /// Sends a command, and does not wait for the answer.
    fn ask(&mut self, at: HostIndex, command: Command) -> Asked {
        let mut update = self.update(&[command]);
        update.options.timeout_ms = Some(20_000);
        self.script.ask(at, Request::Update(update))
    }

    fn outcome(&self, asked: Asked) -> Outcome {
        updated(self.script.answer(asked).expect("an answer")).outcomes[0].clone()
    }

    fn send(&mut self, at: HostIndex, update: Update) -> Reply {
        let asked = self.script.ask(at, Request::Update(update));
        self.script.wait_for(3 * SECOND, SECOND / 10, |script| script.answer(asked).is_some());
        self.script.answer(asked).expect("every request is answered").clone()
    }

    fn reply(&mut self, at: HostIndex, commands: &[Command]) -> Reply {
        let update = self.update(commands);
        self.send(at, update)
    }

    fn run(&mut self, at: HostIndex, command: Command) -> Outcome {
        updated(&self.reply(at, &[command])).outcomes[0].clone()
    }

    fn members(&mut self, at: HostIndex) -> Outcome {
        self.run(at, Command::Members { kind: Kind::Set })
    }

    fn record(&self, at: HostIndex) -> Record {
        let row = self.script.disk(at).peek(Column::Objects, &rows::object_key(&name("k")));
        row.map_or_else(Record::new, |row| StoredRecord::decode(row).unwrap().record)
    }

    fn entries(&self, at: HostIndex) -> usize {
        State::of_record(&self.record(at)).unwrap().entries()
    }

    fn count_sent(&mut self, is_wanted: fn(&PeerMessage) -> bool) -> usize {
        messages(&mut self.script).filter(|message| is_wanted(message)).count()
    }
}

fn updated(reply: &Reply) -> &Updated {
    match reply.plain() {
        Reply::Updated(updated) => updated,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_home_orders_the_updates_of_all_nodes_and_reads_stay_where_they_arrive() {
    let mut cluster = Typed::new(5);
    let home = cluster.replicas[0];
    cluster.script.faults().held_disks.insert(home);
    let mut asked = Vec::new();
    for at in cluster.script.hosts() {
        let update = cluster.update(&[INCR, INCR]);
        asked.push(cluster.script.ask(at, Request::Update(update)));
    }
    cluster.script.release_disks();
    let replies = asked.iter().map(|asked| cluster.script.answer(*asked).unwrap());
    let counts: Vec<Outcome> = replies.flat_map(|reply| updated(reply).outcomes.clone()).collect();
    assert_eq!(counts, (1..=10).map(Integer).collect::<Vec<_>>());
    assert_eq!(cluster.script.counters(home).updates_coordinated, 5);
    assert_eq!(cluster.entries(home), 3, "one run, one deadline and one share");
    cluster.script.seen().sent.clear();
    let reply = cluster.reply(cluster.others[0], &[Command::Get]);
    assert_eq!(reply, Reply::Updated(Updated::new(vec![value("10")], None)));
    assert_eq!(
        cluster
            .count_sent(|sent| !matches!(sent, PeerMessage::Read(_) | PeerMessage::ReadReply(_))),
        0
    );
}

#[test]
fn a_refused_condition_and_a_failed_atomic_update_write_nothing() {
    let mut cluster = Typed::new(3);
    let once = set_if_absent("x");
    assert_eq!(cluster.run(node(1), once.clone()), Flag(true));
    let written = cluster.script.object_rows_written();
    assert_eq!(
        cluster.reply(node(2), &[once]),
        Reply::Updated(Updated::new(vec![Flag(false)], None))
    );
    let mut atomic = cluster.update(&[Command::Delete, Command::set(vec![0; 1025])]);
    atomic.atomic = true;
    let outcomes = vec![Flag(true), Failed(CommandError::TooLarge)];
    assert_eq!(cluster.send(node(3), atomic), Reply::Updated(Updated::new(outcomes, None)));
    assert_eq!(cluster.script.object_rows_written(), written);
}

#[test]
fn a_repeated_increment_counts_once_at_any_node() {
    let mut cluster = Typed::new(5);
    let mut first = cluster.update(&[INCR]);
    cluster.send(node(1), first.clone());
    cluster.run(node(1), INCR);
    cluster.script.isolate(cluster.replicas[0], true);
    first.retry = true;
    for at in [cluster.replicas[1], cluster.others[0]] {
        let reply = cluster.send(at, first.clone());
        assert!(updated(&reply).is_repeat && updated(&reply).receipt.is_some());
        assert_eq!(updated(&reply).outcomes, [Integer(1)]);
    }
    first.commands = vec![Command::Increment { by: 2 }];
    assert!(is_invalid(&cluster.send(cluster.replicas[1], first), Invalid::RequestIdReused));
}

#[test]
fn both_sides_of_a_split_count_and_a_side_without_a_replica_only_adds() {
    let mut cluster = Typed::new(5);
    let ([home, second, _], alone) = (cluster.three(), cluster.others[0]);
    cluster.run(home, Command::Increment { by: 5 });
    cluster.script.isolate(home, true);
    cluster.script.isolate(alone, true);
    assert_eq!(cluster.reply(home, &[INCR]).into_parts().1.quorum, QuorumMet::Degraded);
    assert_eq!(cluster.run(second, INCR), Integer(6));
    for command in [Command::Get, Command::Delete] {
        let reply = cluster.reply(alone, &[command]);
        assert!(matches!(reply, Reply::Failed(Failure::NotEnoughReplicas { .. })), "{reply:?}");
    }
    assert_eq!(cluster.run(alone, INCR), Integer(1));
    let reply = cluster.reply(alone, &[INCR, Command::Delete]);
    assert_eq!(updated(&reply).outcomes, [Integer(2), Failed(CommandError::Unavailable)]);
    assert_eq!(cluster.run(alone, Command::Get), value("2"));
    cluster.script.isolate(home, false);
    cluster.script.isolate(alone, false);
    cluster.script.wait(MINUTE);
    assert_eq!(cluster.run(alone, Command::Get), value("9"));
}

#[test]
fn each_site_has_its_own_home_under_a_local_quorum() {
    let sites = Sites { count: 2, round_trip: Duration::ZERO };
    let mut cluster =
        Typed::of(Script::lockstep_with(6, 4, |options| options.network.sites = Some(sites)));
    let mut extras = RequestExtras::default();
    extras.quorum = Some(QuorumScope::Local);
    for at in cluster.script.hosts() {
        let update = Request::Update(cluster.update(&[INCR])).with(extras);
        assert_eq!(cluster.script.request(at, update).into_parts().1.quorum, QuorumMet::Local);
    }
    for site in 0..2 {
        let home = cluster.replicas.iter().find(|at| sites.of(**at) == site).unwrap();
        assert_eq!(cluster.script.counters(*home).updates_coordinated, 3);
    }
    assert_eq!(cluster.run(node(1), Command::Get), value("6"));
}

#[test]
fn typed_buckets_take_only_commands_and_need_the_new_format() {
    let mut cluster = Typed::new(3);
    let (bucket, options) = (Bucket::redis(0), Options::default());
    for request in [
        Request::Get { name: name("k"), options },
        Request::Mutate(Mutation::new(name("k"), Content::Tombstone, RequestId(1))),
        Request::Renew { name: name("k"), expiry: Expiry::Never, options },
        Request::Update(Update::new(dynamo_simulator::script::name("k"), vec![INCR], RequestId(1))),
    ] {
        assert!(is_invalid(&cluster.script.request(node(1), request), Invalid::Option));
    }
    let plain = settings_of(Profile::BusinessLogic);
    let put = |settings| Request::PutBucket { bucket: bucket.clone(), settings };
    for settings in
        [settings_of(Profile::Timestamp), BucketSettings { expiry: Some(MINUTE), ..plain }]
    {
        assert!(is_invalid(&cluster.script.request(node(1), put(settings)), Invalid::Settings));
    }
    cluster.script.request(node(1), put(BucketSettings { w: 3, ..plain }));
    cluster.script.isolate(node(2), true);
    cluster.script.restart(node(2));
    cluster.script.await_start(node(2));
    let (reply, extras) =
        cluster.script.request(node(2), Request::GetBucket { bucket: bucket.clone() }).into_parts();
    assert!(matches!(reply, Reply::Bucket { settings, .. } if settings.w == 3));
    assert_eq!(extras.policy(0).degraded, Degraded::Serve);

    let mut old = Typed::of(Script::lockstep_with(3, 3, |options| {
        options.programs = Programs::Old(Format(2))
    }));
    assert!(is_invalid(&old.reply(node(1), &[INCR]), Invalid::Unsupported));
    assert!(is_invalid(&old.script.request(node(1), put(plain)), Invalid::Unsupported));
}

#[test]
fn a_typed_bucket_is_listed_from_a_position_and_emptied_and_its_rows_are_collected() {
    let mut cluster = Typed::new(5);
    let (bucket, options) = (Bucket::redis(0), Options::default());
    let mut wanted = Vec::new();
    for (key, command, kind) in
        [("a", INCR, Kind::String), ("b", add("m"), Kind::Set), ("c", INCR, Kind::String)]
    {
        cluster.send(node(1), Update::new(name(key), vec![command], RequestId(1)));
        wanted.push(ListedKey { key: name(key).key, kind: Some(kind) });
    }
    wanted.sort_by_key(|listed| Position::of(&bucket, &listed.key));
    cluster.reply(node(1), &[INCR, Command::Delete]);
    let list = |cluster: &mut Typed, after| {
        let request = Request::ListFrom {
            bucket: bucket.clone(),
            after,
            prefix: "".into(),
            limit: 2,
            options,
        };
        cluster.script.request(node(2), request)
    };
    let next = Some(Position::of(&bucket, &wanted[1].key));
    assert_eq!(list(&mut cluster, None), Reply::Listed { keys: wanted[..2].to_vec(), next });
    assert_eq!(list(&mut cluster, next), Reply::Listed { keys: wanted[2..].to_vec(), next: None });
    let delete = Request::DeleteKeys { bucket: bucket.clone(), after: None, options };
    assert_eq!(
        cluster.script.request(node(3), delete),
        Reply::KeysDeleted { deleted: 3, next: None }
    );
    assert_eq!(list(&mut cluster, None), Reply::Listed { keys: Vec::new(), next: None });
    cluster.script.wait(3 * MINUTE);
    assert!(cluster.script.hosts().iter().all(|at| cluster.script.object_rows(*at) == 0));
}

#[test]
fn a_state_forgets_ended_runs_and_folds_their_shares_once_they_are_settled() {
    let mut cluster = Typed::new(3);
    let home = cluster.replicas[0];
    for _ in 0..40 {
        cluster.script.restart(home);
        cluster.run(home, INCR);
    }
    assert!(cluster.entries(home) > 70);
    for _ in 0..3 {
        cluster.script.wait(MINUTE);
        cluster.run(home, INCR);
    }
    assert_eq!((cluster.entries(home), cluster.run(home, Command::Get)), (3, value("43")));
}

#[test]
fn history_46_a_deadline_is_not_early_at_a_node_that_knows_only_an_old_time() {
    deadline_is_not_early(|expire| expire);
}

fn deadline_is_not_early(wrap: fn(Command) -> Command) {
    let mut cluster = Typed::new(3);
    let home = cluster.replicas[0];
    cluster.run(home, INCR);
    cluster.script.wait(MINUTE);
    cluster.script.isolate(home, true);
    cluster.script.restart(home);
    cluster.script.await_start(home);
    let reply = cluster.reply(home, &[wrap(Command::expire(Expiry::After(30 * SECOND)))]);
    assert!(updated(&reply).receipt.is_some());
    cluster.script.isolate(home, false);
    cluster.script.wait(29 * SECOND);
    assert_eq!(cluster.run(home, Command::Get), value("1"));
    cluster.script.wait(2 * SECOND);
    assert_eq!(cluster.run(home, Command::Get), Outcome::Value(None));
}

#[test]
fn history_70_a_run_ends_at_a_store_that_failed() {
    let mut cluster = Typed::new(3);
    let home = cluster.replicas[0];
    cluster.run(home, INCR);
    cluster.script.faults().full_disks.insert(home);
    assert_eq!(cluster.run(home, Command::Increment { by: 10 }), Integer(11));
    cluster.script.faults().full_disks.clear();
    cluster.script.isolate(home, true);
    assert_eq!(cluster.run(home, Command::Increment { by: 100 }), Integer(101));
    cluster.script.isolate(home, false);
    cluster.script.wait(MINUTE);
    assert_eq!(cluster.run(home, Command::Get), value("111"));
}

/// The delete is at all replicas long before the concurrent addition, which has copied the member.
#[test]
fn history_71_a_delete_remembers_the_members_that_it_removed() {
    let mut cluster = Typed::new(5);
    let (replicas, others) = (cluster.replicas.clone(), cluster.others.clone());
    cluster.run(replicas[0], add("a"));
    // No replica stores the addition, so fallbacks stand in.
    cluster.script.faults().full_disks.extend(&replicas);
    assert_eq!(cluster.run(replicas[0], add("b")), Integer(1));
    cluster.script.split(&others, true);
    cluster.script.faults().full_disks.clear();
    assert_eq!(cluster.run(replicas[0], Command::Delete), Flag(true));
    cluster.script.wait(2 * MINUTE);
    cluster.script.split(&others, false);
    cluster.script.wait(MINUTE);
    assert_eq!(cluster.members(replicas[0]), members(&["b"]));
}

#[test]
fn history_72_an_incomplete_copy_builds_on_no_deleted_member() {
    let one_partition = PartitionCount::new(1).unwrap();
    let script = Script::lockstep_with(3, 3, |options| options.partitions = one_partition);
    let mut cluster = Typed::of(script);
    let home = cluster.replicas[0];
    cluster.run(home, add("a"));
    // Only a disk that has had the cluster's settings serves degraded.
    cluster.script.wait(MINUTE);
    cluster.script.back_up(home);
    cluster.run(home, Command::Delete);
    cluster.script.wait(2 * MINUTE);
    assert!(cluster.replicas.iter().all(|at| cluster.record(*at).is_empty()));
    cluster.script.isolate(home, true);
    cluster.script.restore(home);
    cluster.script.await_start(home);
    // The node cannot notice its old disk alone, but a damaged row makes its copy incomplete too.
    cluster.script.plant_row(home, &dynamo_simulator::script::name("other"), "damaged".into());
    cluster.script.get(home, "other", Some(1));
    assert!(!cluster.record(home).is_empty() && cluster.script.incomplete_partitions(home) > 0);
    cluster.run(home, add("b"));
    cluster.script.isolate(home, false);
    cluster.script.wait(MINUTE);
    assert_eq!(cluster.members(home), members(&["b"]));
}

/// The first attempt reaches the home only after the retry has been applied without it.
#[test]
fn history_73_a_slow_coordinator_does_not_repeat_its_successor() {
    let mut cluster = Typed::new(3);
    let [home, second, _] = cluster.three();
    let first = cluster.update(&[INCR]);
    let mut retry = first.clone();
    retry.retry = true;
    cluster.script.isolate(home, true);
    assert_eq!(updated(&cluster.send(second, retry)).outcomes, [Integer(1)]);
    cluster.script.isolate(home, false);
    assert!(cluster.record(home).is_empty());
    assert!(updated(&cluster.send(home, first)).is_repeat);
    assert_eq!(cluster.run(home, Command::Get), value("1"));
}

/// The home applies the increment, but nobody hears from it.
#[test]
fn history_74_an_increment_in_doubt_is_not_forwarded_again() {
    let mut cluster = Typed::new(3);
    let [_, second, _] = cluster.three();
    takeovers::hide_the_runs_of_the_home(&mut cluster);
    let reply = cluster.reply(second, &[INCR]);
    takeovers::heal(&mut cluster);
    assert_eq!(cluster.run(second, Command::Get), value("1"));
    assert!(is_unknown(&reply), "{reply:?}");

    takeovers::hide_the_runs_of_the_home(&mut cluster);
    let reply = cluster.reply(second, &[Command::set("again"), Command::Get]);
    assert_eq!(updated(&reply).outcomes, [Flag(true), value("again")], "a SET may run twice");
}

#[test]
fn an_answered_update_without_effect_does_not_run_later() {
    let mut cluster = Typed::new(3);
    let [home, second, third] = cluster.three();
    let only_if = Some(Presence::Present);
    let old = Command::Set { value: "old".into(), expiry: None, only_if, returns_old: false };
    let first = cluster.update(&[old]);
    cluster.script.faults().silent_links.extend([(second, home), (third, home)]);
    assert_eq!(updated(&cluster.send(second, first.clone())).outcomes, [Flag(false)]);
    assert_eq!(cluster.run(second, Command::set("new")), Flag(true));
    cluster.script.faults().silent_links.clear();
    // The first attempt arrives only now.
    assert!(updated(&cluster.send(home, first)).is_repeat);
    assert_eq!(cluster.run(second, Command::Get), value("new"));
}

#[test]
fn a_failed_write_is_not_final_while_another_attempt_is_in_doubt() {
    let mut cluster = Typed::new(3);
    let [home, second, _] = cluster.three();
    cluster.run(home, INCR);
    takeovers::hide_the_runs_of_the_home(&mut cluster);
    assert!(is_unknown(&cluster.reply(second, &[add("a")])));
}

#[test]
fn an_update_that_waited_for_a_slow_disk_does_not_overtake_later_ones() {
    let mut cluster = Typed::new(3);
    let [home, second, _] = cluster.three();
    cluster.script.faults().held_disks.insert(home);
    let occupying = cluster.update(&[Command::set("0")]);
    cluster.script.ask(home, Request::Update(occupying));
    let late = cluster.update(&[Command::set("1")]);
    let asked = cluster.script.ask(second, Request::Update(late));
    // The home would withdraw its attempt if it heard of the next one.
    cluster.script.faults().silent_links.insert((second, home));
    assert!(cluster.script.wait_for(SECOND, SECOND / 10, |script| script.answer(asked).is_some()));
    assert_eq!(cluster.run(second, Command::set("2")), Flag(true));
    cluster.script.release_disks();
    cluster.script.faults().silent_links.clear();
    cluster.script.wait(MINUTE);
    assert_eq!(cluster.run(second, Command::Get), value("2"));
    assert_eq!(cluster.script.counters(home).retries_recognised, 1);
}

#[test]
fn a_recognised_retry_does_not_acknowledge_a_command_that_failed() {
    let mut cluster = Typed::new(3);
    let mut first = cluster.update(&[Command::set("a"), Command::set(vec![0; 1025])]);
    cluster.send(node(1), first.clone());
    first.retry = true;
    let reply = cluster.send(node(2), first);
    assert_eq!(updated(&reply).outcomes, [Flag(true), Failed(CommandError::TooLarge)]);
}

/// Two `SET NX` meet in one turn of the home's slot, while some disks refuse stores.
fn two_claims(full_disks: usize) -> (Typed, [Asked; 2]) {
    let mut cluster = Typed::new(3);
    let home = cluster.replicas[0];
    cluster.script.wait(SECOND);
    cluster.script.faults().held_loads.insert(home);
    let asked = ["first", "second"].map(|value| cluster.ask(home, set_if_absent(value)));
    cluster.script.wait(SECOND);
    cluster.script.faults().full_disks.extend(&cluster.replicas[..full_disks]);
    cluster.script.release_loads();
    (cluster, asked)
}

#[test]
fn history_75_a_condition_does_not_lose_against_a_refused_write() {
    let (mut cluster, asked) = two_claims(3);
    for reply in asked.map(|asked| cluster.script.answer(asked).unwrap()) {
        assert!(matches!(reply, Reply::Failed(_)), "{reply:?}");
    }
    assert_eq!(cluster.run(node(1), Command::Get), Outcome::Value(None));
}

#[test]
fn history_75_a_condition_loses_against_a_write_that_any_two_disks_have() {
    for full_disks in [0, 1] {
        let (cluster, asked) = two_claims(full_disks);
        assert_eq!(asked.map(|asked| cluster.outcome(asked)), [Flag(true), Flag(false)]);
    }
}

/// An increment waits at the old home while the next replica set is decided.
#[test]
fn history_76_a_former_home_passes_its_updates_on() {
    for enters_at_home in [true, false] {
        let mut script = Script::lockstep_with(4, 3, |options| {
            (options.founders, options.partitions) = (3, PartitionCount::new(1).unwrap());
            options.timing.hop_timeout = 10 * SECOND;
        });
        script.wait(3 * SECOND);
        let mut cluster = Typed::of(script);
        let ([old, second, _], joiner) = (cluster.three(), cluster.others[0]);
        cluster.script.faults().held_loads.insert(old);
        let early = cluster.ask(if enters_at_home { old } else { second }, INCR);
        cluster.script.wait(SECOND);
        committed(&cluster.script.change(second, &[join(joiner), leave(old)]));
        let home = |script: &Script| script.replica_set(old, PartitionId(0))[0];
        assert!(cluster.script.wait_for(5 * SECOND, SECOND / 10, |script| home(script) != old));
        let new = home(&cluster.script);
        cluster.script.faults().held_loads.insert(new);
        let late = cluster.ask(new, INCR);
        cluster.script.wait(SECOND);
        // The new home has run its increment, but no get finds that version yet.
        let all = cluster.script.hosts();
        cluster.script.faults().held_disks.extend(all);
        cluster.script.release_loads();
        cluster.script.release_disks();
        assert_eq!([late, early].map(|asked| cluster.outcome(asked)), [Integer(1), Integer(2)]);
    }
}

/// Two keys of one partition take turns at a fallback that reaches no replica.
#[test]
fn the_hint_of_a_busy_key_stays_small_and_its_delete_is_collected() {
    let one_partition = PartitionCount::new(1).unwrap();
    let script = Script::lockstep_with(4, 3, |options| options.partitions = one_partition);
    let mut cluster = Typed::of(script);
    let (home, alone) = (cluster.replicas[0], cluster.others[0]);
    let on_both = |cluster: &mut Typed, at, command: Command| {
        ["k", "other"].map(|key| {
            let mut update = cluster.update(core::slice::from_ref(&command));
            update.name = name(key);
            updated(&cluster.send(at, update)).outcomes[0].clone()
        })
    };
    cluster.script.wait(SECOND);
    cluster.script.isolate(alone, true);
    let [early, late] = [0; 2].map(|_| {
        for _ in 0..100 {
            on_both(&mut cluster, alone, INCR);
        }
        cluster.script.node(alone).hint_bytes()
    });
    assert!(late <= early + 16, "the hints have grown from {early} to {late} bytes");
    cluster.script.isolate(alone, false);
    cluster.script.wait(MINUTE);
    assert_eq!(on_both(&mut cluster, home, Command::Get), [value("200"), value("200")]);
    on_both(&mut cluster, home, Command::Delete);
    cluster.script.wait(3 * MINUTE);
    assert!(cluster.script.hosts().iter().all(|at| cluster.script.object_rows(*at) == 0));
}
