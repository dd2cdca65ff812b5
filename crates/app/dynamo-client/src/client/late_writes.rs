//! Writes again if a put or delete got a timestamp from before its call began (protocol rule 15).
//!
//! The client's clock stops while its machine is paused or suspended, so the time limits that it computes
//! afterwards lie in the past. Only a node can notice that (history 169).

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use dynamo_messages::{Reply, Request};
use dynamo_types::{NodeId, RequestId};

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
        let answer = self.call(options.clone(), &request).await?;
        let Reply::Extended { extras, .. } = &answer.1 else { return Ok(answer) };
        let Some(late_by_ms) = extras.late_by_ms else { return Ok(answer) };
        let (elapsed, timeout) =
            (clock::now() - began, options.timeout.unwrap_or(self.inner.timeout));
        let attempt_timeout = options.attempt_timeout.unwrap_or(self.inner.attempt_timeout);
        // The reply's own delay makes the limit seem later than it was. A correct limit lies about
        // twice this margin after the beginning of the call.
        let margin = MARGIN_MAX.min(timeout.min(attempt_timeout) / 4);
        if Duration::from_millis(late_by_ms.into()) + margin <= elapsed {
            return Ok(answer);
        }
        // Under the same id, the nodes would only acknowledge the first version again.
        let id = RequestId(rand::random());
        let again = |attempt| {
            let (mut request, extras) = request(attempt).into_parts();
            if let Request::Mutate(mutation) = &mut request {
                mutation.request = id;
            }
            request.with(extras)
        };
        let rest = || Some(timeout.saturating_sub(clock::now() - began));
        let write_again = async {
            self.read_clock(rest()).await?;
            self.call(CallOptions { timeout: rest(), ..options }, again).await
        };
        // The first version is stored whatever happens to the second. The box keeps this rare path
        // out of the future of every write.
        Box::pin(write_again).await.map_err(|failed| Failed { certain: false, ..failed })
    }

    /// Replaces the readings from before a pause with the time of any node that knows the question.
    async fn read_clock(&self, timeout: Option<Duration>) -> Result<(), Failed> {
        let avoided = self.inner.connections.nodes_without_time_limits();
        // Only the round trip of the attempt that is answered makes the reading inexact.
        let asked_at = Mutex::new(clock::now());
        let question = |_| {
            *asked_at.lock().unwrap_or_else(PoisonError::into_inner) = clock::now();
            Request::Time
        };
        let options = CallOptions { avoided, timeout, ..CallOptions::default() };
        let (_, Reply::Time(time)) = self.call(options, question).await? else {
            return Err(unexpected());
        };
        let asked_at = asked_at.into_inner().unwrap_or_else(PoisonError::into_inner);
        self.inner.connections.replace_clocks(asked_at, time);
        Ok(())
    }
}
