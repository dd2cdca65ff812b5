//! Reading an object.

use std::future::{Future, IntoFuture};
use std::pin::Pin;

use dynamo_messages::{ObjectReply, Options, Reply, Request, RequestExtras};
use dynamo_types::ObjectName;

use super::batch::Batched;
use super::options::request_options;
use super::{Answer, Context, Object};
use crate::client::{CallOptions, Client, unexpected};
use crate::error::GetError;

/// A read under construction. Await it to send it.
#[derive(Debug, Clone)]
#[must_use = "nothing is read until it is awaited"]
pub struct Get {
    client: Client,
    pub(super) name: ObjectName,
    pub(super) options: Options,
    pub(super) extras: RequestExtras,
    pub(super) call: CallOptions,
}

impl Get {
    pub(crate) fn new(client: &Client, name: ObjectName) -> Self {
        let call = CallOptions { name: Some(name.clone()), ..CallOptions::default() };
        let (options, extras) = Default::default();
        Self { client: client.clone(), name, options, extras, call }
    }

    request_options! {
        /// Sets how many replies to wait for, instead of the bucket's r.
        r,
        strict,
        quorum,
        /// Sets how long all attempts together may take, instead of the client's timeout.
        timeout,
        only_at,
    }

    /// Sends the read and waits for the object.
    ///
    /// # Errors
    /// See [`GetError`].
    pub async fn send(self) -> Result<Object, GetError> {
        self.answer().await.map(|answer| answer.result)
    }

    /// Like [`send`](Self::send), with the kind of quorum, and the version in a linearizable bucket.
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
        Ok(Answer::new(Object { siblings, context }, &extras))
    }
}

impl Batched for Get {
    type Success = Answer<Object>;
    type Error = GetError;

    fn run(self) -> impl Future<Output = Result<Answer<Object>, GetError>> + Send {
        self.answer()
    }

    fn is_unreachable(error: &GetError) -> bool {
        *error == GetError::Unreachable
    }

    fn unsent(self) -> GetError {
        GetError::Unreachable
    }
}

impl IntoFuture for Get {
    type Output = Result<Object, GetError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
