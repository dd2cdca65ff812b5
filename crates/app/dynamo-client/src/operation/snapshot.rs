//! Reading several keys of one group at one instant.

use std::future::{Future, IntoFuture};
use std::pin::Pin;

use dynamo_messages::{ObjectReply, Reply, ReplyExtras, Request, Snapshot};
use dynamo_types::ObjectName;

use super::options::request_options;
use super::{Answer, Context, Object};
use crate::client::{Attempt, CallOptions, Client, refused, unexpected};
use crate::error::GetError;

/// A snapshot under construction: see [`Client::snapshot`]. Await it to send it.
#[derive(Debug, Clone)]
#[must_use = "nothing is read until it is awaited"]
pub struct GetSnapshot {
    client: Client,
    snapshot: Snapshot,
    call: CallOptions,
}

impl GetSnapshot {
    pub(crate) fn new(client: &Client, names: Vec<ObjectName>) -> Self {
        let call = CallOptions { name: names.first().cloned(), ..CallOptions::default() };
        Self { client: client.clone(), snapshot: Snapshot::new(names), call }
    }

    request_options! {
        /// Sets how long all attempts together may take, instead of the client's timeout.
        timeout,
        only_at,
    }

    /// Returns one object for each key, in the order of the keys. An absent key has no siblings.
    ///
    /// # Errors
    /// See [`GetError`].
    pub async fn send(self) -> Result<Vec<Object>, GetError> {
        Ok(self.answers().await?.into_iter().map(|answer| answer.result).collect())
    }

    /// Like [`send`](Self::send), with the version of each value.
    ///
    /// # Errors
    /// See [`GetError`].
    pub async fn answers(self) -> Result<Vec<Answer<Object>>, GetError> {
        let Self { client, snapshot, call } = self;
        snapshot.check().map_err(refused)?;
        let request = |attempt: Attempt| {
            let mut snapshot = snapshot.clone();
            snapshot.options.timeout_ms = Some(attempt.timeout_ms);
            Request::Snapshot(snapshot)
        };
        let (node, reply) = client.call(call, request).await?;
        let answer = |ObjectReply { siblings, context }| {
            let extras = ReplyExtras::of_version(siblings.first().map(|value| value.dot));
            let context = Context { text: context, answered_by: Some(node) };
            Answer::new(Object { siblings, context }, &extras)
        };
        match reply.into_parts().0 {
            Reply::Snapshot(objects) if objects.len() == snapshot.names.len() => {
                Ok(objects.into_iter().map(answer).collect())
            }
            _ => Err(unexpected().into()),
        }
    }
}

impl IntoFuture for GetSnapshot {
    type Output = Result<Vec<Object>, GetError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
