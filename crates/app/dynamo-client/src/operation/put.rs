//! Writing and deleting an object.

use std::future::{Future, IntoFuture};
use std::pin::Pin;

use bytes::Bytes;
use dynamo_messages::{Invalid, Mutation, Options, Reply, Request, RequestExtras};
use dynamo_types::limits::{
    CONTENT_TYPE_BYTES_MAX, CONTEXT_TEXT_BYTES_MAX, CONTEXTS_PER_PUT_MAX, VALUE_BYTES_CEILING,
};
use dynamo_types::{Expiry, NodeId, ObjectName, QuorumMet, QuorumScope, RequestId};
use dynamo_versioning::Content;

use super::batch::Batched;
use super::options::request_options;
use super::{Answer, Context, Get, Stored};
use crate::client::{Attempt, CallOptions, Client, invalid, unexpected};
use crate::clock;
use crate::error::{DeleteError, GetError, PutError};
use crate::outcome::Failed;

pub(super) const CONTENT_TYPE_DEFAULT: &[u8] = b"application/octet-stream";

/// What puts and deletes have in common.
#[derive(Debug, Clone)]
pub(super) struct Change {
    client: Client,
    name: ObjectName,
    contexts: Vec<String>,
    pub(super) request: RequestId,
    pub(super) repeats: bool,
    pub(super) options: Options,
    pub(super) extras: RequestExtras,
    pub(super) call: CallOptions,
}

/// A put under construction. Await it to send it.
#[derive(Debug, Clone)]
#[must_use = "nothing is written until it is awaited"]
pub struct Put {
    change: Change,
    value: Bytes,
    content_type: Bytes,
}

/// A delete under construction. Await it to send it.
#[derive(Debug, Clone)]
#[must_use = "nothing is deleted until it is awaited"]
pub struct Delete {
    change: Change,
}

impl Change {
    pub(super) fn new(client: &Client, name: ObjectName) -> Self {
        Self {
            client: client.clone(),
            contexts: Vec::new(),
            request: RequestId(rand::random()),
            repeats: false,
            options: Options::default(),
            extras: RequestExtras::default(),
            call: CallOptions {
                name: Some(name.clone()),
                changes: true,
                is_mutation: true,
                ..CallOptions::default()
            },
            name,
        }
    }

    pub(super) fn add_context(&mut self, context: Context) {
        self.call.preferred = self.call.preferred.or(context.answered_by);
        self.contexts.push(context.text);
    }

    /// Refuses a request that a node's decoder would reject, which would close the link.
    fn check(&self, content: &Content) -> Result<(), Failed> {
        if self.contexts.len() > CONTEXTS_PER_PUT_MAX {
            let detail = format!("a put carries at most {CONTEXTS_PER_PUT_MAX} contexts");
            return Err(invalid(Invalid::Context, detail));
        }
        if self.contexts.iter().any(|context| context.len() > CONTEXT_TEXT_BYTES_MAX) {
            let detail = format!("a context has at most {CONTEXT_TEXT_BYTES_MAX} characters");
            return Err(invalid(Invalid::Context, detail));
        }
        let Content::Value { bytes, content_type } = content else { return Ok(()) };
        if content_type.len() > CONTENT_TYPE_BYTES_MAX {
            let detail = format!("a content type has at most {CONTENT_TYPE_BYTES_MAX} bytes");
            return Err(invalid(Invalid::Option, detail));
        }
        if bytes.len() > VALUE_BYTES_CEILING {
            let detail = format!("no value is longer than {VALUE_BYTES_CEILING} bytes");
            return Err(invalid(Invalid::ValueTooLarge, detail));
        }
        Ok(())
    }

    async fn send(self, content: Content) -> Result<Answer<Stored>, PutError> {
        let (id, repeats) = (self.request, self.repeats);
        let error =
            |failed: Failed| PutError::of(if repeats { failed.repeated() } else { failed }, id);
        let (node, reply) = self.try_send(content).await.map_err(error)?;
        match reply.into_parts() {
            (Reply::Stored { context, receipt }, extras) => {
                let context = Context { text: context, answered_by: Some(node) };
                Ok(Answer::new(Stored { context, receipt }, &extras))
            }
            (Reply::ConditionFailed { current }, _) => {
                Err(PutError::of_condition(current, repeats.then_some(id)))
            }
            _ => Err(error(unexpected())),
        }
    }

