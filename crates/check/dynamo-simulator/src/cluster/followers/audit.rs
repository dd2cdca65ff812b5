//! Judges the followers' mirrors.
//!
//! A mirror may keep expired values, and a write that the cluster has lost. A complete page may miss an
//! acknowledged write only if N is 1 and a disk was rolled back since. In a long life, no undisturbed
//! episode may end a cursor, unless it changes settings, or loses a log while N is below 3.

use core::time::Duration;
use std::collections::BTreeMap;

use dynamo_checker::evidence::CLOCK_SKEW_MAX;
use dynamo_checker::history::{HostIndex, Outcome, Write, WriteId};
use dynamo_coordination::feed::{Cursor, CursorKey, Roster};
use dynamo_membership::MemberStatus;
use dynamo_messages::Reply;
use dynamo_messages::feed::LogPage;
use dynamo_protocol::rows::{self, LogRow};
use dynamo_protocol::{Column, Node};
use dynamo_types::{Instant, Key, NodeId, ObjectName, WallTime};
use dynamo_versioning::{Dot, DotSet};

use super::{Mirrored, majority_get};
use crate::cluster::Cluster;
use crate::run::Failure;
use crate::wall_clock::WallClock;

/// At rest, each mirror equals its bucket.
const MIRRORS: &str = "mirrors_equal_their_buckets";
/// A stale key is unread in so many logs that the loss of them all would be reported.
const WITNESSES: &str = "stale_keys_have_enough_logs";
/// After `more: false` and `missing: 0`, a mirror has all writes that a majority had acknowledged.
const PROMISE: &str = "whole_pages_name_acknowledged_writes";
/// At rest, a follower comes to `missing: 0`, and its cursor to the F of the present N.
const CATCHES_UP: &str = "followers_catch_up";

/// Dozens of rounds of anti-entropy, which a cursor needs to forgive a loss.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(120);

impl Cluster {
    /// Fails with the first promise of the feed that was broken.
    pub(crate) fn judge_followers(&mut self) -> Result<(), Failure> {
        self.followers.failure.take().map_or(Ok(()), Err)
    }

    fn judge(&mut self, invariant: &'static str, violation: Option<String>) {
        self.checked.add(invariant, 1);
        if let Some(detail) = violation {
            self.followers.failure.get_or_insert(Failure::new(invariant, detail));
        }
    }

    pub(super) fn check_promise(&mut self, follower: usize, since: Instant) {
        let of = &self.followers.all[follower];
        let largest_n = self.options.resizes.as_ref().map_or(0, |sizes| *sizes.end());
        let majority = largest_n.max(self.options.replication.get()) / 2 + 1;
        let is_missed = |(id, minted): (&WriteId, &Vec<_>)| {
            let write: &Write = self.history.writes.get(id.index())?;
            let (Outcome::Acknowledged(receipt), Some(ended)) = (write.outcome, write.ended) else {
                return None;
            };
            let name = &self.key(write.key).name;
            let mirrored = of.mirror.get(&name.key).filter(|_| name.bucket == of.bucket)?;
            // Setting the only copy back loses the write, and nothing need name it.
            let is_lost =
                majority == 1 && self.evidence.rollbacks.iter().any(|(at, _)| *at >= write.invoked);
            let is_promised =
                !is_lost && ended < since && receipt.hints == 0 && receipt.synced >= majority;
            let is_seen = |it: &dynamo_checker::evidence::Minted| {
                mirrored.context.contains(it.dot) || mirrored.everywhere.contains(it.dot)
            };
            (is_promised && mirrored.read_at < ended && !minted.iter().any(is_seen)).then(|| {
                format!("a page asked for at {since:?} has not named {name} for {id}: {mirrored:?}")
            })
        };
        let missed = self.observer.minted.iter().find_map(is_missed);
        self.judge(PROMISE, missed);
    }

    /// The versions of a plain key that its context lacks, and that all its replicas have incorporated.
    pub(super) fn versions_everywhere(&self, name: &ObjectName, context: &DotSet) -> DotSet {
        let Some(key) = self.key_of_name(name) else { return DotSet::new() };
        let is_of_key =
            |id: &WriteId| self.history.writes.get(id.index()).is_some_and(|it| it.key == key);
        let minted = self
            .observer
            .minted
            .iter()
            .filter(|(id, _)| is_of_key(id))
            .flat_map(|(_, minted)| minted);
        let is_everywhere = |dot: &Dot| self.is_incorporated(name, &DotSet::from_iter([*dot]));
        minted
            .map(|it| it.dot)
            .filter(|dot| !context.contains(*dot))
            .filter(is_everywhere)
            .collect()
    }

