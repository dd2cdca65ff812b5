//! Reverts all disks of a cluster together, while a consumer mirrors a bucket from its change feed.
//!
//! Such a revert loses acknowledged writes, so it cannot be a fault of an ordinary run. Each seed with
//! consumers therefore also plays this short history in a cluster of its own. The check uses only replies:
//! at the end, the mirror must equal the bucket. The consumer gets there either because the feed reports
//! the affected keys, or because it gets 410 and starts over.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_messages::feed::{FeedRefusal, FeedRequest};
use dynamo_messages::{Options, Reply, Request};
use dynamo_types::{BucketSettings, Durability, Profile, Replication};

use crate::disk::Crash;
use crate::options::SeedOptions;
use crate::requests::{DAY_MS, feed_for};
use crate::run::Failure;
use crate::script::{self, Script};

/// The name of the check.
pub const MIRRORS_FOLLOW_REVERTS: &str = "mirrors_follow_reverts_of_all_disks";

const KEYS: u64 = 12;
/// The pause after a failed request.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Allows two minutes for nodes to restart, and for anti-entropy to clear a cursor's lost logs.
const RETRIES_MAX: u32 = 240;

type Mirror = BTreeMap<String, BTreeSet<Bytes>>;

struct History {
    script: Script,
    random: Stream,
    n: Replication,
    writes: u64,
    cursor: Option<String>,
    mirror: Mirror,
}

/// Plays the history of a seed. Returns whether the consumer had to start over after the revert.
///
/// # Errors
/// The mirror differs from the bucket at the end, or the cluster stops answering.
pub fn play(seed: u64) -> Result<bool, Failure> {
    History::new(seed).play().map_err(|detail| Failure::new(MIRRORS_FOLLOW_REVERTS, detail))
}

impl History {
    fn new(seed: u64) -> Self {
        let mut random = Stream::new(seed, "reverts");
        let (nodes, n) = *random.pick(&[(3, 1), (3, 3), (3, 3), (5, 3), (5, 5)]);
        let n = Replication::new(n).expect("from 1 to 7");
        let script = Script::of(SeedOptions { seed, replication: n, ..script::calm(nodes) });
        Self { script, random, n, writes: 0, cursor: None, mirror: Mirror::new() }
    }

    fn play(&mut self) -> Result<bool, String> {
        self.enable_feed()?;
        self.write_some();
        self.catch_up()?;
        // Volumes are rarely captured at exactly the same time.
        let is_staggered = self.random.chance(300);
        for host in self.script.hosts() {
            self.script.back_up(host);
            if is_staggered {
                self.write();
            }
        }
        self.write_some();
        if self.random.chance(300) {
            let host = self.any_host();
            self.script.restart(host);
            self.write_some();
        }
        self.catch_up()?;

        let is_power_failure = self.random.chance(250);
        for host in self.script.hosts() {
            self.script.crash(host, Crash::Power);
        }
        if !is_power_failure {
            self.script.hosts().into_iter().for_each(|host| self.script.restore(host));
        }
        self.script.wait(Duration::from_secs(6));
        // These writes reuse the numbers of the lost entries.
        if self.random.chance(600) {
            self.write_some();
        }
        let has_started_over = self.catch_up()?;
        let bucket: Mirror = all_keys()
            .map(|key| Ok((key.clone(), self.read(&key)?)))
            .collect::<Result<_, String>>()?;
        if self.mirror != bucket {
            return Err(format!("the mirror has {:?}, and the bucket {bucket:?}", self.mirror));
        }
        Ok(has_started_over)
    }

    fn enable_feed(&mut self) -> Result<(), String> {
        let profile = *self.random.pick(&[Profile::BusinessLogic, Profile::Timestamp]);
        let mut settings = BucketSettings::of_profile(profile, self.n);
        settings.durability = *self.random.pick(&[Durability::Synced, Durability::Buffered]);

        let request = Request::PutBucket { bucket: script::name("any").bucket, settings };
        self.ask(&request.with(feed_for(DAY_MS)))?;
        self.script.wait(Duration::from_secs(1));
        Ok(())
    }

    fn any_host(&mut self) -> HostIndex {
        *self.random.pick(&self.script.hosts())
    }

    /// Puts or deletes a key. The check does not depend on the outcome.
    fn write(&mut self) {
        self.writes += 1;
        let (host, key) = (self.any_host(), format!("k{}", self.random.below(KEYS)));
        let value = self.random.chance(700).then(|| self.writes.to_string());
        self.script.mutate(host, &key, value.as_deref(), &[], Options::default());
    }

    fn write_some(&mut self) {
        for _ in 0..self.random.magnitude(1, 30) {
            self.write();
        }
    }

    /// Retries a request at random nodes until one of them does not fail it.
    fn ask(&mut self, request: &Request) -> Result<Reply, String> {
        for _ in 0..RETRIES_MAX {
            let host = self.any_host();
            match self.script.request(host, request.clone()) {
                Reply::Failed(_) => self.script.wait(RETRY_PAUSE),
                reply => return Ok(reply),
            }
        }
        Err(format!("no node serves {request:?}"))
    }

    fn read(&mut self, key: &str) -> Result<BTreeSet<Bytes>, String> {
        let options = Options { r: Some(self.n.majority()), strict: true, ..Options::default() };
        match self.ask(&Request::Get { name: script::name(key), options })?.plain() {
            Reply::Object(object) => {
                Ok(object.siblings.iter().map(|it| it.value.clone()).collect())
            }
            other => Err(format!("a get of {key} returns {other:?}")),
        }
    }

    /// Follows the feed until a complete page is empty. Returns whether the feed has returned 410.
    fn catch_up(&mut self) -> Result<bool, String> {
        let mut has_started_over = false;
        for _ in 0..RETRIES_MAX {
            let request = FeedRequest::new(script::name("any").bucket, self.cursor.clone());
            let page = match self.ask(&Request::Changes(request))? {
                Reply::Changes(page) => page,
                Reply::ChangesRefused { reason: FeedRefusal::Lost, .. } => {
                    (self.cursor, has_started_over) = (None, true);
                    continue;
                }
                other => return Err(format!("the feed returns {other:?}")),
            };
            let keys: Vec<String> = if self.cursor.replace(page.cursor).is_some() {
                page.keys.iter().map(|key| String::from_utf8_lossy(key.as_bytes()).into()).collect()
            } else {
                all_keys().collect()
            };
            if keys.is_empty() && !page.more && page.missing == 0 {
                return Ok(has_started_over);
            }
            for key in keys {
                let values = self.read(&key)?;
                self.mirror.insert(key, values);
            }
            self.script.wait(RETRY_PAUSE);
        }
        Err("the consumer never catches up".to_owned())
    }
}

fn all_keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("k{number}"))
}
