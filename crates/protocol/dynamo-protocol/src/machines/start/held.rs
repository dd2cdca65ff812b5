//! A client's request that waits for the end of the start.

use alloc::boxed::Box;

use dynamo_messages::{Request, RequestExtras};
use dynamo_types::Instant;
use dynamo_types::planted::{PlantedBug, planted};

use crate::event::ClientId;
use crate::machines::base::Base;

#[derive(Debug)]
pub(super) struct Held {
    client: ClientId,
    request: Request,
    extras: RequestExtras,
    /// When half of the timeout is over. With less time, a request would degrade or end with an
    /// unknown outcome although all replicas run.
    waits_until: Instant,
    deadline: Instant,
}

impl Held {
    /// Gives the request back if it need not wait: it only describes this node's view, or is invalid.
    pub(super) fn of(
        client: ClientId,
        request: Request,
        base: &Base,
    ) -> Result<Self, Box<Request>> {
        let (mut request, extras) = request.into_parts();
        let deadline = base.deadline(&request.options_mut().map(|own| *own).unwrap_or_default());
        let Some(deadline) = deadline.ok().filter(|_| must_wait(&request)) else {
            return Err(Box::new(request.with(extras)));
        };
        let now = base.now.monotonic;
        let waits_until = now + deadline.saturating_since(now) / 2;
        Ok(Self { client, request, extras, waits_until, deadline })
    }

    pub(super) fn client(&self) -> ClientId {
        self.client
    }

    pub(super) fn can_wait_until(&self, at: Instant) -> bool {
        at <= self.waits_until
    }

    /// The request, with the time that is left as its timeout.
    pub(super) fn into_request(mut self, now: Instant) -> Request {
        if let Some(options) = self.request.options_mut() {
            let left = self.deadline.saturating_since(now).as_millis();
            let left = u32::try_from(left).unwrap_or(u32::MAX);
            options.timeout_ms = Some(left.clamp(1, dynamo_types::limits::TIMEOUT_MS_MAX));
        }
        self.request.with(self.extras)
    }
}

fn must_wait(request: &Request) -> bool {
    if planted(PlantedBug::StartAnswersAlone) {
        return false;
    }
    if planted(PlantedBug::UpdatesSkipStart) {
        return !matches!(request, Request::Update(update) if !update.is_read());
    }
    !matches!(
        request,
        Request::Cluster
            | Request::Ring
            | Request::Transfers
            | Request::Overview
            | Request::Measurements { .. }
            | Request::Activity
            | Request::Explain { .. }
    )
}
