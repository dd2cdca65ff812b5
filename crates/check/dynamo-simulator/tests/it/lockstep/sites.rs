//! Local quorums and degraded answers in a cluster of several sites (protocol rule 9).

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_messages::{
    Failure, Invalid, Mutation, Options, PeerMessage, Reply, Request, RequestExtras,
};
use dynamo_simulator::network::Sites;
use dynamo_simulator::script::{Script, join, name};
use dynamo_types::QuorumMet::{self, Degraded, Local, Regular};
use dynamo_types::{BucketPolicy, Profile, QuorumScope};

use super::{SECOND, bucket, in_zones, is_invalid, messages, node, set, with_spares};
use crate::steps::committed;

fn local() -> BucketPolicy {
    BucketPolicy::default().with_quorum(QuorumScope::Local)
}

fn serving(policy: BucketPolicy) -> BucketPolicy {
    policy.with_degraded(dynamo_types::Degraded::Serve)
}

fn set_policy(script: &mut Script, n: u8, policy: BucketPolicy) -> Reply {
    let n = dynamo_types::Replication::new(n).unwrap();
    let settings = dynamo_types::BucketSettings::of_profile(Profile::BusinessLogic, n);
    let mut extras = RequestExtras::default();
    extras.policy = Some(policy);
    script.request(node(1), Request::PutBucket { bucket: bucket(), settings }.with(extras))
}

/// A cluster whose sites are so close that messages take no time.
struct InSites {
    script: Script,
    sites: Sites,
}

impl InSites {
    fn new((nodes, n, count): (u8, u8, u8), policy: BucketPolicy) -> Self {
        let sites = Sites { count, round_trip: Duration::ZERO };
        let mut script =
            Script::lockstep_with(nodes, n, |options| options.network.sites = Some(sites));
        assert_eq!(set_policy(&mut script, n, policy).into_parts().1.policy(0), policy);
        Self { script, sites }
    }

    /// The replicas of "k" in the first site, and that site's other nodes.
    fn first_site(&self) -> (Vec<HostIndex>, Vec<HostIndex>) {
        let (mut replicas, mut others) = self.script.replicas_of("k");
        replicas.retain(|at| self.sites.of(*at) == 0);
        others.retain(|at| self.sites.of(*at) == 0);
        (replicas, others)
    }

    /// Makes all links between sites lose their messages, as in the first seconds of a cut.
    fn silence_other_sites(&mut self) {
        for from in self.script.hosts() {
            let distant = self
                .script
                .hosts()
                .into_iter()
                .filter(|to| self.sites.of(*to) != self.sites.of(from));
            self.script.faults().silent_links.extend(distant.map(|to| (from, to)));
        }
    }

    /// The plain reply, its quorum, and whether it came without a wait.
    fn ask(&mut self, at: HostIndex, request: Request) -> (Reply, QuorumMet, bool) {
        let asked = self.script.ask(at, request);
        let at_once = self.script.answer(asked).is_some();
        self.script.wait_for(3 * SECOND, SECOND / 10, |script| script.answer(asked).is_some());
        let (reply, extras) = self.script.answer(asked).unwrap().clone().into_parts();
        (reply, extras.quorum, at_once)
    }

    fn put(
        &mut self,
        at: HostIndex,
        value: Option<&str>,
        retry: bool,
    ) -> Option<(QuorumMet, bool)> {
        let put = Mutation { retry, ..self.script.mutation("k", value, &[]) };
        let (reply, met, at_once) = self.ask(at, Request::Mutate(put));
        matches!(reply, Reply::Stored { .. }).then_some((met, at_once))
    }

    /// The number of values that a get finds, and its quorum.
    fn get(&mut self, at: HostIndex, options: Options) -> Option<(usize, QuorumMet)> {
        match self.ask(at, Request::Get { name: name("k"), options }) {
            (Reply::Object(object), met, _) => Some((object.siblings.len(), met)),
            _ => None,
        }
    }
}

const TWO_SITES: (u8, u8, u8) = (6, 4, 2);
const THREE_SITES: (u8, u8, u8) = (6, 3, 3);
const PLAIN: Options = Options { r: None, w: None, strict: false, timeout_ms: None };

