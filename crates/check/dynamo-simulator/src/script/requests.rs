//! A script's puts and gets, and the settings of their bucket.

use core::time::Duration;

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_messages::{Mutation, Options, Reply, Request};
use dynamo_types::{BucketSettings, Durability, Profile, RequestId};
use dynamo_versioning::Content;

use super::{Script, name};
use crate::requests::text;

/// What a read showed, and the context for the next put.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shown {
    /// The values, sorted.
    pub values: Vec<String>,
    /// The context.
    pub context: String,
}

impl Script {
    /// Puts a value and returns the reply.
    pub fn put(&mut self, at: HostIndex, key: &str, value: &str, contexts: &[&str]) -> Reply {
        self.mutate(at, key, Some(value), contexts, Options::default())
    }

    /// Puts a value, or a tombstone if there is none, with these options. Returns the reply.
    pub fn mutate(
        &mut self,
        at: HostIndex,
        key: &str,
        value: Option<&str>,
        contexts: &[&str],
        options: Options,
    ) -> Reply {
        let mutation = self.mutation(key, value, contexts);
        self.request(at, Request::Mutate(Mutation { options, ..mutation }))
    }

    /// Puts a value, which must succeed. Returns the context for the next put.
    ///
    /// # Panics
    /// If the put fails.
    pub fn write(&mut self, at: HostIndex, key: &str, value: &str, contexts: &[&str]) -> String {
        match self.put(at, key, value, contexts) {
            Reply::Stored { context, .. } => context,
            other => panic!("{at} answers a put with {other:?}"),
        }
    }

    /// Deletes the versions that the contexts cover, or without contexts all versions.
    ///
    /// # Panics
    /// If the delete fails.
    pub fn delete(&mut self, at: HostIndex, key: &str, contexts: &[&str]) {
        let reply = self.mutate(at, key, None, contexts, Options::default());
        assert!(matches!(reply, Reply::Stored { .. }), "{at} answers a delete with {reply:?}");
    }

    /// Builds a put of a value, or of a tombstone if there is none, under a new request id. An
    /// empty context stands for none.
    pub fn mutation(&mut self, key: &str, value: Option<&str>, contexts: &[&str]) -> Mutation {
        self.requests += 1;
        let content = value.map_or(Content::Tombstone, |value| text(value.to_owned()));
        let contexts = contexts.iter().filter(|context| !context.is_empty());
        let contexts = contexts.map(|context| (*context).to_owned()).collect();
        Mutation { contexts, ..Mutation::new(name(key), content, self.last_request()) }
    }

    /// The request id of the last write.
    #[must_use]
    pub fn last_request(&self) -> RequestId {
        RequestId(self.requests)
    }

    /// Sends a put again under its request id, and returns the reply.
    pub fn retry(
        &mut self,
        at: HostIndex,
        key: &str,
        value: &str,
        contexts: &[&str],
        request: RequestId,
    ) -> Reply {
        let mutation = self.mutation(key, Some(value), contexts);
        self.request(at, Request::Mutate(Mutation { request, retry: true, ..mutation }))
    }

    /// Sends any request and returns the reply.
    ///
    /// # Panics
    /// If the node does not answer in time. In lockstep, it must answer at once.
    pub fn request(&mut self, at: HostIndex, request: Request) -> Reply {
        if !self.cluster.options.lockstep {
            return self.cluster.ask_one(at, request).expect("a live node answers");
        }
        let asked = self.ask(at, request);
        self.answer(asked).expect("the node answers at once").clone()
    }

    /// Reads a key and returns the reply. Without `r`, the bucket's r applies.
    pub fn get(&mut self, at: HostIndex, key: &str, r: Option<u8>) -> Reply {
        self.get_with(at, key, Options { r, ..Options::default() })
    }

    /// Reads a key with these options, and returns the reply.
    pub fn get_with(&mut self, at: HostIndex, key: &str, options: Options) -> Reply {
        self.request(at, Request::Get { name: name(key), options })
    }

    /// Reads a key, which must succeed.
    ///
    /// # Panics
    /// If the get fails.
    pub fn read(&mut self, at: HostIndex, key: &str) -> Shown {
        match self.get(at, key, None) {
            Reply::Object(object) => {
                let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
                let mut values: Vec<String> =
                    object.siblings.iter().map(|sibling| text(&sibling.value)).collect();
                values.sort_unstable();
                Shown { values, context: object.context }
            }
            other => panic!("{at} answers a get with {other:?}"),
        }
    }

    /// Makes the bucket of all keys `buffered`: one replica syncs each write, and the others
    /// acknowledge it from memory.
    pub fn buffer_writes(&mut self) {
        let n = self.cluster.config.layout.replication();
        let mut settings = BucketSettings::of_profile(Profile::BusinessLogic, n);
        settings.durability = Durability::Buffered;
        self.set_bucket(settings);
    }

    /// Gives the bucket of all keys the settings of this profile.
    pub fn set_profile(&mut self, profile: Profile) {
        let n = self.cluster.config.layout.replication();
        self.set_bucket(BucketSettings::of_profile(profile, n));
    }

    /// Gives all later puts this time to live.
    pub fn expire_after(&mut self, time_to_live: Duration) {
        let n = self.cluster.config.layout.replication();
        let settings = BucketSettings::of_profile(Profile::BusinessLogic, n);
        self.set_bucket(BucketSettings { expiry: Some(time_to_live), ..settings });
    }

    /// Gives the bucket of all keys these settings, and waits until all nodes have them.
    ///
    /// # Panics
    /// If the node does not accept the settings.
    pub fn set_bucket(&mut self, settings: BucketSettings) {
        let bucket = name("any").bucket;
        let reply = self.request(HostIndex(0), Request::PutBucket { bucket, settings });
        assert!(matches!(reply, Reply::Bucket { .. }), "{reply:?}");
        if !self.cluster.options.lockstep {
            self.wait(Duration::from_secs(2));
        }
    }
}