    /// Whether all running replicas of a key have incorporated these dots.
    fn is_incorporated(&self, name: &ObjectName, dots: &DotSet) -> bool {
        let partition = self.partition_of(name);
        self.follower_hosts().into_iter().all(|host| {
            let state = &self.hosts[host];
            state.machine.as_ref().is_none_or(|node| {
                !node.replica_set(partition).contains(state.id)
                    || node.incomplete_copies().any(|id| id == partition)
                    || node.has_incorporated(partition, dots)
            })
        })
    }

    fn follower_hosts(&self) -> Vec<HostIndex> {
        self.followers.hosts.clone().unwrap_or_else(|| self.serving_hosts())
    }

    /// Lets each follower catch up with a cluster at rest, and compares its mirror before and after that.
    pub(in crate::cluster) fn audit_followers(&mut self) {
        self.followers.are_working = false;
        if !self.followers.all.is_empty() {
            // The last writes may have been acknowledged, and not be stored or published everywhere yet.
            self.pass(Duration::from_secs(1));
        }
        for follower in 0..self.followers.all.len() {
            let hosts = self.follower_hosts();
            let host = *self.followers.all[follower].random.pick(&hosts);
            let bucket = &self.followers.all[follower].bucket;
            // All disks with the settings may have been lost.
            if self.running(host).buckets().row(bucket).feed.is_none() {
                continue;
            }
            let mut caught_up = self.follow_until(follower, host, |cluster| {
                cluster.followers.all[follower].unread.is_empty()
            });
            for (key, difference) in self.stale_keys(follower, host) {
                let unwitnessed = self.could_miss_in_silence(follower, host, &key);
                self.judge(
                    WITNESSES,
                    unwitnessed.map(|logs| format!("{difference}, and only {logs:?} name it")),
                );
            }
            let promises = |cluster: &Self| cluster.checked.get(PROMISE);
            let before = promises(self);
            self.followers.all[follower].promised_at = None;
            let n = self.replication_at(host);
            let is_whole = |cursor: Cursor| !cursor.awaits_verification(n.get() - n.majority());
            caught_up &= self.follow_until(follower, host, |cluster| {
                promises(cluster) > before
                    && cluster.followers.all[follower].unread.is_empty()
                    && cluster.cursor_of(follower).is_some_and(is_whole)
            });
            let of = &self.followers.all[follower];
            let stuck = (!caught_up).then(|| {
                format!(
                    "at {host}, the follower of {} stays at {:?}",
                    of.bucket,
                    self.cursor_of(follower)
                )
            });
            self.judge(CATCHES_UP, stuck);
            let stale = self.stale_keys(follower, host).into_values().next();
            self.judge(MIRRORS, stale);
        }
    }

    /// Takes a follower's steps at one node. Returns false if the condition never holds.
    fn follow_until(
        &mut self,
        follower: usize,
        host: HostIndex,
        is_done: impl Fn(&Self) -> bool,
    ) -> bool {
        let until = self.now + CATCH_UP_WITHIN;
        self.followers.all[follower].asked = None;
        let mut idle_pages = 0;
        while !is_done(self) && self.now < until {
            let attempt = self.send_next_request(follower, host, (1000, 0));
            let reply = self.await_replies(vec![attempt]).pop().flatten();
            idle_pages +=
                u32::from(matches!(&reply, Some(Reply::Changes(page)) if page.keys.is_empty()));
            if idle_pages > 3
                || !matches!(
                    reply.as_ref().map(Reply::plain),
                    Some(Reply::Object(_) | Reply::Updated(_) | Reply::Changes(_))
                )
            {
                self.pass(Duration::from_millis(500));
            }
        }
        is_done(self)
    }

    fn running(&self, host: HostIndex) -> &Node {
        self.machine(host).expect("the cluster is at rest")
    }