    async fn try_send(mut self, content: Content) -> Result<(NodeId, Reply), Failed> {
        self.check(&content)?;
        if let Content::Value { bytes, .. } = &content {
            self.call.bytes = bytes.len();
        }
        let Self { client, name, contexts, request: id, repeats, options, extras, call } = self;
        let request = |attempt: Attempt| {
            let attempt = if repeats { attempt.of_unknown_age() } else { attempt };
            Request::Mutate(Mutation {
                contexts: contexts.clone(),
                retry: repeats || attempt.is_retry,
                options: Options { timeout_ms: Some(attempt.timeout_ms), ..options },
                ..Mutation::new(name.clone(), content.clone(), id)
            })
            .with(attempt.extras_of_write(extras))
        };
        client.call_mutation(call, request).await
    }

    fn unsent(self) -> PutError {
        let failed = Failed::none_yet();
        PutError::of(if self.repeats { failed.repeated() } else { failed }, self.request)
    }
}

macro_rules! change_options {
    () => {
        /// Replaces the versions that a read returned. Call it once for each read whose result was
        /// merged. In a linearizable bucket, a context is a condition: the key must be as the read saw it.
        pub fn context(mut self, context: Context) -> Self {
            self.change.add_context(context);
            self
        }

        request_options! {
            in change:
            w,
            strict,
            quorum,
            /// Sets how long all attempts together may take, instead of the client's timeout.
            timeout,
            only_at,
            only_if,
        }

        /// Sends the request under this id, which no other call has used. An application that
        /// stores the id first can repeat the call after a crash: see [`again_as`](Self::again_as).
        pub fn request_id(mut self, request: RequestId) -> Self {
            self.change.request = request;
            self
        }

        /// Repeats an earlier call whose outcome is unknown, under its request id. The cluster then
        /// makes one version of both. Everything else must be the same as in the earlier call.
        ///
        /// An error also covers the earlier call: it says that the outcome is unknown, unless both
        /// calls must have been refused for their content.
        ///
        /// A linearizable bucket may have forgotten the earlier call, and then writes a second time.
        /// Only a condition on the version rules that out.
        pub fn again_as(mut self, request: RequestId) -> Self {
            self.change.request = request;
            self.change.repeats = true;
            self
        }
    };
}

impl Put {
    pub(crate) fn new(client: &Client, name: ObjectName, value: Bytes) -> Self {
        Self::of(Change::new(client, name), value)
    }

    pub(super) fn of(change: Change, value: Bytes) -> Self {
        let content_type = Bytes::from_static(CONTENT_TYPE_DEFAULT);
        Self { change, value, content_type }
    }

    change_options!();

    /// Sets the content type. The default is `application/octet-stream`.
    pub fn content_type(mut self, content_type: impl Into<Bytes>) -> Self {
        self.content_type = content_type.into();
        self
    }

    /// Sets when the value expires, instead of the bucket's expiry. Gets show the moment in
    /// [`SiblingReply::expires_at`](crate::SiblingReply::expires_at). The put is refused as
    /// [`Invalid::Unsupported`] until the cluster uses format 3.
    pub fn expiry(mut self, expiry: Expiry) -> Self {
        self.change.extras.expiry = Some(expiry);
        self
    }

    /// Sends the put and waits until it has reached its quorum.
    ///
    /// # Errors
    /// See [`PutError`].
    pub async fn send(self) -> Result<Stored, PutError> {
        self.answer().await.map(|answer| answer.result)
    }

    /// Like [`send`](Self::send), with the kind of quorum, and the version in a linearizable bucket.
    ///
    /// # Errors
    /// See [`PutError`].
    pub async fn answer(self) -> Result<Answer<Stored>, PutError> {
        let content = Content::Value { bytes: self.value, content_type: self.content_type };
        self.change.send(content).await
    }
}

impl Delete {
    pub(crate) fn new(client: &Client, name: ObjectName) -> Self {
        Self::of(Change::new(client, name))
    }

    pub(super) fn of(change: Change) -> Self {
        Self { change }
    }

    change_options!();

    /// Sends the delete and waits until it has reached its quorum. Without a context, it first
    /// reads the object, unless the bucket is linearizable.
    ///
    /// # Errors
    /// See [`DeleteError`].
    pub async fn send(self) -> Result<Stored, DeleteError> {
        self.answer().await.map(|answer| answer.result)
    }

