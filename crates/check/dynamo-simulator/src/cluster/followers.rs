//! Followers, each of which keeps a mirror of one bucket from its feed alone (protocol rule 18).
//!
//! A follower takes a cursor and reads all keys. Then it reads each key that a page names from a
//! majority. It pauses, changes nodes, and begins anew if it is told that changes are lost. `audit`
//! judges the mirrors.

mod audit;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_datatypes::{Command, Outcome, Snapshot};
use dynamo_messages::feed::{FeedPage, FeedRefusal, FeedRequest};
use dynamo_messages::{Failure as Refusal, Options, Reply, Request, Update};
use dynamo_types::{Bucket, Instant, Key, ObjectName, Replication, RequestId, Retention, WallTime};
use dynamo_versioning::{Dot, DotSet};

use super::attempts::Sender;
use super::{Answer, Cluster, Happening};
use crate::options::Programs;
use crate::requests::{DAY_MS, feed_for};
use crate::run::Failure;

/// How long a follower waits for an answer: longer than any of its waits for a change.
const PATIENCE: Duration = Duration::from_secs(8);
/// The timeout of a get, which may be of the largest key.
const GET_TIMEOUT_MS: u32 = 5_000;

/// All followers. The length of a run bounds what they remember.
#[derive(Debug, Default)]
pub(super) struct Followers {
    all: Vec<Follower>,
    /// Whether they take steps by themselves.
    pub(super) are_working: bool,
    /// The nodes that they may ask, if not all.
    pub(super) hosts: Option<Vec<HostIndex>>,
    /// The pages after which some follower had to begin anew.
    pub(super) losses: Vec<String>,
    failure: Option<Failure>,
}

#[derive(Debug)]
struct Follower {
    bucket: Bucket,
    /// All keys that the bucket can have, in place of a listing.
    keys: Vec<Key>,
    random: Stream,
    pause_max: Duration,
    cursor: Option<String>,
    /// The keys to read before the next page.
    unread: BTreeSet<Key>,
    mirror: BTreeMap<Key, Mirrored>,
    /// When the request began whose page had `more: false` and `missing: 0`, until its keys are read.
    promised_at: Option<Instant>,
    /// The last attempt, while it is open.
    asked: Option<Asked>,
    /// Counts the planned steps, so that only the last one is taken.
    serial: u64,
}

#[derive(Debug, Clone)]
struct Asked {
    attempt: u64,
    at: Instant,
    host: HostIndex,
    /// The N that the node showed.
    n: Replication,
    /// `None` for a page.
    key: Option<Key>,
}

/// A key as a get has shown it.
#[derive(Debug, Clone)]
struct Mirrored {
    values: BTreeMap<Dot, Option<WallTime>>,
    /// Takes the place of `values` in a typed bucket.
    typed: Option<Snapshot>,
    context: DotSet,
    /// Versions that all replicas had by the end of the get, so that a context may leave them out.
    everywhere: DotSet,
    read_at: Instant,
}

impl Cluster {
    /// Turns on the feeds of these keys' buckets, and gives each a follower, in the seeds that have any.
    pub(super) fn begin_followers(&mut self, names: Vec<ObjectName>) {
        let is_too_old =
            matches!(self.options.programs, Programs::Old(it) | Programs::Mixed(it) if it.0 < 6);
        if !self.options.has_followers() || is_too_old {
            return;
        }
        let mut buckets: BTreeMap<Bucket, Vec<Key>> = BTreeMap::new();
        for ObjectName { bucket, key } in names {
            buckets.entry(bucket).or_default().push(key);
        }
        for (bucket, keys) in buckets {
            let mut random = Stream::new(self.options.seed, &format!("follower of {bucket}"));
            // In a long life, followers must never be told that changes are lost without a fault.
            let is_brief = self.followers.hosts.is_none() && random.chance(200);
            let milliseconds = if is_brief { random.magnitude(1_000, 30_000) } else { DAY_MS };
            self.turn_feed_on(&bucket, milliseconds);
            self.followers.all.push(Follower {
                bucket,
                keys,
                pause_max: Duration::from_millis(random.magnitude(300, 20_000)),
                random,
                cursor: None,
                unread: BTreeSet::new(),
                mirror: BTreeMap::new(),
                promised_at: None,
                asked: None,
                serial: 0,
            });
        }
        self.resume_followers();
    }