#[test]
fn every_node_of_a_silenced_site_serves_at_once_and_the_others_catch_up() {
    for layout in [TWO_SITES, THREE_SITES] {
        let mut cluster = InSites::new(layout, local());
        let (replicas, others) = cluster.first_site();
        cluster.silence_other_sites();
        assert_eq!(cluster.put(others[0], Some("first attempt"), false), Some((Local, true)));
        cluster.script.seen().sent.clear();
        assert_eq!(cluster.get(others[0], PLAIN), Some((1, Local)));
        let reads =
            messages(&mut cluster.script).filter(|sent| matches!(sent, PeerMessage::Read(_)));
        assert_eq!(reads.count(), replicas.len(), "no other site is asked");
        assert_eq!(cluster.put(replicas[0], None, false), Some((Local, true)));
        // A retry waits for the other sites, but not until its deadline.
        assert_eq!(cluster.put(others[0], Some("retry"), true), Some((Local, false)));
        assert_eq!(cluster.get(replicas[0], PLAIN), Some((1, Local)));
        cluster.script.faults().silent_links.clear();
        cluster.script.wait(60 * SECOND);
        assert_eq!(cluster.script.holders("k").len(), usize::from(layout.1));
    }
}

#[test]
fn history_61_a_put_that_another_site_coordinates_is_not_local() {
    let mut cluster = InSites::new(THREE_SITES, local());
    let (replicas, others) = cluster.first_site();
    cluster.script.isolate(replicas[0], true);
    assert_eq!(cluster.put(others[0], Some("v"), false), Some((Regular, true)));
    assert_eq!(cluster.get(others[0], PLAIN), Some((1, Regular)));
}

#[test]
fn r_and_w_apply_if_a_replica_of_the_site_stays_silent_or_refuses() {
    let mut cluster = InSites::new(TWO_SITES, local());
    let (replicas, _) = cluster.first_site();
    cluster.script.faults().full_disks.insert(replicas[1]);
    assert_eq!(cluster.put(replicas[0], Some("one"), false), Some((Regular, true)));
    cluster.script.faults().silent_links.insert((replicas[1], replicas[0]));
    assert_eq!(cluster.put(replicas[0], Some("two"), false), Some((Regular, false)));
    assert_eq!(cluster.get(replicas[0], PLAIN), Some((2, Regular)));
}

#[test]
fn a_delete_whose_read_was_not_local_waits_for_w_copies() {
    let mut cluster = InSites::new(THREE_SITES, local());
    let at = cluster.first_site().0[0];
    cluster.script.faults().held_loads.insert(at);
    let delete = Request::Mutate(cluster.script.mutation("k", None, &[]));
    let asked = cluster.script.ask(at, delete);
    cluster.script.wait(SECOND * 3 / 4);
    cluster.script.release_loads();
    let reply = cluster.script.answer(asked);
    assert!(
        matches!(reply, Some(Reply::Stored { receipt, .. }) if receipt.copies > 1),
        "{reply:?}"
    );
}

#[test]
fn a_site_serves_degraded_unless_the_request_names_its_quorum() {
    let mut cluster = InSites::new((4, 4, 2), serving(BucketPolicy::default()));
    let at = cluster.first_site().0[0];
    assert_eq!(cluster.put(at, Some("whole"), false), Some((Regular, true)));
    cluster.silence_other_sites();
    assert_eq!(cluster.put(at, Some("silent"), true), Some((Degraded, false)));
    assert_eq!(cluster.get(at, PLAIN), Some((2, Degraded)));
    cluster.script.split(&[node(1), node(3)], true);
    assert_eq!(cluster.put(at, Some("cut"), true), Some((Degraded, true)));
    assert_eq!(cluster.get(at, PLAIN), Some((3, Degraded)));
    assert_eq!(cluster.get(at, Options { r: Some(3), ..PLAIN }), None);
    assert_eq!(cluster.get(at, Options { strict: true, ..PLAIN }), None);
    let counters = cluster.script.counters(at);
    assert_eq!((counters.gets_degraded, counters.puts_degraded), (2, 2));
    assert_eq!(cluster.put(at, None, false), Some((Degraded, true)));
    assert_eq!(cluster.get(at, PLAIN), Some((0, Degraded)));
}

