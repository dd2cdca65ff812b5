//! Renewing the expiry of an object.

use std::future::{Future, IntoFuture};
use std::pin::Pin;

use dynamo_messages::{Options, Receipt, Reply, Request, RequestExtras};
use dynamo_types::{Expiry, ObjectName, RequestId, WallTime};
use dynamo_versioning::Dot;

use super::Answer;
use super::options::request_options;
use crate::client::{Attempt, CallOptions, Client, unexpected};
use crate::error::{PutError, RenewError};

/// A renewal under construction. Await it to send it.
#[derive(Debug, Clone)]
#[must_use = "nothing is renewed until it is awaited"]
pub struct Renew {
    client: Client,
    name: ObjectName,
    expiry: Expiry,
    options: Options,
    extras: RequestExtras,
    call: CallOptions,
}

/// The result of a renewal that reached its quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Renewed {
    /// The value that was renewed, as [`SiblingReply::dot`](crate::SiblingReply::dot) names it. In a
    /// linearizable bucket, a renewal makes a new version: see [`Answer::version`].
    pub version: Dot,
    /// When that value expires now, if ever. A renewal never makes this earlier.
    pub expires_at: Option<WallTime>,
    /// What the renewal had reached when the node answered.
    pub receipt: Receipt,
}

impl Renew {
    pub(crate) fn new(client: &Client, name: ObjectName, expiry: Expiry) -> Self {
        Self {
            client: client.clone(),
            expiry,
            options: Options::default(),
            extras: RequestExtras::default(),
            call: CallOptions { name: Some(name.clone()), changes: true, ..CallOptions::default() },
            name,
        }
    }

    request_options! {
        /// Sets how many replicas must say which value the key has, instead of the bucket's r.
        r,
        w,
        strict,
        quorum,
        /// Sets how long all attempts together may take, instead of the client's timeout.
        timeout,
        only_at,
        only_if,
    }

    /// Sends the renewal and waits until it has reached its quorum.
    ///
    /// # Errors
    /// See [`RenewError`].
    pub async fn send(self) -> Result<Renewed, RenewError> {
        self.answer().await.map(|answer| answer.result)
    }

    /// Like [`send`](Self::send), with the kind of quorum, and the version in a linearizable bucket.
    ///
    /// # Errors
    /// See [`RenewError`].
    pub async fn answer(self) -> Result<Answer<Renewed>, RenewError> {
        let Self { client, name, expiry, options, extras, call } = self;
        let request = |attempt: Attempt| {
            let options = Options { timeout_ms: Some(attempt.timeout_ms), ..options };
            Request::Renew { name: name.clone(), expiry, options }.with(attempt.extras(extras))
        };
        // A renewal has no request id.
        let error = |failed| PutError::of(failed, RequestId(0));
        let (_, reply) = client.call(call, request).await.map_err(error)?;
        match reply.into_parts() {
            (Reply::Renewed { version, expires_at, receipt }, extras) => {
                Ok(Answer::new(Renewed { version, expires_at, receipt }, &extras))
            }
            (Reply::NotRenewed { values: 0 }, _) => Err(RenewError::NoValue),
            (Reply::NotRenewed { values }, _) => Err(RenewError::SeveralValues(values)),
            (Reply::ConditionFailed { current }, _) => {
                Err(PutError::of_condition(current, None).into())
            }
            _ => Err(error(unexpected()).into()),
        }
    }
}

impl IntoFuture for Renew {
    type Output = Result<Renewed, RenewError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