    /// The keys of all clients in the usual themes.
    pub(super) fn followed_keys(&self) -> Vec<ObjectName> {
        let plain = self.keys.iter().map(|key| key.name.clone());
        let typed = self.evidence.typed_keys.iter().map(|key| key.name.clone());
        plain.chain(typed).chain(self.linearizable.names()).collect()
    }

    fn turn_feed_on(&mut self, bucket: &Bucket, milliseconds: u64) {
        let host = HostIndex(0);
        let known = self.ask_one(host, Request::GetBucket { bucket: bucket.clone() });
        let Some(&Reply::Bucket { settings, .. }) = known.as_ref().map(Reply::plain) else {
            return self.report_anomaly(format!("{host} does not describe {bucket}: {known:?}"));
        };
        let request = Request::PutBucket { bucket: bucket.clone(), settings };
        let reply = self.ask_one(host, request.with(feed_for(milliseconds)));
        let retention = reply.clone().and_then(|reply| reply.into_parts().1.retention(0));
        if retention != Retention::of_milliseconds(milliseconds).ok() {
            self.report_anomaly(format!("{bucket} takes no feed: {reply:?}"));
        }
    }

    pub(super) fn resume_followers(&mut self) {
        self.followers.are_working = true;
        for follower in 0..self.followers.all.len() {
            self.plan_step(follower, Duration::from_millis(1));
        }
    }

    fn plan_step(&mut self, follower: usize, after: Duration) {
        self.followers.all[follower].serial += 1;
        let serial = self.followers.all[follower].serial;
        self.schedule(after, Happening::FollowerWakes { follower, serial });
    }

    pub(super) fn follower_wakes(&mut self, follower: usize, serial: u64) {
        if !self.followers.are_working || self.followers.all[follower].serial != serial {
            return;
        }
        let mut hosts =
            self.followers.hosts.clone().unwrap_or_else(|| self.host_indices().collect());
        hosts.retain(|host| self.machine(*host).is_some());
        if hosts.is_empty() {
            return self.plan_step(follower, Duration::from_secs(1));
        }
        let random = &mut self.followers.all[follower].random;
        let (host, limit) = (*random.pick(&hosts), *random.pick(&[1, 3, 1000, 1000]));
        let wait_ms = *random.pick(&[0, 0, 200, 1000]);
        self.send_next_request(follower, host, (limit, wait_ms));
        self.plan_step(follower, PATIENCE);
    }

    /// Asks a running node for an unread key, or else for a page. Returns the attempt.
    fn send_next_request(
        &mut self,
        follower: usize,
        host: HostIndex,
        (limit, wait_ms): (u32, u32),
    ) -> u64 {
        let of = &self.followers.all[follower];
        let (key, n) = (of.unread.first().cloned(), self.replication_at(host));
        let request = if let Some(key) = &key {
            majority_get(ObjectName { bucket: of.bucket.clone(), key: key.clone() }, n)
        } else {
            let mut request = FeedRequest::new(of.bucket.clone(), of.cursor.clone());
            (request.limit, request.wait_ms) =
                (limit, if of.cursor.is_some() { wait_ms } else { 0 });
            Request::Changes(request)
        };
        let (attempt, at) = (self.send_as(Sender::Follower(follower), host, request), self.now);
        self.followers.all[follower].asked = Some(Asked { attempt, at, host, n, key });
        attempt
    }

    fn replication_at(&self, host: HostIndex) -> Replication {
        self.machine(host).map_or(self.options.replication, |node| node.replication())
    }

    pub(super) fn follower_answered(&mut self, follower: usize, attempt: u64, answer: &Answer) {
        let Follower { bucket, asked, .. } = &mut self.followers.all[follower];
        let Some(asked) = asked.take_if(|asked| asked.attempt == attempt) else { return };
        self.trace.line(self.now, || format!("follower of {bucket}, {asked:?}: {answer:?}"));
        let has_succeeded = matches!(answer, Answer::Reply(reply) if self.take_reply(follower, asked, reply.plain()));
        let of = &mut self.followers.all[follower];
        if of.unread.is_empty()
            && let Some(since) = of.promised_at.take()
        {
            self.check_promise(follower, since);
        }
        let of = &mut self.followers.all[follower];
        let pause = match (has_succeeded, of.unread.is_empty()) {
            (true, false) => Duration::ZERO,
            (true, true) => {
                of.random.duration_by_magnitude(Duration::from_millis(20), of.pause_max)
            }
            (false, _) => Duration::from_millis(300),
        };
        self.plan_step(follower, pause);
    }

