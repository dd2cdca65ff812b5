//! Reading an object.

use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::time::Duration;

use dynamo_messages::{ObjectReply, Options, Reply, Request, RequestExtras};
use dynamo_types::{NodeId, ObjectName, QuorumScope};

use super::{Answer, Context, Object};
use crate::client::{CallOptions, Client, unexpected};
use crate::error::GetError;

/// A read under construction. Await it to send it.
#[derive(Debug, Clone)]
#[must_use = "nothing is read until it is awaited"]
pub struct Get {
    client: Client,
    name: ObjectName,
    options: Options,
    extras: RequestExtras,
    call: CallOptions,
}

impl Get {
    pub(crate) fn new(client: &Client, name: ObjectName) -> Self {
        let call = CallOptions { name: Some(name.clone()), ..CallOptions::default() };
        let (options, extras) = Default::default();
        Self { client: client.clone(), name, options, extras, call }
    }

    /// Sets how many replies to wait for, instead of the bucket's r.
    pub fn r(mut self, r: u8) -> Self {
        self.options.r = Some(r);
        self
    }

    /// Counts only the partition's own replicas, no fallbacks.
    pub fn strict(mut self) -> Self {
        self.options.strict = true;
        self
    }

    /// Sets whose answers to wait for, instead of the bucket's `quorum`.
    pub fn quorum(mut self, scope: QuorumScope) -> Self {
        self.extras.quorum = Some(scope);
        self
    }

    /// Sets how long all attempts together may take, instead of the client's timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.call.timeout = Some(timeout);
        self
    }

    /// Sends the read only to this node.
    pub fn only_at(mut self, node: NodeId) -> Self {
        self.call.only = Some(node);
        self
    }

    /// Sends the read and waits for the object.
    ///
    /// # Errors
    /// See [`GetError`].
    pub async fn send(self) -> Result<Object, GetError> {
        self.answer().await.map(|answer| answer.result)
    }

    /// Like [`send`](Self::send), and also says whether the quorum was local or degraded.
    ///
    /// # Errors
    /// See [`GetError`].
    pub async fn answer(self) -> Result<Answer<Object>, GetError> {
        let Self { client, name, options, extras, call } = self;
        let request = |attempt: crate::client::Attempt| {
            Request::Get {
                name: name.clone(),
                options: Options { timeout_ms: Some(attempt.timeout_ms), ..options },
            }
            .with(attempt.extras(extras))
        };
        let (node, reply) = client.call(call, request).await?;
        let (Reply::Object(ObjectReply { siblings, context }), extras) = reply.into_parts() else {
            return Err(unexpected().into());
        };
        let context = Context { text: context, answered_by: Some(node) };
        Ok(Answer { result: Object { siblings, context }, quorum: extras.quorum })
    }
}

impl IntoFuture for Get {
    type Output = Result<Object, GetError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
