//! Revocations reach all members (history 90), and a removed node has no say (history 91).

use dynamo_checker::history::HostIndex;
use dynamo_membership::{
    Gossip, GossipConfig, GossipEffect, GossipEvent, MemberStatus, Members, RevocationList,
};
use dynamo_messages::{Envelope, Failure, Invalid, PeerMessage, Reply, Request, Revocation};
use dynamo_protocol::Event;
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::{self, Script, name};
use dynamo_types::{Format, Instant, NodeId, Profile, WallTime};
use dynamo_versioning::Hlc;

use super::{SECOND, bucket, id, is_invalid, is_unknown, leave, node, set};
use crate::steps::committed;

/// The digest of a key. That of a node begins with its id.
fn key(number: u64) -> [u8; 32] {
    let mut key = [7; 32];
    key[..8].copy_from_slice(&number.to_be_bytes());
    key
}

fn revoke(number: u64) -> Request {
    Request::Revoke { key: key(number), holder: "shop.client.dynamo".into() }
}

fn revocation(number: u64) -> Revocation {
    Revocation { key: key(number), revoked_at: WallTime(1), holder: "shop.client.dynamo".into() }
}

fn revoke_and_wait(script: &mut Script, at: HostIndex, number: u64) -> Reply {
    let asked = script.ask(at, revoke(number));
    script.wait_for(3 * SECOND, SECOND, |script| script.answer(asked).is_some());
    script.answer(asked).expect("every request is answered").clone()
}

/// How many members have not confirmed a revocation.
fn unconfirmed(script: &mut Script, at: HostIndex, number: u64) -> usize {
    match revoke_and_wait(script, at, number) {
        Reply::Revoked { unconfirmed, .. } => unconfirmed.len(),
        other => panic!("{other:?}"),
    }
}

fn knows(script: &Script, at: HostIndex, number: u64) -> bool {
    script.node(at).revoked().get(&key(number)).is_some()
}

#[test]
fn history_90_a_revocation_reaches_a_member_that_was_away() {
    let mut script = Script::lockstep(3, 3);
    script.isolate(node(3), true);
    assert_eq!(unconfirmed(&mut script, node(1), 100), 1);
    assert!(is_unknown(&revoke_and_wait(&mut script, node(3), 101)), "no other member has it");
    // The author is gone, and the only other node that knows has restarted.
    script.isolate(node(1), true);
    script.restart(node(2));
    script.cut(node(2), node(3), false);
    // Both first wait for node 1, which might say that the other one was removed (history 111).
    script.wait(SECOND / 2);
    for at in [node(2), node(3)] {
        assert!(knows(&script, at, 100) && knows(&script, at, 101), "{at}, at its first link");
    }
}

#[test]
fn gossip_makes_up_for_lost_messages_and_lost_disks_and_then_falls_silent() {
    let mut script = Script::lockstep(3, 3);
    script.faults().silent_links.insert((node(1), node(3)));
    assert_eq!(unconfirmed(&mut script, node(1), 100), 1);
    script.wait(10 * SECOND);
    assert!(knows(&script, node(3), 100));
    script.faults().silent_links.clear();
    script.lose_disk(node(2));
    script.wait(3 * SECOND);
    assert!(knows(&script, node(2), 100));

    script.seen().sent.clear();
    script.wait(10 * SECOND);
    assert!(!super::messages(&mut script).any(|m| matches!(m, PeerMessage::Revocations { .. })));
    let listed = script.request(node(1), Request::Revocations);
    assert_eq!(unconfirmed(&mut script, node(3), 100), 0);
    assert_eq!(script.request(node(2), Request::Revocations), listed, "a repetition is no news");
}

#[test]
fn a_full_disk_confirms_no_revocation_and_stores_it_later() {
    let mut script = Script::lockstep(3, 3);
    script.faults().full_disks.insert(node(2));
    assert_eq!(unconfirmed(&mut script, node(1), 100), 1);
    script.faults().full_disks.extend([node(1), node(3)]);
    assert!(is_unknown(&revoke_and_wait(&mut script, node(1), 101)));
    script.faults().full_disks.clear();
    script.wait(3 * SECOND);
    script.isolate(node(2), true);
    script.restart(node(2));
    assert!(knows(&script, node(2), 100) && knows(&script, node(2), 101));
}

#[test]
fn a_member_is_revoked_only_after_it_has_left() {
    let mut script = Script::lockstep(4, 3);
    assert!(is_invalid(&script.request(node(1), revoke(4)), Invalid::Change));
    leave(&mut script, node(4));
    script.wait(60 * SECOND);
    assert_eq!(unconfirmed(&mut script, node(1), 4), 0);
}