    /// The keys in which a mirror differs from what a get shows now, each with a description. It leaves out
    /// those of which the mirror has seen a write that the cluster has lost since.
    fn stale_keys(&mut self, follower: usize, host: HostIndex) -> BTreeMap<Key, String> {
        let of = &self.followers.all[follower];
        let (bucket, mirror) = (of.bucket.clone(), of.cursor.as_ref().map(|_| of.mirror.clone()));
        let mut stale = BTreeMap::new();
        for (key, mirrored) in mirror.unwrap_or_default() {
            let name = ObjectName { bucket: bucket.clone(), key };
            let get = majority_get(name.clone(), self.replication_at(host));
            let mut reply = self.ask_one(host, get.clone());
            // Some nodes are short of memory even at rest, and refuse a request now and then.
            if matches!(reply, Some(Reply::Failed(dynamo_messages::Failure::Overloaded { .. }))) {
                reply = self.ask_one(host, get);
            }
            let Some(object @ (Reply::Object(_) | Reply::Updated(_))) =
                reply.as_ref().map(Reply::plain)
            else {
                self.judge(MIRRORS, Some(format!("{host} answers a get of {name}: {reply:?}")));
                continue;
            };
            let truth = self.mirrored(&name, object, self.now);
            if !differs(&mirrored, &truth, WallClock::default().at(self.now + CLOCK_SKEW_MAX)) {
                continue;
            }
            let mut unknown = mirrored.context.clone();
            unknown.subtract(&truth.context);
            if self.is_incorporated(&name, &unknown) {
                stale.insert(
                    name.key.clone(),
                    format!("the mirror of {name} has {mirrored:?}, and the bucket {truth:?}"),
                );
            } else {
                self.checked.add("mirrored keys that showed a lost write", 1);
            }
        }
        stale
    }

    fn cursor_of(&self, follower: usize) -> Option<Cursor> {
        let of = &self.followers.all[follower];
        Cursor::open(
            of.cursor.as_ref()?,
            &CursorKey::derive(&self.config.cluster_secret),
            &of.bucket,
        )
    }

    /// The members whose unread entries name a key, if the cursor would go on after the loss of them all.
    fn could_miss_in_silence(
        &self,
        follower: usize,
        host: HostIndex,
        key: &Key,
    ) -> Option<Vec<NodeId>> {
        let (mut cursor, bucket) =
            (self.cursor_of(follower)?, &self.followers.all[follower].bucket);
        let members = self.running(host).members().iter();
        let roster =
            Roster::new(members.map(|(node, it)| (node, it.status == MemberStatus::Removed)))
                .with_layout(self.running(host).feed_layout());
        let (mut answers, mut witnesses) = (BTreeMap::new(), Vec::new());
        for &member in roster.members() {
            let state = &self.hosts[self.index_of(member)?.index()];
            let (mut page, unread) = state.machine.as_ref()?.unread_log(
                bucket,
                cursor.feed(),
                cursor.start_of(member),
            )?;
            let prefix = [&[rows::LOG_ENTRIES], &bucket.as_bytes()[..], &[0]].concat();
            let log = state.disk.rows(Column::Meta).filter(|(row, _)| row.starts_with(&prefix));
            let mut log = log.map(|(row, value)| LogRow::decode(row, value?));
            let names_key = |row: LogRow| {
                (row.first..).zip(row.keys).any(|(at, it)| unread.contains(&at) && it == *key)
            };
            // A damaged row breaks the log when it is read.
            if log.any(|row| row.is_none_or(names_key)) {
                page.is_lost = true;
                witnesses.push(member);
            }
            answers.insert(member, page);
        }
        let tolerated = answers.values().map(|page: &LogPage| page.tolerated).min()?;
        cursor.advance(&roster, &answers, tolerated, 1).ok().map(|_| witnesses)
    }
}

/// Expiry is no change, so a mirror may keep values that have expired.
fn differs(mirrored: &Mirrored, truth: &Mirrored, now: WallTime) -> bool {
    let is_living = |expires_at: &Option<WallTime>| expires_at.is_none_or(|at| at > now);
    let has_expired = truth.typed.is_none()
        && mirrored.typed.as_ref().is_some_and(|it| !is_living(&it.expires_at));
    mirrored.typed != truth.typed && !has_expired
        || truth.values.iter().any(|(dot, expires_at)| mirrored.values.get(dot) != Some(expires_at))
        || mirrored.values.iter().any(|(dot, at)| is_living(at) && !truth.values.contains_key(dot))
}