    /// Like [`send`](Self::send), with the kind of quorum, and the version in a linearizable bucket.
    ///
    /// # Errors
    /// See [`DeleteError`].
    pub async fn answer(mut self) -> Result<Answer<Stored>, DeleteError> {
        // The home orders this delete among all writes. The context of a read would add a condition.
        if self.change.name.bucket.is_linearizable() {
            return Ok(self.change.send(Content::Tombstone).await?);
        }
        let (reads, repeats) = (self.change.contexts.is_empty(), self.change.repeats);
        let unknown =
            PutError::OutcomeUnknown { reached: 0, needed: 0, request: self.change.request };
        let mut has_read_widely = false;
        if reads {
            let mut get = Get::new(&self.change.client, self.change.name.clone());
            if let Some(timeout) = self.change.call.timeout {
                get = get.timeout(timeout);
            }
            if let Some(node) = self.change.call.only {
                get = get.only_at(node);
            }
            let Options { w, strict, .. } = self.change.options;
            // A delete that names its own quorum must not rest on a local read.
            let any = (strict || w.is_some()).then_some(QuorumScope::Any);
            if let Some(scope) = any.or(self.change.extras.quorum) {
                get = get.quorum(scope);
            }
            let began = clock::now();
            let read = get.answer().await;
            if let Some(timeout) = &mut self.change.call.timeout {
                *timeout = timeout.saturating_sub(clock::now() - began);
            }
            match read {
                // The read may rest on a hint alone. The node reads again, and needs a replica.
                Ok(Answer { quorum: QuorumMet::Degraded, .. }) => {}
                Ok(Answer { result: seen, quorum, .. }) => {
                    self.change.add_context(seen.context);
                    has_read_widely = quorum != QuorumMet::Local;
                }
                // The versions fit into no reply. Without a context, the node that coordinates the
                // delete reads them itself.
                Err(GetError::Invalid { reason: Invalid::ValueTooLarge, .. }) => {}
                Err(error @ GetError::Invalid { .. }) => return Err(DeleteError::Read(error)),
                // The earlier call may have been applied, whatever this one can read.
                Err(_) if repeats => return Err(unknown.into()),
                Err(error) => return Err(DeleteError::Read(error)),
            }
        }
        let mut answer = self.change.clone().send(Content::Tombstone).await;
        if has_read_widely && answer.as_ref().is_ok_and(|answer| answer.quorum == QuorumMet::Local)
        {
            // The read may have missed a local write, which `Local` would promise to have deleted.
            // A repetition brings the same delete to w copies.
            (self.change.repeats, self.change.extras.quorum) = (true, Some(QuorumScope::Any));
            answer = self.change.send(Content::Tombstone).await;
        }
        match answer {
            // The earlier call was applied with the context of its own read, so the node takes this
            // call for a different delete under the same id.
            Err(PutError::Invalid { reason: Invalid::RequestIdReused, .. }) if reads && repeats => {
                Err(unknown.into())
            }
            answer => Ok(answer?),
        }
    }
}

impl Batched for Put {
    type Success = Answer<Stored>;
    type Error = PutError;

    fn bytes(&self) -> usize {
        self.value.len()
    }

    fn run(self) -> impl Future<Output = Result<Answer<Stored>, PutError>> + Send {
        self.answer()
    }

    fn is_unreachable(error: &PutError) -> bool {
        *error == PutError::Unreachable
    }

    fn unsent(self) -> PutError {
        self.change.unsent()
    }
}

impl Batched for Delete {
    type Success = Answer<Stored>;
    type Error = DeleteError;

    fn run(self) -> impl Future<Output = Result<Answer<Stored>, DeleteError>> + Send {
        self.answer()
    }

    fn is_unreachable(error: &DeleteError) -> bool {
        matches!(
            error,
            DeleteError::Read(GetError::Unreachable) | DeleteError::Write(PutError::Unreachable)
        )
    }

    fn unsent(self) -> DeleteError {
        self.change.unsent().into()
    }
}

impl IntoFuture for Put {
    type Output = Result<Stored, PutError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

impl IntoFuture for Delete {
    type Output = Result<Stored, DeleteError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