#[test]
fn a_full_list_a_bad_name_and_an_older_format_refuse_a_revocation() {
    let mut script = Script::lockstep(3, 3);
    let holder = "a\nb".into();
    let reply = script.request(node(1), Request::Revoke { key: key(99), holder });
    assert!(is_invalid(&reply, Invalid::Option));
    let entries = (100..).take(RevocationList::REQUESTED_MAX).map(revocation).collect();
    script.receive(node(1), node(2), PeerMessage::Revocations { acknowledge: None, entries });
    assert!(is_invalid(&script.request(node(1), revoke(99)), Invalid::Change));
    assert_eq!(unconfirmed(&mut script, node(1), 100), 0, "a repetition needs no room");

    let mut old =
        Script::lockstep_with(3, 3, |options| options.programs = Programs::Old(Format(2)));
    assert!(is_invalid(&old.request(node(1), revoke(99)), Invalid::Unsupported));
    assert!(!knows(&script, node(1), 99) && !knows(&old, node(1), 99));
}

/// Node 4 is removed against its will, and keeps running.
fn with_a_removed_node() -> Script {
    let mut script = Script::lockstep(4, 3);
    committed(&script.change(node(1), &[script::remove(node(4))]));
    script.wait(30 * SECOND);
    assert_eq!(script.status(node(4), node(4)), MemberStatus::Removed);
    script
}

/// The gossip by which a node that knows `changed` would correct a node that knows `known`.
fn correction(known: &Members, changed: Members, from: NodeId) -> PeerMessage {
    let gossip = |members| Gossip::new(Instant::ZERO, GossipConfig::new(from), members, 1);
    let mut sides = [gossip(changed), gossip(known.clone())];
    let mut say = |side: usize, event| {
        sides[side].handle(Instant::ZERO, event);
        let Some(GossipEffect::Send { bytes, .. }) = sides[side].poll_effect() else { panic!() };
        bytes
    };
    let digest = say(0, GossipEvent::Connected(from));
    let summary = say(1, GossipEvent::Received { from, bytes: digest });
    PeerMessage::Gossip { bytes: say(0, GossipEvent::Received { from, bytes: summary }) }
}

#[test]
fn history_91_members_ignore_what_a_removed_node_decides() {
    let mut script = with_a_removed_node();
    let known = script.node(node(1)).members().clone();
    let mut changed = known.clone();
    changed.climb(id(2), MemberStatus::Removed);
    let mut settings = script.node(node(1)).buckets().clone();
    let entry = settings.set(&bucket(), super::settings_of(Profile::Timestamp)).unwrap();
    let messages = [
        correction(&known, changed, id(4)),
        PeerMessage::Buckets { acknowledge: None, entries: vec![(bucket(), entry.encode())] },
        PeerMessage::Revocations { acknowledge: None, entries: vec![revocation(100)] },
    ];
    let effects = |script: &Script| {
        let has_settings = script.node(node(1)).buckets().contains(&bucket());
        [*script.node(node(1)).members() != known, has_settings, knows(script, node(1), 100)]
    };
    for (sender, expected) in [(node(4), false), (node(3), true)] {
        for message in &messages {
            script.receive(node(1), sender, message.clone());
        }
        assert_eq!(effects(&script), [expected; 3], "from {sender}");
    }
}

#[test]
fn a_removed_node_does_not_move_the_clocks_of_members() {
    let mut script = with_a_removed_node();
    let hlc = Hlc(u64::MAX / 2);
    for (from, is_moved) in [(id(4), false), (id(3), true)] {
        let message = PeerMessage::RevocationsFingerprint { fingerprint: 0 };
        let event = Event::Received { from, envelope: Envelope { hlc, message } };
        script.call(node(1), |node, now| node.handle(now, event));
        script.put(node(1), "k", "v", &[]);
        assert_eq!(script.record(node(1), "k").hlc_max() > hlc, is_moved, "from {from}");
    }
}

#[test]
fn history_91_a_removed_node_sends_clients_elsewhere() {
    let mut script = with_a_removed_node();
    for request in [
        Request::Get { name: name("k"), options: <_>::default() },
        Request::Mutate(script.mutation("k", Some("v"), &[])),
        Request::GetBucket { bucket: bucket() },
        Request::ListBuckets,
        Request::Revocations,
        Request::RemoveBucket { bucket: bucket() },
        set(Profile::Timestamp),
        revoke(100),
    ] {
        let reply = script.request(node(4), request.clone());
        assert!(matches!(reply, Reply::Failed(Failure::Overloaded { .. })), "{request:?}");
    }
    assert!(matches!(script.request(node(4), Request::Cluster), Reply::Cluster(_)));
}