    /// Returns whether the follower has got on.
    fn take_reply(&mut self, follower: usize, asked: Asked, reply: &Reply) -> bool {
        let Asked { at, host, n, key, .. } = asked;
        match (reply, key) {
            (Reply::Object(_) | Reply::Updated(_), Some(key)) => {
                // r refers to the N that the node shows, and a node without settings shows all siblings.
                if n != self.replication_at(host) || at < self.hosts[host].settings_unknown_until {
                    return false;
                }
                let name = ObjectName { bucket: self.followers.all[follower].bucket.clone(), key };
                let mirrored = self.mirrored(&name, reply, at);
                let of = &mut self.followers.all[follower];
                of.unread.remove(&name.key);
                of.mirror.insert(name.key, mirrored);
            }
            (Reply::Changes(FeedPage { keys, cursor, more, missing, has_quorum, .. }), None) => {
                let is_by_set = *has_quorum && *missing > u32::from(n.get() - n.majority());
                self.checked
                    .add("pages that counted missing logs by replica set", is_by_set.into());
                let of = &mut self.followers.all[follower];
                let is_first = of.cursor.replace(cursor.clone()).is_none();
                of.unread.extend(if is_first { &of.keys } else { keys }.iter().cloned());
                of.promised_at = (!more && *missing == 0).then_some(at);
            }
            (Reply::ChangesRefused { reason: FeedRefusal::Lost, detail }, None) => {
                let of = &mut self.followers.all[follower];
                of.cursor = None;
                self.followers
                    .losses
                    .push(format!("{host} tells the follower of {}: {detail}", of.bucket));
            }
            // A node that has lost its disk may lack the settings. N may have fallen below r.
            (Reply::ChangesRefused { reason: FeedRefusal::Off, .. }, None)
            | (Reply::Failed(Refusal::Invalid { .. }), Some(_)) => return false,
            (Reply::Failed(failure), _) if !matches!(failure, Refusal::Invalid { .. }) => {
                return false;
            }
            (reply, key) => {
                self.report_anomaly(format!("{host} answers a follower about {key:?}: {reply:?}"))
            }
        }
        true
    }

    /// What the successful answer to a [`majority_get`] shows.
    fn mirrored(&mut self, name: &ObjectName, reply: &Reply, read_at: Instant) -> Mirrored {
        let (mut values, mut typed, mut context) = (BTreeMap::new(), None, DotSet::new());
        match reply {
            Reply::Object(object) => {
                values.extend(object.siblings.iter().map(|it| (it.dot, it.expires_at)));
                context = self.open_context(name, &object.context).map_or(context, |it| it.dots);
            }
            Reply::Updated(updated)
                if let [Outcome::Snapshot(snapshot)] = &updated.outcomes[..] =>
            {
                typed.clone_from(snapshot);
                // The answer has no context. It can have seen only the versions on the disks.
                for record in self.host_indices().filter_map(|host| self.own_record(host, name)) {
                    context.union_with(record.context());
                }
            }
            other => self.report_anomaly(format!("a follower reads {other:?} in {name}")),
        }
        let everywhere = self.versions_everywhere(name, &context);
        Mirrored { values, typed, context, everywhere, read_at }
    }
}

fn majority_get(name: ObjectName, n: Replication) -> Request {
    let r = (!name.bucket.is_linearizable()).then(|| n.majority());
    let options =
        Options { r, strict: true, timeout_ms: Some(GET_TIMEOUT_MS), ..Options::default() };
    if !name.bucket.is_typed() {
        return Request::Get { name, options };
    }
    let mut read = Update::new(name, vec![Command::Read], RequestId(0));
    read.options = options;
    Request::Update(read)
}