#[test]
fn history_25_a_degraded_delete_needs_a_replica_and_a_get_only_a_hint() {
    let mut cluster = InSites::new(THREE_SITES, serving(local()));
    let (replicas, others) = cluster.first_site();
    assert_eq!(cluster.put(replicas[0], Some("old"), false), Some((Local, true)));
    let alone = others[0];
    cluster.script.isolate(alone, true);
    assert_eq!(cluster.get(alone, PLAIN), None, "a node without a hint knows nothing");
    assert_eq!(cluster.put(alone, Some("new"), false), Some((Degraded, true)));
    assert_eq!(cluster.get(alone, PLAIN), Some((1, Degraded)));
    assert_eq!(cluster.put(alone, None, false), None);
}

#[test]
fn history_28_a_coordinator_with_an_old_policy_does_not_answer_locally() {
    let mut cluster = InSites::new(TWO_SITES, local());
    let stale = *cluster.first_site().0.iter().find(|at| **at != node(1)).unwrap();
    cluster.script.faults().silent_links.insert((node(1), stale));
    set_policy(&mut cluster.script, 4, BucketPolicy::default());
    cluster.script.faults().silent_links.clear();
    assert_eq!(cluster.put(stale, Some("v"), false), Some((Regular, true)));
}

#[test]
fn no_request_is_local_while_its_partition_has_two_replica_sets() {
    let mut script = with_spares(1);
    set_policy(&mut script, 3, local());
    // The joining node stores nothing, so the transfers cannot end.
    script.faults().held_disks.insert(node(4));
    committed(&script.change(node(1), &[join(node(4))]));
    script.wait(3 * SECOND);
    let mut seen = Vec::new();
    for key in (0..20).map(|number| format!("k{number}")) {
        let is_moving = script.next_set(node(1), script.partition_of(&key)).is_some();
        let met = script.get(node(1), &key, None).into_parts().1.quorum;
        assert_eq!(met, if is_moving { Regular } else { Local }, "{key}");
        seen.push(met);
    }
    assert!(seen.contains(&Regular) && seen.contains(&Local));
}

#[test]
fn a_bucket_is_not_deleted_without_the_replica_that_may_hold_its_only_local_write() {
    let mut cluster = InSites::new(THREE_SITES, local());
    let at = cluster.first_site().0[0];
    cluster.script.isolate(at, true);
    assert_eq!(cluster.put(at, Some("v"), false), Some((Local, true)));
    let delete = Request::DeleteKeys { bucket: bucket(), after: None, options: PLAIN };
    let (reply, ..) = cluster.ask(node(2), delete);
    assert!(matches!(reply, Reply::Failed(Failure::NotEnoughReplicas { .. })), "{reply:?}");
}

#[test]
fn a_plain_change_of_settings_keeps_the_policy_through_a_restart() {
    let InSites { mut script, .. } = InSites::new(THREE_SITES, serving(local()));
    script.request(node(2), set(Profile::Timestamp));
    script.isolate(node(3), true);
    script.restart(node(3));
    script.await_start(node(3));
    let (_, extras) = script.request(node(3), Request::ListBuckets).into_parts();
    assert_eq!(extras.policy(0), serving(local()));
}

#[test]
fn a_local_quorum_is_refused_beside_r_and_where_copies_count_by_zone() {
    let mut extras = RequestExtras::default();
    extras.quorum = Some(QuorumScope::Local);
    let get = |options| Request::Get { name: name("k"), options }.with(extras);
    let mut cluster = InSites::new(THREE_SITES, BucketPolicy::default());
    assert_eq!(cluster.ask(node(1), get(PLAIN)).1, Local);
    let refused = cluster.ask(node(1), get(Options { r: Some(2), ..PLAIN })).0;
    assert!(is_invalid(&refused, Invalid::Option), "{refused:?}");
    let mut script = in_zones(6, 3);
    assert!(is_invalid(&script.request(node(1), get(PLAIN)), Invalid::Option));
    let refused = set_policy(&mut script, 3, local());
    assert!(
        matches!(&refused, Reply::Failed(Failure::Invalid { reason: Invalid::Settings, detail }) if detail.contains("distinct_zones"))
    );
}
