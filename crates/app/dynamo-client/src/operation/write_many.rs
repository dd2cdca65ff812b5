//! Writing and deleting many objects concurrently.

use std::collections::BTreeMap;
use std::future::{Future, IntoFuture};
use std::pin::Pin;

use bytes::Bytes;
use dynamo_messages::{Options, RequestExtras};
use dynamo_types::{Bucket, Expiry, Key, ObjectName, RequestId};

use super::batch::run_all;
use super::options::request_options;
use super::put::Change;
use super::{Answer, Context, Delete, Put, Stored};
use crate::client::{CallOptions, Client};
use crate::error::{DeleteError, PutError, RepeatedKey};
use crate::version::Condition;

/// One put of [`Client::put_many`]. A pair of a key and a value converts into it.
#[derive(Debug, Clone)]
#[must_use]
pub struct PutEntry {
    target: Target,
    value: Bytes,
    content_type: Option<Bytes>,
    expiry: Option<Expiry>,
}

/// One delete of [`Client::delete_many`]. A key converts into it.
#[derive(Debug, Clone)]
#[must_use]
pub struct DeleteEntry {
    target: Target,
}

/// What both kinds of entry have in common.
#[derive(Debug, Clone)]
struct Target {
    key: Key,
    contexts: Vec<Context>,
    condition: Option<Condition>,
    request: Option<RequestId>,
    repeats: bool,
}

macro_rules! entry_options {
    () => {
        /// Replaces the versions that a read returned, like [`Put::context`].
        pub fn context(mut self, context: Context) -> Self {
            self.target.contexts.push(context);
            self
        }

        /// Takes effect only if the condition holds, like [`Put::only_if`].
        pub fn only_if(mut self, condition: Condition) -> Self {
            self.target.condition = Some(condition);
            self
        }

        /// Sends the entry under this id, like [`Put::request_id`]. Each entry needs its own id.
        pub fn request_id(mut self, request: RequestId) -> Self {
            self.target.request = Some(request);
            self
        }

        /// Retries an entry whose [outcome is unknown](PutError::OutcomeUnknown), like [`Put::again_as`].
        pub fn again_as(mut self, request: RequestId) -> Self {
            (self.target.request, self.target.repeats) = (Some(request), true);
            self
        }
    };
}

impl PutEntry {
    /// A put without a context, with the bucket's expiry.
    pub fn new(key: Key, value: impl Into<Bytes>) -> Self {
        Self { target: Target::new(key), value: value.into(), content_type: None, expiry: None }
    }

    entry_options!();

    /// Sets the content type. The default is `application/octet-stream`.
    pub fn content_type(mut self, content_type: impl Into<Bytes>) -> Self {
        self.content_type = Some(content_type.into());
        self
    }

    /// Sets when the value expires, like [`Put::expiry`].
    pub fn expiry(mut self, expiry: Expiry) -> Self {
        self.expiry = Some(expiry);
        self
    }
}

impl<V: Into<Bytes>> From<(Key, V)> for PutEntry {
    fn from((key, value): (Key, V)) -> Self {
        Self::new(key, value)
    }
}

impl DeleteEntry {
    /// A delete of all versions that the key has when the entry runs.
    pub fn new(key: Key) -> Self {
        Self { target: Target::new(key) }
    }

    entry_options!();
}

impl From<Key> for DeleteEntry {
    fn from(key: Key) -> Self {
        Self::new(key)
    }
}

impl Target {
    fn new(key: Key) -> Self {
        Self { key, contexts: Vec::new(), condition: None, request: None, repeats: false }
    }
}

/// What all entries of a batch share.
#[derive(Debug, Clone)]
struct Shared {
    client: Client,
    bucket: Bucket,
    options: Options,
    extras: RequestExtras,
    call: CallOptions,
}

impl Shared {
    fn new(client: &Client, bucket: Bucket) -> Self {
        let (options, extras, call) = Default::default();
        Self { client: client.clone(), bucket, options, extras, call }
    }

    fn change(&self, Target { key, contexts, condition, request, repeats }: Target) -> Change {
        let mut change = Change::new(&self.client, ObjectName { bucket: self.bucket.clone(), key });
        (change.options, change.extras) = (self.options, self.extras);
        change.call.timeout = self.call.timeout;
        change.extras.condition = condition.map(Condition::for_request);
        (change.request, change.repeats) = (request.unwrap_or(change.request), repeats);
        contexts.into_iter().for_each(|context| change.add_context(context));
        change
    }

    fn put(&self, PutEntry { target, value, content_type, expiry }: PutEntry) -> Put {
        let put = Put::of(self.change(target), value);
        expiry.into_iter().fold(content_type.into_iter().fold(put, Put::content_type), Put::expiry)
    }

    fn delete(&self, entry: DeleteEntry) -> Delete {
        Delete::of(self.change(entry.target))
    }
}

/// Defines a batch whose entries become single requests through the method `$request` of [`Shared`].
macro_rules! batch {
    ($(#[$attribute:meta])* $name:ident, $entry:ty, $request:ident, $error:ty) => {
        $(#[$attribute])*
        #[derive(Debug, Clone)]
        pub struct $name {
            shared: Shared,
            entries: Vec<$entry>,
        }

        impl $name {
            pub(crate) fn new(client: &Client, bucket: Bucket, entries: Vec<$entry>) -> Self {
                Self { shared: Shared::new(client, bucket), entries }
            }

            request_options! {
                in shared:
                w,
                strict,
                quorum,
                /// Sets how long each entry may take once it has started, instead of the client's timeout.
                timeout,
            }

            /// Returns one result for each entry, in the order of the entries.
            ///
            /// # Errors
            /// Two entries have the same key. Nothing was sent.
            pub async fn send(self) -> Result<Vec<Result<Stored, $error>>, RepeatedKey> {
                let answers = self.answers().await?.into_iter();
                Ok(answers.map(|answer| answer.map(|answer| answer.result)).collect())
            }

            /// Like [`send`](Self::send), with each entry's kind of quorum, and its version in a
            /// linearizable bucket.
            ///
            /// # Errors
            /// See [`send`](Self::send).
            pub async fn answers(self) -> Result<Vec<Result<Answer<Stored>, $error>>, RepeatedKey> {
                let Self { shared, entries } = self;
                check_distinct(entries.iter().map(|entry| &entry.target.key))?;
                let requests = entries.into_iter().map(|entry| shared.$request(entry));
                Ok(run_all(&shared.client, requests).await)
            }
        }

        impl IntoFuture for $name {
            type Output = Result<Vec<Result<Stored, $error>>, RepeatedKey>;
            type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

            fn into_future(self) -> Self::IntoFuture {
                Box::pin(self.send())
            }
        }
    };
}

batch! {
    /// A batch of puts under construction: see [`Client::put_many`]. Await it to send it.
    #[must_use = "nothing is written until it is awaited"]
    PutMany, PutEntry, put, PutError
}

batch! {
    /// A batch of deletes under construction: see [`Client::delete_many`]. Await it to send it.
    #[must_use = "nothing is deleted until it is awaited"]
    DeleteMany, DeleteEntry, delete, DeleteError
}

/// Entries run concurrently, so two writes of one key would have no defined order.
fn check_distinct<'a>(keys: impl Iterator<Item = &'a Key>) -> Result<(), RepeatedKey> {
    let mut seen = BTreeMap::new();
    for (second, key) in keys.enumerate() {
        if let Some(first) = seen.insert(key, second) {
            return Err(RepeatedKey { key: key.clone(), first, second });
        }
    }
    Ok(())
}
