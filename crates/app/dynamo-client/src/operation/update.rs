//! Running commands on a typed value.

use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};

use dynamo_datatypes::Command;
use dynamo_messages::{Options, Reply, Request, RequestExtras, Updated};
use dynamo_types::{Expiry, ObjectName, RequestId};

use super::Answer;
use super::options::request_options;
use crate::client::{Attempt, CallOptions, Client, unexpected};
use crate::error::{PutError, UpdateError};
use crate::outcome::{AttemptError, Failed};

/// Commands for one key, under construction. Await them to send them.
///
/// They run in order, and all of them take effect or none. They take effect at most once: after
/// an attempt in doubt, the client's next one only asks what became of it, unless all commands set or
/// delete the whole key. In a linearizable bucket, no attempt follows one whose outcome is unknown.
#[derive(Debug, Clone)]
#[must_use = "nothing is sent until it is awaited"]
pub struct Update<T> {
    client: Client,
    update: dynamo_messages::Update,
    options: Options,
    extras: RequestExtras,
    call: CallOptions,
    result: Reader<T>,
}

/// Makes the caller's result of the reply.
pub(super) type Reader<T> = fn(Updated) -> Result<T, UpdateError>;

impl<T> Update<T> {
    pub(super) fn new(
        client: &Client,
        name: ObjectName,
        commands: Vec<Command>,
        result: Reader<T>,
    ) -> Self {
        let call = CallOptions { name: Some(name.clone()), ..CallOptions::default() };
        let mut update = dynamo_messages::Update::new(name, commands, RequestId(rand::random()));
        update.atomic = true;
        let (options, extras) = Default::default();
        Self { client: client.clone(), update, options, extras, call, result }
    }

    /// Also sets when the key expires, in the same step.
    pub fn expiry(mut self, expiry: Expiry) -> Self {
        self.update.commands.push(Command::expire(expiry));
        self
    }

    request_options! {
        /// Sets how many replicas must answer before the commands run, instead of the bucket's r.
        r,
        w,
        strict,
        quorum,
        /// Sets how long all attempts together may take, instead of the client's timeout.
        timeout,
        only_at,
        only_if,
    }

    /// Sends the commands under this id, which no other call has used. An application that stores
    /// the id first can repeat the call after a crash: see [`again_as`](Self::again_as).
    pub fn request_id(mut self, request: RequestId) -> Self {
        self.update.request = request;
        self
    }

    /// Repeats an earlier call whose outcome is unknown, under its request id and with the same
    /// commands. If that call has run them, the result is that call's, or
    /// [`UpdateError::ResultLost`] if it was too long to be stored.
    pub fn again_as(mut self, request: RequestId) -> Self {
        (self.update.request, self.update.retry) = (request, true);
        self
    }

    /// Sends the commands, and waits until they have reached their quorum.
    ///
    /// # Errors
    /// See [`UpdateError`].
    pub async fn send(self) -> Result<T, UpdateError> {
        self.answer().await.map(|answer| answer.result)
    }

    /// Like [`send`](Self::send), with the kind of quorum, and the version in a linearizable bucket.
    ///
    /// # Errors
    /// See [`UpdateError`].
    pub async fn answer(self) -> Result<Answer<T>, UpdateError> {
        let Self { client, update, options, extras, call, result } = self;
        let changes = !update.is_read();
        let error = |failed: Failed| match (changes, update.retry) {
            (false, _) => UpdateError::Read(failed.into()),
            (true, false) => PutError::of(failed, update.request).into(),
            (true, true) => PutError::of(failed.repeated(), update.request).into(),
        };
        if let Err(failure) = update.check() {
            let mut failed = Failed::none_yet();
            failed.add(AttemptError::Refused(failure));
            return Err(error(failed));
        }
        let was_retry = AtomicBool::new(false);
        let request = |attempt: Attempt| {
            let mut update = update.clone();
            update.retry = changes && (update.retry || attempt.is_retry);
            update.options = Options { timeout_ms: Some(attempt.timeout_ms), ..options };
            was_retry.store(update.retry, Ordering::Relaxed);
            let extras =
                if changes { attempt.extras_of_write(extras) } else { attempt.extras(extras) };
            Request::Update(update).with(extras)
        };
        let reads_first = changes && !Command::only_overwrite(&update.commands);
        let (_, reply) = client
            .call(CallOptions { changes, reads_first, bytes: update.size(), ..call }, request)
            .await
            .map_err(error)?;
        let (updated, extras) = match reply.into_parts() {
            (Reply::Updated(updated), extras) => (updated, extras),
            (Reply::ConditionFailed { current }, _) => {
                let repeated = was_retry.load(Ordering::Relaxed).then_some(update.request);
                return Err(PutError::of_condition(current, repeated).into());
            }
            _ => return Err(error(unexpected())),
        };
        if updated.outcomes.len() != update.commands.len() {
            return Err(error(unexpected()));
        }
        match updated.first_failure() {
            None => Ok(Answer::new(result(updated)?, &extras)),
            // The earlier attempt may have met another value, on nodes that cannot be reached now.
            Some(_) if was_retry.load(Ordering::Relaxed) => {
                Err(PutError::OutcomeUnknown { reached: 0, needed: 0, request: update.request }
                    .into())
            }
            Some((index, error)) => Err(UpdateError::Command { index, error }),
        }
    }
}

impl<T: Send + 'static> IntoFuture for Update<T> {
    type Output = Result<T, UpdateError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
