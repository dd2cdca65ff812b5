//! Writes again if a put or delete got a timestamp from before its call began (protocol rule 15).
//!
//! The client's clock stops while its machine is paused or suspended, so the time limits that it computes
//! afterwards lie in the past. Only a node can notice that (history 169).

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use dynamo_messages::{Reply, Request};
use dynamo_types::{NodeId, RequestId, WallTime};

use super::{Attempt, CallOptions, Client, unexpected};
use crate::clock;
use crate::outcome::Failed;

/// Half of the usual time between the beginning of a call and its time limit.
const MARGIN_MAX: Duration = Duration::from_millis(250);

impl Client {
    /// Like [`call`](Self::call), for a put or delete.
    pub(crate) async fn call_mutation(
        &self,
        options: CallOptions,
        request: impl Fn(Attempt) -> Request,
    ) -> Result<(NodeId, Reply), Failed> {
        let began = clock::now();
        let last_attempt = Mutex::new(None);
        let noted = |attempt: Attempt| {
            *last_attempt.lock().unwrap_or_else(PoisonError::into_inner) =
                attempt.time_limit.map(|limit| (attempt.began, limit));
            request(attempt)
        };
        let answer = self.call(options.clone(), noted).await?;
        let Reply::Extended { extras, .. } = &answer.1 else { return Ok(answer) };
        let last_attempt = last_attempt.into_inner().unwrap_or_else(PoisonError::into_inner);
        let Some(((sent, limit), late_by_ms)) = last_attempt.zip(extras.late_by_ms) else {
            return Ok(answer);
        };
        let (elapsed, timeout) =
            (clock::now() - began, options.timeout.unwrap_or(self.inner.timeout));
        let attempt_timeout = options.attempt_timeout.unwrap_or(self.inner.attempt_timeout);
        // The reply's own delay makes the limit seem later than it was. A correct limit lies about
        // twice this margin after the beginning of the call.
        let margin = MARGIN_MAX.min(timeout.min(attempt_timeout) / 4);
        if Duration::from_millis(late_by_ms.into()) + margin <= elapsed {
            return Ok(answer);
        }
        if late_by_ms == u32::MAX {
            // The number is capped, so the node's time is unknown, and a second write could lose too.
            return Err(Failed { certain: false, ..unexpected() });
        }
        // Only this reply is known to show a time after the pause. Another node may have been paused too.
        let time = WallTime(limit.0.saturating_add(u64::from(late_by_ms) * 1000));
        self.inner.connections.replace_clocks(sent, time);
        // Under the same id, the nodes would only acknowledge the first version again.
        let id = RequestId(rand::random());
        let again = |mut attempt: Attempt| {
            attempt.time_limit = attempt.time_limit.map(|limit| limit.max(time));
            let (mut request, extras) = request(attempt).into_parts();
            if let Request::Mutate(mutation) = &mut request {
                mutation.request = id;
            }
            request.with(extras)
        };
        let timeout = Some(timeout.saturating_sub(elapsed));
        let write_again = self.call(CallOptions { timeout, ..options }, again);
        // The first version is stored whatever happens to the second. The box keeps this rare path
        // out of the future of every write.
        Box::pin(write_again).await.map_err(|failed| Failed { certain: false, ..failed })
    }
}
